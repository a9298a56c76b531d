"""The trainer subprocess, which holds the local data and runs all numerical work, and the daemon's
client for it.

A separate process keeps the event loop responsive while reading or fitting takes seconds, and keeps
raw data out of the network-facing process. Only the trainer imports scikit-learn, and only for a
bundled dataset.

Each job on the pipe (`trainer_pipe.py`) gets one result, in order. Progress reports may precede it.

The worker (`python -m peer.daemon.trainer [HOME]`) exits at end of input and ignores Ctrl-C, which
the daemon handles. `peer/worker/jobs.py` runs the jobs.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import gc
import os
import signal
import sys
import time
from collections.abc import Callable, Mapping
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

import msgspec
import numpy as np

from protocol.tensors import Arrays

from ..background_loops import start_loop
from ..core.events import TaskId, Train, Trained
from ..core.jobs import (
    ComputeStatistics,
    Job,
    JobFailed,
    JobResult,
    NextStep,
    RowsOpened,
    ScoreModel,
    TrainSecurely,
    UpdateWeights,
)
from ..core.model_jobs import (
    DescribeForm,
    PredictFile,
    PredictNewest,
    PredictRow,
    PredictRows,
    UseModel,
)
from ..core.vertical.jobs import VerticalJob
from ..tabular.io.source_spec import stat_source
from ..text.errors import Exit
from ..worker.free_memory import release_free_memory
from ..worker.requests import EarlierRead, OpenRows, needs_opened_rows
from .device_warnings import explain_internal_error
from .startup import permanent_imports
from .trainer_pipe import LENGTHS, JobHeader, PipeError, ReadProgress, pack, parse_lengths, unpack

if TYPE_CHECKING:
    from ..worker.jobs import JobRunner

JOB_LIMIT_S: Final[Mapping[type, float]] = {
    ComputeStatistics: 120.0,
    TrainSecurely: 120.0,
    ScoreModel: 120.0,
    UpdateWeights: 120.0,
    DescribeForm: 60.0,
}
"""Timeout in seconds of the jobs that read no file. A local update takes milliseconds."""

DEFAULT_JOB_LIMIT_S: Final = 600.0
"""Timeout in seconds of all other jobs. Reading 256 MiB takes one minute on a laptop and ten on the
smallest device that can hold it.
"""

PREDICTION_LIMIT_S: Final = 10.0
SLOWEST_READ_BYTES_PER_S: Final = 400_000
"""Timeout in seconds of the first attempt at a prediction from a stored model, which takes
milliseconds, and the pace at which a file extends it. A new worker then tries without this limit.
"""

CLOSE_S: Final = 0.5
"""Seconds an idle worker has to exit before it is killed."""

ATTEMPTS: Final = 2
"""Attempts per job. A job that crashes the worker is retried once, in case memory was only briefly
short.
"""

STDERR_TAIL_BYTES: Final = 4096

LARGE_TABLE_ROWS: Final = 50_000
"""A table of this length is freed before its file is read again. A shorter one costs little memory,
and stays in use if the file has become unreadable.
"""


OUT_OF_MEMORY: Final = JobFailed(
    "This device does not have enough free memory for the task's rows.",
    "close other programs or use fewer rows; an accepted task is retried automatically",
    Exit.SCHEMA,
    is_memory_short=True,
)

OOM_SCORE_ADJ: Final = "500"
"""The worker's `oom_score_adj`, out of 1,000. Linux should kill the worker, which is restarted,
rather than the daemon.
"""

OUT_OF_MEMORY_MARKERS: Final = (
    "exit -9",
    "memoryerror",
    "cannot allocate memory",
    "memory allocation",
)
"""Substrings that identify an out-of-memory exit: SIGKILL from the OOM killer, or an error from
Python, the OS or OpenBLAS.
"""

ONE_THREAD: Final = {
    f"{library}_NUM_THREADS": "1" for library in ("OMP", "OPENBLAS", "MKL", "BLIS")
} | {"VECLIB_MAXIMUM_THREADS": "1"}
"""Environment that limits BLAS to one thread, the default. The arrays are small, so more threads
mostly slow down other processes.
"""

MEMORY_VARIABLE: Final = "CHINWAG_TRAINER_MEMORY_MB"
"""The environment variable that passes the owner's memory limit to the worker."""

