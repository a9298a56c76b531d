"""Separation of data rows from repeated headers, comments, footers and damaged lines. Every skipped
line is reported.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from ....learning.errors import DataError
from ....learning.suspect_cells import DAMAGED_LINES
from ....text.formatting import plural
from ....text.user_messages import UserMessage, add_hint, suggest_options
from ..cells.cell_type_detection import (
    COMMENT,
    STATISTIC_LABEL,
    SUMMARY_LABEL,
    TOTAL_LABEL,
    CellKind,
    classify_cell,
    compare_kinds,
    count_filled,
    fits_kinds,
    get_first_filled,
    mask_row,
    starts_with_label,
)
from ..cells.fast_numbers import mark_empty_cells
from .added_cells import RecentRows
from .data_row_detection import Rows

Record = tuple[int, list[str]]
"""A line number and the cells of the record that ends there."""

DAMAGE_MARK: Final = "\0"
"""The only cell of a record that had NUL bytes, invalid bytes or an unclosed quotation mark."""

MAX_FOOTER_LINES: Final = 5000
"""Maximum number of footer lines. More than this indicates malformed rows."""

MAX_SUMMARY_LINES: Final = 5
"""Number of last lines that a total, a mean, a median and both extremes take."""

MIN_REGULAR_ROWS: Final = 5
"""Number of complete rows needed before a row of another width can be called damaged."""

MAX_DAMAGED_LINES: Final = 3
MAX_DAMAGED_FRACTION: Final = 0.01
"""Rows of the wrong width are damage up to this count plus this fraction of the lines. More
indicate a systematic fault.
"""

MIN_LONGER_LINES: Final = 3
MAX_COMPARED_LINES: Final = 8
"""Numbers of consecutive longer lines that can show that a log has gained cells, and that are
compared with the rows before them.
"""

MIN_TYPED_ROW_FRACTION: Final = 0.25
MIN_UNTYPED_ROW_FRACTION: Final = 0.9
"""The fractions of a long text's lines that must look like rows for it to be part of the table.
Matching numbers and dates are strong evidence, whereas prose often has the right number of commas.
"""

MAX_NAMED_LINES: Final = 50
"""Number of lines without a prediction that a note names. More would fill a terminal."""

UNIX_TIME: Final = re.compile(r"[12]\d{9}")
"""Pattern for a Unix time, in seconds or a smaller unit."""

SHORT: Final = "{count:,} row{s} shorter than the header: the absent cells count as missing."
FOOTER: Final = "{count:,} line{s} of text below the table skipped."
TEXT: Final = (
    "{count:,} line{s} of text between the rows skipped, starting at line {line} of {file}."
)
REPEATED: Final = "{count:,} repeated header line{s} skipped, starting at line {line} of {file}."
DAMAGED: Final = "{count:,} damaged line{s} skipped (with too few or too many cells, or NUL or invalid bytes), starting at line {line} of {file}."
INCOMPLETE: Final = "The last line of {file} is incomplete and was skipped."
NO_VALUES: Final = "Line {line} has only text but was read as a row."
WRAPPED: Final = "{count:,} line{s} of text wrapped from the row above skipped, starting at line {line} of {file}."
TEXT_ONLY: Final = "Line {line} of {file} is empty except for text but was read as a row. If it continues the row above, join the two."
REMARKS: Final = "{count:,} row{s} read without the text after the last column, starting at line {line} of {file}."
UNNAMED: Final = "{count:,} row{s} read without the cells that the header does not name, starting at line {line} of {file}."
QUOTED: Final = "Lines {line} to {last} of {file} look like rows, but were read as one row because quotation marks enclose them. If they are rows, remove the marks."
SUBTOTALS: Final = "{count:,} subtotal{s} skipped, starting at line {line} of {file}."
TOTALS: Final = "Line {line} is a totals row and was skipped."
"""Templates of the notes on irregular lines."""


class IrregularLines:
    """A tally of the lines that were skipped or padded while reading a file, by reason, with the
    first location of each.
    """

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._first: dict[str, dict[str, object]] = {}
        self._omitted: dict[tuple[str, str], list[int]] = {}
        self._n_omitted = 0
        self.last_known = 0
        """The line up to which a stream has been reported on before."""

        self.n_subtotals = 0
        self.doubtful_totals: list[tuple[str, int]] = []
        """The file and the line of each complete row that may be a subtotal."""

    def add(self, template: str, file: str, line: int, count: int = 1, last: int = 0) -> None:
        if line > self.last_known:
            self._counts[template] += count
            self._first.setdefault(template, {"file": file, "line": line, "last": last})

    def omit(self, file: str, line: int, *, has_lines: bool = True) -> None:
        """Record a line that yields no row, although it is not blank. In a file without lines, such
        as Parquet, the rows are numbered instead.
        """
        if line <= self.last_known:
            return
        self._n_omitted += 1
        if self._n_omitted <= MAX_NAMED_LINES:
            noun, number = ("line", line) if has_lines else ("row", line - 1)
            self._omitted.setdefault((noun, file), []).append(number)

    def describe_omitted(self) -> list[str]:
        """Return the notes that name the lines without a prediction."""
        notes = []
        for (noun, file), numbers in self._omitted.items():
            listed = ", ".join(map(str, sorted(numbers)))
            notes.append(
                f"No prediction for {noun}{'s' * (len(numbers) > 1)} {listed} of {file} (empty, damaged or not data)."
            )
        if self._n_omitted > MAX_NAMED_LINES:
            n_others = self._n_omitted - MAX_NAMED_LINES
            notes.append(f"The predictions omit {plural(n_others, 'more line')} of this kind.")
        return notes

    @property
    def n_damaged(self) -> int:
        return self._counts[DAMAGED]

    def describe(self) -> list[str]:
        """Return one user-facing message for each reason why lines of the file were skipped or
        padded.
        """
        notes = []
        for template, count in self._counts.items():
            first = self._first[template]
            note = template.format(count=count, s="s" * (count > 1), **first)
            if count > 1 and "{count" not in template:
                note += f" The same applies to {count - 1:,} more."
            if template == NO_VALUES:
                line = str(first["line"])
                note = add_hint(
                    note, f"If a table starts there, add --header {line}.", options={"header": line}
                )
            if template in (DAMAGED, QUOTED):
                note = UserMessage(note, cause=DAMAGED_LINES)
            notes.append(note)
        return notes


@dataclass(frozen=True, slots=True)
class RowPattern:
    """A description of a file's header and typical data rows, used to recognize repeated headers,
    comments and footers later in the file.
    """

    kinds: tuple[CellKind, ...]
    names: frozenset[str]
    header_rows: frozenset[tuple[str, ...]]
    """The filled cells of each record above the data."""
    is_regular: bool
    """True if nearly all rows are complete, so that a short row is damaged rather than
    abbreviated.
    """
    has_summary_rows: bool
    """True if labels such as Total are ordinary values in this table."""
    has_total_column: bool
    """True if the first column serves only to mark subtotals."""
    last_labels: frozenset[str]
    """The values of the last column, if it holds a few frequent labels."""
    short_widths: frozenset[int]
    """The recurring widths of abbreviated rows. A last line of such a width is complete."""
    has_groups: bool
    """True if headings or subtotals occur between the rows, so that every row has to be
    examined.
    """
    is_underlined: bool
    """True if a line of dashes separates the header from the rows."""

    @classmethod
    def learn(
        cls, kinds: tuple[CellKind, ...], names: Sequence[str], above: Rows, rows: Rows
    ) -> RowPattern:
        """Infer what a file's header and data rows look like from its column types, column names
        and first data rows.

        `above` holds the lines that precede the data.
        """
        shapes = list(map(mask_row, rows))
        examples = dict(zip(shapes, rows, strict=True))
        has_values = {shape: compare_kinds(cells, kinds)[0] for shape, cells in examples.items()}
        valued = [cells for shape, cells in zip(shapes, rows, strict=True) if has_values[shape]]
        widths = [len(cells) for cells in valued if len(cells) > 1]
        n_short = sum(width < len(names) for width in widths)
        is_regular = n_short <= MAX_DAMAGED_LINES and len(
            widths
        ) - n_short >= MIN_REGULAR_ROWS * max(n_short, 1)
        summaries = list(filter(SUMMARY_LABEL.fullmatch, map(get_first_filled, rows)))
        last = Counter(cells[-1] for cells in rows[:-1])
        has_labels = kinds[-1] == CellKind.TEXT and MIN_REGULAR_ROWS * len(last) <= last.total()
        header_rows = frozenset(tuple(filter(None, cells)) for cells in above)
        has_summaries = len(set(summaries)) < len(summaries)
        last_labels = frozenset(last if has_labels else ())
        short_widths = frozenset(
            width for width, count in Counter(widths[:-1]).items() if count > 1 and not is_regular
        )
        has_totals = _has_total_column(valued)
        has_groups = has_totals or any(
            _is_labelled_summary(cells, kinds)
            or (count_filled(cells) == 1 and starts_with_label(cells, kinds))
            for cells in examples.values()
        )
        is_underlined = any(
            "---" in line and not line.strip("-+ ") for line in map(" ".join, above[-1:])
        )
        named = frozenset(filter(None, names))
        return cls(
            kinds,
            named,
            header_rows,
            is_regular,
            has_summaries,
            has_totals,
            last_labels,
            short_widths,
            has_groups,
            is_underlined,
        )


def resemble_rows(lines: Rows, width: int, pattern: RowPattern | None) -> bool:
    """Return True if many lines between two distant quotation marks look like rows of the table."""
    if pattern is None or max(pattern.kinds) <= CellKind.TEXT:
        widths = {width, *(pattern.short_widths if pattern else ())}
        n_rows = sum(len(cells) in widths for cells in lines)
        return n_rows >= MIN_UNTYPED_ROW_FRACTION * len(lines)
    n_rows = 0
    for cells in lines:
        values, labels = compare_kinds(cells, pattern.kinds)
        is_wide_enough = len(cells) >= width or not pattern.is_regular
        n_rows += is_wide_enough and len(values) > len(labels)
    return n_rows >= MIN_TYPED_ROW_FRACTION * len(lines)


def _compute_damage_limit(line: int) -> int:
    """Return the number of rows of the wrong width that count as damage up to a line."""
    return MAX_DAMAGED_LINES + int(MAX_DAMAGED_FRACTION * line)


def _has_total_column(rows: Rows) -> bool:
    """Return True if the first column is empty except for a label such as Total in rows that omit a
    key, which all other rows have.
    """
    marked = [cells for cells in rows if cells[0]]
    others = [cells for cells in rows if not cells[0]]
    if not 0 < len(marked) < len(others) or not all(
        TOTAL_LABEL.fullmatch(cells[0]) for cells in marked
    ):
        return False
    is_key = list(map(all, zip(*others, strict=False)))
    return all(
        any(key and not cell for key, cell in zip(is_key, cells, strict=False)) for cells in marked
    )


def _is_labelled_summary(cells: Sequence[str], kinds: Sequence[CellKind]) -> bool:
    """Return True if a row starts with a phrase such as "Total for March" where the other rows have
    a number or a date.
    """
    return (
        count_filled(cells) > 1
        and starts_with_label(cells, kinds)
        and any(map(TOTAL_LABEL.fullmatch, cells[0].split()))
    )


class RowFilter:
    """A streaming filter that separates a file's data rows from comments, repeated headers and
    footers.

    Ambiguous lines are buffered until the following lines, or the end of the file, show which they
    are.
    """

    def __init__(
        self,
        file: str,
        width: int,
        pattern: RowPattern,
        irregular: IrregularLines,
        *,
        is_former: bool = False,
    ) -> None:
        self._is_former = is_former
        """True to skip every row with a label such as Total, as release 0.16.0 did."""

        self._data_labels: set[str] = set()
        """The labels such as Total that have turned out to be values of the table."""

        self._file, self._width, self._pattern, self._irregular = file, width, pattern, irregular
        self._preamble_keys = {
            (cells[0], len(cells))
            for cells in pattern.header_rows
            if len(cells) < len(pattern.names)
        }
        names = [name.partition('"')[0] for name in pattern.names]
        # Single characters come first, because they are much faster to search for.
        self._header_parts = [*set("".join(names)), *names]
        # Database shells and report writers underline the header and wrap long cells.
        self._is_report = pattern.is_underlined and max(pattern.kinds) > CellKind.TEXT
        self._pending: list[Record] = []
        self._follows_blank = self._follows_header = self._is_pending_detached = False
        self._damaged: Counter[int] = Counter()
        """The numbers of damaged lines that count against the limit, by their number of cells."""
        self._short_widths: set[int] = set()
        """The numbers of cells that too many short lines have for them to be damaged."""
        self._longer: list[Record] = []
        """The latest lines, if they may be the first to which a logger has added cells."""
        self._gained_widths: set[int] = set()
        """The numbers of cells with which longer lines have continued the named columns."""
        self._first_misfit: int | None = None
        """The first of the consecutive lines that were skipped for their number of cells."""
        self.recent = RecentRows(width)
        self.may_have_subtotal = False
        """True if the latest chunk of text has a word such as "total"."""

    def can_skip(self, text: str, last_row: list[str]) -> bool:
        """Return True if a chunk of CSV text can bypass row-by-row filtering, because it shows no
        sign of headers, comments or footers.

        The caller must have checked that every line has the right number of cells.
        """
        if (
            self._pending
            or self._longer
            or self._follows_blank
            or self._follows_header
            or self._is_note(last_row)
            or self._is_cut_off(last_row)
        ):
            return False
        if (
            self._pattern.has_groups
            or self._is_report
            or STATISTIC_LABEL.fullmatch(get_first_filled(last_row))
        ):
            return False
        may_have_header = bool(self._pattern.header_rows) and all(
            part in text for part in self._header_parts
        )
        return not may_have_header and not ("#" in text and "\n# " in "\n" + text)

    def preview(self, records: Sequence[Record]) -> None:
        """Learn which kinds of short line are frequent among the next records, so that the first
        of each kind are not skipped as damaged while the others are kept.
        """
        if not self._pattern.is_regular:
            return
        short = [cells for _, cells in records if 1 < len(cells) < self._width and cells[0]]
        widths = Counter(len(cells) for cells in short if not self._is_note(cells))
        for width, count in widths.items():
            if count > _compute_damage_limit(records[-1][0]):
                self._accept_short_width(width)

    def _accept_short_width(self, width: int) -> None:
        self._short_widths.add(width)
        del self._damaged[width]

    def feed(self, line: int, cells: list[str], *, is_unterminated: bool) -> Iterator[Record]:
        """Process one parsed CSV row, and yield the rows that are now known to be data, each with
        its line number.

        A possible footer line is buffered until more data follows. Raises DataError if a row does
        not fit the header or starts a second table.
        """
        filled = tuple(filter(None, cells))
        is_header = filled in self._pattern.header_rows and (
            self._follows_header or self._pattern.names == set(filled)
        )
        if not filled:
            if len(cells) >= self._width:
                self._irregular.omit(self._file, line)
            self._follows_blank = True
            return
        if filled == (DAMAGE_MARK,):
            self._skip(DAMAGED, line)
        elif is_header:
            self._skip_pending(REPEATED)
            self._skip(REPEATED, line)
        elif filled[0] in self._pattern.names and self._pattern.names <= set(filled):
            raise self._second_table_error(line)
        elif self._is_repeated_label(cells):
            yield from self._release_pending()
            yield from self._hold_or_fit(line, cells)
        elif self._is_note(cells) and len(self._pending) < MAX_FOOTER_LINES:
            self._is_pending_detached = (
                self._is_pending_detached if self._pending else self._follows_blank
            )
            self._pending.append((line, cells))
        elif self._is_continuation(cells):
            self._skip(TEXT, line)
        elif self._is_report and self._is_wrapped(cells):
            self._skip(WRAPPED, line)
        elif is_unterminated and self._is_cut_off(cells):
            self._skip(INCOMPLETE, line)
        else:
            if self._pending:
                yield from self._release_pending()
            if (
                self._follows_blank
                and len(compare_kinds(cells, self._pattern.kinds)[1]) == self._width
            ):
                self._irregular.add(NO_VALUES, self._file, line)
            yield from self._hold_or_fit(line, cells)
        self._follows_blank, self._follows_header = False, is_header

    def finish(self) -> list[Record]:
        """At the end of the file, return the rows that were held back, and record the buffered
        non-data lines as a skipped footer. Raises DataError if they form a second table.
        """
        self._review_longer()
        held_back = list(self._release_longer())
        if (
            len(self._pending) > 2
            and len({len(cells) for _, cells in self._pending}) == 1
            and len(self._pending[0][1]) > self._width
        ):
            raise self._second_table_error(self._pending[0][0])
        lines = [line for line, cells in self._pending if self._has_other_delimiter(cells)]
        if len(lines) > 1:
            raise DataError(
                f"{self._file} uses another delimiter from line {lines[0]} on.",
                "save each part in a file of its own",
            )
        self._skip_pending(FOOTER)
        return held_back

    def _has_other_delimiter(self, cells: Sequence[str]) -> bool:
        """Return True if an unsplit line would be a data row with a different delimiter."""
        splits = ([part.strip('" ') for part in cells[0].split(separator)] for separator in ",;\t|")
        return len(cells) == 1 and any(
            len(parts) == self._width and fits_kinds(parts, self._pattern.kinds) for parts in splits
        )

    def _is_cut_off(self, cells: Sequence[str]) -> bool:
        labels = self._pattern.last_labels
        is_partial_label = (
            bool(cells[-1])
            and cells[-1] not in labels
            and any(label.startswith(cells[-1]) for label in labels)
        )
        return is_partial_label or (
            len(cells) < self._width and len(cells) not in self._pattern.short_widths
        )

    def _is_continuation(self, cells: Sequence[str]) -> bool:
        """Return True for a short line that only continues a text cell of the row above, as in bank
        statements.
        """
        is_lone_cell = 1 < len(cells) < self._width and not any(cells[:-1])
        return (
            is_lone_cell
            and self._pattern.is_regular
            and self._pattern.kinds[len(cells) - 1 : len(cells)] == (CellKind.TEXT,)
        )

    def _is_wrapped(self, cells: Sequence[str]) -> bool:
        """Return True for a line of a report that leaves the first column and all columns of
        numbers and dates empty.
        """
        used = [
            (cell, kind) for cell, kind in zip(cells, self._pattern.kinds, strict=False) if kind
        ]
        return (
            bool(used)
            and not used[0][0]
            and not any(cell for cell, kind in used if kind > CellKind.TEXT)
        )

    def note_quoted_rows(self, first: int, lines: Sequence[Sequence[str]]) -> None:
        """Report a record of several lines if they look like complete rows, as between two ditto
        marks. `lines` holds the cells of each line, split without regard to quotes.

        A real note leaves at most one of its lines looking like a row. In a table of text alone,
        only the widths can be compared, so all lines must match.
        """
        kinds = self._pattern.kinds
        complete = [cells for cells in lines if len(cells) == self._width]
        if max(kinds) > CellKind.TEXT:
            has_rows = sum(fits_kinds(cells, kinds) for cells in complete) > 1
        else:
            has_rows = len(complete) == len(lines)
        if has_rows:
            self._irregular.add(QUOTED, self._file, first, last=first + len(lines) - 1)
            for line in range(first, first + len(lines) - 1):
                self._irregular.omit(self._file, line)

    def note_text_only_rows(self, lines: Sequence[int], columns: Sequence[Sequence[str]]) -> None:
        """Report the rows of a block that may be wrapped text. They are kept, because they may also
        be rows with missing values.
        """
        kinds = self._pattern.kinds
        if CellKind.TEXT not in kinds:
            return
        is_suspect = np.ones(len(lines), dtype=np.bool_)
        for cells, kind in zip(columns, kinds, strict=False):
            if kind > CellKind.TEXT:
                is_suspect &= mark_empty_cells(cells)
                if not is_suspect.any():
                    return
        is_empty = np.array([mark_empty_cells(cells) for cells in columns])
        is_suspect &= ((~is_empty).sum(axis=0) == 1) | (
            is_empty[0] & (sum(kind > CellKind.TEXT for kind in kinds) > 1)
        )
        if len(columns) == 2:
            # One missing value leaves a lone cell here, so only phrases are reported.
            for k in np.flatnonzero(is_suspect).tolist():
                is_suspect[k] = " " in columns[0][k] + columns[1][k]
        is_lone = (~is_empty).sum(axis=0) == 1
        # A lone category that complete rows have too is a record whose measurements are missing.
        for k, cells in enumerate(columns):
            if (lone := np.flatnonzero(is_suspect & is_lone & ~is_empty[k])).size:
                known = {cells[row] for row in np.flatnonzero(~is_suspect).tolist()}
                is_suspect[[row for row in lone.tolist() if cells[row] in known]] = False
        if is_suspect.any():
            self._irregular.add(
                TEXT_ONLY, self._file, lines[int(is_suspect.argmax())], int(is_suspect.sum())
            )

    def _is_complete(self, cells: Sequence[str]) -> bool:
        """Return True if a row has a cell for every column, and no text in place of a number."""
        kinds = self._pattern.kinds
        is_filled = all(cell for cell, kind in zip(cells, kinds, strict=False) if kind)
        return len(cells) == self._width and is_filled and not compare_kinds(cells, kinds)[1]

    def _is_repeated_label(self, cells: Sequence[str]) -> bool:
        """Return True if a complete row repeats the label of a supposed footer, and so is data."""
        if self._is_former or not self._pending or not self._is_complete(cells):
            return False
        label = get_first_filled(cells)
        earlier = (get_first_filled(each) for _, each in self._pending)
        return self._is_summary(cells) and label in earlier

    def _is_summary(self, cells: Sequence[str]) -> bool:
        """Return True for a summary row such as "Total,,375".

        A short label such as Max could be a person's name, so in a text column it counts only after
        a blank or non-data line.
        """
        if cells[0][:1].isalpha() and _is_labelled_summary(cells, self._pattern.kinds):
            return True
        if self._pattern.has_total_column and TOTAL_LABEL.fullmatch(cells[0]):
            return True
        label = get_first_filled(cells)
        if label in self._data_labels:
            return False
        follows_summary = bool(self._pending) and SUMMARY_LABEL.fullmatch(
            get_first_filled(self._pending[0][1])
        )
        if self._pattern.has_summary_rows or not (
            SUMMARY_LABEL.fullmatch(label) or (follows_summary and STATISTIC_LABEL.fullmatch(label))
        ):
            return False
        is_set_apart = (
            self._follows_blank or bool(self._pending) or self._pattern.kinds[0] > CellKind.TEXT
        )
        return (len(label) > 3 or is_set_apart) and sum(
            classify_cell(cell) == CellKind.TEXT for cell in cells
        ) == 1

    def _is_note(self, cells: Sequence[str]) -> bool:
        """Return True if a record looks like a title, comment, footnote or summary."""
        first, n_filled = get_first_filled(cells), count_filled(cells)
        is_metadata = (first, n_filled) in self._preamble_keys and not fits_kinds(
            cells, self._pattern.kinds
        )
        if (
            self._is_summary(cells)
            or is_metadata
            or tuple(filter(None, cells)) in self._pattern.header_rows
        ):
            return True
        is_set_apart = self._follows_blank or bool(self._pending)
        if (
            n_filled == len(cells) == self._width
            and not (is_set_apart and self._width > 2)
            and first[0] != "#"
        ):
            return False
        if classify_cell(first) in (CellKind.NUMBER, CellKind.TIME) or not cells[0]:
            return False
        values, labels = compare_kinds(cells, self._pattern.kinds)
        is_misplaced = labels[:1] == [first] and (
            is_set_apart or n_filled <= 2 or len(cells) != self._width
        )
        if values:
            return (
                len(values) == 1
                and (is_misplaced or first.endswith(":"))
                and (is_set_apart or len(cells) < self._width)
            )
        is_prose = n_filled == 1 and (": " in first or first.count(" ") > 3)
        is_unlike_data = len(cells) != self._width or n_filled == 1 or len(set(labels)) > 1
        return (
            len(cells) == 1
            or is_misplaced
            or is_prose
            or COMMENT.match(first) is not None
            or (is_set_apart and is_unlike_data)
        )

    def _release_pending(self) -> Iterator[Record]:
        """Flush the lines that were buffered as a possible footer, now that more data follows:
        yield those that are data rows and skip the rest.

        Raises DataError if they begin a second table.
        """
        pending, self._pending = self._pending, []
        for line, cells in pending:
            values, labels = compare_kinds(cells, self._pattern.kinds)
            if COMMENT.match(cells[0]) or (len(cells) > 1 and count_filled(cells) == 1 and labels):
                self._skip(TEXT, line)
            elif tuple(filter(None, cells)) in self._pattern.header_rows:
                self._skip(REPEATED, line)
            elif self._is_summary(cells) and (self._is_former or not self._is_complete(cells)):
                self._skip_summary(line, cells)
            elif self._is_summary(cells):
                self._data_labels.add(get_first_filled(cells))
                yield from self._hold_or_fit(line, cells)
            elif self._is_pending_detached and len(set(labels)) > 1 and not values:
                raise self._second_table_error(line)
            else:
                yield from self._hold_or_fit(line, cells)

    def _hold_or_fit(self, line: int, cells: list[str]) -> Iterator[Record]:
        """Hold back longer lines until it is known whether the log has gained cells for good.

        If a shorter line soon follows, they were damaged instead, as by the comma in 1,260.
        """
        if self._is_status(cells):
            self._skip(TEXT, line)
            return
        if self._longer:
            is_held = len(cells) >= len(self._longer[0][1])
        elif self._gained_widths or not any(cells[self._width :]):
            is_held = False
        else:
            is_held = self._has_added_columns(cells) and not self._ends_in_remark(cells)
        if not is_held:
            yield from self._release_longer()
            yield from self._fit(line, cells)
            return
        self._longer.append((line, cells))
        if len(self._longer) > _compute_damage_limit(line):
            self._review_longer()
            yield from self._release_longer()

    def _is_status(self, cells: Sequence[str]) -> bool:
        """Return True for a logger's report of an event, such as "Sensor 2 failed"."""
        if not self._pattern.is_regular or len(cells) >= self._width:
            return False
        text = "".join(cells)
        n_digits = sum(map(str.isdigit, text))
        if len(cells) == 1 and not n_digits:
            return True
        # Readings in another notation, such as "t=23.4 h=50", have more digits and must not vanish.
        return (
            2 * n_digits < sum(map(str.isalpha, text))
            and starts_with_label(cells, self._pattern.kinds)
            and not compare_kinds(cells, self._pattern.kinds)[0]
            and not self._has_other_delimiter(cells)
        )

    def _review_longer(self) -> None:
        """Accept the width of the lines that are held back, if they continue the named columns."""
        lines = [cells for _, cells in self._longer[:MAX_COMPARED_LINES]]
        if len(lines) >= MIN_LONGER_LINES and self.recent.is_continued_by(lines):
            self._gained_widths.add(len(lines[0]))

    def _has_gained_cells(self, cells: Sequence[str]) -> bool:
        """Return True if a longer line continues a log that is known to have gained cells."""
        if not self._gained_widths or not self._has_added_columns(cells):
            return False
        if len(cells) not in self._gained_widths and self.recent.is_continued_by([cells]):
            self._gained_widths.add(len(cells))
        return len(cells) in self._gained_widths

    def _release_longer(self) -> Iterator[Record]:
        longer = self._longer
        self._longer = []
        for line, cells in longer:
            yield from self._fit(line, cells)

    def _fit(self, line: int, cells: list[str]) -> Iterator[Record]:
        """Yield a row trimmed or padded to the header's number of columns, or skip it as damaged.

        Raises DataError if neither is acceptable.
        """
        if len(cells) >= self._width and not any(cells[self._width :]):
            yield self._trim(line, cells)
        elif self._ends_in_remark(cells):
            self._irregular.add(REMARKS, self._file, line)
            yield self._trim(line, cells)
        elif self._has_gained_cells(cells):
            self._irregular.add(UNNAMED, self._file, line)
            yield self._trim(line, cells)
        elif self._is_damaged(line, cells):
            self._damaged[len(cells)] += 1
            self._first_misfit = self._first_misfit or line
            self._skip(DAMAGED, line)
        elif self._is_shifted(cells) or (self._first_misfit and self._has_added_columns(cells)):
            raise DataError(
                f"From line {self._first_misfit or line} of {self._file} on, lines have {len(cells)} values, "
                f"but the header names {self._width} columns, and the values may have moved to other columns.",
                "correct these lines, or move them to a new file with its own header in the same folder, and use that folder",
            )
        elif 1 < len(cells) < self._width:
            self._irregular.add(SHORT, self._file, line)
            has_used_up_limit = 2 * self._damaged[len(cells)] > _compute_damage_limit(line)
            if has_used_up_limit and self._pattern.is_regular:
                self._accept_short_width(len(cells))
            self.recent.restart()  # In a table of abbreviated rows, few lines are then compared.
            yield line, cells + [""] * (self._width - len(cells))
        else:
            sentence = f"Line {line} of {self._file} has {len(cells)} values, the header names {self._width} columns."
            advice = "correct the line, or select another header"
            remedy = suggest_options(f"{advice} with --header LINE", advice, "header")
            raise DataError(sentence, remedy)

    def _is_damaged(self, line: int, cells: Sequence[str]) -> bool:
        """Return True if a line of the wrong width is one of the few that are skipped."""
        if len(cells) in self._short_widths or self._damaged.total() >= _compute_damage_limit(line):
            return False
        return self._pattern.is_regular or self._is_shifted(cells)

    def _trim(self, line: int, cells: list[str]) -> Record:
        self.recent.add(cells)
        self._first_misfit = None
        return line, cells[: self._width]

    def _is_shifted(self, cells: Sequence[str]) -> bool:
        return len(cells) < self._width and self.recent.is_shifted(cells)

    def _has_added_columns(self, cells: Sequence[str]) -> bool:
        """Return True for a complete row of a log that is followed by cells without a header.

        Its named cells must fit their columns. A second timestamp shows two lines that ran together
        instead, whose last named cell may have been cut.
        """
        kinds = self._pattern.kinds
        if len(cells) <= self._width or len(kinds) != self._width or not self._pattern.is_regular:
            return False
        if compare_kinds(cells, kinds)[1]:
            return False
        added_kinds = [classify_cell(cell) for cell in cells[self._width :]]
        if CellKind.TEXT in kinds[-1:] and CellKind.TEXT in added_kinds:
            return False  # This may be the rest of a text that contains the delimiter.
        if CellKind.TIME in kinds:
            return bool(cells[kinds.index(CellKind.TIME)]) and CellKind.TIME not in added_kinds
        if not UNIX_TIME.match(cells[0]):
            return False
        # The next line's time would end a cell, and begin with the same digits.
        endings = [cell[-len(cells[0]) :] for cell in cells[1:]]
        return not any(UNIX_TIME.match(end) and end[:4] == cells[0][:4] for end in endings)

    def _ends_in_remark(self, cells: Sequence[str]) -> bool:
        """Return True for a complete row that is followed by words such as "Provisional".

        The last column must hold a number or a date. Otherwise, the words could be the rest of a
        cell that contains the delimiter.
        """
        kinds, extra = self._pattern.kinds, cells[self._width :]
        if not extra or len(kinds) != self._width or any(map(str.isdigit, "".join(extra))):
            return False
        return (
            classify_cell(cells[self._width - 1]) == kinds[-1] > CellKind.TEXT
            and not compare_kinds(cells, kinds)[1]
        )

    def _skip(self, template: str, line: int) -> None:
        self._irregular.add(template, self._file, line)
        if template not in (REPEATED, TOTALS):
            self._irregular.omit(self._file, line)

    def _skip_pending(self, template: str) -> None:
        for line, cells in self._pending:
            if not self._is_summary(cells):
                self._skip(template, line)
            elif len(self._pending) > MAX_SUMMARY_LINES:
                self._skip_summary(line, cells)
            else:
                self._skip(TOTALS, line)
        self._pending = []

    def _skip_summary(self, line: int, cells: Sequence[str]) -> None:
        self._skip(TOTALS, line)
        if self._is_former and self._is_complete(cells):
            self._irregular.doubtful_totals.append((self._file, line))

    def _second_table_error(self, line: int) -> DataError:
        remedy = "save each table in a file of its own"
        return DataError(
            f"{self._file} holds another table from line {line} on, with other columns.", remedy
        )
