"""Opening of a file, folder or bundled dataset as a `Table`.

`file_formats.py` determines the file type. A table holds one block in memory at a time. Problems
raise a DataError that names the file and line and, where possible, suggests a command to fix it.

A task reads a table in two passes. The first settles how each column writes its numbers and dates,
which any row can change. The second collects the values, the keys of the train/test split and the
hashes for the release rule. The first task on a file needs a third pass, because it chooses the
columns of the split from the values.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from ...learning.errors import DataError, describe_os_error
from .delimited.layout_detection import (
    ADD_HEADER_HINT,
    DetectedLayout,
    detect_layout,
    find_header_line,
    follow_layout,
)
from .delimited.non_data_row_filter import INCOMPLETE
from .delimited.tokenizer import Dialect
from .file_listing import list_entries
from .file_validation import choose_encoding, validate_file
from .folders.file_concatenation import concatenate_files
from .formats.conversion_to_csv import check_column_count
from .formats.sklearn_datasets import get_column_names
from .growing_file_reader import has_unterminated_line, last_line_end
from .memory_source import MemorySource
from .reading import get_reading
from .reshaping import carry_baseline, pivot_table
from .source_spec import Source, SourceLike, split_names
from .table_questions import describe_question
from .text_table import EmptyTable as EmptyTable
from .text_table import MissingHeader as MissingHeader
from .text_table import Table as Table
from .text_table import capitalize_first as capitalize_first
from .text_table import make_names_unique
from .text_table import quote_cell as quote_cell


def read_table(
    source: SourceLike, *, is_growing: bool = False, only_column: str | None = None
) -> Table:
    """Open a source and detect its encoding, delimiter and header.

    If `is_growing` is True, the file is still being written and data after its last newline is
    ignored. Raises DataError unless the source has a header and at least two columns. A caller that
    needs just one column names it in `only_column`, and the source may then consist of one column.
    """
    source = Source.parse(source)
    if isinstance(source, MemorySource):
        return source.open()
    if source.is_bundled:
        return Table(source, get_column_names(str(source)), (), False, None)
    try:
        listing = list_entries(source.path)
    except (OSError, ValueError, RuntimeError) as error:
        raise DataError(f"{source.location} cannot be read: {describe_os_error(error)}.") from None
    read = _FileReader(only_column).read
    if listing is None:
        table = _ask_about_encoding(read(source, is_growing))
    else:
        table = concatenate_files(source, listing, read, is_growing=is_growing)
    if "pivot" in source.layout:
        table = pivot_table(table, split_names(source.layout["pivot"]))
    if "carry" in source.layout:
        table = carry_baseline(table, source.layout["carry"])
    return table


def process_table[T](
    source: SourceLike, use: Callable[[Table], T], *, is_growing: bool = False
) -> T:
    """Open a data file as a table and return `use(table)`. If that raises DataError and the last
    line may be half-written, retry without that line.

    If the file is known to be still being written (`is_growing`), such a line is ignored from the
    start.
    """
    source = Source.parse(source)
    table = read_table(source, is_growing=is_growing)
    try:
        return use(table)
    except DataError:
        if is_growing or not has_unterminated_line(source):
            raise
    table = read_table(source, is_growing=True)
    return use(replace(table, notes=(*table.notes, INCOMPLETE.format(file=source.label))))


def _ask_about_encoding(table: Table) -> Table:
    """Add the note on an ambiguous encoding. The new rows that are not ASCII wait for it."""
    if table.encoding_question is None:
        return table
    assert table.dialect is not None
    reading = get_reading(table.source)
    is_new = reading.last_line is not None and "encoding" not in reading.former
    note = describe_question(table.source, table.encoding_question, has_waiting_rows=is_new)
    dialect = table.dialect
    if is_new and reading.holds_back:
        dialect = replace(dialect, ascii_after=reading.last_line)
    return replace(table, dialect=dialect, notes=(note, *table.notes))


class _FileReader:
    """Opens the files of one source, each of which may have the layout of the one before it."""

    def __init__(self, only_column: str | None) -> None:
        self._only_column = only_column
        self._last: DetectedLayout | None = None

    def read(self, source: Source, is_growing: bool) -> Table:
        """Open one data file as a table. If it has no header, its columns get the names in the
        source's option "names".
        """
        try:
            return self._read_file(source, is_growing)
        except MissingHeader:
            if "names" not in source.layout:
                raise
        names = tuple(split_names(source.layout["names"]))
        table = self._read_file(source.select("#header=none"), is_growing)
        if len(table.names) != len(names):
            message = f"{source.label} has no header and {len(table.names)} columns, but its earlier header had {len(names)}."
            raise DataError(message, ADD_HEADER_HINT)
        note = (
            f"{source.label} has no header, so its columns are named as before: {', '.join(names)}."
        )
        return replace(table, source=source, names=names, notes=(*table.notes, note))

    def _read_file(self, source: Source, is_growing: bool) -> Table:
        """Open one data file as a table.

        The source's option "header" overrides header detection with a line number, "none" or a list
        of column names.
        """
        name = source.label
        path, end, converted = validate_file(source)
        if is_growing and converted is None:
            end = last_line_end(path, end)
        encoding, notes, question = choose_encoding(source, end, converted)
        line = find_header_line(source)
        dialect = Dialect(encoding, ",", end, above=line - 1 if line else 0, converted=converted)
        found = self._last and follow_layout(source, dialect, self._last)
        self._last = found or detect_layout(source, dialect, self._only_column)
        sample, header, pattern, layout = self._last
        check_column_count(name, len(header.names))
        if len(sample.rows) <= header.above:
            raise EmptyTable(f"{name} has a header and no rows.")
        above = sample.lines[header.above - 1] if header.above else sample.start
        dialect = replace(
            dialect,
            separator=sample.separator,
            above=above,
            pattern=pattern,
            convert_line=sample.convert_line,
        )
        names, renamed = make_names_unique(header.names)
        notes = (*(converted.notes if converted else ()), *notes, *header.notes, *renamed)
        table = Table(source, names, notes, sample.separator == ";", dialect, units=header.units)
        return replace(table, encoding_question=question, layout=layout)
