"""Pivoting of long-format tables, and carrying of baseline values to repeated visits."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final

import numpy as np

from ...learning.errors import DataError
from ...learning.measurement_units import looks_like_unit
from ...text.cell_text import MISSING
from ...text.user_messages import suggest_options
from ..dates.date_formats import DateFormatDetector
from .delimited.non_data_row_filter import IrregularLines
from .delimited.tokenizer import Block
from .formats.conversion_to_csv import check_column_count
from .growing_file_reader import ProgressCallback
from .text_table import BLOCK_ROWS, Table, capitalize_first, make_names_unique, quote_cell

Row = tuple[int, Sequence[str]]
"""A line number and the cells of a row."""

MAX_CELLS: Final = 5_000_000
"""Maximum number of cells that reshaping holds in memory. Each takes roughly 100 bytes."""

MAX_CONFLICT_FRACTION: Final = 0.01
"""Fraction of pivoted rows that may have two values for a cell, as at the end of summer time. More
mean that a key is absent.
"""

MAX_EVENT_LOG_VALUES: Final = 1.25
"""Mean number of values per timestamp below which the entities evidently report at different
times.
"""

UNIT_COLUMN: Final = re.compile(
    r"(.*?)[ _.-]?(units?|uom|unit_of_measure(ment)?|einheit)( \(\d+\)|\.\d+)?", re.IGNORECASE
)
"""Pattern for the name of a column that holds the unit of another column."""


@dataclass(frozen=True, slots=True)
class _ReshapedRows:
    original: Table
    rows: Sequence[Row]

    def blocks(
        self, on_progress: ProgressCallback | None, irregular: IrregularLines
    ) -> Iterator[Block]:
        rows = iter(self.rows)
        while batch := list(islice(rows, BLOCK_ROWS)):
            yield Block(
                [line for line, _ in batch], tuple(zip(*(cells for _, cells in batch), strict=True))
            )

    def describe_line(self, line: int) -> str:
        return self.original.describe_line(line)


@dataclass(frozen=True, slots=True)
class FilledRows(_ReshapedRows):
    """Pivoted rows in the order of time, in which each value is repeated until the next one.

    `reported_at` holds the wall-clock times, in seconds, of each of the last columns' own readings.
    """

    reported_at: Sequence[Sequence[int]]


@dataclass(slots=True)
class _PivotGroup:
    """One output row of a long-to-wide pivot: the first input row with its key, and the value for
    each new column.
    """

    line: int
    cells: Sequence[str]
    values: dict[str, str] = field(default_factory=dict)


def pivot_table(table: Table, columns: Sequence[str]) -> Table:
    """Pivot a table from long to wide format. Raises DataError.

    `columns` is (entity, key, …, value), such as (sensor, time, reading). The result has one column
    per entity and one row per key. Other columns are kept if they are constant for each key. An
    entity measured in two units becomes two columns.
    """
    if len(set(columns)) < max(len(columns), 3):
        raise DataError(
            "--pivot needs three or more different columns.",
            suggest_options(
                "--pivot ENTITY,TIME,VALUE", "name the quantity, time and value columns", "pivot"
            ),
        )
    entity, *keys, value = (_find_column(table, name) for name in columns)
    rows, notes = _load_rows(table)
    groups, kept = _group_by_key(table, rows, entity, keys, value, notes)
    entities = sorted({name for group in groups for name in group.values})
    check_column_count(f"The pivoted {table.source.label}", len(kept) + len(entities))
    _check_cell_count(table, len(groups) * len(entities))
    notes.append(
        f"{len(rows):,} rows were pivoted into {len(groups):,}, with one column per {columns[0]}."
    )
    if dropped := [name for k, name in enumerate(table.names) if k not in (*kept, entity, value)]:
        notes.append(f"Left out by the pivot: {', '.join(dropped)}.")
    reported_at = None
    if len(keys) == 1 and len(entities) > 1 and len(rows) < MAX_EVENT_LOG_VALUES * len(groups):
        reported_at = _fill_forward(groups, keys[0])
    if reported_at is not None:
        notes.append(
            "The values were recorded at different times, so each is repeated until the next one."
        )
    wide = [
        (
            group.line,
            [*(group.cells[k] for k in kept), *(group.values.get(name, "") for name in entities)],
        )
        for group in groups
    ]
    names, renamed = make_names_unique([*(table.names[k] for k in kept), *entities])
    units = tuple(table.units[k] for k in (*kept, *[value] * len(entities))) if table.units else ()
    derived = _ReshapedRows(table, wide)
    if reported_at is not None:
        derived = FilledRows(table, wide, [reported_at[name] for name in entities])
    return replace(
        table,
        names=names,
        notes=(*notes, *renamed),
        dialect=None,
        units=units,
        derived=derived,
    )


def _group_by_key(
    table: Table,
    rows: Sequence[Row],
    entity: int,
    keys: Sequence[int],
    value: int,
    notes: list[str],
) -> tuple[list[_PivotGroup], list[int]]:
    """Group long-format rows by their `keys` columns for pivoting.

    Return the groups and the indices of the columns that are constant within every group.
    """
    others = [k for k in range(len(table.names)) if k not in (entity, value, *keys)]
    unit_columns = (k for k in others if UNIT_COLUMN.fullmatch(table.names[k]))
    unit = next(
        (k for k in unit_columns if any(map(looks_like_unit, {cells[k] for _, cells in rows}))),
        None,
    )
    constant = [k for k in others if k != unit]
    groups: dict[tuple[str, ...], _PivotGroup] = {}
    conflicts = []
    for line, cells in rows:
        group = groups.setdefault(tuple(cells[k] for k in keys), _PivotGroup(line, cells))
        constant = [k for k in constant if cells[k] == group.cells[k]]
        name = (
            cells[entity] if unit is None or not cells[unit] else f"{cells[entity]} ({cells[unit]})"
        )
        if cells[value] and group.values.setdefault(name, cells[value]) != cells[value]:
            conflicts.append((line, name))
    if conflicts:
        (line, name), key = conflicts[0], " and ".join(table.names[k] for k in keys)
        problem = f"{capitalize_first(table.describe_line(line))} has a second value of {quote_cell(name)} for the same {key}"
        if len(conflicts) > MAX_CONFLICT_FRACTION * len(rows):
            advice = "name all columns that identify a row"
            remedy = suggest_options(
                f"{advice}: --pivot ENTITY,PATIENT,TIME,VALUE", advice, "pivot"
            )
            raise DataError(f"{problem}.", remedy)
        notes.append(f"{problem}. The first value is used ({len(conflicts):,} in all).")
    return list(groups.values()), [*keys, *constant]


def _fill_forward(groups: list[_PivotGroup], key: int) -> dict[str, list[int]] | None:
    """Sort pivoted rows in place by the timestamp in column `key`, and forward-fill their missing
    values.

    Return the times of each entity's own values, or None, without changes, if that column does not
    consist of dates.
    """
    cells, detector = [group.cells[key] for group in groups], DateFormatDetector(allow_unix=True)
    detector.add(cells)
    if (
        detector.form is None
        or not detector.form.has_date
        or detector.form.is_period
        or detector.n_missing
    ):
        return None
    times = detector.form.parse(cells)
    # The text orders fractions of a second.
    order = np.lexsort((np.array(cells), times))
    groups[:] = [groups[k] for k in order]
    latest: dict[str, str] = {}
    reported_at: dict[str, list[int]] = {}
    for group, time_s in zip(groups, times[order].astype(np.int64).tolist(), strict=True):
        for name in group.values:
            reported_at.setdefault(name, []).append(time_s)
        group.values = latest = latest | group.values
    return reported_at


def carry_baseline(table: Table, column: str) -> Table:
    """Return a table of repeated visits with each subject's baseline values, present only in the
    first row, copied to the later rows.

    `column` identifies the subject. A first row without any visit values is dropped if visits
    follow it. Raises DataError.
    """
    key = _find_column(table, column)
    rows, notes = _load_rows(table)
    baseline = find_baseline_columns((cells for _, cells in rows), key)
    visit = [
        k
        for k in range(len(table.names))
        if k not in baseline and any(_is_empty(cells[k]) for _, cells in rows)
    ]
    first = {
        cells[key]: (line, cells) for line, cells in reversed(rows) if not _is_empty(cells[key])
    }
    revisited = {cells[key] for line, cells in rows if first.get(cells[key], (line,))[0] != line}
    # Baseline rows are separate from visits only if some column is filled in visits alone.
    is_separate = any(
        all(_is_empty(cells[k]) for _, cells in first.values())
        and any(cells[k] for _, cells in rows)
        for k in visit
    )
    carried: list[Row] = []
    for line, cells in rows:
        first_line, first_cells = first.get(cells[key], (line, cells))
        if not (
            is_separate
            and line == first_line
            and cells[key] in revisited
            and all(_is_empty(cells[k]) for k in visit)
        ):
            carried.append(
                (line, [first_cells[k] if k in baseline else cell for k, cell in enumerate(cells)])
            )
    names = ", ".join(table.names[k] for k in sorted(baseline)) or "nothing"
    notes.append(f"Carried from the first row of each {column} to its other rows: {names}.")
    if len(carried) < len(rows):
        notes.append(f"Baseline rows merged into their visits: {len(rows) - len(carried):,}.")
    return replace(table, notes=tuple(notes), dialect=None, derived=_ReshapedRows(table, carried))


def find_baseline_columns(rows: Iterable[Sequence[str]], key: int) -> set[int]:
    """Return the columns of a repeated-visits table that are filled only in each subject's first
    row. `key` is the subject id column.
    """
    seen: set[str] = set()
    in_first: set[int] = set()
    in_later: set[int] = set()
    for cells in rows:
        if not _is_empty(cells[key]):
            (in_later if cells[key] in seen else in_first).update(
                k for k, cell in enumerate(cells) if not _is_empty(cell)
            )
            seen.add(cells[key])
    return in_first - in_later if in_later else set()


def _is_empty(cell: str) -> bool:
    return cell.lower() in MISSING


def _load_rows(table: Table) -> tuple[list[Row], list[str]]:
    """Read a whole table into memory, and return its rows and the parser's messages for the user,
    such as reports of skipped lines.
    """
    rows: list[Row] = []
    irregular = IrregularLines()
    for block in table.blocks(None, irregular):
        rows += zip(block.lines, zip(*block.columns, strict=True), strict=True)
        _check_cell_count(table, len(rows) * len(table.names))
    return rows, [*table.notes, *irregular.describe()]


def _check_cell_count(table: Table, count: int) -> None:
    if count > MAX_CELLS:
        raise DataError(
            f"{table.source.label} is too large to reshape: the limit is {MAX_CELLS:,} cells.",
            "export fewer rows or columns",
        )


def _find_column(table: Table, name: str) -> int:
    if name not in table.names:
        raise DataError(
            f"{table.source.label} has no column {name}; it has {', '.join(table.names[:12])}.",
            "check the column's name",
        )
    return table.names.index(name)
