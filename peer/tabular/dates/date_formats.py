"""Format detection for date and time columns.

A single cell can be ambiguous: 03/04/2026 is in March or April, and 18.05.30 is a time or a date of
2018 or 2030. A column therefore uses the interpretation that fits the most cells. If several fit,
the order of the rows decides, and otherwise the user is asked. Times are wall-clock times;
`time_zones.py` handles UTC offsets.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from itertools import combinations
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from ...text.cell_text import unwrap_cell
from ..io.cells.date_parsing import (
    DATE_ORDERS,
    DAY_FIRST,
    DAY_S,
    MAX_CHARACTERS,
    MAX_PERIOD_CHARACTERS,
    MONTH_FIRST,
    NAT,
    SERIAL,
    TIME_ONLY,
    UNIX_TIME,
    YEAR_FIRST,
    parse_date_cells,
    parse_period,
)
from ..io.cells.fast_numbers import count_cells, factorize
from ..io.cells.number_formats import NUMERIC_MISSING
from ..io.reading import ColumnReading
from ..profiling.column_format_detector import MAX_INVALID_FRACTION, MIN_MEASUREMENTS, CellExamples
from .date_coverage import DayCounts

TIME_NAME: Final = re.compile(
    r"time|date|epoch|stamp|zeit|datum|created|updated|(\b|_)(ts|dt|t|at|utc|unix)(\b|_)",
    re.IGNORECASE,
)
"""Column names that suggest a timestamp."""

MAX_TEXT_VALUES: Final = 100
"""Number of distinct cells up to which each is parsed once to rule out dates, which is much faster
than parsing every row.
"""

MIN_ORDERED_STEPS: Final = 8
"""Number of changes of date that are unlikely to go in one direction by chance."""

MAX_REVERSAL_FRACTION: Final = 0.1
"""Fraction of the steps that may go the other way in a sorted column, which allows for several
series in one file.
"""

MIN_SPAN_RATIO: Final = 5
MISREAD_SPAN_S: Final = 25 * 365 * DAY_S
"""Days of the month that are misread as years span about 30 years, and several times as long as the
true dates.
"""

YEAR_2001_S: Final = range(11_323 * DAY_S, 11_688 * DAY_S)
"""The year in which monthly dates such as 24.03.01 all fall if they are misread as day-first."""

LATEST_YEAR_KEY_SUFFIX: Final = ": latest year"
"""Suffix of the mapping key that states the latest year for which two digits can stand."""

LAST_SHORT_YEAR: Final = 2068
"""The latest such year by default, as in POSIX."""

MIN_LATEST_YEAR: Final = 1900
"""The earliest year that an owner can state instead. Two digits then stand for 1801 to 1900."""

ORDER_NAMES: Final = {DAY_FIRST: "day first", MONTH_FIRST: "month first", YEAR_FIRST: "year first"}


@dataclass(frozen=True)
class DateFormat:
    """The format of a date, time or timestamp column."""

    has_date: bool
    has_time: bool
    """True if any cell has a time other than midnight."""
    day_first: bool = True
    is_unclear: bool = False
    """True if another order of day, month and year fits too, so that the user should check the
    choice.
    """
    has_clock: bool = False
    """True if the cells include a time, even if it is always midnight."""
    year_first: bool = False
    """True if a two-digit year comes first. This takes precedence over `day_first`."""
    rival_order: int | None = field(default=None, compare=False)
    """The order that fits too, if the format is unclear."""
    is_period: bool = False
    """True if the cells are months, quarters or weeks. Each stands for its first day."""
    decisive_cell: str = field(default="", compare=False)
    """The only cell that rules out the other order of day and month, if many others fit both."""
    has_order: bool = field(default=False, compare=False)
    """False if the notation has only one reading, as in ISO 8601."""
    exchanged_cell: str = field(default="", compare=False)
    """A new row's date that fits only with day and month exchanged. If there is one, all such
    dates are read that way, as they would be alone.
    """
    latest_year: int = LAST_SHORT_YEAR
    """Two-digit years stand for the hundred years that end with this one."""

    def __setstate__(self, state: Any) -> None:
        if isinstance(state, list):
            # Estimators that 0.3.0 and earlier pickled hold the first fields as a list.
            state = dict(zip((each.name for each in fields(self)), state, strict=False))
        self.__dict__.update(state)

    @property
    def order(self) -> int:
        """The order of the date's parts, one of DATE_ORDERS."""
        if self.year_first:
            return YEAR_FIRST
        return DAY_FIRST if self.day_first else MONTH_FIRST

    @property
    def order_name(self) -> str:
        """The name of the order that new rows inherit, or "" if the cells have shown none."""
        return ORDER_NAMES[self.order] if self.has_order else ""

    @property
    def parts(self) -> tuple[str, ...]:
        """The groups of features that a column in this format yields."""
        is_available = {
            "weekday": self.has_date and not self.is_period,
            "hour": self.has_time,
            "season": self.has_date,
        }
        return tuple(part for part in is_available if is_available[part])

    @property
    def reason(self) -> str:
        """The end of a sentence on how a date was read, which names the decisive cell."""
        return f" because of {self.decisive_cell}" if self.decisive_cell else ""

    @property
    def alternative(self) -> DateFormat:
        """The other format that an unclear column may have."""
        if self.rival_order is not None:
            return self.with_order(self.rival_order)
        return self.with_order(MONTH_FIRST if self.day_first else DAY_FIRST)

    def with_order(self, order: int) -> DateFormat:
        """Return this format with the given order of the date's parts and without doubt."""
        return replace(
            self,
            day_first=order == DAY_FIRST,
            year_first=order == YEAR_FIRST,
            is_unclear=False,
            rival_order=None,
            decisive_cell="",
            exchanged_cell="",
        )

    def with_stored_order(self, stored: ColumnReading) -> DateFormat:
        """Return this format in the order of a dataset's earlier rows. It is unclear if that order
        has never been proven, or if these cells prove another.
        """
        order = stored.date_order
        if order is None or not self.has_date or not self.has_order:
            return self
        if self.is_unclear and stored.is_order_proven:
            return self.with_order(order)
        if order == self.order:
            return self
        return replace(self.with_order(order), is_unclear=True, rival_order=self.order)

    def parse(self, cells: Sequence[str]) -> NDArray[np.datetime64]:
        """Parse cells into datetime64[s] values of shape (n,), with NaT for invalid cells. Times
        without a date fall on 1970-01-01.
        """
        readings = parse_date_cells(cells)
        seconds = readings[self.order if self.has_date else TIME_ONLY]
        if self.exchanged_cell:
            exchanged = readings[MONTH_FIRST if self.day_first else DAY_FIRST]
            seconds = np.where(seconds == NAT, exchanged, seconds)
        parsed: NDArray[np.datetime64] = seconds.view("datetime64[s]")
        if self.latest_year < LAST_SHORT_YEAR:
            late = find_short_years(cells, parsed, after=self.latest_year)
            parsed[late] = _move_back_centuries(parsed[late], self.latest_year)
        return parsed

    def format_day(self, cell: str) -> str:
        """Return the day that a cell denotes, in ISO format."""
        return str(self.parse([cell])[0])[:10]


