"""A device's rows in a study, and the evaluation of variables and filters on them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise, product
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.studies.queries import Comparison, StudyColumn, Variable

from ..text.cell_text import category_key
from ..text.user_messages import UserMessage
from .errors import StudyError
from .query_text import format_comparison, format_constants, format_variable

Floats = NDArray[np.float64]
Ints = NDArray[np.int64]
Mask = NDArray[np.bool_]

OTHER: Final = "(other)"
"""The level that pools the values that are too rare to be named."""

TIME_DECIMALS: Final = 8
"""Survival times are rounded to this many decimals. R's survival package likewise ties times that
are within 1.5e-8.
"""

ORDERINGS: Final = {"<": np.less, "<=": np.less_equal, ">": np.greater, ">=": np.greater_equal}


@dataclass(frozen=True, slots=True)
class Frame:
    """One device's data table for federated analytics, with methods to filter and group its rows.

    `schema` holds the column definitions that all devices share. `values` holds one array per
    column, with NaN where missing. A categorical column holds indices into its local `labels`.
    `where` is the filter that the rows have passed. Errors depend only on the schema, so a frame
    without rows can validate a query.

    `withheld` marks the groups of the question that must stay hidden although they are large
    enough, by variable, or under the key None for all variables. `withholding_reasons` says why.
    """

    schema: Mapping[str, StudyColumn]
    values: Mapping[str, Floats]
    labels: Mapping[str, Sequence[str]] = field(default_factory=dict)
    where: tuple[Comparison, ...] = ()
    withheld: Mapping[Variable | None, Mask] = field(default_factory=dict)
    withholding_reasons: tuple[str, ...] = ()

    @classmethod
    def without_rows(cls, columns: Sequence[StudyColumn]) -> Frame:
        return cls(
            {column.name: column for column in columns},
            {column.name: np.empty(0) for column in columns},
        )

    @classmethod
    def of_levels(cls, column: StudyColumn) -> Frame:
        """Return a table with one row for each known category of a column."""
        levels = column.levels or ()
        values = np.array(levels if column.is_numeric else range(len(levels)), float)
        return cls({column.name: column}, {column.name: values}, {column.name: levels})

    def __len__(self) -> int:
        return len(next(iter(self.values.values())))

    def select(self, rows: Mask) -> Frame:
        if rows.all():
            return self
        return replace(self, values={name: values[rows] for name, values in self.values.items()})

    def filter(self, where: tuple[Comparison, ...]) -> Frame:
        return replace(self.select(self.match(where)), where=where)

    def match(self, where: Sequence[Comparison]) -> Mask:
        """Return a boolean mask of the rows that satisfy all the filter conditions in `where`."""
        matches = np.ones(len(self), bool)
        for comparison in where:
            matches &= self._compare(comparison)
        return matches

    def _compare(self, test: Comparison) -> Mask:
        values = self.values[test.column]
        if test.tests_presence:
            return np.asarray(np.isnan(values) == (test.operator == "is missing"))
        if test.operator in ORDERINGS:
            return np.asarray(ORDERINGS[test.operator](values, test.numbers[0]))
        if test.numbers:
            is_listed = np.isin(values, test.numbers)
        else:
            is_listed = self._look_up(test.column, test.labels) >= 0
        return np.asarray((is_listed == (test.operator == "in")) & ~np.isnan(values))

    def get_withheld(self, variable: Variable | None, size: int) -> Mask:
        """Return a mask of the question's `size` groups in which the variable, or the number of
        rows for None, must stay hidden.
        """
        return self.withheld.get(variable, np.zeros(size, bool))

    def is_categorical(self, variable: Variable) -> bool:
        return variable.transform in ("cut", "category") or not (
            variable.transform or self.schema[variable.column].is_numeric
        )

    def is_binary(self, variable: Variable) -> bool:
        """Return True if the variable has exactly two possible values."""
        column = self.schema[variable.column]
        if variable.transform in (None, "category"):
            return len(column.levels or ()) + bool(column.has_other) == 2
        return variable.transform == "indicator" or len(variable.cuts or ()) == 1

    def is_missing(self, variable: Variable) -> Mask:
        if self.is_categorical(variable):
            return self.encode(variable) < 0
        return np.isnan(self.evaluate(variable))

    def find_complete(self, variables: Sequence[Variable], identifiers: Sequence[str] = ()) -> Mask:
        """Return a mask of the rows that have a value for every variable and for every column in
        `identifiers`.
        """
        is_complete = np.ones(len(self), bool)
        for variable in variables:
            is_complete &= ~self.is_missing(variable)
        for name in identifiers:
            is_complete &= ~np.isnan(self.values[name])
        return is_complete

    def drop_missing(self, variables: Sequence[Variable], identifiers: Sequence[str] = ()) -> Frame:
        return self.select(self.find_complete(variables, identifiers))

    def evaluate(self, variable: Variable) -> Floats:
        """Return a numeric variable's value for each row, after its transform. The logarithm of a
        non-positive value is NaN.
        """
        if self.is_categorical(variable):
            problem = f"{format_variable(variable)} is categorical, but a number is needed here."
            advice = f'{problem} Use count or crosstab, a comparison such as "{variable.column} == a", or'
            plain = f"{advice} the binomial family for an outcome."
            command = f"{advice} --family binomial for an outcome."
            raise StudyError(UserMessage(command, plain, options={"family": "binomial"}))
        values = self.values[variable.column]
        if variable.test is not None:
            return self.evaluate_test(variable.test)
        if variable.transform == "log":
            return np.log(np.where(values > 0, values, np.nan))
        return values**2 if variable.transform == "square" else values

    def evaluate_time(self, variable: Variable) -> Floats:
        """Return a survival time for each row. Times that differ only by floating-point error, as
        differences of ages do, become equal.
        """
        return self.round_times(self.evaluate(variable))

    def round_times(self, times: Floats) -> Floats:
        return np.round(times, TIME_DECIMALS) + 0.0

    def evaluate_test(self, test: Comparison) -> Floats:
        """Return 1 for each row that satisfies a comparison, 0 for one that does not, and NaN where
        a missing value leaves it open.
        """
        is_open = np.isnan(self.values[test.column]) & test.propagates_missing
        return np.where(is_open, np.nan, self._compare(test))

    def evaluate_event(self, variable: Variable) -> tuple[Floats, str]:
        """Encode a binary outcome as 0 or 1 per row (NaN if missing), and return it with the
        outcome coded as 1, as in "status = dead".
        """
        name = format_variable(variable)
        if not self.is_binary(variable):
            raise StudyError(
                f'{name} must have exactly two values. Name the event with a comparison, such as "{variable.column} == 1".'
            )
        unfiltered = replace(self, where=())
        codes = unfiltered.encode(variable)
        if variable.test:
            event = format_comparison(variable.test)
        else:
            event = f"{name} = {unfiltered.list_levels(variable)[1]}"
        return np.where(codes < 0, np.nan, codes), event

    def list_levels(self, variable: Variable) -> list[str]:
        """Return the category labels of a grouping variable, omitting those excluded by the row
        filter already applied to this table.
        """
        if variable.test is not None:
            return ["false", "true"]
        if variable.cuts is not None:
            return label_intervals(variable.cuts, variable.is_date)
        column = self.schema[variable.column]
        if column.levels is None or variable.transform not in (None, "category"):
            if column.is_numeric:
                advice = f"Group it into intervals: cut({column.name}, 10, 20)."
            else:
                advice = "It can still be used in a filter."
            raise StudyError(
                f"{format_variable(variable)} has no known categories: its values are too many or too rare. {advice}"
            )
        tests = [comparison for comparison in self.where if comparison.column == column.name]
        is_possible = Frame.of_levels(column).match(tests)
        levels = [level for level, keep in zip(column.levels, is_possible, strict=True) if keep]
        levels.sort(key=lambda level: category_key(level) != category_key(variable.reference or ""))
        if not levels or (column.has_other and all(test.operator != "in" for test in tests)):
            return [*levels, OTHER]
        return levels

    def encode(self, variable: Variable) -> Ints:
        """Return each row's category index for a grouping variable, in the order of `list_levels`,
        or -1 if it is missing or unlisted.
        """
        values = self.values[variable.column]
        if variable.test is not None:
            return np.nan_to_num(self.evaluate(variable), nan=-1).astype(np.int64)
        if variable.cuts is not None:
            codes = np.searchsorted(variable.cuts, values, "right")
        else:
            levels = self.list_levels(variable)
            codes = self._look_up(variable.column, levels)
            if levels[-1] == OTHER:
                codes[codes < 0] = len(levels) - 1
        return np.where(np.isnan(values), -1, codes)

    def group(self, by: Sequence[Variable]) -> tuple[Ints, list[tuple[str, ...]]]:
        """Group the rows by the variables in `by`.

        Return each row's group index (-1 if a value is missing) and each group's category labels.
        """
        cells = np.zeros(len(self), np.int64)
        for variable in by:
            codes = self.encode(variable)
            cells = np.where(
                (cells < 0) | (codes < 0), -1, cells * len(self.list_levels(variable)) + codes
            )
        return cells, list(product(*map(self.list_levels, by)))

    def _look_up(self, name: str, levels: Sequence[str]) -> Ints:
        """Return each row's index into the category list `levels` for the named column, or -1 if
        unlisted. Case and spacing are ignored.
        """
        values = self.values[name]
        if self.schema[name].is_numeric:
            codes = np.full(len(values), -1)
            for index, level in enumerate(levels):
                if level != OTHER:
                    codes[values == float(level)] = index
            return codes
        indices = {category_key(level): index for index, level in enumerate(levels)}
        table: Ints = np.array(
            [*(indices.get(category_key(label), -1) for label in self.labels.get(name, ())), -1]
        )
        return table[np.where(np.isnan(values), -1, values).astype(np.int64)]


def label_intervals(cuts: Sequence[float], is_date: bool | None = None) -> list[str]:
    """Label the left-closed intervals that the cut points divide the real line into."""
    points = format_constants(cuts, is_date)
    if points:
        return [f"< {points[0]}", *(f"[{a}, {b})" for a, b in pairwise(points)), f">= {points[-1]}"]
    return ["all"]


def count_cells(cells: Ints, size: int) -> Ints:
    """Count the rows in each of `size` groups, given each row's group index in `cells`. Rows with
    index -1 are ignored.
    """
    return np.bincount(cells + 1, minlength=size + 1)[1:]


def split_cells(values: Floats, cells: Ints, size: int) -> list[Floats]:
    """Split `values` into `size` sorted arrays by each row's group index in `cells`, dropping NaN
    and rows with index -1.
    """
    keep = (cells >= 0) & ~np.isnan(values)
    grouped = values[keep][np.argsort(cells[keep].astype(np.int16), kind="stable")]
    return [
        np.sort(part) for part in np.split(grouped, np.cumsum(count_cells(cells[keep], size))[:-1])
    ]
