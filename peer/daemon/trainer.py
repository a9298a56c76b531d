"""The trainer subprocess, which holds the local data and runs all numerical work, and the daemon's
client for it.

A separate process keeps the event loop responsive while reading or fitting takes seconds, and keeps
raw data out of the network-facing process. Only the trainer imports scikit-learn, and only for a
bundled dataset.

Each request on the pipe gets one response, in order:

    message     u32 header length | u64 body length | header | body (little-endian)
    header      msgpack. Request: job, task, settings, arrays [[name, shape], ...]. Response: facts,
                error, arrays.
                Progress messages with `share`, the fraction of a large file read so far, may
                precede the response.
    body        the arrays, concatenated in C order. They are little-endian float64, unless an
                integer dtype follows their shape.

The worker (`python -m peer.daemon.trainer`) exits at end of input and ignores Ctrl-C, which the
daemon handles. The jobs are defined in `peer/worker/jobs.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
import signal
import struct
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgpack
import numpy as np

from protocol.tensors import Arrays

from ..core.events import TaskId, Train, Trained
from ..text.user_messages import UserMessage, describe_message, restore_message
from ..worker.free_memory import release_free_memory
from .startup import permanent_imports

LENGTHS: Final = struct.Struct("<IQ")

MAX_HEADER_BYTES: Final = 4 * 1024 * 1024
"""Header size limit. It fits a 64 KiB task card with a mapping of 1,024 columns, or a response with
notes.
"""

MAX_BODY_BYTES: Final = 256 * 1024 * 1024
"""Body size limit. It fits the statistics, weights and control variate of one job, at up to 64 MiB
each.
"""

JOB_LIMIT_S: Final[Mapping[str, float]] = {
    "open": 600.0,
    "look": 600.0,
    "preview": 600.0,
    "step": 120.0,
    "aggregate": 120.0,
    "score": 120.0,
    "train": 120.0,
    "form": 60.0,
    "ask": 600.0,
    "predict": 600.0,
    "report": 600.0,
    "export": 600.0,
    "newest": 600.0,
}
"""Timeout of each job type in seconds.

Reading 256 MiB takes one minute on a laptop and ten on the smallest device that can hold it. A
local update takes milliseconds.
"""

DEFAULT_JOB_LIMIT_S: Final = 600.0
"""Timeout in seconds of all other jobs, such as those of extensions, which may also have to read a
file.
"""

CLOSE_S: Final = 0.5
"""Seconds an idle worker has to exit before it is killed."""

ATTEMPTS: Final = 2
"""Attempts per job. A job that crashes the worker is retried once, in case memory was only briefly
short.
"""

STDERR_TAIL_BYTES: Final = 4096

NO_MEMORY: Final = "This device does not have enough free memory for the task's rows."

OUT_OF_MEMORY_FACTS: Final[Mapping[str, Any]] = {
    "next": "close other programs or use fewer rows; an accepted task is retried automatically",
    "exit": 6,
    "is_memory_short": True,
}
"""Result fields of a job that ran out of memory and may succeed later."""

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


class PipeError(Exception):
    """A message on the worker's pipe is malformed or too large."""


class _CannotStart(Exception):
    """The worker cannot be started, and retrying will not help. The message is shown to the
    owner.
    """


def pack(header: Mapping[str, Any], arrays: Arrays) -> bytes:
    """Serialize a header and arrays into one pipe message. Raises PipeError if it is too large."""
    values = {
        name: np.asarray(a, dtype=None if np.asarray(a).dtype.kind in "iu" else "<f8")
        for name, a in arrays.items()
    }
    shapes = [
        [name, list(a.shape), *([] if a.dtype.kind == "f" else [a.dtype.str])]
        for name, a in values.items()
    ]
    head: bytes = msgpack.packb({**_pack_messages(dict(header)), "arrays": shapes})
    body = b"".join(a.tobytes() for a in values.values())
    if len(head) > MAX_HEADER_BYTES or len(body) > MAX_BODY_BYTES:
        raise PipeError(f"a message of {len(head)} + {len(body)} bytes is too large")
    return LENGTHS.pack(len(head), len(body)) + head + body


