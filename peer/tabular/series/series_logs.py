"""Reading of all selected series of a log in one pass. Each is then treated like the log of a task
of its own.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import compress
from typing import Final

import numpy as np

from protocol.cards.forecasts import Forecast
from protocol.cards.tasks import Column, Task

from ...learning.errors import DataError
from ...learning.forecasting.series import Integers
from ...learning.models.forecast import get_settings
from ...learning.stats.sufficient_statistics import Floats
from ..io.cells.label_text import shorten_label
from ..io.delimited.tokenizer import Block
from ..io.source_spec import SourceLike
from ..io.table import Table
from ..mapping.unit_conversion import written_unit
from ..profiling.number_format_inference import MIXED_UNITS
from .mixed_series import SeriesChecker
from .reading_kinds import find_stated_kind, interpret_name
from .readings import RawLog, Readings, order_log, parse_rows, resample_for_task
from .series_selection import Selection, find_selection

MAX_SERIES: Final = 1000
"""A column with more labels than this identifies rows. Each series also costs the daemon up to a
few megabytes.
"""

MAX_UNIT_BYTES: Final = 32
"""The longest unit that fits on a card."""


@dataclass(frozen=True, slots=True)
class SeriesName:
    """The `name` of a series, the table's `column` that holds its readings, and their `unit`."""

    name: str
    column: str
    unit: str | None

    def build_task(self, task: Task) -> Task:
        """Return the task as it applies to this series alone."""
        settings = adapt_settings(get_settings(task), self.name, self.column, self.unit)
        return replace(
            task, columns=(task.columns[0], Column(self.name, True, self.unit)), forecast=settings
        )


def adapt_settings(settings: Forecast, name: str, column: str, unit: str | None = None) -> Forecast:
    """Return the settings for one of several series. Unless the card says what they measure, the
    name of the series or of its column suggests it.
    """
    if settings.readings is not None:
        return settings
    name_hint = interpret_name(name, unit)
    column_hint = interpret_name(column, unit)
    if "amount" in (name_hint.kind, column_hint.kind):
        return replace(settings, readings="amount")
    if name_hint.kind is None and column_hint.kind == "level" and not column_hint.is_ambiguous:
        return replace(settings, readings="level")
    return settings


def read_all_series(
    task: Task,
    source: SourceLike,
    mapping: Mapping[str, str],
    *,
    is_growing: bool = False,
    now: float | None = None,
) -> Iterator[tuple[Task, Readings]]:
    """Yield the task and the periods of each selected series. `now` is as for `resample`.

    Raises DataError.
    """
    for series, log in parse_series(task, source, mapping, is_growing=is_growing).items():
        own_task = series.build_task(task)
        yield own_task, resample_for_task(order_log(log), own_task, now)


def parse_series(
    task: Task,
    source: SourceLike,
    mapping: Mapping[str, str],
    *,
    is_growing: bool = False,
    is_excerpt: bool = False,
) -> dict[SeriesName, RawLog]:
    """Return the readings of each selected series that has any, in the order of their names.

    Unless the source is an excerpt, raises DataError if there are none, or if one of them mixes
    several.
    """
    parsed = parse_rows(task, source, mapping, is_growing=is_growing)
    table = parsed.table
    selection = find_selection(task, table.names, mapping)
    if selection is None:
        raise DataError(f"{table.source.label} changed while it was read.", "try again")
    selection = replace(
        selection,
        columns=tuple(name for name in selection.columns if name not in parsed.time_columns),
    )
    checker = SeriesChecker(table, parsed.time_columns, selection.columns)
    logs = {}
    for series, (rows, values) in _collect_readings(table, selection, parsed.times_s):
        if not is_excerpt:
            checker.check(rows, parsed.times_s[rows].astype(np.int64), values)
        logs[series] = parsed.build_log(rows, values, find_stated_kind(mapping, series.name))
    if not logs and not is_excerpt:
        raise DataError(
            f"{table.source.label} has no row with both a time and a number in {task.columns[1].name}.",
            "chinwag data check",
        )
    return logs


def _collect_readings(
    table: Table, selection: Selection, times_s: Floats
) -> Iterator[tuple[SeriesName, tuple[Integers, Floats]]]:
    """Yield the rows and values of each series. Blank cells are skipped at once, since most cells
    of a feed's log are blank.
    """
    parts: dict[SeriesName, list[tuple[Integers, Floats]]] = defaultdict(list)
    start = 0
    for block in table.blocks():
        has_time = ~np.isnan(times_s[start : start + len(block.lines)])
        for column in selection.columns:
            place = table.names.index(column)
            cells = block.columns[place][: len(has_time)]
            rows = np.fromiter(compress(range(len(cells)), cells), np.int64)
            values, _ = table.parse_numbers(place, list(filter(None, cells)))
            is_usable = has_time[rows] & np.isfinite(values)
            rows = rows[is_usable]
            values = values[is_usable]
            for name, positions in _group_rows(table, block, selection, column, rows).items():
                series = SeriesName(shorten_label(name), column, _find_unit(table, place))
                parts[series].append((start + rows[positions], values[positions]))
        if len(parts) > MAX_SERIES:
            raise DataError(
                f"{table.source.label} has more than {MAX_SERIES:,} series.",
                "check the column that names the sensors",
            )
        start += len(block.lines)
    for series in sorted(parts, key=lambda each: each.name):
        all_rows, all_values = zip(*parts.pop(series), strict=True)
        yield series, (np.concatenate(all_rows), np.concatenate(all_values))


def _group_rows(
    table: Table, block: Block, selection: Selection, column: str, rows: Integers
) -> Mapping[str, Sequence[int] | slice]:
    """Return the positions in `rows` that belong to each series of a column."""
    if not len(rows):
        return {}
    if selection.by is None:
        return {column: slice(None)}
    labels = block.columns[table.names.index(selection.by)]
    by_label = defaultdict(list)
    for position, row in enumerate(rows.tolist()):
        by_label[labels[row]].append(position)
    groups: dict[str, list[int]] = defaultdict(list)
    for label, positions in by_label.items():
        name = "".join(filter(str.isprintable, label)) or f"no {selection.by}"
        if len(selection.columns) > 1:
            name += f".{column}"
        groups[name] += positions
    return groups


def _find_unit(table: Table, place: int) -> str | None:
    unit = written_unit(table, place)
    if not unit or MIXED_UNITS in unit or len(unit.encode()) > MAX_UNIT_BYTES:
        return None
    return unit
