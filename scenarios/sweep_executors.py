"""Executors that run the experiments of a parameter sweep serially, in a local process pool or on a
dask.distributed cluster.

A job is a pure function call, `work(*job) -> bytes`, so it can run anywhere and be retried if its
worker dies. Results are yielded in order of completion.

Cluster workers execute the code that this process sends them, so use only clusters that you
control.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager
from typing import Any, Final
from urllib.parse import urlsplit

from peer.daemon.trainer import ONE_THREAD
from peer.text.errors import ControlError, Exit
from peer.text.install_advice import format_install_command

Job = tuple[Any, ...]
Work = Callable[..., bytes]

ATTEMPTS: Final = 3
"""The number of process pools to try when workers are killed. Completed jobs are not repeated."""

CONNECT_TIMEOUT_S: Final = 20.0
"""The timeout for connecting to a dask scheduler, in seconds."""

SCHEMES: Final = ("tcp", "tls", "ws", "wss")
"""The URL schemes accepted in a dask scheduler address."""

WORKER_TIMEOUT_S: Final = 60
"""The timeout for the first worker of a cluster to appear, in seconds."""


class PortableFunctions(dict[str, Callable[..., Any]]):
    """The functions that a user passed from Python, which reach the workers by value if these could
    not import them.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        import cloudpickle

        return cloudpickle.loads, (cloudpickle.dumps(dict(self)),)


def run_serially(work: Work, jobs: Sequence[Job]) -> Iterator[tuple[Job, bytes]]:
    """Run the jobs one at a time in this process and yield (job, result) pairs."""
    for job in jobs:
        yield job, work(*job)


def run_in_processes(work: Work, jobs: Sequence[Job], count: int) -> Iterator[tuple[Job, bytes]]:
    """Run the jobs in a pool of `count` local processes. Raise `ControlError` if workers are killed
    repeatedly.
    """
    pending = list(jobs)
    with _override_environment(ONE_THREAD):
        for _ in range(ATTEMPTS):
            before = set(multiprocessing.active_children())
            pool = ProcessPoolExecutor(
                min(count, len(pending)), multiprocessing.get_context("spawn"), _initialize_worker
            )
            try:
                futures = {pool.submit(work, *job): job for job in pending}
                for future in as_completed(futures):
                    result = future.result()
                    pending.remove(futures[future])
                    yield futures[future], result
                pool.shutdown()
                return
            except BrokenProcessPool:
                pool.shutdown(cancel_futures=True)
            except BaseException:
                pool.shutdown(wait=False, cancel_futures=True)
                for process in set(multiprocessing.active_children()) - before:
                    process.terminate()
                raise
    message = (
        "Worker processes were killed, possibly because memory ran out. Completed cells were saved."
    )
    raise ControlError(message, "rerun with --resume --jobs 1", Exit.FAILED)


def run_on_cluster(work: Work, jobs: Sequence[Job], address: str) -> Iterator[tuple[Job, bytes]]:
    """Run the jobs on the dask cluster at `address`, which reassigns the jobs of a worker that
    dies.

    Raise `ControlError` if dask is not installed, or if the cluster is unreachable or has no
    workers.
    """
    port = _parse_scheduler_port(address)
    try:
        from distributed import Client
        from distributed import as_completed as finished
    except ImportError:
        raise ControlError(
            "--on-cluster needs dask.distributed.",
            format_install_command("distributed"),
            Exit.USAGE,
        ) from None
    try:
        client = Client(address, timeout=CONNECT_TIMEOUT_S, set_as_default=False)
    except (OSError, ValueError) as error:
        raise ControlError(
            f"No dask scheduler answers at {address}.",
            f"dask scheduler --port {port}",
            Exit.UNREACHABLE,
        ) from error
    with client:
        try:
            client.wait_for_workers(1, timeout=WORKER_TIMEOUT_S)
        except TimeoutError:
            raise ControlError(
                f"The cluster at {address} has no worker.",
                f"dask worker {address}",
                Exit.UNREACHABLE,
            ) from None
        futures = {client.submit(work, *job, pure=False): job for job in jobs}
        for future in finished(list(futures), loop=client.loop):
            result = future.result()
            assert isinstance(result, bytes)
            job = futures.pop(future)
            future.release()  # Otherwise dask recomputes this result if its worker dies later.
            yield job, result


def _parse_scheduler_port(address: str) -> int:
    """Return the port of a scheduler address. Raise `ControlError` for a malformed address, which
    dask would detect only after waiting.
    """
    try:
        parts = urlsplit(address)
        if parts.scheme in SCHEMES and parts.hostname and parts.port:
            return parts.port
    except ValueError:
        pass  # The port is not a number or is out of range.
    raise ControlError(
        f"{address!r} is not a scheduler address; use the form tcp://HOST:8796.",
        "dask scheduler --port 8796",
        Exit.USAGE,
    )


def _initialize_worker() -> None:
    """Make a worker process ignore Ctrl-C and exit when its parent does.

    Ctrl-C reaches the whole process group, and the parent terminates its workers itself to avoid
    their tracebacks. If the parent is killed, the workers would otherwise wait for jobs forever.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    if (parent := multiprocessing.parent_process()) is not None:
        threading.Thread(target=_exit_with_parent, args=(parent,), daemon=True).start()


def _exit_with_parent(parent: multiprocessing.process.BaseProcess) -> None:
    parent.join()
    os._exit(1)


@contextmanager
def _override_environment(overrides: Mapping[str, str]) -> Iterator[None]:
    """Temporarily set environment variables so that child processes inherit them."""
    before = dict(os.environ)
    os.environ.update(overrides)
    try:
        yield
    finally:
        for name in overrides:
            os.environ.pop(name)
            if name in before:
                os.environ[name] = before[name]
