"""Differentially private estimates of each column's range, mean and spread.

Scaling by the ranges alone is worse when they are loose. The noisy spreads shrink towards their
average as the noise grows.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np

from protocol.cards.tasks import Column, Task

from ..embeddings import find_embedding
from ..secagg.multi_step_algorithm import Algorithm, StepFailed
from ..stats.sufficient_statistics import MAX_YEAR_OFFSET, Floats
from .noisy_sums import Allowance

_POWERS: Final = 4.0 ** np.arange(-10, 24)
EDGES: Final = np.concatenate([-_POWERS[::-1], _POWERS])
"""The bin edges of the histogram that locates a column without a declared range: signed powers of
four from 1e-6 to 7e13.
"""

BIN_THRESHOLD: Final = 4.5
"""The number of noise deviations that an occupied bin must exceed. An empty bin does so with
probability 3e-6.
"""

VECTOR_RANGE: Final = 2.0
"""The range of each value of an encoder's vector, in multiples of their root mean square. That is
public, because the vectors have length 1.
"""

MEANS_FRACTION: Final = 0.75
"""The fraction of the scaling budget that goes to the means. An error in a spread costs less
accuracy than an error in a mean.
"""

SPREAD_SMOOTHING: Final = 5.0
"""The number of noise deviations added to every spread, so that an underestimated spread does not
amplify its column.
"""


@dataclass(frozen=True, slots=True, eq=False)
class ColumnScales:
    """Differentially private estimates of the total row count and of each column's mean and spread,
    used to standardize features.
    """

    rows: float
    mean: Floats
    spread: Floats

    def standardize(self, values: Floats) -> Floats:
        """Center and scale the columns. Missing values become zero, which is the mean."""
        return np.nan_to_num((values - self.mean) / self.spread)


def list_declared_ranges(task: Task) -> Floats:
    """Return the public (low, high) of each column, followed by that of a numeric target.
    Undeclared ends are NaN.
    """
    target = [(task.target.low, task.target.high)] if task.does == "estimates" else []
    ranges = np.array([*map(_get_range, task.columns), *target], dtype=float)
    if task.has_adaptive_clipping and find_embedding(task) is not None:
        features = ranges[: len(task.columns)]
        limit = VECTOR_RANGE / np.sqrt(len(features))
        features[np.isnan(features).any(axis=1)] = (-limit, limit)
    return ranges


def _get_range(column: Column) -> tuple[float | None, float | None]:
    if column.part is not None:
        return (-MAX_YEAR_OFFSET, MAX_YEAR_OFFSET) if column.part == "years" else (-1.0, 1.0)
    return (0.0, 1.0) if column.texts is not None else (column.low, column.high)


def estimate_ranges(task: Task, values: Floats, allowance: Allowance) -> Algorithm[Floats]:
    """Return each column's (low, high), estimating undeclared ranges from a differentially private
    log-scale histogram.

    Raises StepFailed if a column has too few values to stand out from the noise.
    """
    ranges = list_declared_ranges(task)
    unknown, n_bins = np.flatnonzero(np.isnan(ranges).any(axis=1)), len(EDGES) - 1

    def contribute(rows: slice) -> Floats:
        block = values[rows, unknown, None]
        in_bin = (EDGES[:-1] < block) & (block <= EDGES[1:])
        return np.asarray(in_bin.reshape(len(block), len(unknown) * n_bins) / np.sqrt(len(unknown)))

    histograms = yield from allowance.sum_rows(len(values), contribute)
    for column, histogram in zip(unknown, histograms.reshape(-1, n_bins), strict=True):
        occupied = np.flatnonzero(histogram > BIN_THRESHOLD * allowance.deviation)
        if not occupied.size:
            name = task.columns[column].name if column < len(task.columns) else task.target.name
            raise StepFailed(
                f"too few rows to estimate the range of {name} privately, and the budget for that is spent; "
                "declare its range or raise epsilon"
            )
        low, high = EDGES[occupied[0]], EDGES[occupied[-1] + 1]
        # A column of mostly zeros is probably an indicator whose ones were hidden by the noise.
        ranges[column] = (0.0, 1.0) if -low == high == _POWERS[0] else (low, high)
    return ranges


def estimate_scales(
    values: Floats, ranges: Floats, allowance: Allowance
) -> Algorithm[ColumnScales]:
    """Estimate the row count and each column's mean and spread over all devices with differential
    privacy, clipping values to `ranges`.

    Raises StepFailed if there are too few rows to stand out from the noise.
    """
    d, each = len(ranges), allowance.take(MEANS_FRACTION)
    middle, half = ranges.mean(axis=1), np.ptp(ranges, axis=1) / 2
    unit = np.clip((values - middle) / half, -1.0, 1.0)

    # Each column contributes its value or its missing-value flag, so at most 1. The row count gets
    # a fifth of the squared norm.
    norm, one = np.sqrt(1.25 * d), np.full(len(unit), np.sqrt(d) / 2)
    total = yield from each.sum_rows(
        len(unit),
        lambda rows: np.c_[one[rows], np.nan_to_num(unit[rows]), np.isnan(unit[rows])] / norm,
    )
    if total[0] < 3 * each.deviation:
        raise StepFailed(
            "the devices have too few rows for this epsilon; add rows or raise epsilon"
        )
    count, missing = float(total[0] * np.sqrt(5.0)), total[d + 1 :]
    present = np.maximum(
        count - norm * np.where(missing > 3 * each.deviation, missing, 0.0), count / 10
    )
    mean = np.clip(norm * total[1 : d + 1] / present, -1.0, 1.0)

    spread = (
        yield from _sum_deviations(np.nan_to_num(unit - mean), allowance.take(1 - MEANS_FRACTION))
    ) / count
    # An indicator is far from normal, and its standard deviation follows from its mean absolute
    # deviation.
    spread = np.where(
        (ranges == (0.0, 1.0)).all(axis=1), np.maximum(spread, np.sqrt(0.8 * spread)), spread
    )
    return ColumnScales(count, middle + half * mean, half * spread)


def _sum_deviations(centered: Floats, allowance: Allowance) -> Algorithm[Floats]:
    """Return a differentially private estimate of each column's standard deviation, multiplied by
    the total row count.

    The noisier the estimates are, the more they are shrunk towards their average.
    """
    # The mean absolute deviation needs far less budget than the variance. It is 0.8 standard
    # deviations for normal data.
    root = np.sqrt(centered.shape[1])
    norm = 0.75 * root
    total = (
        yield from allowance.sum_rows(len(centered), lambda rows: np.abs(centered[rows]) / norm)
    ) / 0.8
    smoothed = np.maximum(total, 0.0) + SPREAD_SMOOTHING * allowance.deviation
    # Restore the average, which is less noisy. Otherwise standardized rows would fall short of the
    # clipping norm and waste budget.
    average = max(total.mean(), 0.0) + 2 * allowance.deviation / root
    return np.asarray(norm * smoothed * average / smoothed.mean())
