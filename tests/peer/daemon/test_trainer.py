"""Tests of the real trainer subprocess: jobs, errors, crashes, limits and shutdown."""

from __future__ import annotations

import asyncio
import gc
import io
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Coroutine
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgpack
import numpy as np
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from peer.core.events import TaskId, Train, Trained
from peer.core.jobs import ComputeStatistics, RowsOpened, ScoreModel, TrainSecurely, UpdateWeights
from peer.core.model_jobs import Prediction, PredictRow, RowPredicted, Serving, UseModel
from peer.core.release_rule.jobs import RowsCompared
from peer.core.vertical.jobs import TableChecked
from peer.core.vertical.stored_state import TableSettings
from peer.daemon import trainer as module
from peer.daemon import trainer_pipe
from peer.daemon.trainer import JOB_LIMIT_S, Trainer, serve_jobs
from peer.daemon.trainer_pipe import (
    LENGTHS,
    MAX_BODY_BYTES,
    MAX_HEADER_BYTES,
    JobHeader,
    PipeError,
    pack,
    parse_lengths,
    unpack,
)
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.training_plan import CarryPlan, TrainingPlan
from peer.learning.training import gossip_sgd
from peer.learning.trees.privacy_limits import TreeLimits
from peer.worker.requests import OpenRows
from protocol.cards.tasks import Column, Target, Task, Thresholds
from protocol.release_rule.comparison import Comparison, LocalRuleOutcome
from protocol.signed_envelopes import card_id, sign_card

from ..worker.job_builders import build_open_job

TASK = Task(
    name="pumps",
    about="",
    columns=(Column("temp", True), Column("rpm", False)),
    target=Target("fault", ("no", "yes", "unseen")),
    model="logistic",
    alpha=1e-3,
    protocol="gossip",
    encoding="int8",
    privacy="open",
    thresholds=Thresholds(1, 1),
    network=bytes(32),
    author=bytes(32),
    created=0,
)
CARD = sign_card("task", TASK.encode(), Ed25519PrivateKey.from_private_bytes(bytes(32)))
ID = TaskId(card_id(CARD))


@pytest.fixture
def rows(tmp_path: Path) -> str:
    random = np.random.default_rng(1)
    lines = ["fault,rpm,temp"]
    for i in range(100):
        is_fault = i % 2
        temp = "" if i % 10 == 0 else f"{random.normal(50 + 20 * is_fault, 5):.2f}"
        lines.append(
            f"{'yes' if is_fault else 'no'},{random.normal(1000 + 300 * is_fault, 100):.1f},{temp}"
        )
    path = tmp_path / "rows.csv"
    path.write_text("\n".join(lines))
    return str(path)


def make_open_job(source: str, card: bytes = CARD, **more: Any) -> Train:
    settings = {"source": source, "map": {}, "test": None, "holdout": 0.2, "seed": 7}
    return Train(ID, build_open_job(card, **settings | more))


def add_prefix(prefix: str, arrays: Any) -> dict[str, Any]:
    return {prefix + name: value for name, value in arrays.items()}


def make_score_job(opened: Trained) -> Train:
    return Train(
        ID,
        ScoreModel(),
        add_prefix("statistics/", opened.arrays)
        | add_prefix("weights/", gossip_sgd.initial_weights(TASK)),
    )


def with_trainer(use: Callable[[Trainer], Coroutine[Any, Any, None]], **options: Any) -> None:
    async def run() -> None:
        trainer = Trainer(**options)
        try:
            await use(trainer)
        finally:
            await trainer.close()

    asyncio.run(asyncio.wait_for(run(), 60))


@pytest.fixture(scope="module")
def with_shared_trainer():
    """Yield a variant of `with_trainer` whose worker serves many tests. Each of them must begin by
    opening its rows, which replaces the previous ones.
    """
    with asyncio.Runner() as runner:
        trainer = Trainer()
        yield lambda use: runner.run(asyncio.wait_for(use(trainer), 60))
        runner.run(trainer.close())


