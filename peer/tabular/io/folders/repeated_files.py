"""Detection of files in a folder that repeat the rows of another, such as backups and the conflict
copies of synchronized folders.

Files are compared by their text and never by name, so that a snapshot, which renames them, is read
like the original.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from io import BufferedReader
from typing import Final

import numpy as np

from ..growing_file_reader import CHUNK_BYTES, open_prefix
from ..text_table import Table

HEAD_BYTES: Final = 64 * 1024
"""Number of bytes in which the first rows of a file are looked for."""

MIN_ROWS: Final = 3
"""Number of leading rows that a copy must share with its original. Fewer can be equal by chance in
files without timestamps.
"""

MAX_COMPARED: Final = 4
"""Number of files with the same first rows to which a file is compared. It keeps the work linear in
the size of the folder.
"""


@dataclass(frozen=True, slots=True)
class Repetition:
    """A file that begins like a longer or earlier one. If `is_complete`, the original holds all its
    rows, and otherwise most of them.
    """

    copy: Table
    original: Table
    is_complete: bool


def find_repetitions(tables: Sequence[Table]) -> list[Repetition]:
    """Return the files among `tables` of which at least the first half is also the beginning of
    another. Raises OSError.
    """
    groups: dict[bytes, list[Table]] = {}
    for table in tables if len(tables) > 1 else ():
        first_rows = _read_first_rows(table)
        if first_rows:
            groups.setdefault(first_rows, []).append(table)
    return [repetition for group in groups.values() for repetition in _compare_files(group)]


def _compare_files(tables: Sequence[Table]) -> list[Repetition]:
    originals: list[Table] = []
    repetitions = []
    for table in sorted(tables, key=_get_size, reverse=True):
        shared_bytes = [
            _count_shared_bytes(table, original) for original in originals[-MAX_COMPARED:]
        ]
        most = max(shared_bytes, default=0)
        is_complete = most == _get_size(table)
        if 2 * most >= _get_size(table):
            original = originals[-MAX_COMPARED:][shared_bytes.index(most)]
            repetitions.append(Repetition(table, original, is_complete))
        if not is_complete:
            originals.append(table)
    return repetitions


def _read_first_rows(table: Table) -> bytes:
    """Return the text of a file's first MIN_ROWS rows, or no bytes if it has fewer."""
    assert table.dialect is not None
    with _open_text(table) as file:
        lines = file.read(HEAD_BYTES).splitlines()
    # In UTF-16, a line end leaves a line of one NUL byte.
    lines = [line for line in lines if line != b"\0"]
    rows = [line for line in lines[table.dialect.above :] if line][:MIN_ROWS]
    return b"\n".join(rows) if len(rows) == MIN_ROWS else b""


def _count_shared_bytes(first: Table, second: Table) -> int:
    """Return the length of the text with which both files begin."""
    count = 0
    with _open_text(first) as first_file, _open_text(second) as second_file:
        while chunk := first_file.read(CHUNK_BYTES):
            other = second_file.read(len(chunk))
            if chunk != other:
                size = len(other)
                differs = np.frombuffer(chunk, np.uint8, size) != np.frombuffer(other, np.uint8)
                return count + (int(differs.argmax()) if differs.any() else size)
            count += len(chunk)
    return count


def _open_text(table: Table) -> BufferedReader:
    assert table.dialect is not None
    return open_prefix(table.source.path, table.dialect.end, converted=table.dialect.converted)


def _get_size(table: Table) -> int:
    assert table.dialect is not None
    return table.dialect.end
