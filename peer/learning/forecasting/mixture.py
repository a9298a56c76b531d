"""A weighted mean of the simple forecasts and the fleet's model, kept within the sensor's limits.
It is computed on the device alone.

Choosing the best forecast would be worse, because on a few days of readings the wrong one often
looks best by chance. Features for weekdays gain less, and would change the statistics that devices
sum.
"""

from __future__ import annotations

from functools import cached_property

import numpy as np

from protocol.cards.forecasts import Forecast

from ..stats.sufficient_statistics import Floats
from .history import History
from .limits import Limits
from .methods import Backtest, Method, Predictor
from .mixture_weights import MixtureWeights, fit_weights
from .regression import FleetModel
from .series import Integers
from .simple_forecasts import SimpleForecasts


class MixturePredictor(Predictor):
    """A predictor with the further method "mixture". Its `weights` are fitted to the history unless
    they are given.
    """

    def __init__(
        self,
        history: History,
        settings: Forecast,
        model: FleetModel | None,
        weights: MixtureWeights | None = None,
    ) -> None:
        self.limits = Limits(history, settings)
        super().__init__(history, settings, model, self.limits.floor)
        self.simple = SimpleForecasts(history)
        self.weights = weights or fit_weights(
            history, self._list_backtest_targets(), self.leads, self._past_components, model
        )

    @property
    def methods(self) -> list[Method]:
        return [*super().methods, "mixture"]

    def predict(self, method: Method, origins: Integers, leads: Integers) -> Floats:
        if method != "mixture":
            return super().predict(method, origins, leads)
        return self._combine(self._predict_components(origins, leads), origins, leads)

    def backtest(self, method: Method) -> Backtest:
        if method != "mixture":
            return super().backtest(method)
        targets = self._list_backtest_targets()
        leads = self.leads[:, None]
        return Backtest(
            targets, self.leads, self._combine(self._past_components, targets - leads, leads)
        )

    def _combine(self, forecasts: Floats, origins: Integers, leads: Integers) -> Floats:
        weights = self.weights.look_up(self.history, origins, leads)
        # Averaging differences keeps the result exact where all forecasts agree.
        mixture = forecasts[0] + (weights * (forecasts - forecasts[0])).sum(axis=0)
        resting_values = self.limits.predict_resting_values(origins, leads)
        return np.where(np.isnan(resting_values), self.limits.clip(mixture), resting_values)

    def _predict_components(self, origins: Integers, leads: Integers) -> Floats:
        forecasts = self.simple.predict(origins, leads)
        if self.model is not None:
            forecasts = np.concatenate([forecasts, self.predict("model", origins, leads)[None]])
        return self.limits.clip(forecasts)

    @cached_property
    def _past_components(self) -> Floats:
        leads = self.leads[:, None]
        return self._predict_components(self._list_backtest_targets() - leads, leads)