IDLE_S: Final = 30.0
"""Seconds without a job after which the worker exits to free its memory. The next job restarts it
and reloads the rows.
"""

STATEFUL_IDLE_S: Final = 3600.0
"""The idle time while the worker holds a multi-step run or vertical session keys, during which a
slow peer may be computing.
"""


class _CannotStart(Exception):
    """The worker cannot be started, and retrying will not help. The message is shown to the
    owner.
    """


def _get_kind(job: Job[JobResult]) -> type:
    """Return the type by which a job is limited and named. For a model, it is that of the query."""
    return type(job.query if isinstance(job, UseModel) else job)


def _find_first_limit_s(job: Job[JobResult]) -> float | None:
    """Return the time after which a worker is taken to hang in a prediction, or None."""
    query = job.query if isinstance(job, UseModel) and not job.needs_rows else None
    if isinstance(query, PredictRow | PredictRows):
        return PREDICTION_LIMIT_S
    if not isinstance(query, PredictFile | PredictNewest):
        return None
    stamp = stat_source(query.source) if query.source else None
    return PREDICTION_LIMIT_S + (stamp[1] if stamp else 0) / SLOWEST_READ_BYTES_PER_S


# Daemon side


class Trainer:
    """Client that runs jobs in the worker process, which starts on demand, exits when idle and is
    restarted after a crash.

    The worker keeps its files in the folder `home`. `on_progress` receives the task id and the
    fraction read while a large file is loading.
    """

    def __init__(
        self,
        limit_s: Mapping[type, float] = JOB_LIMIT_S,
        on_progress: Callable[[TaskId, float], None] | None = None,
        *,
        home: Path | None = None,
        memory_mb: int | None = None,
        threads: int = 1,
    ) -> None:
        self._limit_s, self._memory_mb = limit_s, memory_mb
        self._arguments = [] if home is None else [str(home)]
        self._environment = dict.fromkeys(ONE_THREAD, str(threads)) | {
            MEMORY_VARIABLE: str(memory_mb or "")
        }
        self._needed_until: dict[tuple[TaskId, type], float] = {}
        """The time until which the latest job of each task and type keeps the worker alive."""
        self._idle_timer: asyncio.Task[None] | None = None
        self._on_progress = on_progress
        self._lock = asyncio.Lock()
        self._process: asyncio.subprocess.Process | None = None
        self._stderr_reader: asyncio.Task[None] | None = None
        self._is_ending = False
        self._stderr_tail = b""
        self._opens: dict[TaskId, OpenRows] = {}
        """The last successful read of each task, which is replayed to a restarted worker
        before other jobs of that task.
        """
        self._results: dict[TaskId, RowsOpened] = {}
        self._opened_arrays: dict[TaskId, Arrays] = {}
        """The arrays of those reads that have a view. They spare fitting the local model again."""
        self._loaded_tasks: set[TaskId] = set()
        self._is_closed = False
        self._pending: list[TaskId] = []
        """The task of each job that is running or waiting, other than queries of stored models."""
        self._create_spare = partial(Trainer, limit_s, home=home, memory_mb=memory_mb)
        self._spare: Trainer | None = None
        """A second worker, which answers from stored models while this one is busy."""

    def is_taken(self, task: TaskId) -> bool:
        """Return True if a job of this task would wait for one of another task."""
        return any(other != task for other in self._pending)

    async def run(self, request: Train) -> Trained:
        """Run a job in the worker process after all earlier jobs, and return its result. A failure
        is returned rather than raised.

        A query that needs only a stored model waits for no other kind of job.
        """
        is_stored = isinstance(request.job, UseModel) and not request.job.needs_rows
        if is_stored and self._pending and not self._is_closed:
            self._spare = self._spare or self._create_spare()
            return await self._spare.run(request)
        if is_stored:
            return await self._run_in_turn(request)
        self._pending.append(request.task)
        try:
            return await self._run_in_turn(request)
        finally:
            self._pending.remove(request.task)

    async def _run_in_turn(self, request: Train) -> Trained:
        response = await self._run_with_retry(request)
        result = response.result
        is_stateful = isinstance(result, NextStep) or isinstance(request.job, VerticalJob)
        idle_s = STATEFUL_IDLE_S if is_stateful else IDLE_S
        self._needed_until[request.task, _get_kind(request.job)] = time.monotonic() + idle_s
        if not self._is_closed and (self._idle_timer is None or self._idle_timer.done()):
            self._idle_timer = start_loop("idle trainer", self._stop_when_idle)
        if self._memory_mb is not None and isinstance(result, JobFailed) and result.is_memory_short:
            failure = msgspec.structs.replace(
                result,
                error=f"The task does not fit into the trainer's memory limit of {self._memory_mb:,} MB.",
                next="use fewer rows or columns, or raise trainer_memory_mb in config.toml",
            )
            return request.answer(failure)
        return response

    async def _stop_when_idle(self) -> None:
        while self._process is not None:
            await asyncio.sleep(IDLE_S / 6)
            async with self._lock:
                self._needed_until = {
                    key: until
                    for key, until in self._needed_until.items()
                    if until > time.monotonic()
                }
                if not self._needed_until:
                    await self._stop_worker()
                    gc.collect()
                    release_free_memory()

    async def _run_with_retry(self, request: Train) -> Trained:
        name = _get_kind(request.job).__name__
        async with self._lock:
            exit_detail, is_memory_short = "", False
            for attempt in range(ATTEMPTS):
                timeout = asyncio.timeout(None if attempt else _find_first_limit_s(request.job))
                try:
                    async with timeout:
                        await self._start()
                        return await self._execute(request)
                except TimeoutError:
                    await self._stop_worker(is_killed=True)
                    if timeout.expired():
                        continue
                    limit_s = self._get_limit_s(request.job)
                    message = f"The job {name} took more than {limit_s:,.0f} s and was stopped."
                    return request.answer(JobFailed(message))
                except _CannotStart as error:
                    return request.answer(JobFailed(str(error)))
                except (OSError, EOFError, PipeError) as error:
                    exit_detail = await self._reap()
                    is_memory_short = getattr(error, "errno", None) == errno.ENOMEM or any(
                        sign in exit_detail.lower() for sign in OUT_OF_MEMORY_MARKERS
                    )
                except asyncio.CancelledError:
                    # Its response would be mistaken for that of the next job.
                    await self._stop_worker(is_killed=True)
                    raise
            if is_memory_short:
                return request.answer(OUT_OF_MEMORY)
            message = f"The trainer crashed twice during the job {name}{exit_detail}."
            return request.answer(explain_internal_error(message))

    def _get_limit_s(self, job: Job[JobResult]) -> float:
        return self._limit_s.get(_get_kind(job), DEFAULT_JOB_LIMIT_S)

    async def close(self) -> None:
        """Stop the worker. Unfinished jobs return an error."""
        self._is_closed = True
        if self._spare is not None:
            await self._spare.close()
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        if self._lock.locked() and self._process is not None:
            _kill(self._process)
        async with self._lock:
            await self._stop_worker()

    async def _start(self) -> None:
        if self._is_closed:
            raise _CannotStart("The trainer has been stopped.")
        if self._process is not None and self._process.returncode is None and not self._is_ending:
            return
        await self._stop_worker()
        try:
            self._process = await asyncio.create_subprocess_exec(
                sys.executable,
                # Keep the working directory off sys.path, where a stray numpy.py could shadow the
                # real one.
                "-P",
                "-m",
                "peer.daemon.trainer",
                *self._arguments,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.PIPE,
                env={
                    **os.environ,
                    **self._environment,
                    "PYTHONPATH": os.pathsep.join(p for p in sys.path if p),
                },
            )
        except OSError as error:
            if error.errno == errno.ENOMEM:
                raise
            raise _CannotStart(
                f"The trainer cannot be started: {error.strerror or error}."
            ) from None
        self._stderr_tail = b""
        self._stderr_reader = start_loop(
            "trainer output", partial(self._read_stderr, self._process)
        )
        if self._is_closed:
            await self._stop_worker(is_killed=True)
            raise _CannotStart("The trainer has been stopped.")

    async def _execute(self, request: Train) -> Trained:
        """Run a job, first reopening the task's data if the worker has restarted."""
        task = request.task
        job = request.job
        if needs_opened_rows(job) and task in self._opens and task not in self._loaded_tasks:
            reopened = await self._reopen(task)
            if isinstance(reopened, JobFailed):
                return request.answer(msgspec.structs.replace(reopened, is_file_unusable=True))
            self._loaded_tasks.add(task)
        if isinstance(job, OpenRows):
            response = await self._open(task, job)
            return request.answer(response.result, response.arrays)
        return await self._request(request)

    async def _open(self, task: TaskId, job: OpenRows) -> Trained:
        """Read a task's rows. If that fails, a later job loads again those that were freed."""
        freed = list(job.former_ids)
        if task in self._results and self._results[task].rows >= LARGE_TABLE_ROWS:
            freed.append(task)
        self._loaded_tasks.difference_update(freed)
        freeing = msgspec.structs.replace(job, freed_ids=freed)
        response = await self._request(self._attach_earlier_read(task, freeing))
        if isinstance(response.result, RowsOpened):
            # A replay is not the owner's choice, so earlier rows may stand in for a file that has
            # become unusable since.
            self._opens[task] = msgspec.structs.replace(job, is_trial=False, former_ids=())
            self._results[task] = response.result
            self._loaded_tasks.add(task)
            for revision in (task, *job.former_ids):
                self._opened_arrays.pop(TaskId(revision), None)
            if response.result.view is not None:
                self._opened_arrays[task] = response.arrays
        return response

    def _attach_earlier_read(self, task: TaskId, job: OpenRows) -> Train:
        """Return the request for a read, with the last one through the same mapping, if any."""
        for revision in map(TaskId, (task, *job.former_ids)):
            if revision not in self._opened_arrays:
                continue
            last = self._opens[revision]
            view = self._results[revision].view
            if view is not None and last.settings.get("map") == job.settings.get("map"):
                job = msgspec.structs.replace(job, earlier=EarlierRead(last.card, view))
                return Train(task, job, self._opened_arrays[revision])
        return Train(task, job)

    async def _reopen(self, task: TaskId) -> JobResult:
        """Load the rows that a task read last from their snapshot, because its file may have grown.
        Without one, read the file.
        """
        job = self._opens[task]
        view = self._results[task].view
        if view is not None:
            stored = msgspec.structs.replace(job, settings={**job.settings, "view": view})
            response = await self._request(self._attach_earlier_read(task, stored))
            if response.error is None:
                return response.result
        response = await self._request(Train(task, job))
        return response.result

    async def _request(self, request: Train) -> Trained:
        process = self._process
        assert process is not None
        assert process.stdin is not None
        assert process.stdout is not None
        async with asyncio.timeout(self._get_limit_s(request.job)):
            process.stdin.write(pack(JobHeader(request.task, request.job), request.arrays))
            await process.stdin.drain()
            while True:
                head, body = parse_lengths(await process.stdout.readexactly(LENGTHS.size))
                record, arrays = unpack(
                    await process.stdout.readexactly(head), await process.stdout.readexactly(body)
                )
                if isinstance(record, JobResult):
                    return request.answer(record, arrays)
                assert isinstance(record, ReadProgress)
                if self._on_progress is not None:
                    self._on_progress(request.task, record.fraction)

    async def _read_stderr(self, process: asyncio.subprocess.Process) -> None:
        assert process.stderr is not None
        while chunk := await process.stderr.read(STDERR_TAIL_BYTES):
            self._stderr_tail = (self._stderr_tail + chunk)[-STDERR_TAIL_BYTES:]

    async def _reap(self) -> str:
        """Reap a crashed worker and return its exit code and last stderr line as a suffix for an
        error message.
        """
        process = self._process
        await self._stop_worker()
        lines = self._stderr_tail.decode(errors="replace").strip().splitlines()
        code = process.returncode if process is not None else None
        return f" (exit {code}{': ' + lines[-1][:200] if lines else ''})"

    async def _stop_worker(self, *, is_killed: bool = False) -> None:
        """Stop the worker process and wait for it to exit, killing it immediately if `is_killed`.

        A cancelled call can safely be repeated.
        """
        process = self._process
        if process is None:
            return
        self._is_ending = True
        self._loaded_tasks.clear()
        if process.stdin is not None:
            process.stdin.close()
        if is_killed:
            _kill(process)
        try:
            async with asyncio.timeout(CLOSE_S):
                await process.wait()
        except TimeoutError:
            _kill(process)
            await process.wait()
        except asyncio.CancelledError:
            _kill(process)  # The caller is out of time, and there may be no later call.
            raise
        if process.stdout is not None:
            await process.stdout.read()  # An unread partial response would keep the pipe open.
        if self._stderr_reader is not None:
            await asyncio.wait([self._stderr_reader], timeout=CLOSE_S)
            self._stderr_reader.cancel()
        self._process, self._is_ending = None, False


