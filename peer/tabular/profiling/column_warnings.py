"""Notes on the ambiguous decisions in a column's profile, each with the command that reverses
it.
"""

from __future__ import annotations

import re
from datetime import date, timedelta
from typing import Final

from ...learning.encoded_dataset import MAX_VALUE
from ...learning.missing_value_codes import CODES
from ...text.cell_text import parse_float
from ..dates.date_coverage import describe_placeholders
from ..dates.date_doubts import describe_day_order
from ..dates.date_formats import DateFormat
from ..io.cells.date_parsing import DAY_S, SERIALS, UNIX_TIME, parse_date_cells
from .column_profile import MAP_COMMAND, MAX_LISTED, ColumnProfiler
from .column_types import CATEGORICAL_TYPES, DATE, DURATION, IDENTIFIER_NAME, NUMBER
from .missing_codes import MIN_SPIKE
from .outliers import MIN_DISTINCT, find_scale_outliers
from .override_notes import offer_kind, offer_value
from .preview_histogram import BARS

SERIAL_DATES: Final = (40_179, 49_310)
"""Spreadsheet serial dates (days since the end of 1899) from 2010 through 2034."""

SERIAL_SPAN: Final = 4000
"""Maximum span of a serial date column in days (eleven years). Amounts of this magnitude usually
vary more.
"""

DATE_WORD: Final = re.compile(
    r"(?<![A-Za-z])(?i:date|time|dob)(?![a-z])|[a-z](Date|Time)|(?i:datetime|timestamp|datum)"
)
"""Pattern for a word that suggests dates, as in birth_date and VisitDate but not in candidate or
centimeter.
"""

HALF_DAY_S: Final = 12 * 3600
"""Times confined to one half of the day may be durations, such as sleep or running times, so the
user is asked.
"""


def describe_column(column: ColumnProfiler) -> list[str]:
    """Return user-facing notes on how a column's ambiguous values, such as possible dates or
    missing-value codes, were interpreted.
    """
    notes = [
        *_describe_missing_words(column),
        *_describe_spikes(column),
        *_describe_timestamps(column),
        *_describe_interpretation(column),
    ]
    notes += _describe_scale_outliers(column)
    if column.column_type == DATE:
        notes += column.dates.describe_partial_dates(column.name)
        notes += _describe_placeholder_dates(column)
    return notes


def _describe_placeholder_dates(column: ColumnProfiler) -> list[str]:
    """Return a warning for the dates that seem to stand for missing values and that the user has
    not yet mapped.
    """
    counts = column.dates.day_counts
    mapped = parse_date_cells(list(column.form.overrides))[column.dates.date_form.order] // DAY_S
    placeholders = counts.find_placeholders(mapped.tolist())
    suspects = (*placeholders.certain, *placeholders.doubtful)
    return describe_placeholders(column.name, counts, suspects, MAP_COMMAND)


def _describe_missing_words(column: ColumnProfiler) -> list[str]:
    if column.column_type == DATE and (invalid := column.dates.invalid).count:
        return [
            f"{column.name}: {str(invalid)!r} is not a date and counts as missing ({invalid.format_count('cell')})."
        ]
    if column.form.is_number or not (column.is_target or column.column_type in CATEGORICAL_TYPES):
        return []
    notes: list[str] = []
    for word in column.missing_words:
        if word not in column.form.overrides:
            statement = (
                f"{column.name}: {word!r} counts as missing, as it does in the numeric columns."
            )
            notes.append(
                offer_value(statement, "is a category", MAP_COMMAND, column.name, word, word)
            )
    return notes


