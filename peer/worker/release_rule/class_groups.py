"""The smallest group of rows that a correction exposes through a classifier's sums.

A classifier sums each class separately, so the rows of one class hide none of another. The argument
of `row_blocks.py` therefore applies within each class. Wherever a class is unknown, the bound errs
towards a single row.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ...learning.secagg.table_cell_hashes import Cells, Indices
from .row_blocks import RowBlocks
from .row_changes import Selection, find_altered_rows
from .row_matching import UNKNOWN, RowTable

NO_LABEL: Final = -1
"""The label of a row that no reader of the column has released. Other labels are hashes."""

Labels = NDArray[np.int64]


class ClassGroups:
    """The known rows of a dataset, by their blocks and their classes in one column."""

    def __init__(
        self,
        column: str,
        blocks: RowBlocks,
        tables: Iterable[RowTable],
        releases: Sequence[Selection],
    ) -> None:
        self._column = column
        self._blocks = blocks
        self._labels = np.full(len(blocks), NO_LABEL, dtype=np.int64)
        for table in tables:
            self._labels[table.ids] = self._read_labels(table.cells, table.ids)
        for release in releases:
            self._labels[release.ids] = self._read_labels(release.view.cells, release.ids)

    def count_smallest(self, candidate: Selection, base: Selection | None) -> int:
        """Return a lower bound on the rows that the sum of any class can isolate if `candidate` is
        released after `base`, or 0 if no sum changes.
        """
        labels = self._read_labels(candidate.view.cells, candidate.ids)
        if base is None:
            return _count_rarest(labels)
        new = labels[candidate.ids == UNKNOWN]
        sizes = [_count_rarest(new)]
        for rows in find_altered_rows(candidate, base).values():
            # A mapping can move rows to another class, which changes the sums of both.
            sizes.append(_count_rarest(labels[rows]))
            sizes.append(_count_rarest(self._labels[candidate.ids[rows]]))
        known = candidate.ids[candidate.ids != UNKNOWN]
        added = known[~np.isin(known, base.ids)]
        removed = base.ids[~np.isin(base.ids, known)]
        changed = self._labels[np.concatenate([added, removed])]
        # New rows cannot be cancelled, so they bound their classes already.
        for label in np.setdiff1d(changed, new):
            sizes.append(self._count_isolable(known, label))
        return min(filter(None, sizes), default=0)

    def _count_isolable(self, ids: Indices, label: int) -> int:
        """Return the bound for a class that gains no new rows in a release of the rows `ids`."""
        members = np.flatnonzero(self._labels == label)
        blocks = self._blocks.block_of[members]
        if label == NO_LABEL or self._blocks.first_divisible or (blocks < 0).any():
            return 1
        sizes = np.bincount(blocks)
        inside = np.bincount(blocks[np.isin(members, ids)], minlength=len(sizes))
        smaller_parts = np.minimum(inside, sizes - inside)
        if smaller_parts.any():
            return int(smaller_parts.max())
        # A release that divides no block may complete the isolation of any block.
        if NO_LABEL in self._labels:
            return 1
        return int(sizes[sizes > 0].min())

    def _read_labels(self, cells: Cells, ids: Indices) -> Labels:
        """Return the labels of some rows, from their own cells or else from earlier releases."""
        if self._column in cells.names:
            return np.asarray(cells.columns[self._column], np.int64)
        labels = np.full(len(ids), NO_LABEL, dtype=np.int64)
        is_known = ids != UNKNOWN
        labels[is_known] = self._labels[ids[is_known]]
        return labels


def _count_rarest(labels: Labels) -> int:
    """Return the number of rows in the least frequent class, or 0 if there are no rows."""
    if NO_LABEL in labels:
        return 1
    _, counts = np.unique(labels, return_counts=True)
    return int(min(counts, default=0))
