"""Tests of how the runtime handles job results, without a network."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest

from peer.core.events import LeaveTask, RowsChanged, TaskId, Train, Trained
from peer.core.jobs import LoadRows, RowsOpened, ScoreModel
from peer.daemon.core_event_loop import MonotonicWallClock
from peer.daemon.data_sources import DataSources
from peer.daemon.data_watcher import MAX_DEBOUNCE_S, DataFileWatcher
from peer.daemon.trainer import OUT_OF_MEMORY
from peer.daemon.trainer_jobs import TrainerJobs
from peer.home.config import Config, Home, PeerTable, TaskTable
from tests.peer.core.gossip.test_training_run_sync import Network

TASK = TaskId(b"\x01" * 32)


class OutOfMemoryTrainer:
    """A fake trainer whose jobs all run out of memory."""

    async def run(self, job: Train) -> Trained:
        return job.answer(OUT_OF_MEMORY)


def make_jobs(folder, node):
    sources = DataSources(Home(folder), Config(peer=PeerTable(name="pi")))
    return TrainerJobs(Home(folder), sources, MonotonicWallClock(), node, Mock(), Mock(), Mock())


def test_out_of_memory_job_schedules_reload(tmp_path: Path) -> None:
    now = [0.0]
    jobs = make_jobs(tmp_path, Mock())
    jobs.trainer = OutOfMemoryTrainer()
    jobs._watch = DataFileWatcher(lambda: now[0])
    assert asyncio.run(jobs.run(Train(TASK, ScoreModel()))).result == OUT_OF_MEMORY
    assert jobs._watch.poll({TASK: TaskTable()}) == []
    now[0] = MAX_DEBOUNCE_S
    assert jobs._watch.poll({TASK: TaskTable()}) == [RowsChanged(TASK)]


def test_queued_load_of_a_superseded_revision_is_skipped(tmp_path):
    loaded = []
    superseded = set()
    jobs = make_jobs(tmp_path, Mock(lineage=Mock(is_superseded=superseded.__contains__)))

    async def load(job):
        await asyncio.sleep(0)
        superseded.add(b"second")
        loaded.append(job.task)
        return job.answer(RowsOpened(rows=1, train_rows=1, test_rows=0))

    async def load_all():
        await asyncio.gather(
            *(jobs.run(Train(task, LoadRows())) for task in (b"first", b"second", b"third"))
        )

    jobs._run_open_job = load
    asyncio.run(load_all())
    assert loaded == [b"first", b"third"]


@pytest.mark.slow
def test_stored_model_learns_of_the_run_that_follows_a_withdrawal(tmp_path):
    network = Network()
    jobs = make_jobs(tmp_path, network.devices[0].node)
    assert jobs._get_serving_inputs(network.id).run == 0
    network.devices[2].feed(LeaveTask(network.id, erase=False))
    network.run(25.0)
    assert jobs._get_serving_inputs(network.id).run == 1
