"""Per-cell hashes of a table, which let a device recognize its rows across files and tasks. They
never leave the device.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Column, Task

from ..encoded_dataset import Rows
from .compressed_columns import WordColumn, compress_if_long, select_rows, share_stream

IDENTIFYING_FRACTION: Final = 0.9
"""Columns identify rows if at least this fraction of the rows is distinct in them."""

IGNORED_BITS: Final = 12
"""Low mantissa bits that are rounded away, because saving a table again can change the last digits
of its numbers.
"""

RARE_COLUMNS_PREFIX: Final = "\0rare columns in "
"""Begins the name of a constant column that holds the owner's choice to share rare columns, which
changes a task's input.
"""

_MULTIPLIER: Final = np.uint64(0xFF51AFD7ED558CCD)

WEIGHT_COLUMN: Final = "\0weight"

SOURCE_PREFIX: Final = "\1"
"""Begins the name of a column that holds a file's values as they are written, before any mapping,
conversion or clipping.
"""

Indices = NDArray[np.intp]
Keys = NDArray[np.uint64]


@dataclass(frozen=True, slots=True, eq=False)
class Cells:
    """A table stored as one hash per cell, used to detect rows that were already aggregated.

    `arrays` holds the hashes of each column. Long ones are compressed, and derived tables share
    them, because a copy of a year's readings takes tens of megabytes.

    Two tables are compared as multisets of rows, in the columns that both have. `source` tells
    where the rows stand in their file, if they were read from one. `is_minority` is the result of
    `mark_minority_rows` in a task with several targets. `class_columns` names the targets whose
    classes a task sums separately.
    """

    names: tuple[str, ...]
    arrays: Sequence[WordColumn]
    source: SourceRows | None = None
    is_minority: NDArray[np.bool_] | None = None
    class_columns: tuple[str, ...] = ()

    @classmethod
    def from_columns(cls, columns: Mapping[str, NDArray[Any] | Sequence[str]]) -> Cells:
        """Hash columns of numbers or text."""
        hashed = {}
        for name, values in columns.items():
            if isinstance(values, np.ndarray) and values.dtype.kind in "fiub":
                hashed[name] = compress_if_long(hash_numbers(values))
            else:
                codes = {text: zlib.crc32(str(text).encode()) for text in set(values)}
                hashes = np.fromiter(map(codes.__getitem__, values), np.uint32, len(values))
                hashed[f"{name}\0text"] = compress_if_long(hashes)
        return cls.from_hashes(hashed)

    @classmethod
    def from_hashes(cls, columns: Mapping[str, WordColumn]) -> Cells:
        """Build a table from columns that are already hashed."""
        names = tuple(sorted(columns))
        return cls(names, [columns[name] for name in names])

    @classmethod
    def from_rows(cls, task: Task, rows: Rows) -> Cells:
        """Build a table of per-cell hashes from a task's features, targets and sample weights, for
        recognizing the same rows later.
        """
        columns: dict[str, NDArray[Any]] = {
            _name_feature(column): rows.X[:, k] for k, column in enumerate(task.columns)
        }
        if task.optional_columns:
            columns[RARE_COLUMNS_PREFIX + task.name] = np.full(len(rows), rows.share_rare_columns)
        if rows.targets is not None:
            for target, labels in zip(
                (task.target, *(task.extra_targets or ())), rows.targets.T, strict=True
            ):
                names = np.array([*target.classes, ""], dtype=object)
                if target.classes:
                    columns[target.name] = names[np.nan_to_num(labels, nan=-1).astype(np.intp)]
                else:
                    columns[target.name] = labels
        elif task.has_target:
            if task.is_classification:
                columns[task.target.name] = np.array(task.target.classes, dtype=object)[rows.y]
            else:
                columns[task.target.name] = rows.y
        if rows.weight is not None:
            columns[WEIGHT_COLUMN] = rows.weight
        cells = cls.from_columns(columns)
        # Only labels are text, and `from_columns` gives text columns a name of their own.
        class_columns = tuple(name for name in cells.names if name not in columns)
        cells = replace(cells, class_columns=class_columns)
        if rows.targets is None:
            return cells
        return replace(cells, is_minority=mark_minority_rows(rows.targets))

    @classmethod
    def concatenate(cls, tables: Sequence[Cells]) -> Cells:
        """Join tables that have the same columns."""
        pieces_by_column = zip(*(table.arrays for table in tables), strict=True)
        return cls(tables[0].names, [np.concatenate(pieces) for pieces in pieces_by_column])

    def __len__(self) -> int:
        return len(self.arrays[0])

    @property
    def hashes(self) -> NDArray[np.uint32]:
        """All hashes as one little-endian array of shape (columns, rows)."""
        return np.ascontiguousarray(self.arrays, "<u4")

    @property
    def columns(self) -> dict[str, WordColumn]:
        return dict(zip(self.names, self.arrays, strict=True))

    def take(self, indices: Indices) -> Cells:
        """Return the rows at the given indices."""
        return Cells(self.names, [select_rows(array, indices) for array in self.arrays])

    def is_identified_by(self, names: Iterable[str]) -> bool:
        """Return True if nearly all rows are distinct in these columns."""
        return len(np.unique(self.hash_rows(names))) >= IDENTIFYING_FRACTION * len(self)

    def equals(self, other: Cells) -> bool:
        """Return True if both tables hold the same rows in any order."""
        return len(self) == len(other) and self.contains(other)

    def contains(self, other: Cells) -> bool:
        """Return True if both tables have the same columns, and this one holds every row of `other`
        with the same weight.
        """
        if self.names == other.names and all(
            map(share_stream, self.arrays, other.arrays, strict=True)
        ):
            return len(self) >= len(other)
        ours = self.with_weights()
        theirs = other.with_weights()
        return ours.names == theirs.names and theirs.count_shared_rows(ours) == len(theirs)

    def with_weights(self) -> Cells:
        """Return the table with exactly one column of weights, which default to 1. Release 0.3.0
        stored a second one for trees.
        """
        columns = {
            name: column
            for name, column in self.columns.items()
            if not name.startswith(f"{WEIGHT_COLUMN} in ")
        }
        columns.setdefault(WEIGHT_COLUMN, np.repeat(hash_numbers(np.ones(1)), len(self)))
        return Cells.from_hashes(columns)

    def count_shared_rows(self, other: Cells) -> int:
        """Return the number of rows that both tables hold, comparing only the columns that both
        have.
        """
        if set(self.names).isdisjoint(other.names):
            return 0
        partners = pair_equal_keys(self.hash_rows(other.names), other.hash_rows(self.names))
        return int(np.count_nonzero(partners >= 0))

    def hash_rows(self, names: Iterable[str]) -> Keys:
        """Return one 64-bit hash per row, computed from the named columns. Names that the table
        lacks are ignored.
        """
        selected = set(names)
        hashes = np.zeros(len(self), dtype=np.uint64)
        for name, column in zip(self.names, self.arrays, strict=True):
            if name in selected:
                hashes ^= column
                _mix(hashes)
        return hashes


@dataclass(frozen=True, slots=True, eq=False)
class SourceRows:
    """All rows of a file as they are written, and the part of them that one task or study uses.

    `read` names the columns of `cells` that it reads. `positions` holds the row number of each row
    that it contributes, and `held_out` that of each test row.
    """

    cells: Cells
    read: tuple[str, ...]
    positions: Indices
    held_out: Indices


def mark_minority_rows(targets: NDArray[np.float64]) -> NDArray[np.bool_]:
    """Return a mask of the rows that are not labelled for the most frequent combination of targets.

    `targets` has shape (rows, targets), with NaN for a missing label. Each target has its own
    total, so members may derive separate sums over these rows. Of equally frequent combinations,
    the one with the earlier targets is the majority.
    """
    if not len(targets):
        return np.zeros(0, dtype=bool)
    _, combinations, counts = np.unique(
        np.isnan(targets), axis=0, return_inverse=True, return_counts=True
    )
    is_minority: NDArray[np.bool_] = combinations.ravel() != counts.argmax()
    return is_minority


def count_common_prefix(ours: Keys | Indices, theirs: Keys | Indices) -> int:
    """Return the number of leading keys that are equal in both arrays."""
    length = min(len(ours), len(theirs))
    differs = ours[:length] != theirs[:length]
    if differs.any():
        return int(differs.argmax())
    return length


def pair_equal_keys(ours: Keys | Indices, theirs: Keys | Indices) -> Indices:
    """Return the index of an equal key in `theirs` for each of `ours`, or -1. Repeated keys are
    paired one to one, in their order.
    """
    partners = np.full(len(ours), -1, dtype=np.intp)
    # Two versions of a log differ only at the end, so most of their keys need no sorting.
    start = count_common_prefix(ours, theirs)
    partners[:start] = np.arange(start)
    our_order = start + np.argsort(ours[start:], kind="stable")
    their_order = start + np.argsort(theirs[start:], kind="stable")
    ours = ours[our_order]
    theirs = theirs[their_order]
    occurrence = np.arange(len(ours)) - np.searchsorted(ours, ours)
    places = np.searchsorted(theirs, ours) + occurrence
    is_paired = places < np.searchsorted(theirs, ours, "right")
    partners[our_order[is_paired]] = their_order[places[is_paired]]
    return partners


def _name_feature(column: Column) -> str:
    """Return a key for matching a feature across tasks, made of its source column's name and its
    unit or encoding.
    """
    if column.source is None:
        return f"{column.name}\0{column.unit}" if column.unit else column.name
    role = column.part or ("other" if column.is_other else "in")
    return "\0".join((column.source, role, *sorted(column.texts or ())))


def hash_numbers(values: NDArray[Any]) -> NDArray[np.uint32]:
    """Hash each number, ignoring its last digits. All missing values have the same hash."""
    numbers = np.asarray(values, dtype=np.float64) + 0.0
    numbers[np.isnan(numbers)] = np.nan
    rounded = numbers.view(np.uint64)
    rounded += np.uint64(1 << IGNORED_BITS - 1)
    rounded >>= np.uint64(IGNORED_BITS)
    return _mix(_mix(rounded)).astype(np.uint32)


def _mix(values: Keys) -> NDArray[np.uint64]:
    """Mix the bits of each value in place, and return the array."""
    values *= _MULTIPLIER
    values ^= values >> np.uint64(32)
    return values
