"""Shared storage for the large arrays of hashes that describe a growing table.

The release rule remembers several views of a table, and each is about twice as large as the table's
file. While the table only grows, an older view's arrays are the beginnings of the newest one's. The
pool keeps only the longest, compressed in memory and on disk. An array is replaced only by one that
begins with it, and atomically, so every stored reference stays valid after a crash.
"""

from __future__ import annotations

import secrets
import struct
import zlib
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np

from ..home.atomic_files import write_atomic
from ..learning.secagg.compressed_columns import (
    CompressedColumn,
    WordColumn,
    compress_column,
    share_stream,
)

SUFFIX: Final = ".array"

SHAPE: Final = struct.Struct("<II")
"""A file begins with the table's numbers of columns and rows. One zlib stream of 32-bit words
follows for each column.
"""

MIN_POOLED_BYTES: Final = 256 * 1024
"""A smaller array stays inside its view, where it needs no file and no sync of its own."""


class PooledArray(msgspec.Struct):
    """A reference to the first `n_rows` rows of the array `name`. Its `pool` is not stored, but set
    by `ArrayPool.attach`.
    """

    name: str
    n_rows: int
    pool: Any = None


PackedArray = bytes | PooledArray
"""A table of 32-bit words, either as little-endian bytes, column by column, or as a reference."""


def unpack_array(packed: PackedArray, n_columns: int = 1) -> Sequence[WordColumn]:
    """Return the read-only columns of an array, without copying."""
    if isinstance(packed, bytes):
        return list(np.frombuffer(packed, "<u4").reshape(n_columns, -1))
    pool: ArrayPool = packed.pool
    return [column.take_prefix(packed.n_rows) for column in pool.arrays[packed.name]]


def join_columns(columns: Sequence[WordColumn]) -> bytes:
    """Return an array as little-endian bytes, column by column."""
    return np.ascontiguousarray(columns, "<u4").tobytes()


class ArrayPool:
    """The pooled arrays of a snapshot folder. Damaged files are left out."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.arrays: dict[str, list[CompressedColumn]] = {}
        for path in folder.glob(f"*{SUFFIX}"):
            try:
                self.arrays[path.stem] = _decode(path.read_bytes())
            except OSError, ValueError, struct.error, zlib.error:
                continue

    def attach(self, reference: PooledArray) -> bool:
        """Connect a reference that was read from disk to this pool. Return False if its rows are
        missing.
        """
        reference.pool = self
        return (
            reference.name in self.arrays
            and len(self.arrays[reference.name][0]) >= reference.n_rows
        )

    def pack(self, columns: Sequence[WordColumn]) -> PackedArray:
        """Return an array as bytes if it is small, and otherwise store it and return a reference.
        Raises OSError.
        """
        n_rows = len(columns[0])
        if 4 * n_rows * len(columns) < MIN_POOLED_BYTES:
            return join_columns(columns)
        name = self._find_relative(columns) or secrets.token_hex(16)
        if name not in self.arrays or len(self.arrays[name][0]) < n_rows:
            compressed = list(map(compress_column, columns))
            header = SHAPE.pack(len(columns), n_rows)
            streams = [column.stream for column in compressed]
            write_atomic(self._folder / f"{name}{SUFFIX}", [header, *streams])
            self.arrays[name] = compressed
        return PooledArray(name, n_rows, self)

    def retain(self, names: Collection[str]) -> None:
        """Delete all arrays but the named ones."""
        for name in self.arrays.keys() - set(names):
            (self._folder / f"{name}{SUFFIX}").unlink(missing_ok=True)
            del self.arrays[name]

    def _find_relative(self, columns: Sequence[WordColumn]) -> str | None:
        """Return the name of a pooled array that begins with `columns`, or with which they
        begin.
        """
        for name, pooled in self.arrays.items():
            if len(pooled) == len(columns) and all(map(_begin_alike, pooled, columns, strict=True)):
                return name
        return None


def _begin_alike(first: WordColumn, second: WordColumn) -> bool:
    n_shared = min(len(first), len(second))
    return share_stream(first, second) or np.array_equal(first[:n_shared], second[:n_shared])


def _decode(content: bytes) -> list[CompressedColumn]:
    """Split a file into its columns, and verify each of them."""
    n_columns, n_rows = SHAPE.unpack_from(content)
    remaining = content[SHAPE.size :]
    columns = []
    for _ in range(max(n_columns, 1)):
        decompressor = zlib.decompressobj()
        if len(decompressor.decompress(remaining)) != 4 * n_rows or not decompressor.eof:
            raise ValueError("the file is truncated")
        stream = remaining[: len(remaining) - len(decompressor.unused_data)]
        columns.append(CompressedColumn(stream, n_rows))
        remaining = decompressor.unused_data
    return columns
