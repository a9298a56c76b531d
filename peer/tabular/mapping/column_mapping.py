"""Matching of a card's columns to the columns of a local file by name.

Encoded features (SPEC 7.1.9) are matched by the name of their source column. A mismatch is reported
with both column lists and the command that maps them.

Columns are never matched by position, because a re-export can silently change their order
(scikit-learn#7242).
"""

from __future__ import annotations

import difflib
import math
import re
import unicodedata
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from protocol.cards.task_record import list_derived_names
from protocol.cards.tasks import Column, Task

from ...learning.errors import DataError
from ...learning.measurement_units import needs_unit_conversion, split_unit_suffix
from ...text.cell_text import parse_float
from ...text.formatting import format_list
from ...text.user_messages import UserMessage, add_hint, join_messages
from ..io.delimited.tokenizer import Block
from ..io.table import Table
from ..series.series_selection import map_first_series
from .column_names import ABSENCE_COST, ABSENT, resolve_mapping
from .column_request import ColumnRequest, RequestedColumn, request_task_columns
from .unit_conversion import (
    UnitQuestion,
    describe_unit_questions,
    find_stated_units,
    list_unconfirmed_units,
)

MIN_SIMILARITY: Final = 0.6
"""Minimum name similarity for a suggestion (difflib's default). `Temp_C` and `temp` score 0.89."""

UNITLESS_WEIGHT: Final = 0.95
"""Weight of a similarity computed with units stripped, so that `temp` prefers Temp to Temp_C."""

MIN_SUBSTRING_LENGTH: Final = 4
"""Minimum length of a name that matches as a substring, as `temp` does in Außentemperatur."""


ONE_HOT_SEPARATOR: Final = re.compile(r"[_=:. -]")
"""Separators before the category in a one-hot column name, as in color_green or city=London."""

ColumnLocation = int | str
"""A column index in the file, or a numeric string that gives a constant value for every row."""


class ColumnMismatch(DataError):
    """The file lacks columns that a task or study needs. `suggested` maps missing columns to
    similarly named file columns.

    The suggested command has a placeholder for every other column. It never declares one absent,
    because only the owner can know that.
    """

    def __init__(
        self,
        request: ColumnRequest,
        table: Table,
        missing: Sequence[str],
        suggested: Mapping[str, str],
    ) -> None:
        self.wanted = tuple(request.names)
        self.found = table.names
        self.missing = tuple(missing)
        self.suggested = dict(suggested)
        sentence = (
            f"{table.source.label} has no column {format_list(missing)}. "
            f"The {request.noun} {request.name} needs {format_list(self.wanted)}; the file has {format_list(table.names)}."
        )
        one_hot = [name for name in missing if suggested.get(name) == "0"]
        if one_hot:
            sentence += f" The file has one-hot columns for categories other than {format_list(one_hot)}; map a category that never occurs to 0."
        unmatched = [name for name in missing if name not in suggested]
        optional = [
            column.name
            for column in request.columns
            if column.name in unmatched and column.allows_missing
        ]
        if len(unmatched) == len(self.wanted):
            sentence += " No column matches, so check that this is the right file"
            sentence = UserMessage(
                f"{sentence}; {request.noun} accept takes another with --data FILE.", f"{sentence}."
            )
        elif optional:
            sentence += f" If the file had {optional[0]} before, restore it. If this device does not record {optional[0]}, map it to NA (not available). {ABSENCE_COST}"
        questions = _find_unit_questions(request, table, suggested)
        if questions:
            sentence = join_messages(sentence, f"The file {describe_unit_questions(questions)}")
        locations = {
            name: table.names.index(local)
            for name, local in suggested.items()
            if local in table.names
        }
        for unit in list_unconfirmed_units(request, table, {}, locations):
            sentence = join_messages(sentence, unit.describe(request.noun))
        if 0 < len(unmatched) < len(self.wanted):
            sentence = add_hint(sentence, "In the command, replace COLUMN by a column of the file.")
        entries = {name: suggested.get(name, "COLUMN") for name in missing}
        units = {question.column: question.declaration for question in questions}
        super().__init__(sentence, request.command.format(entries, units))


