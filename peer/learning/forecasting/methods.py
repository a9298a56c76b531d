"""The model and the naive forecasts, and their comparison on readings that the model was not fitted
to.

A device withholds its latest periods from training. They enter it later, as newer readings take
their place.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final, Literal

import numpy as np
from numpy.typing import NDArray

from protocol.cards.forecasts import DAY_S, Forecast

from ..stats.sufficient_statistics import Floats
from .features import (
    LONG_MEMORY,
    MEMORIES,
    PREVIOUS_TARGET,
    SHORT_MEMORY,
    Features,
    has_long_memory,
)
from .first_week import FIRST_WEEK, FirstWeekFeatures, is_first_week
from .history import MONDAY, SATURDAY, History, count_cycle_periods, round_up
from .regression import FleetModel, interpolate_leads, prepare_features
from .series import Integers, Series
from .windows import gather

Method = Literal["mixture", "model", "last_value", "previous_cycle"]

HELD_OUT_CYCLES: Final = 7
"""The held-out periods span at most a week, or seven weeks of daily readings. A shorter log holds
out half of its periods.
"""

COMPARED_CYCLES: Final = 14
"""The naive forecasts are compared on this many of a device's cycles. The fleet's experience counts
as much as all of them.
"""

MIN_SCORED_PERIODS: Final = 5
"""Fewer held-out periods cannot show that one method is better than another."""

MIN_SCORED_DAYS: Final = 2
"""Daily readings are scored from this many on, although that is weak evidence. Five would delay the
model by two weeks.
"""

FIRST_DAYS: Final = 5
"""In a log of up to this many days, one weekend can decide any comparison, unless an established
fleet supplies a good model.
"""

FIRST_DAYS_ERROR_RATIO: Final = 0.8
"""In such a log, the model of a new fleet is served only if its error is below this fraction of the
naive forecast's.
"""

MAX_SCORED_PERIODS: Final = 700
"""More targets than this are thinned out evenly, because close ones have nearly the same errors."""

MAX_SCORED_LEADS: Final = 24
"""A longer horizon is divided into this many equal parts, and the middle lead of each is scored."""

BACKTEST_CYCLES: Final = 28
MAX_BACKTEST_TARGETS: Final = 48 * BACKTEST_CYCLES
"""The recent readings that are forecast again to learn from the errors. Those of a log with short
steps are thinned out.
"""


def count_training_periods(series: Series) -> int:
    """Return the number of leading periods that are trained on. It never falls when readings are
    appended.
    """
    if not len(series):
        return 0
    newest = series.periods[-1] - HELD_OUT_CYCLES * count_cycle_periods(series.step_s)
    return max(len(series) // 2, int(np.searchsorted(series.periods, newest, side="right")))


def name_method(method: Method, step_s: int) -> str:
    """Return the name of a method for use in a sentence."""
    if method in ("mixture", "model"):
        return f"the {method}"
    if method == "last_value":
        return "the last value"
    if step_s == DAY_S:
        return "the previous week"
    return "the previous day"


def _list_scored_leads(horizon: int) -> Integers:
    count = min(horizon, MAX_SCORED_LEADS)
    middles = (np.arange(count) + 0.5) * horizon / count
    return np.ceil(middles).astype(np.int64)


def _select_memories(history: History) -> Integers:
    """Return for each position the index of the memory that a forecast from there uses."""
    memories = np.full(len(history), MEMORIES.index(SHORT_MEMORY))
    if history.is_daily:
        memories[is_first_week(history)] = FIRST_WEEK
    memories[has_long_memory(history)] = MEMORIES.index(LONG_MEMORY)
    return memories


@dataclass(frozen=True, slots=True, eq=False)
class Backtest:
    """The `forecasts` (n_leads, n_targets) of the recent positions `targets`, each made `leads`
    periods before.
    """

    targets: Integers
    leads: Integers
    forecasts: Floats

    @property
    def origins(self) -> Integers:
        """The position from which each forecast was made."""
        return self.targets - self.leads[:, None]


class Predictor:
    """Forecasts of one device's history by any method. `model` is None while the fleet has none.

    If `floor` is given, the model forecasts no lower value.
    """

    def __init__(
        self,
        history: History,
        settings: Forecast,
        model: FleetModel | None,
        floor: float | None = None,
    ) -> None:
        self.history = history
        self.leads = np.array(settings.leads)
        self.scored_leads = _list_scored_leads(settings.horizon)
        self.floor = floor
        self.model = model
        self._memories = _select_memories(history)
        self._features: dict[int, Features | FirstWeekFeatures] = {}

    @property
    def methods(self) -> list[Method]:
        """The available methods."""
        if self.model is None:
            return ["last_value", "previous_cycle"]
        return ["last_value", "previous_cycle", "model"]

    @property
    def is_in_first_days(self) -> bool:
        """Whether both the log and the fleet are too new to tell a weekend from a usual day."""
        if self.history.is_daily or len(self.history) > FIRST_DAYS * self.history.cycle:
            return False
        return self.model is None or not self.model.is_established

    def predict(self, method: Method, origins: Integers, leads: Integers) -> Floats:
        """Forecast `leads` periods after the positions `origins`. `leads` must be broadcastable to
        their shape.
        """
        latest = gather(self.history.filled, origins)
        if method == "last_value":
            return latest
        if method == "previous_cycle":
            return self.history.repeat_cycle(origins, leads)
        forecasts = latest + self._predict_changes(origins, leads)
        if self.floor is None:
            return forecasts
        return np.maximum(forecasts, self.floor)

    def _predict_changes(self, origins: Integers, leads: Integers) -> Floats:
        """Apply at each origin the regression of the memory that suits its history."""
        assert self.model is not None
        memories = self._memories[np.maximum(origins, 0)]
        changes = np.zeros(origins.shape)
        for memory, coefficients in enumerate(self.model.coefficients):
            is_selected = memories == memory
            if not is_selected.any():
                continue
            if memory not in self._features:
                self._features[memory] = prepare_features(self.history, memory)
            X = self._features[memory].build(origins, leads)
            predicted = np.einsum(
                "...k,...k->...", X, interpolate_leads(coefficients, self.leads, leads)
            )
            if memory == FIRST_WEEK and self.model.naive_error_ratio < 1.0:
                # Where weekdays matter, a first week cannot show whether anything beats the
                # device's own value for a weekday.
                previous = X[..., PREVIOUS_TARGET]
                predicted = np.where(self._has_seen_weekday(origins, leads), previous, predicted)
            changes[is_selected] = predicted[is_selected]
        return changes

    def _has_seen_weekday(self, origins: Integers, leads: Integers) -> NDArray[np.bool_]:
        """Return whether the week before each origin has a reading for the target's weekday."""
        positions = origins + leads - round_up(leads, self.history.cycle)
        return ~np.isnan(gather(self.history.filled, positions))

    def compute_errors(self, method: Method, targets: Integers, leads: Integers) -> Floats:
        """Return reading minus forecast (len(leads), len(targets)) at the positions `targets`, or
        NaN where there was no origin.
        """
        forecasts = self.predict(method, targets - leads[:, None], leads[:, None])
        result: Floats = self.history.observed[targets] - forecasts
        return result

    def backtest(self, method: Method) -> Backtest:
        """Forecast the recent readings again, at each lead that the model has coefficients for."""
        targets = self._list_backtest_targets()
        leads = self.leads[:, None]
        return Backtest(targets, self.leads, self.predict(method, targets - leads, leads))

    def _list_backtest_targets(self) -> Integers:
        return self.list_targets(
            len(self.history) - BACKTEST_CYCLES * self.history.cycle, MAX_BACKTEST_TARGETS
        )

    def list_targets(self, start: int, max_count: int = MAX_SCORED_PERIODS) -> Integers:
        """Return the positions from `start` on that have a reading, but at most `max_count`."""
        positions = np.flatnonzero(~np.isnan(self.history.observed))
        positions = positions[positions >= max(start, 1)]
        if len(positions) <= max_count:
            return positions
        return positions[np.linspace(0, len(positions) - 1, max_count).astype(np.int64)]


