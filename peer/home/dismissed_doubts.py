"""Storage of the doubts about data that the owner has dismissed.

They are kept by the id of a task's first card, so that they outlast its revisions.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from ..status.task_messages import Doubt
from .atomic_files import write_atomic

FILE: Final = "dismissed.json"

ROW_TOLERANCE: Final = 40
"""Rows by which the estimated start of a change may move as a log grows. Two changes that are
reported apart lie at least twice as far from each other.
"""


class DismissedDoubts:
    """The dismissed doubts of all tasks."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / FILE
        self._doubts: dict[str, list[Doubt]] = {}
        try:
            content = self._file.read_bytes()
            self._doubts = msgspec.json.decode(content, type=dict[str, list[Doubt]])
        except OSError, msgspec.DecodeError:
            return  # The doubts are shown again.

    def __bool__(self) -> bool:
        return bool(self._doubts)

    def includes(self, task: str, doubt: Doubt) -> bool:
        """Return True if a doubt with the same cause was dismissed."""
        return any(
            (each.kind, each.cause) == (doubt.kind, doubt.cause)
            and abs(each.row - doubt.row) <= ROW_TOLERANCE
            for each in self._doubts.get(task, ())
        )

    def add(self, task: str, doubts: Sequence[Doubt]) -> None:
        """Dismiss further doubts. Raises OSError if saving fails."""
        self._save(task, [*self._doubts.get(task, ()), *doubts])

    def restore(self, task: str, kind: str | None) -> None:
        """Forget a task's dismissals of one kind, or of all. Raises OSError if saving fails."""
        kept = [each for each in self._doubts.get(task, ()) if kind not in (None, each.kind)]
        self._save(task, kept)

    def _save(self, task: str, doubts: list[Doubt]) -> None:
        updated = {key: each for key, each in (self._doubts | {task: doubts}).items() if each}
        if updated != self._doubts:
            write_atomic(self._file, msgspec.json.encode(updated))
        self._doubts = updated
