"""Tests of `chinwag forecast` on a stored home folder, without a daemon."""

import json
import os
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from peer.core.events import TaskId
from peer.core.persisted_records import Epoch, KeepResult, KeepTask
from peer.core.studies.jobs import InferStudyColumns, PreviewStudy, StudyFile
from peer.home.config import Home, load_identity
from peer.home.datasets import DatasetRegistry
from peer.home.store import Store, read_saved
from peer.learning.local_statistics import compute_statistics
from peer.tabular.series.forecast_proposal import build_columns
from peer.worker import forecast_jobs
from peer.worker.dataset_split import load_split
from peer.worker.jobs import JobRunner
from peer.worker.requests import ComputeForecast, PreviewRows
from protocol.cards.forecasts import HOUR_S, Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.signed_envelopes import card_id, sign_card
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import StudyCard
from scenarios.sources.synthetic_readings import generate_load

from .test_predict import table


def write_log(path, hours, end="2026-03-31 23:00"):
    values = generate_load(hours, np.random.default_rng(0)).round(3)
    pd.DataFrame({"time": pd.date_range(end=end, periods=hours, freq="h"), "kwh": values}).to_csv(
        path, index=False
    )
    return str(path)


@pytest.fixture
def store_task(chinwag, home, tmp_path):
    def store(*, has_model=True):
        log = write_log(tmp_path / "log.csv", 24 * 30)
        assert chinwag("init", "--data", log).code == 0
        identity = load_identity(Home(home))
        owner = {"network": identity.network, "author": identity.peer}
        task = draft_task(
            build_columns("time", "kwh"),
            NO_TARGET,
            "forecast",
            name="load",
            forecast=Forecast(HOUR_S, 24),
            **owner,
        )
        card = sign_card("task", task.encode(), identity.key)
        task_id = TaskId(card_id(card))
        records = [KeepTask(task_id, card, "accepted")]
        if has_model:
            statistics = compute_statistics(task, load_split(task, {"source": log}).train) | {
                "starter": np.array(0.5)
            }
            facts = {"is_settled": True, "exchanges": 7, "peers": 2.0}
            records.append(
                KeepResult(task_id, "statistics", Epoch(3, identity.peer), statistics, facts)
            )
        database = Store(home)
        database.commit(records)
        database.close()
        return log

    return store


def test_forecast_has_a_row_for_each_step_and_says_that_the_readings_are_stale(chinwag, store_task):
    store_task()
    ran = chinwag("forecast", "load")
    rows = table(ran.out)
    assert (list(rows[0]), len(rows), rows[0]["time"]) == (
        ["time", "forecast", "low", "high"],
        24,
        "2026-04-01T00:00:00",
    )
    assert "serves the model" in ran.err
    assert "stale: the last one is from Tue 31 Mar 23:00" in ran.err


def test_other_data_is_continued_into_a_file(chinwag, store_task, tmp_path):
    store_task()
    fresh = write_log(tmp_path / "fresh.csv", 3, pd.Timestamp.now().floor("h"))
    ran = chinwag("forecast", "--data", fresh, "-o", str(tmp_path / "out.csv"))
    assert table((tmp_path / "out.csv").read_text())[0]["low"] == ""
    assert "until it has enough readings" in ran.err
    assert "stale" not in ran.err


def test_naive_forecast_is_served_before_there_is_a_model(chinwag, store_task):
    store_task(has_model=False)
    summary = chinwag("forecast", "--json").json["summary"]
    assert (summary["method"], list(summary["errors"])) == (
        "previous_cycle",
        ["last_value", "previous_cycle"],
    )
    assert "no model yet" in summary["explanation"]


@pytest.mark.slow
def test_exported_model_gives_the_same_forecast(chinwag, store_task, tmp_path):
    log = store_task()
    exported = str(tmp_path / "load.safetensors")
    assert chinwag("model", "export", "load", "-o", exported).code == 0
    assert chinwag("forecast", "--model", exported, "--data", log).out == chinwag("forecast").out
    assert (
        "cannot be written as onnx"
        in chinwag("model", "export", "load", "-o", str(tmp_path / "load.onnx")).err
    )


@pytest.mark.slow
def test_stored_task_switches_to_the_mixture_and_back_while_its_files_keep_their_method(
    chinwag, store_task, tmp_path
):
    log = store_task()
    before = chinwag("forecast").out
    chinwag("model", "export", "load", "-o", str(tmp_path / "before.npz"))

    assert chinwag("model", "use", "load", "mixture", "--json").json["served"] == "mixture"
    after = chinwag("forecast").out
    assert list(table(after)[0]) == ["time", "forecast", "low", "high", "expected"]
    chinwag("model", "export", "load", "-o", str(tmp_path / "after.npz"))
    assert chinwag("forecast", "--model", str(tmp_path / "before.npz"), "--data", log).out == before

    assert chinwag("model", "use", "load", "local").code != 0
    assert chinwag("model", "use", "load", "shared").code == 0
    assert chinwag("forecast").out == before
    assert chinwag("forecast", "--model", str(tmp_path / "after.npz"), "--data", log).out == after


