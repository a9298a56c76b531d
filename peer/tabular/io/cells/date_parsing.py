"""Parsing of single dates and times under every interpretation that their notation allows."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import date
from functools import lru_cache
from itertools import islice
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ....text.cell_text import unwrap_cell
from .fast_numbers import factorize

MONTH_PREFIXES: Final = (
    "jan ene gen", "feb fév fev", "mar mär mrz maa", "apr avr abr", "may mai mei mag",
    "jun juin giu", "jul juil lug", "aug ago aoû", "sep set", "oct okt ott out", "nov",
    "dec dez déc dic",
)  # fmt: skip
"""Prefixes of month names in several languages."""

MONTHS: Final = {
    beginning: month
    for month, beginnings in enumerate(MONTH_PREFIXES, 1)
    for beginning in beginnings.split()
}

CLOCK: Final = r"(?P<hour>\d\d?)(?:\.(?P<minute>[0-5]\d)(?:\.(?P<second>[0-5]\d))?)?"

DATES: Final = (
    r"(?P<year>\d{4})[-/.年년] ?(?P<month>\d\d?)[-/.月월] ?(?P<day>\d\d?)[.日일]?",
    r"(?P<day>\d\d?)(?P<mark>[-/.]) ?(?P<month>\d\d?)(?P=mark) ?(?P<year>\d{4}|\d\d)",
    # This comes before the day-first pattern, which would take the "Dec" of "Dec 31st" as a weekday
    # and the "st" as a month.
    r"(?P<name>[^\W\d]+)\.?[-/\s](?P<day>\d\d?)(?:st|nd|rd|th)?,?[-/\s](?P<year>\d{4})",
    r"(?P<day>\d\d?)(?:\.|st|nd|rd|th| de\b)?[-/\s]?(?P<name>[^\W\d]+)(?: de)?[-/.,\s]*(?P<year>\d{4}|\d\d)",
    r"(?P<year>\d{4})[-/\s](?P<name>[^\W\d]+)[-/\s](?P<day>\d\d?)",
)
"""Patterns for 2026-12-31, 31.12.2026 or 12/31/2026, Dec 31 2026, 31 Dec 2026 and 2026-Dec-31."""

YEAR: Final = r"(?P<year>(?:1[789]|20)\d\d)"

PERIOD_PATTERNS: Final = tuple(
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        rf"{YEAR}[-/](?P<month>\d\d)",
        rf"{YEAR}[- ]?[m年년] ?(?P<month>\d\d?)[月월]?",
        rf"(?P<month>\d\d)[-/]{YEAR}",
        rf"(?P<name>[^\W\d]{{3,10}})[-/.,\s]{{1,2}}{YEAR}",
        rf"{YEAR}[-/\s](?P<name>[^\W\d]{{3,10}})",
        rf"{YEAR}[-/ ]?q(?P<quarter>[1-4])",
        rf"q(?P<quarter>[1-4])[-/ ]{YEAR}",
        rf"{YEAR}-?w(?P<week>\d\d)",
    )
)
"""Patterns for months (2026-12, 2026M12, 12/2026, Dec 2026, 2026 Dec), quarters (2026Q4, Q4 2026)
and ISO weeks (2026-W53).
"""

MAX_PERIOD_CHARACTERS: Final = 16

BEFORE_CLOCK: Final = r"(?:[T\s,_@]+|,? (?:-|at|um|à) )"
"""Pattern for the text between a date and its time."""

COMPACT_DATE: Final = r"(?P<year>(?:19|20|1[78](?!\d{8}))\d\d)(?P<month>\d\d)(?P<day>\d\d)(?:T?(?P<hour>\d\d)(?P<minute>\d\d)?(?P<second>\d\d)?)?"
"""Pattern for 20261231 and 20261231T180530 in the years 1700 to 2099, which cover the oldest
weather records.

