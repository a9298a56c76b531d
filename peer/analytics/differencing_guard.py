"""Protection against answers that differ from earlier ones by a few rows.

Two answers about almost the same rows reveal the others by subtraction. The devices count the rows in which each cell of a question differs
from the cells of earlier questions, and learn only whether that number is between 1 and the minimum cell size. This prevents accidents. It
does not stop an analyst who combines three or more answers on purpose.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import Final, NamedTuple

import numpy as np

from protocol.studies.queries import Comparison, Query, Variable

from ..expressions.derived_variables import Evaluation, select_definitions
from ..expressions.errors import StudyError
from ..expressions.local_table import Frame, Ints, Mask, count_cells
from ..expressions.query_scope import list_criteria
from ..expressions.query_text import format_filter, format_variable
from ..learning.secagg.multi_step_algorithm import Algorithm
from .descriptive import is_tabulated
from .design_matrix import find_model_rows
from .suppression import Suppressor

COUNT_KINDS: Final = ("count", "crosstab", "describe")
MODEL_KINDS: Final = ("glm", "cox", "km", "corr", "balance")
"""The kinds of question whose groups are hidden as a whole: because they show the groups' sizes, or use complete cases."""

MAX_CELL_PAIRS: Final = 1024
"""Two different groupings are compared only if they have at most this many pairs of cells."""

MAX_CELL_CHECKS: Final = 512
MAX_CELL_TESTS: Final = 32_768
"""Limits on the passes over the rows and on the threshold tests of one question. The most recent questions are compared first."""


class Selection(NamedTuple):
    """A query with the table on which it is evaluated, before its filter, and the rows that the filter selects."""

    query: Query
    frame: Frame
    rows: Mask

    @classmethod
    def of(cls, query: Query, frame: Frame) -> Selection:
        return cls(query, frame, frame.match(get_filter(query)))

    def group(self, by: Sequence[Variable]) -> tuple[Ints, list[tuple[str, ...]]]:
        """Return each row's cell, or -1 if it is not selected, and the cells' labels."""
        cells, labels = replace(self.frame, where=self.query.where).group(by)
        return np.where(self.rows, cells, -1), labels


class _Check(NamedTuple):
    """Local counts of rows, each of which exposes the cell of the same index in `cells` if it is small over all devices."""

    variable: Variable | None
    cells: Ints
    counts: Ints
    reason: str


def get_filter(query: Query) -> tuple[Comparison, ...]:
    return list_criteria(query) if query.kind == "flow" else query.where


def list_sources(query: Query, variables: Sequence[Variable]) -> frozenset[str]:
    """Return the names of the columns from which `variables` are computed."""
    names = {variable.column for variable in variables}
    definitions = select_definitions(query.definitions or (), names)
    return frozenset(names.union(*(definition.column_names for definition in definitions)))


def check_filter(current: Selection, earlier: Sequence[Selection], suppressor: Suppressor) -> Algorithm[None]:
    """Raise StudyError if the filter selects too few rows, or nearly the same rows as an earlier question."""
    own = set(get_filter(current.query))
    others = {selection.query.where: selection.rows for selection in earlier}
    # Earlier answers can add up to all rows. That is harmless if they all lie within this filter, or if it narrows one of theirs.
    is_within = all(own <= set(where) for where in others)
    is_narrowing = any(where and set(where) <= own for where in others)
    if not is_within and not is_narrowing:
        others = {(): np.ones(len(current.rows), bool), **others}
    counts = [current.rows.sum(), *(np.count_nonzero(current.rows ^ rows) for rows in others.values())]
    passes = yield from suppressor.test_threshold(counts, allow_zero=np.arange(len(counts)) > 0)
    if not passes[0]:
        raise StudyError(f"Fewer than {suppressor.min_cell} rows match. Use a wider filter.")
    if not passes.all():
        raise StudyError(describe_near_filter(list(others)[passes.argmin() - 1], suppressor.min_cell))


def describe_near_filter(where: Sequence[Comparison], min_cell: int) -> str:
    if where:
        other = f'the earlier filter "{format_filter(where)}"'
        advice = "Use that filter instead."
    else:
        other = "all rows"
        advice = "To exclude so few rows, define the population before the first question of a study."
    return f"The filter differs from {other} by fewer than {min_cell} rows, which two answers would expose. {advice}"


def find_withheld(current: Selection, earlier: Sequence[Selection], suppressor: Suppressor) -> Algorithm[dict[Variable | None, Mask]]:
    """Find the cells that would expose a few rows, in the form of `Frame.withheld`.

    Raises StudyError for a model without groups, which cannot be answered in part.
    """
    query = current.query
    cells, groups = current.group(query.by)
    checks = list(_check_derived_values(current, cells, len(groups)))
    budget = MAX_CELL_TESTS
    compare = _compare_model if query.kind in MODEL_KINDS else _compare_summaries
    for check in islice(compare(current, earlier), MAX_CELL_CHECKS):
        budget -= len(check.counts)
        if budget < 0:
            break
        checks.append(check)
    if not checks:
        return {}
    passes = yield from suppressor.test_threshold(np.concatenate([check.counts for check in checks]), allow_zero=True)
    if passes.all():
        return {}
    withheld: dict[Variable | None, Mask] = {}
    for check, verdicts in zip(checks, np.split(passes, np.cumsum([len(check.counts) for check in checks])), strict=False):
        if verdicts.all():
            continue
        if query.kind in MODEL_KINDS and (not query.by or query.kind == "balance"):
            raise StudyError(check.reason)
        withheld.setdefault(check.variable, np.zeros(len(groups), bool))[check.cells[~verdicts]] = True
    # A cell that is small itself is suppressed in the usual way, which also protects it by a complement.
    is_large = yield from suppressor.test_threshold(count_cells(cells, len(groups)))
    withheld = {variable: mask & is_large for variable, mask in withheld.items()}
    if query.kind in COUNT_KINDS and None in withheld and withheld[None].sum() == 1:
        # The answer states its number of rows, from which a single hidden count would follow.
        withheld[None][np.flatnonzero(is_large & ~withheld[None])[-1:]] = True
    return {variable: mask for variable, mask in withheld.items() if mask.any()}


