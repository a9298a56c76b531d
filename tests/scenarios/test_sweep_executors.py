"""Tests for the process pool and dask executors, including recovery from killed workers."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from peer.text.errors import ControlError
from scenarios import runner, sweep_executors
from scenarios.reporting import results
from scenarios.runner import ExecutorOptions
from scenarios.scenario import parse

pytestmark = pytest.mark.slow_file

pytest.importorskip("distributed", reason="needs the extra: pip install '.[sweep]'")

ROOT = Path(__file__).parents[2]

SWEEP = """
[scenario]
seeds = [1, 2, 3, 4, 5, 6]

[data]
source = "synthetic"
rows = 400
partition = "dirichlet"
alpha = [0.1, 10.0]

[peers]
count = 4

[stop]
seconds = 6
"""


@dataclass(frozen=True)
class Cluster:
    address: str
    workers: list[subprocess.Popen[bytes]]


def python(*words: str, log: Path) -> subprocess.Popen[bytes]:
    environment = os.environ | {
        "PYTHONPATH": str(ROOT),
        "OMP_NUM_THREADS": "1",
        "OPENBLAS_NUM_THREADS": "1",
    }
    with log.open("wb") as file:
        return subprocess.Popen(
            [sys.executable, "-m", *words],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
        )


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Start a dask scheduler and two workers as separate processes."""
    file = tmp_path / "scheduler.json"
    words = (
        "distributed.cli.dask_scheduler",
        "--host",
        "127.0.0.1",
        "--port",
        "0",
        "--no-dashboard",
        "--scheduler-file",
        str(file),
    )
    processes = [python(*words, log=tmp_path / "scheduler.log")]
    try:
        deadline = time.monotonic() + 60
        while not file.exists() or not file.read_text().strip():
            assert time.monotonic() < deadline, (tmp_path / "scheduler.log").read_text()
            time.sleep(0.1)
        address = json.loads(file.read_text())["address"]
        words = (
            "distributed.cli.dask_worker",
            address,
            "--no-nanny",
            "--no-dashboard",
            "--nthreads",
            "1",
            "--local-directory",
            str(tmp_path),
        )
        workers = [python(*words, log=tmp_path / f"worker-{k}.log") for k in range(2)]
        processes += workers
        yield Cluster(address, workers)
    finally:
        for process in processes:
            process.kill()
            process.wait()


@pytest.mark.slow
def test_killed_cluster_worker_loses_no_cell(cluster: Cluster, tmp_path: Path) -> None:
    scenario = parse(SWEEP, "sweep")
    ended: list[str] = []

    class Killer(runner.ProgressObserver):
        def on_cell_finished(self, cost: float, what: str) -> None:
            ended.append(what)
            if len(ended) == 3:
                cluster.workers[0].send_signal(signal.SIGKILL)

    found = runner.run(
        scenario,
        tmp_path / "far",
        places=ExecutorOptions(cluster=cluster.address),
        watcher=Killer(),
    )
    assert cluster.workers[0].wait(10) == -signal.SIGKILL
    assert cluster.workers[1].poll() is None
    assert len(found.cells) == len(ended) == len(set(ended)) == 12
    near = runner.run(scenario, tmp_path / "near", seeds=[1, 6])
    for cell in near.cells:
        assert results.read_cell_files(tmp_path / "far", cell.key) == results.read_cell_files(
            tmp_path / "near", cell.key
        )


def test_unreachable_cluster_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sweep_executors, "CONNECT_TIMEOUT_S", 1.0)
    with pytest.raises(ControlError, match="No dask scheduler answers") as caught:
        list(sweep_executors.run_on_cluster(echo, [("a",)], "tcp://127.0.0.1:1"))
    assert caught.value.exit == 5


def echo(word: str) -> bytes:
    return word.encode()


def die_once(mark: str, word: str) -> bytes:
    """Kill the first process that calls this function, as the OOM killer would."""
    try:
        Path(mark).touch(exist_ok=False)
    except FileExistsError:
        return word.encode()
    os.kill(os.getpid(), signal.SIGKILL)
    return b""


def die(word: str) -> bytes:
    os.kill(os.getpid(), signal.SIGKILL)
    return b""


def fail(word: str) -> bytes:
    raise ControlError(f"no {word}", None, 6)


@pytest.mark.slow
def test_killed_process_job_is_retried(tmp_path: Path) -> None:
    jobs = [(str(tmp_path / "mark"), word) for word in "abcdef"]
    found = list(sweep_executors.run_in_processes(die_once, jobs, 2))
    assert sorted(word for _, word in found) == [word.encode() for word in "abcdef"]
    assert sorted(job for job, _ in found) == jobs


def write_pid_and_sleep(mark: str) -> bytes:
    Path(mark).write_text(str(os.getpid()))
    time.sleep(60.0)
    return b""


def run_sleeping_job(mark: str) -> None:
    list(sweep_executors.run_in_processes(write_pid_and_sleep, [(mark,)], 1))


@pytest.mark.skipif(sys.platform != "linux", reason="whether a process runs is read from /proc")
@pytest.mark.slow
def test_workers_exit_when_parent_is_killed(tmp_path: Path) -> None:
    mark = tmp_path / "mark"
    words = f"from tests.scenarios.test_sweep_executors import run_sleeping_job; run_sleeping_job({str(mark)!r})"
    command = subprocess.Popen([sys.executable, "-c", words])
    wait_until(lambda: mark.exists() and mark.read_text() != "")
    command.kill()
    command.wait()
    wait_until(lambda: not Path(f"/proc/{mark.read_text()}").exists())


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@pytest.mark.slow
def test_repeatedly_killed_workers_raise_error() -> None:
    with pytest.raises(ControlError, match="killed, possibly because memory ran out"):
        list(sweep_executors.run_in_processes(die, [("a",)], 1))


def test_job_error_propagates_from_worker() -> None:
    with pytest.raises(ControlError, match="no data") as caught:
        list(sweep_executors.run_in_processes(fail, [("data",)], 1))
    assert (caught.value.sentence, caught.value.exit) == ("no data", 6)