Ten or more digits that start with 17 or 18 do not match, because current Unix timestamps have that
form.
"""

SERIAL: Final = re.compile(r"(?P<days>\d{5})(?:[.,](?P<rest>\d+))?")
"""Pattern for spreadsheet serial dates (46054 is 1 February 2026), used only in columns known to
contain dates.
"""

SERIALS: Final = range(10_000, 73_051)
"""Accepted serial dates, 1927 to 2099. Four-digit integers are excluded because they may be
years.
"""

UNIX_TIME: Final = re.compile(r"([12][0-9]{9})(?:[0-9]{3}){0,3}(?:[.,][0-9]+)?")
"""Pattern for seconds, milliseconds, microseconds or nanoseconds since 1970, in the years 2001 to
2065.
"""

REWRITES: Final = (
    (re.compile(r"(\d{4}-[^/]{5,})/\d{4}-.*"), r"\1"),  # An ISO interval, read as its start.
    # 20261231:1805, but not the order number 20261231-0075
    (re.compile(r"(\d{8})(?:[:_ ]|-(?=\d{6}))(\d{4}|\d{6})"), r"\1\2"),
    # Thu Dec  3 18:05:30 2026
    (re.compile(r"\w{3} (\w{3}) ?( \d\d?)( \d\d:\d\d:\d\d)(?: [\w+-]+)?( \d{4})"), r"\1\2\4\3"),
    (re.compile(r"(\d\d/?[A-Za-z]{3}/?\d{2,4}):(.*)"), r"\1 \2"),  # 31DEC2026:18:05:30
    (re.compile(r"([-\d/.]{6,10} \d\d)(\d\d)"), r"\1:\2"),  # 12/31/2026 1805
    # 31-DEC-26 06.05.30.000 PM
    (re.compile(r"([-\w/]{8,11})[ -](\d\d)\.(\d\d)\.(\d\d\D.*)"), r"\1 \2:\3:\4"),
)
"""Less common timestamp notations, each with the template that rewrites it in a common one."""

NEEDS_REWRITE: Final = re.compile("|".join(pattern.pattern for pattern, _ in REWRITES))

SERIAL_1970: Final = 25_569

DATE_PATTERNS: Final = (
    *(
        re.compile(rf"(?:[^\W\d]+[.,]+\s?|[^\W\d]{{2,3}}\s)?{day}(?:{BEFORE_CLOCK}{CLOCK})?")
        for day in DATES
    ),
    re.compile(COMPACT_DATE),
)
"""Patterns for an optional weekday, a date, and an optional time that is dot-separated or ends
before its first colon.
"""

TIME_SUFFIX: Final = re.compile(
    r"(?P<minute>[0-5]\d)(?::(?P<second>[0-5]\d)(?:[.,]\d+)?)?\s?(?P<half>[ap]\.?m\b\.?)?\s?(?:[a-z]{1,5})?(?: ?[+-]\d\d?(?::?\d\d)?)?",
    re.IGNORECASE,
)
"""Pattern for the text after a time's first colon: minutes, seconds, AM/PM and time zone."""

ISO: Final = frozenset({(0, ""), (10, "--"), (16, "--"), (19, "--")})
ISO_SUFFIX: Final = re.compile(r"(?:\.\d+)?(?:Z|[+-]\d\d:?\d\d)?")
"""Length and dashes of an empty cell, 2026-12-31, 2026-12-31T18:05 and 2026-12-31T18:05:30, and the
suffix allowed on the last.
"""

DAY_S: Final = 86_400

NAT: Final = -(2**63)
"""The integer representation of NumPy's NaT (not a time)."""

Interpretations = tuple[int, int, int, int]
"""A cell parsed as a day-first, month-first and year-first date (seconds since 1970) and as a time
of day (seconds since midnight).

NAT marks an invalid interpretation. A date whose notation leaves no doubt has the same value in all
three orders.
"""

DAY_FIRST, MONTH_FIRST, YEAR_FIRST, TIME_ONLY = range(4)

DATE_ORDERS: Final = (DAY_FIRST, MONTH_FIRST, YEAR_FIRST)

UNPARSED: Final = (NAT, NAT, NAT, NAT)

