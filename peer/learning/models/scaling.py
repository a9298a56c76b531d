"""Standardization, equal to scikit-learn's StandardScaler() on the pooled, mean-imputed data.

The statistics are `sums` (e,) and `squares` (d,).
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..fitted_models import Transformer
from ..stats.pooled_moments import compute_scaling
from ..stats.sufficient_statistics import Floats, nullable_columns
from .base import Kind, Shapes


@dataclass(frozen=True, slots=True, eq=False)
class Scaled(Transformer):
    """A fitted standard scaler that computes (x - centre) / scale. Both arrays have shape (d,)."""

    centre: Floats
    scale: Floats

    def transform(self, X: Floats) -> Floats:
        return (self.filled(X) - self.centre) / self.scale

    def restored(self, transformed: Floats) -> Floats:
        """Convert scaled rows (n, d) back to the original units. Missing values come back as the
        column mean.
        """
        return transformed * self.scale + self.centre


class StandardScaling(Kind):
    """Scaling to zero mean and unit variance (`standard-scaling`)."""

    def shapes(self, task: Task) -> Shapes:
        return {
            "sums": (len(task.columns) + len(nullable_columns(task)),),
            "squares": (len(task.columns),),
        }

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        found["sums"] += weight @ z
        found["squares"] += weight @ z[:, : len(task.columns)] ** 2

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Scaled:
        scale = compute_scaling(task, statistics)
        about = {**about, "predicts": "gaps filled with fill, (x - centre) / scale"}
        return Scaled(
            task,
            scale.mean,
            about,
            scale.mean,
            np.where(scale.deviation > 0.0, scale.deviation, 1.0),
        )

    def as_sklearn(self, model: Scaled) -> Any:
        from sklearn.preprocessing import StandardScaler

        estimator = StandardScaler()
        estimator.mean_ = model.centre
        estimator.scale_ = model.scale
        estimator.var_ = model.scale**2
        return estimator
