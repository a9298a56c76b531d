"""Local encoding of columns as features in [0, 1]. Ranges and category names never leave the
device.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from protocol.vertical import MAX_FEATURES

from ..learning.stats.sufficient_statistics import Floats

Columns = Mapping[str, NDArray[Any]]

SPLINE_SEGMENTS: Final = 4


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

    def encode(self, columns: Columns) -> Floats:
        values = np.nan_to_num(columns[self.column], nan=self.median)
        return np.asarray(np.clip((values - self.low) / (self.high - self.low), 0.0, 1.0))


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
