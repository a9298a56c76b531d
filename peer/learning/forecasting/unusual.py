"""Detection of unusual readings, by comparison with the device's own earlier errors and runs of
equal values.

A threshold pooled over devices would flag the noisiest device all the time and miss the faults of
the quietest.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

import numpy as np

from protocol.cards.forecasts import HOUR_S

from ..stats.sufficient_statistics import Floats
from .history import RESOLUTION, count_cycle_periods
from .methods import Method, Predictor
from .series import Integers, Series
from .windows import shift

CHECKED_CYCLES: Final = 7
"""Number of recent cycles whose readings are checked."""

REFERENCE_CYCLES: Final = 28
"""Number of cycles before a reading that show what is usual."""

MIN_REFERENCE_PERIODS: Final = 14
"""A reading is checked only if this many periods, and two cycles, precede it."""

THRESHOLD_UPDATES: Final = 4
"""Number of times per cycle that the thresholds are renewed."""

SPIKE_FACTOR: Final = 1.75
"""A spike's error is this many times the size that errors reach about once in `SPIKE_CYCLES`
cycles.
"""

SPIKE_CYCLES: Final = 3

PREDICTION_BATCH: Final = 4096
"""Number of readings that are forecast at a time. Their features take 720 kB, which fits a
processor's cache.
"""

STUCK_FACTOR: Final = 2
MIN_STUCK_PERIODS: Final = 6
"""A value is stuck once it has repeated `STUCK_FACTOR` times as long as it usually does at most,
and for this many periods.
"""


@dataclass(frozen=True, slots=True)
class UnusualReading:
    """A "spike" far from its forecast for one step ahead, a value that is "stuck", or part of a
    "departure" (see `departures.py`).
    """

    period: int
    kind: Literal["spike", "stuck", "departure"]
    value: float
    expected: float


def find_unusual_readings(
    series: Series, predictor: Predictor, method: Method
) -> list[UnusualReading]:
    """Return the spikes and stuck values in the last `CHECKED_CYCLES` cycles of the series from
    which `predictor` was built.
    """
    history = predictor.history
    last = int(series.periods[-1])
    series = series.between(history.first, last)
    forecasts = predict_one_step(predictor, method, series.periods - history.first)
    return flag_readings(series, forecasts, last + 1 - CHECKED_CYCLES * history.cycle)


def group_events(readings: list[UnusualReading], step_s: int) -> list[list[UnusualReading]]:
    """Divide unusual readings, oldest first, into the events that caused them.

    A reading continues an event that it follows within an hour or a step. A departure also
    continues one in the same direction within a cycle, like a new heater that runs every night.
    """
    events: list[list[UnusualReading]] = []
    for reading in readings:
        if events and _continues(events[-1][-1], reading, step_s):
            events[-1].append(reading)
        else:
            events.append([reading])
    return events


def _continues(previous: UnusualReading, reading: UnusualReading, step_s: int) -> bool:
    distance = reading.period - previous.period
    if distance <= max(HOUR_S // step_s, 1):
        return True
    has_same_direction = (reading.value > reading.expected) == (previous.value > previous.expected)
    is_departure = "departure" in (previous.kind, reading.kind)
    return is_departure and has_same_direction and distance <= count_cycle_periods(step_s)


def predict_one_step(predictor: Predictor, method: Method, positions: Integers) -> Floats:
    """Forecast each position from the previous one. Those that are too old to be checked or to be a
    reference get NaN.
    """
    history = predictor.history
    n_older = np.searchsorted(
        positions, len(history) - (CHECKED_CYCLES + REFERENCE_CYCLES + 1) * history.cycle
    )
    forecasts = np.full(len(positions), np.nan)
    for start in range(n_older, len(positions), PREDICTION_BATCH):
        batch = slice(start, start + PREDICTION_BATCH)
        forecasts[batch] = predictor.predict(method, positions[batch] - 1, np.array([1]))
    return forecasts


def flag_readings(series: Series, forecasts: Floats, first_period: int) -> list[UnusualReading]:
    """Return the spikes and stuck values from `first_period` on, oldest first. Each is judged only
    by earlier readings.

    `forecasts` is the result of `predict_one_step` for all readings.
    """
    cycle = count_cycle_periods(series.step_s)
    periods = series.periods
    values = series.values
    run_lengths = _count_repeats(values)
    errors = _measure_surprise(values, forecasts)
    expected = np.where(np.isnan(forecasts), values, forecasts)

    blocks = periods // max(cycle // THRESHOLD_UPDATES, 1)
    is_checked = periods >= first_period
    found = []
    for block in np.unique(blocks[is_checked]):
        start, end = np.searchsorted(blocks, [block, block + 1])
        first = np.searchsorted(periods, periods[start] - REFERENCE_CYCLES * cycle)
        n_cycles = (periods[start] - periods[first]) / cycle
        if start - first < MIN_REFERENCE_PERIODS or n_cycles < 2:
            continue
        max_error = SPIKE_FACTOR * _find_large_value(
            errors[first:start], int(n_cycles // SPIKE_CYCLES)
        )
        max_error = max(max_error, _find_smallest_change(values[first:start]) * SPIKE_FACTOR)
        n_ignored = int(n_cycles // (2 * CHECKED_CYCLES))
        max_run = _compute_run_limit(run_lengths[first:start], n_ignored)
        # The zeros of a solar panel's nights do not make it usual for any other value to last as
        # long.
        nonzero_runs = np.where(values[first:start] == 0.0, 1, run_lengths[first:start])
        max_nonzero_run = _compute_run_limit(nonzero_runs, n_ignored)
        is_spike = errors[start:end] > np.maximum(max_error, RESOLUTION * np.abs(values[start:end]))
        is_stuck = run_lengths[start:end] >= np.where(
            values[start:end] == 0.0, max_run, max_nonzero_run
        )
        for k in start + np.flatnonzero((is_spike | is_stuck) & is_checked[start:end]):
            kind: Literal["spike", "stuck"] = "spike" if is_spike[k - start] else "stuck"
            found.append(
                UnusualReading(int(periods[k]), kind, float(values[k]), float(expected[k]))
            )
    return found


def _measure_surprise(values: Floats, forecasts: Floats) -> Floats:
    """Return each reading's absolute error, which is zero if it has no forecast.

    The error is at most the distance to either of the two previous readings. Otherwise a spike
    would have echoes, when the readings return to normal and wherever it enters the features.
    """
    errors = np.abs(values - forecasts)
    for lag in (1, 2):
        errors = np.fmin(errors, np.abs(values - shift(values, lag)))
    errors[np.isnan(forecasts)] = 0.0
    return errors


def _count_repeats(values: Floats) -> Integers:
    """Return the length of the run of equal values that ends at each value."""
    indices = np.arange(len(values))
    # The increases of a counter that has stopped are exactly zero, but means of equal readings can
    # differ by rounding.
    is_new = np.abs(np.diff(values, prepend=np.inf)) > RESOLUTION * np.abs(values)
    result: Integers = indices - np.maximum.accumulate(np.where(is_new, indices, 0)) + 1
    return result


def _compute_run_limit(run_lengths: Integers, n_ignored: int) -> float:
    """Return the length from which a run is unusual. Only finished runs count, so that a stuck
    value does not become usual by lasting.
    """
    finished = run_lengths[:-1][run_lengths[1:] == 1]
    if not len(finished):
        return np.inf
    return max(
        STUCK_FACTOR * _find_large_value(finished.astype(np.float64), n_ignored), MIN_STUCK_PERIODS
    )


def _find_large_value(values: Floats, n_ignored: int) -> float:
    """Return the largest value after the `n_ignored` largest, which may be earlier faults."""
    # Few values are ignored, and `np.partition` is slow on run lengths, which are nearly all equal.
    remaining = values.copy()
    for _ in range(min(n_ignored, len(values) - 1)):
        remaining[remaining.argmax()] = -np.inf
    return float(remaining.max())


def _find_smallest_change(values: Floats) -> float:
    """Return the resolution of a sensor. A change by one digit is never a spike, however rarely the
    value changes.
    """
    changes = np.abs(np.diff(values))
    changes = changes[changes > 0.0]
    if not len(changes):
        return 0.0
    return float(changes.min())
