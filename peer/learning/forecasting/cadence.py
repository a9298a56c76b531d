"""The time for which each reading of a log stands.

Silence has two meanings. If a device reports at a fixed interval, it is an outage. If the device
reports on change, it says that nothing happened. Each day is judged by the days before it, so new
readings do not reinterpret old ones, except in a log's first days.
"""

from __future__ import annotations

from dataclasses import dataclass
from statistics import median_low
from typing import Final

import numpy as np

from protocol.cards.forecasts import DAY_S, HOUR_S

from ..stats.sufficient_statistics import Floats
from .series import MAX_BRIDGED_GAP_S, Integers, Mask
from .windows import MEDIAN_BATCH

JITTER: Final = 1.5
"""Intervals within this ratio count as equal. One missing reading gives a ratio of 2."""

REFERENCE_DAYS: Final = 7
MIN_REFERENCE_DAYS: Final = 3
"""Numbers of days that show how a device reports. Three days are the fewest in which one outage is
outvoted.
"""

MAX_UNEVEN_FRACTION: Final = 0.25
"""Largest fraction of a regular day's intervals, or of its time, that deviates from the usual
interval. Radio sensors lose about 10 %.
"""

PAUSE_INTERVALS: Final = 4.5
MAX_PAUSE_FRACTION: Final = 0.05
"""A pause is longer than lost messages explain. A regular day spends at most this fraction of its
time in pauses.
"""

IDLE_FRACTION: Final = 0.1
"""A level below this fraction of the day's peak is idle, like the last reading of a solar inverter
before it sleeps.
"""

MIN_SHIFT_READINGS: Final = 6
"""Number of evenly spaced readings per day from which a logger evidently runs on a timer."""

MAX_SHIFT_DRIFT_S: Final = 3 * HOUR_S
"""A daily pause can begin this much earlier or end this much later than usual, as on a dark day."""

STALE_INTERVALS: Final = 3
MIN_STALE_S: Final = 900
"""Readings are stale once this many of them are overdue, and the last one is at least `MIN_STALE_S`
old. A usual silence can last longer.
"""


@dataclass(frozen=True, slots=True)
class UsualSilence:
    """The silence after a log's last reading that would be nothing new.

    It lasts up to `limit_s`. `is_shift` tells whether the logger is switched off once a day, as
    opposed to reporting on change.
    """

    limit_s: int
    is_shift: bool


@dataclass(frozen=True, slots=True, eq=False)
class Cadence:
    """The timing of n readings.

    Attributes
    ----------
    spans_s : ndarray of shape (n,)
        The time for which each reading stands: until the next one, or for the usual interval before
        a gap and at the end.
    is_on_change : ndarray of shape (n,)
        Whether the device was reporting on change, as opposed to at a fixed interval.
    precedes_gap : ndarray of shape (n,)
        Whether readings are missing after this one.
    precedes_summer_time : ndarray of shape (n,)
        Whether the clock skips an hour after this one, so that nothing is missing.
    """

    spans_s: Integers
    is_on_change: Mask
    precedes_gap: Mask
    precedes_summer_time: Mask


@dataclass(frozen=True, slots=True)
class _Day:
    """The `rows` of one day. `is_shift` tells whether its intervals are even apart from one, as if
    the logger is switched off at night.
    """

    rows: slice
    is_uneven: bool
    is_shift: bool
    n_deviating: int
    longest_s: int


def measure_cadence(times_s: Integers, step_s: int, levels: Floats | None = None) -> Cadence:
    """Find the spans of readings at distinct, ascending times. `levels` holds their values, if they
    are levels.
    """
    is_on_change = np.zeros(len(times_s), bool)
    if len(times_s) == 1:
        return Cadence(np.array([step_s]), is_on_change, np.array([False]), np.array([False]))
    intervals_s = np.diff(times_s)
    usual_s = _find_usual_intervals(intervals_s)
    limits_s = JITTER * usual_s + 1  # Times are rounded to seconds.

    days = _summarize_days(times_s, intervals_s)
    for number, day in enumerate(days):
        reference = days[max(number - REFERENCE_DAYS, 0) : max(number, MIN_REFERENCE_DAYS)]
        if not _is_usually_uneven(reference):
            continue
        is_on_change[day.rows] = True
        longest_s = median_low(each.longest_s for each in reference)
        limits_s[day.rows] = max(2 * longest_s, MAX_BRIDGED_GAP_S)
        if levels is not None and median_low(each.is_shift for each in reference):
            # An evening's temperature says nothing about the night, but an inverter that has
            # stopped stays near zero.
            sizes = np.abs(levels[day.rows])
            is_active = sizes > IDLE_FRACTION * np.maximum.accumulate(sizes)
            limits_s[day.rows][is_active] = MAX_BRIDGED_GAP_S
    is_on_change[-1] = is_on_change[-2]

    is_gap = intervals_s > limits_s
    spans_s = np.where(is_gap, np.minimum(usual_s, intervals_s), intervals_s)
    is_skip = is_gap & (np.abs(intervals_s - usual_s - HOUR_S) < usual_s / 2)
    is_skip[is_skip] = may_change_clock(times_s[1:][is_skip])
    return Cadence(
        np.append(spans_s, usual_s[-1]),
        is_on_change,
        np.append(is_gap & ~is_skip, False),
        np.append(is_skip, False),
    )


