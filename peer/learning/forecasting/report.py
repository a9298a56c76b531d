"""A device's forecast as the CLI, the REST API, the page and MQTT present it. Times are ISO 8601 texts in the log's own time zone."""

from __future__ import annotations

from typing import Literal

import msgspec


class ForecastStep(msgspec.Struct, frozen=True):
    """The forecast for one step. `low` and `high` bound its 90 % interval, and are null while the log is too short for one."""

    time: str
    forecast: float
    low: float | None
    high: float | None


class RecentReading(msgspec.Struct, frozen=True):
    """The value of a past step, or null for a gap."""

    time: str
    value: float | None


class FlaggedReading(msgspec.Struct, frozen=True):
    """An unusual reading: a "spike" far from the `expected` value, or a "stuck" value that has not changed for too long."""

    time: str
    kind: Literal["spike", "stuck"]
    value: float
    expected: float


class ForecastSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a device's forecast. Nothing in it is shared with peers.

    `method` is the one that is served, and `explanation` says why. `errors` holds the mean absolute error of each method over the whole
    horizon, on `scored_steps` readings that the model was not fitted to. It is empty while there are too few. The readings are stale from
    the Unix time `stale_at` on. `is_unusual` tells whether the latest step is unusual, and `unusual` lists the recent ones that are.
    `is_amount` tells whether the steps hold sums of amounts, and `is_counter` whether they hold the increases of a running total.
    """

    column: str
    unit: str | None
    step_s: int
    horizon: int
    is_counter: bool
    is_amount: bool = False
    method: Literal["model", "last_value", "previous_cycle"]
    explanation: str
    errors: dict[str, float]
    scored_steps: int
    last_reading: str
    stale_at: float
    is_stale: bool = False
    is_unusual: bool
    unusual: list[FlaggedReading]

    def as_of(self, now: float) -> ForecastSummary:
        """Return the summary with `is_stale` set for the Unix time `now`."""
        return msgspec.structs.replace(self, is_stale=now >= self.stale_at)


class ForecastReport(msgspec.Struct, frozen=True, kw_only=True):
    """A forecast for each step after the last reading, with the `recent` readings for a plot and `notes` on how the file was read."""

    task: str
    summary: ForecastSummary
    steps: list[ForecastStep]
    recent: list[RecentReading]
    notes: list[str]

    def as_of(self, now: float) -> ForecastReport:
        """Return the report with `is_stale` set for the Unix time `now`."""
        return msgspec.structs.replace(self, summary=self.summary.as_of(now))


class EncodedReport(msgspec.Struct, frozen=True, kw_only=True):
    """A `ForecastReport` whose long lists stay JSON text, so that the daemon passes them on without creating thousands of objects."""

    task: str
    summary: ForecastSummary
    steps: msgspec.Raw
    recent: msgspec.Raw
    notes: list[str]
