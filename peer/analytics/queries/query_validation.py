"""Checks of a question against the terms of its study. They use no rows, so a refusal reveals
nothing and is the same on every device.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

import numpy as np

from protocol.studies.queries import (
    BASES,
    MAX_CELLS,
    MAX_COEFFICIENTS,
    MAX_COLUMNS,
    MAX_CRITERIA,
    Comparison,
    Query,
    StudyColumn,
    Variable,
)
from protocol.studies.study_definition import LATEST_REVISION, Question, Site, StudyCard
from protocol.wire import WireError, decode

from ...expressions.date_functions import add_derived_columns
from ...expressions.derived_variables import add_derived_variables
from ...expressions.errors import StudyError, require_per_site
from ...expressions.local_table import Frame
from ...expressions.query_scope import SITE
from ...expressions.text_scanner import describe_unknown_column
from ...text.cell_text import category_key
from ...text.formatting import join_names
from ...text.user_messages import UserMessage, add_hint
from ..disclosure.differencing_guard import MODEL_KINDS
from ..statistics.descriptive import DEFAULT_BINS, is_tabulated
from ..statistics.design_matrix import list_codings, list_factors
from ..statistics.survival import DEFAULT_INTERVALS

_SEVERAL, _OPTIONAL = range(1, MAX_COLUMNS + 1), (0, 1, 2)

SIGNATURES: Final = {
    "discover": ((0,), (0,), "no columns"),
    "count": ((0,), _OPTIONAL, "up to two grouping columns"),
    "crosstab": ((0,), (2,), "two grouping columns"),
    "mean": (_SEVERAL, _OPTIONAL, "at least one numeric column"),
    "quantiles": (_SEVERAL, _OPTIONAL, "at least one numeric column"),
    "describe": (_SEVERAL, _OPTIONAL, "at least one column"),
    "histogram": ((1,), _OPTIONAL, "one numeric column"),
    "ttest": ((1,), (1,), "one numeric column and one grouping column"),
    "corr": (_SEVERAL[1:], (0,), "at least two numeric columns and no grouping"),
    "glm": (
        (1, 2),
        (0, 1),
        'a formula such as "death ~ age + sex" and at most one grouping column',
    ),
    "km": ((2,), _OPTIONAL, "a time column and an event column"),
    "cox": (
        (2,),
        (0, 1),
        'a time column, an event column, terms such as "age + sex" and at most one grouping column',
    ),
    "define": ((1,), (0,), "a name and an expression"),
    "flow": (range(1, MAX_CRITERIA + 1), (0,), "a name and at least one criterion"),
    "balance": (_SEVERAL, (1,), "at least one covariate and the treatment as its grouping column"),
}
"""The allowed numbers of values and groupings for each kind of question, and their description."""

QUANTILE_KINDS: Final = ("quantiles", "describe")
"""The kinds of question that read quantiles from a histogram under differential privacy."""

OPTIONS: Final = {
    "terms": ("glm", "cox"),
    "family": ("glm",),
    "probabilities": ("quantiles",),
    "bins": ("histogram", "km", *QUANTILE_KINDS),
    "has_common_baseline": ("cox",),
    "name": ("define", "flow", "glm"),
    "has_no_intercept": ("glm",),
    "weights": ("glm", "cox", "balance"),
    "cov_type": ("glm", "cox"),
    "cluster": ("glm", "cox"),
    "effect": ("glm",),
    "tests": ("glm", "cox"),
    "random_intercept": ("glm",),
    "pooling": ("glm", "cox"),
    "entry": ("km", "cox"),
    "strata": ("cox",),
    "times": ("km",),
    "competing": ("km",),
    "ph_test": ("cox",),
}
"""The kinds of question that each option applies to."""

CONFLICTS: Final = {
    "random_intercept": ("by", "weights", "effect", "cov_type"),
    "has_common_baseline": ("weights", "cov_type", "strata", "ph_test"),
    "by": ("tests", "ph_test"),
}
"""The options that cannot be combined with each option."""

EXACT_OPTIONS: Final = (
    "name",
    "has_no_intercept",
    "weights",
    "effect",
    "cov_type",
    "tests",
    "random_intercept",
    "entry",
    "times",
    "competing",
)
"""The options of a regression or survival curve that are not calibrated for differential
privacy.
"""

OPTION_NAMES: Final = {
    "has_common_baseline": "a common baseline",
    "name": "a propensity score",
    "has_no_intercept": "a model without an intercept",
    "cov_type": "robust errors",
    "tests": "joint tests",
    "random_intercept": "a random intercept",
    "by": "a fit by group",
    "ph_test": "a test of proportional hazards",
    "times": "estimates at stated times",
    "entry": "delayed entry",
    "competing": "a cumulative incidence",
    "effect": "risk ratios or differences",
}

QUANTILE_CELLS: Final = 4
"""The cells that one sample of a quantile search counts as."""


@contextmanager
def convert_wire_errors(subject: str) -> Iterator[None]:
    """Convert a WireError in the block into a StudyError which says that `subject`, such as
    "question", is not valid.
    """
    try:
        yield
    except WireError as error:
        raise StudyError(f"The {subject} is not valid: {error}.") from None


def describe_sites(sites: Iterable[Site]) -> StudyColumn:
    return StudyColumn(SITE, False, levels=tuple(site.name for site in sites))


def build_frame(card: StudyCard, question: Question, rows: Frame | None = None) -> Frame:
    """Return the table of `build_study_frame` with the derived variables of the query. Propensity
    scores are still missing.
    """
    return add_query_columns(build_study_frame(card, question, rows), question.query)


def add_query_columns(frame: Frame, query: Query) -> Frame:
    """Return the table with the date expressions and derived variables that a query uses."""
    with convert_wire_errors("question"):
        return add_derived_variables(
            add_derived_columns(frame, query.column_names), query.definitions or (), {}
        )


def build_study_frame(
    card: StudyCard, question: Question, rows: Frame | None = None, peer: bytes = b""
) -> Frame:
    """Prepare the table of the device `peer` for a question: attach the schema, and compute `site`
    and the date expressions.

    Without `rows`, the table is empty, which suffices for validation. Raises StudyError if the
    query's columns differ from the study's.
    """
    declared = {column.name: (column.is_numeric, column.unit) for column in card.columns}
    if any(
        declared.get(column.name) != (column.is_numeric, column.unit) for column in question.columns
    ):
        raise StudyError("The question describes a column that is not part of the study.")
    try:
        for column in [*card.columns, *question.columns]:
            _ = [float(level) for level in column.levels or () if column.is_numeric]
    except ValueError:
        raise StudyError(
            f"The categories of the numeric column {column.name} must be numbers."
        ) from None
    empty = Frame.without_rows([*card.columns, *question.columns])
    frame = replace(empty if rows is None else rows, schema=empty.schema)
    if question.sites:
        frame = _add_site(card, frame, question.sites, peer)
    with convert_wire_errors("question"):
        return add_derived_columns(frame, question.query.column_names)


def _add_site(card: StudyCard, frame: Frame, sites: tuple[Site, ...], peer: bytes) -> Frame:
    if not card.is_per_site:
        problem = "The owners have not agreed to answers by site. That needs a study with"
        raise StudyError(require_per_site(problem))
    if SITE in frame.schema:
        # The study's own column takes precedence, and the names serve only for warnings.
        return frame
    own = next((index for index, site in enumerate(sites) if site.peer == peer), np.nan)
    return replace(
        frame,
        schema={**frame.schema, SITE: describe_sites(sites)},
        values={**frame.values, SITE: np.full(len(frame), own, float)},
        labels={**frame.labels, SITE: [site.name for site in sites]},
    )


def decode_compared(question: Question) -> list[Query]:
    """Return the earlier queries with which the devices compare a question."""
    with convert_wire_errors("question"):
        return [decode(Query, encoded) for encoded in question.compared or ()]


def check_compared(frame: Frame, query: Query) -> None:
    """Raise StudyError unless the filter and groups of an earlier query can be evaluated on a table
    without derived variables.
    """
    frame = add_query_columns(frame, query)
    _check_columns(frame, query, checks_labels=False)
    for variable in query.by:
        frame.list_levels(variable)
    if query.kind in MODEL_KINDS:
        frame.find_complete(query.variables)


def check_question(card: StudyCard, question: Question) -> int:
    """Validate a statistical query against the study's columns and privacy settings, and raise
    StudyError if it is not allowed.

    Return the number of table cells or regression coefficients in its result.
    """
    query = question.query
    if query.kind != "discover" and question.revision != LATEST_REVISION:
        raise StudyError(
            "This question was asked under earlier disclosure rules, which no longer apply. "
            "Update Chinwag on every device of the study, and ask again."
        )
    study_frame = build_study_frame(card, question)
    frame = add_query_columns(study_frame, query)
    if (card.epsilon is None) != (question.share is None):
        raise StudyError("Only the questions of a study with an epsilon spend a privacy budget.")
    for earlier in decode_compared(question):
        check_compared(study_frame, earlier)
    for definition in query.definitions or ():
        if definition.model is not None:
            _check_query(card, frame, replace(definition.decode_model(), name=definition.name))
    return _check_query(card, frame, query)


def _check_query(card: StudyCard, frame: Frame, query: Query) -> int:
    _check_signature(query)
    _check_options(query)
    _check_study_terms(card, query)
    _check_columns(frame, query)
    if query.competing is not None:
        _check_competing(frame, query.values[1], query.competing)
    frame = frame.filter(query.where)
    _check_types(frame, query)
    return _check_size(frame, query, card.site_limit)


def _check_signature(query: Query) -> None:
    values, groupings, description = SIGNATURES[query.kind]
    is_valid = len(query.values) in values and len(query.by) in groupings
    if query.kind == "cox" or query.has_no_intercept:
        is_valid &= bool(query.terms)
    if query.kind == "define":
        is_valid &= [definition.name for definition in query.definitions or ()][-1:] == [
            query.name
        ] and not query.where
    if query.kind == "flow":
        is_valid &= all(variable.test for variable in query.values) and not query.where
    if not is_valid:
        raise StudyError(f"{query.kind} takes {description}.")
    if len(set(query.values)) < len(query.values) or len(set(query.by)) < len(query.by):
        raise StudyError("A column is named twice.")
    if any(query.values[:1] == (variable,) for term in query.terms for variable in term.variables):
        raise StudyError("The outcome is also a term of the model. Remove it from the terms.")


def _check_options(query: Query) -> None:
    for option, kinds in OPTIONS.items():
        if getattr(query, option) and query.kind not in kinds:
            raise StudyError(
                f"{query.kind} does not take {OPTION_NAMES.get(option, option)}, which applies only to {join_names(kinds)}."
            )
    for option, others in CONFLICTS.items():
        for other in others:
            if getattr(query, option) and getattr(query, other):
                raise StudyError(
                    f"A model cannot combine {OPTION_NAMES[option]} with {OPTION_NAMES.get(other, other)}."
                )
    if (query.cov_type == "cluster") != (query.cluster is not None):
        raise StudyError(
            "Cluster-robust errors need the column that identifies the clusters, and exclude any other cov_type."
        )
    if query.has_local_identifiers and not (query.cluster or query.random_intercept):
        raise StudyError("Only clusters and random intercepts have identifiers.")
    if query.kind == "cox" and query.cov_type == "HC1":
        raise StudyError("A Cox model has no HC1 correction. Use HC0.")
    if query.effect and (query.family != "binomial" or query.cov_type is None):
        raise StudyError("Risk ratios and differences need the binomial family and robust errors.")
    if query.pooling and not query.by:
        problem = "Pooling applies to a model that is fitted by group."
        raise StudyError(add_hint(problem, "Add --by site.", options={"by": "site"}))
    if (
        query.name
        and query.kind == "glm"
        and (query.family != "binomial" or query.by or query.random_intercept or query.effect)
    ):
        raise StudyError(
            "A propensity score needs a logistic regression without a random intercept."
        )


def _check_study_terms(card: StudyCard, query: Query) -> None:
    if query.random_intercept and not card.is_per_site:
        problem = "A random intercept reveals sums of single sites, so it needs an exact study with"
        raise StudyError(require_per_site(problem))
    if query.ph_test == "km" and not card.has_exact_times:
        template = "The Kaplan-Meier scale needs a study {}. Test on the identity or log scale."
        raise StudyError(
            UserMessage(
                template.format("with --exact-times"),
                template.format("that allows exact event times"),
            )
        )
    if query.bins and query.kind in QUANTILE_KINDS and not card.epsilon:
        raise StudyError(f"{query.kind} takes bins only in a study with an epsilon.")
    if not card.epsilon or query.kind in ("define", "flow"):
        return
    is_plain_logistic = query.family == "binomial" and not query.values[1:] and not query.by
    if query.kind in ("cox", "ttest", "balance") or (query.kind == "glm" and not is_plain_logistic):
        raise StudyError(
            "This is not calibrated for differential privacy. Use mean --by, km, or a binomial glm without an offset."
        )
    features = [
        OPTION_NAMES.get(option, option) for option in EXACT_OPTIONS if getattr(query, option)
    ]
    features += ["poly() or ns()" for variable in query.variables if variable.transform in BASES]
    if features:
        raise StudyError(
            f"A study with an epsilon does not offer {features[0]}, which is not calibrated for differential privacy."
        )


def _check_columns(frame: Frame, query: Query, *, checks_labels: bool = True) -> None:
    variables = query.variables
    tests = [*query.where, *(variable.test for variable in variables if variable.test)]
    tests += [
        node.test
        for definition in query.definitions or ()
        for node in definition.nodes or ()
        if node.test
    ]
    if query.competing is not None:
        tests.append(query.competing)
    for name in [
        *(variable.column for variable in variables),
        *(test.column for test in tests),
        *query.identifiers,
    ]:
        if name not in frame.schema:
            raise StudyError(describe_unknown_column(name, list(frame.schema)))
    all_tests = [test for test in tests if not test.tests_presence]
    needs = [(test.column, bool(test.numbers)) for test in all_tests]
    for name, is_numeric in [
        *needs,
        *((v.column, True) for v in variables if v.transform in ("log", "square", "cut", *BASES)),
    ]:
        if frame.schema[name].is_numeric != is_numeric:
            raise StudyError(
                f"{name} is {'not ' * is_numeric}numeric, so it cannot be used in this way."
            )
    for name, is_date in [
        *((test.column, test.is_date) for test in all_tests),
        *((v.column, v.is_date) for v in variables if not v.test),
    ]:
        if frame.schema[name].is_date != bool(is_date):
            advice = f"Use year({name}), month({name}), days({name}, END), cut({name}, 2024-12-31) or a comparison."
            raise StudyError(
                f"{name} does not hold dates." if is_date else f"{name} holds dates. {advice}"
            )
    if not checks_labels:
        return
    references = [
        (variable.column, variable.reference) for variable in variables if variable.reference
    ]
    for name, label in [
        *references,
        *((test.column, label) for test in tests for label in test.labels),
    ]:
        if (levels := frame.schema[name].levels) and category_key(label) not in map(
            category_key, levels
        ):
            raise StudyError(
                f"{name} has no category {label!r}. Its categories are {', '.join(levels)}."
            )


def _check_competing(frame: Frame, event: Variable, competing: Comparison) -> None:
    column = frame.schema[competing.column]
    if column.levels is None:
        raise StudyError(
            f"{column.name} has no known categories. Define a status with ifelse() or recode(), and use that."
        )
    outcomes = Frame.of_levels(column)
    is_competing = outcomes.match([competing])
    if is_competing.sum() < len(competing.numbers) and not column.has_other:
        raise StudyError(
            f"A competing event is not among the values of {column.name}, which are {', '.join(column.levels)}."
        )
    is_event, name = outcomes.evaluate_event(event)
    if is_event[is_competing].any():
        raise StudyError(f"The event, {name}, cannot also be a competing event.")


def _check_types(frame: Frame, query: Query) -> None:
    others = [variable for variable in (query.weights, query.entry) if variable is not None]
    for variable in (*query.values, *query.by, *others, *(query.strata or ())):
        if variable.transform in BASES:
            raise StudyError("poly() and ns() can only be terms of a regression.")
    event = 1 if query.kind in ("km", "cox") else 0 if query.family == "binomial" else None
    for index, variable in enumerate(query.values):
        if index == event:
            frame.evaluate_event(variable)
        elif query.kind not in ("describe", "balance", "define"):
            frame.evaluate(variable)
    for variable in others:
        frame.evaluate(variable)
    frame.group(query.strata or ())
    if query.random_intercept and not query.has_local_identifiers:
        frame.list_levels(Variable(query.random_intercept, "category"))
    if query.kind == "balance" and len(frame.list_levels(query.by[0])) != 2:
        raise StudyError(
            f'A balance table compares two groups. Group by a comparison, such as "{query.by[0].column} == a".'
        )
    if query.kind == "ttest" and len(levels := frame.list_levels(query.by[0])) != 2:
        advice = f'Select two with a filter such as "{query.by[0].column} in (a, b)", or group by such a comparison.'
        raise StudyError(f"A t-test compares two groups, but there are {len(levels)}. {advice}")


def _check_size(frame: Frame, query: Query, max_groups: int) -> int:
    if query.kind in ("glm", "cox"):
        has_intercept = not query.has_no_intercept
        size = int(query.kind == "glm" and has_intercept)
        for term, codings in zip(
            query.terms, list_codings(frame, query.terms, has_intercept=has_intercept), strict=True
        ):
            size += sum(
                math.prod(map(len, list_factors(frame, term, coding, {}))) for coding in codings
            )
        if query.by and len(frame.list_levels(query.by[0])) > max_groups:
            raise StudyError(
                f"A model can be fitted in at most {max_groups} groups. Use wider groups."
            )
        if size > MAX_COEFFICIENTS:
            raise StudyError(
                f"The model has {size:,} coefficients; the limit is {MAX_COEFFICIENTS}. Use fewer terms or levels."
            )
        return size
    match query.kind:
        case "define":
            size = 1
        case "describe" | "quantiles" if query.bins:
            size = len(query.values) * query.bins
        case "describe" | "balance":
            size = sum(
                len(frame.list_levels(v)) if is_tabulated(frame, v) else QUANTILE_CELLS
                for v in query.values
            )
        case "quantiles":
            size = len(query.values) * max(len(query.probabilities or ()), QUANTILE_CELLS)
        case "histogram" | "km":
            size = query.bins or (DEFAULT_INTERVALS if query.kind == "km" else DEFAULT_BINS)
        case _:
            size = len(query.values) or 1
    size *= math.prod(len(frame.list_levels(variable)) for variable in query.by)
    if size > MAX_CELLS:
        raise StudyError(
            f"The question needs {size:,} cells; the limit is {MAX_CELLS:,}. Use fewer columns, groups or bins."
        )
    return size
