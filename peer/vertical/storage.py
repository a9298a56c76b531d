"""Crash-safe files for vertical learning, including the record that prevents a row from being
trained on twice.

The worker writes them itself, under `vertical/` in the home folder, so that rows and identifiers
stay out of the daemon's process.
"""

from __future__ import annotations

import io
from collections.abc import Iterable
from pathlib import Path
from shlex import quote
from typing import Any

import msgspec
import numpy as np

from ..core.vertical.stored_state import VerticalTask
from ..home.atomic_files import make_private_folder, write_atomic
from ..learning.errors import DataError
from ..tabular.io.file_validation import source_id
from .identifiers import hash_canonical
from .protocol_generators import StepError


class RecordFolder:
    """A private folder of msgpack records, which may contain arrays. Each record is replaced
    atomically.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    def __contains__(self, name: str) -> bool:
        return (self.path / name).exists()

    def write(self, name: str, record: object) -> None:
        make_private_folder(self.path)
        write_atomic(self.path / name, msgspec.msgpack.encode(record, enc_hook=_encode_array))

    def read[T](self, name: str, kind: type[T]) -> T:
        """Read the named msgpack file and decode it as type `kind`. Raises DataError if it is
        missing or corrupt.
        """
        try:
            return msgspec.msgpack.decode(
                (self.path / name).read_bytes(), type=kind, ext_hook=_decode_array
            )
        except FileNotFoundError, msgspec.DecodeError, ValueError:
            raise DataError(
                f"{self.path / name} is missing or damaged.",
                "restore it from a backup, or create a new task",
            ) from None


def _encode_array(array: Any) -> msgspec.msgpack.Ext:
    np.save(buffer := io.BytesIO(), array, allow_pickle=False)
    return msgspec.msgpack.Ext(1, buffer.getbuffer())


def _decode_array(code: int, data: memoryview) -> Any:
    return np.load(io.BytesIO(data), allow_pickle=False)


class LedgerEntry(msgspec.Struct, frozen=True):
    """A record of the rows used in one vertical training batch: their hashed identifiers, and the
    task, source file and columns.
    """

    task: bytes
    task_name: str
    source: str
    columns: frozenset[str]
    identifiers: frozenset[bytes]


class IdentifierLedger:
    """A persistent record of the rows already used in vertical training, which prevents
    differencing attacks.

    Subtracting the Gram matrices of two overlapping batches could reveal single rows. Entries
    outlive their tasks. Two tables count as the same if they have the same file or any column name
    in common, which covers a new export under another name.
    """

    def __init__(self, root: Path, task: VerticalTask) -> None:
        self._folder, self._task = RecordFolder(root / "ledger"), task
        self._source = source_id(task.table.source)
        self._columns = frozenset(
            name.casefold() for name in (*task.table.columns, task.table.target) if name
        )

    def __contains__(self, batch: int) -> bool:
        return self._name_entry(batch) in self._folder

    def select_unused(self, identifiers: Iterable[str]) -> list[str]:
        """Return the row identifiers that no earlier training batch of this task has used."""
        used = {
            hashed
            for entry in self._read_entries()
            if entry.task == self._task.id
            for hashed in entry.identifiers
        }
        return [identifier for identifier in identifiers if hash_canonical(identifier) not in used]

    def check(self, identifiers: Iterable[str]) -> None:
        """Raise StepError if an earlier training batch used any of these row identifiers.

        The owner can allow reuse across tasks, but never within one.
        """
        hashes = set(map(hash_canonical, identifiers))
        for entry in self._read_entries():
            is_same_table = entry.source == self._source or bool(entry.columns & self._columns)
            is_protected = entry.task == self._task.id or (
                is_same_table and not self._task.terms.reuse_identifiers
            )
            if is_protected and (count := len(hashes & entry.identifiers)):
                message = f"The task {entry.task_name} has already used {count:,} of these rows. Comparing two results can reveal single rows."
                raise StepError(
                    "reused",
                    message,
                    f"chinwag task accept {quote(self._task.card.name)} --reuse-identifiers",
                )

    def admit(self, batch: int, identifiers: list[str]) -> None:
        """Durably mark a training batch's row identifiers as used, unless the batch is recorded
        already.

        Raises StepError on a forbidden overlap with another batch.
        """
        if batch not in self:
            self.check(identifiers)
            hashes = frozenset(map(hash_canonical, identifiers))
            entry = LedgerEntry(
                self._task.id, self._task.card.name, self._source, self._columns, hashes
            )
            self._folder.write(self._name_entry(batch), entry)

    def _name_entry(self, batch: int) -> str:
        return f"{self._task.id.hex()}-{batch}.entry"

    def _read_entries(self) -> Iterable[LedgerEntry]:
        return (
            self._folder.read(path.name, LedgerEntry)
            for path in sorted(self._folder.path.glob("*.entry"))
        )
