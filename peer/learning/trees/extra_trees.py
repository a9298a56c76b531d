"""Extremely randomized regression trees (Geurts, Ernst and Wehenkel 2006) with several outputs.

Each node draws one random threshold per feature, and keeps the best. That needs no sorting, so
NumPy can split all nodes of several trees at once, one level at a time. Importing scikit-learn
would cost the trainer more time and memory than the whole fit.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from ..stats.sufficient_statistics import Floats
from .forest import BLOCK_CELLS, NO_THRESHOLD, look_up

Indices = NDArray[np.int64]

MAX_DEPTH: Final = 24
"""Depth at which growth stops. A prediction takes one step per level for every tree."""

MAX_FEATURES: Final = 24
MAX_OUTPUTS: Final = 4
"""Numbers of features and outputs that one level examines, which bound its cost. More features are
sampled, and more outputs are projected at random (Joly, Geurts and Wehenkel 2014).
"""


@dataclass(frozen=True, eq=False)
class ExtraTrees:
    """Trees as arrays over their nodes. A prediction is the sum of one leaf of each tree.

    A row moves to the node `left`, or to the next one if its `feature` exceeds the `threshold`. A
    leaf is its own left child. `values` (outputs, leaves) follows the order of the nodes.
    """

    roots: Indices
    left: Indices
    feature: Indices
    threshold: Floats
    values: Floats

    def arrays(self) -> dict[str, Floats]:
        nodes = np.stack([self.left, self.feature, self.threshold])
        roots = self.roots.astype(np.float64)
        return {"tree_roots": roots, "tree_nodes": nodes, "tree_values": self.values}

    @classmethod
    def from_arrays(cls, arrays: Mapping[str, Floats], n_features: int) -> ExtraTrees:
        """Restore trees from a model file. Raises KeyError or ValueError if it is malformed."""
        left, feature, threshold = arrays["tree_nodes"]
        roots, left, feature = (a.astype(np.int64) for a in (arrays["tree_roots"], left, feature))
        values = arrays["tree_values"]
        is_leaf = left == np.arange(len(left))
        has_children = (left > np.arange(len(left))) & (left + 1 < len(left))
        is_valid = np.where(is_leaf, threshold == NO_THRESHOLD, has_children)
        is_valid &= (feature >= 0) & (feature < n_features)
        if not is_valid.all() or values.shape[1] != is_leaf.sum():
            raise ValueError("the trees are malformed")
        return cls(roots, left, feature, threshold, values)

    @cached_property
    def _leaf_numbers(self) -> Indices:
        return np.cumsum(self.left == np.arange(len(self.left)), dtype=np.int64) - 1

    def predict(self, X: Any) -> Floats:
        """Return the sums (n, outputs) for rows without missing values, or for an ONNX proxy."""
        size = max(BLOCK_CELLS // len(self.roots), 1)
        if type(X) is np.ndarray and len(X) > size:
            return np.concatenate([self.predict(X[k : k + size]) for k in range(0, len(X), size)])
        nodes = (X[:, :1] * 0.0).astype(np.int64) + self.roots
        for _ in range(MAX_DEPTH):
            values = _select_columns(X, look_up(self.feature, nodes))
            is_right = values > look_up(self.threshold, nodes)
            nodes = look_up(self.left, nodes) + is_right.astype(np.int64)
        leaves = look_up(self._leaf_numbers, nodes)
        sums = [look_up(output, leaves).sum(axis=1, keepdims=True) for output in self.values]
        return np.concatenate(sums, axis=1)


def _select_columns(X: Any, columns: Any) -> Any:
    """Return each row's values in its own `columns`. Flat indices are faster, but not traceable."""
    if type(X) is np.ndarray:
        return X.take(columns + X.shape[1] * np.arange(len(X))[:, None])
    return np.take_along_axis(X, columns, axis=1)


def combine_trees(parts: Sequence[ExtraTrees], weights: Floats) -> ExtraTrees:
    """Return the trees that predict the weighted sum of `parts`."""
    parts = [part for part, weight in zip(parts, weights, strict=True) if weight]
    weights = weights[weights != 0.0]
    starts = np.cumsum([0, *(len(part.left) for part in parts)])
    return ExtraTrees(
        np.concatenate([part.roots + starts[k] for k, part in enumerate(parts)]),
        np.concatenate([part.left + starts[k] for k, part in enumerate(parts)]),
        np.concatenate([part.feature for part in parts]),
        np.concatenate([part.threshold for part in parts]),
        np.hstack([weights[k] * part.values for k, part in enumerate(parts)]),
    )