MAX_CHARACTERS: Final = 64
"""Maximum length of a parsed cell, enough for weekday, month and time zone names."""

CACHE_SIZE: Final = 2**14
"""Entries per parsing cache (up to 5 MiB each): the hours in two years, or four times the seconds
in an hour.
"""


def parse_date_cells(cells: Sequence[str], *, allow_unix: bool = True) -> NDArray[np.int64]:
    """Parse n cells under the four `Interpretations`, and return a (4, n) array of timestamps in
    seconds.
    """
    distinct, indices = factorize(cells)
    prefixes = [cell[:19] for cell in distinct]
    if {(len(text), text[4:8:3]) for text in prefixes} <= ISO and all(
        map(ISO_SUFFIX.fullmatch, {cell[19:] for cell in distinct})
    ):
        try:  # NumPy parses ISO 8601 ten times faster.
            days = np.array(prefixes, dtype="datetime64[s]").view(np.int64)[indices]
            return np.stack([days, days, days, np.full(len(cells), NAT)])
        except ValueError:
            pass
    distinct = list(map(unwrap_cell, distinct))
    if allow_unix and _are_unix_times(map(distinct.__getitem__, indices.tolist())):
        times = [
            int(cell[:10]) if UNIX_TIME.fullmatch(cell) else _parse_cell(cell)[0]
            for cell in distinct
        ]
        seconds = np.array(times, dtype=np.int64)[indices]
        return np.stack([seconds, seconds, seconds, np.full(len(cells), NAT)])
    parsed = np.array([_parse_cell(cell) for cell in distinct], dtype=np.int64)
    return parsed.reshape(-1, 4)[indices].T


def _are_unix_times(cells: Iterable[str]) -> bool:
    """Return True if a column's long numbers look like Unix timestamps rather than compact dates
    such as 2026123118.

    Only the first 20 are examined.
    """
    numbers = list(islice(filter(UNIX_TIME.fullmatch, cells), 20))
    return 2 * sum(_parse_cell(cell) == UNPARSED for cell in numbers) > len(numbers)


def _parse_cell(cell: str) -> Interpretations:
    """Parse a cell under the four `Interpretations`.

    The texts before and after the first colon are parsed and cached separately, because each
    repeats often.
    """
    if cell[-1:] == ")" and ":" in cell:  # The name of a time zone may follow in parentheses.
        cell = cell.partition(" (")[0]
    if len(cell) > MAX_CHARACTERS:
        return UNPARSED
    if len(cell) > 12 and NEEDS_REWRITE.fullmatch(cell):
        cell = next(
            found.expand(template)
            for pattern, template in REWRITES
            if (found := pattern.fullmatch(cell))
        )
    prefix, colon, end = cell.partition(":")
    if not colon:
        return _parse_prefix(cell)
    day, month, year, time_only = _parse_prefix(prefix + colon)
    offset_s, meridiem = _parse_suffix(end)
    if offset_s == NAT:
        return UNPARSED
    if meridiem:  # On a 12-hour clock, 12 precedes 1.
        hour = max(day, month, year, time_only) // 3600 % 24
        offset_s += 3600 * (hour % 12 + (12 if meridiem == "p" else 0) - hour)
    return (
        day + offset_s if day != NAT else NAT,
        month + offset_s if month != NAT else NAT,
        year + offset_s if year != NAT else NAT,
        time_only + offset_s if time_only != NAT else NAT,
    )


@lru_cache(CACHE_SIZE)
def _parse_prefix(text: str) -> Interpretations:
    """Parse a timestamp up to and including its first colon, such as "03/04/2026 18:", or a whole
    cell that has no colon.
    """
    text, has_more = text.removesuffix(":"), text.endswith(":")
    clock = re.fullmatch(CLOCK, text)
    time_only = _parse_clock(clock) if clock and (has_more or clock["second"]) else NAT
    for form in DATE_PATTERNS:
        if parsed := form.fullmatch(text):
            break
    else:
        day = NAT if has_more else max(_parse_serial(text), parse_period(text))
        return day, day, day, time_only
    if has_more and not parsed["hour"]:
        return UNPARSED
    return (*_parse_date(parsed), time_only)


