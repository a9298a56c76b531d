"""Parsing of records with quotation marks, whose cells may span several lines.

A mark may open a cell or be a stray one, such as a ditto mark. Only the following text tells which.

- A cell that is never closed, or closed in mid-cell, damages its first line. The others are rows.
- A cell that is closed within 131,072 characters is one cell.
- So is a longer one, unless its lines look like rows. It then counts as never closed.
- Any other cell of more than `MAX_QUOTED_CHARACTERS` gets the file refused.

The `csv` module parses the first two kinds. Its limit of 131,072 characters applies to the whole
process, so it is left as it is, and longer cells are split with a regular expression.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Final, NamedTuple

from .line_reader import LineReader
from .non_data_row_filter import DAMAGE_MARK, RowPattern, resemble_rows

MAX_QUOTED_CHARACTERS: Final = 1024 * 1024
"""Maximum length of the lines of one quoted cell together. A single line may be as long."""

MIN_JUDGED_CHARACTERS: Final = 60_000
"""Length from which a chunk of a cell is compared with rows. A cell that is too long for the `csv`
module has such a chunk, wherever the chunks end.
"""

MAX_JUDGED_LINES: Final = 200
"""Approximate number of evenly spaced lines that represent such a chunk."""

MIN_BLANKED_LINES: Final = 12
"""Number of inner lines from which a cell is left out of a sample. No column name has as many."""

MAX_BLANKED_LINES: Final = 300_000
"""Number of blank lines that can stand for a cell. A sample ends after fewer characters."""

DELIMITERS: Final = ",;\t|"
"""The delimiters that can surround a quoted cell while the file's own is still unknown."""

QUOTED_TEXT: Final = r'[^"]*(?:""[^"]*)*'
"""Pattern for the inside of a quoted cell, where marks occur only in pairs."""

OPEN_CELL: Final = re.compile(rf'(?:^|[{DELIMITERS}]) *"{QUOTED_TEXT}\Z')

RowTest = Callable[[str], bool]
"""A function that returns True if the lines of a text look like rows of the table."""


class CellTooLong(Exception):
    """A properly closed cell exceeds `MAX_QUOTED_CHARACTERS`."""

    def __init__(self, line: int) -> None:
        self.line = line


class QuotedRecord(NamedTuple):
    """The lines that a record spans, and its cells."""

    lines: list[str]
    cells: list[str]


def split_line(line: str, separator: str) -> list[str]:
    """Split a line into stripped cells, without regard to quotation marks."""
    return list(map(str.strip, line.split(None if separator == " " else separator)))


def has_rows(separator: str, width: int, pattern: RowPattern | None, text: str) -> bool:
    """Return True if the lines of a text look like rows with `width` cells."""
    lines = list(filter(str.strip, text.split("\n")))
    step = 1 + len(lines) // MAX_JUDGED_LINES
    return resemble_rows([split_line(line, separator) for line in lines[::step]], width, pattern)


def parse_quoted(
    line: str, number: int, lines: LineReader, separator: str, is_table: RowTest
) -> QuotedRecord:
    """Parse a record whose first line has this `number` and contains a quotation mark.

    If a quote is not closed properly, only the first line is marked as damaged, and the following
    lines are put back. Raises CellTooLong.
    """
    taken = [line.rstrip() + "\n" if separator == " " else line]

    def iter_lines() -> Iterator[str]:
        yield taken[0]
        for following in chain(lines, [""]):
            taken.append(following)
            yield following

    try:
        cells = next(csv.reader(iter_lines(), delimiter=separator, skipinitialspace=True))
    except csv.Error:
        lines.push_back("".join(taken[1:]))
        return _parse_long_record(taken[0], number, lines, separator, is_table)
    try:
        if len(taken) > 1:
            next(csv.reader(taken, delimiter=separator, skipinitialspace=True, strict=True))
    except csv.Error:
        lines.push_back("".join(taken[1:]))
        return QuotedRecord([line], [DAMAGE_MARK])
    return QuotedRecord(taken, cells)