def _check_derived_values(current: Selection, cells: Ints, size: int) -> Iterator[_Check]:
    """Count the rows that a derived variable singles out, as income * (age == 93) does."""
    query, frame, _ = current
    is_model = query.kind in MODEL_KINDS
    if is_model:
        cells = np.where(find_model_rows(frame, query), cells, -1)
    for variable in query.variables:
        if variable in query.by and variable not in query.values:
            continue
        definitions = select_definitions(query.definitions or (), [variable.column])
        branches = [mask for definition in definitions if definition.nodes for mask in Evaluation(frame, definition.nodes).branches]
        if variable == query.weights:
            yield _count_branch(None, frame.evaluate(variable) == 0, current.group(query.by)[0], size, variable)
        for mask in branches:
            yield _count_branch(None if is_model else variable, mask, cells, size, variable)


def _count_branch(key: Variable | None, mask: Mask, cells: Ints, size: int, variable: Variable) -> _Check:
    reason = (
        f"{format_variable(variable)} treats a few rows differently from the rest, which the answer would reveal. Widen its conditions."
    )
    return _Check(key, np.arange(size), count_cells(cells[mask], size), reason)


def _compare_summaries(current: Selection, earlier: Sequence[Selection]) -> Iterator[_Check]:
    query, frame, _ = current
    if query.kind in COUNT_KINDS:
        tables = [other for other in earlier if other.query.kind in COUNT_KINDS and set(other.query.by) == set(query.by)]
        for other in _list_predecessors(current, tables):
            yield from _compare_cells(None, current, other, np.ones(len(frame), bool))
    for variable in query.values:
        sources = list_sources(query, [variable])
        related = [other for other in earlier if sources & list_sources(other.query, other.query.values)]
        has_value = ~frame.is_missing(variable)
        for other in _list_predecessors(current, related):
            yield from _compare_cells(variable, current, other, has_value)


def _list_predecessors(current: Selection, related: Sequence[Selection]) -> list[Selection]:
    """Return the distinct selections that were first asked about before the current one, newest first.

    Of two conflicting cells, the later is hidden. The earlier must stay available, or one hidden answer would spoil both.
    """
    own = (current.query.where, frozenset(current.query.by))
    distinct: dict[object, Selection] = {}
    for other in related:
        key = (other.query.where, frozenset(other.query.by))
        if key == own:
            break
        distinct.setdefault(key, other)
    return list(reversed(distinct.values()))


def _compare_cells(variable: Variable | None, current: Selection, other: Selection, is_counted: Mask) -> Iterator[_Check]:
    by = current.query.by
    is_same_grouping = set(other.query.by) == set(by)
    cells, groups = current.group(by)
    other_cells, other_groups = other.group(by if is_same_grouping else other.query.by)
    cells = np.where(is_counted, cells, -1)
    other_cells = np.where(is_counted, other_cells, -1)
    size = len(groups)
    if is_same_grouping:
        positions = {group: index for index, group in enumerate(groups)}
        other_cells = np.array([*(positions.get(group, -1) for group in other_groups), -1])[other_cells]
        differs = cells != other_cells
        yield _Check(variable, np.arange(size), count_cells(cells[differs], size) + count_cells(other_cells[differs], size), "")
    elif size * len(other_groups) <= MAX_CELL_PAIRS:
        width = len(other_groups) + 1
        joint = np.bincount((cells + 1) * width + other_cells + 1, minlength=(size + 1) * width).reshape(-1, width)
        differences = joint.sum(axis=1, keepdims=True) + joint.sum(axis=0) - 2 * joint
        yield _Check(variable, np.repeat(np.arange(size), width - 1), differences[1:, 1:].ravel(), "")


def _compare_model(current: Selection, earlier: Sequence[Selection]) -> Iterator[_Check]:
    """Compare the complete rows of a model with those that earlier filters on the same outcome would select.

    A model whose terms are all categorical is a table of means, so the cells of each term are compared as well.
    """
    query, frame, _ = current
    sources = list_sources(query, query.values)
    filters: dict[tuple[Comparison, ...], Mask] = {}
    for other in earlier:
        if sources & list_sources(other.query, other.query.values):
            if other.query.where == query.where:
                break
            filters.setdefault(other.query.where, other.rows)
    if not filters:
        return
    is_complete = find_model_rows(frame, query)
    tables = [query.by]
    if not query.by and all(is_tabulated(frame, variable) for term in query.terms for variable in term.variables):
        tables += [term.variables for term in query.terms]
    groupings = [replace(frame, where=query.where).group(variables) for variables in tables]
    for where, rows in reversed(filters.items()):
        differs = (current.rows ^ rows) & is_complete
        selection = f'"{format_filter(where)}"' if where else "all rows"
        reason = (
            f"The complete rows of this model, or of one of its categories, differ from an earlier answer on {selection} by only a few "
            "rows, which the two answers would expose. Use the same filter or a clearly different one."
        )
        for cells, groups in groupings:
            yield _Check(None, np.arange(len(groups)), count_cells(cells[differs], len(groups)), reason)
