"""Hashes of a file's values as they are written. They identify a row however a task maps, converts,
clips or weights it.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ...learning.errors import DataError
from ...learning.secagg.compressed_columns import compress_if_long
from ...learning.secagg.table_cell_hashes import (
    SOURCE_PREFIX,
    Cells,
    Indices,
    SourceRows,
    hash_numbers,
)
from ...tabular.io.cells.fast_numbers import factorize, parse_plain_numbers
from ...tabular.io.delimited.tokenizer import Block
from ...tabular.io.table import Table, process_table
from ...tabular.mapping.column_names import match_ignoring_case
from ...text.cell_text import parse_float

LEADING_COLUMNS: Final = 16
"""Number of leading columns that are hashed even if they are not read. They tell rows apart for
tasks that share few columns.
"""


class SourceHasher:
    """Hashes a table's leading columns and those that a task or study reads, block by block."""

    def __init__(self, read: Collection[str]) -> None:
        self._wanted = read

    def start(self, table: Table) -> None:
        self._table = table
        # The table may spell a name in another case.
        self._read = {*self._wanted, *match_ignoring_case(self._wanted, table.names, {}).values()}
        self._columns = {
            place: bytearray()
            for place, name in enumerate(table.names)
            if place < LEADING_COLUMNS or name in self._read
        }

    def add(self, block: Block) -> None:
        for place, column in self._columns.items():
            column += _hash_cells(block.columns[place], self._table.has_decimal_comma).data

    def end(self) -> None:
        self._hashes = {}
        while self._columns:
            place, content = self._columns.popitem()
            name = SOURCE_PREFIX + self._table.names[place]
            self._hashes[name] = compress_if_long(np.frombuffer(content, np.uint32))

    def finish(self, positions: Indices, held_out: Indices) -> SourceRows:
        """Return the hashes up to the last row in use. Raises DataError.

        `positions` and `held_out` number the training and test rows.
        """
        count = 1 + int(max(positions.max(initial=-1), held_out.max(initial=-1)))
        cells = Cells.from_hashes(self._hashes)
        if len(cells) < count:
            raise DataError(f"{self._table.source.label} changed while it was read.", "try again")
        if len(cells) > count:
            cells = cells.take(np.arange(count))
        read = tuple(name for name in cells.names if name.removeprefix(SOURCE_PREFIX) in self._read)
        return SourceRows(cells, read, positions, held_out)


def read_source_rows(
    source: str, read: Collection[str], positions: Indices, held_out: Indices
) -> SourceRows:
    """Return the result of a `SourceHasher` from a pass of its own. Raises DataError."""
    hasher = SourceHasher(read)

    def scan(table: Table) -> None:
        hasher.start(table)
        for block in table.blocks():
            hasher.add(block)
        hasher.end()

    process_table(source, scan)
    return hasher.finish(positions, held_out)


def attach_all_rows(
    cells: Cells, source: str, names: Collection[str], mapping: Mapping[str, str]
) -> Cells:
    """Add the file's values to the encoded rows of a study, which uses every row and reads the
    columns `names` through `mapping`.
    """
    read = {mapping.get(name, name) for name in names}
    return replace(
        cells, source=read_source_rows(source, read, np.arange(len(cells)), np.empty(0, np.intp))
    )


def _hash_cells(cells: Sequence[str], has_decimal_comma: bool) -> NDArray[np.uint32]:
    """Hash numbers by their value and other cells by their text, so that saving a file again
    changes no hash.
    """
    numbers = parse_plain_numbers(cells, "," if has_decimal_comma else ".")
    if numbers is not None:
        return hash_numbers(numbers)
    distinct, indices = factorize(cells)
    values = []
    for cell in distinct:
        value = parse_float(cell.replace(",", ".") if has_decimal_comma else cell)
        if value is None:
            # The fraction keeps the checksum of a text apart from the integers, which are common
            # values.
            value = zlib.crc32(cell.casefold().encode(errors="replace")) + 0.25
        values.append(value)
    return hash_numbers(np.array(values))[indices]