def _parse_long_record(
    line: str, number: int, lines: LineReader, separator: str, is_table: RowTest
) -> QuotedRecord:
    """Parse a record that has a cell which is too long for the `csv` module."""
    delimiter = re.escape(separator)
    cell = re.compile(rf' *(?:"({QUOTED_TEXT})"|(?![ "])([^{delimiter}\n]*))[{delimiter}\n]')
    cells = []
    taken: list[str] = []
    text = line
    while True:
        position = 0
        while found := cell.match(text, position):
            cells.append(found[2] if found[1] is None else found[1].replace('""', '"'))
            position = found.end()
        text = text[position:]
        if not text:
            return QuotedRecord([line, *_split_lines(taken)], cells)
        chunks = _read_rest_of_cell(lines, separator, is_table) if OPEN_CELL.match(text) else []
        if not chunks:
            lines.push_back_chunks(taken)
            return QuotedRecord([line], [DAMAGE_MARK])
        if len(text) + sum(map(len, chunks)) > MAX_QUOTED_CHARACTERS:
            raise CellTooLong(number)
        taken += chunks
        text += "".join(chunks)


def _read_rest_of_cell(lines: LineReader, delimiters: str, is_table: RowTest) -> list[str]:
    """Read the further lines of an open cell, and return them in chunks, of which the last is the
    line that closes it. If the cell counts as never closed, read nothing and return no chunks.
    """
    inside = re.compile(QUOTED_TEXT + r'(?:"|\Z)')
    chunks = []
    while chunk := lines.read_chunk():
        chunks.append(chunk)
        found = inside.match(chunk)
        assert found is not None, "the pattern matches every text"
        if found.end() >= MIN_JUDGED_CHARACTERS and is_table(found[0]):
            break
        if found.end() == len(chunk):  # A chunk ends in a newline, so this one has no closing mark.
            continue
        if chunk[found.end()] not in delimiters + "\n":
            break
        start = chunk.rfind("\n", 0, found.end()) + 1
        lines.push_back_chunks([chunk[start:]])
        return [*chunks[:-1], chunk[:start], next(lines)]
    lines.push_back_chunks(chunks)
    return []


def _split_lines(chunks: Sequence[str]) -> list[str]:
    return re.findall(r"[^\n]*\n", "".join(chunks))


def _leaves_cell_open(line: str) -> bool:
    return line.count('"') % 2 == 1 and OPEN_CELL.search(line) is not None


def is_unblanked(text: str) -> bool:
    """Return True if a long quoted text in a sample still has lines, which were therefore rows."""
    return "\n" in text.strip()


def _has_rows_like(row: str, text: str) -> bool:
    separator = max(DELIMITERS, key=row.count)
    return has_rows(separator, row.count(separator) + 1, None, text)


def _has_rows_like_next_line(chunks: Sequence[str], lines: LineReader) -> bool:
    """Return True if the lines in `chunks` have as many cells as the next line, which is left
    unread.
    """
    following = next(lines, "")
    lines.push_back(following)
    is_row = any(delimiter in following for delimiter in DELIMITERS)
    return is_row and _has_rows_like(following, "".join(chunks))


def iter_sample_records(lines: LineReader) -> Iterator[list[str]]:
    """Yield the lines of each record, for a sample from which the delimiter is yet to be inferred.

    The inner lines of a long cell are blank. A pasted log could otherwise fill the sample, and be
    taken for the table. A stray mark in a title must not hide the header, so such a cell begins
    only below the first line with a delimiter, and its lines must differ from the row after it.
    """
    previous = ""
    has_columns = False

    def is_table(text: str) -> bool:
        return _has_rows_like(previous, text)

    read_rest = partial(_read_rest_of_cell, lines, DELIMITERS, is_table)
    for line in lines:
        record = [line]
        last = line
        while has_columns and _leaves_cell_open(last) and (chunks := read_rest()):
            *inner, closing = chunks
            n_lines = sum(chunk.count("\n") for chunk in inner)
            is_long = n_lines >= MIN_BLANKED_LINES or sum(map(len, inner)) >= MIN_JUDGED_CHARACTERS
            if is_long and _has_rows_like_next_line(inner, lines):
                lines.push_back_chunks(chunks)
                break
            if is_long:
                record += ["\n"] * min(n_lines, MAX_BLANKED_LINES)
            else:
                record += _split_lines(inner)
            record.append(closing)
            last = '"' + closing
        yield record
        has_columns = has_columns or any(delimiter in line for delimiter in DELIMITERS)
        if len(record) == 1 and not line.isspace():
            previous = line
