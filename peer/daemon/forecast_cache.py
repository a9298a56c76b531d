"""The current forecast of each forecast task.

The trainer reads a log in full, which takes seconds for a year of readings. The daemon then follows
the appended lines and the changes of the model itself (`log_follower.py`), until the log changes in
some other way.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import field
from functools import partial
from typing import Any, Final

import msgspec

from protocol.cards.forecasts import FORECAST_MODEL
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..core.events import TaskId, Train, Trained
from ..core.jobs import JobFailed
from ..learning.forecasting.report import EncodedReport
from ..tabular.io.source_spec import stat_source
from ..text.errors import ControlError, Exit
from ..worker.requests import ComputeForecast, ForecastComputed
from .append_tracker import LogState
from .log_follower import Continuation, LogFollower, hash_model

NO_TASK: Final = TaskId(b"")
"""The task of a job that needs no opened rows."""

QUICK_SOURCE_BYTES: Final = 2_000_000
"""A source up to this size is read in a fraction of a second, so a request waits for the latest
readings.
"""

MAX_BUSY_FRACTION: Final = 0.1
"""Largest fraction of time spent on reading one task's log in full in the background."""

MAX_FOLLOWING_FRACTION: Final = 0.01
MAX_FOLLOWING_PAUSE_S: Final = 30.0
"""Fraction of time spent on following a fast log in the background, and the longest pause between
renewals that this may cause.
"""

MAX_SERIES_PAUSE_S: Final = 300.0
"""The longest pause for a task with several series. Readings count as stale only after three times
as long.
"""

RETRY_S: Final = 600.0
"""Seconds after which a failure is retried although nothing has changed, because the file may have
been locked.
"""


@dataclass(frozen=True, slots=True, eq=False)
class ForecastInputs:
    """The forecast job, and the arrays of the task's model, which are
    empty while there is none.
    """

    job: ComputeForecast
    arrays: Arrays

    @property
    def basis(self) -> object:
        """The part of the inputs without which a forecast is wrong, and not merely late: the data
        settings, and having a model.
        """
        return self.job, bool(self.arrays)


@dataclass(slots=True)
class _Entry:
    version: object = None
    basis: object = None
    job: ComputeForecast | None = None
    report: EncodedReport | None = None
    error: ControlError | None = None
    follower: LogFollower | None = None
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_reading: bool = False
    """True while the trainer reads the whole log."""
    renewal: asyncio.Task[None] | None = None
    next_poll_at: float = 0.0
    next_read_at: float = 0.0
    retry_at: float = math.inf

    def is_due(self) -> bool:
        """Return True if the forecast must be renewed although its inputs have not changed."""
        if self.report is None:
            return time.monotonic() >= self.retry_at
        summary = self.report.summary
        return any(each.is_outdated(time.time()) for each in (summary, *summary.series))


