"""Tests of whether the cells of a longer or shorter line still stand under their own names.

A logger that inserts or drops a cell shifts all later ones, which usually leaves numbers in the
columns of numbers. Only a comparison with the preceding rows can reveal that.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from ....text.cell_text import parse_float
from ..cells.cell_type_detection import CellKind, classify_cell

RECENT_ROWS: Final = 300
"""Number of rows that describe the columns. They hold a day of readings at 5 minutes each."""

MIN_RECENT_ROWS: Final = 20
"""Number of rows below which a column's range is too uncertain to call a short line shifted."""

WIDE_MARGIN: Final = 1.0
NARROW_MARGIN: Final = 0.1
"""Distances from a column's range, in widths of that range. A value within the first may continue
the column, and a value within the second is typical of it.
"""

DECIMALS: Final = re.compile(r"(?<=[.,])\d+")

SPLIT_THOUSANDS: Final = re.compile(r"-?[1-9],\d{3}(\.\d+)?")
"""Pattern for two cells that are probably one number, such as 1,060."""

Lines = Sequence[Sequence[str]]


@dataclass(frozen=True, slots=True)
class _Column:
    """The forms of a column's recent cells, and the range of its numbers if it has any."""

    forms: frozenset[tuple[CellKind, int]]
    low: float | None
    high: float | None

    def is_typical(self, cell: str) -> bool:
        form = _get_form(cell)
        if form[0] == CellKind.MISSING or not self.forms:
            return True
        return form in self.forms and self.may_continue(cell, NARROW_MARGIN)

    def may_continue(self, cell: str, margin: float = WIDE_MARGIN) -> bool:
        number = _parse_number(cell)
        if number is None or self.low is None or self.high is None:
            return True
        distance = margin * (self.high - self.low)
        return self.low - distance <= number <= self.high + distance


class RecentRows:
    """The latest complete rows of a table with `width` columns."""

    def __init__(self, width: int) -> None:
        self._width = width
        self._rows: deque[Sequence[str]] = deque(maxlen=RECENT_ROWS)
        self._block: Lines = ()
        """The columns of the block before `_rows`. Most files never need its cells."""

    def add(self, cells: Sequence[str]) -> None:
        self._rows.append(cells)

    def restart(self, columns: Lines = ()) -> None:
        """Forget all rows, except those of a block with the given columns."""
        self._rows.clear()
        self._block = columns

    def is_continued_by(self, lines: Lines) -> bool:
        """Return True if longer lines plainly have their added cells at the end.

        The last named cell must continue its column, and no added cell may be typical of it.
        """
        width = self._width
        if all(SPLIT_THOUSANDS.fullmatch(",".join(c[width - 1 : width + 1])) for c in lines):
            return False
        # Wherever a cell was inserted, it has pushed the last named one to the right.
        last = self._describe_column(width - 1)
        if 2 * sum(last.may_continue(cells[width - 1]) for cells in lines) <= len(lines):
            return False
        for place in range(width, min(map(len, lines))):
            filled = [cells[place] for cells in lines if classify_cell(cells[place])]
            if last.forms and 2 * sum(map(last.is_typical, filled)) > len(filled):
                return False
        return True

    def is_shifted(self, cells: Sequence[str]) -> bool:
        """Return True if a shorter line plainly lacks cells before its end."""
        if not self._block and len(self._rows) < MIN_RECENT_ROWS:
            return False
        columns = [self._describe_column(place) for place in range(self._width)]
        # The first column is often a time or a number that jumps after a restart.
        for place in range(1, len(cells)):
            if not columns[place].may_continue(cells[place]):
                later = columns[place + self._width - len(cells) :]
                return all(map(_Column.is_typical, later, cells[place:], strict=False))
        return False

    def _describe_column(self, place: int) -> _Column:
        cells = list(self._block[place][-RECENT_ROWS:]) if self._block else []
        cells += [row[place] for row in self._rows]
        distinct = set(cells[-RECENT_ROWS:])
        forms = frozenset(form for form in map(_get_form, distinct) if form[0])
        numbers = [number for number in map(_parse_number, distinct) if number is not None]
        return _Column(forms, min(numbers, default=None), max(numbers, default=None))


def _get_form(cell: str) -> tuple[CellKind, int]:
    """Return the kind of a cell, and its number of decimals if it is a number."""
    kind = classify_cell(cell)
    decimals = DECIMALS.search(cell) if kind == CellKind.NUMBER else None
    return kind, len(decimals[0]) if decimals else 0


def _parse_number(cell: str) -> float | None:
    if classify_cell(cell) != CellKind.NUMBER:
        return None
    return parse_float(cell.replace(",", "."))