def measure_usual_silence(times_s: Integers) -> UsualSilence | None:
    """Return the silence that is usual after the last of some ascending times, or None if the
    device usually goes on reporting at a fixed interval.
    """
    last_s = times_s[-1]
    start = np.searchsorted(times_s, (last_s // DAY_S - REFERENCE_DAYS) * DAY_S)
    times_s = np.unique(times_s[start:])
    if len(times_s) < 2:
        return None
    intervals_s = np.diff(times_s)
    reference = _summarize_days(times_s, intervals_s)[:-1]
    if not reference or not _is_usually_uneven(reference):
        return None
    longest_s = median_low(each.longest_s for each in reference)
    if not median_low(each.is_shift for each in reference):
        return UsualSilence(max(2 * longest_s, MAX_BRIDGED_GAP_S), is_shift=False)

    # An inverter that falls silent at noon has failed, however long its nights are.
    drift_s = min(MAX_SHIFT_DRIFT_S, longest_s // 2)
    probes_s = last_s + drift_s - DAY_S * np.arange(1, len(reference) + 1)
    rows = np.clip(np.searchsorted(times_s, probes_s) - 1, 0, len(intervals_s) - 1)
    if np.median(intervals_s[rows]) < longest_s / 2:
        return None
    return UsualSilence(longest_s + drift_s, is_shift=True)


def compute_stale_age(interval_s: float, silence_s: float | None) -> float:
    """Return the age in seconds from which the last reading is stale, given the usual interval and
    any usual silence.
    """
    return max(STALE_INTERVALS * interval_s, MIN_STALE_S, silence_s or 0)


def _is_usually_uneven(days: list[_Day]) -> bool:
    """Return True if uneven intervals are a habit of the device on these days, and no outage."""
    is_habit = sum(day.n_deviating for day in days) > 1
    return is_habit and median_low(day.is_uneven for day in days)


def may_change_clock(times_s: Integers) -> Mask:
    """Mark the times at which most zones can begin or end daylight saving time: early on a Sunday
    in spring or autumn.
    """
    months = times_s.astype("datetime64[s]").astype("datetime64[M]").astype(np.int64) % 12 + 1
    is_sunday = times_s // DAY_S % 7 == 3  # The epoch was a Thursday.
    is_possible: Mask = (
        is_sunday & (times_s % DAY_S < 5 * HOUR_S) & np.isin(months, (3, 4, 9, 10, 11))
    )
    return is_possible


def _find_usual_intervals(intervals_s: Integers) -> Integers:
    """Return the running median of nine intervals, which ignores gaps but follows a lasting change
    of the interval at once.
    """
    radius = 4
    padded = np.pad(intervals_s, radius, mode="reflect")
    windows = np.lib.stride_tricks.sliding_window_view(padded, 2 * radius + 1)
    medians = np.empty_like(intervals_s)
    for start in range(0, len(windows), MEDIAN_BATCH):
        batch = slice(start, start + MEDIAN_BATCH)
        medians[batch] = np.sort(windows[batch], axis=1)[:, radius]
    return medians


def _summarize_days(times_s: Integers, intervals_s: Integers) -> list[_Day]:
    """Describe the intervals that begin on each day with readings."""
    ends = np.flatnonzero(np.diff(times_s[:-1] // DAY_S)) + 1
    days = []
    start = 0
    for end in [*ends.tolist(), len(intervals_s)]:
        lengths_s = np.sort(intervals_s[start:end])
        usual_s = lengths_s[(len(lengths_s) - 1) // 2]
        deviating_s = lengths_s[
            (lengths_s > JITTER * usual_s + 1) | (JITTER * lengths_s + 1 < usual_s)
        ]
        pauses_s = lengths_s[lengths_s > PAUSE_INTERVALS * usual_s]
        duration_s = lengths_s.sum()
        uneven_fraction = max(len(deviating_s) / len(lengths_s), deviating_s.sum() / duration_s)
        is_uneven = (
            uneven_fraction > MAX_UNEVEN_FRACTION
            or pauses_s.sum() > MAX_PAUSE_FRACTION * duration_s
        )
        is_shift = len(pauses_s) == 1 and MIN_SHIFT_READINGS * len(deviating_s) <= len(lengths_s)
        days.append(
            _Day(slice(start, end), bool(is_uneven), is_shift, len(deviating_s), int(lengths_s[-1]))
        )
        start = end
    return days
