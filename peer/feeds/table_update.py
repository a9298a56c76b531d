"""Updating of a feed's table with as few writes as possible, because they wear out memory cards.

An unchanged result writes nothing, and a few new rows at the end are appended. Any other result
replaces the file atomically.
"""

from __future__ import annotations

import csv
import io
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from ..home.atomic_files import (
    make_private_file,
    replace_file,
    require_free_space,
    sync_file,
    sync_folder,
)

MAX_APPENDED_BYTES: Final = 2**20
"""Most bytes that are held in memory, and then appended in a single write."""


def format_lines(rows: Sequence[Sequence[object]]) -> bytes:
    """Return rows as lines of CSV in UTF-8."""
    text = io.StringIO()
    csv.writer(text).writerows(rows)
    return text.getvalue().encode(errors="replace")


class TableUpdate:
    """A writer of a table's new content, which leaves the table alone until `commit`. All methods
    raise OSError.
    """

    def __init__(self, table: Path, temporary: Path) -> None:
        self.size_bytes = 0
        self._table = table
        self._temporary = temporary
        self._old: BinaryIO = io.BytesIO()
        with suppress(FileNotFoundError):
            self._old = table.open("rb")
        self._n_equal_bytes = 0
        self._appended = bytearray()
        self._new: BinaryIO | None = None

    def write(self, data: bytes) -> None:
        self.size_bytes += len(data)
        if self._new is not None:
            require_free_space(self._table.parent, len(data))
            self._new.write(data)
            return
        old = b"" if self._appended else self._old.read(len(data))
        if not data.startswith(old):
            self._start_new_file().write(data)
            return
        self._n_equal_bytes += len(old)
        self._appended += data[len(old) :]
        if len(self._appended) > MAX_APPENDED_BYTES:
            self._start_new_file()

    def commit(self) -> None:
        """Make the table hold what was written."""
        if self._new is None and self._continues_table():
            self._append()
            return
        with self._new or self._start_new_file() as file:
            file.flush()
            sync_file(file.fileno())
        self._old.close()  # Windows cannot replace an open file.
        replace_file(self._temporary, self._table)
        sync_folder(self._table.parent)

    def close(self) -> None:
        """Close the files, and delete a result that was not committed."""
        self._old.close()
        if self._new is not None:
            with suppress(OSError):
                self._new.close()
            self._temporary.unlink(missing_ok=True)

    def _continues_table(self) -> bool:
        """Return True if the new content begins with the whole table, which another update has not
        replaced meanwhile.
        """
        if not self._n_equal_bytes or not self._table.exists():
            return False
        status = self._table.stat()
        return status.st_size == self._n_equal_bytes and os.path.samestat(
            status, os.fstat(self._old.fileno())
        )

    def _append(self) -> None:
        if not self._appended:
            return
        # If a power loss cuts this short, the next update completes the table.
        try:
            with self._table.open("r+b") as file:
                file.seek(self._n_equal_bytes)
                file.write(self._appended)
                file.flush()
                sync_file(file.fileno())
        except OSError:
            os.truncate(self._table, self._n_equal_bytes)
            raise

    def _start_new_file(self) -> BinaryIO:
        require_free_space(self._table.parent, self._n_equal_bytes + len(self._appended))
        make_private_file(self._temporary)
        self._new = self._temporary.open("wb")
        self._old.seek(0)
        for start in range(0, self._n_equal_bytes, MAX_APPENDED_BYTES):
            self._new.write(self._old.read(min(MAX_APPENDED_BYTES, self._n_equal_bytes - start)))
        self._new.write(self._appended)
        return self._new
