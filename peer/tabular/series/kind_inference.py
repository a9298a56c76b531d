"""The decision whether a series is a level, an amount, a running total or an angle.

The owner's setting for the series comes first, and then a kind that the card binds. Otherwise the
name and the numbers are compared. A guess that they do not both support carries a doubt, which
every interface turns into a question or a warning. The guess in a doubtful case must stay the same
in every release, because scripts and existing tasks rely on it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

import numpy as np

from protocol.cards.forecasts import DAY_S, HOUR_S, Forecast

from ...learning.forecasting.angles import fits_compass, passes_north
from ...learning.forecasting.report import SeriesKind
from ...learning.forecasting.series import Integers, measure_interval
from ...learning.forecasting.totals import detect_counter, remove_wobble, resembles_net_total
from ...learning.stats.sufficient_statistics import Floats
from .reading_kinds import NameHint

Doubt = Literal[
    "unnamed", "ambiguous", "accumulates", "falls", "steady", "short", "window", "wraps", "range"
]
"""The reasons to doubt a guess. `reading_notes.py` words them."""

MAX_STEADY_RANGE: Final = 0.05
"""Readings whose range is below this fraction of their size are hardly amounts. A voltage or a
meter's total varies so little.
"""

MAX_WINDOW_CORRELATION: Final = -0.3
"""Whatever enters a moving sum leaves it one window later, so its second differences have a
correlation of about -0.5 at that lag. Those of amounts have about none.
"""

MAX_WINDOW_ECHO: Final = 0.4
"""A load that cycles evenly is as strongly correlated at twice the lag, unlike a moving sum."""

MIN_WINDOW_CHANGES: Final = 40
"""Number of changes below which such a correlation may be chance."""

MAX_EXAMINED_READINGS: Final = 20_000
"""The latest readings that are searched for a moving window: two weeks of minutes."""


@dataclass(frozen=True, slots=True)
class KindDecision:
    """The kind with which a series is read, and the reason to doubt it, if there is one."""

    kind: SeriesKind
    doubt: Doubt | None = None


def infer_kind(
    times_s: Integers, values: Floats, settings: Forecast, hint: NameHint
) -> KindDecision:
    """Decide what readings measure, given in the order in which they were taken.

    The model has no unit, so one task can mix meters that log their total with others that log
    their consumption.
    """
    expected = settings.readings or "level"
    if expected == "total":
        return KindDecision("total")
    is_counter = detect_counter(times_s, values)
    if not is_counter and (hint.kind != "level" or hint.is_ambiguous):
        is_counter = detect_counter(times_s, remove_wobble(values)) or is_counter

    if settings.is_counter is False and settings.readings is not None:
        # The author has bound every device, whose meter may be of another kind.
        is_contradicted = expected == "amount" and is_counter
        return KindDecision(expected, "accumulates" if is_contradicted else None)
    if settings.is_counter is False and is_counter:
        return KindDecision("level")
    if settings.is_counter is not False:
        if is_counter:
            is_contradicted = hint.kind in ("level", "angle") and not hint.is_ambiguous
            return KindDecision("total", "accumulates" if is_contradicted else None)
        if settings.is_counter and is_counter is None:
            return KindDecision("total")
        is_metered = settings.is_counter or expected == "amount"
        if is_metered and resembles_net_total(times_s, values) and hint.window_s is None:
            is_window = _resembles_moving_sum(times_s, values, DAY_S)
            return KindDecision("total", "window" if is_window else None)
    if expected == "amount":
        return _check_amounts(times_s, values, hint, may_be_total=is_counter is None)
    return _check_levels(values, hint, is_expected=settings.readings == "level")


def _check_amounts(
    times_s: Integers, values: Floats, hint: NameHint, *, may_be_total: bool
) -> KindDecision:
    """Check readings whose name or card suggests amounts, and that are not clearly a total."""
    interval_s = measure_interval(times_s[-1000:]) or DAY_S
    if hint.window_s is not None and hint.window_s > 1.5 * interval_s:
        # Adding these up would count each amount many times.
        return KindDecision("level", "window")
    if any(_resembles_moving_sum(times_s, values, window_s) for window_s in (HOUR_S, DAY_S)):
        return KindDecision("amount", "window")

    low, middle, high = np.quantile(values, [0.02, 0.5, 0.98])
    is_steady = high - low < MAX_STEADY_RANGE * abs(middle)
    is_total_named = hint.mentions_total and interval_s < DAY_S / 2
    if may_be_total and (is_steady or is_total_named) and _only_rises(values):
        return KindDecision("total", "short")
    if is_steady:
        return KindDecision("amount", "steady")
    if is_total_named:
        return KindDecision("amount", "falls")
    if hint.is_ambiguous or hint.kind in ("level", "angle"):
        return KindDecision("amount", "ambiguous")
    return KindDecision("amount")


def _check_levels(values: Floats, hint: NameHint, *, is_expected: bool) -> KindDecision:
    """Check readings that are neither a total nor amounts. `is_expected` is true if the card says
    that they are levels.
    """
    if hint.kind == "angle" and fits_compass(values):
        return KindDecision("angle")
    if hint.kind == "angle":
        return KindDecision("level", "range")
    if hint.kind != "level" and passes_north(values):
        return KindDecision("level", "wraps")
    if is_expected:
        return KindDecision("level")
    if hint.is_ambiguous:
        return KindDecision("level", "ambiguous")
    if hint.kind is None:
        return KindDecision("level", "unnamed")
    return KindDecision("level")


def _only_rises(values: Floats) -> bool:
    changes = np.diff(remove_wobble(values))
    return bool(changes.any() and (changes >= 0.0).all())


def _resembles_moving_sum(times_s: Integers, values: Floats, window_s: int) -> bool:
    """Return True if each reading seems to be the sum of the last `window_s` seconds."""
    values = values[-MAX_EXAMINED_READINGS:]
    lag = round(window_s / (measure_interval(times_s[-1000:]) or window_s))
    bends = np.diff(values, 2)
    if not 2 <= lag <= len(bends) // 3 or np.count_nonzero(bends) < MIN_WINDOW_CHANGES:
        return False
    # A moving sum contains every rise within its window, whereas amounts jump up and down.
    if lag * np.maximum(np.diff(values), 0.0).mean() > values.mean():
        return False
    # A few glitches must not decide the correlation.
    limit = np.quantile(np.abs(bends[bends != 0.0]), 0.95)
    bends = np.clip(bends / limit, -1.0, 1.0)
    variance = bends @ bends
    correlation = bends[lag:] @ bends[:-lag] / variance
    echo = bends[2 * lag :] @ bends[: -2 * lag] / variance
    return bool(correlation < MAX_WINDOW_CORRELATION and abs(echo) < MAX_WINDOW_ECHO)
