"""Federated k-means, equal to scikit-learn's KMeans on the pooled data from the same initial
centres.

    k-means    step ()  centres (K, d)  counts (K,)  sums (K, d)  squares (d,)

Each Lloyd iteration is a separate average. All peers start from the same centres, assign their rows
to the nearest one, and average the per-cluster counts and sums, which give the next centres. The
iteration number and centres are sent along. Iteration 0 uses identical centres and yields the
pooled mean and variance, from which the task's seed determines the initial centres.

Distances use the original feature units, as in scikit-learn. The centre of an empty cluster does
not move.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import DEFAULT_CLUSTERS, Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..fitted_models import Model
from ..learners.layers import expand_seed
from ..stats.pooled_moments import ZERO_TOLERANCE, mean_row_count, zero_small_variances
from ..stats.sufficient_statistics import Floats, units
from .base import Kind, Shapes

TOLERANCE: Final = 1e-4
"""Convergence threshold on the total squared centre shift, relative to the mean column variance, as
`tol` in scikit-learn.
"""

MAX_STEPS: Final = 100
"""Maximum number of Lloyd iterations. Each takes one epoch, and nine in ten trial runs converged
within 30.
"""


@dataclass(frozen=True, slots=True, eq=False)
class Clusters(Model):
    """A fitted k-means model with `centres` (K, d) in the original feature units."""

    centres: Floats

    def predict(self, X: Floats) -> NDArray[Any]:
        """Return the index of the nearest centre for each row, with shape (n,)."""
        nearest: NDArray[Any] = (
            np.square(self.centres).sum(axis=1) - 2.0 * (self.filled(X) @ self.centres.T)
        ).argmin(axis=1)
        return nearest


class KMeans(Kind):
    """Clustering by Lloyd's algorithm (`k-means`)."""

    def shapes(self, task: Task) -> Shapes:
        d = len(task.columns)
        return {
            **self.given(task),
            "counts": (cluster_count(task),),
            "sums": (cluster_count(task), d),
            "squares": (d,),
        }

    def given(self, task: Task) -> Shapes:
        return {"step": (), "centres": (cluster_count(task), len(task.columns))}

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        return {**super().bounds(task, value), "step": 1.0, "centres": value}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        half = units(task, found)[1]
        centres = found["centres"] * half
        nearest = (np.square(centres).sum(axis=1) - 2.0 * (z * half) @ centres.T).argmin(axis=1)
        member = np.eye(len(centres))[nearest] * weight[:, None]
        found["counts"] += member.sum(axis=0)
        found["sums"] += member.T @ z
        found["squares"] += weight @ z**2

    def next_step(self, task: Task, statistics: Arrays) -> dict[str, Floats] | None:
        step = _LloydStep(task, statistics)
        if step.number >= MAX_STEPS or (step.number > 0 and step.moved <= TOLERANCE):
            return None
        return {"step": np.array(step.number + 1.0), "centres": step.after}

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Clusters:
        step, (middle, half) = _LloydStep(task, statistics), units(task, statistics)
        about = {
            **about,
            "steps": int(step.number),
            "is_at_rest": self.next_step(task, statistics) is None,
            "inertia": step.inertia,
        }
        fill = middle + half * step.mean
        return Clusters(
            task,
            fill,
            {**about, "predicts": "the nearest of the centres"},
            middle + half * step.after,
        )

    def as_sklearn(self, model: Clusters) -> Any:
        from sklearn.cluster import KMeans

        estimator = KMeans(len(model.centres))
        estimator.cluster_centers_, estimator._n_threads = model.centres, 1
        return estimator


class _LloydStep:
    """The outcome of one k-means iteration, computed from network-averaged statistics. `after`
    holds the new, normalized centres.
    """

    def __init__(self, task: Task, statistics: Arrays) -> None:
        rows, half = mean_row_count(statistics), units(task, statistics)[1]
        counts = np.maximum(statistics["counts"], 0.0)
        sums = statistics["sums"]
        before = statistics["centres"]
        self.number = round(float(statistics["step"]))
        self.mean = sums.sum(axis=0) / rows
        square = statistics["squares"] / rows
        variance = zero_small_variances(square - self.mean**2, square)
        if self.number == 0:
            self.after = self.mean + np.sqrt(variance) * _draw_initial_offsets(task)
        else:
            has_rows = counts > ZERO_TOLERANCE * rows
            self.after = np.where(
                has_rows[:, None], sums / np.where(has_rows, counts, 1.0)[:, None], before
            )
        moved = float(np.square((self.after - before) * half).sum())
        self.moved = moved / (float((variance * half**2).mean()) or 1.0)
        squared_distances = (
            statistics["squares"]
            - (2.0 * before * sums).sum(axis=0)
            + (counts[:, None] * before**2).sum(axis=0)
        )
        self.inertia = float((squared_distances * half**2).sum()) / rows
        """Mean squared distance from each row to its assigned centre."""


def cluster_count(task: Task) -> int:
    """Return the number of clusters, K."""
    size: int = task.setting("size", DEFAULT_CLUSTERS)
    return size


def _draw_initial_offsets(task: Task) -> Floats:
    """Draw the offsets (K, d) of the initial centres from the mean, in standard deviations.

    They are uniform in [-b, b] with b = sqrt(3 / d). Shrinking b with the dimension keeps clusters
    from starting empty. Values come from SHAKE-256 of the task's seed, eight bytes each, so all
    devices agree.
    """
    k, d = cluster_count(task), len(task.columns)
    seed = b"chinwag centres\0" + task.setting("seed", 0).to_bytes(8, "big")
    uniform = 2.0 * expand_seed(seed, k * d) - 1.0
    return np.asarray(uniform.reshape(k, d) * np.sqrt(3.0 / d))