def _kill(process: asyncio.subprocess.Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.kill()


# Worker side


def serve_jobs(source: BinaryIO, sink: BinaryIO, home: str | None = None) -> None:
    """Read jobs from `source` and write responses to `sink` until end of input."""
    from ..tabular.io.growing_file_reader import throttle_progress
    from ..worker.jobs import JobRunner
    from .kept_results import RecallingRunner

    def report_progress(fraction: float) -> None:
        sink.write(pack(ReadProgress(fraction), {}))
        sink.flush()

    on_progress = throttle_progress(report_progress)
    runner = JobRunner(None, on_progress) if home is None else RecallingRunner(home, on_progress)
    while len(prefix := source.read(LENGTHS.size)) == LENGTHS.size:
        head, body = parse_lengths(prefix)
        pieces = source.read(head), source.read(body)
        if (len(pieces[0]), len(pieces[1])) != (head, body):  # The daemon has exited.
            return
        header, arrays = unpack(*pieces)
        assert isinstance(header, JobHeader)
        sink.write(_run_job(runner, header, arrays))
        sink.flush()


def _run_job(runner: JobRunner, header: JobHeader, arrays: Arrays) -> bytes:
    """Run one job and serialize its response. Any exception becomes an error message, so that the
    worker keeps running.
    """
    from ..learning.errors import DataError
    from ..learning.stats.pooled_moments import NothingLearned

    try:
        with np.errstate(all="ignore"):
            outputs, result = runner.run(header.job, header.task, arrays)
        return pack(result, outputs)
    except DataError as error:
        failure = JobFailed(error.sentence, error.next, Exit.SCHEMA)
    except NothingLearned as error:
        failure = JobFailed(str(error))
    except MemoryError:
        failure = OUT_OF_MEMORY
    except Exception as error:
        name = _get_kind(header.job).__name__
        detail = f"{type(error).__name__}: {error}".replace("\n", " ")[:300]
        failure = JobFailed(
            f"The job {name} failed because of a bug in Chinwag, not because of the data ({detail})."
        )
    return pack(failure, {})


def main() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    with contextlib.suppress(OSError):  # This file exists only on Linux.
        Path("/proc/self/oom_score_adj").write_text(OOM_SCORE_ADJ)
    if sys.platform == "linux" and (memory_mb := os.environ.get(MEMORY_VARIABLE)):
        import resource

        with contextlib.suppress(ValueError):  # The system already imposes a lower limit.
            resource.setrlimit(resource.RLIMIT_DATA, (int(memory_mb) * 10**6,) * 2)
    # Standard output is the pipe, so redirect stray prints to standard error.
    sink = os.fdopen(os.dup(sys.stdout.fileno()), "wb")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    with permanent_imports():
        import_module("peer.worker.jobs")
    with contextlib.suppress(BrokenPipeError):
        serve_jobs(sys.stdin.buffer, sink, *sys.argv[1:])


if __name__ == "__main__":
    main()
