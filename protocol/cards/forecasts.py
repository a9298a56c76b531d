"""The part of a task card that defines a forecast (SPEC 22.1)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

from ..wire import Bool, Choice, OutOfBounds, Structure, UInt, optional, wire

FORECAST_MODEL: Final = "forecast"

ReadingKind = Literal["level", "amount", "total"]
READING_KINDS: Final = ("level", "amount", "total")
"""The kinds of reading: a state such as power, a quantity per interval such as energy, or a meter's
running total.
"""

MINUTE_S: Final = 60
HOUR_S: Final = 3600
DAY_S: Final = 86_400

STEPS_S: Final = tuple(
    minutes * MINUTE_S
    for minutes in (1, 2, 3, 5, 10, 15, 20, 30, 60, 120, 180, 240, 360, 480, 720, 1440)
)
"""The steps that are proposed for a log. An author may choose any whole number of minutes that
divides a day.
"""

MAX_HORIZON_S: Final = 28 * DAY_S
"""Longest horizon. The features look back only a few weeks."""

MAX_HORIZON_STEPS: Final = 10_080
"""Most steps in a forecast: a week of minutes."""

MAX_LEADS: Final = 12
"""Most leads that have coefficients of their own. This bounds the statistics at 53 kB, whatever the
horizon.
"""


@dataclass(frozen=True, slots=True)
class Forecast(Structure):
    """The step between the forecast values in seconds, and their number (`horizon`).

    `is_counter` tells whether the readings are running totals, of which the increase is forecast.
    Without it, each device decides. `readings` tells what they measure on a device that finds no
    counter. Without it, they are levels.
    `is_mixed` tells devices to serve a mixture of the model and simple forecasts. It does not
    change what they send.

    A device adds readings up as amounts only if the card or its owner says so. If each device
    inferred that from a column's name, an upgrade could change rows that a task has released.
    """

    step: int = wire(UInt(MINUTE_S, DAY_S))
    horizon: int = wire(UInt(1, MAX_HORIZON_STEPS))
    is_counter: bool | None = optional(Bool())
    readings: ReadingKind | None = optional(Choice(READING_KINDS))
    is_mixed: bool | None = optional(Bool())

    def validate(self) -> None:
        if self.step % MINUTE_S or DAY_S % self.step:
            raise OutOfBounds("the step must be a whole number of minutes that divides a day")
        if self.step * self.horizon > MAX_HORIZON_S:
            raise OutOfBounds(f"the horizon can be at most {MAX_HORIZON_S // DAY_S} days")

    @property
    def leads(self) -> tuple[int, ...]:
        """The numbers of steps ahead for which coefficients are fitted. They are dense at first,
        where the coefficients change fastest.
        """
        if self.horizon <= MAX_LEADS:
            return tuple(range(1, self.horizon + 1))
        spare = self.horizon - MAX_LEADS
        return tuple(k + 1 + spare * k**3 // (MAX_LEADS - 1) ** 3 for k in range(MAX_LEADS))


# Pickled forecasters may lack the newer fields, which the method that `dataclass` generates would
# leave unset.
Forecast.__setstate__ = Structure.__setstate__  # type: ignore[method-assign]


def may_select_several(text: str) -> bool:
    """Return True if the name of a forecast's column may be a selection of several series."""
    return any(mark in text for mark in ("*", " | ", " by "))


def format_span(seconds: float) -> str:
    """Format a duration in the largest unit that it is nearly a multiple of, such as "90 min" or "2
    d".
    """
    for size, unit in ((DAY_S, "d"), (HOUR_S, "h"), (MINUTE_S, "min")):
        count = round(seconds / size)
        if count and abs(seconds - count * size) <= 0.01 * size:
            return f"{count:,} {unit}"
    return f"{seconds:,.0f} s"
