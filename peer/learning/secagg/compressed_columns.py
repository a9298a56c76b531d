"""Columns of 32-bit words that stay compressed in memory.

The hashes of a table's encoded cells take half as much memory as its features. Most columns have
few distinct values, so together they shrink to about a tenth.
"""

from __future__ import annotations

import zlib
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

COMPRESSION_LEVEL: Final = 3
"""Readings repeat their values, so even their hashes shrink to a third. Higher levels gain little
for several times the work.
"""

MIN_COMPRESSED_ROWS: Final = 2**16
"""A column of this length is compressed on disk anyway, so compressing it earlier adds no work."""

Words = NDArray[np.uint32]


@dataclass(frozen=True, slots=True)
class CompressedColumn:
    """The first `n_rows` little-endian words of a zlib `stream`. NumPy's functions accept it as an
    array, and decompress it for each use.
    """

    stream: bytes
    n_rows: int
    is_prefix: bool = False
    """True if the stream holds further words."""

    def __len__(self) -> int:
        return self.n_rows

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Words:
        content = zlib.decompress(self.stream, bufsize=4 * self.n_rows)
        return np.asarray(np.frombuffer(content, "<u4", self.n_rows), dtype, copy=copy)

    def __getitem__(self, rows: NDArray[np.intp] | slice) -> Words:
        return np.asarray(self)[rows]

    def take_prefix(self, n_rows: int) -> CompressedColumn:
        return CompressedColumn(self.stream, n_rows, self.is_prefix or n_rows < self.n_rows)


@dataclass(frozen=True, slots=True, eq=False)
class SelectedRows:
    """Some rows of a compressed column, which are likewise gathered for each use."""

    column: CompressedColumn
    indices: NDArray[np.intp]

    def __len__(self) -> int:
        return len(self.indices)

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Words:
        return np.asarray(self.column[self.indices], dtype)

    def __getitem__(self, rows: NDArray[np.intp] | slice) -> Words:
        return self.column[self.indices[rows]]


WordColumn = Words | CompressedColumn | SelectedRows


def select_rows(column: WordColumn, indices: NDArray[np.intp]) -> WordColumn:
    """Return the given rows of a column. Many rows of a compressed one stay compressed."""
    if isinstance(column, CompressedColumn) and len(indices) >= MIN_COMPRESSED_ROWS:
        return SelectedRows(column, indices)
    return column[indices]


def share_stream(first: WordColumn, second: WordColumn) -> bool:
    """Return True if it is known without decompressing that one column begins with the other."""
    if isinstance(first, CompressedColumn) and isinstance(second, CompressedColumn):
        return first.stream == second.stream
    return False


def compress_column(column: WordColumn) -> CompressedColumn:
    """Return a column as a stream that holds nothing else."""
    if isinstance(column, CompressedColumn) and not column.is_prefix:
        return column
    words = np.ascontiguousarray(column, "<u4")
    return CompressedColumn(zlib.compress(words.data, COMPRESSION_LEVEL), len(words))


def compress_if_long(column: Words) -> WordColumn:
    """Return a long column in its compressed form, and a short one unchanged."""
    return compress_column(column) if len(column) >= MIN_COMPRESSED_ROWS else column
