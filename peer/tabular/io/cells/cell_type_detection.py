"""Coarse classification of cells, used to tell data rows from headers and notes before any column
format is known.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import IntEnum
from functools import lru_cache
from typing import Final

from ....text.cell_text import unwrap_cell
from .number_formats import FLAGS, NUMERIC_MISSING, parse_formatted_number


class CellKind(IntEnum):
    """The coarse data type of a table cell or column, such as text, number or date, used to tell
    data rows from headers.
    """

    MISSING = 0
    TEXT = 1
    NUMBER = 2
    QUANTITY = 3
    """A number with a unit."""
    TIME = 4


DIGITS_TO_ONES: Final = str.maketrans("023456789", "1" * 9)

TIME_SHAPE: Final = re.compile(
    r"([^\W\d]{2,9}[.,]+ ?|[^\W\d]{3} )?(1+[-/.年년] ?1+[-/.月월] ?1+[日일]?|11[A-Za-z]{3}1111|1111-[A-Za-z]{3}-11|"
    r"1111[-/ ]?[-/QMW]11?|-?1+:11|1{8}T1+|"
    r"11?\.?[-/ ]?[^\W\d]{3,9}[-/., ]+11+|[^\W\d]{3,9}\.? 11?,? 1111)"
    r"[-+1:.,/T ]*([A-Za-z]{1,4}\b[-+1: ]*){0,2}"
)
"""Pattern for dates and times whose digits have been replaced by ones."""

MAX_VALUE_CHARACTERS: Final = 48
"""Cells longer than this are text."""

COMMENT: Final = re.compile(r"(#|%|//|\*|!|;)+(\s|$)|##")

TOTAL_LABEL: Final = re.compile(
    r"((grand |sub)?total(s|e|es)?|totaal|sum|(zwischen)?summe|gesamt(summe|ergebnis)?|insgesamt|合计|合計|итого) ?:?",
    re.IGNORECASE,
)
SUMMARY_LABEL: Final = re.compile(
    TOTAL_LABEL.pattern
    + r"|(average|mean|median|mittelwert|moyenne|avg|min(imum)?|max(imum)?) ?:?|total: .+",
    re.IGNORECASE,
)
"""Labels of rows that summarize the rows above them."""

STATISTIC_LABEL: Final = re.compile(
    r"(n|count|s\.?d|se|sem|%?cv|iqr|range|variance|min|max|std|st(andard|d)?\.? ?(dev|err)\w*)[.:]?",
    re.IGNORECASE,
)
"""Labels that mark a summary row only if it follows another one."""


def mask_digits(cell: str) -> str:
    """Replace every digit with 1, so that cells with the same pattern, such as P001 and P002,
    compare equal.
    """
    return cell.translate(DIGITS_TO_ONES)


def mask_row(cells: Sequence[str]) -> str:
    """Return a key that is equal for rows which differ only in their digits, and so in no kind."""
    return mask_digits("\0".join(cells))


def classify_cell(cell: str) -> CellKind:
    """Classify a whitespace-stripped cell as missing, text, a number, a number with a unit, or a
    date or time.
    """
    return CellKind.TEXT if len(cell) > MAX_VALUE_CHARACTERS else _classify_shape(mask_digits(cell))


@lru_cache(maxsize=4096)
def _classify_shape(shape: str) -> CellKind:
    shape = unwrap_cell(shape)
    if shape.lower() in NUMERIC_MISSING:
        return CellKind.MISSING
    if (number := parse_formatted_number(shape)) is not None:
        return CellKind.QUANTITY if number.unit and number.unit not in FLAGS else CellKind.NUMBER
    return CellKind.TIME if TIME_SHAPE.fullmatch(shape) else CellKind.TEXT


def compare_kinds(cells: Sequence[str], kinds: Sequence[CellKind]) -> tuple[list[str], list[str]]:
    """Compare a row with the expected column types (`kinds`), and return the lists (matching cells,
    other cells).

    Text columns and missing cells are ignored.
    """
    values: list[str] = []
    labels: list[str] = []
    for cell, expected in zip(cells, kinds, strict=False):
        if expected > CellKind.TEXT and (kind := classify_cell(cell)):
            if kind == expected or (kind, expected) == (CellKind.NUMBER, CellKind.QUANTITY):
                values.append(cell)
            else:
                labels.append(cell)
    return values, labels


def fits_kinds(cells: Sequence[str], kinds: Sequence[CellKind]) -> bool:
    """Return True if a row has a value of the expected type in more than half of the numeric and
    date columns.
    """
    return 2 * len(compare_kinds(cells, kinds)[0]) > sum(kind > CellKind.TEXT for kind in kinds)


def starts_with_label(cells: Sequence[str], kinds: Sequence[CellKind]) -> bool:
    """Return True if a row starts with text although the first column holds numbers or dates."""
    return kinds[0] > CellKind.TEXT and classify_cell(cells[0]) == CellKind.TEXT


def count_filled(cells: Sequence[str]) -> int:
    """Return the number of non-empty cells."""
    return len(cells) - cells.count("")


def get_first_filled(cells: Sequence[str]) -> str:
    """Return the first non-empty cell, or "" if there is none."""
    return next(filter(None, cells), "")
