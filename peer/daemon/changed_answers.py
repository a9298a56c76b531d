"""The transfer of a dataset's changed answers to the tasks and studies that follow them.

Work follows an answer unless its own mapping says something else about the cell. The answer is
copied into that mapping, so it passes the release rule like any other edit of the rows, and
predictions and earlier releases read it there.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from ..home.dataset_mappings import SavedMapping, WantedColumn, is_usable_recode
from ..home.datasets import AnswerChange


def omit_overrides(
    mapping: Mapping[str, str],
    columns: Sequence[WantedColumn],
    saved: SavedMapping,
    others: Sequence[Mapping[str, str]],
) -> dict[str, str]:
    """Return the entries of some work that its dataset may remember. An answer about a number stays
    the dataset's while one of the `others` follows it, so an entry against it is only an override.
    """
    followed = set()
    for other in others:
        for key, meaning in other.items():
            name, _, cell = key.partition(":")
            local = other.get(name, name)
            if saved.recodes.get(local, {}).get(cell) == meaning:
                followed.add((local, cell))
    entries = dict(mapping)
    for name in (column.name for column in columns if column.is_numeric):
        for local, cell in followed:
            if local == mapping.get(name, name):
                entries.pop(f"{name}:{cell}", None)
    return entries


def follow_answers(
    mapping: Mapping[str, str], columns: Sequence[WantedColumn], changes: Iterable[AnswerChange]
) -> dict[str, str]:
    """Return the mapping of some work after the changes that concern its `columns`."""
    followed = dict(mapping)
    for change in changes:
        for column in columns:
            if mapping.get(column.name, column.name).casefold() != change.column.casefold():
                continue
            keys = (f"{column.name}:{change.cell}", f"{change.column}:{change.cell}")
            if any(followed.get(key, change.old) != change.old for key in keys):
                continue
            if change.new and not is_usable_recode(column, change.cell, change.new):
                continue
            for key in keys:
                followed.pop(key, None)
            if change.new:
                followed[keys[0]] = change.new
    return followed
