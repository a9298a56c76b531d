"""The rows that a user or a program enters as values, opened as tables."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np

from protocol.cards.tasks import Task

from ..learning.errors import DataError
from ..text.cell_text import parse_float
from .encoding.training_reading import TrainingReading
from .io.cells.fast_numbers import NumberCells
from .io.delimited.non_data_row_filter import IrregularLines
from .io.delimited.tokenizer import Block
from .io.growing_file_reader import ProgressCallback
from .io.memory_source import MemorySource
from .io.table import Table, quote_cell
from .mapping.column_request import request_task_columns
from .profiling.number_conventions import has_only_measurements
from .settled_source import SettledSource


@dataclass(frozen=True, slots=True)
class _SomeRows(MemorySource):
    """The rows of a list that have the numbers `lines`, which count from 1."""

    lines: Sequence[int] = field(kw_only=True)

    def blocks(
        self, on_progress: ProgressCallback | None, irregular: IrregularLines
    ) -> Iterator[Block]:
        yield Block(self.lines, tuple(self.columns.values()))


def open_entered_rows(
    task: Task,
    rows: Sequence[Mapping[str, str | float | None]],
    training: TrainingReading,
    local_columns: Sequence[str] = (),
) -> list[Table]:
    """Return tables that hold the rows, the largest first. Raises DataError for an unknown column.

    A point is a decimal point in an entered number, whatever it is in the training file. Numbers
    therefore share no column with texts such as "1,5" or "<5", which are read as in a file.
    """
    request = request_task_columns(task, needs_target=False, has_population=False)
    names = [*request.names, *local_columns]
    unknown = sorted({name for values in rows for name in values}.difference(names))
    if unknown:
        raise DataError(
            f"The task {task.name} has no column {quote_cell(unknown[0])}.",
            "check the column's name",
        )
    numeric = {column.name for column in request.select("number")}
    groups: dict[tuple[type, ...], dict[int, list[str | float]]] = {}
    for line, values in enumerate(rows, 1):
        cells = [_read_value(values.get(name), is_numeric=name in numeric) for name in names]
        groups.setdefault(tuple(map(type, cells)), {})[line] = cells
    ordered = sorted(groups.values(), key=len, reverse=True)
    return [_open_group(names, group, training) for group in ordered]


def _read_value(value: str | float | None, *, is_numeric: bool) -> str | float:
    text = "" if value is None else str(value).strip()
    number = parse_float(text) if is_numeric else None
    return text if number is None else number


def _open_group(
    names: Sequence[str], rows: Mapping[int, Sequence[str | float]], training: TrainingReading
) -> Table:
    columns: dict[str, Sequence[str]] = {
        name: cells if isinstance(cells[0], str) else NumberCells(np.array(cells))
        for name, cells in zip(names, zip(*rows.values(), strict=True), strict=True)
    }
    table = _SomeRows("the entered values", columns=columns, lines=list(rows)).open()
    if has_only_measurements(columns.values(), training.numbers.values()):
        # Inferring the formats would take most of the time for a wide row, such as an embedding.
        return SettledSource(table.source.location, table=table, date_formats={}).open()
    return table
