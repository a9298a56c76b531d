"""Design matrices with treatment coding, and the disclosure checks that precede an exact
regression.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import combinations, product
from typing import Final, NamedTuple

import numpy as np

from protocol.studies.queries import Query, Term, Variable

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats, Frame, Mask, count_cells
from ...expressions.query_text import format_variable
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.regression_guards import check_column_pairs, check_leverage
from ..disclosure.suppression import Suppressor, sum_counts
from .basis_functions import add_basis_columns, name_basis_column
from .order_statistics import compute_moments

INTERCEPT: Final = "Intercept"

ROWS_PER_COEFFICIENT: Final = 3
"""A model with fewer rows per coefficient comes close to interpolating them."""


class Factor(NamedTuple):
    """A numeric variable, a category's indicator or a column of a spline. Each column of a design
    matrix is a product of factors.
    """

    name: str
    variable: Variable
    level: int | None


Coding = dict[Variable, bool]
"""The categorical variables of one block of columns. A variable has all its levels if it maps to
True, and otherwise lacks the first.
"""


@dataclass(frozen=True, slots=True)
class Design:
    """The local rows of a design matrix without an intercept, standardized with the pooled `mean`
    and `sd` of all `n` rows.

    `frame` holds the same rows, `weights` their case weights, and `terms` the index of each
    column's term in the formula.
    """

    names: list[str]
    Z: Floats
    n: int
    mean: Floats
    sd: Floats
    frame: Frame
    weights: Floats
    terms: list[int]
    notes: list[str]
    references: dict[str, str]


def list_codings(
    frame: Frame, terms: Sequence[Term], *, has_intercept: bool = True
) -> list[list[Coding]]:
    """Choose the blocks of columns of each term so that the design has full rank, with the
    algorithm of patsy and statsmodels.

    A term spans one contrast for each subset of its categorical variables. Those that no earlier
    term spans are merged where possible.
    """
    spanned: set[frozenset[Variable]] = {frozenset()} if has_intercept else set()
    result = []
    for term in terms:
        categorical = [variable for variable in term.variables if frame.is_categorical(variable)]
        numeric = frozenset(term.variables).difference(categorical)
        subsets = [
            subset
            for size in range(len(categorical) + 1)
            for subset in combinations(categorical, size)
        ]
        codings = [
            dict.fromkeys(subset, False)
            for subset in subsets
            if numeric.union(subset) not in spanned
        ]
        spanned.update(numeric.union(subset) for subset in subsets)
        while _merge_codings(codings):
            pass
        result.append(codings)
    return result


def _merge_codings(codings: list[Coding]) -> bool:
    """Replace one pair of blocks x and x:a, where a lacks its first level, by x:a with all levels.
    Return False if there is none.
    """
    for first, second in combinations(range(len(codings)), 2):
        short = codings[first]
        long = codings[second]
        if len(long) == len(short) + 1 and short.items() <= long.items():
            (variable,) = long.keys() - short.keys()
            long[variable] = True
            del codings[first]
            return True
    return False


def list_factors(
    frame: Frame, term: Term, coding: Coding, present: Mapping[Variable, list[int]]
) -> list[list[Factor]]:
    """Return the factors of each variable in one block of a term's columns. `present` may restrict
    a variable's categories.
    """
    factors = []
    for variable in term.variables:
        name = format_variable(variable)
        if variable.degree is not None:
            factors.append(
                [
                    Factor(name_basis_column(variable, index), variable, index)
                    for index in range(variable.degree)
                ]
            )
        elif not frame.is_categorical(variable):
            factors.append([Factor(name, variable, None)])
        elif variable in coding:
            labels = frame.list_levels(variable)
            levels = present.get(variable, range(len(labels)))
            if len(levels) < 2:
                raise StudyError(
                    f"{name} has only one level in the selected rows. Remove it from the formula."
                )
            if coding[variable]:
                factors.append(
                    [Factor(f"{name}[{labels[level]}]", variable, level) for level in levels]
                )
            else:
                factors.append(
                    [Factor(f"{name}[T.{labels[level]}]", variable, level) for level in levels[1:]]
                )
    return factors


def list_columns(
    frame: Frame,
    terms: Sequence[Term],
    present: Mapping[Variable, list[int]],
    *,
    has_intercept: bool = True,
) -> list[dict[str, tuple[Factor, ...]]]:
    """Expand each term into columns of the design matrix, mapping each column's name to the factors
    whose product it is.
    """
    result = []
    for term, codings in zip(
        terms, list_codings(frame, terms, has_intercept=has_intercept), strict=True
    ):
        columns = [
            column
            for coding in codings
            for column in product(*list_factors(frame, term, coding, present))
        ]
        result.append({":".join(factor.name for factor in column): column for column in columns})
    return result


def find_references(
    frame: Frame,
    terms: Sequence[Term],
    present: Mapping[Variable, list[int]],
    *,
    has_intercept: bool = True,
) -> dict[str, str]:
    """Return the reference category of each categorical variable that has one, by the variable's
    name.
    """
    references = {}
    for codings in list_codings(frame, terms, has_intercept=has_intercept):
        for coding in codings:
            for variable, has_all_levels in coding.items():
                if not has_all_levels:
                    first = present.get(variable, [0])[0]
                    references[format_variable(variable)] = frame.list_levels(variable)[first]
    return references


def evaluate_columns(frame: Frame, columns: Sequence[tuple[Factor, ...]]) -> Floats:
    """Build a regression design matrix of shape (n_rows, n_columns), in which each column is a
    product of variables or category indicators.
    """
    variables = {factor.variable for column in columns for factor in column}
    values = {
        v: frame.encode(v) if frame.is_categorical(v) else frame.evaluate(v) for v in variables
    }
    X = np.ones((len(frame), len(columns)), order="F")
    for index, column in enumerate(columns):
        for name, variable, level in column:
            if variable.degree is not None:
                X[:, index] *= frame.values[name]
            elif level is None:
                X[:, index] *= values[variable]
            else:
                X[:, index] *= values[variable] == level
    return X


def find_model_rows(frame: Frame, query: Query) -> Mask:
    """Return a mask of the rows that a model uses: those with all its variables, a positive weight
    and some time at risk.
    """
    is_used = frame.find_complete(query.variables, query.identifiers)
    if query.weights is not None:
        is_used &= frame.evaluate(query.weights) > 0
    if query.entry is not None:
        is_used &= frame.evaluate_time(query.entry) < frame.evaluate_time(query.values[0])
    return is_used


def read_weights(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Floats]:
    """Return each row's case weight. Raises StudyError if any device has a negative one."""
    if query.weights is None:
        return np.ones(len(frame))
    weights = frame.evaluate(query.weights)
    if (yield from suppressor.test_any([(weights < 0).any()])).any():
        raise StudyError(
            f"{format_variable(query.weights)} has negative values, so it cannot be a weight."
        )
    return weights


