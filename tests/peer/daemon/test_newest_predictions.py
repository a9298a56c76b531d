"""Tests of the published prediction for the newest row of a growing table."""

import asyncio
from functools import partial

import msgspec
import pytest

from peer.core.events import TaskId, Train
from peer.core.model_jobs import PredictNewest, Serving, UseModel
from peer.daemon.data_watcher import DataFileWatcher
from peer.daemon.newest_predictions import NewestPredictions
from peer.home.served_files import Basis, RowsVersion, ServedFile
from peer.worker import jobs, live_predictions
from peer.worker.requests import FollowLog, RenewModel
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

from ..worker.job_builders import build_open_job

TASK_ID = TaskId(bytes(32))


@pytest.mark.parametrize("use", ["shared", "local"])
def test_appended_row_is_predicted_without_the_trainer(tmp_path, monkeypatch, use):
    task = draft_task((Column("a", False), Column("b", False)), Target("y", ()), "ridge")
    for module in (jobs, live_predictions):
        monkeypatch.setattr(module, "open_built_in_task", lambda card: task)
    path = tmp_path / "log.csv"
    path.write_text(
        "a,b,y\n" + "".join(f"{k % 50},{k % 7},{2 * (k % 50) + k % 3}\n" for k in range(2100))
    )
    runner = jobs.JobRunner(str(tmp_path))
    statistics, _ = runner.run(build_open_job(b"", source=str(path), is_growing=True), TASK_ID, {})
    statistics["starter"] += 1.0
    request = Train(
        TASK_ID,
        UseModel(b"", Serving(use), PredictNewest(str(path), {}, is_growing=True), is_stored=True),
        {f"statistics/{name}": array for name, array in statistics.items()},
    )
    basis = Basis(Serving(use), RowsVersion(str(path), "", None, None), "")
    runner.run(RenewModel(b"", basis, None), TASK_ID, request.arrays)
    names = []

    async def run_job(job):
        names.append(type(job.job))
        arrays, result = runner.run(job.job, job.task, job.arrays)
        return job.answer(result, arrays)

    predictions = NewestPredictions(
        run_job, DataFileWatcher().observe, partial(ServedFile, tmp_path)
    )
    asyncio.run(predictions.run(request))
    with path.open("a") as file:
        file.write("20,3,\n4")
    result = asyncio.run(predictions.run(request)).result
    assert names == [UseModel, FollowLog]
    expected = asyncio.run(run_job(request)).result
    assert msgspec.json.encode(result) == msgspec.json.encode(expected)
    assert result.row.now.answer == pytest.approx(41.0, abs=0.2)
