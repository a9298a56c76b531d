"""Class shares and recall estimates from a classifier's total, also for classes without own rows.

Every member holds the total, so nothing is sent for this.
"""

from __future__ import annotations

from statistics import NormalDist
from typing import Final, NamedTuple

import numpy as np

from .stats.sufficient_statistics import Floats

POOLED_CLASSES: Final = "pooled_classes"
"""The entry of `Model.about` that holds `PooledClasses`. Model files and cards leave it out."""

MIN_DISTANCE: Final = 1e-3
"""The distance that is assumed between two classes which the total does not tell apart."""


class PooledClasses(NamedTuple):
    """Each class's fraction of the pooled rows, and the part of its score that this explains.

    Linear discriminant analysis also estimates each class's `recall`, and the `balanced_recall`
    that it would have under balanced class weights.
    """

    shares: tuple[float, ...]
    prior_scores: tuple[float, ...]
    recall: tuple[float, ...] = ()
    balanced_recall: tuple[float, ...] = ()


def estimate_recall(centres: Floats, counts: Floats, prior: Floats, n_features: int) -> Floats:
    """Estimate the recall of each class, if all are normal around their whitened `centres`.

    `counts` holds their numbers of rows, and `prior` the probabilities with which they are
    predicted. Only a class's closest rival is considered, so the estimate is optimistic.
    """
    lengths = np.square(centres).sum(axis=1)
    squares = lengths[:, None] + lengths - 2.0 * centres @ centres.T
    # Sampling noise alone separates the means of few rows.
    squares -= n_features * (1.0 / counts[:, None] + 1.0 / counts)
    distances = np.sqrt(np.maximum(squares, MIN_DISTANCE**2))
    margins = distances / 2.0 + np.log(prior[:, None] / prior) / distances
    np.fill_diagonal(margins, np.inf)
    return np.array([NormalDist().cdf(margin) for margin in margins.min(axis=1)])
