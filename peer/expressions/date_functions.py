"""Date columns in studies, and the numeric columns that a query can derive from them.

A date is stored as whole days since 1970. The categories and the range of a date column refer to
its calendar years. A derived column is identified by its name alone, such as "days(admitted,
discharged)", so the text that an owner reads is what gets computed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import date
from itertools import permutations
from typing import Final, NamedTuple

import numpy as np

from protocol.studies.queries import DATE_UNIT, StudyColumn

from .local_table import Floats, Frame, Ints
from .query_text import EPOCH

DATE_FUNCTIONS: Final = {"year": 1, "month": 1, "days": 2, "years": 2, "completed_years": 2}
"""The number of dates that each function takes. One of two may be a constant."""

YEAR_DAYS: Final = 365.25


class Derivation(NamedTuple):
    """A numeric column that a query computes from date columns, such as year(admitted) or
    days(admitted, discharged).
    """

    function: str
    operands: tuple[StudyColumn, ...]

    @property
    def name(self) -> str:
        return f"{self.function}({', '.join(column.name for column in self.operands)})"

    def describe(self) -> StudyColumn:
        """Return the definition of a column computed from dates, such as year(admitted), including
        its possible values or range.
        """
        start, end = self.operands[0], self.operands[-1]
        if self.function == "year":
            return replace(start, name=self.name, unit=None)
        if self.function == "month":
            return StudyColumn(
                self.name, True, levels=tuple(map(str, range(1, 13))), low=1.0, high=12.0
            )
        if start.low is None or start.high is None or end.low is None or end.high is None:
            return StudyColumn(self.name, True)
        scale = YEAR_DAYS if self.function == "days" else 1.0
        return StudyColumn(
            self.name,
            True,
            low=scale * (end.low - start.high - 1),
            high=scale * (end.high - start.low + 1),
        )

    def evaluate(self, values: Mapping[str, Floats]) -> Floats:
        """Compute this column for every row. `values` holds each date column as days since 1970."""
        start = _read_days(self.operands[0], values)
        end = _read_days(self.operands[-1], values)
        if self.function == "completed_years":
            return _count_completed_years(start, end)
        if len(self.operands) == 2:
            return (end - start) / (YEAR_DAYS if self.function == "years" else 1.0)
        months = (
            np.nan_to_num(start).astype("datetime64[D]").astype("datetime64[M]").astype(np.int64)
        )
        return np.where(
            np.isnan(start),
            np.nan,
            1970 + months // 12 if self.function == "year" else 1 + months % 12,
        )


def describe_constant(day: date) -> StudyColumn:
    """Return the operand that stands for a fixed date. Its name is that date."""
    return StudyColumn(
        day.isoformat(), True, unit=DATE_UNIT, low=float(day.year), high=day.year + 1.0
    )


def _read_days(operand: StudyColumn, values: Mapping[str, Floats]) -> Floats:
    if operand.name in values:
        return values[operand.name]
    return np.array(float((date.fromisoformat(operand.name) - EPOCH).days))


def _count_completed_years(start: Floats, end: Floats) -> Floats:
    """Count the anniversaries of `start` up to `end`. That of 29 February falls on 1 March in a
    common year.
    """
    years = (_write_as_digits(end) - _write_as_digits(start)) // 10_000
    return np.where(np.isnan(start) | np.isnan(end), np.nan, years)


def _write_as_digits(days: Floats) -> Ints:
    """Convert days since 1970 to integers of the form YYYYMMDD, with years counted from 1970 and
    months and days from 0.
    """
    dates = np.nan_to_num(days).astype("datetime64[D]")
    months = dates.astype("datetime64[M]")
    years, month_of_year = np.divmod(months.astype(np.int64), 12)
    day_of_month = (dates - months).astype(np.int64)
    return np.asarray(10_000 * years + 100 * month_of_year + day_of_month)


def find_derivations(schema: Mapping[str, StudyColumn], names: Iterable[str]) -> list[Derivation]:
    """Return a `Derivation` for each of `names` that is an expression on the date columns in
    `schema`, such as "year(admitted)".
    """
    wanted = set(names) - schema.keys()
    dates = [
        column
        for column in schema.values()
        if column.is_date and any(column.name in name for name in wanted)
    ]
    candidates = [
        Derivation(function, operands)
        for function, count in DATE_FUNCTIONS.items()
        for operands in permutations(dates, count)
    ]
    for constant in _find_constants(wanted):
        pairs = [pair for column in dates for pair in permutations([column, constant])]
        candidates += [
            Derivation(function, pair)
            for function, count in DATE_FUNCTIONS.items()
            if count == 2
            for pair in pairs
        ]
    return [derivation for derivation in candidates if derivation.name in wanted]


def _find_constants(names: Iterable[str]) -> list[StudyColumn]:
    constants = []
    for text in sorted({text for name in names for text in re.findall(r"\d{4}-\d\d-\d\d", name)}):
        with suppress(ValueError):
            constants.append(describe_constant(date.fromisoformat(text)))
    return constants


def add_derived_columns(frame: Frame, names: Iterable[str]) -> Frame:
    """Return the table with a computed column for each of `names` that is a date expression, such
    as "year(admitted)".
    """
    derivations = find_derivations(frame.schema, names)
    schema = {d.name: d.describe() for d in derivations}
    values = {d.name: d.evaluate(frame.values) for d in derivations}
    return replace(frame, schema={**frame.schema, **schema}, values={**frame.values, **values})


def convert_dates_to_years(frame: Frame) -> Frame:
    years = {
        name: Derivation("year", (column,)).evaluate(frame.values)
        for name, column in frame.schema.items()
        if column.is_date
    }
    return replace(frame, values={**frame.values, **years})