def require_rows(frame: Frame, suppressor: Suppressor) -> Algorithm[None]:
    if not (yield from suppressor.test_threshold([len(frame)])).all():
        raise StudyError(
            f"Fewer than {suppressor.min_cell} rows have a value for every variable. Use more rows or fewer variables."
        )


def build_model_design(
    frame: Frame, query: Query, outcomes: Sequence[Variable], suppressor: Suppressor
) -> Algorithm[Design]:
    """Build the design matrix of a regression on its complete rows. Raises StudyError if the fit
    could reveal a row.
    """
    weights = yield from read_weights(frame, query, suppressor)
    is_used = find_model_rows(frame, query)
    has_intercept = not query.has_no_intercept
    design = yield from build_design(
        frame.select(is_used), query.terms, outcomes, suppressor, has_intercept=has_intercept
    )
    design = replace(design, weights=weights[is_used])
    Z = np.column_stack([np.ones(len(design.Z)), design.Z]) if has_intercept else design.Z
    yield from check_leverage(
        Z, design.weights, [INTERCEPT] * has_intercept + design.names, suppressor
    )
    return design


def build_design(
    frame: Frame,
    terms: Sequence[Term],
    outcomes: Sequence[Variable],
    suppressor: Suppressor,
    *,
    has_intercept: bool = True,
) -> Algorithm[Design]:
    """Build this device's design matrix, standardized with the mean and standard deviation over all
    devices.

    `frame` must have no missing values. Raises StudyError if a column is constant, or if the model
    or a category has too few rows.
    """
    yield from require_rows(frame, suppressor)
    (n,) = yield from sum_counts([len(frame)])
    present = yield from find_present_levels(
        frame, [*terms, *(Term((outcome,)) for outcome in outcomes)], suppressor
    )
    by_term = list_columns(frame, terms, present, has_intercept=has_intercept)
    names = [name for columns in by_term for name in columns]
    if n < (needed := ROWS_PER_COEFFICIENT * (len(names) + 1)):
        raise StudyError(
            f"This model needs at least {needed} complete rows, but there are {n}. Use fewer terms."
        )
    frame, notes = yield from add_basis_columns(frame, terms, suppressor)
    X = evaluate_columns(frame, [factors for columns in by_term for factors in columns.values()])
    yield from check_column_pairs(X, names, suppressor)
    _, mean, sd = yield from compute_moments(list(X.T), np.full(len(names), n))
    if not has_intercept:  # Centring would change such a model.
        sd = np.sqrt(mean * mean + sd * sd)
        mean = np.zeros(len(names))
    if not sd.all():
        raise StudyError(
            f"{names[sd.argmin()]} is constant in the selected rows, so it is collinear. Remove it."
        )
    term_indices = [index for index, columns in enumerate(by_term) for _ in columns]
    references = find_references(frame, terms, present, has_intercept=has_intercept)
    return Design(
        names,
        (X - mean) / sd,
        int(n),
        mean,
        sd,
        frame,
        np.ones(len(frame)),
        term_indices,
        notes,
        references,
    )


