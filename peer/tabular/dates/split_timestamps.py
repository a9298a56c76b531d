"""Logs that have the date in one column and the time of day in another.

Each device finds the second column itself, so one task can mix such logs with logs that have whole
timestamps.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import numpy as np

from protocol.cards.forecasts import DAY_S, HOUR_S

from ...learning.stats.sufficient_statistics import Floats
from ..io.table import Table
from .date_formats import TIME_NAME, DateFormat, detect_date_format

SAMPLE_ROWS: Final = 500
"""Number of leading rows from which the columns are recognized."""

MIN_ROWS_PER_DATE: Final = 1.4
"""A log with fewer rows per date is a daily one. A time in it, such as that of sunrise, is not the
time of the reading.
"""

HOUR_NAME: Final = re.compile(r"hour|hr|hour[ _]?of[ _]?day|stunde", re.IGNORECASE)
"""Names of columns that give the time of day as a whole number."""

HOURS: Final = {text: hour for hour in range(25) for text in (str(hour), f"{hour:02}")}

CLOCK_FORMAT: Final = DateFormat(has_date=False, has_time=True, has_clock=True)


def lacks_time_of_day(times_s: Floats) -> bool:
    """Return True if the times, which may be NaN, are dates that several rows share."""
    known = times_s[~np.isnan(times_s)]
    if not len(known) or (known % DAY_S).any():
        return False
    return len(known) >= MIN_ROWS_PER_DATE * len(np.unique(known))


def holds_time_of_day(name: str, cells: Sequence[str]) -> bool:
    """Return True if the cells of a column are times without a date, or the numbers of hours."""
    if HOUR_NAME.fullmatch(name) and any(cell in HOURS for cell in cells):
        return True
    form = _detect_format(cells)
    return form is not None and not form.has_date


def list_clock_columns(table: Table) -> list[str]:
    """Return the columns that hold a time of day, the most likely time of the readings first.

    That is one which changes from row to row, unlike the time of sunrise, and which is named like a
    time.
    """
    samples = _read_samples(table)
    names = [name for name, cells in samples.items() if holds_time_of_day(name, cells)]
    return sorted(
        names, key=lambda name: (len(set(samples[name][:3])) == 1, TIME_NAME.match(name) is None)
    )


def find_date_column(table: Table, clock_name: str) -> str | None:
    """Return the column of dates that completes the column `clock_name`, or None if there is none
    or that column has dates itself.
    """
    samples = _read_samples(table)
    if not any(
        name.casefold() == clock_name.casefold() and holds_time_of_day(name, cells)
        for name, cells in samples.items()
    ):
        return None
    for name, cells in samples.items():
        form = _detect_format(cells)
        if form is not None and form.has_date and not form.has_time:
            return name
    return None


def find_clock_column(table: Table, excluded: Sequence[str]) -> str | None:
    """Return the most likely column with the time of day that is not among `excluded`, or None."""
    skipped = {name.casefold() for name in excluded}
    for name in list_clock_columns(table):
        if name.casefold() not in skipped:
            return name
    return None


def read_times_of_day(table: Table, name: str, n_rows: int) -> Floats:
    """Return the seconds since midnight in the first `n_rows` rows of a column, with NaN for
    invalid cells.
    """
    place = [column.casefold() for column in table.names].index(name.casefold())
    seconds = np.full(n_rows, np.nan)
    start = 0
    for block in table.blocks():
        cells = block.columns[place][: n_rows - start]
        if not len(cells):
            continue
        seconds[start : start + len(cells)] = _parse_times_of_day(name, cells)
        start += len(cells)
    return seconds


def _parse_times_of_day(name: str, cells: Sequence[str]) -> Floats:
    parsed = CLOCK_FORMAT.parse(cells)
    seconds = np.where(np.isnat(parsed), np.nan, parsed.astype(np.int64))
    # Meters often label the last reading of a day as 24:00.
    seconds[[cell in ("24:00", "24:00:00") for cell in cells]] = DAY_S
    if not HOUR_NAME.fullmatch(name):
        return seconds
    hours = np.array([HOURS.get(cell, np.nan) for cell in cells])
    return np.where(np.isnan(hours), seconds, hours * HOUR_S)


def _read_samples(table: Table) -> dict[str, Sequence[str]]:
    for block in table.blocks():
        return {
            name: cells[:SAMPLE_ROWS]
            for name, cells in zip(table.names, block.columns, strict=True)
        }
    return {}


def _detect_format(cells: Sequence[str]) -> DateFormat | None:
    return detect_date_format([cell for cell in cells if not cell.startswith("24:00")])