def resolve_task_mapping(task: Task, table: Table, mapping: Mapping[str, str]) -> dict[str, str]:
    """Return the mapping with which a task reads a table, including the names that differ only in
    case.
    """
    return resolve_mapping(
        request_task_columns(task, needs_target=task.has_target).names, table.names, mapping
    )


def adapt_to_encoded_table(task: Task, table: Table, mapping: Mapping[str, str]) -> Task:
    """Return the task definition, adjusted to skip one-hot and date encoding for features that the
    table already holds in encoded form.
    """
    encoded: dict[str, set[str]] = {}
    derived = list_derived_names(task)
    for column in task.columns:
        if (
            column.source is not None
            and column.source not in derived
            and mapping.get(column.source, column.source) not in table.names
        ):
            encoded.setdefault(column.source, set()).add(column.name)
    ready = {source for source, names in encoded.items() if names <= set(table.names)}
    if not ready or task.forecast is not None:  # A forecast needs the times themselves.
        return task
    # Secure aggregation may require a range. The widest feature counts the years since 2000.
    low, high = (-10_000.0, 10_000.0) if task.has_private_sums else (None, None)
    return replace(
        task,
        columns=tuple(
            Column(c.name, c.is_gappy, None, low, high) if c.source in ready else c
            for c in task.columns
        ),
    )


def match_columns(
    request: ColumnRequest, table: Table, mapping: Mapping[str, str]
) -> dict[str, ColumnLocation]:
    """Return the location of each requested column in a table. Raises ColumnMismatch if one is
    missing.

    `mapping` translates the card's names to the table's. If it assigns a constant such as "0" or
    "NA" to a column, that string is returned instead of an index.
    """
    indices = {name: index for index, name in enumerate(table.names)}
    locations: dict[str, ColumnLocation] = {}
    missing = []
    for column in request.columns:
        local = mapping.get(column.name, column.name)
        if local in indices:
            locations[column.name] = indices[local]
        elif column.name in mapping and _is_constant(column, local):
            locations[column.name] = local
        elif column.name not in missing:
            missing.append(column.name)
    if not missing:
        return locations
    taken = {mapping.get(name, name) for name in request.names} | request.reserved
    unused = [name for name in table.names if name not in taken]
    one_hot = _find_absent_categories(request, table, missing, unused)
    suggested = suggest([name for name in missing if name not in one_hot], unused) | dict.fromkeys(
        one_hot, "0"
    )
    raise ColumnMismatch(request, table, missing, suggested)


def check_distinct_columns(
    request: ColumnRequest, table: Table, mapping: Mapping[str, str]
) -> None:
    """Raise DataError if two of a task's columns are mapped to the same column of the file, which
    could make the target a feature.
    """
    readers: dict[str, str] = {}
    for name in request.names:
        local = mapping.get(name, name)
        if local in table.names and readers.setdefault(local, name) != name:
            raise DataError(
                f"The column {local!r} of {table.source.label} is mapped to both {readers[local]!r} and {name!r} of the task."
            )


def locate_columns(
    task: Task, table: Table, mapping: Mapping[str, str], *, needs_target: bool
) -> list[ColumnLocation]:
    """Return the location of each of a task's features and, if `needs_target`, of its target,
    without reading the rows.

    Derived columns are left out. Raises ColumnMismatch if a column is missing, including one that
    the task's definitions read.
    """
    mapping = map_first_series(task, table.names, mapping)
    mapping = resolve_task_mapping(task, table, mapping)
    task = adapt_to_encoded_table(task, table, mapping)
    request = request_task_columns(task, needs_target=needs_target)
    locations = match_columns(request, table, mapping)
    check_distinct_columns(request, table, mapping)
    names = [column.origin for column in task.columns]
    if needs_target:
        names.append(task.target.name)
    return [locations[name] for name in names if name in locations]


def get_column_cells(block: Block, place: ColumnLocation) -> Sequence[str]:
    """Return one column's cells from a block of rows. `place` is the column index, or a constant
    string to repeat for every row.
    """
    return block.columns[place] if isinstance(place, int) else (place,) * len(block.lines)


