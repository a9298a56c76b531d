"""Resampling of readings to periods, according to what they measure.

    level     a state, such as power or temperature     the mean over the period, weighted by time
    amount    a quantity per interval, such as kWh      the sum over the period
    total     a meter's running total                   the change during the period
    angle     a direction in degrees                    the circular mean over the period

The release rule treats a period whose value changes as an edited row. All decisions therefore
depend only on earlier readings and on the next few, and evenly spaced readings give exactly their
plain mean, sum or difference.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

import numpy as np

from protocol.cards.forecasts import DAY_S, HOUR_S

from ..stats.sufficient_statistics import Floats
from .angles import centre_directions
from .cadence import JITTER, MIN_REFERENCE_DAYS, Cadence, may_change_clock, measure_cadence
from .glitches import find_error_codes, find_excursions
from .history import count_cycle_periods
from .report import SeriesKind
from .series import MAX_BRIDGED_GAP_S, Integers, Mask, Series, measure_interval
from .totals import accumulate, steady_total

MIN_COVERAGE: Final = 0.9
"""Least fraction of a period that amounts must cover. The rest is assumed to be like the covered
part.
"""

SPAN_TOLERANCE: Final = 0.02
"""Amounts whose intervals fill a period to within this fraction, about a second in a minute, are
simply added.
"""

Event = Literal[
    "contradicted", "repeated", "gap", "bridged", "silence", "reset", "jump", "backwards"
]
Events = dict[Event, Integers]
"""The times at which each irregularity occurred."""


@dataclass(frozen=True, slots=True, eq=False)
class Resampled:
    """The complete periods of a log, and the irregularities of its readings."""

    series: Series
    events: Events


def resample_readings(
    times_s: Integers,
    values: Floats,
    kind: SeriesKind,
    step_s: int,
    n_clock_changes: Integers | None = None,
) -> Resampled:
    """Convert at least one reading to complete periods.

    Parameters
    ----------
    times_s, values : ndarray of shape (n,)
        The readings in ascending order of their wall-clock times.
    n_clock_changes : ndarray of shape (n,), optional
        How often daylight saving time ended before each reading of a total.
    """
    if kind == "total":
        if n_clock_changes is None:
            n_clock_changes = np.zeros(len(times_s), np.int64)
        return _resample_totals(times_s, values, n_clock_changes, step_s)

    is_error = find_error_codes(values)
    events: Events = {"contradicted": times_s[is_error]}
    times_s = times_s[~is_error]
    values = values[~is_error]
    combine = {"level": _average_levels, "amount": _add_amounts, "angle": _average_angles}[kind]
    series = combine(times_s, values, step_s, events)

    # The last period is complete if the next reading, at the log's usual interval, would fall into
    # a later one.
    interval_s = measure_interval(times_s[-100:]) or step_s
    last_period = int(times_s[-1] // step_s)
    if (times_s[-1] + 1.1 * interval_s) // step_s == last_period:
        last_period -= 1
    return Resampled(series.between(int(times_s[0] // step_s), last_period), events)


def _average_levels(times_s: Integers, values: Floats, step_s: int, events: Events) -> Series:
    starts, counts = _find_groups(times_s // step_s)
    periods = times_s[starts] // step_s
    means = np.add.reduceat(values, starts) / counts

    # Of several readings with the same time, the last is the one that lasts.
    firsts, n_repeats = _find_groups(times_s)
    times_s = times_s[firsts]
    values = values[firsts + n_repeats - 1]
    cadence = measure_cadence(times_s, step_s, values)
    events["gap"] = times_s[cadence.precedes_gap]
    is_even = _find_even_periods(times_s, cadence, step_s)
    plain = Series(step_s, periods[is_even], means[is_even])
    if is_even.all():
        return plain
    weighted, _ = _average_over_time(times_s, cadence.spans_s, values, step_s)
    # A sample at a fixed interval says nothing about the periods between two samples.
    latest = np.searchsorted(times_s, weighted.periods * step_s, side="right") - 1
    is_known = np.isin(weighted.periods, periods) | cadence.is_on_change[latest]
    return _merge([plain, weighted.select(is_known)])


def _average_angles(times_s: Integers, degrees: Floats, step_s: int, events: Events) -> Series:
    radians = np.radians(degrees)
    # The offset keeps both components from seeming idle, so that they have the same periods.
    sines = _average_levels(times_s, np.sin(radians) + 2.0, step_s, events)
    cosines = _average_levels(times_s, np.cos(radians) + 2.0, step_s, events)
    means = np.degrees(np.arctan2(sines.values - 2.0, cosines.values - 2.0))
    # Only the first days choose where the circle is cut, so that new readings edit no period.
    is_early = times_s < times_s[0] + MIN_REFERENCE_DAYS * DAY_S
    return centre_directions(Series(step_s, sines.periods, means), degrees[is_early])


def _add_amounts(times_s: Integers, values: Floats, step_s: int, events: Events) -> Series:
    # Exports that overlap repeat their rows, which must not count twice.
    firsts, n_repeats = _find_groups(times_s)
    is_conflict = np.minimum.reduceat(values, firsts) != np.maximum.reduceat(values, firsts)
    times_s = times_s[firsts]
    is_repeated_hour = is_conflict & (n_repeats == 2)
    is_repeated_hour[is_repeated_hour] = may_change_clock(times_s[is_repeated_hour])
    if step_s > HOUR_S:  # A day of 25 hours keeps both passes.
        n_repeats[is_repeated_hour] = 1
    values = np.add.reduceat(values, firsts) / n_repeats
    cadence = measure_cadence(times_s, step_s)
    events["repeated"] = times_s[is_conflict & ~is_repeated_hour]
    events["gap"] = times_s[cadence.precedes_gap]
    events["silence"] = times_s[cadence.is_on_change & (cadence.spans_s > MAX_BRIDGED_GAP_S)]

    starts, _ = _find_groups(times_s // step_s)
    sums = Series(step_s, times_s[starts] // step_s, np.add.reduceat(values, starts))
    covered_s = np.add.reduceat(cadence.spans_s, starts)
    if step_s > HOUR_S:
        covered_s += HOUR_S * np.add.reduceat(cadence.precedes_summer_time, starts)
    is_filled = np.abs(covered_s - step_s) <= SPAN_TOLERANCE * step_s
    if is_filled.all():
        return sums
    rates = values * (step_s / cadence.spans_s)
    spread, coverage = _average_over_time(times_s, cadence.spans_s, rates, step_s)

    # A device that reports on change books each amount at its time, and nothing in between.
    latest = np.searchsorted(times_s, (spread.periods + 1) * step_s) - 1
    is_booked = cadence.is_on_change[latest]
    zeros = Series(step_s, spread.periods, np.zeros(len(spread)))
    is_added = is_filled | cadence.is_on_change[starts]
    return _merge(
        [sums.select(is_added), zeros.select(is_booked), spread.select(coverage >= MIN_COVERAGE)]
    )


def _resample_totals(
    times_s: Integers, totals: Floats, n_clock_changes: Integers, step_s: int
) -> Resampled:
    # In the order of the wall clock, the two passes of a repeated hour alternate.
    _, rows = np.unique(times_s + HOUR_S * n_clock_changes, return_index=True)
    totals = totals.copy()
    totals[rows] = steady_total(totals[rows])
    is_wrong = find_excursions(times_s[rows], totals[rows])
    events: Events = {"contradicted": times_s[rows[is_wrong]]}
    rows = rows[~is_wrong]
    times_s = times_s[rows]
    totals = totals[rows]

    if step_s > HOUR_S:
        # A long step keeps the increase of the repeated hour, as does a day of 25 hours.
        _, kept = np.unique(np.maximum.accumulate(times_s), return_index=True)
        return Resampled(_difference_totals(times_s[kept], totals[kept], step_s, events), events)
    parts = []
    for run in np.split(np.arange(len(rows)), np.flatnonzero(np.diff(n_clock_changes[rows])) + 1):
        parts.append(_difference_totals(times_s[run], totals[run], step_s, events))
    return Resampled(_merge(parts), events)


def _difference_totals(times_s: Integers, totals: Floats, step_s: int, events: Events) -> Series:
    """Compute the change of a total in each period, by linear interpolation between its
    readings.
    """
    if len(times_s) < 2:
        return Series(step_s, times_s[:0], totals[:0])
    accumulation = accumulate(times_s, totals)
    cumulative = accumulation.cumulative
    intervals_s = np.diff(times_s)
    increases = np.diff(cumulative)

    # A gap in which the meter moved no more than between two ordinary readings was a standstill,
    # which ended just before the next reading.
    previous_s = np.append(intervals_s[0], intervals_s[:-1])
    is_gap = intervals_s > np.maximum(MAX_BRIDGED_GAP_S, JITTER * np.minimum(previous_s, step_s))
    sizes = np.pad(np.abs(increases), 1)
    is_standstill = (
        is_gap
        & (intervals_s > 4 * previous_s)
        & (sizes[1:-1] <= 2.0 * np.maximum(sizes[:-2], sizes[2:]))
    )
    # In a whole day, a meter that resets could have returned to the same reading.
    is_standstill &= (intervals_s < DAY_S) | (np.cumsum(accumulation.is_reset) == 0)
    # A flat line for more than a cycle would erase the pattern that the forecast needs.
    is_long = intervals_s > count_cycle_periods(step_s) * step_s
    is_outage = is_long & ~is_standstill

    found: dict[Event, Mask] = {
        "reset": accumulation.is_reset,
        "jump": accumulation.is_jump,
        "backwards": increases < 0.0,
        "gap": is_outage,
        "bridged": is_gap & ~is_outage & ~is_standstill,
    }
    for event, is_found in found.items():
        events[event] = np.append(events.get(event, times_s[:0]), times_s[:-1][is_found])

    ends = np.flatnonzero(is_standstill) + 1
    knots_s = np.insert(times_s, ends, times_s[ends] - previous_s[is_standstill])
    heights = np.insert(cumulative, ends, cumulative[ends - 1])
    parts = []
    for run_s in np.split(times_s, np.flatnonzero(is_outage) + 1):
        boundaries = np.arange(-(-run_s[0] // step_s), run_s[-1] // step_s + 1)
        changes = np.diff(np.interp(boundaries * step_s, knots_s, heights))
        parts.append(Series(step_s, boundaries[1:], changes))
    return _merge(parts)


def _find_groups(keys: Integers) -> tuple[Integers, Integers]:
    """Return the start and the length of each run of equal keys."""
    starts = np.flatnonzero(np.diff(keys, prepend=keys[0] - 1))
    return starts, np.diff(starts, append=len(keys))


def _find_even_periods(times_s: Integers, cadence: Cadence, step_s: int) -> Mask:
    """Tell for each period with readings whether they were taken at one fixed interval."""
    starts, _ = _find_groups(times_s // step_s)
    shortest_s = np.minimum.reduceat(cadence.spans_s, starts)
    longest_s = np.maximum.reduceat(cadence.spans_s, starts)
    is_even: Mask = (longest_s <= JITTER * shortest_s + 1) & ~cadence.is_on_change[starts]
    return is_even


def _average_over_time(
    times_s: Integers, spans_s: Integers, values: Floats, step_s: int
) -> tuple[Series, Floats]:
    """Average a step function over each period that it touches. Return the means and the covered
    fraction of each period.

    The spans are cut at the boundaries. Differences of one cumulative sum would let a huge reading
    destroy all later precision.
    """
    ends_s = times_s + spans_s
    first_periods = times_s // step_s
    n_pieces = (ends_s - 1) // step_s - first_periods + 1
    rows = np.repeat(np.arange(len(times_s)), n_pieces)
    first_pieces = np.cumsum(n_pieces) - n_pieces
    periods = first_periods[rows] + np.arange(len(rows)) - first_pieces[rows]
    lengths_s = np.minimum(ends_s[rows], (periods + 1) * step_s) - np.maximum(
        times_s[rows], periods * step_s
    )

    starts, _ = _find_groups(periods)
    weights = lengths_s / step_s
    coverage = np.add.reduceat(weights, starts)
    means = np.add.reduceat(values[rows] * weights, starts) / coverage
    return Series(step_s, periods[starts], means), coverage


def _merge(parts: list[Series]) -> Series:
    """Combine series. Each period gets its value from the first one that has it."""
    if len(parts) == 1:
        return parts[0]
    periods, firsts = np.unique(np.concatenate([part.periods for part in parts]), return_index=True)
    values = np.concatenate([part.values for part in parts])
    return Series(parts[0].step_s, periods, values[firsts])
