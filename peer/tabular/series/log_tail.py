"""Reading of the rows that are appended to a log, in the formats that a full read has settled.

What a cell means depends on the whole table: the order of day and month, the thousands separator,
the numbers that stand for missing values. A `LogTail` keeps those decisions and applies them to new
lines. It refuses lines that could have changed a decision, and the caller then reads the whole log
again. It serves any number of columns, and tails on the same file tokenize each excerpt only once.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from pathlib import Path
from typing import Final

import numpy as np

from protocol.cards.tasks import Task

from ...learning.errors import DataError
from ..dates.date_formats import DateFormat
from ..dates.split_timestamps import find_date_column
from ..io.cells.number_formats import ColumnFormat
from ..io.delimited.non_data_row_filter import IrregularLines
from ..io.file_listing import list_files
from ..io.formats.file_formats import has_text_lines
from ..io.log_excerpts import TextSource, read_excerpt
from ..io.memory_source import MemorySource
from ..io.source_spec import Source
from ..io.table import Table, read_table
from ..loader import prepare_table
from ..profiling.missing_codes import MissingCodeDetector
from ..settled_source import SettledSource
from .series_selection import find_selection

CONTEXT_BYTES: Final = 8192
"""New lines are read together with this much of the text before them, because a pivot or a footer
can span several lines.
"""

MAX_APPENDED_BYTES: Final = 1024 * 1024
"""More new text than this is left to a full read, which has a process and a memory limit of its
own.
"""

ZERO_DIGITS: Final = str.maketrans("123456789", "0" * 9)
LONG_NUMBER: Final = re.compile("0{4,}")
EMPTY_LAST_ROW: Final = re.compile(rb'\n[ "]*+[,;|\t][ ",;|\t]*+[\r\n]*+\Z')

Columns = Mapping[str, Sequence[str]]


class FullReadNeeded(Exception):
    """The appended lines cannot be interpreted without the rest of the log."""


@dataclass(slots=True)
class ColumnEvidence:
    """The evidence for the format of a column: the `shapes` of its cells, such as 00.0, and the
    range and codes of its numbers.
    """

    shapes: set[str] = field(default_factory=set)
    numbers: MissingCodeDetector = field(default_factory=MissingCodeDetector)

    def add(self, cells: Sequence[str], form: ColumnFormat) -> bool:
        """Take in further cells, and return True if they could lead to another format."""
        n_shapes = len(self.shapes)
        missing_codes, _ = self.numbers.classify()
        shapes = set("\n".join(cells).translate(ZERO_DIGITS).split("\n"))
        self.shapes.update(LONG_NUMBER.sub("0000", shape) for shape in shapes if shape)
        if form.is_number:
            values, _ = replace(form, sentinels=frozenset()).parse(cells)
            self.numbers.add_array(values[np.isfinite(values)])
        return len(self.shapes) != n_shapes or self.numbers.classify()[0] != missing_codes


@dataclass(slots=True)
class LogTail:
    """The position up to which a log has been read, and the formats of its columns.

    Attributes
    ----------
    file : Source
        The file that is being appended to, with the layout options of the whole source.
    offset : int
        The end of the last line that was read.
    evidence : dict of str to ColumnEvidence
        The evidence for the formats of the numbers and timestamps that are in use.
    """

    file: Source
    offset: int
    forms: dict[str, ColumnFormat]
    date_formats: dict[str, DateFormat | None]
    units: tuple[str, ...]
    has_decimal_comma: bool
    evidence: dict[str, ColumnEvidence]
    has_incomplete_line: bool = False

    def advance(self) -> tuple[SettledSource, SettledSource]:
        """Read the complete lines after `offset`. Return an excerpt of the log without them, and
        the same excerpt with them.

        The caller must know that the earlier text is unchanged. Raises FullReadNeeded, after which
        the tail must not be used again.
        """
        try:
            known_text = read_excerpt(self.file.path, self.offset - CONTEXT_BYTES, self.offset)
            new_text = self._read_new_lines()
            before, n_damaged_before = _tokenize(str(self.file), known_text)
            after, n_damaged = _tokenize(str(self.file), known_text + new_text)
        except (OSError, DataError) as error:
            raise FullReadNeeded(str(error)) from None
        if n_damaged != n_damaged_before:
            raise FullReadNeeded("only a full read can name the lines that are skipped")
        if not after.keys() <= self.forms.keys():
            raise FullReadNeeded("there is a new column")
        for name in self.evidence:
            added = Counter(after.get(name, ())) - Counter(before.get(name, ()))
            self._check_cells(name, [cell for cell in added.elements() if cell])
        self.offset += len(new_text)
        return self._settle(before), self._settle(after)

    def _read_new_lines(self) -> bytes:
        with self.file.path.open("rb") as file:
            file.seek(self.offset)
            text = file.read(MAX_APPENDED_BYTES)
        if len(text) == MAX_APPENDED_BYTES:
            raise FullReadNeeded("too much was appended")
        if text.endswith(b"}"):
            raise FullReadNeeded("a JSON record counts even without its newline")
        end = _find_last_line_end(text)
        self.has_incomplete_line = end < len(text)
        return text[:end]

    def _check_cells(self, name: str, cells: Sequence[str]) -> None:
        if not cells:
            return
        if self.evidence[name].add(cells, self.forms[name]):
            raise FullReadNeeded(f"{name} has a new kind of cell")
        date_format = self.date_formats.get(name)
        if (
            date_format is not None
            and date_format.is_unclear
            and np.isnat(date_format.parse(cells)).any()
        ):
            raise FullReadNeeded(f"{name} may have day and month in another order")

    def _settle(self, columns: Columns) -> SettledSource:
        n_rows = max(map(len, columns.values()))
        complete = {name: columns.get(name, [""] * n_rows) for name in self.forms}
        table = MemorySource(self.file.location, columns=complete).open()
        table = replace(
            table,
            forms=tuple(self.forms.values()),
            units=self.units,
            has_decimal_comma=self.has_decimal_comma,
        )
        return SettledSource(
            self.file.location, layout=self.file.layout, table=table, date_formats=self.date_formats
        )


def open_log(
    task: Task, source: Source, mapping: Mapping[str, str]
) -> tuple[SettledSource, LogTail | None]:
    """Open a log up to its last complete line, and settle the formats of a task's columns. Raises
    DataError.

    Also return the tail that follows these rows. There is none unless the newest file is text and
    stood still while it was opened.
    """
    end = _find_end(source)
    table = read_table(source, is_growing=True)
    has_moved = end != _find_end(source)
    mapped = prepare_table(
        task, table, _map_split_timestamp(task, table, mapping), purpose="prediction"
    ).mapped
    table = mapped.table
    columns = {
        name: table.names[place]
        for name, place in mapped.locations.items()
        if isinstance(place, int)
    }
    date_formats = {columns[name]: form for name, form in mapped.date_formats.items()}
    settled = SettledSource(
        source.location,
        source.part,
        source.layout,
        source.reading,
        table=table,
        date_formats=date_formats,
    )
    if end is None or has_moved or "carry" in source.layout:
        return settled, None

    path, offset = end
    forms = dict(zip(table.names, table.forms, strict=True))
    categories = {column.name for column in mapped.request.select("category")}
    watched = [column for name, column in columns.items() if name not in categories]
    selection = find_selection(task, table.names, mapping)
    if selection is not None:
        watched += selection.columns
    evidence = _collect_evidence(table, watched)
    file = replace(source, location=str(path))
    return settled, LogTail(
        file, offset, forms, date_formats, table.units, table.has_decimal_comma, evidence
    )


def _map_split_timestamp(task: Task, table: Table, mapping: Mapping[str, str]) -> Mapping[str, str]:
    """Return a mapping that takes a forecast's times from the column of dates, if the mapped column
    has only the time of day.
    """
    if task.forecast is None:
        return mapping
    name = task.columns[0].origin
    date_column = find_date_column(table, mapping.get(name, name))
    if date_column is None:
        return mapping
    return {**mapping, name: date_column}


def _collect_evidence(table: Table, names: Iterable[str]) -> dict[str, ColumnEvidence]:
    evidence = {name: ColumnEvidence() for name in names}
    for block in table.blocks():
        for name, cells, form in zip(table.names, block.columns, table.forms, strict=True):
            if name in evidence:
                evidence[name].add(list(filter(None, cells)), form)
    return evidence


def _find_end(source: Source) -> tuple[Path, int] | None:
    """Return a source's newest file and the end of its last complete line, or None if it has no
    lines of text.
    """
    try:
        files = list_files(source.path) or [source.path]
        written = [file for file in files if file.stat().st_size]
        path = max(written, key=lambda file: Source(str(file)).stat() or ())
        if not has_text_lines(path):
            return None
        with path.open("rb") as file:
            size_bytes = file.seek(0, os.SEEK_END)
            start = file.seek(max(size_bytes - MAX_APPENDED_BYTES, 0))
            text = file.read(size_bytes - start)
    except OSError, ValueError:
        return None
    # A JSON record is read as soon as it is closed, so it would be read again with its newline.
    if b"\n" not in text or text.endswith(b"}"):
        return None
    return path, start + _find_last_line_end(text)


def ends_in_empty_row(source: Source) -> bool:
    """Return True if the last complete line of a log has only separators. The reader omits it."""
    end = _find_end(source)
    if end is None:
        return False
    path, offset = end
    try:
        with path.open("rb") as file:
            start = file.seek(max(offset - CONTEXT_BYTES, 0))
            return EMPTY_LAST_ROW.search(file.read(offset - start)) is not None
    except OSError:
        return False  # The next read reports the problem.


def _find_last_line_end(text: bytes) -> int:
    return max(text.rfind(b"\n"), text.rfind(b"\r")) + 1


@lru_cache(maxsize=2)
def _tokenize(file: str, text: bytes) -> tuple[Columns, int]:
    """Return the cells of an excerpt of a file, by column name, and the number of its damaged
    lines. Raises DataError.
    """
    source = Source.parse(file)
    table = read_table(
        TextSource(source.location, source.part, source.layout, source.reading, text=text)
    )
    columns: dict[str, list[str]] = {name: [] for name in table.names}
    irregular = IrregularLines()
    for block in table.blocks(irregular=irregular):
        for name, cells in zip(table.names, block.columns, strict=True):
            columns[name].extend(cells)
    return columns, irregular.n_damaged
