"""Listing of the local categories and class labels that a task does not define, so that the user
can map them to ones that it does.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Final, NotRequired, TypedDict

from protocol.cards.tasks import Task

from ...text.cell_text import MISSING
from ..encoding.encoders import select_overrides
from ..io.table import Table
from .class_label_mapping import card_key
from .column_mapping import resolve_task_mapping
from .column_request import request_task_columns

MAX_LISTED: Final = 12
"""Number of unmatched values offered per column, most frequent first."""

MAX_DISTINCT: Final = 1000
"""Number of distinct values at which counting stops, because such a column is not categorical."""


class UnmatchedValue(TypedDict):
    """A local value, its number of `rows`, and the valid `choices`. If the mapping settles it, it
    also has its `meaning`.
    """

    column: str
    value: str
    rows: int
    choices: list[str]
    meaning: NotRequired[str]


def list_unmatched_values(
    task: Task, table: Table, mapping: Mapping[str, str]
) -> list[UnmatchedValue]:
    """List the categories and class labels in a local table that the task does not define,
    including those the user has already mapped.
    """
    mapping = resolve_task_mapping(task, table, mapping)
    choices: dict[str, dict[str, None]] = {}
    categorical = request_task_columns(task, needs_target=task.has_target).select("category")
    # The targets come first.
    for column in sorted(categorical, key=lambda column: not column.is_required):
        choices.setdefault(column.name, {}).update(dict.fromkeys(filter(None, column.categories)))
    places = {
        name: table.names.index(local)
        for name in choices
        if choices[name] and (local := mapping.get(name, name)) in table.names
    }
    counts: dict[str, Counter[str]] = {name: Counter() for name in places}
    for block in table.blocks() if places else ():
        for name, place in places.items():
            if len(counts[name]) < MAX_DISTINCT:
                counts[name].update(block.columns[place])
    result = []
    for name, counter in counts.items():
        listed = {card_key(text) for text in choices[name]}
        meanings = {
            card_key(cell, table.has_decimal_comma): meaning
            for cell, meaning in select_overrides(mapping, name).items()
        }
        entries = []
        for cell, rows in counter.most_common():
            key = card_key(cell, table.has_decimal_comma)
            if cell.lower() in MISSING or key in listed:
                continue
            entry = UnmatchedValue(column=name, value=cell, rows=rows, choices=list(choices[name]))
            if key in meanings and card_key(meanings[key]) in listed | MISSING:
                entry["meaning"] = meanings[key]
            entries.append(entry)
        result += entries[:MAX_LISTED]
    return result
