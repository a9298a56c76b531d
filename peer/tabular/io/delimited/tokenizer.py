"""CSV tokenization in blocks of rows.

Blocks with a constant column count and no quoted delimiters are split with NumPy. Other blocks go
through the `csv` module row by row. Both paths produce the same cells.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import compress, islice
from typing import Final, NamedTuple, TextIO

import numpy as np

from ....learning.errors import DataError, describe_os_error
from ..cells.cell_type_detection import COMMENT
from ..cells.fast_numbers import LazyCells, starts_from_ends, to_code_points
from ..formats.conversion_to_csv import MAX_FILE_COLUMNS, ConvertedText
from ..growing_file_reader import ProgressCallback, open_prefix
from ..reading import KEEP, SKIP, get_answer, get_reading
from ..source_spec import Source
from .former_subtotals import find_former_subtotals
from .header_detection import RARE_SEPARATORS, Sample
from .line_reader import LineReader
from .non_data_row_filter import (
    DAMAGE_MARK,
    SUBTOTALS,
    TOTALS,
    IrregularLines,
    Record,
    RowFilter,
    RowPattern,
)
from .quoted_cells import (
    MAX_QUOTED_CHARACTERS,
    CellTooLong,
    RowTest,
    has_rows,
    is_unblanked,
    iter_sample_records,
    parse_quoted,
    split_line,
)
from .subtotals import Blocks, find_subtotals, mark_total_labels, mentions_total
from .text_layouts import LineConverter, detect_line_converter

MAX_LINE_CHARACTERS: Final = 1024 * 1024
"""Maximum line length (4,096 columns of 250 characters). It bounds memory use for files without
newlines.
"""

BLOCK_CHARACTERS: Final = 512 * 1024
"""Characters tokenized at a time. Much smaller blocks are slower, and larger ones are no faster."""

SAMPLE_LINES: Final = 300
MIN_SAMPLE_LINES: Final = 12
SAMPLE_CHARACTERS: Final = 256 * 1024
"""Size of the sample in which the table is sought, not counting comments. Wide files stop at the
character limit.
"""

NUL_PADDING: Final = re.compile(r'(?<!\0)\0{1,255}(?=[,;\t|"])|(?<![\0\d.])\0{1,255}(?=\n)')
"""Pattern for the NUL bytes that pad a text cell to a fixed width. Those of a power cut fill a
sector, end the file, precede the next row or cut a number short.
"""

NUL_LINE: Final = re.compile(r"^[^\n\0]*\0.*", re.MULTILINE)

UNDECODED_BYTE: Final = re.compile("[\udc80-\udcff]")
UNDECODED_LINE: Final = re.compile("^.*?[\udc80-\udcff].*", re.MULTILINE)
"""A byte that is invalid in the file's encoding, and a line that has one."""

QUOTED_PART: Final = re.compile(r'"[^"]*"?')


class Gap(NamedTuple):
    """The place where an excerpt of a stream lacks `n_lines`. Its first lines, up to `line`, have
    been answered before.
    """

    line: int = 0
    n_lines: int = 0

    def renumber(self, line: int) -> int:
        """Convert a line number of the excerpt to that of the stream."""
        return line + self.n_lines if line > self.line else line


NO_GAP: Final = Gap()


@dataclass(frozen=True, slots=True)
class Dialect:
    """The encoding, delimiter and data boundaries of a CSV file."""

    encoding: str
    separator: str
    end: int
    """Number of bytes to read. Data appended later is left for the next read."""
    above: int = 0
    """Number of lines before the first data row, including the header."""
    until: int | None = None
    """The line of a totals row that ends the data."""
    pattern: RowPattern | None = None
    """The appearance of data rows, or None if every line is known to be data."""
    converted: ConvertedText | None = field(default=None, compare=False, repr=False)
    """The text of a source that is not plain text. Holding it keeps all passes consistent while a
    database changes.
    """
    convert_line: LineConverter | None = None
    gap: Gap = NO_GAP

    ascii_after: int | None = None
    """The line after which only ASCII rows are read, because the encoding is in question."""


@dataclass(frozen=True, slots=True)
class Block:
    """A batch of rows, stored as their line numbers and the stripped cells of each column."""

    lines: Sequence[int]
    columns: tuple[Sequence[str], ...]

    def select(self, is_selected: Sequence[bool]) -> Block:
        """Return the block with only the marked rows."""
        columns = tuple(tuple(compress(cells, is_selected)) for cells in self.columns)
        return Block(list(compress(self.lines, is_selected)), columns)


