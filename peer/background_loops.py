"""Supervision of the daemon's background loops.

An asyncio task that raises an exception just ends, and nobody is watching the device. A loop that
is started here is instead restarted with exponential backoff. Its failure is logged, and is listed
for `status`, `doctor` and the metrics until the loop has recovered.

A loop still handles the errors that it expects, such as an unreachable broker. Work that cannot
safely be repeated stops the daemon instead (`peer/daemon/runtime_supervisor.py`).
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

log = logging.getLogger(__name__)

FIRST_DELAY_S: Final = 1.0
MAX_DELAY_S: Final = 30.0
"""Bounds in seconds of the backoff between restarts."""

RECOVERY_S: Final = 60.0
"""Seconds for which a restarted loop must run to count as recovered. Most loops repeat their work
many times in this period.
"""


@dataclass(frozen=True, slots=True)
class LoopFailure:
    """The consecutive failures of one loop.

    `error` is the type of the last exception. Its text may quote private data, so only the log has
    it. `restart_at` is the monotonic time of the restart that follows.
    """

    name: str
    error: str
    n_failures: int
    delay_s: float
    restart_at: float

    @property
    def is_over(self) -> bool:
        return time.monotonic() > self.restart_at + RECOVERY_S


_failures: dict[asyncio.Task[None], LoopFailure] = {}
"""The last failure of each running loop. Like the log, this belongs to the whole process."""


def start_loop(
    name: str, run: Callable[[], Awaitable[None]], *, max_delay_s: float = MAX_DELAY_S
) -> asyncio.Task[None]:
    """Start a task that calls `run` again after every exception, until it returns or is cancelled.

    The owner sees `name` in warnings. The caller must keep the task, and cancel it on shutdown.
    """
    task = asyncio.create_task(_supervise(run, max_delay_s), name=name)
    task.add_done_callback(lambda _: _failures.pop(task, None))
    return task


def list_failing_loops() -> list[LoopFailure]:
    """Return the failures of the loops that have not recovered yet."""
    return [failure for failure in _failures.values() if not failure.is_over]


async def _supervise(run: Callable[[], Awaitable[None]], max_delay_s: float) -> None:
    task = asyncio.current_task()
    assert task is not None
    while True:
        try:
            return await run()
        # A loop also receives CancelledError if only a future that it awaits was cancelled.
        except (Exception, asyncio.CancelledError) as error:
            if task.cancelling():
                # An error during the loop's cleanup must not undo the cancellation.
                if isinstance(error, Exception):
                    log.exception("the background loop '%s' failed to stop", task.get_name())
                raise asyncio.CancelledError from None
            _record_failure(task, error, max_delay_s)
        await asyncio.sleep(_failures[task].delay_s)


def _record_failure(task: asyncio.Task[None], error: BaseException, max_delay_s: float) -> None:
    n_failures = 1
    delay_s = FIRST_DELAY_S
    previous = _failures.get(task)
    if previous is not None and not previous.is_over:
        n_failures = previous.n_failures + 1
        delay_s = min(2 * previous.delay_s, max_delay_s)
    name = task.get_name()
    restart_at = time.monotonic() + delay_s
    _failures[task] = LoopFailure(name, type(error).__name__, n_failures, delay_s, restart_at)
    log.error("the background loop '%s' failed; restarting in %g s", name, delay_s, exc_info=error)
