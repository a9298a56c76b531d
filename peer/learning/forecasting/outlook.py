"""A device's forecast with its interval, its scores and its unusual readings.

A task whose card says `is_mixed` serves a mixture. Any other task serves the model or a naive
forecast, as the models that version 0.5 has stored do.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from protocol.cards.forecasts import HOUR_S, Forecast

from ..stats.sufficient_statistics import Floats
from .calibration import (
    Calibration,
    build_current_predictor,
    calibrate,
    find_calibration_end,
    list_unusual_readings,
)
from .features import count_lookback_periods
from .history import History, count_cycle_periods
from .horizon_errors import HorizonErrors, score_horizons
from .intervals import fit_error_quantiles
from .limits import crowds_towards_zero
from .methods import BACKTEST_CYCLES, Predictor, Scores, count_training_periods, score_methods
from .mixture import MixturePredictor
from .outliers import GLITCH_RANGES, find_outliers
from .regression import FleetModel
from .series import Integers, Series, count_bridged_periods
from .unusual import UnusualReading, find_unusual_readings


@dataclass(frozen=True, slots=True, eq=False)
class Outlook:
    """The forecasts (n,) by the best method of `scores`, and the ends (n,) of their intervals,
    which are NaN if the log is too short.

    The forecasts are typical values. A mixture also has `expected` values (n,), which add up to the
    expected total.
    """

    forecast: Floats
    low: Floats
    high: Floats
    scores: Scores
    unusual: list[UnusualReading]
    expected: Floats | None = None
    horizon_errors: HorizonErrors | None = None


OutlookFunction = Callable[[Series, Forecast, FleetModel | None, Integers], Outlook]


class OutlookCache:
    """Keeps the last outlook, which serves all readings of a step but the last, and the
    calibration, which serves an hour of them.
    """

    def __init__(self) -> None:
        self._outlook: tuple[bytes, Outlook] | None = None
        self._calibration: tuple[bytes, Calibration] | None = None

    def compute(
        self, series: Series, settings: Forecast, model: FleetModel | None, leads: Integers
    ) -> Outlook:
        """Return the result of `compute_outlook`. The settings must be the same in all calls."""
        # The window ends up to an hour before the series, so it leaves that much room at its start.
        end = find_calibration_end(series)
        start = end - count_needed_periods(settings) + 1 + HOUR_S // settings.step
        calibrated = series.between(start, end)
        last = int(series.periods[-1])
        calibration_key = _hash_inputs(calibrated, model)
        key = calibration_key + _hash_inputs(series.between(end, last), None) + leads.tobytes()
        if self._outlook is not None and self._outlook[0] == key:
            return self._outlook[1]

        if settings.is_mixed:
            if self._calibration is None or self._calibration[0] != calibration_key:
                self._calibration = calibration_key, calibrate(calibrated, settings, model)
            outlook = _forecast_by_mixture(
                series.between(start, last), settings, model, leads, self._calibration[1]
            )
        else:
            outlook = _forecast_by_best_method(series, settings, model, leads)
        self._outlook = key, outlook
        return outlook


def _hash_inputs(series: Series, model: FleetModel | None) -> bytes:
    digest = hashlib.sha256(series.periods.tobytes())
    digest.update(series.values.tobytes())
    if model is not None:
        digest.update(np.append(model.coefficients, model.naive_error_ratio).tobytes())
    return digest.digest()


def count_needed_periods(settings: Forecast) -> int:
    """Return the number of latest periods on which an outlook depends."""
    return (
        count_lookback_periods(settings)
        + BACKTEST_CYCLES * count_cycle_periods(settings.step)
        + settings.horizon
        + 1
    )


def build_predictor(series: Series, settings: Forecast, model: FleetModel | None) -> Predictor:
    """Prepare the forecasts from the recent periods of a series that is not empty."""
    last = int(series.periods[-1])
    recent = series.between(last - count_needed_periods(settings) + 1, last)
    glitches = _find_glitches(recent)
    values = np.delete(recent.values, glitches)
    # Readings that look like an amount cannot be negative.
    floor = 0.0 if values.min() >= 0.0 and crowds_towards_zero(values) else None
    return Predictor(History(recent, glitches), settings, model, floor)


def build_mixture_predictor(
    series: Series, settings: Forecast, model: FleetModel | None
) -> Predictor:
    """Prepare the same forecasts as `build_predictor`, and their mixture."""
    last = int(series.periods[-1])
    recent = series.between(last - count_needed_periods(settings) + 1, last)
    return MixturePredictor(History(recent, find_outliers(recent)), settings, model)


def score_series(series: Series, predictor: Predictor) -> Scores:
    """Compare the methods on the held-out periods of the series from which `predictor` was
    built.
    """
    first_held_out = int(series.periods[count_training_periods(series)])
    return score_methods(predictor, first_held_out - predictor.history.first)


def compute_outlook(
    series: Series, settings: Forecast, model: FleetModel | None, leads: Integers
) -> Outlook:
    """Forecast a series that is not empty.

    Parameters
    ----------
    model : FleetModel or None
        The fleet's model, if there is one yet.
    leads : ndarray of shape (n,)
        The numbers of periods after the last one for which to forecast.
    """
    return OutlookCache().compute(series, settings, model, leads)


def _forecast_by_mixture(
    series: Series,
    settings: Forecast,
    model: FleetModel | None,
    leads: Integers,
    calibration: Calibration,
) -> Outlook:
    predictor = build_current_predictor(series, settings, model, calibration)
    history = predictor.history
    limits = predictor.limits
    origins = np.full(len(leads), len(history) - 1)
    forecast = predictor.predict("mixture", origins, leads)

    margins = calibration.error_quantiles.compute_margins(history, leads)
    corrections = calibration.mean_correction.compute(history, leads, forecast, len(history) - 1)
    is_resting = limits.is_certain_to_rest(origins, leads)
    margins[is_resting] = np.clip(margins[is_resting], -limits.resting_noise, limits.resting_noise)
    corrections[is_resting] = 0.0
    return Outlook(
        forecast=forecast,
        low=limits.clip(forecast + margins[:, 0]),
        high=limits.clip(forecast + margins[:, 1]),
        scores=calibration.scores,
        unusual=list_unusual_readings(series, predictor, calibration),
        expected=limits.clip(forecast + corrections),
        horizon_errors=calibration.horizon_errors,
    )


def _forecast_by_best_method(
    series: Series, settings: Forecast, model: FleetModel | None, leads: Integers
) -> Outlook:
    predictor = build_predictor(series, settings, model)
    history = predictor.history
    scores = score_series(series, predictor)

    forecast = predictor.predict(scores.best, np.full(len(leads), len(history) - 1), leads)
    margins = fit_error_quantiles(history, predictor.backtest(scores.best)).compute_margins(
        history, leads
    )
    low = forecast + margins[:, 0]
    if predictor.floor is not None:
        low = np.maximum(low, predictor.floor)
    return Outlook(
        forecast,
        low,
        forecast + margins[:, 1],
        scores,
        find_unusual_readings(series, predictor, scores.best),
        horizon_errors=score_horizons(predictor, scores.best, settings.horizon),
    )


def _find_glitches(series: Series) -> Integers:
    """Return the indices of single readings far outside the usual range, which would spoil the
    features for days.
    """
    low, high = np.quantile(series.values, [0.02, 0.98], method="nearest")
    if low == high:
        return np.empty(0, np.int64)
    is_extreme = np.abs(series.values - (low + high) / 2) > GLITCH_RANGES * (high - low)
    # The previous period stands in for a glitch. A second extreme reading shows that the level has
    # really changed.
    has_substitute = ~is_extreme[:-1] & (
        np.diff(series.periods) <= count_bridged_periods(series.step_s)
    )
    return np.flatnonzero(is_extreme[1:] & has_substitute) + 1
