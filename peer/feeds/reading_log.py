"""A CSV log of bounded size whose columns can grow.

Rows are appended. The file is rewritten, and then replaced atomically, only to add a column or to
drop the oldest rows. No cell contains a line break, so each line is one row.
"""

from __future__ import annotations

import csv
import io
import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from ..home.atomic_files import (
    TEMPORARY_SUFFIX,
    inherit_owner,
    make_private_file,
    replace_file,
    sync_file,
)
from .mqtt_columns import TIME_COLUMN

KEPT_FRACTION: Final = 0.75
"""Fraction of the size limit that remains when a log is full. Dropping much at once keeps rewrites
rare.
"""


class ReadingLog:
    """The log of one MQTT feed. All methods raise OSError, and leave only complete rows behind if
    they do.
    """

    def __init__(self, path: Path, max_bytes: int) -> None:
        self._path = path
        self._max_bytes = max_bytes
        self.columns = [TIME_COLUMN]
        self.rows = 0
        self._size_bytes = -1
        """The size of the file as this object left it, or -1 before it is opened."""

    def open(self) -> None:
        """Read the header and count the rows, or create the file. A last line that a power loss
        left incomplete is removed.
        """
        self.columns = [TIME_COLUMN]
        self.rows = 0
        with open(
            os.open(self._path, os.O_RDWR | os.O_CREAT | getattr(os, "O_BINARY", 0), 0o600), "r+b"
        ) as file:
            inherit_owner(self._path, self._path.parent)
            header = file.readline()
            if not header.endswith(b"\n"):
                header = _format_lines([self.columns])
                file.seek(0)
                file.write(header)
                file.truncate()
            self.columns = next(csv.reader([header.decode("utf-8-sig", errors="replace")]))
            size_bytes = len(header)
            for line in file:
                if not line.endswith(b"\n"):
                    file.truncate(size_bytes)
                    break
                size_bytes += len(line)
                self.rows += 1
        self._size_bytes = size_bytes

    def append(self, rows: Sequence[Mapping[str, str]]) -> None:
        """Append rows that map column names to cells."""
        if not self._path.exists() or self._path.stat().st_size != self._size_bytes:
            # The owner has deleted or edited the file.
            self.open()
        columns = list(dict.fromkeys([*self.columns, *(name for row in rows for name in row)]))
        lines = _format_lines([row.get(name, "") for name in columns] for row in rows)
        padding = b"," * (len(columns) - len(self.columns))
        size_bytes = self._size_bytes + self.rows * len(padding) + len(lines)
        if size_bytes > self._max_bytes:
            self._rewrite(columns, padding, size_bytes - int(KEPT_FRACTION * self._max_bytes))
        elif padding:
            self._rewrite(columns, padding, 0)
        try:
            with self._path.open("ab") as file:
                file.write(lines)
        except OSError:
            os.truncate(self._path, self._size_bytes)
            raise
        self._size_bytes += len(lines)
        self.rows += len(rows)

    def _rewrite(self, columns: list[str], padding: bytes, dropped_bytes: int) -> None:
        """Replace the file by one with a new header, with `padding` after each row, and without the
        first `dropped_bytes` of rows.
        """
        temporary = self._path.with_suffix(TEMPORARY_SUFFIX)
        rows = 0
        try:
            make_private_file(temporary)
            with self._path.open("rb") as source, temporary.open("wb") as target:
                source.readline()
                target.write(_format_lines([columns]))
                for line in source:
                    if dropped_bytes > 0:
                        dropped_bytes -= len(line) + len(padding)
                        continue
                    target.write(line.rstrip(b"\r\n") + padding + b"\n")
                    rows += 1
                target.flush()
                sync_file(target.fileno())
                size_bytes = target.tell()
            replace_file(temporary, self._path)
        finally:
            temporary.unlink(missing_ok=True)
        self.columns = columns
        self.rows = rows
        self._size_bytes = size_bytes


def _format_lines(rows: Iterable[Sequence[str]]) -> bytes:
    text = io.StringIO()
    csv.writer(text, lineterminator="\n").writerows(rows)
    return text.getvalue().encode()
