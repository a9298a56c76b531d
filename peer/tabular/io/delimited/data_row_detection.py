"""Inference of a table's body, the rows of consistent width and cell kinds, from the first records
of a file.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import pairwise
from statistics import median_low
from typing import Final

from ..cells.cell_type_detection import (
    COMMENT,
    CellKind,
    classify_cell,
    compare_kinds,
    count_filled,
    mask_digits,
)

Rows = Sequence[Sequence[str]]

TEXT_WEIGHT: Final = 0.1
"""Evidence that a text cell belongs to a table, relative to a value. Metadata blocks consist mostly
of text.
"""

MIN_FILL: Final = 0.75
"""Minimum number of filled cells in a typical row, as a fraction of the median."""

MIN_SERIES: Final = 8
"""Number of ascending numbers, such as wavelengths, that are unlikely to be in order by chance."""

YEAR: Final = re.compile(r"(19|20)\d\d")


def rank_widths(rows: Rows) -> list[int]:
    """Return the possible numbers of columns of a table whose parsed rows differ in length, most
    likely first.

    A length ranks higher if the rows that have it agree in their cell types.
    """
    scores: dict[int, float] = defaultdict(float)
    previous: dict[int, list[CellKind]] = {}
    for cells in rows:
        if len(cells) > 1 and not COMMENT.match(cells[0]):
            kinds = list(map(classify_cell, cells))
            pairs = zip(kinds, previous.get(len(cells), ()), strict=False)
            scores[len(cells)] += sum(
                1.0 if kind == above > CellKind.TEXT else TEXT_WEIGHT for kind, above in pairs
            )
            previous[len(cells)] = kinds
    return sorted(scores, key=lambda width: -scores[width])


class TableBody:
    """A sample of a table's data rows with the inferred type of each column, used to tell headers
    and notes from data.
    """

    def __init__(self, rows: Rows, width: int) -> None:
        self.width = width
        same_width = [cells for cells in rows if len(cells) == width]
        valued = [
            cells
            for cells in same_width[1:] or same_width
            if any(classify_cell(cell) > CellKind.TEXT for cell in cells)
        ]
        self.rows = valued if 4 * len(valued) >= len(same_width) else same_width[1:] or same_width
        # Metadata that a spreadsheet padded to the same width comes first.
        later = self.rows[len(self.rows) // 3 :]
        tail = same_width[max(len(same_width) // 3, 1) :]
        # A log may repeat its header, whose numbered names would pass for codes.
        self._later_rows = [cells for cells in tail if cells != same_width[0]]
        """Unlike `rows`, these include the records that have a code in place of each number."""
        self.kinds = tuple(_find_column_kind(column) for column in zip(*later, strict=True))
        self.n_used = max((k + 1 for k, kind in enumerate(self.kinds) if kind), default=0)
        """Number of columns, not counting empty ones at the end."""
        self.value_fraction = sum(kind > CellKind.TEXT for kind in self.kinds) / width
        self._typical_values = median_low(
            len(compare_kinds(cells, self.kinds)[0]) for cells in later
        )
        self._typical_filled = median_low(map(count_filled, later))

    def find_typical_row(self, rows: Rows) -> int:
        """Return the index of the first row that is clearly data, which bounds the search for the
        header, or `len(rows)` if there is none.
        """
        has_hash_keys = 2 * sum(cells[0].startswith("#") for cells in self.rows) > len(self.rows)
        for at, cells in enumerate(rows):
            if (
                cells[0].startswith("#")
                and not has_hash_keys
                and all(above[0].startswith("#") for above in rows[:at])
            ):
                continue  # A commented line at the top may list numbers about the columns.
            # Trailing delimiters are optional.
            has_width = len(cells) >= self.n_used and not any(cells[self.width :])
            if (
                not has_width
                or count_filled(cells) < MIN_FILL * self._typical_filled
                or COMMENT.match(cells[0])
            ):
                continue
            if not self._typical_values:
                # Without values, nothing but position distinguishes the header.
                return at + 1
            values, labels = compare_kinds(cells, self.kinds)
            has_values = len(values) >= self._typical_values and len(values) > 2 * len(labels)
            has_key = (
                cells[0].endswith(":") or classify_cell(cells[0]) == CellKind.TEXT != self.kinds[0]
            )
            if has_values and not has_key and not self.could_be_header(cells):
                return at
        return len(rows)

    def find_first_row(self, rows: Rows) -> int:
        """Return the index of the first data row of a table without a header."""
        for at, cells in enumerate(rows):
            is_filled = len(cells) == self.width and 2 * count_filled(cells) >= self._typical_filled
            values, labels = compare_kinds(cells, self.kinds)
            is_metadata = COMMENT.match(cells[0]) or (
                cells[0].endswith(":") and classify_cell(cells[0]) == CellKind.TEXT
            )
            if (
                is_filled
                and not is_metadata
                and (not self._typical_values or len(values) >= max(len(labels), 1))
            ):
                return at
        return 0

    def could_be_header(self, cells: Sequence[str]) -> bool:
        """Return True if a row could be the table's header, because more of its cells differ from
        their column's data than resemble it.
        """
        values, labels = compare_kinds(cells, self.kinds)
        recurring = self.count_recurring(cells)
        if not values:
            if labels:
                return len(labels) >= recurring
            return 2 * recurring <= count_filled(cells) and not self._typical_values
        if (
            labels
            and not recurring
            and all(map(classify_cell, filter(None, cells)))
            and self._has_numbers_as_names(cells, values)
        ):
            return True
        has_categories = any(
            kind == CellKind.TEXT and len(set(column)) <= max(1, len(column) / 4)
            for kind, column in zip(self.kinds, zip(*self.rows, strict=True), strict=True)
        )
        return len(set(labels)) + (has_categories and not recurring) > len(
            values
        ) + recurring or self._is_series(cells, values)

    def count_recurring(self, cells: Sequence[str]) -> int:
        """Count a row's text cells that also occur in other rows of the same column, which suggests
        data rather than a header.

        Cells that differ only in their digits, such as P001 and P002, count as equal.
        """
        others = [row for row in (*self.rows, *self._later_rows) if row != cells]
        shapes = [
            (k, mask_digits(cell))
            for k, cell in enumerate(cells[: self.width])
            if classify_cell(cell) == CellKind.TEXT
        ]
        return sum(any(mask_digits(row[k]) == shape for row in others) for k, shape in shapes)

    def is_coded_record(self, cells: Sequence[str]) -> bool:
        """Return True if a full row has codes, such as S123, in place of numbers, but only in
        columns that mix the two. It is then neither metadata nor a description of the columns.
        """
        values, labels = compare_kinds(cells, self.kinds)
        if len(cells) != self.width or not labels or _is_enumeration(labels):
            return False
        others = [row for row in self._later_rows if row != cells]
        has_other_evidence = bool(values or self.count_recurring(cells))
        for cell, kind, column in zip(cells, self.kinds, zip(*others, strict=True), strict=False):
            codes = compare_kinds(column, [kind] * len(column))[1]
            is_alike = _looks_like_code(cell) and any(map(_looks_like_code, codes))
            is_alike = is_alike and (has_other_evidence or _fits_codes(labels, codes))
            if cell in labels and cell not in codes and not is_alike:
                return False
        return bool(others)

    def _has_numbers_as_names(self, cells: Sequence[str], values: Sequence[str]) -> bool:
        """Return True if the numbers in a candidate header row look like column names.

        They must either be 0, 1, 2 and so on, or each have a digit pattern that occurs nowhere else
        in its column.
        """
        shapes = [
            (k, mask_digits(cell)) for k, cell in enumerate(cells[: self.width]) if cell in values
        ]
        is_unlike = not any(
            mask_digits(row[k]) == shape
            for k, shape in shapes
            for row in self.rows
            if row is not cells
        )
        return is_unlike or list(values) == list(map(str, range(len(values))))

    def _is_series(self, cells: Sequence[str], values: Sequence[str]) -> bool:
        """Return True if a candidate header row is an ordered series, such as years or wavelengths,
        that sets it apart from the data rows.
        """
        if not _is_ordered_series(values) or self.count_recurring(cells):
            return False
        if len(values) == count_filled(cells) and len(values) < MIN_SERIES:
            return False
        others = [compare_kinds(row, self.kinds)[0] for row in self.rows if row is not cells]
        if all(map(YEAR.fullmatch, values)):
            # Measurements can look like years, but then their neighbours have four digits too.
            return (len(values) > 2 and not any(map(_is_ordered_series, others))) or not any(
                mask_digits(cell) == "1111" for row in others for cell in row
            )
        return bool(others) and not any(map(_is_ordered_series, others))


def _is_ordered_series(cells: Sequence[str]) -> bool:
    try:
        steps = [b - a for a, b in pairwise(map(float, cells))]
    except ValueError:
        return False
    if not (all(step > 0 for step in steps) or all(step < 0 for step in steps)):
        return False
    is_even = len(steps) > 1 and len(set(steps)) == 1 and (len(steps) > 2 or cells[0] in ("0", "1"))
    return is_even or len(cells) >= MIN_SERIES or (bool(cells) and all(map(YEAR.fullmatch, cells)))


def _find_column_kind(cells: Sequence[str]) -> CellKind:
    counts = Counter(filter(None, map(classify_cell, cells)))
    return max(counts, key=lambda kind: (counts[kind], kind), default=CellKind.MISSING)


def _is_enumeration(cells: Sequence[str]) -> bool:
    """Return True if texts are numbered in turn, as the names Q1, Q2 and Q3 are."""
    if len(cells) < 2 or len({mask_digits(cell) for cell in cells}) > 1:
        return False
    numbers = [int(found[0]) for cell in cells if (found := re.search(r"\d{1,9}", cell))]
    return bool(numbers) and numbers == list(range(numbers[0], numbers[0] + len(cells)))


def _fits_codes(labels: Sequence[str], codes: Sequence[str]) -> bool:
    """Return True if a row's `labels` may be further `codes` of a column.

    They may be if they have the same letters, if the codes vary as identifiers do, or if they share
    one letter, as the faults F102,F7 do. The instrument tags FT101,TT204 thus do not fit E01.
    """
    own = {re.sub(r"\d", "", label) for label in labels}
    letters = {re.sub(r"\d", "", code) for code in codes}
    are_identifiers = len(letters) > 1 and 2 * len(set(codes)) > len(codes)
    return are_identifiers or bool(own & letters) or [len(each) for each in own] == [1]


def _looks_like_code(cell: str) -> bool:
    """Return True if a text has a digit, and is no phrase such as "Temperature at 2 m"."""
    is_phrase = len(cell.split()) > 2 and not cell.isupper()
    return not is_phrase and re.search(r"\d", cell) is not None