def read_samples(source: Source, dialect: Dialect, separators: Iterable[str]) -> list[Sample]:
    """Return a sample of a file's first rows for each candidate delimiter, skipping `dialect.above`
    lines. Raises DataError.
    """
    head: list[str] = []
    size = count = 0
    with _open_lines(source, dialect, None) as lines:
        _skip_lines(lines, dialect.above)
        for record in iter_sample_records(lines):
            head += record
            size += sum(map(len, record))
            count += sum(not line.isspace() and not COMMENT.match(line) for line in record)
            if count >= SAMPLE_LINES or (
                size > SAMPLE_CHARACTERS and len(head) >= MIN_SAMPLE_LINES
            ):
                break
        is_text_file = dialect.converted is None or dialect.converted.separator is None
        convert_line = detect_line_converter(head) if is_text_file else None
        text = _convert_lines("".join(head), convert_line)
        samples: list[Sample] = []
        for separator in separators:
            if (
                samples
                and separator in RARE_SEPARATORS
                and 2 * sum(separator in line for line in head) <= count
            ):
                continue
            reader = LineReader(iter([text] if text else []))
            records = _parse_records(reader, separator, dialect.above, is_unblanked)
            kept = {line: cells for line, cells in records if any(cells) and cells != [DAMAGE_MARK]}
            samples.append(
                Sample(
                    separator, list(kept.values()), list(kept), dialect.above, convert_line, text
                )
            )
        return samples


def iter_blocks(
    source: Source,
    dialect: Dialect,
    width: int,
    on_progress: ProgressCallback | None,
    irregular: IrregularLines,
) -> Iterator[Block]:
    """Yield blocks of data rows with `width` cells, recording other lines in `irregular`. Raises
    DataError if a row cannot fit.
    """
    irregular.last_known = dialect.gap.line
    if dialect.pattern is None:
        yield from _split_blocks(source, dialect, width, on_progress, None, irregular)
        return
    answer = get_answer(source, "totals")
    if answer not in (None, SKIP, KEEP):
        raise DataError(f"#totals= takes {SKIP} or {KEEP}.", f"write #totals={SKIP}")
    is_former = answer is None and "totals" in get_reading(source).former
    rows = RowFilter(source.label, width, dialect.pattern, irregular, is_former=is_former)
    skipped: Collection[int] | None = () if answer == KEEP else None
    for block in _split_blocks(source, dialect, width, on_progress, rows, irregular):
        if skipped is None and rows.may_have_subtotal and mark_total_labels(block.columns).any():
            skipped = _select_subtotals(source, dialect, width, irregular, is_former=is_former)
        if skipped:
            block = block.select([line not in skipped for line in block.lines])
        if dialect.ascii_after is not None:
            block = _select_ascii_rows(block, dialect.ascii_after)
        if block.lines:
            rows.note_text_only_rows(block.lines, block.columns)
            yield block


def _select_ascii_rows(block: Block, after: int) -> Block:
    texts = map("".join, zip(*block.columns, strict=True))
    pairs = zip(block.lines, texts, strict=True)
    return block.select([line <= after or text.isascii() for line, text in pairs])


def _select_subtotals(
    source: Source, dialect: Dialect, width: int, irregular: IrregularLines, *, is_former: bool
) -> frozenset[int]:
    """Return the lines that are skipped as subtotals, and record those that raise a question."""
    assert dialect.pattern is not None
    # Every subtotal ends a group, so the filter must keep even those that it recognizes.
    pattern = replace(dialect.pattern, has_summary_rows=True)
    decimal_mark = "," if dialect.separator == ";" else "."

    def read_blocks() -> Blocks:
        ignored = IrregularLines()
        rows = RowFilter(source.label, width, pattern, ignored)
        blocks = _split_blocks(source, dialect, width, None, rows, ignored)
        return ((block.lines, block.columns) for block in blocks)

    found = find_subtotals(read_blocks(), decimal_mark)
    skipped = found.lines
    if is_former:
        skipped = frozenset(find_former_subtotals(read_blocks(), decimal_mark))
    if not (found.is_last_total or get_answer(source, "totals")):
        suspected = found.lines if found.are_likely else frozenset()
        if not is_former:
            # The rows that work has already read stay until the owner answers.
            last_line = get_reading(source).last_line or 0
            skipped = frozenset(line for line in suspected if line > last_line)
        irregular.doubtful_totals += [(source.label, line) for line in sorted(suspected | skipped)]
    for line in sorted(skipped):
        irregular.add(TOTALS if found.is_last_total else SUBTOTALS, source.label, line)
    irregular.n_subtotals += len(skipped)
    return skipped


