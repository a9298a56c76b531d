"""Moments of the pooled, mean-imputed data, derived from averaged statistics.

In shared units an imputed row is x = u + (1 - p) m, where m is the mean of the observed values.
This is affine in z = [u, p], so x - mean(x) = L (z - mean(z)) with L = [I, -m at the indicators],
and cov(x) = L cov(z) L'. The result is exact for any pattern of missing values. Quantities that can
be negative before convergence (see `local_statistics.validate`) are clipped before use.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from .sufficient_statistics import Floats, nullable_columns, units

ZERO_TOLERANCE: Final = 1e-12
"""Variance, relative to the mean square, below which a column counts as constant. Rounding alone
produces about 1e-15.
"""

RESIDUE_SHARE: Final = 1e-10
"""Share of the rows below which a class is only the residue of its deletion from a running average.
That residue would still recognize the class. Converged averages differ by 1e-12.
"""

ROW_NORM: Final = 4.0
"""Root mean square norm of a standardized row, tuned for the logistic learning rate of 0.3.

With 1, accuracy on digits lags by 2.5 points after 160 exchanges. With 6, the worst non-IID peer
oscillates. With 3 or 4, every trial came within one point of the pooled baseline.
"""


class NothingLearned(Exception):
    """The averaged statistics cover no rows, so no model can be fitted."""


@dataclass(frozen=True, slots=True, eq=False)
class Scaling:
    """The mean and standard deviation (d,) of each imputed column, in the original units. A
    constant column has deviation 0.
    """

    mean: Floats
    deviation: Floats

    @property
    def factor(self) -> Floats:
        """The per-feature multipliers that standardize centred rows and scale them to a
        root-mean-square norm of ROW_NORM.

        Constant features get 0.
        """
        is_used = self.deviation > 0.0
        column_norm = ROW_NORM / np.sqrt(max(int(is_used.sum()), 1))
        return np.asarray(
            np.divide(column_norm, self.deviation, out=np.zeros(len(self.mean)), where=is_used)
        )


@dataclass(frozen=True, slots=True, eq=False)
class PooledMoments:
    """The mean (d,), population covariance (d, d) and mean square (d,) of all devices' normalized,
    mean-imputed rows.

    `is_varied` (d,) marks the columns that vary by more than rounding error.
    """

    mean: Floats
    covariance: Floats
    square: Floats

    @property
    def variance(self) -> Floats:
        """The variance of each column, which is exactly 0 for a constant column."""
        return zero_small_variances(self.covariance.diagonal(), self.square)

    @property
    def is_varied(self) -> NDArray[np.bool_]:
        return self.variance > 0.0


def compute_pooled_moments(task: Task, sums: Floats, second: Floats, rows: float) -> PooledMoments:
    """Compute the mean and covariance of all devices' mean-imputed data from its sufficient
    statistics.

    `sums` and `second` are the sums and summed outer products of the normalized rows with their
    presence indicators.
    """
    mean = means(task, sums, rows)
    L, first = filling(task, mean), sums / rows
    covariance = L @ (second / rows - np.outer(first, first)) @ L.T
    return PooledMoments(mean, covariance, second.diagonal()[: len(mean)] / rows + mean**2)


def mean_row_count(statistics: Arrays) -> float:
    """Return the mean number of rows per peer. Raises NothingLearned if it is not positive."""
    rows = float(statistics["rows"])
    if not rows > 0.0:
        raise NothingLearned("No row has come into the average yet.")
    return rows


def counts_of(statistics: Arrays) -> Floats:
    """Return the mean number of rows per peer in each class. Raises NothingLearned if there are
    none.
    """
    counts = np.maximum(statistics["counts"], 0.0)
    if not counts.sum() > 0.0:
        raise NothingLearned("No row has come into the average yet.")
    return np.where(counts > RESIDUE_SHARE * counts.sum(), counts, 0.0)


def means(task: Task, sums: Floats, rows: float) -> Floats:
    """Compute each normalized feature's mean over its non-missing values from aggregated sums and
    counts.

    A feature without values gets 0.
    """
    d = len(task.columns)
    present = np.full(d, rows)
    present[nullable_columns(task)] = sums[d : d + len(nullable_columns(task))]
    return np.asarray(
        np.divide(sums[:d], present, out=np.zeros(d), where=present > ZERO_TOLERANCE * rows)
    )


def filling(task: Task, mean: Floats) -> Floats:
    """Return the matrix that expresses mean imputation as a linear map, so that it can be applied
    to an aggregated covariance.

    It maps a centred vector of zero-filled features and non-missing indicators to the centred,
    mean-imputed features.
    """
    nullable = nullable_columns(task)
    L = np.zeros((len(task.columns), len(task.columns) + len(nullable)))
    np.fill_diagonal(L, 1.0)
    L[nullable, len(task.columns) + np.arange(len(nullable))] = -mean[nullable]
    return L


def zero_small_variances(variance: Floats, square: Floats) -> Floats:
    """Set variances to zero where they are only rounding error relative to the mean square."""
    return np.where(variance > ZERO_TOLERANCE * square, variance, 0.0)


def compute_scaling(task: Task, statistics: Arrays) -> Scaling:
    """Compute the pooled mean and standard deviation of each column from the `sums` and `squares`
    statistics.
    """
    rows, d = mean_row_count(statistics), len(task.columns)
    middle, half = units(task, statistics)
    mean = means(task, statistics["sums"], rows)
    present = np.full(d, rows)
    present[nullable_columns(task)] = statistics["sums"][d:]
    square = statistics["squares"] / rows
    variance = zero_small_variances(square - present / rows * mean**2, square)
    return Scaling(middle + half * mean, half * np.sqrt(variance))
