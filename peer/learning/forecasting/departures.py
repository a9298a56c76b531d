"""Detection of lasting departures from the usual profile, such as a pump that is left on.

A forecast for one step ahead follows such readings, so they are no spikes. Instead, the least
distance from the profile over a few hours is compared with the largest one that earlier cycles
usually had. Each reading is judged only by earlier ones.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from ..stats.sufficient_statistics import Floats
from .history import RESOLUTION, History
from .mixture import MixturePredictor
from .series import Integers
from .unusual import REFERENCE_CYCLES, UnusualReading
from .windows import gather

DURATION_HOURS: Final = 3
MIN_DURATION_PERIODS: Final = 2
"""A departure lasts at least this long."""

DURATION_SAMPLES: Final = 12
"""The duration is checked at up to this many evenly spaced periods."""

MIN_REFERENCE_CYCLES: Final = 7
"""A shorter reference might lack a weekend."""

DEPARTURE_FACTOR: Final = 3.0
REFERENCE_QUANTILE: Final = 0.75
"""A departure is this many times this quantile of the cycles' largest distances, so a quarter of
the cycles may be faulty themselves.
"""


def fit_thresholds(predictor: MixturePredictor) -> dict[int, float]:
    """Return the distance that makes a departure in each cycle that has enough reference. Cycles
    are numbered from 1970.
    """
    history = predictor.history
    positions = np.flatnonzero(~np.isnan(history.usable))
    distances = _measure_lasting_distances(predictor, 0)[positions]
    cycles, starts = np.unique((history.first + positions) // history.cycle, return_index=True)
    largest_distances = np.fmax.reduceat(distances, starts)

    thresholds = {}
    for cycle, start in zip(cycles.tolist(), starts, strict=True):
        is_reference = (
            (cycles < cycle) & (cycles >= cycle - REFERENCE_CYCLES) & ~np.isnan(largest_distances)
        )
        if np.count_nonzero(is_reference) < MIN_REFERENCE_CYCLES:
            continue
        threshold = DEPARTURE_FACTOR * float(
            np.quantile(largest_distances[is_reference], REFERENCE_QUANTILE)
        )
        thresholds[cycle] = max(
            threshold, _find_negligible_distance(history, int(positions[start - 1]))
        )
    return thresholds


def find_departures(
    predictor: MixturePredictor, thresholds: dict[int, float], start: int
) -> list[UnusualReading]:
    """Return the readings from the position `start` on at which a departure has lasted long
    enough.
    """
    history = predictor.history
    positions = np.arange(start, len(history))
    cycles = (history.first + positions) // history.cycle
    limits = np.array([thresholds.get(cycle, np.inf) for cycle in cycles.tolist()])
    is_departure = (_measure_lasting_distances(predictor, start) > limits) & ~np.isnan(
        history.usable[positions]
    )
    positions = positions[is_departure]
    readings = []
    for position, usual in zip(positions, _find_usual_values(predictor, positions), strict=True):
        period = history.first + int(position)
        value = float(history.usable[position])
        readings.append(UnusualReading(period, "departure", value, float(usual)))
    return readings


def _find_negligible_distance(history: History, position: int) -> float:
    """Return a distance that is no departure even if the readings up to a position have always
    followed their profile exactly.
    """
    values = history.filled[max(position - MIN_REFERENCE_CYCLES * history.cycle, 0) : position + 1]
    changes = np.abs(np.diff(values))
    changes = changes[changes > 0.0]
    magnitude = float(np.nanmax(np.abs(values)))
    # A small change by one digit is negligible, but the only change of a switch is not.
    digit = min(1.5 * changes.min(initial=np.inf), 0.1 * magnitude)
    return float(max(history.scale[position], digit, RESOLUTION * magnitude))


def _measure_lasting_distances(predictor: MixturePredictor, start: int) -> Floats:
    """Return for each position from `start` on the distance that the readings have kept on one side
    of the profile, or NaN.
    """
    history = predictor.history
    duration = max(DURATION_HOURS * history.day // 24, MIN_DURATION_PERIODS)
    positions = np.arange(start - duration, len(history))
    deviations = gather(history.filled, positions) - _find_usual_values(predictor, positions)
    lags = np.linspace(0, duration - 1, min(duration, DURATION_SAMPLES)).astype(np.int64)
    samples = np.array([deviations[duration - lag : len(deviations) - lag] for lag in lags])
    distances: Floats = np.maximum(samples.min(axis=0), -samples.max(axis=0))
    return np.maximum(distances, 0.0)


def _find_usual_values(predictor: MixturePredictor, positions: Integers) -> Floats:
    """Return the value nearest to each reading between the profiles of similar days and of the same
    weekday.
    """
    lead = np.array([1])
    similar_days = predictor.simple.predict_from_similar_days(positions - 1, lead)
    same_weekday = predictor.simple.predict_from_same_weekday(positions - 1, lead)
    values = gather(predictor.history.filled, positions)
    return np.clip(values, np.fmin(similar_days, same_weekday), np.fmax(similar_days, same_weekday))
