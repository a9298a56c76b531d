"""The scoring of built-in models by the metric that a scenario selects."""

from __future__ import annotations

import math
from dataclasses import dataclass

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.metrics import Predictions, compute_metrics


@dataclass(frozen=True, slots=True)
class Scorer:
    """A metric of `chinwag evaluate`, or without one the model's own accuracy or R². `positive` is
    the class of interest in a binary task.
    """

    metric: str | None = None
    n_classes: int = 0
    positive: int = 1

    def score(self, model: Model, rows: Rows) -> float:
        if self.metric is None:
            return model.score(rows)
        return self.measure(Predictions.from_model(model, rows))[self.metric]

    def measure_constant(self, rows: Rows) -> dict[str, float]:
        """Return the metrics of the best single answer. An undefined one is NaN."""
        return self.measure(Predictions.from_prior(rows, rows, self.n_classes))

    def measure(self, predictions: Predictions) -> dict[str, float]:
        metrics = compute_metrics(predictions, self.positive)
        if math.isnan(metrics.get("precision", 0.0)):
            metrics["precision"] = 0.0  # No row was predicted to be positive.
        return metrics
