"""Min-max scaling, equal to scikit-learn's MinMaxScaler() on the pooled, mean-imputed data.

    min-max-scaling    sums (e,)  minima (d,)  maxima (d,)

Extremes are not additive, so they use the idempotent merge rules `min` and `max`, ignoring missing
values. The result is exact, but each extreme is the value of a single row and is disclosed to all
peers.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..encoded_dataset import MAX_VALUE
from ..fitted_models import Transformer
from ..stats.pooled_moments import mean_row_count, means
from ..stats.sufficient_statistics import Floats, nullable_columns, presence_mask, units
from .base import Kind, Shapes

MAX_MAGNITUDE: Final = 1.0 + 1e-9
"""Maximum magnitude, in shared units, of a value with a declared range. Rounding can give 1 + 2e-16
at the ends of the range.
"""

MIN_RANGE: Final = 10.0 * float(np.finfo(np.float64).eps)
"""Range below which a column counts as constant, as in scikit-learn."""


@dataclass(frozen=True, slots=True, eq=False)
class Ranges(Transformer):
    """A fitted min-max scaler. `minimum` and `maximum` (d,) use the original units, and are 0 for a
    column without values.
    """

    minimum: Floats
    maximum: Floats

    def transform(self, X: Floats) -> Floats:
        # This order of operations rounds as scikit-learn does.
        return self.filled(X) * self.scale - self.minimum * self.scale

    def restored(self, transformed: Floats) -> Floats:
        """Convert scaled rows (n, d) back to the original units. Missing values come back as the
        column mean.
        """
        return (transformed + self.minimum * self.scale) / self.scale

    @property
    def scale(self) -> Floats:
        """The factor by which min-max scaling multiplies each column: 1 / (maximum - minimum), or 1
        for a constant column.
        """
        width = self.maximum - self.minimum
        scale: Floats = 1.0 / np.where(width < MIN_RANGE, 1.0, width)
        return scale


class MinMaxScaling(Kind):
    """Scaling to the unit interval (`min-max-scaling`)."""

    def shapes(self, task: Task) -> Shapes:
        d = len(task.columns)
        return {"sums": (d + len(nullable_columns(task)),), "minima": (d,), "maxima": (d,)}

    def rules(self, task: Task) -> dict[str, str]:
        return {"minima": "min", "maxima": "max"}

    def start(self, task: Task) -> dict[str, Floats]:
        """Return the initial running minima and maxima: the largest and smallest allowed values,
        which any observed value replaces.
        """
        limit = _limit(task)
        return {"minima": limit, "maxima": -limit}

    def objection(self, task: Task, arrays: Arrays) -> str | None:
        limit = MAX_MAGNITUDE * _limit(task)
        is_within = all((np.abs(arrays[name]) <= limit).all() for name in ("minima", "maxima"))
        return None if is_within else "a minimum or maximum is outside the task's range"

    def shows(self, task: Task) -> str | None:
        return "The smallest and the largest value of each column, however, are those of single rows, and every device sees them."

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        found["sums"] += weight @ z
        u, is_present = z[:, : len(task.columns)], presence_mask(task, z) & (weight > 0.0)[:, None]
        found["minima"] = np.minimum(
            found["minima"], np.where(is_present, u, np.inf).min(axis=0, initial=np.inf)
        )
        found["maxima"] = np.maximum(
            found["maxima"], np.where(is_present, u, -np.inf).max(axis=0, initial=-np.inf)
        )

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Ranges:
        middle, half = units(task)
        fill = middle + half * means(task, statistics["sums"], mean_row_count(statistics))
        is_known = statistics["minima"] <= statistics["maxima"]
        minimum = np.where(is_known, middle + half * statistics["minima"], 0.0)
        maximum = np.where(is_known, middle + half * statistics["maxima"], 0.0)
        empty_columns = [
            c.name for c, known in zip(task.columns, is_known, strict=True) if not known
        ]
        about = {
            **about,
            "columns_without_values": empty_columns,
            "predicts": "gaps filled with fill, (x - minimum) / (maximum - minimum)",
        }
        return Ranges(task, fill, about, minimum, maximum)

    def as_sklearn(self, model: Ranges) -> Any:
        from sklearn.preprocessing import MinMaxScaler

        estimator = MinMaxScaler()
        estimator.data_min_ = model.minimum
        estimator.data_max_ = model.maximum
        estimator.data_range_ = model.maximum - model.minimum
        estimator.scale_, estimator.min_ = model.scale, -model.minimum * model.scale
        return estimator


def _limit(task: Task) -> Floats:
    """Return each column's largest valid magnitude after normalization: 1 if it has a declared
    range, otherwise MAX_VALUE.
    """
    return np.array([MAX_VALUE if c.low is None or c.high is None else 1.0 for c in task.columns])
