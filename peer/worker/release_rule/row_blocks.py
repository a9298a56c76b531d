"""The partition of a dataset's released rows into blocks, which decides whether a new selection of
rows is safe to release.

Rows that have always been released together form a *block*. They have the same coefficient in every
linear combination of the earlier releases. Add a new release to such a combination. Its new rows
cannot be cancelled, and of each block that it divides, only one part can. So the new rows and the
smaller parts are *hidden*: no combination that ends with this release isolates fewer rows.

Rows whose exposure the owner has approved form *approved* blocks. They make no snapshot fresh, but
they stay protected as a group: if they were public, deleting one of them later could reveal it. The
count of hidden rows also gives the smallest group that a correction exposes, so no record of all
earlier totals is needed. Every operation is linear in the rows that it is given.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ...learning.secagg.table_cell_hashes import Indices

SET_ASIDE: Final = -2
"""The block number of a row that a task with several targets has summed apart. It stays protected,
but it hides no other row.

Every negative number is treated alike. Versions up to 0.8 stored -1 for the rows of approved
corrections, without their groups.
"""


@dataclass(slots=True)
class Cover:
    """The rows that made a snapshot fresh. They hide the other members of its version for as long
    as enough of them stay unexposed.
    """

    size: int
    hidden: int


@dataclass(slots=True, eq=False)
class RowBlocks:
    """The block of each known row, by row id.

    `sizes` holds the number of rows in each block, and `covers_of` the indices of the `covers` that
    contain it. Rows with an id below `first_divisible` come from an incomplete record, so their
    blocks may be coarser than the truth and dividing them proves nothing. `approved` maps each
    approved block to the smallest group of rows that its owner has agreed to expose.
    """

    block_of: NDArray[np.int32] = field(default_factory=lambda: np.empty(0, np.int32))
    sizes: list[int] = field(default_factory=list)
    covers_of: list[tuple[int, ...]] = field(default_factory=list)
    covers: list[Cover] = field(default_factory=list)
    first_divisible: int = 0
    approved: dict[int, int] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.block_of)

    def count_hiding(self, ids: Indices) -> int:
        """Return how many of the rows `ids` can hide others, which approved rows cannot."""
        counts = self._count_by_block(ids)
        return sum(count for block, count in counts.items() if block not in self.approved)

    def find_approved_group(self, ids: Indices) -> int | None:
        """Return the smallest group that the approvals of all the rows `ids` allow to be exposed,
        or None if some of the rows have no approval.
        """
        if not np.isin(self.block_of[ids], list(self.approved)).all():
            return None
        return max((self.approved[block] for block in self.list_blocks(ids)), default=0)

    def count_smallest_block(self) -> int:
        """Return the size of the smallest block, or 1 if the block of any row is uncertain."""
        if self.first_divisible or (self.block_of < 0).any():
            return 1
        return min(filter(None, self.sizes), default=0)

    def count_smaller_parts(self, ids: Indices, is_minority: NDArray[np.bool_]) -> dict[int, int]:
        """Return the size of the smaller part of each block that releasing the rows `ids` would
        divide. A minority row counts for neither part.
        """
        is_divisible = ids >= self.first_divisible
        selected = self._count_by_block(ids[is_divisible])
        inside = self._count_by_block(ids[is_divisible & ~is_minority])
        return {
            block: min(count, self.sizes[block] - selected[block])
            for block, count in inside.items()
            if selected[block] < self.sizes[block]
        }

    def add_rows(self, count: int) -> Indices:
        """Start a block of new rows, and return their ids."""
        ids = np.arange(len(self), len(self) + count)
        if count:
            self.block_of = np.concatenate(
                [self.block_of, np.full(count, len(self.sizes), np.int32)]
            )
            self.sizes.append(count)
            self.covers_of.append(())
        return ids

    def divide(self, ids: Indices) -> tuple[list[int], list[int]]:
        """Move the rows `ids` into blocks of their own. Return the smaller and the larger part of
        each block that this divides, unless it is approved.
        """
        smaller = []
        larger = []
        old = []
        new = []
        for block, count in self._count_by_block(ids).items():
            if count == self.sizes[block]:
                continue
            part = len(self.sizes)
            self.sizes[block] -= count
            self.sizes.append(count)
            self.covers_of.append(self.covers_of[block])
            old.append(block)
            new.append(part)
            if block in self.approved:
                self.approved[part] = self.approved[block]
                continue
            first, second = sorted((block, part), key=self.sizes.__getitem__)
            smaller.append(first)
            larger.append(second)
        moved = ids[np.isin(self.block_of[ids], old)]
        self.block_of[moved] = np.array(new, np.int32)[np.searchsorted(old, self.block_of[moved])]
        return smaller, larger

    def list_blocks(self, ids: Indices) -> list[int]:
        return list(self._count_by_block(ids))

    def add_cover(self, blocks: list[int]) -> None:
        """Record that the rows of these blocks made a snapshot fresh."""
        size = sum(self.sizes[block] for block in blocks)
        for block in blocks:
            self.covers_of[block] += (len(self.covers),)
        self.covers.append(Cover(size, size))

    def may_expose(self, ids: Indices, min_rows: int) -> bool:
        """Return True if every cover would keep most of its rows hidden, and at least `min_rows`,
        without the rows `ids`.
        """
        for index, count in self._count_by_cover(ids).items():
            cover = self.covers[index]
            hidden = cover.hidden - count
            if hidden < min_rows or 2 * hidden <= cover.size:
                return False
        return True

    def count_left_alone(self, ids: Indices, min_rows: int) -> int:
        """Return the size of the smallest block that exposing the rows `ids` would shrink below
        `min_rows`, or 0 if there is none.
        """
        remainders = [
            self.sizes[block] - count for block, count in self._count_by_block(ids).items()
        ]
        return min((size for size in remainders if 0 < size < min_rows), default=0)

    def approve(self, ids: Indices, smallest_group: int) -> None:
        """Move the rows `ids` out of their covers and into approved blocks."""
        for index, count in self._count_by_cover(ids).items():
            self.covers[index].hidden -= count
        self.divide(ids)
        for block in self.list_blocks(ids):
            self.covers_of[block] = ()
            self.approved[block] = smallest_group

    def may_set_aside(self, ids: Indices, min_rows: int) -> bool:
        """Return True if every cover would keep a quarter of `min_rows` without the rows `ids`."""
        # Many covers have barely `min_rows` rows, so a higher limit would block a task for good
        # over a few missing labels.
        counts = self._count_by_cover(ids[ids >= 0])
        return all(
            4 * (self.covers[index].hidden - count) >= min_rows for index, count in counts.items()
        )

    def set_aside(self, ids: Indices) -> None:
        """Remove the rows `ids` from their blocks and covers."""
        ids = ids[self.block_of[ids] >= 0]
        for index, count in self._count_by_cover(ids).items():
            self.covers[index].size -= count
            self.covers[index].hidden -= count
        for block, count in self._count_by_block(ids).items():
            self.sizes[block] -= count
        self.block_of[ids] = SET_ASIDE

    def _count_by_block(self, ids: Indices) -> dict[int, int]:
        """Return how many of the distinct rows `ids` each block holds, in ascending order of the
        blocks.
        """
        blocks, counts = np.unique(self.block_of[ids], return_counts=True)
        return {
            block: count
            for block, count in zip(blocks.tolist(), counts.tolist(), strict=True)
            if block >= 0
        }

    def _count_by_cover(self, ids: Indices) -> Counter[int]:
        counts: Counter[int] = Counter()
        for block, count in self._count_by_block(ids).items():
            for index in self.covers_of[block]:
                counts[index] += count
        return counts