def _describe_spikes(column: ColumnProfiler) -> list[str]:
    """Return a warning for a column's minimum or maximum if it looks like an unrecognized code for
    missing values.

    Such a value occurs repeatedly, and no other value lies within three quarters of the column's
    range of it.
    """
    if (
        column.column_type != NUMBER
        or len(column.distinct) <= 2 * MIN_SPIKE
        or IDENTIFIER_NAME.search(column.name)
    ):
        return []
    if 0 < column.high - column.low < MAX_VALUE:
        bars = column.histogram.bars(column.low, column.high, BARS + 1, is_integer=False)
    else:
        bars = ()
    return [
        _describe_outlier(column, value)
        for value, counts in ((column.low, bars), (column.high, bars[::-1]))
        if value not in CODES
        and value not in column.form.outliers
        and MIN_SPIKE <= column.extreme_counts[value] == sum(counts[: 3 * BARS // 4])
    ]


def _describe_scale_outliers(column: ColumnProfiler) -> list[str]:
    """Return a warning for each rare value that lies far outside a scale of few values, such as 55
    among ratings from 1 to 5.
    """
    if (
        column.column_type != NUMBER
        or len(column.distinct) >= MIN_DISTINCT
        or IDENTIFIER_NAME.search(column.name)
    ):
        return []
    numbers = {text: parse_float(text) for text in column.distinct}
    counts = {
        number: column.distinct[text] for text, number in numbers.items() if number is not None
    }
    explained = {*CODES, *column.form.overrides.values()}
    return [
        _describe_outlier(column, value)
        for value in find_scale_outliers(counts)
        if value not in explained
    ]


def _describe_outlier(column: ColumnProfiler, value: float) -> str:
    cell = f"{value:.12g}"
    statement = (
        f"{column.name}: {cell} stands apart from all other values but was read as a number."
    )
    return offer_value(statement, "means missing", MAP_COMMAND, column.name, cell, "NA")


def _describe_timestamps(column: ColumnProfiler) -> list[str]:
    """Return a note for the user on whether a column of long numbers was interpreted as Unix
    timestamps.
    """
    if (
        column.declared_type
        or column.is_target
        or column.n_invalid
        or not column.numbers
        or column.high > 2 * column.low
    ):
        return []
    if not UNIX_TIME.fullmatch(first := f"{column.low:.0f}"):
        return []
    example = f"{first} is {DateFormat(has_date=True, has_time=True).parse([first])[0]}"
    if column.column_type == DATE:
        return [_offer_other_type(column, f"timestamps ({example})", "a number", NUMBER)]
    question = offer_kind(
        f"{column.name} is read as numbers, but may contain timestamps ({example}).",
        "If so",
        column.name,
        DATE,
    )
    return [question] if column.column_type == NUMBER else []


def _describe_interpretation(column: ColumnProfiler) -> list[str]:
    """Return notes on ambiguous interpretations, such as merged spellings or the order of day and
    month.
    """
    if column.column_type == DATE and (form := column.date_form) is not None:
        if form.is_unclear:
            return describe_day_order(column.name, column.dates.ambiguous_cell, form, MAP_COMMAND)
        if (
            form.has_date
            or column.declared_type
            or column.dates.earliest_s // HALF_DAY_S < column.dates.latest_s // HALF_DAY_S
        ):
            return []
        return [_offer_other_type(column, "the time of day", "a duration", DURATION)]
    if column.column_type == DURATION:
        is_certain = column.declared_type or column.date_form is None
        taken = _offer_other_type(column, "a duration in seconds", "the time of day", DATE)
        return [*([] if is_certain else [taken]), *column.form.notes]
    if _may_be_dates(column):
        day = date(1899, 12, 30) + timedelta(days=int(column.low))
        taken = f"{column.name} is read as numbers, but may contain spreadsheet dates ({int(column.low)} is {day})."
        return [offer_kind(taken, "If so", column.name, DATE)]
    if column.column_type not in CATEGORICAL_TYPES and not (
        column.is_target and column.column_type != NUMBER and column.is_complete
    ):
        return []
    counted = [
        f"{', '.join(repr(other) for other in spellings if other != text)} counts as {text!r}"
        for text, spellings in column.spellings.items()
        if len(spellings) > 1
    ]
    more = f"; and {len(counted) - MAX_LISTED} more" if len(counted) > MAX_LISTED else ""
    return [f"{column.name}: {'; '.join(counted[:MAX_LISTED])}{more}."] if counted else []


def _offer_other_type(column: ColumnProfiler, taken: str, other: str, kind: str) -> str:
    """Return a note that a column is read as `taken`, with the override that reads it as
    `other`.
    """
    return offer_kind(
        f"{column.name} is read as {taken}.",
        f"If it is {other}",
        column.name,
        kind,
        label=f"It is {other}",
    )


def _may_be_dates(column: ColumnProfiler) -> bool:
    """Return True if the values look like spreadsheet serial dates.

    Under a name such as "date", any valid serial date qualifies. Otherwise, they must be non-round
    integers that span a few recent years.
    """
    if column.column_type != NUMBER or column.declared_type:
        return False
    if (
        DATE_WORD.search(column.name)
        and not column.is_target
        and SERIALS.start <= column.low < column.high < SERIALS.stop
    ):
        return True
    first, last = SERIAL_DATES
    is_near = (
        first <= column.low <= column.high <= last and 0 < column.high - column.low <= SERIAL_SPAN
    )
    return (
        is_near
        and all(cell.isdecimal() for cell in column.distinct)
        and bool(column.low % 10 or column.high % 10)
    )
