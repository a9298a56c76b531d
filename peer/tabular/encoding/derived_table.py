"""The table that a task's definitions make of a mapped table: the rows of its population, with the
derived columns appended.

The source columns are read exactly as a study reads them, which costs one more pass over the file.
Profiling, encoding and previews then treat a derived column like any column of a file.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import compress

import numpy as np

from protocol.cards.task_definitions import TaskDefinitions
from protocol.studies.queries import StudyColumn
from protocol.wire import WireError

from ...expressions.definition_text import format_population
from ...expressions.errors import StudyError
from ...expressions.local_table import Frame, Ints, Mask
from ...expressions.task_definitions import evaluate_definitions, list_compared_labels
from ...learning.errors import DataError
from ...text.cell_text import category_key
from ...text.user_messages import add_hint
from ..dates.date_formats import detect_date_format
from ..io.cells.fast_numbers import NumberCells
from ..io.cells.number_formats import ColumnFormat
from ..io.delimited.non_data_row_filter import IrregularLines
from ..io.delimited.tokenizer import Block
from ..io.growing_file_reader import ProgressCallback
from ..io.table import Table, quote_cell
from ..mapping.column_request import describe_invalid_definitions
from ..mapping.mapped_table import MappedTable
from .encoders import select_overrides
from .typed_columns import read_typed_columns


@dataclass(frozen=True, slots=True)
class _DerivedRows:
    """The rows of `table` that `is_member` marks, followed by the columns `names` of `frame`. Only
    the columns at `places` keep cells.
    """

    table: Table
    places: Collection[int]
    frame: Frame
    names: Sequence[str]
    is_member: Mask | None

    def blocks(
        self, on_progress: ProgressCallback | None, irregular: IrregularLines
    ) -> Iterator[Block]:
        start = 0
        for block in self.table.blocks(on_progress, irregular):
            rows = np.arange(start, start + len(block.lines))
            start += len(block.lines)
            if start > len(self.frame):
                raise DataError(
                    f"{self.table.source.label} changed while it was read.", "try again"
                )
            if self.is_member is not None:
                is_selected = self.is_member[rows]
                rows = rows[is_selected]
                block = self._select(block, is_selected.tolist())
            if len(rows):
                derived = [_format_cells(self.frame, name, rows) for name in self.names]
                yield Block(block.lines, (*block.columns, *derived))

    def _select(self, block: Block, is_selected: Sequence[bool]) -> Block:
        lines = list(compress(block.lines, is_selected))
        empty = ("",) * len(lines)
        columns = [
            tuple(compress(cells, is_selected)) if place in self.places else empty
            for place, cells in enumerate(block.columns)
        ]
        return Block(lines, tuple(columns))

    def describe_line(self, line: int) -> str:
        return self.table.describe_line(line)


def derive_table(
    mapped: MappedTable,
    definitions: TaskDefinitions,
    names: Sequence[str],
    *,
    is_shared: bool = True,
    keeps_all_columns: bool = False,
) -> tuple[MappedTable, Mask | None]:
    """Apply a task's definitions to a table in which their source columns are mapped, and append
    the derived columns `names`.

    Return the new table and, if there is a condition, a mask of the original rows that it holds.
    `is_shared` has the same meaning as in `map_table`. Unless `keeps_all_columns`, the cells of
    unmapped columns may be blank. Raises DataError.
    """
    sources, notes, doubts = read_typed_columns(mapped, definitions.columns)
    if not mapped.is_new:
        notes += [doubt.describe(mapped.request.command.format) for doubt in doubts]
    for column in definitions.columns:
        if is_shared and not column.is_numeric and not mapped.is_absent(column.name):
            notes += _check_spellings(
                mapped,
                column,
                sources.labels[column.name],
                list_compared_labels(definitions, column.name),
            )
    try:
        frame, is_member = evaluate_definitions(definitions, sources)
    except (StudyError, WireError) as error:
        raise describe_invalid_definitions(mapped.request.name, error) from None
    table = mapped.table
    if is_member is not None:
        notes.append(_describe_population(mapped, definitions, is_member))

    if keeps_all_columns:
        places: Collection[int] = range(len(table.names))
    else:
        places = {place for place in mapped.locations.values() if isinstance(place, int)}
    forms = table.forms or (ColumnFormat(table.has_decimal_comma),) * len(table.names)
    derived = replace(
        table,
        names=(*table.names, *names),
        notes=(*table.notes, *notes),
        dialect=None,
        forms=(*forms, *(ColumnFormat(False, frame.schema[name].is_numeric) for name in names)),
        units=(*table.units, *[""] * len(names)) if table.units else (),
        derived=_DerivedRows(table, places, frame, names, is_member),
    )
    locations = {name: place for place, name in enumerate(names, len(table.names))}
    date_formats = dict(mapped.date_formats)
    for name in names:
        if frame.schema[name].is_date:
            date_formats[name] = detect_date_format(["2000-01-31"])
    return replace(
        mapped,
        table=derived,
        locations={**mapped.locations, **locations},
        date_formats=date_formats,
    ), is_member


def _format_cells(frame: Frame, name: str, rows: Ints) -> Sequence[str]:
    """Return some values of a derived column as cells."""
    values = frame.values[name][rows]
    column = frame.schema[name]
    if column.is_date:
        dates = np.nan_to_num(values).astype("datetime64[D]").astype(str)
        return list(np.where(np.isnan(values), "", dates).tolist())
    if column.is_numeric:
        return NumberCells(values)
    labels = [*frame.labels[name], ""]
    return [labels[code] for code in np.nan_to_num(values, nan=-1).astype(np.int64).tolist()]


def _describe_population(mapped: MappedTable, definitions: TaskDefinitions, is_member: Mask) -> str:
    """Return a note on the size of the population. Raises DataError if it is empty, unless the
    table is noisy.
    """
    condition = format_population(definitions)
    if not is_member.any() and not mapped.is_noisy:
        raise DataError(
            f"No row of {mapped.table.source.label} meets the condition {condition}.",
            "check the file's units and spellings",
        )
    return f"{is_member.sum():,} of {len(is_member):,} rows meet the condition {condition}."


def _check_spellings(
    mapped: MappedTable, column: StudyColumn, labels: Sequence[str], compared: Sequence[str]
) -> list[str]:
    """Return a note if the file has none of the categories with which the expressions compare a
    column.

    Raises DataError if the file has other values than the author's instead. A comparison with 'yes'
    would be false for every "ja". For a noisy table, that error becomes a note.
    """
    present = set(map(category_key, labels))
    if not compared or present.intersection(map(category_key, compared)):
        return []
    problem = f"No row of {mapped.table.source.label} has {quote_cell(compared[0])} in {column.name}, which the task's definitions use."
    entries = select_overrides(mapped.mapping, column.name)
    confirmed = [
        cell for cell, meaning in entries.items() if category_key(cell) == category_key(meaning)
    ]
    known = {category_key(label) for label in (*(column.levels or ()), *confirmed)}
    unknown = [label for label in labels if category_key(label) not in known]
    if not unknown or column.levels is None or column.has_other:
        return [problem]
    listed = ", ".join(map(quote_cell, unknown[:5]))
    advice = f"The file has {listed}. Replace VALUE by one of {', '.join(column.levels[:12])}, by NA, or by the value itself to keep it."
    command = mapped.request.command.format(
        {f"{column.name}:{label}": "VALUE" for label in unknown[:5]}
    )
    if mapped.is_noisy:
        return [add_hint(f"{problem} {advice}", f"Run: {command}")]
    raise DataError(f"{problem} {advice}", command)
