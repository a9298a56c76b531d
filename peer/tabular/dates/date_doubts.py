"""Doubts about the century of two-digit years, and about the order of day and month."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import date
from typing import Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from ...text.reading_doubt import ReadingDoubt, YearQuestion, attach_doubts, list_doubts
from ..io.table import Table
from ..profiling.override_notes import offer_value
from .date_formats import (
    LAST_SHORT_YEAR,
    LATEST_YEAR_KEY_SUFFIX,
    MIN_LATEST_YEAR,
    DateFormat,
    DateFormatDetector,
    find_short_years,
)

MAX_YEARS_AHEAD: Final = 10
"""Appointments and dates of expiry lie in the future too, but seldom further than this."""

BIRTH_NAME: Final = re.compile(
    r"birth|(?<![a-z])(born|d\.?o\.?b|geb(?![a-z])|ddn)|brthd|gebur|geboor|geboren|naiss|nacim|nasc",
    re.IGNORECASE,
)

MAX_AGE: Final = 110
"""Age in years above which a century counts as impossible."""

Dates = NDArray[np.datetime64]


def find_century_doubts(
    name: str, cells: Sequence[str], dates: Dates, today: date, other_dates: Dates | None = None
) -> list[ReadingDoubt]:
    """Return a doubt if a two-digit year is read as one far in the future, or as a birth that
    follows today or the earliest of the row's `other_dates`. All arguments have one item per row.
    """
    if BIRTH_NAME.search(name):
        return _find_birth_doubts(name, cells, dates, today, other_dates)
    late = find_short_years(cells, dates, after=today.year + MAX_YEARS_AHEAD)
    return [_build_century_doubt(name, cells[late[0]], dates[late[0]], today.year)] if late else []


def _find_birth_doubts(
    name: str, cells: Sequence[str], dates: Dates, today: date, other_dates: Dates | None
) -> list[ReadingDoubt]:
    short = np.array(find_short_years(cells, dates, after=MIN_LATEST_YEAR), np.intp)
    limits = np.full(len(dates), np.datetime64(today))
    if other_dates is not None:
        limits = np.fmin(limits, other_dates)
    years, limit_years = (_to_years(each[short]) for each in (dates, limits))
    late = short[years > limit_years]
    if not late.size:
        return []
    # Two-digit years repeat, so the search needs only the distinct pairs.
    years, limit_years = np.unique([years, limit_years], axis=1)
    candidates = np.arange(today.year, MIN_LATEST_YEAR - 1, -1)
    readings = candidates[:, None] - (candidates[:, None] - years) % 100
    ages = limit_years - readings
    n_unborn = (ages < 0).sum(axis=1)
    n_too_old = (ages > MAX_AGE).sum(axis=1)
    best = np.lexsort((np.ptp(readings, axis=1), n_too_old, n_unborn))[0]
    is_best = (readings == readings[best]).all(axis=1)
    # Appended rows may be older or younger, so the limit should lie far from both ends.
    latest_year = today.year if is_best[0] else int(np.median(candidates[is_best]))
    doubt = _build_century_doubt(name, cells[late[0]], dates[late[0]], latest_year)
    is_possible = (n_unborn == 0) & (n_too_old == 0)
    # A delivery is a birth too and may follow an admission, but no birth lies in the future.
    if years.max() > today.year and (is_possible == is_best).all():
        proof = f"{name}: two-digit years are read as {latest_year} at the latest, since a birth precedes the other dates."
        doubt = msgspec.structs.replace(doubt, proof=proof)
    return [doubt]


def _to_years(dates: Dates) -> NDArray[np.int64]:
    return dates.astype("datetime64[Y]").astype(np.int64) + 1970


def _build_century_doubt(name: str, cell: str, read: np.datetime64, latest: int) -> ReadingDoubt:
    statement = f"{name}: {cell} was read as {str(read)[:10]}."
    question = f"Are the dates after {latest} a century earlier?"
    key = name + LATEST_YEAR_KEY_SUFFIX
    prompt = f"Latest year that {name} can hold, from {MIN_LATEST_YEAR} to {LAST_SHORT_YEAR}"
    year = YearQuestion(prompt, key, MIN_LATEST_YEAR, LAST_SHORT_YEAR)
    return ReadingDoubt(
        statement, question, {key: str(latest)}, {key: str(LAST_SHORT_YEAR)}, year=year
    )


def describe_day_order(
    name: str, cell: str, form: DateFormat, command: str, table: Table | None = None
) -> list[str]:
    """Return the note on how a cell that fits two orders of day and month was read.

    It carries a doubt if the column leaves the order open. The other dates of the `table` can
    prove an order, if they have the same notation.
    """
    read = form.format_day(cell)
    other = form.alternative.format_day(cell)
    statement = f"{name}: {cell} was read as {read}{form.reason}."
    reading = read if form.is_unclear else None
    note = offer_value(statement, f"is {other}", command, name, cell, other, reading)
    if table is None or not form.is_unclear:
        return [note]
    proofs = _list_proven_orders(table, _find_separator(cell))
    if proofs.keys() == {form.order}:
        return []
    if proofs.keys() == {form.alternative.order}:
        proof = (
            f"{name}: {cell} is read as {other}, in the order of {proofs[form.alternative.order]}."
        )
        attach_doubts(note, [msgspec.structs.replace(list_doubts([note])[0], proof=proof)])
    return [note]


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
