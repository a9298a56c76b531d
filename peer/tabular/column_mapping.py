"""Matching of a task's columns to the columns of a local file by name.

Encoded features (SPEC 7.1.9) are matched by the name of their source column. A mismatch is reported with both column lists and the
command that maps them.

Columns are never matched by position, because a re-export can silently change their order (scikit-learn#7242).
"""

from __future__ import annotations

import difflib
import re
import unicodedata
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from protocol.tasks import Column, Task

from ..cell_text import parse_float
from ..learning.errors import DataError
from ..learning.measurement_units import needs_unit_conversion, split_unit_suffix
from .io.file_validation import source_label
from .io.table import Table
from .io.tokenizer import Block
from .unit_conversion import describe_mismatches, find_stated_units, format_map_command, list_measured_columns, suggest_declaration

MIN_SIMILARITY: Final = 0.6
"""Minimum name similarity for a suggestion (difflib's default). `Temp_C` and `temp` score 0.89."""

UNITLESS_WEIGHT: Final = 0.95
"""Weight of a similarity computed with units stripped, so that `temp` prefers Temp to Temp_C."""

MIN_SUBSTRING_LENGTH: Final = 4
"""Minimum length of a name that matches as a substring, as `temp` does in Außentemperatur."""

MAX_LISTED: Final = 12
"""Maximum number of names listed in a message."""


ONE_HOT_SEPARATOR: Final = re.compile(r"[_=:. -]")
"""Separators before the category in a one-hot column name, as in color_green or city=London."""

ABSENT: Final = "NA"
"""The mapping for a column that a device lacks altogether. It is missing in every row."""

ColumnLocation = int | str
"""A column index in the file, or a numeric string that gives a constant value for every row."""


class ColumnMismatch(DataError):
    """The file lacks columns that the task requires. `suggested` maps missing task columns to similarly named file columns."""

    def __init__(self, task: Task, wanted: Sequence[str], table: Table, missing: Sequence[str], suggested: Mapping[str, str]) -> None:
        self.wanted = tuple(wanted)
        self.found = table.names
        self.missing = tuple(missing)
        self.suggested = dict(suggested)
        sentence = (
            f"{source_label(table.source)} has no column {_format_list(missing)}. "
            f"The task {task.name} needs {_format_list(wanted)}; the file has {_format_list(table.names)}."
        )
        if absent := [name for name in missing if suggested.get(name) == "0"]:
            sentence += (
                f" The file has one-hot columns for categories other than {_format_list(absent)}; map a category that never occurs to 0."
            )
        if not suggested and set(missing) >= set(wanted):
            sentence += " No column matches, so check that this is the right file; task accept takes another with --data FILE."
        elif lacking := [c.origin for c in task.columns if c.origin in missing and c.origin not in suggested and (c.is_gappy or c.texts)]:
            sentence += f" If this device does not record {lacking[0]}, map it to NA."
        if mismatches := _find_unit_mismatches(task, table, suggested):
            sentence += f" The file {describe_mismatches(mismatches)}"
        units = {name: suggest_declaration(name, *pair) for name, pair in mismatches.items()}
        super().__init__(sentence, format_map_command(task.name, units, {name: suggested.get(name, "COLUMN") for name in missing}))


def match_ignoring_case(task: Task, table: Table, mapping: Mapping[str, str]) -> dict[str, str]:
    """Return `mapping` (task column name to file column name), extended with unambiguous case-insensitive matches."""
    wanted = {name: mapping.get(name, name) for name in (*(column.origin for column in task.columns), task.target.name)}
    unused = set(table.names) - set(wanted.values())
    matched = dict(mapping)
    for name, local in wanted.items():
        if local not in table.names and len(same := [other for other in unused if other.casefold() == local.casefold()]) == 1:
            matched[name] = same[0]
    return matched


def adapt_to_encoded_table(task: Task, table: Table, mapping: Mapping[str, str]) -> Task:
    """Return the task definition, adjusted to skip one-hot and date encoding for features that the table already holds in encoded form."""
    encoded: dict[str, set[str]] = {}
    for column in task.columns:
        if column.source is not None and mapping.get(column.source, column.source) not in table.names:
            encoded.setdefault(column.source, set()).add(column.name)
    ready = {source for source, names in encoded.items() if names <= set(table.names)}
    if not ready:
        return task
    # Secure aggregation may require a range. The widest feature counts the years since 2000.
    low, high = (-10_000.0, 10_000.0) if task.has_private_sums else (None, None)
    return replace(task, columns=tuple(Column(c.name, c.is_gappy, None, low, high) if c.source in ready else c for c in task.columns))