class ForecastCache:
    """Keeps the forecasts up to date.

    `get_inputs` describes a task's current data and model, `run_job` runs a job in the trainer, and
    `observe` returns the state of a source's files.
    """

    def __init__(
        self,
        get_inputs: Callable[[TaskId], ForecastInputs],
        run_job: Callable[[Train], Awaitable[Trained]],
        observe: Callable[[str], LogState],
    ) -> None:
        self._get_inputs = get_inputs
        self._run_job = run_job
        self._observe = observe
        self._entries: dict[TaskId, _Entry] = {}

    def poll(self, tasks: Iterable[TaskId]) -> None:
        """Start renewing the outdated forecasts of `tasks`, and forget those of all other tasks."""
        self._entries = {task: self._entries.get(task) or _Entry() for task in tasks}
        now = time.monotonic()
        for task, entry in self._entries.items():
            if now >= entry.next_poll_at and not entry.lock.locked():
                entry.renewal = asyncio.create_task(
                    self._renew(task, entry, may_read=now >= entry.next_read_at), name="forecast"
                )

    async def get(self, task: TaskId) -> EncodedReport:
        """Return a task's forecast. It may be late while a large source has to be read in full.
        Raises ControlError.
        """
        entry = self._entries.setdefault(task, _Entry())
        inputs = self._get_inputs(task)
        _, size_bytes, _ = stat_source(inputs.job.source) or (0, 0, 0)
        is_usable = entry.report is not None and entry.basis == inputs.basis
        if entry.error is not None:
            entry.version = None  # A request retries at once.
        may_read = not is_usable or size_bytes <= QUICK_SOURCE_BYTES
        if may_read or not entry.is_reading:
            await asyncio.shield(self._renew(task, entry, may_read=may_read))
        if entry.report is None:
            assert entry.error is not None
            raise entry.error.with_traceback(None)
        return entry.report

    def peek(self, task: TaskId) -> EncodedReport | None:
        """Return the last forecast of a task without waiting, or None if there is none or its file
        has become unusable.
        """
        entry = self._entries.get(task)
        return entry.report if entry is not None else None

    def add_summaries(self, statuses: list[dict[str, Any]], now: float) -> list[dict[str, Any]]:
        """Return the task statuses with a `forecast` entry for each forecast task. It is None until
        there is a forecast.

        If the forecast has failed, `forecast_problem` gives the reason.
        """
        completed = []
        for status in statuses:
            if status["model"] == FORECAST_MODEL:
                entry = self._entries.get(TaskId(bytes.fromhex(status["id"]))) or _Entry()
                report = entry.report
                forecast = None
                if report is not None:
                    forecast = msgspec.to_builtins(report.summary.as_of(now))
                status = status | {"forecast": forecast}
                if entry.error is not None:
                    status["forecast_problem"] = entry.error.sentence
            completed.append(status)
        return completed

    async def close(self) -> None:
        """Cancel the renewals."""
        renewals = [entry.renewal for entry in self._entries.values() if entry.renewal is not None]
        for renewal in renewals:
            renewal.cancel()
        await asyncio.gather(*renewals, return_exceptions=True)

    async def _renew(self, task: TaskId, entry: _Entry, *, may_read: bool) -> None:
        """Bring an outdated forecast up to date from the appended lines, or else by a full read if
        `may_read` allows one.
        """
        async with entry.lock:
            inputs = self._get_inputs(task)
            source = inputs.job.source
            stamp = stat_source(source)
            state = await asyncio.to_thread(self._observe, source)
            version = (inputs.job, stamp, state.generation, hash_model(inputs.arrays))
            if version == entry.version and not entry.is_due():
                return
            if not await self._follow(entry, inputs, state):
                if not may_read:
                    return
                await self._read(entry, inputs, state)
            entry.version = version
            entry.basis = inputs.basis
            entry.job = inputs.job

    async def _follow(self, entry: _Entry, inputs: ForecastInputs, state: LogState) -> bool:
        follower = entry.follower
        entry.follower = None
        if follower is None or entry.job != inputs.job:
            return False
        report = await follower.renew(state, inputs.arrays)
        if report is None:
            return False
        entry.follower = follower
        entry.report = msgspec.json.decode(report, type=EncodedReport)
        max_pause_s = MAX_SERIES_PAUSE_S if entry.report.series else MAX_FOLLOWING_PAUSE_S
        entry.next_poll_at = time.monotonic() + min(
            follower.duration_s / MAX_FOLLOWING_FRACTION, max_pause_s
        )
        return True

    async def _read(self, entry: _Entry, inputs: ForecastInputs, state: LogState) -> None:
        entry.is_reading = True
        try:
            response = await self._run_job(Train(NO_TASK, inputs.job, inputs.arrays))
        finally:
            entry.is_reading = False
        result = response.result
        if isinstance(result, JobFailed):
            entry.report = None
            entry.error = ControlError(result.error, result.next, Exit(result.exit))
            entry.retry_at = time.monotonic() + RETRY_S
            return
        assert isinstance(result, ForecastComputed)
        entry.report = msgspec.json.decode(result.report, type=EncodedReport)
        entry.error = None
        entry.retry_at = math.inf
        entry.next_read_at = time.monotonic() + result.duration_s / MAX_BUSY_FRACTION
        if response.arrays:
            entry.follower = LogFollower(
                partial(_continue_forecast, inputs.job, response.arrays), state
            )


def _continue_forecast(job: ComputeForecast, outputs: Arrays) -> Continuation:
    from ..worker.forecast_reports import LiveForecast
    from ..worker.series_forecasts import LiveSeriesForecasts

    if "series_tail" in outputs:
        return LiveSeriesForecasts(job, outputs["series_tail"])
    return LiveForecast(job, outputs["tail"])
