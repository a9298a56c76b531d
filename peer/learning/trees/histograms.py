"""Construction of local gradient histograms for boosted trees, and the search for the best splits
in the aggregated histograms.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tree_settings import SPLITS_PER_LEVEL, TreeSettings

from ..learners.layers import expand_seed
from .binning import BinnedRows, Ints
from .forest import NO_THRESHOLD
from .gradient_packing import Packing

CATEGORY_SMOOTHING: Final = 10.0
"""Added to a category's Hessian when categories are ordered, so that rare ones stay near the
middle.
"""

MIN_FEATURES: Final = 3
FULL_FEATURES: Final = 5
"""The default sample has at least three features, and the bins of at most five continuous ones per
30 features.

The upper limit keeps a device's traffic under 20 MB when all columns are continuous.
"""


class Candidate(NamedTuple):
    """The best split found for one tree node.

    `goes_right` marks the feature bins sent to the right child, and `sums` holds the gradient
    sums, the Hessian sums and the row counts of the two children.
    """

    node: int
    feature: int
    threshold: float
    is_missing_right: bool
    gain: float
    goes_right: NDArray[np.bool_]
    sums: tuple[list[float], list[float], list[int]]


def draw_uniform(label: str, count: int) -> NDArray[np.float64]:
    """Return `count` pseudorandom numbers in [0, 1), seeded by `label` and identical on all devices
    and NumPy versions.
    """
    return expand_seed(b"chinwag trees\0" + label.encode(), count)


def sample_features(sizes: Ints, settings: TreeSettings, label: str) -> Ints:
    """Randomly choose the features that one tree level may split on, and return their indices.

    The draw is seeded, so all devices choose the same ones.
    """
    usable = np.flatnonzero(sizes > 1)
    order = usable[draw_uniform(f"{settings.seed}/{label}", len(usable)).argsort(kind="stable")]
    if settings.column_fraction is not None:
        return np.sort(order[: math.ceil(settings.column_fraction * len(order))])
    max_bins = (settings.bins + 1) * FULL_FEATURES * max(len(order), 30) // 30
    affordable = int((sizes[order].cumsum() <= max_bins).sum())
    return np.sort(order[: max(min(math.ceil(len(order) / 4), affordable), MIN_FEATURES)])


class HistogramLayout:
    """Builds the gradient histograms of a set of features, and searches them for the best tree
    splits.

    Each tree node has one flat histogram in which the bins of all these features are concatenated.
    """

    def __init__(self, binned: BinnedRows, features: Ints) -> None:
        sizes = binned.sizes[features]
        ends = sizes.cumsum()
        self._binned, self._features, self._starts = binned, features, ends - sizes
        self._feature = features.repeat(sizes)
        self._first = self._starts.repeat(sizes)
        self._last = (ends - 1).repeat(sizes)

    def build(self, words: Ints, nodes: Sequence[Ints]) -> Ints:
        """Sum the local rows' gradient statistics by tree node and feature bin, returning an array
        of shape (len(words), nodes, bins).

        `words` holds each row's bit-packed gradient, Hessian and count, and `nodes` lists the row
        indices in each node.
        """
        rows, cells = np.concatenate(nodes), len(self._feature)
        offsets = np.arange(0, len(nodes) * cells, cells).repeat([len(node) for node in nodes])
        histograms = np.zeros((len(words), len(nodes) * cells), np.int64)
        pairs = list(zip(histograms, words.take(rows, axis=1), strict=True))
        for feature, start in zip(self._features.tolist(), self._starts.tolist(), strict=True):
            indices = offsets + self._binned.codes[feature].take(rows)
            for histogram, values in pairs:
                np.add.at(histogram[start:], indices, values)
        return histograms.reshape(len(words), len(nodes), cells)

    def find_splits(
        self, totals: Ints, packing: Packing, min_leaf: int, penalty: float
    ) -> Iterator[Candidate]:
        """Yield the best split of each tree node by decreasing gain, given the gradient histograms
        `totals` of all devices.

        At most SPLITS_PER_LEVEL splits are yielded.
        """
        cells = len(self._feature)
        order, totals = self._sort_categories(totals, packing)
        running = totals.cumsum(axis=2)  # This may wrap around, but the differences are exact.
        left = running - (running - totals).take(self._first, axis=2)
        parent = running.take(self._last[:1], axis=2)
        # Try the cuts of features with missing values a second time, with those values on the left.
        repeated = np.flatnonzero(
            self._binned.has_missing[self._feature] & (np.arange(cells) != self._last)
        )
        if len(repeated):
            left = np.concatenate(
                [left, left[..., repeated] + totals[..., self._last[repeated]]], axis=2
            )
        (left_g, left_h, left_n), (g, h, n) = packing.unpack(left), packing.unpack(parent)
        gains = (
            np.square(left_g) / (left_h + penalty)
            + np.square(g - left_g) / (h - left_h + penalty)
            - np.square(g) / (h + penalty)
        )
        gains[np.minimum(left_n, n - left_n) < min_leaf] = 0.0
        best, top = gains.argmax(axis=1).tolist(), gains.max(axis=1)
        chosen = left[:, np.arange(len(best)), best][..., None]
        children = np.concatenate([chosen, parent - chosen], axis=2)
        child_g, child_h, child_n = (array.tolist() for array in packing.unpack(children))
        for node in (
            (-top)
            .argsort(kind="stable")[: min(SPLITS_PER_LEVEL, np.count_nonzero(top > 0.0))]
            .tolist()
        ):
            choice = best[node]
            cut = choice if choice < cells else int(repeated[choice - cells])
            feature, first = int(self._feature[cut]), int(self._first[cut])
            goes_right = np.ones(self._binned.sizes[feature], np.bool_)
            thresholds = self._binned.thresholds[feature]
            goes_right[order[node, first : cut + 1] - first] = False
            # Without evidence, missing values follow the majority.
            is_missing_right = child_n[node][0] < child_n[node][1]
            if self._binned.has_missing[feature]:
                goes_right[-1] = is_missing_right = choice < cells
            threshold = (
                float(thresholds[cut - first]) if cut - first < len(thresholds) else NO_THRESHOLD
            )
            sums = child_g[node], child_h[node], child_n[node]
            yield Candidate(
                node, feature, threshold, is_missing_right, float(top[node]), goes_right, sums
            )

    def _sort_categories(self, totals: Ints, packing: Packing) -> tuple[Ints, Ints]:
        """Sort each node's categorical histogram bins by gradient / Hessian, so that they can be
        searched for a split like numeric bins.

        Return the permutation and the reordered histograms.
        """
        order = np.arange(len(self._feature))[None].repeat(totals.shape[1], axis=0)
        cells = np.flatnonzero(self._binned.is_categorical[self._feature])
        if not len(cells):
            return order, totals
        g, h, _ = packing.unpack(totals.take(cells, axis=2))
        order[:, cells] = cells[
            np.lexsort((g / (h + CATEGORY_SMOOTHING), self._feature[order[:, cells]]))
        ]
        return order, totals[:, np.arange(len(order))[:, None], order]