def _parse_date(parsed: re.Match[str]) -> tuple[int, int, int]:
    """Convert a match of a date pattern to seconds since 1970 in the day-first, month-first and
    year-first order.
    """
    fields = parsed.groupdict()
    year = _expand_year(fields["year"])
    day = int(fields["day"])
    month = _find_month(fields)
    seconds = _parse_clock(parsed)
    mark = fields.get("mark")

    day_first = _to_timestamp(year, month, day, seconds)
    month_first = day_first
    year_first = day_first
    if mark:
        # Dot-separated dates are never month-first.
        month_first = NAT if mark == "." else _to_timestamp(year, day, month, seconds)
        year_first = NAT
    if len(fields["year"]) == len(fields["day"]) == 2 and (mark or "-" in parsed.string):
        year_first = _to_timestamp(_expand_year(fields["day"]), month, int(fields["year"]), seconds)
    return day_first, month_first, year_first


@lru_cache(CACHE_SIZE)
def parse_period(text: str) -> int:
    """Convert a month, quarter or week to the start of its first day in seconds since 1970. Return
    NAT for any other text.
    """
    for pattern in PERIOD_PATTERNS:
        if parsed := pattern.fullmatch(text):
            break
    else:
        return NAT
    fields = parsed.groupdict()
    year = int(fields["year"])
    if "week" in fields:
        try:
            monday = date.fromisocalendar(year, int(fields["week"]), 1)
        except ValueError:
            return NAT
        return _to_timestamp(monday.year, monday.month, monday.day, 0)
    if "quarter" in fields:
        return _to_timestamp(year, 3 * int(fields["quarter"]) - 2, 1, 0)
    return _to_timestamp(year, _find_month(fields), 1, 0)


def _find_month(fields: Mapping[str, str]) -> int:
    """Return the number of the month in a match's field "name" or "month", or 0 if the name is
    unknown.
    """
    name = fields.get("name", "").lower()
    return MONTHS.get(name[:4]) or MONTHS.get(name[:3]) or int(fields.get("month", 0))


def _expand_year(digits: str) -> int:
    """Convert a year to a number. Two digits stand for 1969 to 2068, as in POSIX."""
    year = int(digits)
    if len(digits) > 2:
        return year
    return year + (1900 if year > 68 else 2000)


def _parse_serial(text: str) -> int:
    """Convert a spreadsheet serial date to seconds since 1970, or NAT if it is invalid or out of
    range.
    """
    parsed = SERIAL.fullmatch(text)
    if parsed is None or int(parsed["days"]) not in SERIALS:
        return NAT
    return (int(parsed["days"]) - SERIAL_1970) * DAY_S + round(
        float(f"0.{parsed['rest'] or 0}") * DAY_S
    )


def _parse_clock(clock: re.Match[str]) -> int:
    """Convert a regular expression match of a time of day to seconds since midnight, or to NAT
    (invalid) if the hour exceeds 24.
    """
    hour, minute, second = (int(clock[name] or 0) for name in ("hour", "minute", "second"))
    return 3600 * hour + 60 * minute + second if hour <= 24 else NAT


def _to_timestamp(year: int, month: int, day: int, seconds: int) -> int:
    """Convert a date and time of day to seconds since 1970, or NAT if either is invalid."""
    try:
        if seconds != NAT:
            return (date(year, month, day) - date(1970, 1, 1)).days * DAY_S + seconds
        return NAT
    except ValueError:
        return NAT


@lru_cache(CACHE_SIZE)
def _parse_suffix(text: str) -> tuple[int, str]:
    """Parse the text after a time's first colon into seconds past the hour (NAT if invalid) and
    "a", "p" or "" for AM/PM.
    """
    parsed = TIME_SUFFIX.fullmatch(text)
    if parsed is None:
        return NAT, ""
    return 60 * int(parsed["minute"]) + int(parsed["second"] or 0), (parsed["half"] or "")[
        :1
    ].lower()
