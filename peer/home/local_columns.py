"""The local columns that the owner lets the served model of a task read."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from .config import TaskTable
from .datasets import DatasetRegistry, WithheldColumns


def list_allowed_columns(home: Path, table: TaskTable, names: Sequence[str]) -> tuple[str, ...]:
    """Return those of a card's local columns that are not withheld. Raises ControlError.

    A column that the mapping names is left out too. It could hold this device's target.
    """
    if not names:
        return ()
    withheld = DatasetRegistry(home).load_withheld().names
    excluded = WithheldColumns.from_names([*withheld, *table.map, *table.map.values()])
    return tuple(name for name in names if name not in excluded)
