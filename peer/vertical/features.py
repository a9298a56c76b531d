"""Local encoding of columns as features in [0, 1]. Ranges and category names never leave the
device.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from protocol.vertical import MAX_FEATURES

from ..learning.stats.sufficient_statistics import Floats
from ..tabular.encoding.real_spikes import list_indicators
from ..tabular.encoding.winsorizing import find_largest_ordinary, find_largest_real

Columns = Mapping[str, NDArray[Any]]

SPLINE_SEGMENTS: Final = 4

MAX_DISTINCT_ERRORS: Final = 7
"""Number of different gross values above which they count as real. The column that responds to them
may be another party's, so recurrence is often the only evidence.
"""


class Ramp(Struct, frozen=True, tag=True):
    """A feature that scales a numeric column from [low, high] to [0, 1] and clips it.

    Several over adjacent intervals form a linear spline basis.
    """

    column: str
    low: float
    high: float
    median: float

    @property
    def label(self) -> str:
        return f"{self.column}: {self.low:g} to {self.high:g}"

    def scale(self, columns: Columns) -> Floats:
        """Return the scaled values without clipping them."""
        values = np.nan_to_num(columns[self.column], nan=self.median)
        return np.asarray((values - self.low) / (self.high - self.low))

    def encode(self, columns: Columns) -> Floats:
        return np.clip(self.scale(columns), 0.0, 1.0)


class Indicator(Struct, frozen=True, tag=True):
    """A binary feature that is 1 where a column equals `category` or, if that is None, where a
    numeric column is missing.
    """

    column: str
    category: str | None

    @property
    def label(self) -> str:
        return f"{self.column}: {self.category or 'missing'}"

    def encode(self, columns: Columns) -> Floats:
        values = columns[self.column]
        return np.asarray(
            np.isnan(values) if self.category is None else values == self.category, np.float64
        )


Feature = Ramp | Indicator


def clip_gross_errors(columns: Columns, confirmed: Collection[str]) -> dict[str, Floats]:
    """Return clipped copies of the numeric columns that have gross errors and are not `confirmed`.

    Features that are chosen on these copies clip the errors in training.
    """
    numeric = {name: values for name, values in columns.items() if values.dtype != object}
    labels = [values for values in columns.values() if values.dtype == object]
    clipped = {}
    for name, values in numeric.items():
        is_spike = np.abs(values) > find_largest_ordinary(values)
        n_distinct = len(np.unique(values[is_spike]))
        if name in confirmed or not 0 < n_distinct <= MAX_DISTINCT_ERRORS:
            continue
        others = [other for other in numeric.values() if other is not values]
        others += [each for column in labels for each in list_indicators(column, is_spike)]
        ordinary = values[np.abs(values) <= find_largest_real(values, others)]
        if len(ordinary) < np.count_nonzero(~np.isnan(values)):
            clipped[name] = np.clip(values, ordinary.min(), ordinary.max())
    return clipped


def propose_features(columns: Columns, names: Iterable[str], splines: bool) -> list[Feature]:
    """Return candidate features for the named columns: indicators for categories, and scaled values
    or splines for numbers.

    Privacy checks may remove some later. The most frequent category has no indicator, so a category
    whose indicator is removed merges with it. A separate "other" category would be a small group
    that the remaining indicators expose as their complement.
    """
    features: list[Feature] = []
    for name in names:
        values = columns[name]
        if values.dtype == object:
            features += [
                Indicator(name, category)
                for category, _ in Counter(values).most_common(MAX_FEATURES + 2)[1:]
            ]
        elif len(present := values[~np.isnan(values)]):
            probabilities = np.linspace(0, 1, SPLINE_SEGMENTS + 1 if splines else 2)
            knots = np.unique(np.quantile(present, probabilities, method="nearest"))
            median = float(np.quantile(present, 0.5, method="nearest"))
            features += [Ramp(name, low, high, median) for low, high in pairwise(knots.tolist())]
            if len(present) < len(values):
                features.append(Indicator(name, None))
    return features


def encode_features(features: Sequence[Feature], columns: Columns, rows: int) -> Floats:
    """Apply each feature encoder to the raw table columns, and return the feature matrix of shape
    (rows, len(features)).
    """
    matrix = np.empty((rows, len(features)))
    for index, feature in enumerate(features):
        matrix[:, index] = feature.encode(columns)
    return matrix


def extrapolate_features(
    features: Sequence[Feature], spans: Mapping[str, Ramp], columns: Columns, rows: int
) -> Floats:
    """Encode rows to predict like `encode_features`, but continue each numeric column's effect
    beyond its training range, which `spans` holds.

    A spline continues with its mean slope, because an outer segment may be arbitrarily short.
    """
    matrix = encode_features(features, columns, rows)
    for index, feature in enumerate(features):
        if isinstance(feature, Ramp):
            scaled = spans[feature.column].scale(columns)
            matrix[:, index] += scaled - np.clip(scaled, 0.0, 1.0)
    return matrix