@dataclass(frozen=True, slots=True)
class Scores:
    """The method to serve (`best`), and the mean absolute error of each over the whole horizon on
    `n_periods` held-out periods.

    `errors` is in the unit of the readings, and is empty if too few periods are held out.
    """

    best: Method
    errors: dict[Method, float]
    n_periods: int


def score_methods(predictor: Predictor, first_held_out: int) -> Scores:
    """Compare the methods on the readings from the position `first_held_out` on.

    The model is served if it beats the naive forecast that the device would serve otherwise.
    """
    history = predictor.history
    naive = _choose_naive_method(predictor)
    targets = predictor.list_targets(first_held_out)
    n_periods = int(np.count_nonzero(~np.isnan(history.observed[max(first_held_out, 0) :])))
    is_scored = _select_scored_forecasts(history, targets - predictor.scored_leads[:, None])
    if is_scored is None:
        return Scores(naive, {}, n_periods)

    errors = {
        method: _average_error(predictor, method, targets, is_scored)
        for method in predictor.methods
    }
    required_ratio = FIRST_DAYS_ERROR_RATIO if predictor.is_in_first_days else 1.0
    if errors.get("model", np.inf) < required_ratio * errors[naive]:
        return Scores("model", errors, n_periods)
    return Scores(naive, errors, n_periods)


