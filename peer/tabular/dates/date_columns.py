"""Parsing of the date columns of a study or a definition into whole days since 1970."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from ...expressions.local_table import Floats
from ...learning.errors import DataError
from ..encoding.encoders import resolve_day_order, select_overrides
from ..io.cells.number_formats import NUMERIC_MISSING
from ..io.reading import ColumnReading
from ..io.table import Table, quote_cell
from ..private_reading import create_date_detector
from ..profiling.column_format_detector import CellExamples
from ..profiling.override_notes import offer_value
from .date_coverage import (
    MAX_LISTED_DAYS,
    PLAUSIBLE_DAYS,
    DayCounts,
    Ints,
    describe_placeholders,
    format_day,
    format_rows,
    list_confirmed_days,
    list_missing_days,
)
from .date_doubts import describe_day_order
from .date_formats import LAST_SHORT_YEAR, find_stated_order
from .new_dates import NewDateDetector


def parse_dates(
    name: str,
    cells: Sequence[str],
    mapping: Mapping[str, str],
    command: str,
    *,
    infers_order: bool = True,
    counts: Ints | None = None,
    is_new: bool = False,
    training_order: str = "",
    table: Table | None = None,
    stored: ColumnReading | None = None,
) -> tuple[Floats, list[str]]:
    """Parse a column of date strings into days since 1970, and return them with warnings about
    ambiguous cells.

    Placeholders such as 2999-12-31 are missing. `counts` gives the number of rows that each cell
    stands for, by default one. The other dates of the `table` can prove the order of day and month,
    unless the column's `stored` reading has one.

    `mapping` holds the user's corrections as {"column:cell": date}, and `command` is the CLI
    command suggested for adding one. Raises DataError for an invalid date. Differential privacy
    needs `infers_order=False`. Such a date is then missing, and no row changes how the others are
    read. It is also missing in rows to predict or score (`is_new`), which inherit the
    `training_order`.
    """
    is_noisy = not infers_order
    overrides = select_overrides(mapping, name)
    written = cells
    cells = [overrides.get(cell, cell) for cell in written]
    detector = (
        NewDateDetector(training_order) if is_new else create_date_detector(is_noisy=is_noisy)
    )
    detector.add(cells)
    form = detector.date_form.with_stored_order(stored or ColumnReading())
    form = resolve_day_order(form, overrides)
    dates = form.parse(cells).astype("datetime64[D]")
    if form.latest_year < LAST_SHORT_YEAR:
        # An entry that only states the order, such as 03/01/55=2055-03-01, fixes no century.
        usual = replace(form, latest_year=LAST_SHORT_YEAR).parse(written).astype(dates.dtype)
        dates = np.where(dates == usual, form.parse(written).astype(dates.dtype), dates)
    is_missing = np.isnat(dates)
    notes = detector.describe_partial_dates(name)
    invalid = CellExamples()
    for row in np.flatnonzero(is_missing).tolist():
        if cells[row].lower() not in NUMERIC_MISSING:
            invalid.add(cells[row], 1 if counts is None else int(counts[row]))
    if invalid.count and not (is_noisy or is_new):
        cell = invalid.texts[0]
        remedy = f"{command} {shlex.quote(f'{name}:{cell}=NA')}   if it is missing; otherwise give its date instead of NA"
        raise DataError(f"{name} is {quote_cell(cell)} where a date is needed.", remedy)
    if invalid.count:
        notes.append(
            f"{name}: {invalid} is not a date and counts as missing ({invalid.format_count()})."
        )
    swapped = form.alternative.parse(cells).astype("datetime64[D]")
    differs = (dates != swapped) & ~is_missing
    is_inferred = (form.is_unclear or not form.day_first) and find_stated_order(overrides) is None
    if is_noisy and is_inferred and differs.any():
        example = shlex.quote(f"{name}:{cells[differs.argmax()]}={dates[differs.argmax()]}")
        raise DataError(
            f"A private study must be told the order of day and month in {name}.",
            f"{command} {example}   if that is right",
        )
    if form.is_unclear or form.decisive_cell:
        for k in np.flatnonzero(differs & ~np.isnat(swapped))[:1].tolist():
            notes += describe_day_order(name, cells[k], form, command, table)
    days = dates.astype(np.int64)
    is_missing |= np.isin(days, list_missing_days(overrides))
    day_counts = DayCounts()
    day_counts.add(days[~is_missing], None if counts is None else counts[~is_missing])
    placeholders, remarks = _select_placeholders(
        name, day_counts, overrides, command, compares_rows=infers_order
    )
    is_missing |= np.isin(days, placeholders)
    return np.where(is_missing, np.nan, days), notes + remarks


def _select_placeholders(
    name: str, counts: DayCounts, overrides: Mapping[str, str], command: str, *, compares_rows: bool
) -> tuple[list[int], list[str]]:
    """Return the days that count as missing, with notes on them and on the suspected placeholders
    that are kept.

    Without `compares_rows`, a day is missing only if it is implausible whatever the other rows
    hold.
    """
    found = counts.find_placeholders(list_confirmed_days(overrides))
    missing = [day for day in found.certain if compares_rows or day not in PLAUSIBLE_DAYS]
    kept = [day for day in (*found.certain, *found.doubtful) if day not in missing]
    notes: list[str] = []
    for day in missing[:MAX_LISTED_DAYS]:
        text = format_day(day)
        statement = f"{name}: {text} is a placeholder and counts as missing ({format_rows(counts.count([day]))})."
        notes.append(offer_value(statement, "is real", command, name, text, text))
    if len(missing) > MAX_LISTED_DAYS:
        notes.append(
            f"{name}: further placeholder dates count as missing ({format_rows(counts.count(missing[MAX_LISTED_DAYS:]))})."
        )
    return missing, notes + describe_placeholders(name, counts, kept, command)
