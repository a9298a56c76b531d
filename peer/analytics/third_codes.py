"""Handling of a column that has two values in the analyst's file, but more in the whole study.

Another site then probably uses other codes, such as 1 and 2 for 1 and 0. The check compares the
analyst's own rows with the discovered levels, so no site sends anything for it. This module does
not import NumPy, because the daemon uses it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Final

from protocol.studies.queries import Query, StudyColumn, Variable

from ..expressions.errors import StudyError

MAX_CODES: Final = 6
"""The levels of three notations. A column with more is a count, or really differs by site."""


def find_third_codes(
    columns: Iterable[StudyColumn], binary: Collection[str], defined: Iterable[StudyColumn] = ()
) -> list[StudyColumn]:
    """Return those of the analyst's `binary` columns that have a few more levels in the study.

    Values that are too rare to be listed occur in many sound tables. They count only where the
    study has `defined` the column with its levels, so that no other level can be discovered.
    """
    declared = {column.name for column in defined if column.levels}
    return [
        column
        for column in columns
        if column.name in binary
        and 2 < len(_list_codes(column)) <= MAX_CODES
        and (column.name in declared or len(column.levels or ()) > 2)
    ]


def _list_codes(column: StudyColumn) -> list[str]:
    return [*(column.levels or ()), *["others"] * bool(column.has_other)]


def describe_third_code(column: StudyColumn) -> str:
    levels = _list_codes(column)
    return (
        f"{column.name} has two values in the analyst's file, but {len(levels)} in the study: "
        f"{', '.join(levels)}. Check that every site uses the same codes."
    )


def resolve_third_code(query: Query, column: StudyColumn) -> Query:
    """Return the query in a form whose answer shows every code of the column.

    Raises StudyError if it would compute with the codes, or select by a single one.
    """
    name = column.name
    if query.kind == "describe" and column.is_numeric:
        tabulated = {Variable(name): Variable(name, "category")}
        values = [tabulated.get(variable, variable) for variable in query.values]
        query = replace(query, values=tuple(values))
    if _assumes_two_codes(query, name):
        raise StudyError(
            f"{describe_third_code(column)} If one does not, define a variable with "
            f"recode({name}, …) and ask about that. If all codes are meant, write C({name}), "
            "or list them in the filter."
        )
    return query


def _assumes_two_codes(query: Query, name: str) -> bool:
    """Return True if a query uses a column as if it had two values. A definition states what the
    codes mean, and a table by group shows each of them.
    """
    if query.kind == "define":
        return False
    tabulated = {*query.by, *query.values} if query.kind == "describe" else set(query.by)
    variables = [variable for variable in query.variables if variable.column == name]
    if any(
        variable.transform not in ("category", "indicator", "cut") and variable not in tabulated
        for variable in variables
    ):
        return True
    tests = [*query.where, *(variable.test for variable in variables), query.competing]
    codes = {
        code
        for test in tests
        if test is not None and test.column == name
        for code in (*test.numbers, *test.labels)
    }
    return len(codes) == 1
