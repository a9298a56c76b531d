"""Opening of a file, folder or bundled dataset as a `Table`.

`file_formats.py` determines the file type. A table holds one block in memory at a time. Problems
raise a DataError that names the file and line and, where possible, suggests a command to fix it.

A task reads a table in two passes. The first settles how each column writes its numbers and dates,
which any row can change. The second collects the values, the keys of the train/test split and the
hashes for the release rule. The first task on a file needs a third pass, because it chooses the
columns of the split from the values.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from ...learning.errors import DataError, describe_os_error
from ...text.user_messages import suggest_options
from .cells.cell_type_detection import COMMENT, fits_kinds
from .delimited.header_detection import (
    RARE_SEPARATORS,
    SEPARATORS,
    Header,
    Sample,
    detect_header,
    detect_separator,
)
from .delimited.non_data_row_filter import INCOMPLETE, RowPattern
from .delimited.tokenizer import Dialect, read_samples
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

SEP_DIRECTIVE: Final = re.compile(r"sep=(.)", re.IGNORECASE)
"""Excel's first-line directive that declares the delimiter."""

ADD_HEADER_HINT: Final = suggest_options(
    "add --header NAME,NAME,… to name the columns, --header none to number them, or --header LINE if that line names them",
    "name the columns, or give the line of the header",
    "header",
)

MARKUP: Final = re.compile(r"<(!doctype|html|head|body|table|meta|\?xml)", re.IGNORECASE)

MAX_CACHED_LAYOUTS: Final = 16
"""Number of layouts that are remembered. Loading a task opens its file five times, and detection is
most of the time for a small file.
"""


_layouts: dict[tuple[object, ...], tuple[int, Header, RowPattern]] = {}
"""The index of the chosen sample, the header and the row pattern for the inputs of recent calls of
`_find_layout`.
"""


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
    read = partial(_read_named_file, only_column=only_column)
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


# Dialect and header detection.


def _read_named_file(source: Source, is_growing: bool, only_column: str | None) -> Table:
    """Open one data file as a table. If it has no header, its columns get the names in the source's
    option "names".
    """
    try:
        return _read_file(source, is_growing, only_column)
    except MissingHeader:
        if "names" not in source.layout:
            raise
    names = tuple(split_names(source.layout["names"]))
    table = _read_file(source.select("#header=none"), is_growing, only_column)
    if len(table.names) != len(names):
        message = f"{source.label} has no header and {len(table.names)} columns, but its earlier header had {len(names)}."
        raise DataError(message, ADD_HEADER_HINT)
    note = f"{source.label} has no header, so its columns are named as before: {', '.join(names)}."
    return replace(table, source=source, names=names, notes=(*table.notes, note))


def _read_file(source: Source, is_growing: bool, only_column: str | None) -> Table:
    """Open one data file as a table.

    The source's option "header" overrides header detection with a line number, "none" or a list of
    column names.
    """
    declared = source.layout.get("header")
    name = source.label
    path, end, converted = validate_file(source)
    if is_growing and converted is None:
        end = last_line_end(path, end)
    encoding, notes, question = choose_encoding(source, end, converted)
    line = int(declared) if declared and re.fullmatch(r"[1-9][0-9]{0,8}", declared) else None
    dialect = Dialect(encoding, ",", end, above=line - 1 if line else 0, converted=converted)
    samples = _sample_file(source, dialect)
    if converted is not None and converted.has_schema and len(samples[0].rows[0]) > 1:
        sample, header, pattern = samples[0], Header(tuple(samples[0].rows[0]), 1), None
    elif only_column is not None and _has_one_column(samples, only_column):
        sample = _choose_one_column_sample(name, samples)
        header = Header((sample.rows[0][0],), 1)
        pattern = None
    else:
        sample, header, pattern = _get_layout(
            name, samples, declared, starts_at_header=line is not None
        )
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
    return replace(table, encoding_question=question)


def _sample_file(source: Source, dialect: Dialect) -> list[Sample]:
    """Parse a file's first rows once with each candidate delimiter, and return these samples.

    Raises DataError for empty files, HTML and XML.
    """
    name = source.label
    known = dialect.converted.separator if dialect.converted else None
    samples = [
        sample
        for sample in read_samples(source, dialect, known or [*SEPARATORS, *RARE_SEPARATORS])
        if sample.rows
    ]
    if not samples:
        raise EmptyTable(
            f"{name} is empty{f' below line {dialect.above}' if dialect.above else ''}."
        )
    first = samples[0].separator.join(samples[0].rows[0])
    if MARKUP.match(first):
        raise DataError(
            f"{name} is a web page or XML, not a text table.",
            "open it in a spreadsheet and save it as CSV",
        )
    if directive := SEP_DIRECTIVE.match(first):
        separators = directive[1] if directive[1] != '"' else SEPARATORS
        return read_samples(source, replace(dialect, above=samples[0].lines[0]), separators)
    for sample in samples:
        if sample.separator != " ":
            check_column_count(name, min(map(len, sample.rows)))
    return samples


