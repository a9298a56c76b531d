"""Recognition of tables that repeat each other's rows, such as an extract or a merged file, so that
they share one privacy budget.

A table is represented by the hashes of its rows, or by the smallest of them if there are too many
(a bottom-k sketch; Cohen and Kaplan 2007). Two such sets are compared below the lower of their
limits, where both are complete. The home folder's `row-hashes/` has one set for each dataset. It
includes rows that have since left the file, because their privacy cost remains.

One budget per device would be simpler, but unrelated tables would exhaust it together. All rows are
hashed, because a sample would miss a small extract of a large table.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..home.atomic_files import make_private_folder, write_atomic

FOLDER: Final = "row-hashes"

MAX_HASHES: Final = 2**20
"""Number of hashes that a dataset keeps, which take 8 MiB. Of a table with ten million rows, an
extract of 200 is still recognized.
"""

MIN_SHARED_HASHES: Final = 10
"""Number of equal rows below which a partial overlap is taken for a coincidence."""

HASH_BYTES: Final = 6
"""Length of a row's hash. JSON tools preserve integers of 48 bits."""

NO_LIMIT: Final = 2 ** (8 * HASH_BYTES)


@dataclass(frozen=True, slots=True)
class RowHashes:
    """The sorted, distinct hashes of a table's rows. They say nothing about rows whose hash exceeds
    `limit`.
    """

    values: NDArray[np.int64]
    limit: int = NO_LIMIT

    @classmethod
    def from_values(
        cls, values: Sequence[int] | NDArray[np.int64], capacity: int = MAX_HASHES
    ) -> RowHashes:
        """Keep the smallest `capacity` of the distinct values."""
        distinct = np.unique(np.asarray(values, np.int64))
        if len(distinct) < capacity:
            return cls(distinct)
        return cls(distinct[:capacity], int(distinct[capacity - 1]))

    def repeats(self, other: RowHashes) -> bool:
        """Return True if at least half of the smaller table's rows occur in the other."""
        limit = min(self.limit, other.limit)
        own = self.values[self.values <= limit]
        others = other.values[other.values <= limit]
        n_smaller = min(len(own), len(others))
        n_shared = len(np.intersect1d(own, others, assume_unique=True))
        if n_shared >= MIN_SHARED_HASHES:
            return 2 * n_shared >= n_smaller
        # A tiny extract counts if all of its rows are found.
        return limit == NO_LIMIT and 0 < n_shared == n_smaller


def hash_rows(rows: Iterable[Sequence[str]]) -> NDArray[np.int64]:
    """Hash each row of cells. Sorting the cells makes the hash independent of the column order."""
    return np.fromiter(map(_hash_row, rows), np.int64)


def _hash_row(cells: Sequence[str]) -> int:
    text = "\0".join(sorted(cells))
    digest = hashlib.blake2b(text.encode(errors="replace"), digest_size=HASH_BYTES).digest()
    return int.from_bytes(digest, "big")


def load_row_hashes(home: Path, dataset_id: str) -> RowHashes | None:
    """Return the stored row hashes of a dataset, or None if there are none or they cannot be
    read.
    """
    try:
        values = np.frombuffer((home / FOLDER / dataset_id).read_bytes(), "<i8")
    except OSError, ValueError:
        return None
    return RowHashes.from_values(values)


def remember_row_hashes(home: Path, dataset_id: str, hashes: RowHashes) -> None:
    """Add rows to the stored hashes of a dataset. Raises OSError."""
    stored = load_row_hashes(home, dataset_id)
    if stored is not None:
        hashes = RowHashes.from_values(np.concatenate([stored.values, hashes.values]))
        if np.array_equal(stored.values, hashes.values):
            return
    make_private_folder(home / FOLDER)
    write_atomic(home / FOLDER / dataset_id, hashes.values.astype("<i8").tobytes())