def _move_back_centuries(dates: NDArray[np.datetime64], latest_year: int) -> NDArray[np.datetime64]:
    """Move dates into the hundred years that end with `latest_year`. 29 February 2000 becomes NaT,
    because 1900 had no such day.
    """
    years = dates.astype("datetime64[Y]").astype(np.int64) + 1970
    n_centuries = (years - latest_year + 99) // 100
    months = dates.astype("datetime64[M]")
    moved_months = months - n_centuries * np.timedelta64(100, "Y")
    moved: NDArray[np.datetime64] = moved_months + (dates - months)
    moved[moved.astype("datetime64[M]") != moved_months] = np.datetime64("NaT", "s")
    return moved


def find_short_years(cells: Sequence[str], dates: NDArray[np.datetime64], after: int) -> list[int]:
    """Return the indices of the cells whose year has two digits and was read as later than
    `after`.
    """
    years = dates.astype("datetime64[Y]")
    indices = []
    for index in np.flatnonzero(years > np.datetime64(str(after))).tolist():
        cell = unwrap_cell(cells[index])
        is_number = SERIAL.fullmatch(cell) or UNIX_TIME.fullmatch(cell)
        if str(years[index]) not in cell and not is_number:
            indices.append(index)
    return indices


def find_stated_order(overrides: Mapping[str, str]) -> int | None:
    """Return the order of day, month and year that a user's example shows, such as {"03/04/2026":
    "2026-04-03"}, or None.
    """
    for text, meaning in overrides.items():
        written, meant = (parse_date_cells([text, meaning])[:TIME_ONLY] // DAY_S).T
        is_date = meant[DAY_FIRST] != NAT // DAY_S
        matches = [order for order in DATE_ORDERS if written[order] == meant[order] and is_date]
        if len(matches) == 1 or matches[1:] == [YEAR_FIRST]:
            return matches[0]
    return None


class _Chronology:
    """The range of a column's dates under one interpretation, and the direction of the steps from
    row to row.
    """

    def __init__(self) -> None:
        self.earliest_s = 0
        self.latest_s = 0
        self._last: NDArray[np.int64] = np.empty(0, np.int64)
        self._n_forward = 0
        self._n_backward = 0
        self._longest_pause_s = 0
        self.day_counts = DayCounts()

    def add(self, timestamps: NDArray[np.int64]) -> None:
        if not len(timestamps):
            return
        if not len(self._last):
            self.earliest_s = self.latest_s = int(timestamps[0])
        self.earliest_s = min(self.earliest_s, int(timestamps.min()))
        self.latest_s = max(self.latest_s, int(timestamps.max()))
        joined = np.concatenate([self._last, timestamps])
        self._longest_pause_s = int(np.abs(np.diff(joined)).max(initial=self._longest_pause_s))
        steps = np.diff(joined // DAY_S)
        self._n_forward += int(np.count_nonzero(steps > 0))
        self._n_backward += int(np.count_nonzero(steps < 0))
        self._last = timestamps[-1:]

    @property
    def span_s(self) -> int:
        return self.latest_s - self.earliest_s

    @property
    def n_reversals(self) -> int:
        return min(self._n_forward, self._n_backward)

    @property
    def is_continuous(self) -> bool:
        """True if the rows run through at least three days, and never pause for half a day."""
        return self._n_forward + self._n_backward >= 2 and self._longest_pause_s < DAY_S // 2

    def is_better_sorted(self, other: _Chronology) -> bool:
        """Return True if the rows are in chronological order under this interpretation, and clearly
        less so under the other.
        """
        n_steps = self._n_forward + self._n_backward
        is_sorted = (
            n_steps >= MIN_ORDERED_STEPS and self.n_reversals <= MAX_REVERSAL_FRACTION * n_steps
        )
        return is_sorted and other.n_reversals > 2 * self.n_reversals


class DateFormatDetector:
    """Infers a column's date and time format from batches of its cells, which must be added in the
    order of the rows.

    Numbers are considered as Unix timestamps only if `allow_unix` is set. With `counts_days`, the
    detector also finds the period that the dates cover.
    """

    _may_be_text = True
    """False if the column is known to hold dates, however many of its cells are invalid."""

    def __init__(self, *, allow_unix: bool = False, counts_days: bool = False) -> None:
        self._allow_unix = allow_unix
        self._counts_days = counts_days
        self.earliest_s = DAY_S
        self.latest_s = 0
        """Range of the time-only values, in seconds since midnight."""
        self._cells = 0
        self._count = 0
        """Number of non-missing cells."""
        self._match_counts = np.zeros(TIME_ONLY + 1, dtype=np.int64)
        """Number of cells that are valid under each interpretation."""
        self._has_time = False
        self._has_clock = False
        self.periods = CellExamples()
        """The cells that are whole months, quarters or weeks."""
        self._chronologies = [_Chronology() for _ in DATE_ORDERS]
        self._ambiguous_cells: dict[frozenset[int], str] = {}
        """For each pair of orders, the first cell that is a different valid date in each."""
        self._decisive = {DAY_FIRST: CellExamples(), MONTH_FIRST: CellExamples()}
        """The cells that are valid only if the day comes first, and only if the month does."""
        self.invalid = CellExamples()
        """The cells that are neither dates nor missing-value markers."""

    def add(self, cells: Sequence[str]) -> None:
        """Update the evidence for each date format with a batch of cells.

        If the column's first values contain no date or time, later batches are ignored.
        """
        self._cells += len(cells)
        if self._may_be_text and self._count and not self._match_counts.any():
            return
        if not self._count and self._add_text(cells):
            return
        parsed = parse_date_cells(cells, allow_unix=self._allow_unix)
        is_valid = parsed != NAT
        self._count += len(cells)
        self._add_invalid(Counter(cells[i] for i in np.flatnonzero(~is_valid.any(axis=0)).tolist()))
        self._match_counts += is_valid.sum(axis=1)
        if is_valid[TIME_ONLY].any():
            times = parsed[TIME_ONLY][is_valid[TIME_ONLY]]
            self.earliest_s = min(self.earliest_s, int(times.min()))
            self.latest_s = max(self.latest_s, int(times.max()))
        has_date = is_valid[:TIME_ONLY]
        if has_date.any():
            self._count_periods(cells)
        self._has_time = self._has_time or bool(
            (has_date & (parsed[:TIME_ONLY] % DAY_S != 0)).any()
        )
        self._has_clock = self._has_clock or self._has_time or ":" in "".join(count_cells(cells))
        for order, chronology in enumerate(self._chronologies):
            timestamps = parsed[order][is_valid[order]]
            chronology.add(timestamps)
            if self._counts_days and len(timestamps):
                chronology.day_counts.add(timestamps // DAY_S)
        for row in np.flatnonzero(is_valid[DAY_FIRST] != is_valid[MONTH_FIRST])[:2].tolist():
            self._decisive[DAY_FIRST if is_valid[DAY_FIRST, row] else MONTH_FIRST].add(cells[row])
        for first, second in combinations(DATE_ORDERS, 2):
            differs = is_valid[first] & is_valid[second] & (parsed[first] != parsed[second])
            if differs.any():
                self._ambiguous_cells.setdefault(
                    frozenset((first, second)), cells[int(differs.argmax())]
                )

    def _add_text(self, cells: Sequence[str]) -> bool:
        """Handle a batch of a few distinct cells without any date, such as categories. Return
        False, with no effect, for any other.
        """
        counts = count_cells(cells)
        if (
            len(counts) > MAX_TEXT_VALUES
            or (parse_date_cells(list(counts), allow_unix=self._allow_unix) != NAT).any()
        ):
            return False
        self._count += len(cells)
        self._add_invalid(counts)
        return True

    def _add_invalid(self, counts: Mapping[str, int]) -> None:
        for cell, count in counts.items():
            if cell.lower() in NUMERIC_MISSING:
                self._count -= count
            else:
                self.invalid.add(cell[:MAX_CHARACTERS], count)

    def _count_periods(self, cells: Sequence[str]) -> None:
        if min(map(len, factorize(cells).distinct)) > MAX_PERIOD_CHARACTERS:
            return
        for cell, count in count_cells(cells).items():
            if len(cell) <= MAX_PERIOD_CHARACTERS and parse_period(unwrap_cell(cell)) != NAT:
                self.periods.add(cell, count)

    def describe_partial_dates(self, name: str) -> list[str]:
        """Return a note if some cells of the date column `name` lack a day, although others have
        one.
        """
        if not self.periods.count or self.date_form.is_period:
            return []
        count = self.periods.format_count("cell")
        return [
            f"{name}: {str(self.periods)!r} has no day and counts as the first day of that period ({count})."
        ]

    @property
    def has_mixed_orders(self) -> bool:
        """True if nearly all cells are dates, but no order of day, month and year fits them."""
        are_dates = self.invalid.count <= MAX_INVALID_FRACTION * self._count
        has_both = self._match_counts[[DAY_FIRST, MONTH_FIRST]].all()
        return bool(are_dates and has_both and self.form is None)

    @property
    def proven_order(self) -> int | None:
        """The order of the dates if cells rule out the opposite one, and otherwise None."""
        form = self.form
        if form is None or not form.has_date or form.is_unclear or form.decisive_cell:
            return None
        n_opposite = self._match_counts[form.alternative.order]
        return form.order if self._match_counts[form.order] > n_opposite else None

    @property
    def day_counts(self) -> DayCounts:
        """The number of cells on each day, in the detected format."""
        assert self._counts_days
        return self._chronologies[self._choose_order()[0]].day_counts

    def list_uncovered_parts(self) -> tuple[str, ...]:
        """Return the groups of features that the detected format yields, but whose cycle the dates
        do not cover.
        """
        form = self.form
        if form is None or not form.has_date:
            return ()
        uncovered = self.day_counts.list_uncovered_cycles(self._chronologies[form.order].span_s)
        return tuple(part for part in form.parts if part in uncovered)

    def list_covered_parts(self) -> tuple[str, ...]:
        """Return the groups of features that a new task uses by default."""
        form = self.form
        uncovered = self.list_uncovered_parts()
        return () if form is None else tuple(part for part in form.parts if part not in uncovered)

    @property
    def n_missing(self) -> int:
        """The number of cells without a valid date or time."""
        return self._cells - int(self._match_counts[self._choose_reading()])

    @property
    def ambiguous_cell(self) -> str:
        """The first cell that denotes another day in the alternative format, or "" if the format is
        clear.
        """
        order, rival = self._choose_order()
        return "" if rival is None else self._ambiguous_cells[frozenset((order, rival))]

    @property
    def depends_on_order(self) -> bool:
        """False if every date so far is the same with the day or the month first, like 01/01."""
        is_ambiguous = frozenset((DAY_FIRST, MONTH_FIRST)) in self._ambiguous_cells
        is_decided = any(cells.count for cells in self._decisive.values())
        return is_ambiguous or is_decided or self._choose_order()[0] == YEAR_FIRST

    def find_ambiguous_cell(self, form: DateFormat) -> str:
        """Return the first cell that denotes another day in a format's alternative, or ""."""
        return self._ambiguous_cells.get(frozenset((form.order, form.alternative.order)), "")

    @property
    def form(self) -> DateFormat | None:
        """The detected format, or None if too many non-missing cells are not dates or times."""
        reading = self._choose_reading()
        if not self._match_counts[reading] or (self._may_be_text and not self._fits(reading)):
            return None
        if reading == TIME_ONLY:
            return DateFormat(has_date=False, has_time=True, has_clock=True)
        return self.date_form

    @property
    def date_form(self) -> DateFormat:
        """The most likely format of a column that is known to hold dates."""
        order, rival = self._choose_order()
        form = DateFormat(
            has_date=True, has_time=self._has_time, has_clock=self._has_clock
        ).with_order(order)
        is_period = 0 < int(self._match_counts[order]) <= self.periods.count
        is_ambiguous = frozenset((DAY_FIRST, MONTH_FIRST)) in self._ambiguous_cells
        decisive = self._decisive.get(order, CellExamples())
        if is_ambiguous and decisive.count == 1 and self._count >= MIN_MEASUREMENTS:
            form = replace(form, decisive_cell=decisive.texts[0])
        has_order = bool(self._ambiguous_cells) or len(set(self._match_counts[:TIME_ONLY])) > 1
        return replace(
            form,
            is_unclear=rival is not None,
            rival_order=rival,
            is_period=is_period,
            has_order=has_order,
        )

    def _fits(self, reading: int) -> bool:
        """Return True if nearly all cells are valid under an interpretation.

        A single placeholder, such as "pending" or 0000-00-00, may fill up to half of the cells.
        """
        n_valid = int(self._match_counts[reading])
        n_invalid = self._count - n_valid
        if len(self.invalid.texts) == 1 and n_valid >= max(MIN_MEASUREMENTS, self.invalid.count):
            n_invalid -= self.invalid.count
        return n_valid > 0 and n_invalid <= MAX_INVALID_FRACTION * self._count

    def _choose_reading(self) -> int:
        order = self._choose_order()[0]
        return TIME_ONLY if self._match_counts[TIME_ONLY] > self._match_counts[order] else order

    def _choose_order(self) -> tuple[int, int | None]:
        """Return the most likely order of day, month and year, and another order that the user
        should be asked about, or None.
        """
        order, rival = self._compare_day_and_month()
        if self._match_counts[YEAR_FIRST] < self._match_counts[order]:
            return order, rival
        # A higher count alone is no evidence, because a mistyped 31.02.24 is a valid year-first
        # date.
        if not self._fits(order) and self._fits(YEAR_FIRST):
            return YEAR_FIRST, None
        if frozenset((order, YEAR_FIRST)) not in self._ambiguous_cells:
            return order, rival

        usual = self._chronologies[order]
        other = self._chronologies[YEAR_FIRST]
        may_be_monthly = usual.earliest_s in YEAR_2001_S and usual.latest_s in YEAR_2001_S
        # Day-first dates that are sorted as text are in year-first order too, so the span must
        # agree with the order of the rows.
        if usual.is_better_sorted(other) or (other.span_s >= usual.span_s and not may_be_monthly):
            return order, rival
        is_compact = usual.span_s >= MIN_SPAN_RATIO * other.span_s and (
            self._has_time or usual.span_s >= MISREAD_SPAN_S
        )
        if is_compact or other.is_better_sorted(usual):
            return YEAR_FIRST, order
        return order, YEAR_FIRST

    def _compare_day_and_month(self) -> tuple[int, int | None]:
        n_day_first = self._match_counts[DAY_FIRST]
        n_month_first = self._match_counts[MONTH_FIRST]
        if n_month_first > n_day_first:
            return MONTH_FIRST, None
        if (
            n_month_first < n_day_first
            or frozenset((DAY_FIRST, MONTH_FIRST)) not in self._ambiguous_cells
        ):
            return DAY_FIRST, None
        # In the other order, such a log would stop at every midnight and resume a month later.
        for order in (DAY_FIRST, MONTH_FIRST):
            if self._chronologies[order].is_continuous:
                return order, None
        if self._chronologies[MONTH_FIRST].is_better_sorted(self._chronologies[DAY_FIRST]):
            return MONTH_FIRST, DAY_FIRST
        if self._chronologies[DAY_FIRST].is_better_sorted(self._chronologies[MONTH_FIRST]):
            return DAY_FIRST, None
        return DAY_FIRST, MONTH_FIRST


def detect_date_format(cells: Sequence[str], *, allow_unix: bool = False) -> DateFormat | None:
    """Return the format of a whole column, or None if it holds no dates or times."""
    detector = DateFormatDetector(allow_unix=allow_unix)
    detector.add(cells)
    return detector.form