def _split_blocks(
    source: Source,
    dialect: Dialect,
    width: int,
    on_progress: ProgressCallback | None,
    rows: RowFilter | None,
    irregular: IrregularLines,
) -> Iterator[Block]:
    """Split a file into blocks, passing the chunks that may hold irregular lines through the filter
    `rows`.
    """
    renumber = dialect.gap.renumber
    is_table = partial(has_rows, dialect.separator, width, dialect.pattern)

    def check_quoted(first: int, texts: Sequence[str]) -> None:
        if rows is not None:
            records = [split_line(text, dialect.separator) for text in texts]
            rows.note_quoted_rows(renumber(first), records)

    with _open_lines(source, dialect, on_progress) as lines:
        at = _skip_lines(lines, dialect.above)
        while text := lines.read_chunk():
            if rows is not None:
                rows.may_have_subtotal = mentions_total(text)
            needs_records = dialect.until or at < dialect.gap.line
            columns = None if needs_records else split_plain_columns(text, dialect.separator, width)
            if columns is not None and (
                rows is None or rows.can_skip(text, [cells[-1:][0] for cells in columns])
            ):
                if rows is not None:
                    rows.recent.restart(columns)
                first = renumber(at + 1)
                yield Block(range(first, first + len(columns[0])), columns)
                at += len(columns[0])
                continue
            end = at + text.count("\n")
            lines.push_back(text)
            records: list[Record] = []
            for at, cells in _parse_records(lines, dialect.separator, at, is_table, check_quoted):  # noqa: B020 - The next chunk continues from the last record.
                records.append((renumber(at), cells))
                if at >= end:
                    break
            if rows is not None:
                rows.preview(records)
            batch: list[Record] = []
            for line, cells in records:
                if rows is None:
                    batch += _fit_record(source, line, cells, width, irregular)
                elif line != dialect.until:
                    is_unterminated = line == records[-1][0] and lines.is_unterminated
                    batch += rows.feed(line, cells, is_unterminated=is_unterminated)
            if batch:
                yield _build_block(batch)
    if rows is not None:
        held_back = rows.finish()
        if held_back:
            yield _build_block(held_back)


def _skip_lines(lines: LineReader, count: int) -> int:
    """Read up to `count` lines, and return how many there were."""
    return sum(1 for _ in islice(lines, count))


def _build_block(records: list[Record]) -> Block:
    lines = [line for line, _ in records]
    columns = tuple(zip(*(cells for _, cells in records), strict=True))
    return Block(lines, columns)


def _fit_record(
    source: Source, line: int, cells: list[str], width: int, irregular: IrregularLines
) -> list[Record]:
    """Return a record of a source in which every line is data, or no record for a blank line.

    In a table of one column, a blank line is a missing value.
    """
    if not any(cells) and width > 1:
        if len(cells) >= width:
            irregular.omit(source.label, line, has_lines=False)
        return []
    if len(cells) != width:
        raise DataError(
            f"Line {line} of {source.label} has {len(cells)} values instead of {width}.",
            "correct the line",
        )
    return [(line, cells)]


def split_plain_columns(text: str, separator: str, width: int) -> tuple[LazyCells, ...] | None:
    """Split complete lines into columns with NumPy, or return None if they need the full CSV
    parser.
    """
    if separator == " ":
        return None
    characters = to_code_points(text)
    is_line_end = characters == ord("\n")
    ends = np.flatnonzero(is_line_end | (characters == ord(separator)))
    if (
        len(ends) % width
        or not is_line_end[ends[width - 1 :: width]].all()
        or np.count_nonzero(is_line_end) * width != len(ends)
    ):
        return None
    starts = starts_from_ends(ends)
    first = characters[starts[::width]]
    may_be_blank = ((first <= ord('"')) | (first == ord(separator)) | (first > 127)).any()
    if may_be_blank and re.search(rf'\n[\s"{re.escape(separator)}]*\n', "\n" + text):
        return None
    if '"' in text:
        opens = characters[starts] == ord('"')
        closes = (characters[ends - 1] == ord('"')) & (ends - starts > 1)
        if (opens & ~closes).any() or text.count('"') != 2 * np.count_nonzero(opens):
            return None  # Some quotes do not enclose exactly one cell.
        starts, ends = starts + opens, ends - opens
    return tuple(LazyCells(characters, starts[i::width], ends[i::width]) for i in range(width))


