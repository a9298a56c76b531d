"""Doubts about the century of two-digit years, and about an order of day and month that another
column contradicts.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np

from ...text.reading_doubt import ReadingDoubt, YearQuestion
from ..encoding.encoders import resolve_day_order
from ..io.table import Table
from .date_formats import (
    LAST_SHORT_YEAR,
    LATEST_YEAR_KEY_SUFFIX,
    MIN_LATEST_YEAR,
    DateFormatDetector,
    detect_date_format,
    find_short_years,
)

MAX_YEARS_AHEAD: Final = 10
"""Appointments and dates of expiry lie in the future too, but seldom further than this."""


def find_century_doubts(
    name: str, cells: Sequence[str], overrides: Mapping[str, str], this_year: int
) -> list[ReadingDoubt]:
    """Return a doubt if a two-digit year is read as a year far in the future."""
    cells = [cell for cell in cells if cell not in overrides]
    form = detect_date_format(cells)
    if form is None or LATEST_YEAR_KEY_SUFFIX.removeprefix(":") in overrides:
        return []
    dates = resolve_day_order(form, overrides).parse(cells)
    late = find_short_years(cells, dates, after=this_year + MAX_YEARS_AHEAD)
    if not late:
        return []
    statement = f"{name}: {cells[late[0]]} was read as {str(dates[late[0]])[:10]}."
    question = f"Are the dates after {this_year} a century earlier?"
    key = name + LATEST_YEAR_KEY_SUFFIX
    prompt = f"Latest year that {name} can hold, from {MIN_LATEST_YEAR} to {LAST_SHORT_YEAR}"
    year = YearQuestion(prompt, key, MIN_LATEST_YEAR, LAST_SHORT_YEAR)
    if_yes = {key: str(this_year)}
    if_no = {key: str(LAST_SHORT_YEAR)}
    return [ReadingDoubt(statement, question, if_yes, if_no, year=year)]


def find_order_doubts(
    name: str, cells: Sequence[str], overrides: Mapping[str, str], table: Table
) -> list[ReadingDoubt]:
    """Return a doubt if a column leaves its order open, and the table's other dates in the same
    notation prove another order than the one in which it is read.
    """
    detector = DateFormatDetector()
    detector.add(cells)
    form = resolve_day_order(detector.date_form, overrides)
    if not form.is_unclear:
        return []
    proofs = _list_proven_orders(table, _find_separator(detector.ambiguous_cell))
    if len(proofs) != 1:
        return []
    [(order, witness)] = proofs.items()
    taken = form.parse(cells)
    proven = form.with_order(order).parse(cells)
    differing = np.flatnonzero((taken != proven) & ~np.isnat(taken))
    if not differing.size or np.isnat(proven[differing]).any():
        return []
    cell = cells[differing[0]]
    read = form.format_day(cell)
    meant = form.with_order(order).format_day(cell)
    key = f"{name}:{cell}"
    statement = f"{name}: {cell} was read as {read}, although {witness} has another order."
    proof = f"{name}: {cell} is read as {meant}, in the order of {witness}."
    return [ReadingDoubt(statement, f"Is it {meant}?", {key: meant}, {key: read}, proof)]


def _list_proven_orders(table: Table, separator: str) -> dict[int, str]:
    """Return the orders that the dates with this separator prove, each with one such column. A
    stray date in a column of text proves nothing.
    """
    columns = [(DateFormatDetector(), DateFormatDetector()) for _ in table.names]
    for block in table.blocks():
        for (whole, alike), cells in zip(columns, block.columns, strict=True):
            whole.add(cells)
            if whole.form is not None:
                alike.add([cell for cell in cells if _find_separator(cell) == separator])
    return {
        alike.proven_order: name
        for name, (whole, alike) in zip(table.names, columns, strict=True)
        if whole.form is not None and alike.proven_order is not None
    }


def _find_separator(cell: str) -> str:
    found = re.search(r"\d([-/.]) ?\w+\1", cell)
    return found[1] if found else ""