def _pack_messages(value: Any) -> Any:
    """Replace each `UserMessage` by an extension value, because msgpack would write only its
    text.
    """
    if isinstance(value, UserMessage):
        return msgpack.ExtType(0, msgpack.packb([value, describe_message(value)]))
    if isinstance(value, dict):
        return {key: _pack_messages(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_pack_messages(item) for item in value]
    return value


def _unpack_message(code: int, data: bytes) -> str:
    return restore_message(*msgpack.unpackb(data))


def parse_lengths(prefix: bytes) -> tuple[int, int]:
    """Parse the header and body sizes from a length prefix. Raises PipeError if either exceeds its
    limit.
    """
    head, body = LENGTHS.unpack(prefix)
    if head > MAX_HEADER_BYTES or body > MAX_BODY_BYTES:
        raise PipeError(f"a message of {head} + {body} bytes is too large")
    return head, body


def unpack(head: bytes, body: bytes) -> tuple[dict[str, Any], dict[str, Any]]:
    """Deserialize a pipe message into its header and writable arrays."""
    header = msgpack.unpackb(head, strict_map_key=False, ext_hook=_unpack_message)
    arrays, start = {}, 0
    for name, shape, *integer_type in header.pop("arrays"):
        dtype = np.dtype(integer_type[0] if integer_type else "<f8")
        end = start + dtype.itemsize * math.prod(shape)
        if end > len(body):
            raise PipeError("the body ends before the arrays do")
        arrays[name] = np.frombuffer(body[start:end], dtype).reshape(shape).astype(dtype.type)
        start = end
    if start != len(body):
        raise PipeError("bytes follow the arrays")
    return header, arrays


# Daemon side


class Trainer:
    """Client that runs jobs in the worker process, which starts on demand, exits when idle and is
    restarted after a crash.

    `on_progress` receives the task id and the fraction read while a large file is loading.
    """

    def __init__(
        self,
        limit_s: Mapping[str, float] = JOB_LIMIT_S,
        on_progress: Callable[[TaskId, float], None] | None = None,
        *,
        memory_mb: int | None = None,
        threads: int = 1,
    ) -> None:
        self._limit_s, self._memory_mb = limit_s, memory_mb
        self._environment = dict.fromkeys(ONE_THREAD, str(threads)) | {
            MEMORY_VARIABLE: str(memory_mb or "")
        }
        self._needed_until: dict[tuple[TaskId, str], float] = {}
        """The time until which the latest job of each task and type keeps the worker alive."""
        self._idle_timer: asyncio.Task[None] | None = None
        self._on_progress = on_progress
        self._lock = asyncio.Lock()
        self._process: asyncio.subprocess.Process | None = None
        self._stderr_reader: asyncio.Task[None] | None = None
        self._is_ending = False
        self._stderr_tail = b""
        self._opens: dict[TaskId, Train] = {}
        """The last successful "open" job of each task, which is replayed to a restarted worker
        before other jobs of that task.
        """
        self._views: dict[TaskId, str | None] = {}
        self._loaded_tasks: set[TaskId] = set()
        self._is_closed = False

    async def run(self, job: Train, settings: Mapping[str, Any] | None = None) -> Trained:
        """Run a job in the worker process after all earlier jobs, and return its result.

        `settings` override the job's own settings. A failure is reported in the result's `error`
        field rather than raised.
        """
        result = await self._run_with_retry(
            replace(job, settings={**job.settings, **(settings or {})})
        )
        is_stateful = "step" in result.facts or job.job.startswith("vertical.")
        self._needed_until[job.task, job.job] = time.monotonic() + (
            STATEFUL_IDLE_S if is_stateful else IDLE_S
        )
        if not self._is_closed and (self._idle_timer is None or self._idle_timer.done()):
            self._idle_timer = asyncio.create_task(self._stop_when_idle(), name="idle trainer")
        if self._memory_mb is not None and result.facts.get("is_memory_short"):
            advice = {
                **result.facts,
                "next": "use fewer rows or columns, or raise trainer_memory_mb in config.toml",
            }
            return _make_failure(
                job,
                f"The task does not fit into the trainer's memory limit of {self._memory_mb:,} MB.",
                advice,
            )
        return result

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
                    release_free_memory()

    async def _run_with_retry(self, job: Train) -> Trained:
        async with self._lock:
            exit_detail, is_memory_short = "", False
            for _ in range(ATTEMPTS):
                try:
                    await self._start()
                    return await self._execute(job)
                except TimeoutError:
                    await self._stop_worker(is_killed=True)
                    limit_s = self._limit_s.get(job.job, DEFAULT_JOB_LIMIT_S)
                    return _make_failure(
                        job, f"The job {job.job!r} took more than {limit_s:,.0f} s and was stopped."
                    )
                except _CannotStart as error:
                    return _make_failure(job, str(error))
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
                return _make_failure(job, NO_MEMORY, OUT_OF_MEMORY_FACTS)
            return _make_failure(
                job, f"The trainer crashed twice during the job {job.job!r}{exit_detail}."
            )

    async def close(self) -> None:
        """Stop the worker. Unfinished jobs return an error."""
        self._is_closed = True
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
        self._stderr_reader = asyncio.create_task(self._read_stderr(self._process))
        if self._is_closed:
            await self._stop_worker(is_killed=True)
            raise _CannotStart("The trainer has been stopped.")

    async def _execute(self, job: Train) -> Trained:
        """Run a job, first reopening the task's data if the worker has restarted."""
        if job.job != "open" and job.task in self._opens and job.task not in self._loaded_tasks:
            response = await self._reopen(job.task)
            if response.error is not None:
                return replace(
                    response, job=job.job, facts={**response.facts, "file_problem": response.error}
                )
            self._loaded_tasks.add(job.task)
        response = await self._request(job)
        if job.job == "open" and response.error is None:
            # A replay is not the owner's choice, so earlier rows may stand in for a file that has
            # become unusable since.
            self._opens[job.task] = replace(job, settings={**job.settings, "is_trial": False})
            self._views[job.task] = response.facts.get("view")
            self._loaded_tasks.add(job.task)
        return response

    async def _reopen(self, task: TaskId) -> Trained:
        """Load the rows that a task read last from their snapshot, because its file may have grown.
        Without one, read the file.
        """
        job = self._opens[task]
        view = self._views[task]
        if view is not None:
            response = await self._request(replace(job, settings={**job.settings, "view": view}))
            if response.error is None:
                return response
        return await self._request(job)

    async def _request(self, job: Train) -> Trained:
        process = self._process
        assert process is not None
        assert process.stdin is not None
        assert process.stdout is not None
        header = {"job": job.job, "task": job.task, "settings": dict(job.settings)}
        async with asyncio.timeout(self._limit_s.get(job.job, DEFAULT_JOB_LIMIT_S)):
            process.stdin.write(pack(header, job.arrays))
            await process.stdin.drain()
            while True:
                head, body = parse_lengths(await process.stdout.readexactly(LENGTHS.size))
                response, arrays = unpack(
                    await process.stdout.readexactly(head), await process.stdout.readexactly(body)
                )
                if "share" not in response:
                    break
                if self._on_progress is not None:
                    self._on_progress(job.task, response["share"])
        return Trained(job.task, job.job, arrays, response["facts"], response["error"])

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
            await asyncio.wait([self._stderr_reader])
        self._process, self._is_ending = None, False


def _kill(process: asyncio.subprocess.Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.kill()


def _make_failure(job: Train, message: str, facts: Mapping[str, Any] | None = None) -> Trained:
    return Trained(job.task, job.job, error=message, facts=facts or {})


# Worker side


def serve_jobs(source: BinaryIO, sink: BinaryIO) -> None:
    """Read jobs from `source` and write responses to `sink` until end of input."""
    from ..tabular.io.growing_file_reader import throttle_progress
    from ..worker.jobs import JobRunner

    def report_progress(fraction: float) -> None:
        sink.write(pack({"share": fraction}, {}))
        sink.flush()

    runner = JobRunner(throttle_progress(report_progress))
    while len(prefix := source.read(LENGTHS.size)) == LENGTHS.size:
        head, body = parse_lengths(prefix)
        pieces = source.read(head), source.read(body)
        if (len(pieces[0]), len(pieces[1])) != (head, body):  # The daemon has exited.
            return
        header, arrays = unpack(*pieces)
        sink.write(_run_job(runner, header, arrays))
        sink.flush()


def _run_job(runner: Any, header: Mapping[str, Any], arrays: Arrays) -> bytes:
    """Run one job and serialize its response. Any exception becomes an error message, so that the
    worker keeps running.
    """
    from ..learning.errors import DataError
    from ..learning.stats.pooled_moments import NothingLearned
    from ..worker.extension_jobs import run_extension_job

    facts: dict[str, Any]
    try:
        with np.errstate(all="ignore"):
            run = run_extension_job if "." in header["job"] else runner.run
            outputs, facts = run(header["job"], header["task"], header["settings"], arrays)
        return pack({"facts": facts, "error": None}, outputs)
    except DataError as error:
        facts, message = {"next": error.next, "exit": 6}, error.sentence
    except NothingLearned as error:
        facts, message = {"next": None, "exit": 1}, str(error)
    except MemoryError:
        facts, message = dict(OUT_OF_MEMORY_FACTS), NO_MEMORY
    except Exception as error:
        detail = f"{type(error).__name__}: {error}".replace("\n", " ")[:300]
        facts = {"next": None, "exit": 1}
        message = f"The job {header['job']!r} failed because of a bug in Chinwag, not because of the data ({detail})."
    return pack({"facts": facts, "error": message}, {})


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
        serve_jobs(sys.stdin.buffer, sink)


if __name__ == "__main__":
    main()
