"""Protection against answers that differ from earlier ones by a few rows.

Two answers about almost the same rows reveal the others by subtraction. The devices count the rows
in which each cell of a question differs from the cells of earlier answers, and learn only whether
that number is between 1 and the minimum cell size. This prevents accidents. It does not stop an
analyst who combines three or more answers on purpose.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice, product, takewhile
from typing import Final, NamedTuple

import numpy as np

from protocol.studies.queries import Comparison, Query, Variable
from protocol.studies.study_definition import EarlierAnswer

from ...expressions.derived_variables import Evaluation, select_definitions
from ...expressions.errors import StudyError
from ...expressions.local_table import Frame, Ints, Mask, count_cells
from ...expressions.query_scope import list_criteria
from ...expressions.query_text import format_filter, format_query, format_variable
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..statistics.descriptive import is_tabulated
from ..statistics.design_matrix import find_model_rows
from .suppression import Suppressor

COUNT_KINDS: Final = ("count", "crosstab", "describe")
MODEL_KINDS: Final = ("glm", "cox", "km", "corr", "balance")
"""The kinds of question whose groups are hidden as a whole: because they show the groups' sizes, or
use complete cases.
"""

MAX_CELL_PAIRS: Final = 1024
"""Two different groupings are compared only if they have at most this many pairs of cells."""

MAX_TERM_PAIRS: Final = 16
"""The categories of different terms of two models are compared only if the models have at most this
many pairs of terms.
"""

MAX_CELL_CHECKS: Final = 512
MAX_CELL_TESTS: Final = 32_768
"""Limits on the passes over the rows and on the threshold tests of one question. The most recent
questions are compared first.
"""


class Selection(NamedTuple):
    """A query with the table on which it is evaluated, before its filter, and the rows that the
    filter selects.

    An earlier query has the `release` that says what its answer has shown.
    """

    query: Query
    frame: Frame
    rows: Mask
    release: EarlierAnswer | None = None

    @classmethod
    def of(cls, query: Query, frame: Frame, release: EarlierAnswer | None = None) -> Selection:
        return cls(query, frame, frame.match(get_filter(query)), release)

    def group(self, by: Sequence[Variable]) -> tuple[Ints, list[tuple[str, ...]]]:
        """Return each row's cell, or -1 if it is not selected or its cell was not shown, and the
        cells' labels.
        """
        cells, labels = replace(self.frame, where=self.query.where).group(by)
        is_shown = self.rows
        if self.release is not None and self.release.hidden and set(by) == set(self.query.by):
            own_cells, own_labels = replace(self.frame, where=self.query.where).group(self.query.by)
            is_hidden = np.array([", ".join(label) in self.release.hidden for label in own_labels])
            is_shown = is_shown & ~is_hidden[own_cells]
        return np.where(is_shown, cells, -1), labels

    def list_tables(self) -> list[tuple[Variable, ...]]:
        """Return the groupings whose cells the answer shows. A model whose terms are all
        categorical is a table of means.
        """
        query = self.query
        if query.by or not all(
            is_tabulated(self.frame, variable)
            for term in query.terms
            for variable in term.variables
        ):
            return [query.by]
        return [query.by, *(term.variables for term in query.terms)]

    def describe(self) -> str:
        """Return a phrase that names an earlier question."""
        text = format_query(replace(self.query, definitions=None))
        if self.release is None:
            return f"an earlier answer ({text})"
        return f"an earlier answer, that to question {self.release.number} ({text})"


class _Check(NamedTuple):
    """Local counts of rows, each of which exposes the cell of the same index in `cells` if it is
    small over all devices.

    If there are `confirmations`, the count of the same index there must be small as well. `cause`
    is the earlier question or the derived variable that exposes the rows.
    """

    variable: Variable | None
    cells: Ints
    counts: Ints
    cause: Selection | Variable
    confirmations: Ints | None = None

    @property
    def tested(self) -> Ints:
        if self.confirmations is None:
            return self.counts
        return np.append(self.counts, self.confirmations)


def get_filter(query: Query) -> tuple[Comparison, ...]:
    return list_criteria(query) if query.kind == "flow" else query.where


def list_sources(query: Query, variables: Sequence[Variable]) -> frozenset[str]:
    """Return the names of the columns from which `variables` are computed."""
    names = {variable.column for variable in variables}
    definitions = select_definitions(query.definitions or (), names)
    return frozenset(names.union(*(definition.column_names for definition in definitions)))


def check_filter(
    current: Selection, earlier: Sequence[Selection], suppressor: Suppressor
) -> Algorithm[None]:
    """Raise StudyError if the filter selects too few rows, or nearly the same rows as an earlier
    question.
    """
    own = set(get_filter(current.query))
    others = {selection.query.where: selection.rows for selection in earlier}
    # Earlier answers can add up to all rows. That is harmless if they all lie within this filter,
    # or if it narrows one of theirs.
    is_within = all(own <= set(where) for where in others)
    is_narrowing = any(where and set(where) <= own for where in others)
    if not is_within and not is_narrowing:
        others = {(): np.ones(len(current.rows), bool), **others}
    counts = [
        current.rows.sum(),
        *(np.count_nonzero(current.rows ^ rows) for rows in others.values()),
    ]
    passes = yield from suppressor.test_threshold(counts, allow_zero=np.arange(len(counts)) > 0)
    if not passes[0]:
        raise StudyError(f"Fewer than {suppressor.min_cell} rows match. Use a wider filter.")
    if not passes.all():
        where = list(others)[passes.argmin() - 1]
        numbers = [
            other.release.number
            for other in earlier
            if other.release is not None and other.query.where == where
        ]
        raise StudyError(
            describe_near_filter(where, suppressor.min_cell, min(numbers, default=None))
        )


def describe_near_filter(
    where: Sequence[Comparison], min_cell: int, number: int | None = None
) -> str:
    if where:
        other = f'the earlier filter "{format_filter(where)}"'
        advice = "Use that filter instead."
    else:
        other = "all rows"
        advice = (
            "To exclude so few rows, define the population before the first question of a study."
        )
    if number is not None:
        other += f", which question {number} used,"
    return f"The filter differs from {other} by fewer than {min_cell} rows, which two answers would expose. {advice}"


def withhold_exposed(
    current: Selection, earlier: Sequence[Selection], suppressor: Suppressor
) -> Algorithm[Frame]:
    """Find the cells that would expose a few rows, and return the table with them marked as
    withheld.

    Raises StudyError for a model without groups, which cannot be answered in part.
    """
    query = current.query
    cells, groups = current.group(query.by)
    checks = list(_check_derived_values(current, cells, len(groups)))
    budget = MAX_CELL_TESTS
    for check in islice(_compare_with_earlier(current, earlier), MAX_CELL_CHECKS):
        budget -= len(check.tested)
        if budget < 0:
            break
        checks.append(check)
    exposures = yield from _find_exposures(checks, suppressor)
    if not exposures:
        return current.frame
    if query.kind in MODEL_KINDS and (not query.by or query.kind == "balance"):
        raise StudyError(_explain_refusal(exposures[0][0].cause, suppressor.min_cell))
    # A cell that is small itself is suppressed in the usual way, which also protects it by a
    # complement.
    is_large = yield from suppressor.test_threshold(count_cells(cells, len(groups)))
    withheld: dict[Variable | None, Mask] = {}
    reasons = []
    for check, exposed in exposures:
        mask = withheld.setdefault(check.variable, np.zeros(len(groups), bool))
        new = [index for index in np.unique(exposed) if is_large[index] and not mask[index]]
        mask[new] = True
        if new:
            reasons.append(
                _explain_withholding(check, [groups[index] for index in new], suppressor.min_cell)
            )
    if query.kind in COUNT_KINDS and None in withheld and withheld[None].sum() == 1:
        # The answer states its number of rows, from which a single hidden count would follow.
        for index in np.flatnonzero(is_large & ~withheld[None])[-1:]:
            withheld[None][index] = True
            reasons.append(
                f"The result for {', '.join(groups[index])} is hidden too, because the total would reveal the other."
            )
    withheld = {variable: mask for variable, mask in withheld.items() if mask.any()}
    return replace(current.frame, withheld=withheld, withholding_reasons=tuple(reasons))


def _find_exposures(
    checks: Sequence[_Check], suppressor: Suppressor
) -> Algorithm[list[tuple[_Check, Ints]]]:
    """Run the threshold tests, and return each check that fails with the cells that it finds
    exposed.
    """
    if not checks:
        return []
    passes = yield from suppressor.test_threshold(
        np.concatenate([check.tested for check in checks]), allow_zero=True
    )
    ends = np.cumsum([len(check.tested) for check in checks])
    exposures = []
    for check, verdicts in zip(checks, np.split(passes, ends[:-1]), strict=True):
        is_exposed = np.ones(len(check.cells), bool)
        for part in np.split(verdicts, 1 if check.confirmations is None else 2):
            is_exposed &= ~part
        if is_exposed.any():
            exposures.append((check, check.cells[is_exposed]))
    return exposures


def _explain_refusal(cause: Selection | Variable, min_cell: int) -> str:
    if isinstance(cause, Variable):
        name = format_variable(cause)
        return f"{name} treats a few rows differently from the rest, which the answer would reveal. Widen its conditions."
    return (
        f"The complete rows of this model, or of one of its categories, differ from {cause.describe()}, by fewer than {min_cell} rows, "
        "which the two answers would expose. Use the same filter or a clearly different one."
    )


def _explain_withholding(check: _Check, groups: Sequence[tuple[str, ...]], min_cell: int) -> str:
    subject = "The result" if check.variable is None else format_variable(check.variable)
    if any(groups):
        subject += f" for {'; '.join(', '.join(group) for group in groups)}"
    if isinstance(check.cause, Variable):
        return f"{subject} is hidden, because {format_variable(check.cause)} singles out fewer than {min_cell} rows."
    return f"{subject} is hidden, because its rows differ by fewer than {min_cell} from those of {check.cause.describe()}."


def _check_derived_values(current: Selection, cells: Ints, size: int) -> Iterator[_Check]:
    """Count the rows that a derived variable singles out, as income * (age == 93) does."""
    query = current.query
    frame = current.frame
    is_model = query.kind in MODEL_KINDS
    if is_model:
        cells = np.where(find_model_rows(frame, query), cells, -1)
    for variable in query.variables:
        if variable in query.by and variable not in query.values:
            continue
        definitions = select_definitions(query.definitions or (), [variable.column])
        branches = [
            mask
            for definition in definitions
            if definition.nodes
            for mask in Evaluation(frame, definition.nodes).branches
        ]
        if variable == query.weights:
            is_unused = frame.evaluate(variable) == 0
            counts = count_cells(current.group(query.by)[0][is_unused], size)
            yield _Check(None, np.arange(size), counts, variable)
        for mask in branches:
            counts = count_cells(cells[mask], size)
            yield _Check(None if is_model else variable, np.arange(size), counts, variable)


def _compare_with_earlier(current: Selection, earlier: Sequence[Selection]) -> Iterator[_Check]:
    if current.query.kind not in MODEL_KINDS:
        return _compare_summaries(current, earlier)
    return _compare_model(current, earlier)


def _compare_summaries(current: Selection, earlier: Sequence[Selection]) -> Iterator[_Check]:
    query = current.query
    frame = current.frame
    if query.kind in COUNT_KINDS:
        tables = [
            other
            for other in earlier
            if other.query.kind in COUNT_KINDS and set(other.query.by) == set(query.by)
        ]
        for other in _list_predecessors(current, tables):
            yield from _compare_cells(
                None, current, query.by, other, other.query.by, np.ones(len(frame), bool)
            )
    for variable in query.values:
        sources = list_sources(query, [variable])
        related = [
            other for other in earlier if sources & list_sources(other.query, other.query.values)
        ]
        has_value = ~frame.is_missing(variable)
        for other in _list_predecessors(current, related):
            yield from _compare_cells(variable, current, query.by, other, other.query.by, has_value)


def _list_predecessors(current: Selection, related: Sequence[Selection]) -> list[Selection]:
    """Return the distinct selections that were first asked about before the current one, newest
    first.

    Of two conflicting cells, the later is hidden. The earlier must stay available, or one hidden
    answer would spoil both.
    """
    own = (current.query.where, frozenset(current.query.by))
    distinct: dict[object, Selection] = {}
    for other in related:
        key = (other.query.where, frozenset(other.query.by))
        if key == own:
            break
        distinct.setdefault((key, _identify_release(other)), other)
    return list(reversed(distinct.values()))


def _identify_release(other: Selection) -> object:
    """Return a value that is equal for two questions with the same filter and groups if their
    answers have shown the same rows.
    """
    if other.release is None:
        return None
    return other.release.hidden, other.query.variables if other.query.kind in MODEL_KINDS else None


def _compare_cells(
    variable: Variable | None,
    current: Selection,
    by: Sequence[Variable],
    other: Selection,
    other_by: Sequence[Variable],
    is_counted: Mask,
) -> Iterator[_Check]:
    """Compare the cells of two questions in the rows that the current one counts.

    Cells that differ only by a few missing values are not exposed. An earlier model has used only
    its own complete rows, so a conflict with it must be confirmed on those.
    """
    is_same_grouping = set(other_by) == set(by)
    cells, groups = current.group(by)
    other_cells, other_groups = other.group(by if is_same_grouping else other_by)
    size = len(groups)
    if is_same_grouping:
        positions = {group: index for index, group in enumerate(groups)}
        other_cells = np.array([*(positions.get(group, -1) for group in other_groups), -1])[
            other_cells
        ]
    elif size * len(other_groups) > MAX_CELL_PAIRS:
        return
    other_size = None if is_same_grouping else len(other_groups)
    cells = np.where(is_counted, cells, -1)
    counts = _count_differences(cells, size, np.where(is_counted, other_cells, -1), other_size)
    confirmations = None
    if other.release is not None and other.query.kind in MODEL_KINDS:
        was_used = other.frame.find_complete(other.query.variables)
        confirmations = _count_differences(
            cells, size, np.where(was_used, other_cells, -1), other_size
        )
    yield _Check(
        variable, np.repeat(np.arange(size), other_size or 1), counts, other, confirmations
    )


def _count_differences(cells: Ints, size: int, other_cells: Ints, other_size: int | None) -> Ints:
    """Count the rows that lie in only one cell of a pair. The pairs are all combinations, or
    without `other_size` the equal indices.
    """
    if other_size is None:
        differs = cells != other_cells
        return count_cells(cells[differs], size) + count_cells(other_cells[differs], size)
    width = other_size + 1
    joint = np.bincount(
        (cells + 1) * width + other_cells + 1, minlength=(size + 1) * width
    ).reshape(-1, width)
    differences = joint.sum(axis=1, keepdims=True) + joint.sum(axis=0) - 2 * joint
    return np.asarray(differences[1:, 1:].ravel())


def _list_other_filters(current: Selection, earlier: Sequence[Selection]) -> list[Selection]:
    """Return the questions on the same outcome that were asked before the first one with the
    current filter.
    """
    sources = list_sources(current.query, current.query.values)
    related = [
        other for other in earlier if sources & list_sources(other.query, other.query.values)
    ]
    return list(takewhile(lambda other: other.query.where != current.query.where, related))


def _compare_model(current: Selection, earlier: Sequence[Selection]) -> Iterator[_Check]:
    """Compare the complete rows in each cell of a model with the cells that earlier answers on the
    same outcome have shown.
    """
    others = _list_other_filters(current, earlier)
    if not others:
        return
    is_complete = find_model_rows(current.frame, current.query)
    for other in _list_predecessors(current, others):
        for by, other_by in product(current.list_tables(), other.list_tables()):
            # Two long models would otherwise take up all comparisons.
            if len(current.query.terms) * len(other.query.terms) <= MAX_TERM_PAIRS or set(
                by
            ) == set(other_by):
                yield from _compare_cells(None, current, by, other, other_by, is_complete)