def locate_columns(task: Task, table: Table, mapping: Mapping[str, str], *, needs_target: bool) -> list[ColumnLocation]:
    """Return the table's column index for each of the task's features and, if `needs_target`, for its target. Raises ColumnMismatch if
    one is missing.

    `mapping` translates task column names to the table's names. If it assigns a constant such as "0" or "NA" to a feature, that string
    is returned instead of an index.
    """
    task = adapt_to_encoded_table(task, table, mapping)
    columns = [c.origin for c in task.columns] + ([task.target.name] if needs_target else [])
    wanted = list(dict.fromkeys(columns))
    at = {name: i for i, name in enumerate(table.names)}
    names = {name: mapping.get(name, name) for name in wanted}
    constant = {c.origin for c in task.columns if names[c.origin] not in at and _is_constant(c, names[c.origin])}
    missing = [name for name in wanted if names[name] not in at and name not in constant]
    if missing:
        taken = {names[name] for name in wanted} | ({task.target.name} & set(table.names))
        unused = [n for n in table.names if n not in taken]
        absent = _find_absent_categories(task, table, missing, unused)
        found = suggest([n for n in missing if n not in absent], unused) | dict.fromkeys(absent, "0")
        raise ColumnMismatch(task, wanted, table, missing, found)
    used: dict[str, str] = {}
    for task_name, file_name in names.items():
        if task_name in constant:
            continue
        if file_name in used:
            raise DataError(
                f"The column {file_name!r} of {source_label(table.source)} is mapped to both {used[file_name]!r} and "
                f"{task_name!r} of the task."
            )
        used[file_name] = task_name
    place: dict[str, ColumnLocation] = {name: names[name] if name in constant else at[names[name]] for name in wanted}
    return [place[name] for name in columns]


def get_column_cells(block: Block, place: ColumnLocation) -> Sequence[str]:
    """Return one column's cells from a block of rows. `place` is the column index, or a constant string to repeat for every row."""
    return block.columns[place] if isinstance(place, int) else (place,) * len(block.lines)


def _find_unit_mismatches(task: Task, table: Table, suggested: Mapping[str, str]) -> dict[str, tuple[str, str]]:
    """Return {task column: (file unit, task unit)} for each suggested column match whose units of measurement differ."""
    columns = [column for column in list_measured_columns(task) if suggested.get(column.name) in table.names]
    stated = {column.name: find_stated_units(column, table, table.names.index(suggested[column.name])) for column in columns}
    return {name: pair for name, pair in stated.items() if needs_unit_conversion(*pair)}


def _is_constant(column: Column, text: str) -> bool:
    value = parse_float(text)
    return text != column.origin if text == ABSENT else column.part is None and value is not None and value == value


def _find_absent_categories(task: Task, table: Table, missing: Collection[str], unused: Sequence[str]) -> list[str]:
    """Return the task's one-hot columns that the file seems to lack only because their category never occurs in it.

    These should be filled with 0 rather than matched to a similar name, such as color_yellow to color_green.
    """
    same_name = {_normalize_name(name) for name in unused}
    found = {name: _find_siblings(name, task, table) for name in missing if _normalize_name(name) not in same_name}
    if not any(found.values()):
        return []
    block = next(table.blocks())
    values = {name: list(map(parse_float, cells)) for name, cells in zip(table.names, block.columns, strict=True)}
    return [name for name, others in found.items() if others and _is_one_hot([values[other] for other in others])]


def _find_siblings(name: str, task: Task, table: Table) -> list[str]:
    """Return the likely members of the same one-hot group as column `name`, such as `color_red` for `color_blue`.

    These are the columns in both the task and the file that share the longest delimited prefix with it.
    """
    for end in reversed([match.end() for match in ONE_HOT_SEPARATOR.finditer(name)]):
        if found := [c.name for c in task.columns if c.name.startswith(name[:end]) and c.name in table.names]:
            return found
    return []


def _is_one_hot(columns: Sequence[Sequence[float | None]]) -> bool:
    """Return True if the columns contain only 0 and 1, with at most one 1 per row."""
    return all(set(row) <= {0.0, 1.0} and sum(value == 1.0 for value in row) <= 1 for row in zip(*columns, strict=True))


def suggest(missing: Iterable[str], unused: Iterable[str]) -> dict[str, str]:
    """Return a mapping from `missing` task columns to similarly named `unused` file columns, pairing the closest names first."""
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
    return max(_text_similarity(a, b), UNITLESS_WEIGHT * _text_similarity(*bare) if bare != (a, b) else 0.0)


def _text_similarity(a: str, b: str) -> float:
    a, b = _normalize_name(a), _normalize_name(b)
    if not a or not b:
        return 0.0
    similarity = difflib.SequenceMatcher(None, a, b).ratio()
    if a.startswith(b) or b.startswith(a):
        return max(similarity, 0.8)
    shorter, longer = sorted((a, b), key=len)
    return max(similarity, MIN_SIMILARITY) if len(shorter) >= MIN_SUBSTRING_LENGTH and shorter in longer else similarity


def _normalize_name(name: str) -> str:
    """Remove case, accents and punctuation from a name."""
    return "".join(c for c in unicodedata.normalize("NFKD", name).casefold() if c.isalnum())


def _format_list(names: Sequence[str]) -> str:
    shown = ", ".join(names[:MAX_LISTED])
    return shown if len(names) <= MAX_LISTED else f"{shown} and {len(names) - MAX_LISTED:,} more"
