"""Comparison of models on one test set, with 95 % intervals and paired tests from a bootstrap.

All models are scored on the same resamples. Groups, such as the visits of one patient, are
resampled whole.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from .encoded_dataset import Rows
from .fitted_models import Model
from .metrics import Predictions, compute_metrics, compute_weighted_metrics, get_positive_class
from .score_fields import Shortage
from .stats.sufficient_statistics import Floats
from .validation import describe_interval
from .verdict_limits import MIN_TEST_CLASS_ROWS, MIN_TEST_UNITS

RESAMPLES: Final = 200

MAX_RESAMPLED_CELLS: Final = 4000
"""Limit on resampled rows times classes. A larger test set is subsampled, and the deviations are
scaled to its size.
"""

MAJORITY_SHARE: Final = 0.75
"""Share of the training rows in one class above which accuracy mostly measures that class, so that
AUC compares models better.
"""

MIN_EFFECT: Final = 0.005
"""Smallest difference worth a verdict, in AUC, accuracy or relative RMSE."""

DECISIVE_RMSE_RATIO: Final = 3.0
"""Ratio of two models' RMSE that needs no test. A bootstrap can never confirm a difference that
comes from one row, however large its error is.
"""

Z: Final = 1.96


class Comparison:
    """Compares several models and a constant baseline on one test set, with bootstrap confidence
    intervals and paired tests.

    `train` determines the baseline's prediction and, unless the models have a threshold, the
    positive class. `predictions` holds those for `test` that are already made.
    """

    def __init__(
        self,
        models: Mapping[str, Model],
        train: Rows,
        test: Rows,
        groups: NDArray[Any] | None = None,
        predictions: Mapping[str, Predictions] | None = None,
    ) -> None:
        first = next(iter(models.values()))
        self.classes = first.task.target.classes
        self.positive = get_positive_class(first, train.y) if len(self.classes) == 2 else 0
        self.predictions = {"baseline": Predictions.from_prior(train, test, len(self.classes))}
        for name, model in models.items():
            known = (predictions or {}).get(name)
            self.predictions[name] = known or Predictions.from_model(model, test)
        self.values = {
            name: compute_metrics(predictions, self.positive)
            for name, predictions in self.predictions.items()
        }
        self._rarest = int(np.unique(test.y, return_counts=True)[1].min())
        self.metric = self._choose_metric(train, test)
        """The headline metric."""
        units = (
            np.arange(len(test)) if groups is None else np.unique(groups, return_inverse=True)[1]
        )
        self._n_units = int(units.max()) + 1
        self._deviations = self._resample(units)

    def describe(self, name: str) -> dict[str, dict[str, float | None]]:
        """Return each test metric of the model `name` with its 95 % confidence interval.

        The result has the form {metric: {"value", "low", "high"}}. Undefined numbers are None.
        """
        result = {}
        for metric, value in self.values[name].items():
            result[metric] = describe_interval(value, *self._compute_interval(name, metric))
        return result

    def judge(self, name: str, other: str) -> str:
        """Compare model `name` with model `other` in a paired bootstrap test, and return "better",
        "worse" or "unclear".
        """
        metric = "rmse" if self.metric == "r2" else self.metric
        if not self.allows_verdict():
            return "unclear"
        difference = self.values[name][metric] - self.values[other][metric]
        deviations = self._deviations[name][metric] - self._deviations[other][metric]
        if not np.isfinite(deviations).any():
            return "unclear"
        n = min(self._rarest, self._n_units) if metric == "auc" else self._n_units
        # The second term approximates Student's t.
        margin = (Z + 4.0 / n) * float(np.nanstd(deviations))
        # This is a continuity correction.
        margin += 1.0 / len(self.predictions[name].truth) if metric == "accuracy" else 0.0
        if metric == "rmse":
            low, high = sorted((self.values[name][metric], self.values[other][metric]))
            if high > DECISIVE_RMSE_RATIO * low:
                margin = 0.0
            smallest = (
                MIN_EFFECT * self.values[other][metric] + 1e-6 * self.values["baseline"][metric]
            )
        else:
            smallest = MIN_EFFECT
        if not abs(difference) > max(margin, smallest):
            return "unclear"
        return "better" if (difference > 0.0) != (metric == "rmse") else "worse"

    def can_be_beaten(self, name: str) -> bool:
        """Return False if `judge` could find no model better than the model `name`, so that rivals
        need not be fitted.
        """
        if not self.allows_verdict():
            return False
        if self.metric == "r2":
            return True
        headroom = 1.0 - self.values[name][self.metric]
        if self.metric == "accuracy" and round(headroom * len(self.predictions[name].truth)) <= 1:
            return False  # The continuity correction is one row.
        return bool(headroom > MIN_EFFECT)

    def allows_verdict(self) -> bool:
        """Return True if there are enough test rows for a paired test."""
        return self._n_units >= MIN_TEST_UNITS and (
            self.metric != "auc" or self._rarest >= MIN_TEST_CLASS_ROWS
        )

    def estimate_shortage(self, train: Rows, test: Rows) -> Shortage | None:
        """Return the rows that are missing for a paired test, or None if there are enough."""
        if self.allows_verdict():
            return None
        n_lacking = math.ceil((MIN_TEST_UNITS - self._n_units) * len(test) / self._n_units)
        label = None
        share = 1.0
        if self.metric == "auc" and self._rarest < MIN_TEST_CLASS_ROWS:
            present, counts = np.unique(test.y, return_counts=True)
            rarest = present[counts.argmin()]
            n_lacking = MIN_TEST_CLASS_ROWS - self._rarest
            label = self.classes[rarest]
            share = float(np.mean(np.concatenate([train.y, test.y]) == rarest))
        n_rows = n_lacking / share * (len(train) + len(test)) / len(test)
        return Shortage(n_lacking, label, math.ceil(float(f"{n_rows:.2g}")))

    def _choose_metric(self, train: Rows, test: Rows) -> str:
        """Return R² for regression, and AUC for two classes. More classes get accuracy, unless one
        dominates and AUC allows a verdict.
        """
        if not self.classes:
            return "r2"
        is_imbalanced = np.bincount(train.y).max() > MAJORITY_SHARE * len(train)
        prefers_auc = len(self.classes) == 2 or (
            is_imbalanced and self._rarest >= MIN_TEST_CLASS_ROWS
        )
        return "auc" if prefers_auc and self._rarest < len(test) else "accuracy"

    def _resample(self, units: NDArray[np.intp]) -> dict[str, dict[str, Floats]]:
        """Bootstrap the test set, and return {model: {metric: each resample's deviation from the
        original score}}.
        """
        random = np.random.default_rng(0)
        limit = max(MAX_RESAMPLED_CELLS // max(len(self.classes), 2), 200)
        size = min(self._n_units, max(limit * self._n_units // len(units), 100))
        units = random.permutation(self._n_units)[units]
        rows = random.permutation(np.flatnonzero(units < size))[: 2 * limit]
        drawn, index = np.unique(units[rows], return_inverse=True)
        counts = random.multinomial(len(drawn), np.full(len(drawn), 1.0 / len(drawn)), RESAMPLES)
        weights = np.vstack([np.ones(len(rows)), counts[:, index]])
        scale = (size / self._n_units) ** 0.5
        resampled = {
            name: compute_weighted_metrics(each.take(rows), weights, self.positive)
            for name, each in self.predictions.items()
        }
        return {
            name: {metric: scale * (v[1:] - v[0]) for metric, v in metrics.items()}
            for name, metrics in resampled.items()
        }

    def _compute_interval(self, name: str, metric: str) -> tuple[float, float]:
        value = self.values[name][metric]
        deviations = self._deviations[name][metric]
        predictions = self.predictions[name]
        trials = {
            "accuracy": len(predictions.truth),
            "recall": int((predictions.truth == self.positive).sum()),
            "precision": int((predictions.predicted == self.positive).sum()),
        }
        if trials.get(metric) and self._n_units == len(predictions.truth):
            return _compute_wilson_interval(value, trials[metric])
        deviations = deviations[np.isfinite(deviations)]
        if (
            self._n_units < MIN_TEST_UNITS
            or len(deviations) < 0.8 * RESAMPLES
            or np.ptp(deviations) < 1e-12 * abs(value)
        ):
            if metric == "accuracy":
                # Counting each group as one trial is cautious, and needs no resampling.
                return _compute_wilson_interval(value, self._n_units)
            return np.nan, np.nan
        bounds = (
            -np.inf if metric == "r2" else 0.0,
            np.inf if metric in ("rmse", "mae", "log_loss") else 1.0,
        )
        low, high = np.clip(value + np.quantile(deviations, [0.025, 0.975]), *bounds)
        return low, high


def _compute_wilson_interval(rate: float, n: int) -> tuple[float, float]:
    """Return the Wilson interval of a proportion. Unlike the bootstrap, it does not collapse at 0
    and 1.
    """
    centre, half = rate + Z**2 / (2 * n), Z * (rate * (1.0 - rate) / n + Z**2 / (4 * n**2)) ** 0.5
    return max((centre - half) / (1.0 + Z**2 / n), 0.0), min(
        (centre + half) / (1.0 + Z**2 / n), 1.0
    )
