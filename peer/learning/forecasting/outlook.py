"""A device's forecast with its interval, the scores that chose its method, and its unusual readings."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import numpy as np

from protocol.forecasts import Forecast

from ..stats.sufficient_statistics import Floats
from .features import count_lookback_periods
from .history import History, count_cycle_periods
from .intervals import ERROR_CYCLES, estimate_margins
from .methods import Predictor, Scores, count_training_periods, score_methods
from .regression import FleetModel
from .series import Integers, Series, count_bridged_periods
from .unusual import UnusualReading, find_unusual_readings

GLITCH_RANGES: Final = 10.0
"""The distance of a glitch from the usual readings, as a multiple of their range."""


@dataclass(frozen=True, slots=True, eq=False)
class Outlook:
    """The forecasts (n,) by the best method of `scores`, and the ends (n,) of their intervals, which are NaN if the log is too short."""

    forecast: Floats
    low: Floats
    high: Floats
    scores: Scores
    unusual: list[UnusualReading]


OutlookFunction = Callable[[Series, Forecast, FleetModel | None, Integers], Outlook]


class OutlookCache:
    """Repeats the last outlook while its inputs stay the same, as they do for all readings of a step but the last."""

    def __init__(self) -> None:
        self._last: tuple[bytes, Outlook] | None = None

    def compute(self, series: Series, settings: Forecast, model: FleetModel | None, leads: Integers) -> Outlook:
        """Return the result of `compute_outlook`. The settings must be the same in all calls."""
        digest = hashlib.sha256()
        for array in (series.periods, series.values, leads):
            digest.update(array.tobytes())
        if model is not None:
            digest.update(np.append(model.coefficients, model.naive_error_ratio).tobytes())
        if self._last is None or self._last[0] != digest.digest():
            self._last = digest.digest(), compute_outlook(series, settings, model, leads)
        return self._last[1]


def count_needed_periods(settings: Forecast) -> int:
    """Return the number of latest periods on which an outlook depends."""
    return count_lookback_periods(settings) + ERROR_CYCLES * count_cycle_periods(settings.step) + settings.horizon + 1


def build_predictor(series: Series, settings: Forecast, model: FleetModel | None) -> Predictor:
    """Prepare the forecasts from the recent periods of a series that is not empty."""
    last = int(series.periods[-1])
    recent = series.between(last - count_needed_periods(settings) + 1, last)
    glitches = _find_glitches(recent)
    return Predictor(History(recent, glitches), settings, model, _find_floor(np.delete(recent.values, glitches)))


def score_series(series: Series, predictor: Predictor) -> Scores:
    """Compare the methods on the held-out periods of the series from which `predictor` was built."""
    first_held_out = int(series.periods[count_training_periods(series)])
    return score_methods(predictor, first_held_out - predictor.history.first)


def compute_outlook(series: Series, settings: Forecast, model: FleetModel | None, leads: Integers) -> Outlook:
    """Forecast a series that is not empty.

    Parameters
    ----------
    model : FleetModel or None
        The fleet's model, if there is one yet.
    leads : ndarray of shape (n,)
        The numbers of periods after the last one for which to forecast.
    """
    predictor = build_predictor(series, settings, model)
    history = predictor.history
    scores = score_series(series, predictor)

    forecast = predictor.predict(scores.best, np.full(len(leads), len(history) - 1), leads)
    margins = estimate_margins(predictor, scores.best, leads)
    low = forecast + margins[:, 0]
    if predictor.floor is not None:
        low = np.maximum(low, predictor.floor)
    return Outlook(forecast, low, forecast + margins[:, 1], scores, find_unusual_readings(predictor, scores.best))


def _find_glitches(series: Series) -> Integers:
    """Return the indices of single readings far outside the usual range, which would spoil the features for days."""
    low, high = np.quantile(series.values, [0.02, 0.98], method="nearest")
    if low == high:
        return np.empty(0, np.int64)
    is_extreme = np.abs(series.values - (low + high) / 2) > GLITCH_RANGES * (high - low)
    # The previous period stands in for a glitch. A second extreme reading shows that the level has really changed.
    has_substitute = ~is_extreme[:-1] & (np.diff(series.periods) <= count_bridged_periods(series.step_s))
    return np.flatnonzero(is_extreme[1:] & has_substitute) + 1


def _find_floor(values: Floats) -> float | None:
    """Return zero if the readings look like an amount that cannot be negative, and otherwise None.

    Such readings crowd towards zero. A temperature that merely has not been below zero yet does not.
    """
    if values.min() < 0.0:
        return None
    median = np.median(values)
    is_often_zero = np.count_nonzero(values == 0.0) >= 0.05 * len(values)
    is_skewed = values.max() - median > 2.0 * (median - values.min())
    return 0.0 if is_often_zero or is_skewed else None