def _has_one_column(samples: Sequence[Sample], name: str) -> bool:
    """Return True if a file's first line is the given column name, or if no delimiter splits its
    lines.
    """
    if any(
        len(sample.rows[0]) == 1 and sample.rows[0][0].casefold() == name.casefold()
        for sample in samples
    ):
        return True
    return detect_separator(samples) is None


def _choose_one_column_sample(name: str, samples: Sequence[Sample]) -> Sample:
    """Return the sample of a delimiter that splits no line. If commas split some, they are decimal
    commas.
    """
    unsplit = {
        sample.separator: sample
        for sample in samples
        if all(len(cells) == 1 for cells in sample.rows)
    }
    for separator in ",;\t":
        if separator in unsplit:
            return unsplit[separator]
    raise DataError(
        f"{name} has one column name, but some of its lines have several values.",
        "add the other names to its header",
    )


def _get_layout(
    name: str, samples: Sequence[Sample], declared: str | None, *, starts_at_header: bool
) -> tuple[Sample, Header, RowPattern]:
    """Return the result of `_find_layout`, which is computed again only if the sampled text or the
    options have changed.
    """
    first = samples[0]
    digest = hashlib.sha256(first.text.encode("utf-8", "surrogatepass")).digest()
    separators = tuple(sample.separator for sample in samples)
    key = (digest, first.start, separators, declared, starts_at_header)
    layout = _layouts.get(key)
    if layout is None:
        sample, header, pattern = _find_layout(
            name, samples, declared, starts_at_header=starts_at_header
        )
        layout = (separators.index(sample.separator), header, pattern)
        if len(_layouts) >= MAX_CACHED_LAYOUTS:
            _layouts.clear()
        _layouts[key] = layout
    index, header, pattern = layout
    return samples[index], header, pattern


def _find_layout(
    name: str, samples: Sequence[Sample], declared: str | None, *, starts_at_header: bool
) -> tuple[Sample, Header, RowPattern]:
    """Find the delimiter, the header and the pattern of the data rows. Raises DataError if there is
    no table or no header.
    """
    if (found := detect_separator(samples)) is None:
        separators = ", ".join(SEPARATORS.values())
        raise DataError(
            f"{name} has one column only; a table needs a target and something to predict it from, separated by {separators}."
        )
    sample, body, at = found
    check_column_count(name, body.width)
    at = 0 if starts_at_header else None if declared == "none" else at
    if at is not None:
        header = detect_header(sample, body, at, is_declared=starts_at_header)
    else:
        first = body.find_first_row(sample.rows)
        if (
            not declared
            and first == 1
            and body.width / 2 < (count := len(sample.rows[0])) < body.n_used
        ):
            cause = f"line {sample.lines[0]} has {count} cells, but the rows have {body.width}"
            raise DataError(f"{name} has no header for all columns: {cause}.", ADD_HEADER_HINT)
        if not declared:
            raise MissingHeader(
                f"{name} has no header: line {sample.lines[first]} looks like the rows below it.",
                ADD_HEADER_HINT,
            )
        header = Header(
            ("",) * body.width,
            first,
            (f"The rows start at line {sample.lines[first]}.",) if first else (),
        )
    if declared and declared != "none" and not starts_at_header:
        names = split_names(declared)
        first = body.find_first_row(sample.rows)
        has_notes_below = any(
            COMMENT.match(cells[0]) for cells in sample.rows[header.above : first]
        )
        if has_notes_below or len(header.names) != len(names) == body.width:
            # The line that was taken for the header is a remark, or its words do not line up with
            # the columns.
            at = None
            header = Header(
                ("",) * body.width, first, (f"The rows start at line {sample.lines[first]}.",)
            )
        if len(names) != len(header.names):
            raise DataError(
                f"{name} has {len(header.names)} columns, but --header names {len(names)}.",
                ADD_HEADER_HINT,
            )
        header = replace(header, names=tuple(names))
    written = header.names if at is None else sample.rows[at]
    # Later copies of these lines are dropped, so a preamble line that could also be a data row must
    # not be among them.
    above = [
        cells
        for k, cells in enumerate(sample.rows[: header.above])
        if k >= (at or 0) or not fits_kinds(cells, body.kinds)
    ]
    return sample, header, RowPattern.learn(body.kinds, written, above, sample.rows[header.above :])