def _find_unit_questions(
    request: ColumnRequest, table: Table, suggested: Mapping[str, str]
) -> list[UnitQuestion]:
    """Return a question for each suggested column whose unit of measurement differs from the
    card's.
    """
    questions = []
    for column in request.select("number"):
        local = suggested.get(column.name)
        if local is not None and local in table.names:
            given, wanted = find_stated_units(column, table, table.names.index(local))
            if needs_unit_conversion(given, wanted):
                questions.append(UnitQuestion(column.name, given, wanted))
    return questions


def _is_constant(column: RequestedColumn, text: str) -> bool:
    if column.is_required:
        return False
    if text == ABSENT:
        return True
    value = parse_float(text)
    return column.kind in ("number", "category") and value is not None and not math.isnan(value)


def _find_absent_categories(
    request: ColumnRequest, table: Table, missing: Collection[str], unused: Sequence[str]
) -> list[str]:
    """Return the task's one-hot columns that the file seems to lack only because their category
    never occurs in it.

    These should be filled with 0 rather than matched to a similar name, such as color_yellow to
    color_green.
    """
    same_name = {_normalize_name(name) for name in unused}
    found = {
        name: _find_siblings(name, request, table)
        for name in missing
        if _normalize_name(name) not in same_name
    }
    if not any(found.values()):
        return []
    block = next(table.blocks())
    values = {
        name: list(map(parse_float, cells))
        for name, cells in zip(table.names, block.columns, strict=True)
    }
    return [
        name
        for name, others in found.items()
        if others and _is_one_hot([values[other] for other in others])
    ]


def _find_siblings(name: str, request: ColumnRequest, table: Table) -> list[str]:
    """Return the likely members of the same one-hot group as column `name`, such as `color_red` for
    `color_blue`.

    These are the columns in both the task and the file that share the longest delimited prefix with
    it.
    """
    features = [column.name for column in request.select("number") if not column.is_required]
    for end in reversed([match.end() for match in ONE_HOT_SEPARATOR.finditer(name)]):
        if found := [
            other for other in features if other.startswith(name[:end]) and other in table.names
        ]:
            return found
    return []


def _is_one_hot(columns: Sequence[Sequence[float | None]]) -> bool:
    """Return True if the columns contain only 0 and 1, with at most one 1 per row."""
    return all(
        set(row) <= {0.0, 1.0} and sum(value == 1.0 for value in row) <= 1
        for row in zip(*columns, strict=True)
    )


def suggest(missing: Iterable[str], unused: Iterable[str]) -> dict[str, str]:
    """Return a mapping from `missing` task columns to similarly named `unused` file columns,
    pairing the closest names first.
    """
    unused = list(unused)
    pairs = []
    for name in missing:
        for other in unused:
            if (similarity := _name_similarity(name, other)) >= MIN_SIMILARITY:
                pairs.append((-similarity, name, other))
    found: dict[str, str] = {}
    for _, name, other in sorted(pairs):
        if name not in found and other not in found.values():
            found[name] = other
    return found


def _name_similarity(a: str, b: str) -> float:
    """Return the similarity of two column names from 0 to 1, allowing for unit suffixes."""
    bare = split_unit_suffix(a)[0], split_unit_suffix(b)[0]
    return max(
        _text_similarity(a, b), UNITLESS_WEIGHT * _text_similarity(*bare) if bare != (a, b) else 0.0
    )


def _text_similarity(a: str, b: str) -> float:
    a, b = _normalize_name(a), _normalize_name(b)
    if not a or not b:
        return 0.0
    similarity = difflib.SequenceMatcher(None, a, b).ratio()
    if a.startswith(b) or b.startswith(a):
        return max(similarity, 0.8)
    shorter, longer = sorted((a, b), key=len)
    if len(shorter) >= MIN_SUBSTRING_LENGTH and shorter in longer:
        return max(similarity, MIN_SIMILARITY)
    return similarity


def _normalize_name(name: str) -> str:
    """Remove case, accents and punctuation from a name."""
    return "".join(c for c in unicodedata.normalize("NFKD", name).casefold() if c.isalnum())