def grow_trees(
    X: Floats,
    Y: Floats,
    n_trees: int,
    min_split_rows: int,
    random: np.random.Generator,
    weights: Floats | None = None,
    inclusion: Floats | None = None,
) -> ExtraTrees:
    """Fit `n_trees` trees whose sum predicts `Y` (n, outputs) from `X` (n, d).

    A node with fewer than `min_split_rows` rows becomes a leaf. The positive `weights` (n,) of the
    rows count in the choice of splits and in the means of the leaves. With the probabilities
    `inclusion` (n,), each tree learns from a sample of its own.
    """
    weights = np.ones(len(X)) if weights is None else weights / weights.mean()
    weighted = Y * weights[:, None]
    origin = X.min(axis=0)
    extent = np.ptp(X, axis=0)
    # Single precision halves the work, and suffices for values between 0 and 1.
    columns = np.ascontiguousarray(((X - origin) / np.where(extent, extent, 1.0)).T, np.float32)
    varying = np.flatnonzero(extent) if extent.any() else np.arange(1)
    standardized = ((Y - Y.mean(axis=0)) / (Y.std() or 1.0)).T * weights

    # The rows of each node of the current level are adjacent in `rows`.
    is_included = np.ones((n_trees, len(X)), np.bool_)
    if inclusion is not None:
        is_included = random.random(is_included.shape) < inclusion / inclusion.max()
    rows = np.nonzero(is_included)[1]
    sizes = is_included.sum(axis=1)
    n_nodes = 0
    levels: list[tuple[Indices, Indices, Floats, Floats]] = []
    while len(sizes):
        sampled = random.permutation(varying)[:MAX_FEATURES]
        outputs = standardized
        if len(outputs) > MAX_OUTPUTS:
            outputs = random.normal(size=(MAX_OUTPUTS, len(outputs))) @ outputs
        is_split = (sizes >= min_split_rows) & (len(levels) < MAX_DEPTH)
        large = np.flatnonzero(is_split)
        examined = rows[is_split.repeat(sizes)]
        values = columns[sampled].take(examined, axis=1)
        targets = outputs.astype(np.float32).take(examined, axis=1)
        best = np.zeros(len(sizes), np.int64)
        cuts = np.zeros(len(sizes))
        best[large], cuts[large], is_split[large] = _choose_splits(
            values, targets, weights[examined].astype(np.float32), sizes[large], random
        )

        feature = sampled[best]
        threshold = np.where(is_split, origin[feature] + cuts * extent[feature], NO_THRESHOLD)
        child = 2 * np.cumsum(is_split) - 2
        left = n_nodes + np.where(is_split, len(sizes) + child, np.arange(len(sizes)))
        goes_on = is_split.repeat(sizes)
        leaf_sizes = sizes[~is_split]
        leaf_starts = np.cumsum(leaf_sizes) - leaf_sizes
        sums = np.add.reduceat(weighted[rows[~goes_on]], leaf_starts)
        leaf_weights = np.add.reduceat(weights[rows[~goes_on]], leaf_starts)
        levels.append((left, feature, threshold, sums.T / leaf_weights / n_trees))
        n_nodes += len(sizes)

        is_right = columns.take((feature * len(X)).repeat(sizes) + rows) > cuts.repeat(sizes)
        nodes = (child.repeat(sizes) + is_right)[goes_on]
        # NumPy sorts small integers by radix.
        order = nodes.astype(np.min_scalar_type(2 * len(sizes))).argsort(kind="stable")
        rows = rows[goes_on][order]
        sizes = np.bincount(nodes)
    return ExtraTrees(np.arange(n_trees), *map(np.hstack, zip(*levels, strict=True)))


def _choose_splits(
    values: NDArray[np.float32],
    targets: NDArray[np.float32],
    weights: NDArray[np.float32],
    sizes: Indices,
    random: np.random.Generator,
) -> tuple[Indices, NDArray[np.float32], NDArray[np.bool_]]:
    """Return each node's best feature, its threshold, and whether it lowers the squared error.

    `values` (features, n), `targets` (outputs, n) and `weights` (n,) hold the `sizes` rows of each
    node in turn. The targets are multiplied by their weights.
    """
    starts = np.cumsum(sizes) - sizes
    low = np.minimum.reduceat(values, starts, axis=1)
    high = np.maximum.reduceat(values, starts, axis=1)
    cuts = low + (high - low) * random.random(low.shape, np.float32)
    is_right = (values > cuts.repeat(sizes, axis=1)).astype(np.float32)
    totals = np.add.reduceat(weights, starts).astype(np.float64)
    share = np.add.reduceat(is_right * weights, starts, axis=1) / totals
    gains = np.zeros(low.shape)
    for target in targets:
        right_sums = np.add.reduceat(is_right * target, starts, axis=1)
        gains += (right_sums - share * np.add.reduceat(target, starts)) ** 2
    gains /= np.where((share > 0.0) & (share < 1.0), totals * share * (1.0 - share), np.inf)
    best = gains.argmax(axis=0)
    nodes = np.arange(len(sizes))
    return np.asarray(best), cuts[best, nodes], gains[best, nodes] > 1e-9 * totals