@contextmanager
def _open_lines(
    source: Source, dialect: Dialect, on_progress: ProgressCallback | None
) -> Iterator[LineReader]:
    """Open a file's lines with normalized newlines, converting decoding, CSV and I/O errors in the
    context to DataError.
    """
    name = source.label
    try:
        with io.TextIOWrapper(
            open_prefix(source.path, dialect.end, on_progress, dialect.converted),
            dialect.encoding,
            "surrogateescape",
        ) as file:
            yield LineReader(
                _convert_lines(chunk, dialect.convert_line) for chunk in _iter_chunks(file, name)
            )
    except UnicodeError:
        raise DataError(
            f"{name} cannot be decoded as {dialect.encoding}; export it as CSV in UTF-8."
        ) from None
    except CellTooLong as error:
        line = dialect.gap.renumber(error.line)
        raise DataError(
            f"Line {line} of {name} begins a quoted cell of more than {MAX_QUOTED_CHARACTERS:,} characters.",
            "shorten that cell, or export the table without its column",
        ) from None
    except csv.Error:
        raise DataError(
            f"{name} has a field of more than {csv.field_size_limit():,} characters; is a quotation mark left open?"
        ) from None
    except OSError as error:
        raise DataError(f"{name} cannot be read: {describe_os_error(error)}.") from None


def _convert_lines(text: str, convert_line: LineConverter | None) -> str:
    return text if convert_line is None else "\n".join(map(convert_line, text.split("\n")))


def _iter_chunks(file: TextIO, name: str) -> Iterator[str]:
    """Yield a file's text in chunks of whole lines, replacing corrupt lines (those with NUL or
    invalid bytes) by a marker and removing padding and stray byte order marks.
    """
    rest, following = "", file.read(BLOCK_CHARACTERS)
    line = 1
    while following:
        text = rest + following.replace("\ufeff", "")
        if "\0" in text:
            # The end of a line shows whether its NUL bytes are padding.
            text += file.readline(BLOCK_CHARACTERS)
            text = NUL_LINE.sub(DAMAGE_MARK, NUL_PADDING.sub("", text))
        if not text.isascii() and UNDECODED_BYTE.search(text):
            text += file.readline(BLOCK_CHARACTERS)
            text = UNDECODED_LINE.sub(DAMAGE_MARK, text)
        following = file.read(BLOCK_CHARACTERS)
        end = text.rfind("\n") + 1
        rest = text[end:]
        line += text.count("\n")
        if len(rest) > MAX_LINE_CHARACTERS:
            unquoted = QUOTED_PART.sub("", rest)
            if max(map(unquoted.count, ",;\t|")) > MAX_FILE_COLUMNS:
                raise DataError(
                    f"{name} has too many columns; a file may have {MAX_FILE_COLUMNS:,} at most."
                )
            raise DataError(
                f"Line {line} of {name} has more than {MAX_LINE_CHARACTERS:,} characters.",
                "check that the file is a table, and shorten that line",
            )
        if chunk := text[:end] if following else text.removesuffix("\x1a"):
            # DOS programs end files with Ctrl-Z.
            yield chunk


def _parse_records(
    lines: LineReader,
    separator: str,
    at: int,
    is_table: RowTest,
    on_several_lines: Callable[[int, Sequence[str]], None] | None = None,
) -> Iterator[Record]:
    """Yield (line number, stripped cells) for each CSV record, given that `at` lines were read
    before.

    A quoted cell may span several lines. `on_several_lines` then receives the number of the
    record's first line, and the text of each line.
    """
    for line in lines:
        if '"' not in line:
            at += 1
            yield at, split_line(line, separator)
            continue
        taken, cells = parse_quoted(line, at + 1, lines, separator, is_table)
        if len(taken) > 1 and on_several_lines is not None:
            on_several_lines(at + 1, taken)
        at += len(taken)
        yield at, list(map(str.strip, cells))
