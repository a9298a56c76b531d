"""Date columns in studies, and the numeric columns that a query can derive from them.

A date is stored as whole days since 1970. The categories and the range of a date column refer to its calendar years. A derived column is
identified by its name alone, such as "days(admitted, discharged)", so the text that an owner reads is what gets computed.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import permutations
from typing import Final, NamedTuple

import numpy as np

from protocol.studies.queries import StudyColumn

from ..learning.errors import DataError
from ..tabular.dates import DateFormatDetector, find_stated_order
from ..tabular.encoders import resolve_day_order, select_overrides
from ..tabular.io.number_formats import NUMERIC_MISSING
from ..tabular.io.table import quote_cell
from .local_table import Floats, Frame

DATE_FUNCTIONS: Final = {"year": 1, "month": 1, "days": 2, "years": 2}
"""The number of date columns that each function takes."""

YEAR_DAYS: Final = 365.25


class Derivation(NamedTuple):
    """A numeric column that a query computes from date columns, such as year(admitted) or days(admitted, discharged)."""

    function: str
    operands: tuple[StudyColumn, ...]

    @property
    def name(self) -> str:
        return f"{self.function}({', '.join(column.name for column in self.operands)})"

    def describe(self) -> StudyColumn:
        """Return the definition of a column computed from dates, such as year(admitted), including its possible values or range."""
        start, end = self.operands[0], self.operands[-1]
        if self.function == "year":
            return replace(start, name=self.name, unit=None)
        if self.function == "month":
            return StudyColumn(self.name, True, levels=tuple(map(str, range(1, 13))), low=1.0, high=12.0)
        if start.low is None or start.high is None or end.low is None or end.high is None:
            return StudyColumn(self.name, True)
        scale = YEAR_DAYS if self.function == "days" else 1.0
        return StudyColumn(self.name, True, low=scale * (end.low - start.high - 1), high=scale * (end.high - start.low + 1))

    def evaluate(self, values: Mapping[str, Floats]) -> Floats:
        """Compute this column for every row. `values` holds each date column as days since 1970."""
        start, end = values[self.operands[0].name], values[self.operands[-1].name]
        if len(self.operands) == 2:
            return (end - start) / (YEAR_DAYS if self.function == "years" else 1.0)
        months = np.nan_to_num(start).astype("datetime64[D]").astype("datetime64[M]").astype(np.int64)
        return np.where(np.isnan(start), np.nan, 1970 + months // 12 if self.function == "year" else 1 + months % 12)


def find_derivations(schema: Mapping[str, StudyColumn], names: Iterable[str]) -> list[Derivation]:
    """Return a `Derivation` for each of `names` that is an expression on the date columns in `schema`, such as "year(admitted)"."""
    wanted = set(names) - schema.keys()
    dates = [column for column in schema.values() if column.is_date and any(column.name in name for name in wanted)]
    candidates = (Derivation(function, operands) for function, count in DATE_FUNCTIONS.items() for operands in permutations(dates, count))
    return [derivation for derivation in candidates if derivation.name in wanted]


def add_derived_columns(frame: Frame, names: Iterable[str]) -> Frame:
    """Return the table with a computed column for each of `names` that is a date expression, such as "year(admitted)"."""
    derivations = find_derivations(frame.schema, names)
    schema, values = {d.name: d.describe() for d in derivations}, {d.name: d.evaluate(frame.values) for d in derivations}
    return replace(frame, schema={**frame.schema, **schema}, values={**frame.values, **values})


def convert_dates_to_years(frame: Frame) -> Frame:
    years = {name: Derivation("year", (column,)).evaluate(frame.values) for name, column in frame.schema.items() if column.is_date}
    return replace(frame, values={**frame.values, **years})


def parse_dates(
    name: str, cells: Sequence[str], mapping: Mapping[str, str], command: str, *, infers_order: bool = True
) -> tuple[Floats, list[str]]:
    """Parse a column of date strings into days since 1970, and return them with warnings about an ambiguous day/month order.

    `mapping` holds the user's corrections as {"column:cell": date}, and `command` is the CLI command suggested for adding one. Raises
    DataError for an invalid date. Differential privacy needs `infers_order=False`, so that one row cannot change how the others are
    read.
    """
    overrides = select_overrides(mapping, name)
    cells = [overrides.get(cell, cell) for cell in cells]
    detector = DateFormatDetector(allow_unix=True)
    detector.add(cells)
    form = resolve_day_order(detector.date_form, overrides)
    dates = form.parse(cells).astype("datetime64[D]")
    is_missing = np.isnat(dates)
    notes = detector.describe_partial_dates(name)
    for cell in (cells[k] for k in np.flatnonzero(is_missing).tolist()):
        if cell.lower() not in NUMERIC_MISSING:
            remedy = f"{command} {shlex.quote(f'{name}:{cell}=NA')}   if it is missing; otherwise give its date instead of NA"
            raise DataError(f"{name} is {quote_cell(cell)} where a date is needed.", remedy)
    swapped = form.alternative.parse(cells).astype("datetime64[D]")
    differs = (dates != swapped) & ~is_missing
    is_inferred = (form.is_unclear or not form.day_first) and find_stated_order(overrides) is None
    if not infers_order and is_inferred and differs.any():
        example = shlex.quote(f"{name}:{cells[differs.argmax()]}={dates[differs.argmax()]}")
        raise DataError(f"A private study must be told the order of day and month in {name}.", f"{command} {example}   if that is right")
    if form.is_unclear:
        for k in np.flatnonzero(differs & ~np.isnat(swapped))[:1].tolist():
            remedy = f"{command} {shlex.quote(f'{name}:{cells[k]}={swapped[k]}')}"
            notes.append(f"{name}: {cells[k]} was read as {dates[k]}. If it is {swapped[k]}: {remedy}")
    return np.where(is_missing, np.nan, dates.astype(np.int64)), notes