def _select_scored_forecasts(history: History, origins: Integers) -> NDArray[np.bool_] | None:
    """Return which of the forecasts from `origins` (leads, targets) are scored, or None if there
    are too few.
    """
    has_origin = ~np.isnan(gather(history.filled, origins))
    # A forecast from the first cycle of a log lacks the seasonal features, so it says little about
    # the later ones.
    is_seasonal = has_origin & (origins >= history.cycle)
    if np.count_nonzero(is_seasonal.any(axis=0)) >= MIN_SCORED_PERIODS:
        return is_seasonal
    if history.is_daily and np.count_nonzero(has_origin.any(axis=0)) >= MIN_SCORED_DAYS:
        return has_origin
    return None


def _choose_naive_method(predictor: Predictor) -> Method:
    """Return the naive forecast with the lower error, judging by all recent cycles and by the
    fleet's experience.

    Neither is fitted, so every reading can judge them. The held-out ones alone would choose the
    last value for a solar panel after two dark days, and be five times as wrong on the third.
    """
    # The evidence is the logarithm of the ratio of the errors, times a number of cycles. It is
    # negative if the previous cycle is better.
    evidence = _weigh_own_errors(predictor)
    if predictor.model is not None:
        evidence += COMPARED_CYCLES * math.log(predictor.model.naive_error_ratio)
    if evidence == 0.0 and predictor.history.is_daily:
        # A first week cannot show whether weekdays matter. The previous week loses little if they
        # do not, and gains much if they do.
        return "previous_cycle"
    if evidence < 0.0:
        return "previous_cycle"
    return "last_value"


def _weigh_own_errors(predictor: Predictor) -> float:
    """Return the logarithm of the previous cycle's error relative to the last value's, times the
    number of cycles compared.
    """
    history = predictor.history
    start = len(history) - COMPARED_CYCLES * history.cycle
    targets = predictor.list_targets(start)
    has_origin = ~np.isnan(gather(history.filled, targets - predictor.scored_leads[:, None]))
    has_cycle = has_origin & (targets >= history.cycle)
    if predictor.is_in_first_days:
        # A building repeats the previous day on five days of the week. A few days that include one
        # of the other two would hide that.
        weekdays = (history.first + targets) // history.cycle % 7
        has_similar_cycle = has_cycle & ~np.isin(weekdays, (SATURDAY, MONDAY))
        if has_similar_cycle.any():
            has_cycle = has_similar_cycle
    if not has_cycle.any():
        return 0.0
    cycle_error = _average_error(predictor, "previous_cycle", targets, has_cycle)
    last_value_error = _average_error(predictor, "last_value", targets, has_origin)
    if cycle_error == last_value_error:
        return 0.0
    if cycle_error == 0.0:
        return -math.inf
    if last_value_error == 0.0:
        return math.inf
    n_compared = np.count_nonzero(~np.isnan(history.filled[max(start, history.cycle) :]))
    return float(n_compared / history.cycle * math.log(cycle_error / last_value_error))


def _average_error(
    predictor: Predictor, method: Method, targets: Integers, is_scored: NDArray[np.bool_]
) -> float:
    """Return the mean absolute error of the forecasts that `is_scored` (leads, targets) selects."""
    errors = predictor.compute_errors(method, targets, predictor.scored_leads)
    return float(np.abs(errors[is_scored]).mean())
