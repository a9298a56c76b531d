"""Concatenation of the files in a folder or glob pattern, such as daily logs. Columns are matched by name."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ...learning.errors import DataError
from ...learning.measurement_units import needs_unit_conversion
from .conversion_to_csv import check_column_count, check_text_size
from .file_validation import source_label
from .growing_file_reader import ProgressCallback
from .non_data_row_filter import IrregularLines
from .source_spec import split_sheet_source, stat_source
from .text_table import EmptyTable, Table
from .tokenizer import Block

MAX_FILES: Final = 5000
"""Maximum number of files in one source: more than ten years of daily files."""

LINES_PER_FILE: Final = 1 << 32
"""A row's location is its file's index times this constant, plus its line number."""

MAX_NOTES: Final = 6
"""Maximum number of notes passed on from the individual files."""

SELECT_HINT: Final = "select the files that belong together with a quoted pattern, such as 'logs/2026-*.csv'"


@dataclass(frozen=True, slots=True)
class _ConcatenatedRows:
    tables: Sequence[Table]
    names: Sequence[str]

    def blocks(self, on_progress: ProgressCallback | None, irregular: IrregularLines) -> Iterator[Block]:
        for index, table in enumerate(self.tables):
            for block in table.blocks(None, irregular):
                columns, empty = dict(zip(table.names, block.columns, strict=True)), ("",) * len(block.lines)
                yield Block([index * LINES_PER_FILE + line for line in block.lines], tuple(columns.get(name, empty) for name in self.names))
            if on_progress is not None:
                on_progress((index + 1) / len(self.tables))

    def describe_line(self, line: int) -> str:
        return self.tables[line // LINES_PER_FILE].describe_line(line % LINES_PER_FILE)


def concatenate_files(source: str, files: Sequence[Path], read: Callable[[str, bool], Table], *, is_growing: bool) -> Table:
    """Combine the rows of several data files into one table, matching columns by name. `read` opens each file.

    Raises DataError if no file has rows, or if their columns or number formats are incompatible.
    """
    tables = list(_open_files(source, files, read, is_growing=is_growing))
    if not tables:
        raise DataError(f"There is no file with rows in the folder or pattern {source}.", "check the folder or pattern")
    first = tables[0]
    for table in tables[1:]:
        pair = f"{source_label(first.source)} and {source_label(table.source)}"
        if 2 * len(set(first.names) & set(table.names)) <= min(len(first.names), len(table.names)):
            raise DataError(f"{pair} have different columns.", SELECT_HINT)
        if table.has_decimal_comma != first.has_decimal_comma:
            raise DataError(f"{pair} have different delimiters, so their number formats may differ too.", SELECT_HINT)
    names = tuple(dict.fromkeys(name for table in tables for name in table.names))
    check_column_count(source_label(source), len(names))
    notes = [f"Files read: {len(tables):,}, from {source_label(first.source)} to {source_label(tables[-1].source)}."]
    if len(tables) < len(files):
        notes.append(f"Files skipped because they have no rows: {len(files) - len(tables):,}.")
    if partial := [name for name in names if any(name not in table.names for table in tables)]:
        notes.append(f"Some files lack {', '.join(partial[:12])}; those cells count as missing.")
    notes += list(dict.fromkeys(note for table in tables for note in table.notes))[:MAX_NOTES]
    units = _merge_units(tables, names)
    return Table(source, names, tuple(notes), first.has_decimal_comma, None, units=units, derived=_ConcatenatedRows(tables, names))


def _open_files(source: str, files: Sequence[Path], read: Callable[[str, bool], Table], *, is_growing: bool) -> Iterator[Table]:
    """Open the data files of a folder or glob pattern, and yield a table for each one that has rows.

    `is_growing` (still being written) applies only to the newest file.
    """
    name, part = source_label(source), split_sheet_source(source)[1]
    if len(files) > MAX_FILES:
        raise DataError(f"{name} has {len(files):,} files; the limit is {MAX_FILES:,}.", SELECT_HINT)
    stamps = {file: stamp for file in files if (stamp := stat_source(str(file))) and stamp[1]}
    check_text_size(name, sum(stamp[1] for stamp in stamps.values()))
    newest, size_bytes = max(stamps.values(), default=None), 0
    for file, stamp in stamps.items():
        try:
            table = read(str(file) if part is None else f"{file}#{part}", is_growing and stamp == newest)
        except EmptyTable:
            continue
        size_bytes += table.dialect.end if table.dialect else 0
        check_text_size(name, size_bytes)
        yield table


def _merge_units(tables: Sequence[Table], names: Sequence[str]) -> tuple[str, ...]:
    units: dict[str, str] = {}
    for table in tables:
        for name, unit in zip(table.names, table.units, strict=False):
            if unit and needs_unit_conversion(unit, units.setdefault(name, unit)):
                raise DataError(
                    f"{source_label(table.source)} has {name} in {unit}, but earlier files have it in {units[name]}.", SELECT_HINT
                )
    return tuple(units.get(name, "") for name in names)