def test_wrong_commands_and_files_say_what_to_do(chinwag, store_task, tmp_path):
    log = store_task()
    assert "chinwag forecast load" in chinwag("predict", log).err
    (tmp_path / "bad.csv").write_text("time,kwh\nmorning,1\nnoon,2\nevening,3\n")
    ran = chinwag("forecast", "--data", str(tmp_path / "bad.csv"))
    assert (ran.code, ran.out) == (6, "")
    assert "has no usable times" in ran.err


@pytest.fixture
def idle_daemon(daemon, sample):
    daemon.respond("GET /status", sample.status(tasks=[]))
    daemon.respond("GET /tasks", {"tasks": []})


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--horizon", "2h"], "--horizon needs --forecast"),
        (["--forecast", "kwh", "--target", "kwh"], "--target does not apply to a forecast"),
        (["--forecast", "kwh", "--epsilon", "1"], "one reading enters many training rows"),
        (["--model", "forecast"], "--forecast COLUMN"),
    ],
)
def test_options_that_do_not_suit_a_forecast_are_refused(
    chinwag, idle_daemon, tmp_path, options, message
):
    ran = chinwag("task", "new", "load", "--data", write_log(tmp_path / "log.csv", 48), *options)
    assert ran.code == 2
    assert message in ran.err


@pytest.mark.parametrize("option", ["--forecast", "--target"])
def test_column_in_the_wrong_case_is_suggested(chinwag, idle_daemon, tmp_path, option):
    ran = chinwag(
        "task", "new", "load", "--data", write_log(tmp_path / "log.csv", 48), option, "KWH"
    )
    assert "did you mean 'kwh'?" in ran.err.lower().replace('"', "'")


def truncate_in_place(log, kept_lines=48):
    """Rotate a log as `copytruncate` does, and write its last lines into the emptied file."""
    lines = Path(log).read_text().splitlines(keepends=True)
    Path(f"{log}.1").write_text("".join(lines[:-kept_lines]))
    os.utime(f"{log}.1", (0, 0))
    Path(log).write_text("".join(lines[-kept_lines:]))


@pytest.mark.slow
def test_log_that_has_lost_its_header_gives_the_same_forecast(chinwag, store_task, home):
    log = store_task()
    expected = chinwag("forecast").out
    truncate_in_place(log)
    assert table(chinwag("forecast").out)[0]["time"] == "2026-04-01T00:00:00"
    assert chinwag("data", "check", "--json").json["rows"] == 48

    assert chinwag("data", "add", f"{log}*", "--name", "log", "--replace").code == 0
    assert chinwag("forecast").out == expected
    assert chinwag("init", "--data", f"{log}*").code == 0
    assert [dataset.source for dataset in DatasetRegistry(home).load()] == [f"{log}*"]


def test_trainer_forecasts_and_previews_a_log_that_has_lost_its_header(store_task, home):
    log = store_task()
    truncate_in_place(log)
    [stored] = read_saved(home).tasks.values()
    _, computed = forecast_jobs.compute_forecast(
        ComputeForecast(stored.card, log, {}), {}, str(home)
    )
    report = json.loads(computed.report)
    assert report["steps"][0]["time"] == "2026-04-01T00:00:00"
    runner = JobRunner(str(home))
    _, previewed = runner.run(PreviewRows(stored.card, log, {}), b"", {})
    assert previewed.preview["columns"] == ["time", "kwh"]
    columns = runner.run(InferStudyColumns(log, ["kwh"], None), b"", {})[1].columns
    study = StudyCard(
        bytes(32), bytes(32), bytes(16), "s", "", (StudyColumn("kwh", True),), 3, 10, 1, False
    )
    assert columns == [column.encode() for column in study.columns]
    assert runner.run(PreviewStudy(study.encode(), StudyFile(log, {}), {}), b"", {})[1].rows == 48


@pytest.mark.slow
@pytest.mark.parametrize("is_rotated", [False, True])
def test_half_written_number_is_not_taken_for_the_latest_reading(
    chinwag, store_task, home, is_rotated
):
    log = store_task()
    source = log
    if is_rotated:
        truncate_in_place(log)
        source = f"{log}*"
        assert chinwag("data", "add", source, "--name", "log", "--replace").code == 0
    expected = chinwag("forecast").out
    with Path(log).open("a") as file:
        file.write("2026-04-01 00:00:00,1")
    ran = chinwag("forecast")
    assert ran.out == expected
    assert "is incomplete and was skipped" in ran.err

    [stored] = read_saved(home).tasks.values()
    _, computed = forecast_jobs.compute_forecast(
        ComputeForecast(stored.card, source, {}), {}, str(home)
    )
    report = json.loads(computed.report)
    assert report["summary"]["last_reading"] == "2026-03-31T23:00:00"

    with Path(log).open("a") as file:
        file.write("2.5\n")
    assert chinwag("forecast", "--json").json["summary"]["last_reading"] == "2026-04-01T00:00:00"