def find_present_levels(
    frame: Frame, terms: Sequence[Term], suppressor: Suppressor
) -> Algorithm[dict[Variable, list[int]]]:
    """Return the indices of the categories that occur on any device, for each discrete variable in
    a regression formula.

    Raises StudyError if a category, or a combination in an interaction, occurs in too few rows to
    be disclosed.
    """
    discrete = [
        tuple(v for v in term.variables if frame.is_categorical(v) or frame.is_binary(v))
        for term in terms
    ]
    tables = dict.fromkeys(
        [*((v,) for variables in discrete for v in variables), *filter(None, discrete)]
    )
    counts: list[int] = []
    labels = []
    for variables in tables:
        cells, groups = frame.group(variables)
        counts += count_cells(cells, len(groups)).tolist()
        labels += [(variables, index, group) for index, group in enumerate(groups)]
    passes = yield from suppressor.test_threshold(counts, allow_zero=True)
    if not passes.all():
        variables, _, group = labels[passes.argmin()]
        cell = " and ".join(
            f"{format_variable(variable)} = {level}"
            for variable, level in zip(variables, group, strict=True)
        )
        advice = f"Remove the variable, or merge levels with cut(), recode() or a term such as ({variables[0].column} in (a, b))."
        raise StudyError(f"Fewer than {suppressor.min_cell} rows have {cell}. {advice}")
    present: dict[Variable, list[int]] = {}
    for (variables, index, _), occurs in zip(
        labels, (yield from suppressor.test_any(counts)), strict=True
    ):
        if occurs and len(variables) == 1:
            present.setdefault(variables[0], []).append(index)
    return present
