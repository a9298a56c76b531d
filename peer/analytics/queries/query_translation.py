"""Translation of an analyst's request, in which variables and formulas are text, into the typed
query tree.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

import msgspec

from protocol.studies.queries import (
    MAX_CRITERIA,
    MAX_GROUPINGS,
    Comparison,
    Definition,
    JointTest,
    Query,
    StudyColumn,
    Term,
    Variable,
)

from ...expressions.derived_variables import select_definitions
from ...expressions.errors import StudyError
from ...expressions.level_choice import choose_level, is_open_choice, recognize_reference
from ...expressions.query_parser import Formula, Identifier, Parser
from ...expressions.query_scope import SITE, Scope, define_score
from ...expressions.query_text import format_term
from ...tabular.train_test_split_keys import IDENTIFIER_NAME
from ...text.user_messages import UserMessage
from .level_notes import find_event
from .request_schemas import QuestionRequest

PROPENSITY: Final = re.compile(r"\s*propensity\((.*)\)\s*", re.DOTALL)

SHARED_GROUP_NAME: Final = re.compile(
    r"(?:^|[\W_])(?:year|quarter|month|week|day|date|period|wave|season|country|state|province|region|county|district)s?(?:$|[\W_])",
    re.IGNORECASE,
)
"""Names of times and places, whose codes mean the same on every device."""

SERIAL_NUMBER: Final = re.compile(r"[^\W\d]*[-_ .#/]*\d+(?:[-_./]\d+)*[^\W\d]?")
"""Labels such as 17, P01, "ward 3" and 01-004."""

MAX_CODED_CATEGORIES: Final = 5
"""A column with no more numbers than this holds the codes of categories, such as stages, rather
than serial numbers.
"""

GENERAL_OPTIONS: Final = ("name", "partial", "spend", "recognizes_reference")
"""The options of a request that apply to definitions as well as to questions."""


def translate_request(
    request: QuestionRequest,
    scope: Scope,
    columns: Sequence[StudyColumn],
    *,
    has_exact_times: bool,
) -> Query:
    """Parse a request. Raises StudyError or WireError.

    `columns` are those of the study, which some questions use by default.
    """
    if (request.name is None) == (request.kind in ("define", "flow")):
        raise StudyError(
            "A derived variable or population needs a name, and no other question takes one."
        )
    if request.kind == "define":
        query = _translate_definition(request, scope, columns)
    elif request.kind == "flow":
        query = _translate_population(request, scope)
    else:
        query = _translate_question(request, scope, columns, has_exact_times)
    return scope.attach_definitions(query)


def _refuse_other_options(request: QuestionRequest, subject: str, *allowed: str) -> None:
    defaults = QuestionRequest(kind=request.kind)
    for option in request.__struct_fields__:
        if option not in (*GENERAL_OPTIONS, *allowed) and (getattr(request, option) or None) != (
            getattr(defaults, option) or None
        ):
            raise StudyError(f"The option {option} does not apply to {subject}.")


def _translate_definition(
    request: QuestionRequest, scope: Scope, columns: Sequence[StudyColumn]
) -> Query:
    assert request.name is not None
    scope.check_new_name(request.name)
    text = request.formula or ""
    if model := PROPENSITY.fullmatch(text):
        _refuse_other_options(request, "a propensity score", "formula", "where", "event")
        regression = msgspec.structs.replace(
            request, kind="glm", formula=model[1], family="binomial"
        )
        query = replace(_translate_question(regression, scope, columns, False), name=request.name)
        scope.add(define_score(query))
        return query
    _refuse_other_options(request, "the definition of a variable", "formula")
    scope.add(Definition(request.name, Parser(text, scope).parse_expression().nodes))
    return Query("define", (Variable(request.name),), (), (), (), name=request.name)


def _translate_population(request: QuestionRequest, scope: Scope) -> Query:
    assert request.name is not None
    _refuse_other_options(request, "the definition of a population", "columns")
    criteria = _parse_filters(request.columns, scope)
    scope.check_new_name(request.name, criteria)
    values = tuple(Variable(test.column, "indicator", test=test) for test in criteria)
    return Query("flow", values, (), (), (), name=request.name)


def _parse_filters(texts: Sequence[str], scope: Scope) -> tuple[Comparison, ...]:
    comparisons = tuple(
        dict.fromkeys(test for text in texts for test in Parser(text, scope).parse_filter())
    )
    if len(comparisons) > MAX_CRITERIA:
        raise StudyError(
            f"A filter or population may have at most {MAX_CRITERIA} criteria. Combine some in a derived variable."
        )
    return comparisons


def _parse_variables(texts: Sequence[str], scope: Scope) -> list[Variable]:
    return [variable for text in texts for variable in Parser(text, scope).parse_variables()]


def _parse_option(text: str | None, scope: Scope) -> Variable | None:
    return None if text is None else Parser(text, scope).parse_variable()


def _translate_question(
    request: QuestionRequest,
    scope: Scope,
    columns: Sequence[StudyColumn],
    has_exact_times: bool,
) -> Query:
    kind = request.kind
    where = sorted(_parse_filters(request.where, scope), key=repr)
    population = (
        scope.used_populations[0] if scope.used_populations and _is_required(scope, where) else None
    )
    values = _parse_variables(request.columns, scope)
    by = _parse_variables(request.by, scope)
    if kind == "glm" and values:
        raise StudyError('glm takes a formula such as "death ~ age + sex" instead of columns.')
    if request.formula:
        formula = Parser(request.formula, scope).parse_formula(has_outcome=kind == "glm")
    else:
        formula = Formula()
    values += formula.values
    if kind in ("count", "crosstab"):
        by = [*values, *by]
        values = []
    if kind in ("describe", "corr") and not values:
        values = _list_default_variables(kind, scope, columns, by)
    strata = [*formula.strata, *_parse_variables(request.strata, scope)]
    if max(len(by), len(strata)) > MAX_GROUPINGS:
        raise StudyError(
            f"A question may have at most {MAX_GROUPINGS} grouping columns and {MAX_GROUPINGS} stratifying ones."
        )
    if not all(0 < probability < 1 for probability in request.probabilities):
        raise StudyError(
            "Quantiles must lie strictly between 0 and 1. Minima and maxima are never released."
        )
    if any(time < 0 for time in request.times):
        raise StudyError("A survival time cannot be negative.")
    family = request.family or (
        "binomial" if request.effect else "gaussian" if kind == "glm" else None
    )
    if request.effect and family != "binomial":
        raise StudyError("Odds ratios, risk ratios and risk differences need the binomial family.")
    _resolve_event(values, request, family, scope)
    competing = _parse_competing(request, values, scope)
    weights = _parse_option(request.weights, scope)
    effect = None if request.effect == "odds_ratio" else request.effect
    default_scale = "km" if has_exact_times else "identity"
    cluster = None if request.cluster is None else Parser(request.cluster, scope).parse_identifier()
    query = Query(
        kind,
        tuple(values),
        tuple(by),
        tuple(where),
        tuple(formula.terms),
        family=family,
        probabilities=tuple(sorted(set(request.probabilities))) or None,
        bins=request.bins,
        has_common_baseline=request.baseline == "common" or None,
        population=population,
        has_no_intercept=not formula.has_intercept or None,
        weights=weights,
        cov_type=_choose_cov_type(request, weights, effect, scope),
        effect=effect,
        tests=tuple(_parse_test(text, formula.terms, scope) for text in request.tests) or None,
        pooling=request.pooling,
        entry=_parse_option(request.entry, scope),
        strata=tuple(dict.fromkeys(strata)) or None,
        times=tuple(sorted({float(time) for time in request.times})) or None,
        ph_test=default_scale if request.ph_test == "auto" else request.ph_test,
        competing=competing,
    )
    if cluster is not None:
        query = _add_identifier(query, "cluster", cluster, scope, columns)
    if formula.random_intercept is not None:
        query = _add_identifier(query, "random_intercept", formula.random_intercept, scope, columns)
    if request.recognizes_reference:
        query = _choose_references(query, scope)
    return query


def _add_identifier(
    query: Query,
    field: str,
    identifier: Identifier,
    scope: Scope,
    columns: Sequence[StudyColumn],
) -> Query:
    """Return the query with the identifier of its clusters or random intercept, and with the
    decision whether its values span devices.
    """
    name, is_local, parent = identifier
    device = None if any(column.name == SITE for column in columns) else SITE
    if name == device and parent is not None:
        name, parent = parent, name
    if parent == device:
        parent = None
    column = scope.columns[name]
    if is_local is False and column.levels is None:
        raise StudyError(
            f"{name} has too many or too rare values to be matched across devices. Without C(), each device has its own."
        )
    if is_local is None and name != device:
        is_needed = column.levels is None and field == "random_intercept"
        is_local = is_needed or _is_numbered_locally(column)
    changes: dict[str, Any] = {
        field: name,
        "has_local_identifiers": is_local or None,
        "nested_in": parent,
    }
    return replace(query, **changes)


def _is_numbered_locally(column: StudyColumn) -> bool:
    """Return True if each device probably assigns its own values, as with patient numbers, and
    False for regions or years.
    """
    if column.levels is None or IDENTIFIER_NAME.fullmatch(column.name):
        return True
    if column.is_date or SHARED_GROUP_NAME.search(column.name):
        return False
    has_many = len(column.levels) > MAX_CODED_CATEGORIES or bool(column.has_other)
    return has_many and all(SERIAL_NUMBER.fullmatch(level) for level in column.levels)


def _choose_references(query: Query, scope: Scope) -> Query:
    """Return the query with the reference categories that the labels suggest, for its terms and for
    the groups of a balance table.
    """

    def choose(variable: Variable) -> Variable:
        column = scope.columns[variable.column]
        if (
            column.is_numeric
            or variable.transform not in (None, "category")
            or variable.reference is not None
        ):
            return variable
        reference = recognize_reference(column)
        if reference in (None, *(column.levels or ())[:1]):
            return variable
        return replace(variable, reference=reference)

    terms = tuple(Term(tuple(map(choose, term.variables))) for term in query.terms)
    by = tuple(map(choose, query.by)) if query.kind == "balance" else query.by
    return replace(query, terms=terms, by=by)


def _is_required(scope: Scope, where: Sequence[Comparison]) -> bool:
    """Return True if the filter requires the first population that it names, unlike "not
    adults".
    """
    return set(scope.populations[scope.used_populations[0]]) <= set(where)


def _list_default_variables(
    kind: str, scope: Scope, columns: Sequence[StudyColumn], by: Sequence[Variable]
) -> list[Variable]:
    variables = []
    for column in columns:
        if column.is_date:
            variables.append(Parser(f"year(`{column.name}`)", scope).parse_variable())
        elif column.is_numeric or (column.levels and kind == "describe"):
            variables.append(Variable(column.name))
    return [variable for variable in variables if variable not in by]


def _resolve_event(
    values: list[Variable], request: QuestionRequest, family: str | None, scope: Scope
) -> None:
    """Replace the outcome of a survival analysis or binomial model in `values` by a variable whose
    value 1 is the event.
    """
    event = find_event(request.kind, family, is_propensity=request.name is not None)
    if event is None or event[0] >= len(values):
        if request.event is not None:
            raise StudyError("Only km, cox and a binomial glm have an event.")
        return
    index, role = event
    column = scope.columns[values[index].column]
    if request.event is None and is_open_choice(values[index], column, role):
        first, second = column.levels or ()
        subject = "treatment" if role == "treatment" else "event"
        question = (
            f"Which is the {subject}: {column.name} = {first} or {second}? The labels do not say."
        )
        plain = f"{question} Name the value that counts as the event."
        condition = f"{column.name} == {first if column.is_numeric else repr(first)}"
        advice = f"Name it with --event, or write a condition such as ({condition})."
        raise StudyError(UserMessage(f"{question} {advice}", plain, options={"event": ""}))
    values[index] = choose_level(values[index], column, role, request.event)


def _parse_competing(
    request: QuestionRequest, values: Sequence[Variable], scope: Scope
) -> Comparison | None:
    """Return the comparison that selects the competing events among the values of the event's
    column.
    """
    if not request.competing:
        return None
    if request.kind != "km" or len(values) != 2:
        raise StudyError(
            "Competing events apply only to km, with a time column and an event column."
        )
    column = scope.columns[values[1].column]
    if not column.is_numeric:
        return Comparison(column.name, "in", (), tuple(sorted(set(request.competing))))
    try:
        numbers = {float(text) for text in request.competing}
    except ValueError:
        raise StudyError(
            f"{column.name} holds numbers, so its competing events cannot be {', '.join(request.competing)}."
        ) from None
    return Comparison(column.name, "in", tuple(sorted(numbers)), ())


def _choose_cov_type(
    request: QuestionRequest, weights: Variable | None, effect: str | None, scope: Scope
) -> str | None:
    """Return the kind of robust errors, or None for model-based ones. Errors are robust by default
    where model-based ones are wrong.
    """
    if request.cov_type is not None and request.kind not in ("glm", "cox"):
        raise StudyError("The option cov_type applies only to glm and cox.")
    if request.cov_type is not None:
        return None if request.cov_type == "nonrobust" else request.cov_type
    if request.cluster is not None:
        return "cluster"
    sources = select_definitions(
        list(scope.definitions.values()), [weights.column] if weights else []
    )
    is_propensity_weighted = request.kind == "glm" and any(
        definition.model for definition in sources
    )
    if effect or is_propensity_weighted or (weights and request.kind == "cox"):
        return "HC0"
    return None


def _parse_test(text: str, terms: Sequence[Term], scope: Scope) -> JointTest:
    positions = {frozenset(term.variables): index for index, term in enumerate(terms)}
    tested = Parser(text, scope).parse_formula(has_outcome=False).terms
    if not tested or any(frozenset(term.variables) not in positions for term in tested):
        raise StudyError(
            f"{text!r} is not among the terms of the model, which are: {', '.join(map(format_term, terms)) or 'none'}."
        )
    return JointTest(tuple(sorted(positions[frozenset(term.variables)] for term in tested)))
