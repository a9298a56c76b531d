"""Detection of a few values that lie far from all others in a column, such as a typing error or an
unset register.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Final

import numpy as np

from ...learning.missing_value_codes import LOOSE_PROBE
from ...learning.stats.sufficient_statistics import Floats

MAX_OUTLIERS: Final = 3
"""Maximum number of distinct outliers at each end. More are a heavy tail or a second population."""

N_TRACKED: Final = 12
"""Number of distinct values kept at each end, which leaves room for missing-value codes beyond the
outliers.
"""

MIN_DISTINCT: Final = 12
"""Number of distinct values below which a column's range is too uncertain to judge them."""

OUTLIER_DISTANCE: Final = 5.0
"""Distance of an outlier from the other values, as a multiple of their range."""

MIN_SCALE_VALUES: Final = 3
MIN_SCALE_ROWS: Final = 30
MAX_RARE_ROWS: Final = 2
SCALE_OUTLIER_DISTANCE: Final = 10.0
"""Limits for columns with few distinct values. Small counts have long tails, so the distance is
larger.
"""

BUFFER_SIZE: Final = 4096
SAMPLE_SIZE: Final = 256


class ExtremeValues:
    """The smallest and the largest distinct values of a column."""

    def __init__(self) -> None:
        self._values: list[float] = []
        self._inner_low = math.inf
        self._inner_high = -math.inf
        """Values between these bounds are known not to be extreme."""

    def add(self, value: float) -> None:
        if not self._inner_low <= value <= self._inner_high:
            self._values.append(value)
            if len(self._values) > BUFFER_SIZE:
                self.add_array(np.empty(0))

    def add_array(self, values: Floats) -> None:
        """Add an array of finite values."""
        candidates = values[(values < self._inner_low) | (values > self._inner_high)]
        self._values = np.unique(np.concatenate([self._values, candidates])).tolist()
        if len(self._values) > 2 * N_TRACKED:
            del self._values[N_TRACKED:-N_TRACKED]
            self._inner_low = self._values[N_TRACKED - 1]
            self._inner_high = self._values[N_TRACKED]

    def merge(self, other: ExtremeValues, scale: float) -> ExtremeValues:
        """Return the extremes of both sets of values, with those of `other` multiplied by
        `scale`.
        """
        merged = ExtremeValues()
        merged.add_array(
            np.concatenate([self._values, np.round(scale * np.array(other._values), 3)])
        )
        return merged

    def find_outliers(self, ignored: Collection[float]) -> list[float]:
        """Return the gross outliers in ascending order, disregarding the `ignored` values."""
        values = sorted(set(self._values).difference(ignored))
        if len(values) < MIN_DISTINCT:
            return []
        n_high = _count_high_outliers(values)
        n_low = _count_high_outliers([-value for value in reversed(values)])
        if values[0] == LOOSE_PROBE and values[1] - values[0] > values[-1] - values[1]:
            n_low = max(n_low, 1)
        return values[:n_low] + values[len(values) - n_high :]


def find_scale_outliers(counts: Mapping[float, int]) -> list[float]:
    """Return the gross outliers of a column with few distinct values, such as a rating. `counts`
    holds the rows of each value.

    The range of so few values says little, so an outlier must also be rare.
    """
    common = [value for value, count in counts.items() if count > MAX_RARE_ROWS]
    if (
        not MIN_SCALE_VALUES <= len(common) <= len(counts) < MIN_DISTINCT
        or sum(counts.values()) < MIN_SCALE_ROWS
    ):
        return []
    low = min(common)
    high = max(common)
    distances = {value: max(value - high, low - value) for value in counts}
    outliers = [
        value
        for value, distance in distances.items()
        if distance > SCALE_OUTLIER_DISTANCE * (high - low)
    ]
    return sorted(outliers) if len(outliers) <= MAX_OUTLIERS else []


def find_column_outliers(values: Floats) -> list[float]:
    """Return the gross outliers among a column's values, which may be missing, in ascending
    order.
    """
    values = values[np.isfinite(values)]
    if len(values) < MIN_DISTINCT:
        return []
    # A sample rules out most columns without sorting them.
    low, high = np.quantile(values[:: max(len(values) // SAMPLE_SIZE, 1)], [0.25, 0.75])
    if max(values.max() - high, low - values.min()) <= OUTLIER_DISTANCE * (high - low):
        return []
    distinct, counts = np.unique(values, return_counts=True)
    if len(distinct) < MIN_DISTINCT:
        return find_scale_outliers(dict(zip(distinct.tolist(), counts.tolist(), strict=True)))
    extremes = ExtremeValues()
    extremes.add_array(distinct)
    return extremes.find_outliers(())


def _count_high_outliers(values: Sequence[float]) -> int:
    """Count the largest of the sorted distinct values that lie beyond a wide gap."""
    low = values[MAX_OUTLIERS]  # The lowest values may be outliers themselves.
    for count in range(MAX_OUTLIERS, 0, -1):
        high = values[-count - 1]
        if values[-count] - high > OUTLIER_DISTANCE * (high - low):
            return count
    return 0
