"""The three ways to forecast, and their comparison on readings that the model was not fitted to.

A device withholds its latest periods from training. They enter it later, as newer readings take their place.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

import numpy as np
from numpy.typing import NDArray

from protocol.forecasts import DAY_S, Forecast

from ..stats.sufficient_statistics import Floats
from .features import History, count_cycle_periods, gather
from .regression import interpolate_leads
from .series import Integers, Series

Method = Literal["model", "last_value", "previous_cycle"]

HELD_OUT_CYCLES: Final = 7
"""The held-out periods span at most a week, or seven weeks of daily readings. A shorter log holds out half of its periods."""

MIN_SCORED_PERIODS: Final = 5
"""Fewer held-out periods cannot show that one method is better than another."""

MAX_SCORED_PERIODS: Final = 700
"""More targets than this are thinned out evenly, because close ones have nearly the same errors."""


def count_training_periods(series: Series) -> int:
    """Return the number of leading periods that are trained on. It never falls when readings are appended."""
    if not len(series):
        return 0
    newest = series.periods[-1] - HELD_OUT_CYCLES * count_cycle_periods(series.step_s)
    return max(len(series) // 2, int(np.searchsorted(series.periods, newest, side="right")))


def name_method(method: Method, step_s: int) -> str:
    """Return the name of a method for use in a sentence."""
    if method == "model":
        return "the model"
    if method == "last_value":
        return "the last value"
    if step_s == DAY_S:
        return "the previous week"
    return "the previous day"


class Predictor:
    """Forecasts of one device's history by any method. `coefficients` (leads, N_FEATURES) is None while there is no model.

    If `floor` is given, the model forecasts no lower value.
    """

    def __init__(self, history: History, settings: Forecast, coefficients: Floats | None, floor: float | None = None) -> None:
        self.history = history
        self.leads = np.array(settings.leads)
        self.is_daily = settings.step == DAY_S
        self.floor = floor
        self._coefficients = coefficients

    @property
    def methods(self) -> list[Method]:
        """The available methods."""
        if self._coefficients is None:
            return ["last_value", "previous_cycle"]
        return ["last_value", "previous_cycle", "model"]

    def predict(self, method: Method, origins: Integers, leads: Integers) -> Floats:
        """Forecast `leads` periods after the positions `origins`. `leads` must be broadcastable to their shape."""
        latest = gather(self.history.filled, origins)
        if method == "last_value":
            return latest
        if method == "previous_cycle":
            return self.history.repeat_cycle(origins, leads)
        assert self._coefficients is not None
        coefficients = interpolate_leads(self._coefficients, self.leads, leads)
        forecasts: Floats = latest + (self.history.build_features(origins, leads) * coefficients).sum(axis=-1)
        if self.floor is None:
            return forecasts
        return np.maximum(forecasts, self.floor)

    def compute_errors(self, method: Method, targets: Integers, leads: Integers) -> Floats:
        """Return reading minus forecast (len(leads), len(targets)) at the positions `targets`, or NaN where there was no origin."""
        forecasts = self.predict(method, targets - leads[:, None], leads[:, None])
        return self.history.observed[targets] - forecasts

    def list_targets(self, start: int) -> Integers:
        """Return the positions from `start` on that have a reading, but at most `MAX_SCORED_PERIODS`."""
        positions = np.flatnonzero(~np.isnan(self.history.observed))
        positions = positions[positions >= max(start, 1)]
        if len(positions) <= MAX_SCORED_PERIODS:
            return positions
        return positions[np.linspace(0, len(positions) - 1, MAX_SCORED_PERIODS).astype(np.int64)]


@dataclass(frozen=True, slots=True)
class Scores:
    """The method to serve (`best`), and the mean absolute error of each over the whole horizon on `n_periods` held-out periods.

    `errors` is in the unit of the readings, and is empty if too few periods are held out.
    """

    best: Method
    errors: dict[Method, float]
    n_periods: int


def score_methods(predictor: Predictor, first_held_out: int) -> Scores:
    """Compare the methods on the readings from the position `first_held_out` on. The model is served if it beats both naive forecasts."""
    history = predictor.history
    targets = predictor.list_targets(first_held_out)
    n_periods = int(np.count_nonzero(~np.isnan(history.observed[max(first_held_out, 0) :])))
    # A forecast from the first cycle of a log lacks the seasonal features, so it says little about the later ones.
    origins = targets - predictor.leads[:, None]
    is_scored = (origins >= history.cycle) & ~np.isnan(gather(history.filled, origins))
    if np.count_nonzero(is_scored.any(axis=0)) < MIN_SCORED_PERIODS:
        return Scores(_choose_naive_method(predictor), {}, n_periods)

    errors = {method: _average_error(predictor, method, targets, is_scored) for method in predictor.methods}
    if errors.get("model", np.inf) < min(errors["last_value"], errors["previous_cycle"]):
        return Scores("model", errors, n_periods)
    return Scores(_choose_naive_method(predictor), errors, n_periods)


def _choose_naive_method(predictor: Predictor) -> Method:
    """Return the naive forecast with the lower error over all recent cycles.

    Neither is fitted, so every reading can judge them. The held-out ones alone would choose the last value for a solar panel after two
    dark days, and be five times as wrong on the third.
    """
    history = predictor.history
    targets = predictor.list_targets(len(history) - 2 * HELD_OUT_CYCLES * history.cycle)
    has_origin = ~np.isnan(gather(history.filled, targets - predictor.leads[:, None]))
    has_cycle = has_origin & (targets >= history.cycle)
    if not has_cycle.any():
        # A first week cannot show whether weekdays matter. The previous week loses little if they do not, and gains much if they do.
        return "previous_cycle" if predictor.is_daily else "last_value"
    if _average_error(predictor, "previous_cycle", targets, has_cycle) < _average_error(predictor, "last_value", targets, has_origin):
        return "previous_cycle"
    return "last_value"


def _average_error(predictor: Predictor, method: Method, targets: Integers, is_scored: NDArray[np.bool_]) -> float:
    """Return the mean absolute error of the forecasts that `is_scored` (leads, targets) selects."""
    # Each fitted lead stands for the leads since the previous one.
    weights = is_scored * np.diff(predictor.leads, prepend=0)[:, None]
    absolute_errors = np.abs(predictor.compute_errors(method, targets, predictor.leads))
    return float(np.average(absolute_errors[is_scored], weights=weights[is_scored]))
