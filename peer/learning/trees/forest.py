"""Storage of a tree ensemble as an array with one row per split, and vectorized prediction from
that array.

A row describes one split. Its `slot` is -1 for a root, and otherwise 2 * (row of the parent
split) + (0 for left, 1 for right). A parent precedes its children, so every prefix of the table is
a forest. The values are those of the two children as leaves. A number goes right if it exceeds the
threshold. A category goes right if its bit is set in the 32-bit words that end the row.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.cards.task_fields import MAX_DEPTH

from ..stats.sufficient_statistics import Floats
from .features import Feature

ROOT: Final = -1

NO_THRESHOLD: Final = 1e100
"""A threshold above every valid value, for a split that separates only the missing ones."""

BLOCK_CELLS: Final = 2**15
"""Rows times trees that prediction handles at a time, so that its arrays stay in the CPU cache."""


class Split(NamedTuple):
    """One decision tree split: its place in the tree, its condition, and its children's values and
    row counts.

    `right_codes` is a bit set of the categories that go right.
    """

    slot: int
    output: int
    feature: int
    threshold: float
    is_missing_right: bool
    gain: float
    left_value: float
    right_value: float
    left_rows: int
    right_rows: int
    right_codes: int


(
    SLOT,
    OUTPUT,
    FEATURE,
    THRESHOLD,
    MISSING_RIGHT,
    GAIN,
    LEFT_VALUE,
    RIGHT_VALUE,
    LEFT_ROWS,
    RIGHT_ROWS,
    CODES,
) = range(len(Split._fields))


def count_fields(features: Sequence[Feature]) -> int:
    """Return the number of values needed to store one tree split, including the bit set for the
    largest categorical feature.
    """
    return CODES + -(-max(feature.n_codes for feature in features) // 32)


def pack_codes(is_set: NDArray[np.bool_]) -> int:
    """Pack a boolean mask over categories into an integer in which bit k stands for category k."""
    return int.from_bytes(np.packbits(is_set, bitorder="little").tobytes(), "little")


def build_table(splits: Iterable[Split], features: Sequence[Feature]) -> Floats:
    """Serialize decision tree splits as a float64 array with one row per split."""
    width = count_fields(features)
    rows = [
        (*split[:CODES], *(split.right_codes >> 32 * k & 0xFFFFFFFF for k in range(width - CODES)))
        for split in splits
    ]
    return np.array(rows, dtype=np.float64).reshape(-1, width)


def concatenate_tables(first: Floats, second: Floats) -> Floats:
    """Concatenate the split arrays of two tree ensembles into one ensemble whose raw score is the
    sum of theirs.
    """
    table = np.concatenate([first, second])
    table[len(first) :, SLOT] += np.where(second[:, SLOT] == ROOT, 0, 2 * len(first))
    return table


def route_to_larger_child(table: Floats, feature: int, code: int) -> None:
    """Change the splits on a categorical feature in place, so that the category `code` follows the
    majority of the training rows.
    """
    rows = np.flatnonzero(table[:, FEATURE] == feature)
    column = CODES + code // 32
    bit = 1 << code % 32
    words = table[rows, column].astype(np.int64)
    table[rows, column] = np.where(
        table[rows, RIGHT_ROWS] > table[rows, LEFT_ROWS], words | bit, words & ~bit
    )


def check_table(table: Floats, features: Sequence[Feature], outputs: int) -> int:
    """Validate an array of decision tree splits and return the depth of its deepest tree. Raises
    ValueError if it is malformed.
    """
    if table.ndim != 2 or table.shape[1] != count_fields(features):
        raise ValueError("the table of splits has the wrong shape")
    ranges: list[tuple[Any, int, Any]] = [
        (SLOT, ROOT, 2 * np.arange(len(table))),
        (OUTPUT, 0, outputs),
        (FEATURE, 0, len(features)),
        ([LEFT_ROWS, RIGHT_ROWS], 1, 2**40),
        (slice(CODES, None), 0, 2**32),
    ]
    if not all(
        ((table[:, k] >= low) & (table[:, k] < end) & (table[:, k] == np.floor(table[:, k]))).all()
        for k, low, end in ranges
    ):
        raise ValueError("a field of a split is out of range")
    slots = table[:, SLOT].astype(np.intp)
    if np.bincount(slots[slots != ROOT]).max(initial=0) > 1:
        raise ValueError("a node is split twice")
    ancestors, depth = slots, 0
    while len(ancestors):
        ancestors, depth = slots[ancestors[ancestors != ROOT] // 2], depth + 1
        if depth > MAX_DEPTH:
            raise ValueError("a tree is too deep")
    return depth


class Forest:
    """A vectorized predictor for a tree ensemble that is stored as an array with one row per split.

    Each leaf is its own child, so all trees can be traversed for the same number of steps. An
    invalid array raises ValueError.
    """

    def __init__(self, table: Floats, features: Sequence[Feature], outputs: int) -> None:
        self._features, self._depth = features, check_table(table, features, outputs)
        nodes = table[:, SLOT].astype(np.int64)
        is_root = nodes == ROOT
        self._roots = nodes[is_root] = 2 * len(table) + np.arange(is_root.sum())
        self._to_outputs = np.eye(outputs)[table[is_root, OUTPUT].astype(np.intp)]
        self._values = table[:, [LEFT_VALUE, RIGHT_VALUE]].ravel()
        size, feature = 2 * len(table) + len(self._roots), table[:, FEATURE].astype(np.int64)
        self._left = np.arange(size)
        self._column = np.zeros(size, np.int64)
        self._threshold = np.full(size, np.inf)
        self._left[nodes], self._threshold[nodes] = 2 * np.arange(len(table)), table[:, THRESHOLD]
        self._column[nodes] = feature + len(features) * (table[:, MISSING_RIGHT] > 0.0)
        # Each categorical split has a row of flags. All other nodes share row 0, which sends
        # nothing right.
        self._is_categorical = np.array([bool(each.categories) for each in features])
        is_subset = self._is_categorical[feature]
        flags = np.unpackbits(
            np.ascontiguousarray(table[is_subset, CODES:], dtype="<u4").view(np.uint8),
            axis=1,
            bitorder="little",
        )
        self._flags = np.concatenate([np.zeros(flags.shape[1], np.int64), flags.ravel()])
        self._flag_start = np.zeros(size, np.int64)
        self._flag_start[nodes[is_subset]] = flags.shape[1] * np.arange(1, len(flags) + 1)
        self._threshold[nodes[is_subset]] = np.inf
        self._parent = np.concatenate([nodes.repeat(2), self._roots])

    def predict(self, X: Floats) -> Floats:
        """Return each row's leaf values summed over all trees, with shape (n, outputs).

        X may be a NumPy array or a proxy array for ONNX export.
        """
        values = self._extract(X)
        block = max(BLOCK_CELLS // max(len(self._roots), 1), 1)
        if type(X) is not np.ndarray or len(X) <= block:
            return self._traverse(values)
        return np.concatenate(
            [self._traverse(values[start : start + block]) for start in range(0, len(X), block)]
        )

    def list_paths(self) -> NDArray[np.int64]:
        """Return each leaf with its ancestors (leaves, depth + 1). The root fills a short path."""
        levels = [np.flatnonzero(self._left == np.arange(len(self._left)))]
        for _ in range(self._depth):
            levels.append(self._parent[levels[-1]])
        return np.column_stack(levels)

    def count_rows(self, X: Floats) -> NDArray[np.int64]:
        """Return the number of the rows X that reach each node."""
        leaves = self._descend(self._extract(X), self._roots, self._depth)
        counts = np.bincount(leaves.ravel(), minlength=len(self._left))
        paths = self.list_paths()
        totals = np.zeros_like(counts)
        is_new = np.diff(paths, prepend=-1) != 0
        np.add.at(totals, paths, is_new * counts[paths[:, :1]])
        return totals

    def choose_children(self, row: Floats) -> NDArray[np.int64]:
        """Return the child to which each node would send a row (d,)."""
        return self._descend(self._extract(row[None]), np.arange(len(self._left)), 1).ravel()

    def _extract(self, X: Floats) -> Floats:
        return np.concatenate([feature.extract(X) for feature in self._features], axis=1)

    def _traverse(self, values: Floats) -> Floats:
        """Return the summed leaf values of all trees, with shape (n, outputs)."""
        if not self._depth:
            zeros = np.where(self._is_categorical, values, 0.0).astype(np.int64)[:, :1] * np.int64(
                0
            )
            return zeros + np.zeros(self._to_outputs.shape[1])
        leaves = self._descend(values, self._roots, self._depth)
        margins: Floats = look_up(self._values, leaves) @ self._to_outputs
        return margins

    def _descend(
        self, values: Floats, starts: NDArray[np.int64], n_levels: int
    ) -> NDArray[np.int64]:
        """Route all rows down from each of the nodes `starts`, and return where they arrive."""
        codes = np.where(self._is_categorical, values, 0.0).astype(np.int64)
        nodes: NDArray[np.int64] = codes[:, :1] * np.int64(0) + starts
        codes = np.concatenate([codes, codes], axis=1)
        values = np.concatenate(
            [np.where(np.isnan(values), end, values) for end in (-np.inf, np.inf)], axis=1
        )
        for _ in range(n_levels):
            columns = look_up(self._column, nodes)
            is_right = (_pick(values, columns) > look_up(self._threshold, nodes)).astype(np.int64)
            if len(self._flags):
                is_right = is_right + look_up(
                    self._flags,
                    look_up(self._flag_start, nodes) + _pick(codes, columns),
                )
            nodes = look_up(self._left, nodes) + is_right
        return nodes


def _pick(rows: NDArray[Any], columns: NDArray[np.int64]) -> Any:
    """Return each row's entries in its `columns`. NumPy's own function is three times slower."""
    if type(rows) is not np.ndarray:
        return np.take_along_axis(rows, columns, axis=1)
    return rows.take(columns + np.arange(0, rows.size, rows.shape[1])[:, None])


def look_up(table: NDArray[Any], indices: Any) -> Any:
    """Look up indices in a constant array, whether they are a NumPy array or a proxy array for ONNX
    export.
    """
    return table.take(indices) if isinstance(indices, np.ndarray) else indices.take_from(table)
