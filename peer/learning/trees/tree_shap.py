"""The exact Shapley values of boosted trees (Lundberg and others 2020), as LightGBM defines them.

A split on an absent feature sends a row both ways, in the shares in which it divides the reference
rows. Each leaf's term is a polynomial in the probability that a feature is present, whose integral
gives the Shapley weights (Owen 1972).
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from ..stats.sufficient_statistics import Floats
from .features import Feature
from .forest import FEATURE, LEFT_VALUE, OUTPUT, RIGHT_VALUE, Forest


class TreeShap:
    """Explains the trees in `table`, relative to their mean output for the rows `reference`."""

    def __init__(
        self, table: Floats, features: Sequence[Feature], n_outputs: int, reference: Floats
    ) -> None:
        self._forest = Forest(table, features, n_outputs)
        self._n_features = len(features)
        # A path lists the nodes from a leaf upwards, and is padded with its root.
        self._paths = self._forest.list_paths()
        leaves = self._paths[:, 0]
        self._values = table[:, [LEFT_VALUE, RIGHT_VALUE]].ravel()[leaves]
        self._outputs = table[leaves // 2, OUTPUT].astype(np.intp)
        splits = np.minimum(self._paths[:, :-1] // 2, len(table) - 1)
        self._features = table[splits, FEATURE].astype(np.intp)
        counts = self._forest.count_rows(reference)[self._paths]
        shares = np.where(counts[:, 1:] > 0, counts[:, :-1] / np.maximum(counts[:, 1:], 1), 0.5)
        self._absent = self._merge_splits(shares)

    def explain(self, row: Floats, weights: Floats) -> Floats:
        """Return each feature's contribution to the sum of the outputs with these `weights`."""
        children = self._forest.choose_children(row)[self._paths[:, 1:]]
        is_padding = self._paths[:, :-1] == self._paths[:, 1:]
        present = self._merge_splits((children == self._paths[:, :-1]) | is_padding)
        points, widths = np.polynomial.legendre.leggauss(self._paths.shape[1] // 2 + 1)
        factors = self._absent + (present - self._absent) * (points[:, None, None] + 1.0) / 2.0
        others = factors.prod(axis=2, keepdims=True) / np.where(factors, factors, 1.0)
        effects = (present - self._absent) * np.tensordot(widths / 2.0, others, axes=1)
        effects *= (self._values * weights[self._outputs])[:, None]
        return np.bincount(self._features.ravel(), effects.ravel(), self._n_features)

    def _merge_splits(self, factors: Floats) -> Floats:
        """Multiply a path's factors of one feature into the first of them, leaving ones behind."""
        is_same = self._features[:, :, None] == self._features[:, None, :]
        is_first = is_same.argmax(axis=2) == np.arange(factors.shape[1])
        return np.where(is_first, np.where(is_same, factors[:, None], 1.0).prod(axis=2), 1.0)
