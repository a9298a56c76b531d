"""The period that a date column covers: its placeholder dates, its range, and the calendar cycles
that it spans.

Many systems write a fixed date, such as 2999-12-31 or 1900-01-01, for "not yet" or "unknown". As
with the numeric codes in `missing_codes.py`, such a date is a placeholder if it lies far from the
others, and the user is asked if the evidence is weaker. Days are counted from 1970-01-01.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from ...text.formatting import join_names
from ...text.reading_doubt import ReadingDoubt, attach_doubts
from ..io.cells.date_parsing import DAY_S
from ..io.cells.number_formats import NUMERIC_MISSING
from ..profiling.override_notes import offer_value

Ints = NDArray[np.int64]


def parse_day(text: str) -> int:
    """Convert an ISO date to days since 1970."""
    return int(np.datetime64(text, "D").astype(np.int64))


def format_day(day: int) -> str:
    """Convert days since 1970 to an ISO date."""
    return str(np.datetime64(day, "D"))


YEAR_DAYS: Final = 365.25

PLAUSIBLE_DAYS: Final = range(parse_day("1583-01-01"), parse_day("2500-01-01"))
"""Dates outside this range are placeholders whatever the other rows hold. De-identified records are
shifted as far as the 23rd century.
"""

KNOWN_PLACEHOLDERS: Final = frozenset(
    parse_day(text)
    for text in (
        # Epochs and lowest values of operating systems, databases, statistics packages and
        # real-time clocks.
        *(
            "1601-01-01",
            "1753-01-01",
            "1800-01-01",
            "1840-12-31",
            "1841-01-01",
            "1858-11-17",
            "1899-12-30",
            "1899-12-31",
        ),
        *(
            "1900-01-01",
            "1901-01-01",
            "1904-01-01",
            "1960-01-01",
            "1969-12-31",
            "1970-01-01",
            "1980-01-01",
            "2000-01-01",
        ),
        # Their highest values, and common choices for an open end.
        *(
            "2038-01-19",
            "2049-12-31",
            "2050-01-01",
            "2050-12-31",
            "2079-06-06",
            "2099-01-01",
            "2099-12-31",
            "2100-01-01",
        ),
        *("2100-12-31", "2199-12-31", "2200-01-01", "2262-04-11"),
    )
)

MIN_GAP_DAYS: Final = 5 * 365
"""A date that is nearer than this to the others is never suspected."""

FAR_RATIO: Final = 3
"""Distance from the other dates, as a multiple of their range, from which a date is far from
them.
"""

MIN_UNKNOWN_GAP_DAYS: Final = 30 * 365
"""Distance from which any repeated, far date is a placeholder. A nearer one may be an earlier
survey or a long contract.
"""

MAX_RUN_DAYS: Final = 90
"""A clock that was reset counts up from its epoch. Dates up to this long after a known placeholder
are judged together with it.
"""

MIN_OTHER_ROWS: Final = 3
"""Minimum number of rows with ordinary dates for any comparison with them."""

MAX_SEASON_GAP_DAYS: Final = 93
"""Longest part of the year that may have no rows if season features are used. Quarterly data just
qualify.
"""

WEEK_DAYS: Final = 7

MIN_HOUR_SPAN_S: Final = 20 * 3600
"""Shortest period that counts as covering the day. One day of readings at intervals of four hours
just qualifies.
"""

MAX_PENDING_DAYS: Final = 2**16
"""Number of dates that are collected before they are counted. They take 512 KiB."""

MAX_LISTED_DAYS: Final = 3
"""Maximum number of placeholders that the notes on one column name."""


CYCLES: Final = {"hour": "a day", "weekday": "a week", "season": "most of the year"}
"""The period that the rows must cover for each calendar feature, shortest first."""


class DateRange(NamedTuple):
    """The first and last day of a period."""

    first: int
    last: int

    def __str__(self) -> str:
        return f"{format_day(self.first)} to {format_day(self.last)}"

    @classmethod
    def parse(cls, text: str) -> DateRange:
        """Read a range as `str` writes it, or one of whole months such as "2026-03 to 2026-05".
        Raises ValueError.
        """
        first, last = text.split(" to ")
        last_period = np.datetime64(last)
        unit, _ = np.datetime_data(last_period.dtype)
        one_period = np.array(1, dtype=f"timedelta64[{unit}]")
        day_after = (last_period + one_period).astype("datetime64[D]")
        return cls(parse_day(first), int(day_after.astype(np.int64)) - 1)

    def measure_distance(self, days: Ints) -> Ints:
        """Return the number of days by which each of `days` lies outside the range."""
        return np.maximum(0, np.maximum(self.first - days, days - self.last))

    def end_at_update(self, updated_at: float, now: float) -> DateRange:
        """Return the part of a log's range that a model can have seen, given the Unix time of its
        last update.

        A log keeps growing while its task is blocked. A range that reaches into the future, as
        bookings do, is not that of a log.
        """
        update_day = int(updated_at // DAY_S)
        tomorrow = int(now // DAY_S) + 1  # Local dates can be one day ahead of UTC.
        if self.first <= update_day < self.last <= tomorrow:
            return DateRange(self.first, update_day)
        return self

    def is_far_from(self, days: Ints) -> NDArray[np.bool_]:
        """Return a mask of the days that lie outside the range by more than half its length, and by
        more than a week.
        """
        return self.measure_distance(days) > max(WEEK_DAYS, (self.last - self.first) / 2)


@dataclass(frozen=True, slots=True)
class Placeholders:
    """The days of a column that stand for a missing date (`certain`), and those that may
    (`doubtful`).
    """

    certain: tuple[int, ...] = ()
    doubtful: tuple[int, ...] = ()


class DayCounts:
    """The number of rows on each day of a date column."""

    def __init__(self) -> None:
        self._days: Ints = np.empty(0, np.int64)
        self._counts: Ints = np.empty(0, np.int64)
        self._pending: list[Ints] = []
        """Batches that have not been counted yet. Counting many at once is several times faster."""
        self._n_pending = 0
        self._placeholders: Placeholders | None = None

    @property
    def days(self) -> Ints:
        """The distinct days in ascending order."""
        self._count_pending()
        return self._days

    def add(self, days: Ints, counts: Ints | None = None) -> None:
        """Count a batch of days. Each stands for one row unless `counts` is given."""
        self._placeholders = None
        if counts is not None:
            self._merge(days, counts)
            return
        self._pending.append(days)
        self._n_pending += len(days)
        if self._n_pending > MAX_PENDING_DAYS:
            self._count_pending()

    def _count_pending(self) -> None:
        if self._pending:
            self._merge(*np.unique(np.concatenate(self._pending), return_counts=True))
            self._pending = []
            self._n_pending = 0

    def _merge(self, days: Ints, counts: Ints) -> None:
        self._days, indices = np.unique(np.concatenate([self._days, days]), return_inverse=True)
        weights = np.concatenate([self._counts, counts])
        self._counts = np.bincount(indices, weights, len(self._days)).astype(np.int64)

    def count(self, days: Sequence[int] | Ints) -> int:
        """Return the number of rows on the given days."""
        is_wanted = np.isin(self.days, days)
        return int(self._counts[is_wanted].sum())

    def find_placeholders(self, confirmed: Collection[int] = ()) -> Placeholders:
        """Return the suspected placeholders, except for the days that the user has `confirmed` as
        real.
        """
        if self._placeholders is None:
            self._placeholders = self._classify_days()
        certain = tuple(day for day in self._placeholders.certain if day not in confirmed)
        doubtful = tuple(day for day in self._placeholders.doubtful if day not in confirmed)
        return Placeholders(certain, doubtful)

    def _classify_days(self) -> Placeholders:
        is_plausible = (self.days >= PLAUSIBLE_DAYS.start) & (self.days < PLAUSIBLE_DAYS.stop)
        certain: list[int] = self.days[~is_plausible].tolist()
        doubtful: list[int] = []
        days = self.days[is_plausible]
        runs = np.split(days, np.flatnonzero(np.diff(days) > MIN_GAP_DAYS) + 1)
        main = max(runs, key=self._rank_run)
        suspects = [run for run in runs if run is not main and run[-1] - run[0] <= MAX_RUN_DAYS]
        ordinary = np.setdiff1d(days, np.concatenate([days[:0], *suspects]), assume_unique=True)
        if self.count(ordinary) >= MIN_OTHER_ROWS:
            ordinary_range = DateRange(int(ordinary[0]), int(ordinary[-1]))
            # The nearest comes first, so that a sparse series extends the range step by step.
            for run in sorted(suspects, key=lambda run: ordinary_range.measure_distance(run).min()):
                verdict = self._judge_run(run, ordinary, ordinary_range)
                if verdict == "certain":
                    certain += run.tolist()
                elif verdict == "doubtful":
                    doubtful += run.tolist()
                else:
                    ordinary_range = DateRange(
                        min(ordinary_range.first, int(run[0])),
                        max(ordinary_range.last, int(run[-1])),
                    )
        return Placeholders(tuple(sorted(certain)), tuple(sorted(doubtful)))

    def _rank_run(self, run: Ints) -> tuple[bool, int, int]:
        """Return a sort key that is highest for the run of dates that is most likely to be real."""
        is_known = (
            len(run) > 0 and int(run[0]) in KNOWN_PLACEHOLDERS and run[-1] - run[0] <= MAX_RUN_DAYS
        )
        return not is_known, len(run), self.count(run)

    def _judge_run(self, run: Ints, ordinary: Ints, ordinary_range: DateRange) -> str:
        """Classify a short run of isolated dates as a "certain" or "doubtful" placeholder, or as
        "ordinary".
        """
        gap = int(ordinary_range.measure_distance(run).min())
        if gap <= MIN_GAP_DAYS:
            return "ordinary"
        is_far = gap > FAR_RATIO * (ordinary_range.last - ordinary_range.first)
        is_repeated = self.count(run) > 1
        if _is_annual(np.concatenate([ordinary[:100], run])):
            # 1900-01-01 is an ordinary value in a table of census years.
            return "doubtful" if is_far and len(ordinary) > 1 else "ordinary"
        if int(run[0]) in KNOWN_PLACEHOLDERS:
            return "certain" if is_far or is_repeated else "doubtful"
        if not is_far or len(ordinary) < MIN_OTHER_ROWS:
            return "ordinary"
        if len(run) == 1 and is_repeated and gap > MIN_UNKNOWN_GAP_DAYS:
            return "certain"
        return "doubtful"

    def list_ordinary_days(self) -> Ints:
        """Return the distinct days without the certain placeholders."""
        return np.setdiff1d(
            self.days, np.array(self.find_placeholders().certain, np.int64), assume_unique=True
        )

    def find_range(self) -> DateRange | None:
        """Return the range of the days without the certain placeholders, or None if there are no
        such days.
        """
        days = self.list_ordinary_days()
        return DateRange(int(days[0]), int(days[-1])) if len(days) else None

    def list_uncovered_cycles(self, span_s: int) -> list[str]:
        """Return the calendar features whose cycle the rows do not cover. `span_s` is the time from
        the first to the last timestamp.

        A model would fit such a feature to whatever else changed in that period, and extrapolate it
        to the rest of the cycle.
        """
        days = self.list_ordinary_days()
        if not len(days):
            return list(CYCLES)
        n_days = int(days[-1] - days[0]) + 1
        in_year = np.sort(days % YEAR_DAYS)
        longest_gap = np.diff(in_year, append=in_year[0] + YEAR_DAYS).max()
        is_covered = {
            "weekday": n_days >= WEEK_DAYS,
            "hour": min(span_s, n_days * DAY_S) >= MIN_HOUR_SPAN_S,
            "season": longest_gap <= MAX_SEASON_GAP_DAYS,
        }
        return [part for part in CYCLES if not is_covered[part]]


def mark_placeholders(days: Ints, trained: DateRange | None) -> NDArray[np.bool_]:
    """Return a mask of the placeholders among new days, given the range of the training rows."""
    is_placeholder = (days < PLAUSIBLE_DAYS.start) | (days >= PLAUSIBLE_DAYS.stop)
    if trained is not None:
        is_distant = trained.is_far_from(days) & (trained.measure_distance(days) > MIN_GAP_DAYS)
        is_placeholder |= is_distant & np.isin(days, list(KNOWN_PLACEHOLDERS))
    return is_placeholder


def list_missing_days(overrides: Mapping[str, str]) -> list[int]:
    """Return the days that the user has declared missing, such as 2999-12-31 in {"2999-12-31":
    "NA"}.

    An ISO date in a mapping stands for every cell on that day, however the file writes it.
    """
    return [
        day
        for text, meaning in overrides.items()
        if meaning.lower() in NUMERIC_MISSING and (day := _find_iso_day(text)) is not None
    ]


def list_confirmed_days(overrides: Mapping[str, str]) -> list[int]:
    """Return the days that the user has given as the meaning of a cell. They are never
    suspected.
    """
    return [day for meaning in overrides.values() if (day := _find_iso_day(meaning)) is not None]


def _find_iso_day(text: str) -> int | None:
    if not re.fullmatch(r"\d{4}-\d\d-\d\d", text):
        return None
    try:
        return parse_day(text)
    except ValueError:
        return None


def describe_placeholders(
    name: str,
    counts: DayCounts,
    days: Sequence[int],
    command: str,
    *,
    proven: Collection[int] = (),
) -> list[str]:
    """Return a warning for each suspected placeholder that was read as a date.

    `command` takes a mapping as its next argument, and is empty if the user cannot give one. The
    warnings then carry doubts. Those on the days `proven` need no answer.
    """
    notes = []
    for day in days[:MAX_LISTED_DAYS]:
        text = format_day(day)
        note = f"{name}: {text} lies far from all other dates but was read as a date ({format_rows(counts.count([day]))})."
        if command:
            run = [other for other in days if abs(other - day) <= MAX_RUN_DAYS]
            doubt = _build_doubt(name, counts, run, note, proven)
            offer = offer_value(note, "means missing", command, name, text, "NA")
            note = attach_doubts(offer, [doubt])
        notes.append(note)
    return notes


def _build_doubt(
    name: str, counts: DayCounts, run: Sequence[int], statement: str, proven: Collection[int]
) -> ReadingDoubt:
    """Return one doubt for days that lie near each other, such as those of a pilot study.

    `statement` describes a run of one day.
    """
    question = "Does it mean missing?"
    proof = f"{name}: {format_day(run[0])} is a placeholder and counts as missing."
    if len(run) > 1:
        period = f"{name}: the dates from {DateRange(min(run), max(run))}"
        statement = f"{period} lie far from all others ({format_rows(counts.count(run))})."
        question = "Do they mean missing?"
        proof = f"{period} are placeholders and count as missing."
    kept = {f"{name}:{text}": text for text in map(format_day, run)}
    is_proven = all(day in proven for day in run)
    missing = dict.fromkeys(kept, "NA")
    return ReadingDoubt(statement, question, missing, kept, proof if is_proven else "")


def explain_uncovered_cycles(name: str, date_range: str, parts: Sequence[str]) -> str:
    """Return a sentence that says which calendar features of a column are left out, and why."""
    listed = join_names(parts)
    shortest = next(cycle for part, cycle in CYCLES.items() if part in parts)
    return f"{name}: the {listed} features are left out, because the rows ({date_range or 'only placeholders'}) do not cover {shortest}."


def format_rows(count: int) -> str:
    """Format a number of rows, such as "1 row" or "1,200 rows"."""
    return "1 row" if count == 1 else f"{count:,} rows"


def _is_annual(days: Ints) -> bool:
    """Return True if all days have the same month and day of the month."""
    return len({format_day(day)[-5:] for day in days.tolist()}) == 1
