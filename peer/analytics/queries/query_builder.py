"""Construction of study definitions and statistical queries from an analyst's requests, and
estimation of a query's noise.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np

from protocol.studies.queries import DATE_UNIT, MAX_LEVELS, Query, StudyColumn
from protocol.studies.study_definition import (
    LATEST_REVISION,
    MAX_DEVICES,
    MAX_EARLIER_FILTERS,
    MAX_SITES,
    EarlierAnswer,
    Question,
    Site,
    StudyCard,
)

from ...expressions.date_functions import find_derivations
from ...expressions.derived_variables import select_definitions
from ...expressions.errors import StudyError
from ...expressions.local_table import Frame
from ...expressions.query_scope import SITE, Scope
from ...expressions.query_text import format_constant, format_variable
from ...expressions.text_scanner import describe_unknown_column
from ...learning.measurement_units import (
    canonicalize_unit,
    needs_unit_conversion,
    split_unit_suffix,
)
from ...privacy.mechanism import GaussianMechanism
from ..disclosure.differencing_guard import COUNT_KINDS, list_sources
from ..disclosure.dp_queries import MOMENT_NORM, get_bounds
from ..statistics.descriptive import is_tabulated
from ..third_codes import find_third_codes, resolve_third_code
from .query_execution import answer_privately
from .query_results import Answer, build_answer
from .query_translation import translate_request
from .query_validation import (
    add_query_columns,
    build_frame,
    check_compared,
    check_question,
    convert_wire_errors,
    describe_sites,
)
from .request_schemas import QuestionRequest, StudyOptions
from .row_accounting import list_hidden_groups

__all__ = [
    "Asked",
    "build_card",
    "build_discovery",
    "build_question",
    "convert_wire_errors",
    "predict_error",
]

QUESTION_SHARE: Final = 1 / 50
MODEL_SHARE: Final = 1 / 5
"""The default fractions of a study's privacy budget for one summarized column and for a
regression.
"""

MAX_FILTER_BYTES: Final = 32 * 1024
"""Room for earlier filters in a question, about half of a signed envelope."""

EXAMPLE_SIZES: Final = (100, 1000, 10_000)


def build_card(
    options: StudyOptions,
    columns: Sequence[StudyColumn],
    network: bytes,
    analyst: bytes,
    nonce: bytes,
) -> StudyCard:
    """Build a study's public definition from the analyst's options and the column types. It never
    includes values read from a file.
    """
    names = [column.name for column in columns]
    if unknown := [
        name for name in (*options.categories, *options.ranges, *options.units) if name not in names
    ]:
        raise StudyError(describe_unknown_column(unknown[0], names))
    if options.ranges and options.epsilon is None:
        raise StudyError("Ranges apply only with an epsilon. An exact study does not clip values.")
    updates = None if options.updates == "batched" else options.updates
    if updates is not None and options.epsilon is not None:
        raise StudyError(
            f"The {updates} policy does not apply with an epsilon, whose noise already lets sites join, leave and sit out."
        )
    if options.max_sites is not None and not MAX_DEVICES < options.max_sites <= MAX_SITES:
        raise StudyError(
            f"--max-sites must be from {MAX_DEVICES + 1} to {MAX_SITES}. Without it, a study takes up to {MAX_DEVICES} sites."
        )
    with convert_wire_errors("study"):
        declared = tuple(_declare_column(column, options) for column in columns)
        has_measurements = any(column.is_numeric and not column.is_date for column in declared)
        plan = options.plan.encode(errors="replace") if options.plan else None
        terms = (
            options.min_cell,
            options.questions,
            options.colluders,
            options.exact_times,
            options.epsilon,
            options.unit,
        )
        return StudyCard(
            network,
            analyst,
            nonce,
            options.name,
            options.about,
            declared,
            *terms,
            updates,
            options.max_sites,
            plan,
            checks_units=(options.epsilon is None and has_measurements) or None,
        )


def _declare_unit(column: StudyColumn, text: str) -> StudyColumn:
    unit = canonicalize_unit(text)
    if not column.is_numeric or column.is_date:
        raise StudyError(f"{column.name} holds no measurements, so it has no unit.")
    if unit in ("", DATE_UNIT):
        raise StudyError(f"{text!r} is not a unit for {column.name}. Write one such as g/L.")
    # A file that has the study's name for a column is taken to be in the study's unit.
    _, named_unit = split_unit_suffix(column.name)
    if needs_unit_conversion(named_unit, unit):
        raise StudyError(
            f"The name {column.name} states another unit than {unit}. Rename the column, or convert it in a definition."
        )
    return replace(column, unit=unit)


def _declare_column(column: StudyColumn, options: StudyOptions) -> StudyColumn:
    if column.name in options.units:
        column = _declare_unit(column, options.units[column.name])
    levels, bounds = options.categories.get(column.name), options.ranges.get(column.name)
    if levels and column.is_numeric:
        try:
            numbers = sorted(set(map(float, levels)))
            levels = list(map(format_constant, numbers))
            bounds = bounds or ((numbers[0], numbers[-1]) if options.epsilon else None)
        except ValueError:
            column = replace(column, is_numeric=False)
    if options.epsilon and column.is_date and not levels:
        if bounds is None or not 0 <= bounds[1] - bounds[0] < MAX_LEVELS:
            raise StudyError(
                f"Differential privacy needs the years of a date column. Declare them with --range {column.name}=2015:2024."
            )
        levels = list(map(str, range(int(bounds[0]), int(bounds[1]) + 1)))
    if levels and bounds and bounds[0] == bounds[1]:
        # A single declared value still needs a range of positive width.
        bounds = bounds[0], bounds[0] + 1
    if options.epsilon and not column.is_numeric and not levels:
        raise StudyError(
            f"Differential privacy needs public categories. Declare them with --category {column.name}=A,B or omit the column."
        )
    low, high = bounds or (None, None)
    return replace(column, levels=tuple(dict.fromkeys(levels or ())) or None, low=low, high=high)


def build_discovery(
    study: bytes, card: StudyCard, schema: Sequence[StudyColumn], *, is_partial: bool = False
) -> Question:
    """Build the federated query that asks the devices for each column's categories and numeric
    range.

    Under differential privacy, ranges that `schema` already has are reused, which saves privacy
    budget.
    """
    query = Query("discover", (), (), (), ())
    if card.epsilon is None:
        return Question(study, 0, query, (), (), is_partial)
    unknown = sum(column.is_numeric and column.low is None for column in schema)
    return Question(
        study, 0, query, tuple(schema), (), is_partial, min(unknown * QUESTION_SHARE, MODEL_SHARE)
    )


class Asked(NamedTuple):
    """An earlier question that was not refused, with its number in the log and its answer, if that
    is known.
    """

    number: int
    query: Query
    read_answer: Callable[[], Answer | None]


def build_question(
    study: bytes,
    card: StudyCard,
    schema: Sequence[StudyColumn],
    request: QuestionRequest,
    asked: Sequence[Asked],
    sites: Sequence[Site] = (),
    binary: Collection[str] = (),
) -> Question:
    """Parse and validate an analyst's request, and return the question to send to the devices, with
    sequence number 0.

    Parameters
    ----------
    schema : sequence of StudyColumn
        The columns with their discovered categories.
    asked : sequence of Asked
        The earlier questions. They hold the definitions, and the devices compare the new one with
        them.
    sites : sequence of Site
        The cohort.
    binary : collection of str
        The columns that have two values in the analyst's file.
    """
    has_site = bool(card.is_per_site and sites) and all(column.name != SITE for column in schema)
    answered = [earlier.query for earlier in asked]
    with convert_wire_errors("question"):
        columns = [*schema, describe_sites(sites)] if has_site else list(schema)
        query = translate_request(
            request,
            Scope(columns, answered),
            schema,
            has_exact_times=card.has_exact_times,
        )
        for column in find_third_codes(schema, binary, card.columns):
            query = resolve_third_code(query, column)
        compared = {} if card.epsilon else _list_compared(query, asked, Frame.without_rows(columns))
        names = query.column_names.union(*(earlier.column_names for earlier in compared))
        derivations = find_derivations({column.name: column for column in schema}, names)
        names |= {column.name for derivation in derivations for column in derivation.operands}
        question = Question(
            study,
            0,
            query,
            tuple(column for column in schema if column.name in names),
            (),
            request.partial,
            _choose_share(card, query, request.spend),
            revision=LATEST_REVISION,
            compared=tuple(earlier.encode() for earlier in compared) or None,
            sites=tuple(sites) if card.is_per_site and sites else None,
            releases=tuple(compared.values()) or None,
        )
    check_question(card, question)
    if card.epsilon:  # Find a missing range now, before the first steps have spent anything.
        _list_step_costs(card, question, card.quorum)
    return question


def _choose_share(card: StudyCard, query: Query, requested: float | None) -> float | None:
    if requested is not None or not card.epsilon:
        return requested
    if query.kind == "define":
        return 0.0
    if query.kind == "glm":
        return MODEL_SHARE
    count = len(query.values) if query.kind in ("describe", "mean", "quantiles") else 1
    return min(count * QUESTION_SHARE, MODEL_SHARE)


def _list_compared(
    query: Query, asked: Sequence[Asked], frame: Frame
) -> dict[Query, EarlierAnswer]:
    """Return the parts of the earlier queries from which this one could differ by a few rows,
    oldest first, with what they have shown.
    """
    sources = list_sources(query, query.values)
    filters = set()
    selections: dict[Query, EarlierAnswer] = {}
    for number, earlier, read_answer in asked:
        is_same_table = (
            query.kind in COUNT_KINDS
            and earlier.kind in COUNT_KINDS
            and set(earlier.by) == set(query.by)
        )
        related = [
            variable for variable in earlier.values if sources & list_sources(earlier, [variable])
        ]
        is_related = is_same_table or bool(related)
        if (
            earlier.kind in ("discover", "define", "flow")
            or query.kind == "define"
            or (earlier.where in filters and not is_related)
        ):
            continue
        selection = _reduce_query(earlier, is_related)
        if selection is None:
            continue
        try:
            check_compared(frame, selection)
        except StudyError:  # A refresh may have changed the categories that it needs.
            continue
        filters.add(earlier.where)
        hidden = []
        answer = read_answer() if is_related else None
        if answer is not None:
            names = None if is_same_table else list(map(format_variable, related))
            hidden = list_hidden_groups(
                add_query_columns(frame, selection).filter(selection.where),
                selection,
                answer,
                names,
            )
        first = selections.get(selection, EarlierAnswer(number, tuple(hidden[:MAX_LEVELS])))
        selections[selection] = EarlierAnswer(
            first.number, tuple(label for label in first.hidden if label in hidden)
        )
    recent = list(reversed(selections))[:MAX_EARLIER_FILTERS]
    sizes = np.cumsum(
        [len(selection.encode()) + len(selections[selection].encode()) for selection in recent]
    )
    return {
        selection: selections[selection]
        for selection in recent[: np.searchsorted(sizes, MAX_FILTER_BYTES)][::-1]
    }


def _reduce_query(query: Query, is_related: bool) -> Query | None:
    """Return the part of a query that a comparison needs, or None if its rows depend on a
    propensity score.
    """
    if is_related:
        selection = Query(query.kind, (), query.by, query.where, ())
    else:
        selection = Query("mean", (), (), query.where, ())
    if _uses_score(query, selection.used_names):
        return None
    if is_related:
        terms = [
            term
            for term in query.terms
            if not _uses_score(query, [variable.column for variable in term.variables])
        ]
        selection = replace(selection, values=query.values, terms=tuple(terms))
    return replace(
        selection,
        definitions=tuple(select_definitions(query.definitions or (), selection.used_names))
        or None,
    )


def _uses_score(query: Query, names: Iterable[str]) -> bool:
    return any(
        definition.model for definition in select_definitions(query.definitions or (), names)
    )


def _list_step_costs(card: StudyCard, question: Question, devices: int) -> list[float]:
    """Return the privacy cost (zCDP rho) of each secure sum in a differentially private question,
    by running it on an empty table.
    """
    algorithm, costs = answer_privately(card, question, build_frame(card, question), devices), []
    with suppress(StopIteration):
        step = next(algorithm)
        while True:
            costs.append(step.rho or 0.0)
            step = algorithm.send(step.values)
    return costs


def predict_error(card: StudyCard, question: Question, devices: int) -> Answer:
    """Return a table of the standard deviation of the differential privacy noise that a query would
    get, without reading any data.

    Without differential privacy, the table gives only the number of cells or coefficients in the
    result.
    """
    query, size = question.query, check_question(card, question)
    if card.epsilon is None or query.kind == "define":
        row = ["coefficients" if query.terms else "cells", size]
        return build_answer(
            "Dry run: the question is valid, and its answer has no noise",
            ["quantity"],
            ["value"],
            [row],
        )
    noise = GaussianMechanism(
        min(_list_step_costs(card, question, devices)), devices, card.colluders
    ).deviation
    frame, per_row = build_frame(card, question), {"proportion": noise}
    if query.kind in ("mean", "describe"):
        for variable in query.values:
            if query.kind == "mean" or not is_tabulated(frame, variable):
                low, high = get_bounds(frame, variable)
                per_row[f"mean of {format_variable(variable)}"] = (
                    MOMENT_NORM * noise * (high - low) / 2
                )
    rows = [["count", *[noise * (MOMENT_NORM if query.kind == "mean" else 1)] * len(EXAMPLE_SIZES)]]
    if query.kind == "glm":
        rows = []
        per_row = {"log odds ratio of a balanced binary term, at best": 8 * noise * size**0.5}
    elif query.kind == "corr":
        rows, per_row = [], {"correlation of uniform variables": 3 * 4.5**0.5 * noise}
    elif query.kind in ("quantiles", "km"):  # Both accumulate the noise of about ten bins.
        per_row = {"cumulative proportion, roughly": noise * 10**0.5}
    elif query.kind == "mean":
        del per_row["proportion"]
    rows += [[name, *(error / n for n in EXAMPLE_SIZES)] for name, error in per_row.items()]
    method = f"Dry run: standard deviation of the noise with {devices} devices, by the number of rows in a group"
    return build_answer(method, ["quantity"], [f"{n:,} rows" for n in EXAMPLE_SIZES], rows)