@pytest.mark.slow
def test_open_train_and_score_jobs(with_shared_trainer, rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        assert opened.error is None
        assert (opened.task, type(opened.job)) == (ID, OpenRows)
        facts = opened.result.to_json()
        assert facts.pop("alone") >= 0.9
        assert (len(facts.pop("origin")), facts.pop("origin_label")) == (16, "rows.csv")
        assert facts == {
            "rows": 100,
            "train_rows": 80,
            "test_rows": 20,
            "missing": 10,
            "classes": {"no": 50, "yes": 50, "unseen": 0},
            "metric": "accuracy",
            "detail": {"error": None, "recall": {"no": 1.0, "yes": 1.0, "unseen": None}},
            "notes": [],
        }
        assert float(opened.arrays["rows"]) == 80
        assert opened.arrays["rows"].shape == ()
        statistics, weights = (
            add_prefix("statistics/", opened.arrays),
            add_prefix("weights/", gossip_sgd.initial_weights(TASK)),
        )
        for number in range(5):
            job = Train(
                ID,
                UpdateWeights(seed=number, round=number),
                statistics | weights | add_prefix("control/", gossip_sgd.initial_weights(TASK)),
            )
            trained = await trainer.run(job)
            assert trained.error is None
            weights = dict(trained.arrays)
        assert set(weights) == {"weights/coef", "weights/intercept"}
        scored = await trainer.run(Train(ID, ScoreModel(is_explained=True), statistics | weights))
        assert scored.result.now >= 0.9

    with_shared_trainer(use)


@pytest.mark.slow
def test_stored_model_is_asked_beside_a_running_job(rows, tmp_path):
    async def use(trainer: Trainer) -> None:
        await trainer.run(make_open_job(rows))
        os.kill(trainer._process.pid, signal.SIGSTOP)
        blocked = asyncio.create_task(trainer.run(make_open_job(rows)))
        await asyncio.sleep(0)
        assert trainer.is_taken(TaskId(b"other"))
        query = UseModel(CARD, Serving(), PredictRow({}), is_stored=True)
        answer = await trainer.run(Train(ID, query))
        assert "stored model" in answer.error
        assert not blocked.done()
        os.kill(trainer._process.pid, signal.SIGCONT)
        assert (await blocked).error is None

    with_trainer(use, home=tmp_path)


@pytest.mark.slow
def test_worker_that_hangs_in_a_prediction_is_replaced(rows, tmp_path, monkeypatch):
    monkeypatch.setattr("peer.daemon.trainer.PREDICTION_LIMIT_S", 0.05)

    async def use(trainer: Trainer) -> None:
        await trainer.run(make_open_job(rows))
        hanging = trainer._process
        os.kill(hanging.pid, signal.SIGSTOP)
        query = UseModel(CARD, Serving(), PredictRow({}), is_stored=True)
        answer = await trainer.run(Train(ID, query))
        assert "stored model" in answer.error
        assert hanging.returncode == -signal.SIGKILL

    with_trainer(use, home=tmp_path)


@pytest.mark.slow
def test_large_file_reports_read_progress(rows):
    header, *lines = Path(rows).read_text().splitlines()
    Path(rows).write_text("\n".join([header, *lines * (5 * 2**20 // len("".join(lines)))]) + "\n")
    progress = []

    async def use() -> None:
        trainer = Trainer(on_progress=lambda task, share: progress.append(share))
        try:
            assert (await trainer.run(make_open_job(rows))).error is None
        finally:
            await trainer.close()

    asyncio.run(use())
    assert len(progress) >= 3
    assert progress == sorted(set(progress))
    assert 0 < progress[0] < progress[-1] < 1


@pytest.mark.slow
def test_test_file_replaces_holdout(with_shared_trainer, rows, tmp_path):
    extra = tmp_path / "test.csv"
    extra.write_text("temp,rpm,fault\n50,1000,no\n70,1300,yes\n")

    async def use(trainer: Trainer) -> None:
        opened = (await trainer.run(make_open_job(rows, test=str(extra)))).result
        assert (opened.train_rows, opened.test_rows, opened.alone) == (100, 2, 1.0)

    with_shared_trainer(use)


@pytest.mark.slow
def test_too_few_training_rows_add_note(with_shared_trainer, rows):
    task = replace(TASK, thresholds=Thresholds(81, 1))
    card = sign_card("task", task.encode(), Ed25519PrivateKey.from_private_bytes(bytes(32)))

    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows, card=card))
        assert opened.result.notes == [
            "The task needs 81 training rows, so this device only predicts until it has that many."
        ]

    with_shared_trainer(use)


@pytest.mark.slow
def test_zero_holdout_adds_note(with_shared_trainer, rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows, holdout=0.0))
        assert opened.result.test_rows == 0
        assert "held out" in opened.result.notes[0]
        assert (await trainer.run(make_score_job(opened))).result.now == pytest.approx(0.5)

    with_shared_trainer(use)


@pytest.mark.slow
def test_worker_opens_bundled_dataset(with_shared_trainer):
    columns = tuple(Column(n, False) for n in ("sepal length (cm)", "petal width (cm)"))
    target = Target("target", ("setosa", "versicolor", "virginica"))
    task = Task(
        "iris",
        "",
        columns,
        target,
        "lda",
        0.0,
        "gossip",
        "int8",
        "open",
        Thresholds(1, 1),
        bytes(32),
        bytes(32),
        0,
    )
    card = sign_card("task", task.encode(), Ed25519PrivateKey.from_private_bytes(bytes(32)))

    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job("sklearn:iris", card=card))
        assert opened.error is None
        assert opened.result.alone > 0.8

    with_shared_trainer(use)


@pytest.mark.slow
def test_unusable_data_returns_error_and_fix(tmp_path):
    path = tmp_path / "rows.csv"
    path.write_text("Temp_C,rpm,fault\n1,2,no\n")

    async def use(trainer: Trainer) -> None:
        refused = await trainer.run(make_open_job(str(path)))
        assert refused.error is not None
        assert "no column temp" in refused.error
        assert (refused.result.next, refused.result.exit) == (
            "chinwag data map pumps temp=Temp_C",
            6,
        )
        assert refused.arrays == {}
        nothing = await trainer.run(make_open_job(""))
        assert nothing.result.next == "chinwag task accept pumps --data FILE"
        unopened = await trainer.run(Train(ID, UpdateWeights(seed=1, round=0)))
        assert "not been opened" in (unopened.error or "")

    with_trainer(use)


@pytest.mark.slow
def test_empty_average_and_internal_error_return_messages(with_shared_trainer, rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        empty = {n: np.zeros_like(a) for n, a in opened.arrays.items()}
        assert (
            await trainer.run(
                Train(
                    ID,
                    ScoreModel(),
                    add_prefix("statistics/", empty)
                    | add_prefix("weights/", gossip_sgd.initial_weights(TASK)),
                )
            )
        ).error == ("No row has come into the average yet.")
        fault = await trainer.run(Train(ID, ScoreModel(), add_prefix("statistics/", opened.arrays)))
        assert "bug in Chinwag" in (fault.error or "")
        assert fault.result.exit == 1
        assert (await trainer.run(make_score_job(opened))).error is None

    with_shared_trainer(use)


@pytest.mark.slow
@pytest.mark.parametrize("large_table_rows", [module.LARGE_TABLE_ROWS, 1])
def test_failed_open_keeps_previous_data(rows, monkeypatch, large_table_rows):
    monkeypatch.setattr(module, "LARGE_TABLE_ROWS", large_table_rows)

    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        assert (await trainer.run(make_open_job(rows + ".absent"))).error
        assert (await trainer.run(make_score_job(opened))).error is None

    with_trainer(use)


@pytest.mark.slow
def test_short_table_stays_in_use_while_its_file_is_missing(rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        Path(rows).unlink()
        assert (await trainer.run(make_open_job(rows))).error
        assert (await trainer.run(make_score_job(opened))).error is None

    with_trainer(use)


@pytest.mark.slow
def test_killed_worker_restarts_and_reloads_data(rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        first = trainer._process
        assert first is not None
        os.kill(first.pid, getattr(signal, "SIGKILL", signal.SIGTERM))
        assert (await trainer.run(make_score_job(opened))).error is None
        assert trainer._process is not None
        assert trainer._process.pid != first.pid

    with_trainer(use)


@pytest.mark.slow
def test_file_missing_after_restart_is_reported(rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        assert trainer._process is not None
        os.kill(trainer._process.pid, getattr(signal, "SIGKILL", signal.SIGTERM))
        Path(rows).unlink()
        scored = await trainer.run(make_score_job(opened))
        assert scored.job == ScoreModel()
        assert scored.result.is_file_unusable
        assert "no file" in (scored.error or "")

    with_trainer(use)


@pytest.mark.skipif(os.name == "nt", reason="needs a script as the interpreter")
def test_repeated_crash_reports_last_stderr_line(tmp_path, monkeypatch, rows):
    script = tmp_path / "python"
    script.write_text(
        "#!/bin/sh\necho started >> "
        + str(tmp_path / "starts")
        + "\necho 'no memory left' >&2\nexit 3\n"
    )
    script.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(script))

    async def use(trainer: Trainer) -> None:
        failed = await trainer.run(make_open_job(rows))
        assert (
            failed.error
            == "The trainer crashed twice during the job OpenRows (exit 3: no memory left)."
        )
        assert (tmp_path / "starts").read_text().count("started") == 2

    with_trainer(use)


@pytest.mark.skipif(os.name == "nt", reason="needs a script as the interpreter")
@pytest.mark.parametrize("end", ["kill -9 $$", "echo 'numpy: MemoryError' >&2; exit 1"])
def test_out_of_memory_exit_is_recognized(tmp_path, monkeypatch, rows, end):
    script = tmp_path / "python"
    script.write_text(f"#!/bin/sh\n{end}\n")
    script.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(script))

    async def use(trainer: Trainer) -> None:
        failed = await trainer.run(make_open_job(rows))
        assert failed.error == "This device does not have enough free memory for the task's rows."
        assert failed.result.is_memory_short

    with_trainer(use)


@pytest.mark.slow
@pytest.mark.skipif(
    not Path("/proc/self/oom_score_adj").exists(), reason="needs the Linux OOM killer"
)
def test_worker_has_higher_oom_score_than_daemon(with_shared_trainer, rows):
    async def use(trainer: Trainer) -> None:
        assert (await trainer.run(make_open_job(rows))).error is None
        assert trainer._process is not None
        own, workers = (
            int(Path(f"/proc/{pid}/oom_score_adj").read_text())
            for pid in ("self", trainer._process.pid)
        )
        assert workers > own

    with_shared_trainer(use)


def test_missing_interpreter_is_reported(monkeypatch, rows):
    monkeypatch.setattr(sys, "executable", "/nowhere/python")

    async def use(trainer: Trainer) -> None:
        assert "cannot be started" in ((await trainer.run(make_open_job(rows))).error or "")

    with_trainer(use)


@pytest.mark.slow
def test_timed_out_job_does_not_block_next(rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        stopped = await trainer.run(make_score_job(opened))
        assert stopped.error == "The job ScoreModel took more than 0 s and was stopped."
        zero = {
            f"{part}/{n}": a
            for part in ("weights", "control")
            for n, a in gossip_sgd.initial_weights(TASK).items()
        }
        trained = await trainer.run(
            Train(
                ID,
                UpdateWeights(seed=1, round=0),
                add_prefix("statistics/", opened.arrays) | zero,
            )
        )
        assert trained.error is None

    with_trainer(use, limit_s={**JOB_LIMIT_S, ScoreModel: 0.0})


@pytest.mark.slow
def test_cancelled_job_response_does_not_reach_next_job(rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        pending = asyncio.create_task(trainer.run(make_score_job(opened)))
        await asyncio.sleep(0)
        pending.cancel()
        await asyncio.gather(pending, return_exceptions=True)
        assert pending.cancelled()
        assert (await trainer.run(make_open_job(rows))).result.rows == 100

    with_trainer(use)


@pytest.mark.slow
@pytest.mark.filterwarnings("error::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("is_used_again", [False, True])
def test_worker_is_reaped_after_repeated_cancellation(monkeypatch, rows, is_used_again):
    # The worker now exits only when it sees its input close.
    monkeypatch.setattr(module, "_kill", lambda process: None)

    async def use(trainer: Trainer) -> None:
        pending = asyncio.create_task(trainer.run(make_open_job(rows)))
        await asyncio.sleep(0.2)
        pending.cancel()
        await asyncio.sleep(0)  # Let it start stopping the worker, then cancel it again.
        pending.cancel()
        await asyncio.gather(pending, return_exceptions=True)
        assert pending.cancelled()
        if is_used_again:
            assert (await trainer.run(make_open_job(rows))).error is None

    with_trainer(use)
    gc.collect()  # A leaked pipe would be finalized here, after its loop has closed.


@pytest.mark.slow
def test_concurrent_jobs_get_their_own_results(with_shared_trainer, rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        jobs = [
            make_open_job(rows),
            make_score_job(opened),
            make_open_job(rows + ".absent"),
            make_score_job(opened),
        ]
        answers = await asyncio.gather(*(trainer.run(j) for j in jobs))
        assert [answer.job for answer in answers] == [request.job for request in jobs]
        assert [a.error is None for a in answers] == [True, True, False, True]

    with_shared_trainer(use)


@pytest.mark.slow
def test_close_stops_worker_and_resolves_pending_jobs(rows):
    async def use(trainer: Trainer) -> None:
        opened = await trainer.run(make_open_job(rows))
        process = trainer._process
        waiting = [asyncio.create_task(trainer.run(make_score_job(opened))) for _ in range(2)]
        await asyncio.sleep(0)
        await trainer.close()
        assert process is not None
        assert process.returncode is not None
        for answer in await asyncio.gather(*waiting):
            assert answer.error in (None, "The trainer has been stopped.")
        assert (await trainer.run(make_score_job(opened))).error == "The trainer has been stopped."

    with_trainer(use)


def test_worker_starts_lazily():
    async def use(trainer: Trainer) -> None:
        assert trainer._process is None

    with_trainer(use)


def start_worker() -> subprocess.Popen[bytes]:
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(p for p in sys.path if p)}
    command = [sys.executable, "-m", "peer.daemon.trainer"]
    return subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=environment,
    )


def send_request(worker: subprocess.Popen[bytes], job: Train) -> object:
    assert worker.stdin is not None
    assert worker.stdout is not None
    worker.stdin.write(pack(JobHeader(job.task, job.job), job.arrays))
    worker.stdin.flush()
    head, body = parse_lengths(worker.stdout.read(LENGTHS.size))
    header, _ = unpack(worker.stdout.read(head), worker.stdout.read(body))
    return header


@pytest.mark.slow
@pytest.mark.skipif(os.name == "nt", reason="Windows delivers Ctrl-C differently")
def test_worker_ignores_sigint_and_exits_on_eof(rows):
    worker = start_worker()
    assert isinstance(send_request(worker, make_open_job(rows)), RowsOpened)
    worker.send_signal(signal.SIGINT)
    assert isinstance(send_request(worker, make_open_job(rows)), RowsOpened)
    assert worker.communicate(timeout=60) == (b"", b"")
    assert worker.returncode == 0


@pytest.mark.slow
def test_worker_prints_do_not_corrupt_pipe(rows):
    code = (
        "import peer.worker.jobs as jobs, peer.daemon.trainer, sys\n"
        "run = jobs.JobRunner.run\n"
        "jobs.JobRunner.run = lambda *a: (print('chatter', flush=True), run(*a))[1]\n"
        "peer.daemon.trainer.main()\n"
    )
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(p for p in sys.path if p)}
    job = make_open_job(rows)
    message = pack(JobHeader(job.task, job.job), {})
    done = subprocess.run(
        [sys.executable, "-c", code],
        input=message,
        capture_output=True,
        env=environment,
        check=True,
    )
    head, _ = parse_lengths(done.stdout[: LENGTHS.size])
    end = LENGTHS.size + head
    result, _ = unpack(done.stdout[LENGTHS.size : end], done.stdout[end:])
    assert isinstance(result, RowsOpened)
    assert done.stderr.strip() == b"chatter"


@pytest.mark.slow
def test_opening_file_does_not_import_scikit_learn(rows):
    code = (
        "import io, sys, peer.daemon.trainer\n"
        "sink = io.BytesIO()\n"
        "peer.daemon.trainer.serve_jobs(sys.stdin.buffer, sink)\n"
        "print('sklearn' in sys.modules, 'scipy' in sys.modules, len(sink.getvalue()) > 100)\n"
    )
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(p for p in sys.path if p)}
    job = make_open_job(rows)
    message = pack(JobHeader(job.task, job.job), {})
    done = subprocess.run(
        [sys.executable, "-c", code],
        input=message,
        capture_output=True,
        env=environment,
        check=True,
    )
    assert done.stdout.split() == [b"False", b"False", b"True"]


def test_arrays_of_any_shape_round_trip():
    arrays = {
        "number": np.array(2.5),
        "table": np.arange(6.0).reshape(2, 3).T,
        "scalar": np.float64(1.5),
    }
    message = pack({"job": "x"}, arrays)
    head, body = parse_lengths(message[: LENGTHS.size])
    header, back = unpack(
        message[LENGTHS.size : LENGTHS.size + head], message[LENGTHS.size + head :]
    )
    assert header == {"job": "x"}
    assert len(message) == LENGTHS.size + head + body
    for name, value in arrays.items():
        assert back[name].shape == np.shape(value)
        assert np.array_equal(back[name], value)
        back[name][...] = 0.0


@pytest.mark.parametrize("sizes", [(MAX_HEADER_BYTES + 1, 0), (10, MAX_BODY_BYTES + 1)])
def test_oversized_length_is_rejected_before_reading(sizes):
    with pytest.raises(PipeError):
        parse_lengths(LENGTHS.pack(*sizes))
    with pytest.raises(PipeError):
        serve_jobs(io.BytesIO(LENGTHS.pack(*sizes) + b"rest"), io.BytesIO())


@pytest.mark.parametrize(
    "record",
    [
        TrainSecurely(
            session=b"s",
            view=None,
            plan=TrainingPlan(CohortInfo(3, 1), b"p", 0.5, CarryPlan(3, True)),
        ),
        RowsCompared(
            comparison=Comparison(copies={b"1": "view"}, site=LocalRuleOutcome(None)),
            has_copy=True,
            has_current_copy=False,
        ),
        TableChecked(TableSettings("rows.csv", "id", classes=("no", "yes")), ["a note"]),
        RowPredicted("shared", Prediction("yes", {"no": 0.25, "yes": 0.75})),
    ],
)
def test_nested_records_keep_their_types(record):
    restored, _ = unpack(pack(record, {})[LENGTHS.size :], b"")
    assert repr(restored) == repr(record)


@pytest.mark.parametrize(
    ("module_name", "name"),
    [
        ("fractions", "Fraction"),
        ("peer.daemon.trainer", "Trainer"),
        ("peer.daemon.trainer", "main"),
    ],
)
def test_only_records_of_chinwag_are_restored(module_name, name):
    record = msgpack.ExtType(trainer_pipe.RECORD_CODE, msgpack.packb([module_name, name, {}]))
    with pytest.raises(PipeError, match="is not a record"):
        unpack(msgpack.packb([record, []]), b"")


def test_rows_cannot_be_opened_without_each_tree_limit():
    with pytest.raises(TypeError, match="tree_limits"):
        OpenRows(card=CARD, settings={"source": "rows.csv"})
    with pytest.raises(TypeError, match="max_depth"):
        TreeLimits(min_leaf=1, max_bins=255)
    with pytest.raises(TypeError, match="positional"):
        TreeLimits(1, 255, 16)


def test_body_size_mismatch_is_rejected():
    message = pack({}, {"a": np.zeros(4)})
    head, _ = parse_lengths(message[: LENGTHS.size])
    header, body = message[LENGTHS.size : LENGTHS.size + head], message[LENGTHS.size + head :]
    for wrong in (body[:-8], body + bytes(8)):
        with pytest.raises(PipeError):
            unpack(header, wrong)


def test_oversized_message_is_not_packed(monkeypatch):
    monkeypatch.setattr(trainer_pipe, "MAX_BODY_BYTES", 100)
    with pytest.raises(PipeError):
        pack({}, {"a": np.zeros(20)})


def test_worker_exits_quietly_on_truncated_message():
    for arrays in ({}, {"a": np.zeros(4)}):
        message = pack(JobHeader(ID, ScoreModel()), arrays)
        for cut in (0, 5, LENGTHS.size, LENGTHS.size + 3, len(message) - 1):
            sink = io.BytesIO()
            serve_jobs(io.BytesIO(message[:cut]), sink)
            assert sink.getvalue() == b""


@pytest.mark.slow
def test_idle_worker_exits_and_the_next_job_reloads_the_rows(rows, monkeypatch):
    monkeypatch.setattr(module, "IDLE_S", 0.1)

    async def run_scenario():
        trainer = Trainer()
        opened = await trainer.run(make_open_job(rows))
        assert await asyncio.wait_for(trainer._process.wait(), 60) is not None
        again = await trainer.run(Train(ID, ComputeStatistics()))
        await trainer.close()
        assert again.arrays["sums"] == pytest.approx(opened.arrays["sums"])

    asyncio.run(run_scenario())


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="the memory limit is enforced on Linux")
def test_rows_beyond_the_memory_limit_are_refused_by_name(rows, tmp_path):
    large = tmp_path / "large.csv"
    large.write_text("fault,rpm,temp\n" + "no,1,2\nyes,3,4\n" * 1_500_000)

    async def run_scenario():
        trainer = Trainer(memory_mb=128)
        results = [await trainer.run(make_open_job(source)) for source in (str(large), rows)]
        await trainer.close()
        return [result.error for result in results]

    assert asyncio.run(run_scenario()) == [
        "The task does not fit into the trainer's memory limit of 128 MB.",
        None,
    ]
