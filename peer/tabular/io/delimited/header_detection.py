"""Detection of a table's delimiter and header from the first records of a file.

`data_row_detection.py` finds the data first. The header is the row above it with the most distinct
names; earlier rows are a preamble, and rows between the two describe the columns. A row that
resembles the data is never a header, because column names are published on task cards.

A file without a header is refused until `--header` is given, because generated names would match
columns across devices by position.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise, takewhile
from typing import Final

from ....learning.measurement_units import looks_like_unit
from ....text.user_messages import add_hint
from ..cells.cell_type_detection import (
    COMMENT,
    CellKind,
    classify_cell,
    compare_kinds,
    count_filled,
    fits_kinds,
    starts_with_label,
)
from ..cells.number_formats import NUMERIC_MISSING, parse_formatted_number
from .data_row_detection import MIN_SERIES, Rows, TableBody, rank_widths
from .non_data_row_filter import MIN_REGULAR_ROWS, UNIX_TIME
from .text_layouts import LineConverter

SEPARATORS: Final = {"\t": "tab", ";": "semicolon", "|": "pipe", ",": "comma", " ": "spaces"}
"""Delimiters in order of preference. Commas also occur within numbers, and spaces within any
cell.
"""

RARE_SEPARATORS: Final = "~^\x1f\x01"
"""Delimiters that are used only if they fit better than the usual ones. The last two are the ASCII
unit separator and Hive's default.
"""

MIN_BELOW: Final = 2
"""Number of data rows needed to recognize a descriptor row."""

MAX_WORD_LETTERS: Final = 12
"""Maximum length of a word that may stand for a missing number in a data row, such as "absent"."""

WEAK_NAME_WEIGHT: Final = 0.4
"""Score of a cell that is more likely a unit, a data type or a metadata key than a column name."""

WIDER_ROW_WEIGHT: Final = 0.6
"""Score factor for a row that is wider than the data. It is the header only if the data omits
trailing cells.
"""

MIN_SECTION_NAMES: Final = 3
"""Number of names that a row needs to replace a header with data below it. Fewer may be words in
place of missing numbers.
"""

MIN_NAMED_FRACTION: Final = 0.75
"""Fraction of the numeric and date columns that such a row must name. It is below 1 because some
names resemble units.
"""

MIN_METADATA_LINES: Final = 3
"""Number of metadata lines that rule out the rows above them as the header."""

MAX_SETTING_CELLS: Final = 4
"""Maximum length of a "key:, value" line. A longer row that starts with a key, such as "Titles:",
may be the header.
"""

OTHER_SEPARATOR: Final = re.compile(r"[\t;|]")

RULE: Final = re.compile(r"[-–—=+:_ ]*")
"""Pattern for cells that underline a header or stand for "no unit"."""

TYPE_NAME: Final = re.compile(
    r"<?(int(eger)?|float|double|dbl|numeric|str(ing)?|chr|bool(ean)?|continuous|discrete)\d*>?|\d+[sdn]",
    re.IGNORECASE,
)
"""Pattern for data types, including field widths such as 16N."""

MARKER: Final = re.compile(r"[^\w\s]+|#\w+:|REM")
"""Pattern for a cell that only marks its line as a comment or as the header, such as ";", "--" or
"#Fields:".
"""

LEGEND: Final = re.compile(r"[(\[]?\d+ ?=")
"""Pattern for the start of a cell that explains a code, such as (1=yes)."""

REMARK: Final = re.compile(r"\([^\W\d][^()]*\)")
"""Pattern for a parenthesized remark, such as (read only)."""


@dataclass(frozen=True, slots=True)
class Sample:
    """The first non-blank rows of a CSV file as parsed with one candidate delimiter, with the line
    number on which each row ends.
    """

    separator: str
    rows: Rows
    lines: Sequence[int]
    start: int
    """Number of lines that were skipped before sampling."""
    convert_line: LineConverter | None
    text: str
    """The sampled lines, including blank ones."""

    def locate_words(self, at: int) -> list[tuple[int, int]]:
        """Return the start and end position of each word on the line of the sampled row with index
        `at`.
        """
        line = self.text.split("\n")[self.lines[at] - self.start - 1]
        return [word.span() for word in re.finditer(r'"[^"]*"|\S+', line.expandtabs())]

    def count_blank_lines_above(self, at: int) -> int:
        """Return the number of blank lines in the file directly above the sampled row with index
        `at`.
        """
        return (
            self.lines[at]
            - self.lines[at - 1]
            - 1
            - len(re.findall(r"\r\n?|\n", " ".join(self.rows[at])))
        )


@dataclass(frozen=True, slots=True)
class Header:
    """A detected header: column names, the number of records before the data (`above`), and notes
    for the user.
    """

    names: tuple[str, ...]
    above: int
    notes: tuple[str, ...] = ()
    units: tuple[str, ...] = ()
    """The unit of each column, if the file has a units row."""


def detect_separator(samples: Sequence[Sample]) -> tuple[Sample, TableBody, int | None] | None:
    """Choose a CSV file's delimiter, given its first rows as parsed with each candidate
    (`samples`).

    Return the best sample, a `TableBody` of its data rows and the header's index in `sample.rows`
    (None without a header). Return None if no delimiter splits the lines.
    """
    best = _choose_separator(
        [sample for sample in samples if sample.separator not in RARE_SEPARATORS]
    )
    rare = _choose_separator([sample for sample in samples if sample.separator in RARE_SEPARATORS])
    if best is None or rare is None:
        return best or rare
    (sample, body, at), (_, rare_body, rare_at) = best, rare
    if rare_at is None and (at is not None or rare_body.value_fraction <= 0.5):
        return best
    if len(rare_body.rows) > 2 * len(body.rows):
        return rare
    if at is not None and sample.separator != " ":
        if rare_body.width > body.width and rare_body.value_fraction > body.value_fraction:
            return rare
        return best
    return rare if rare_body.value_fraction >= body.value_fraction else best


def _choose_separator(samples: Sequence[Sample]) -> tuple[Sample, TableBody, int | None] | None:
    """Return the sample that splits best into a header and numbers or dates, in the form that
    `detect_separator` returns.
    """
    tables: list[tuple[Sample, TableBody, int | None]] = []
    for sample in samples:
        most = max((len(body.rows) for _, body, _ in tables), default=0)
        if (
            sample.separator == " "
            and 2 * most >= len(sample.rows) - 1
            and any(at is not None for _, _, at in tables)
        ):
            break
        if widths := rank_widths(sample.rows):
            body, at = _find_table(sample, widths)
            rivals = [
                other.width
                for _, other, _ in tables
                if 2 * len(other.rows) >= len(body.rows) and other.value_fraction > 0.9
            ]
            has_values = body.value_fraction > (0.9 if 2 * most >= len(body.rows) else 0.0)
            if sample.separator != " " or (
                has_values and (body.width >= max(rivals, default=0) or at == 0)
            ):
                tables.append((sample, body, at))
    most = max((len(body.rows) for _, body, _ in tables), default=0)
    frequent = [table for table in tables if 3 * len(table[1].rows) >= most]
    return max(
        frequent, key=lambda table: (table[2] is not None, table[1].value_fraction), default=None
    )


def _find_table(sample: Sample, widths: Sequence[int]) -> tuple[TableBody, int | None]:
    """Locate the table in a file's first rows, trying the candidate column counts in `widths`.

    Return a `TableBody` of its data rows and the header's index in `sample.rows` (None without a
    header).
    """
    body = TableBody(sample.rows, widths[0])
    original = _find_original_log(sample, body)
    if original is not None:
        return original, 0
    at = _find_header_row(sample, body)
    if (
        at is None
        and len(widths) > 1
        and len(sample.rows[0]) == len(sample.rows[1]) == widths[1] > body.width / 2
    ):
        first = TableBody(sample.rows, widths[1])
        if (
            first.value_fraction
            and first.kinds == body.kinds[: first.width]
            and _find_header_row(sample, first) == 0
        ):
            return first, 0
    return (_find_longer_section(sample, body, at) if at is not None else None) or (body, at)


def _find_original_log(sample: Sample, body: TableBody) -> TableBody | None:
    """Return the named columns of a log whose later lines have gained cells without a name.

    `body` holds those later lines. They must follow directly, without a header of their own.
    """
    width = len(sample.rows[0])
    n_narrow = len(list(takewhile(lambda cells: len(cells) == width, sample.rows)))
    if not 1 < width < body.width or n_narrow <= MIN_REGULAR_ROWS:
        return None
    original = TableBody(sample.rows[:n_narrow], width)
    first_longer = sample.rows[n_narrow]
    has_times = CellKind.TIME in original.kinds or UNIX_TIME.match(first_longer[0])
    if not has_times or original.kinds != body.kinds[:width]:
        return None
    if not fits_kinds(first_longer, original.kinds) or _find_header_row(sample, original) != 0:
        return None
    return TableBody([cells[:width] for cells in sample.rows], width)


def _find_longer_section(sample: Sample, body: TableBody, at: int) -> tuple[TableBody, int] | None:
    """Look for a second, longer table that follows the first one in a file after a blank line.

    `at` is the first table's header index in `sample.rows`. Return the second table's `TableBody`
    and its header index in the same list, or None if there is no such table.
    """
    rows = sample.rows
    starts = [k for k in range(at + 1, len(rows)) if sample.count_blank_lines_above(k) > 0]
    start, end = max(pairwise([at, *starts, len(rows)]), key=lambda run: run[1] - run[0])
    if start <= at + 2 or end - start <= MIN_BELOW or len(rows[end - 1]) != body.width:
        return None
    section = TableBody(rows[start:end], body.width)
    for k in {start - 1, start}.intersection(starts):
        values, labels = compare_kinds(rows[k], section.kinds)
        n_needed = MIN_SECTION_NAMES if fits_kinds(rows[at + 1], section.kinds) else 2
        if (
            not values
            and len(set(labels)) >= n_needed
            and 2 * len(set(labels) & set(rows[at])) < len(labels)
            and _score_header(rows, k, section)
        ):
            return section, k
    return None


def _find_header_row(sample: Sample, body: TableBody) -> int | None:
    """Return the index in `sample.rows` of the row most likely to hold the column names, or None if
    there is no header.
    """
    rows, lines = sample.rows, sample.lines
    above_data = rows[: body.find_typical_row(rows)]
    in_preamble = _find_preamble_rows(above_data, body) | _find_settings(above_data)
    if sample.separator == " ":  # Any sentence splits into words, but rarely into one per column.
        in_preamble |= {
            at
            for at in range(len(above_data))
            if len(_align_header(rows, at, body)) >= 1.5 * body.width
        }
        in_preamble |= _find_comment_prose(above_data, body)
    scores = [
        0.0 if at in in_preamble else _score_header(rows, at, body) for at in range(len(above_data))
    ]
    if not any(scores):
        return None
    n_comments = sum(1 for _ in takewhile(lambda cells: cells[0].startswith("#"), above_data))
    if 1 < n_comments < len(scores) and scores[n_comments] == max(scores):
        # Comments may repeat the header in other words.
        return n_comments
    best = max(scores)
    at = len(scores) - 1 - scores[::-1].index(best)
    spacing = min((b - a for a, b in pairwise(lines)), default=1)
    for above in reversed(range(at)):
        gap = lines[above + 1] - lines[above] - "".join(rows[above + 1]).count("\n")
        if _is_odd_data_row(rows[at], body):
            at = above if scores[above] >= WIDER_ROW_WEIGHT * best else at
        elif (
            len(rows[above]) != len(rows[at])
            or gap > spacing
            or COMMENT.match(rows[above][0])
            or _is_rule(rows[above])
        ):
            break
        elif scores[above] == best or (
            scores[above] > 0.75 * best and len({*rows[above], ""}) > len(rows[above])
        ):
            at = above
    return _skip_metadata_table(rows, at, len(above_data), body)


def _skip_metadata_table(rows: Rows, at: int, end: int, body: TableBody) -> int:
    """Return the index of the header, which is `at` unless that row belongs to a table of metadata,
    such as a site's coordinates.

    Such a table has values of its own, and is followed by a row that gives the data columns other
    names. That row lies above `end`, the first typical data row, unless a single line of metadata
    happens to resemble the data.
    """
    n_needed = max(2, MIN_NAMED_FRACTION * sum(kind > CellKind.TEXT for kind in body.kinds))
    has_values = False
    for below in range(at + 1, min(max(end, at + 3), len(rows) - MIN_BELOW)):
        cells = rows[below]
        values, labels = compare_kinds(cells, body.kinds)
        names = {
            cell
            for cell in cells
            if classify_cell(cell) == CellKind.TEXT and not looks_like_unit(cell)
        }
        has_names = (
            len(names) >= MIN_SECTION_NAMES
            and len(names.intersection(labels)) >= n_needed
            and set(cells) != set(rows[at])
        )
        if values:
            has_values = has_values or not _is_descriptor(cells, body)
        elif (
            has_values
            and has_names
            and not body.count_recurring(cells)
            and _score_header(rows, below, body)
        ):
            at, has_values = below, False
    return at


def _find_preamble_rows(rows: Rows, body: TableBody) -> set[int]:
    """Return the indices of the rows that cannot be the header, because metadata lines such as
    "Year,2026" lie between them and the data.
    """
    found, keys = set(), set[str]()
    has_passed_names = False
    for at, cells in reversed(list(enumerate(rows))):
        if len(keys) >= MIN_METADATA_LINES:
            found.add(at)
        has_values = bool(compare_kinds(cells, body.kinds)[0])
        has_key = starts_with_label(cells, body.kinds)
        # Above a row of names, "Channel 1,5" is metadata although it resembles a record.
        is_coded = not has_passed_names and body.is_coded_record(cells)
        has_passed_names = has_passed_names or not (has_values or is_coded)
        if is_coded or fits_kinds(cells, body.kinds) or (has_values and not has_key):
            keys.clear()
        elif (
            (has_values or 2 * len(cells) <= body.width + has_key)
            and not COMMENT.match(cells[0])
            and not RULE.fullmatch(cells[0])
        ):
            keys.add(cells[0])
    return found


def _find_comment_prose(rows: Rows, body: TableBody) -> set[int]:
    """Return the indices of the space-separated comments that have one word per column only if
    their marker counts as a word.

    A lone such line may be a header whose first column is called "#". Next to other comments, it is
    one of them.
    """
    comments = {at for at, cells in enumerate(rows) if COMMENT.fullmatch(cells[0])}
    prose = set()
    for at in comments:
        is_setting = "=" in rows[at]
        is_last_remark = at - 1 in comments and rows[at][0] != "#"
        if len(rows[at]) == body.width and (is_setting or is_last_remark or at + 1 in comments):
            prose.add(at)
    return prose


def _find_settings(rows: Rows) -> set[int]:
    """Return the indices of consecutive metadata rows such as "Operator:,Smith", which must not be
    mistaken for the table's header.
    """
    keyed = {
        at
        for at, cells in enumerate(rows)
        if sum(cell.endswith(":") for cell in cells) == 1 and not cells[-1].endswith(":")
    }
    return {
        at
        for at in keyed
        if count_filled(rows[at]) <= MAX_SETTING_CELLS and (at - 1 in keyed or at + 1 in keyed)
    }


def _score_header(rows: Rows, at: int, body: TableBody) -> float:
    """Score how likely row `at` is to be the table's header, mainly by its number of distinct
    names. Return 0 if it cannot be.
    """
    cells = _align_header(rows, at, body)
    is_title = (bool(cells[0]) and not any(cells[1:]) and body.n_used > 1) or 2 * count_filled(
        cells
    ) < sum(map(bool, body.kinds))
    if len(cells) < max(body.n_used, 2) or is_title or not body.could_be_header(cells):
        return 0.0
    if COMMENT.match(rows[at][0]) and 1 < len(compare_kinds(cells, body.kinds)[0]) < body.width - 1:
        # The comment lists settings.
        return 0.0
    pieces = (
        piece.strip('" ')
        for cell in cells
        if OTHER_SEPARATOR.search(cell)
        for piece in OTHER_SEPARATOR.split(cell)
    )
    if any(classify_cell(piece) in (CellKind.NUMBER, CellKind.TIME) for piece in pieces):
        # This is data, split by the wrong delimiter.
        return 0.0
    names = {cell for cell in cells[: body.width] if not RULE.fullmatch(cell)}
    weak = sum(
        looks_like_unit(name) or name.endswith(":") or TYPE_NAME.fullmatch(name) is not None
        for name in names
    )
    score = len(names) - (1.0 - WEAK_NAME_WEIGHT) * weak
    is_annotation = (
        rows[at][0].startswith("#")
        and sum(row[0].startswith("#") for row in rows[max(at - 1, 0) : at + 2]) > 1
    )
    if any(cells[body.width :]) or is_annotation or COMMENT.match(rows[at][0]):
        return score * WIDER_ROW_WEIGHT
    return score


def _align_header(rows: Rows, at: int, body: TableBody) -> list[str]:
    """Return the cells of candidate header row `at`, adjusted to line up with the data columns.

    A leading comment sign is removed. An empty name is prepended if the first column holds unnamed
    row labels, as in files written by R.
    """
    cells = list(rows[at])
    if len(cells) == body.width + 1 and MARKER.fullmatch(cells[0]):
        return cells[1:]
    if at and cells[0].startswith("#") and rows[at - 1][0].startswith("#"):
        cells[0] = cells[0].lstrip("# ") or cells[0]
    if len(cells) == body.width - 1 > 1 and body.kinds[-1]:
        valued = (
            row
            for row in rows[at + 1 :]
            if any(classify_cell(cell) > CellKind.TEXT for cell in row)
        )
        row_names = {row[0] for row in body.rows}
        is_named = body.kinds[0] != CellKind.NUMBER or all(name.isdecimal() for name in row_names)
        if (
            is_named
            and len(row_names) == len(body.rows)
            and len(next(valued, rows[-1])) == body.width
        ):
            return ["", *cells]
    return cells


def detect_header(sample: Sample, body: TableBody, at: int, *, is_declared: bool = False) -> Header:
    """Build a table's column names and units from header row `at` and the adjacent rows.

    A header that the user selected (`is_declared`) is not merged with other rows.
    """
    rows = sample.rows
    names, first, end = _align_header(rows, at, body), at, at + 1
    if len(names) > len(rows[at]):
        notes = ["The header is one name short, so the first column was read as row names."]
    else:
        notes = []
    if sample.separator == " " and len(names) > body.width:
        statement = f"The header has {len(names)} names, but most rows have {body.width} values."
        notes.append(add_hint(statement, "If names are shifted, use --header."))
    if at and not is_declared and _is_upper_header(rows[at - 1], names):
        names, first = _merge_names(rows[at - 1], names), at - 1
    if first and not is_declared:
        notes += _describe_preamble(sample, body, first)
    units: tuple[str, ...] = ()
    while _has_rows_to_compare(rows[end:], body):
        cells = _pad_row(
            _align_header(rows, end, body) if len(names) != len(rows[at]) else rows[end], len(names)
        )
        if sample.separator == " " and len(rows[end]) < len(rows[at]):
            aligned = _align_by_position(sample, end, at)
        else:
            aligned = cells
        cells = _pad_row(aligned or cells, len(names))
        if _is_rule(cells):
            notes.append("The line under the header has no values and was skipped.")
        elif any(map(REMARK.fullmatch, cells)) and _is_max_points_row(cells, rows[end + 1 :]):
            notes.append("The line under the header lists maximum scores and was skipped.")
        elif not (
            _is_descriptor(cells, body)
            or _is_annotation(cells, body)
            or (end == at + 1 and _is_subheading(cells, body))
        ):
            break
        elif end == first + 1 and not is_declared and _needs_second_row(names, cells):
            names = _merge_names(names, cells)
            notes.append(f"Line {sample.lines[end]} was read as the second line of the header.")
        elif aligned and not units and (units := _read_units(cells, names, body)):
            shown = ", ".join(
                f"{name} {unit}" for name, unit in zip(names, units, strict=True) if unit
            )
            notes.append(f"The line under the header holds units, not values: {shown}.")
        else:
            line = sample.lines[end]
            note = f"Line {line} describes the columns and was skipped."
            hint = f"If it holds their names, add --header {line}."
            notes.append(add_hint(note, hint, options={"header": str(line)}))
        end += 1
    if (
        first
        and not units
        and len(rows[first - 1]) == len(names)
        and _is_mostly_units(rows[first - 1])
    ):
        units = _read_units(rows[first - 1], names, body)
    return Header(tuple(names), end, tuple(notes), units)


def _align_by_position(sample: Sample, at: int, header_at: int) -> list[str] | None:
    """Place each word of the short, space-separated row `at` under the column name that it
    overlaps.

    Spaces cannot delimit an empty cell, so only position shows which columns a row of units omits.
    Return None unless the header is padded for alignment and each word lies under a name of its
    own.
    """
    names = sample.locate_words(header_at)
    if len(names) != len(sample.rows[header_at]) or all(
        start - end == 1 for (_, end), (start, _) in pairwise(names)
    ):
        return None
    cells = [""] * len(names)
    for word, (start, end) in zip(sample.rows[at], sample.locate_words(at), strict=False):
        overlaps = [min(end, name_end) - max(start, name_start) for name_start, name_end in names]
        if max(overlaps) <= 0 or cells[column := overlaps.index(max(overlaps))]:
            return None
        cells[column] = word
    return cells


def _has_rows_to_compare(rows: Rows, body: TableBody) -> bool:
    """Return True if there are enough `rows` below a header to tell whether the first of them holds
    units or descriptions rather than data.
    """
    if len(rows) != MIN_BELOW:
        return len(rows) > MIN_BELOW
    labels = compare_kinds(rows[0], body.kinds)[1]
    return len(set(labels)) >= MIN_SECTION_NAMES or any(map(looks_like_unit, labels))


def _describe_preamble(sample: Sample, body: TableBody, count: int) -> list[str]:
    """Return notes on the `count` rows that are skipped above the header, with a warning if some of
    them look like data.
    """
    notes = [f"The header was found below {count} other line{'' if count == 1 else 's'}."]
    rows = enumerate(sample.rows[:count])
    if like_data := [
        at
        for at, cells in rows
        if at and body.n_used <= len(cells) <= body.width and fits_kinds(cells, body.kinds)
    ]:
        line, above = sample.lines[like_data[0]], sample.lines[like_data[0] - 1]
        statement = f"Line {line} looks like data but was skipped."
        hint = f"If the table starts there, add --header {above}."
        notes.append(add_hint(statement, hint, options={"header": str(above)}))
    return notes


def _is_odd_data_row(cells: Sequence[str], body: TableBody) -> bool:
    """Return True if a row looks like data in which one short word, such as "absent", stands in for
    numbers.
    """
    labels = set(compare_kinds(cells, body.kinds)[1])
    if len(labels) != 1 or count_filled(cells) == 1:
        return False
    (label,) = labels
    return (
        len(label) <= MAX_WORD_LETTERS
        and not looks_like_unit(label)
        and not TYPE_NAME.fullmatch(label)
    )


def _is_descriptor(cells: Sequence[str], body: TableBody) -> bool:
    """Return True if a row below the header holds units, types or descriptions rather than data."""
    values, labels = compare_kinds(cells, body.kinds)
    n_units = sum(map(looks_like_unit, labels))
    # A unit or a type can have digits as a code does, as in m2 or int64.
    has_known_terms = 2 * n_units > len(labels) or any(map(TYPE_NAME.fullmatch, labels))
    return (
        len(set(labels)) > 3 * len(values)
        and 2 * body.count_recurring(cells) <= n_units
        and not _is_odd_data_row(cells, body)
        and (has_known_terms or not body.is_coded_record(cells))
    )


def _is_annotation(cells: Sequence[str], body: TableBody) -> bool:
    """Return True if a row below the header tags, numbers or labels the columns, as in
    "#date,#count", "1,2,3" or ",Answer,Answer".
    """
    others = [row for row in body.rows if list(row) != list(cells)]
    if len(others) < MIN_SERIES:
        return False
    filled = [cell for cell in cells if cell]
    if cells[0].startswith("#") and not any(row[0].startswith("#") for row in others[MIN_BELOW:]):
        return (
            len(filled) > 1
            and not COMMENT.match(cells[0])
            and not compare_kinds(cells, body.kinds)[0]
        )
    if [cell.strip("()") for cell in cells] == [str(k) for k in range(1, len(cells) + 1)]:
        return len(cells) > 2 and any(kind in (CellKind.TEXT, CellKind.TIME) for kind in body.kinds)
    if (
        not filled
        or any(classify_cell(cell) > CellKind.TEXT for cell in filled)
        or body.count_recurring(cells)
    ):
        return False
    # The same word stands in several columns of frequent categories, and never again in them.
    columns = zip(cells, body.kinds, zip(*others, strict=True), strict=False)
    labels = [
        cell
        for cell, kind, column in columns
        if kind == CellKind.TEXT and 4 * len(set(column)) <= len(column)
    ]
    labels = [cell for cell in labels if classify_cell(cell) == CellKind.TEXT]
    return len(set(labels)) < len(labels)


def _is_subheading(cells: Sequence[str], body: TableBody) -> bool:
    """Return True if the row below a header names the parts of its columns, as survey exports do
    for the options of a question.

    These names may recur as answers. Unlike a record, the row lacks the leading identifier or date
    and every other value, and it has several texts that occur nowhere else in their columns.
    """
    kinds = list(map(classify_cell, cells))
    if (
        cells[0]
        or max(kinds) > CellKind.TEXT
        or sum(kind > CellKind.TEXT for kind in body.kinds) < 2
    ):
        return False
    return (
        all(row[0] for row in body.rows if row != cells)
        and kinds.count(CellKind.TEXT) - body.count_recurring(cells) > 1
    )


def _read_units(cells: Sequence[str], names: Sequence[str], body: TableBody) -> tuple[str, ...]:
    """Parse a row such as ",kg,cm" into one unit of measurement per column. Return () if it does
    not look like a row of units.
    """
    units = tuple("" if RULE.fullmatch(cell) or LEGEND.match(cell) else cell for cell in cells)
    labels = compare_kinds(units, body.kinds)[1]
    if not labels or 2 * sum(
        unit == name for unit, name in zip(units, names, strict=True) if unit
    ) >= len(names):
        return ()
    is_sparse = len(labels) == count_filled(units) < len(units) and CellKind.TEXT in body.kinds
    is_sparse = (
        is_sparse
        and len(labels) >= body.kinds.count(CellKind.NUMBER) / 2
        and max(map(len, labels)) <= MAX_WORD_LETTERS
    )
    is_known = 4 * sum(
        looks_like_unit(label) or label[0] + label[-1] in ("()", "[]") for label in labels
    ) >= len(labels)
    if is_known or (is_sparse and not (units[0] and body.kinds[0] != CellKind.NUMBER)):
        return units
    return ()


def _is_upper_header(upper: Sequence[str], names: Sequence[str]) -> bool:
    """Return True if `upper`, the row above the column names, is the first line of a two-line
    header, such as a row of group headings.
    """
    if (
        len(upper) != len(names)
        or upper[0].startswith("#")
        or not any(upper[2:])
        or any(map(TYPE_NAME.fullmatch, upper))
    ):
        return False
    has_values = any(classify_cell(cell) > CellKind.TEXT for cell in upper)
    return (
        not has_values
        and not _is_rule(upper)
        and _needs_second_row(upper, names)
        and not _is_mostly_units(upper)
    )


def _is_rule(cells: Sequence[str]) -> bool:
    return all(map(RULE.fullmatch, cells))


def _is_mostly_units(cells: Sequence[str]) -> bool:
    return 2 * sum(map(looks_like_unit, cells)) >= count_filled(cells)


def _needs_second_row(upper: Sequence[str], lower: Sequence[str]) -> bool:
    """Return True if two header rows must be combined, because the lower one names columns that are
    blank or duplicated in the upper one.
    """
    return any(
        below and (not name or upper.count(name) > 1)
        for name, below in zip(upper, lower, strict=True)
    )


def _merge_names(upper: Sequence[str], lower: Sequence[str]) -> list[str]:
    """Join two header rows. Group names that span several columns are dropped if the lower names
    are unique.
    """
    named = [below for above, below in zip(upper, lower, strict=True) if above or below]
    if any(name and not after for name, after in pairwise(upper)) and len({*named, ""}) > len(
        named
    ):
        return list(lower)
    return [" ".join(filter(None, parts)) for parts in zip(upper, lower, strict=True)]


def _is_max_points_row(cells: Sequence[str], below: Rows) -> bool:
    """Return True if a row looks like the "points possible" line of a gradebook export rather than
    a student's scores.

    It must have a parenthesized remark in a numeric column, an empty cell in an otherwise full
    column, and no number that a later row exceeds.
    """
    columns = [(cell, [row[i] for row in below if i < len(row)]) for i, cell in enumerate(cells)]
    has_remark = any(REMARK.fullmatch(cell) and _are_numbers(column) for cell, column in columns)
    has_empty = any(not cell and all(column) for cell, column in columns)
    if not (has_remark and has_empty):
        return False
    limits = [
        (limit.value, column) for cell, column in columns if (limit := parse_formatted_number(cell))
    ]
    reached = [
        (maximum, found.value)
        for maximum, column in limits
        for cell in column
        if (found := parse_formatted_number(cell))
    ]
    return bool(reached) and all(value <= maximum for maximum, value in reached)


def _are_numbers(cells: Sequence[str]) -> bool:
    present = [cell for cell in cells if cell.lower() not in NUMERIC_MISSING]
    return bool(present) and all(parse_formatted_number(cell) is not None for cell in present)


def _pad_row(cells: Sequence[str], width: int) -> list[str]:
    return [*cells[:width], *[""] * (width - len(cells))]
