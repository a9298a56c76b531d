"""Construction of study definitions and statistical queries from an analyst's requests, and estimation of a query's noise."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final

import numpy as np

from protocol.studies.queries import MAX_COMPARISONS, MAX_GROUPINGS, MAX_LEVELS, Query, StudyColumn, Term, Variable
from protocol.studies.study_definition import MAX_EARLIER_FILTERS, Filter, Question, StudyCard
from protocol.wire import WireError

from ..privacy.mechanism import GaussianMechanism
from .date_columns import find_derivations
from .descriptive import is_tabulated
from .dp_queries import MOMENT_NORM, get_bounds
from .query_execution import answer_privately
from .query_parser import Parser, describe_unknown_column
from .query_results import Answer, StudyError, build_answer
from .query_text import format_constant, format_variable
from .query_validation import build_frame, check_question
from .request_schemas import QuestionRequest, StudyOptions

QUESTION_SHARE: Final = 1 / 50
MODEL_SHARE: Final = 1 / 5
"""The default fractions of a study's privacy budget for one summarized column and for a regression."""

MAX_FILTER_BYTES: Final = 32 * 1024
"""Room for earlier filters in a question, about half of a signed envelope."""

EXAMPLE_SIZES: Final = (100, 1000, 10_000)


@contextmanager
def convert_wire_errors(subject: str) -> Iterator[None]:
    """Convert message validation errors (WireError) in the block into a StudyError saying that `subject`, such as "question", is
    invalid.
    """
    try:
        yield
    except WireError as error:
        raise StudyError(f"The {subject} is not valid: {error}.") from None


def build_card(options: StudyOptions, columns: Sequence[StudyColumn], network: bytes, analyst: bytes, nonce: bytes) -> StudyCard:
    """Build a study's public definition from the analyst's options and the column types. It never includes values read from a file."""
    names = [column.name for column in columns]
    if unknown := [name for name in (*options.categories, *options.ranges) if name not in names]:
        raise StudyError(describe_unknown_column(unknown[0], names))
    if options.ranges and options.epsilon is None:
        raise StudyError("Ranges apply only with --epsilon. An exact study does not clip values.")
    updates = None if options.updates == "batched" else options.updates
    if updates is not None and options.epsilon is not None:
        raise StudyError(f"--updates {updates} does not apply with --epsilon, whose noise already lets sites join, leave and sit out.")
    with convert_wire_errors("study"):
        declared = tuple(_declare_column(column, options) for column in columns)
        terms = options.min_cell, options.questions, options.colluders, options.exact_times, options.epsilon, options.unit
        return StudyCard(network, analyst, nonce, options.name, options.about, declared, *terms, updates=updates)


def _declare_column(column: StudyColumn, options: StudyOptions) -> StudyColumn:
    levels, bounds = options.categories.get(column.name), options.ranges.get(column.name)
    if levels and column.is_numeric:
        try:
            numbers = sorted(set(map(float, levels)))
            levels, bounds = list(map(format_constant, numbers)), bounds or ((numbers[0], numbers[-1]) if options.epsilon else None)
        except ValueError:
            column = replace(column, is_numeric=False)
    if options.epsilon and column.is_date and not levels:
        if bounds is None or not 0 <= bounds[1] - bounds[0] < MAX_LEVELS:
            raise StudyError(f"Differential privacy needs the years of a date column. Declare them with --range {column.name}=2015:2024.")
        levels = list(map(str, range(int(bounds[0]), int(bounds[1]) + 1)))
    if levels and bounds and bounds[0] == bounds[1]:  # A single declared value still needs a range of positive width.
        bounds = bounds[0], bounds[0] + 1
    if options.epsilon and not column.is_numeric and not levels:
        raise StudyError(
            f"Differential privacy needs public categories. Declare them with --category {column.name}=A,B or omit the column."
        )
    low, high = bounds or (None, None)
    return replace(column, levels=tuple(dict.fromkeys(levels or ())) or None, low=low, high=high)


def build_discovery(study: bytes, card: StudyCard, schema: Sequence[StudyColumn], *, is_partial: bool = False) -> Question:
    """Build the federated query that asks the devices for each column's categories and numeric range.

    Under differential privacy, ranges that `schema` already has are reused, which saves privacy budget.
    """
    query = Query("discover", (), (), (), ())
    if card.epsilon is None:
        return Question(study, 0, query, (), (), is_partial)
    unknown = sum(column.is_numeric and column.low is None for column in schema)
    return Question(study, 0, query, tuple(schema), (), is_partial, min(unknown * QUESTION_SHARE, MODEL_SHARE))


def build_question(
    study: bytes, card: StudyCard, schema: Sequence[StudyColumn], request: QuestionRequest, answered: Sequence[Query]
) -> Question:
    """Parse and validate an analyst's text request, and return the query message to send to the devices, with sequence number 0.

    `schema` describes the columns. Filters of the previously `answered` queries are attached to let devices detect differencing attacks.
    """
    with convert_wire_errors("question"):
        query = _parse_query(request, schema)
        derivations = find_derivations({column.name: column for column in schema}, query.column_names)
        used = query.column_names | {column.name for derivation in derivations for column in derivation.operands}
        share = request.spend
        if share is None and card.epsilon:
            count = len(query.values) if query.kind in ("describe", "mean", "quantiles") else 1
            share = MODEL_SHARE if query.kind == "glm" else min(count * QUESTION_SHARE, MODEL_SHARE)
        earlier = () if card.epsilon else _list_earlier_filters(query, answered)
        question = Question(study, 0, query, tuple(c for c in schema if c.name in used), earlier, request.partial, share)
    check_question(card, question)
    if card.epsilon:  # Find a missing range now, before the first steps have spent anything.
        _list_step_costs(card, question, card.quorum)
    return question


def _parse_query(request: QuestionRequest, schema: Sequence[StudyColumn]) -> Query:
    kind, terms = request.kind, list[Term]()
    values, by = ([v for text in texts for v in Parser(text, schema).parse_variables()] for texts in (request.columns, request.by))
    where = sorted({test for text in request.where for test in Parser(text, schema).parse_filter()}, key=repr)
    if kind == "glm" and values:
        raise StudyError('glm takes a formula such as "death ~ age + sex" instead of columns.')
    if request.formula:
        outcome, terms = Parser(request.formula, schema).parse_formula(has_outcome=kind == "glm")
        values += outcome
    if kind in ("count", "crosstab"):
        values, by = [], [*values, *by]
    if kind in ("describe", "corr") and not values:
        usable = [c for c in schema if c.is_numeric or (c.levels and kind == "describe")]
        values = [v for c in usable if (v := Variable(f"year({c.name})" if c.is_date else c.name)) not in by]
    if len(by) > MAX_GROUPINGS or len(where) > MAX_COMPARISONS:
        raise StudyError(f"A question may have at most {MAX_GROUPINGS} grouping columns and {MAX_COMPARISONS} comparisons in its filter.")
    if not all(0 < probability < 1 for probability in request.probabilities):
        raise StudyError("Quantiles must lie strictly between 0 and 1. Minima and maxima are never released.")
    family = request.family or ("gaussian" if kind == "glm" else None)
    options = family, tuple(sorted(set(request.probabilities))) or None, request.bins, request.baseline == "common" or None
    return Query(kind, tuple(values), tuple(by), tuple(where), tuple(terms), *options)


def _list_earlier_filters(query: Query, answered: Sequence[Query]) -> tuple[Filter, ...]:
    known = dict.fromkeys(earlier.where for earlier in reversed(answered) if earlier.where and earlier.where != query.where)
    filters = [Filter(where) for where in known if query.where][:MAX_EARLIER_FILTERS]
    sizes = np.cumsum([len(earlier.encode()) for earlier in filters])
    return tuple(filters[: np.searchsorted(sizes, MAX_FILTER_BYTES)])


def _list_step_costs(card: StudyCard, question: Question, devices: int) -> list[float]:
    """Return the privacy cost (zCDP rho) of each secure sum in a differentially private question, by running it on an empty table."""
    algorithm, costs = answer_privately(card, question, build_frame(card, question), devices), []
    with suppress(StopIteration):
        step = next(algorithm)
        while True:
            costs.append(step.rho or 0.0)
            step = algorithm.send(step.values)
    return costs


def predict_error(card: StudyCard, question: Question, devices: int) -> Answer:
    """Return a table of the standard deviation of the differential privacy noise that a query would get, without reading any data.

    Without differential privacy, the table gives only the number of cells or coefficients in the result.
    """
    query, size = question.query, check_question(card, question)
    if card.epsilon is None:
        row = ["coefficients" if query.terms else "cells", size]
        return build_answer("Dry run: the question is valid, and its answer has no noise", ["quantity"], ["value"], [row])
    noise = GaussianMechanism(min(_list_step_costs(card, question, devices)), devices, card.colluders).deviation
    frame, per_row = build_frame(card, question), {"proportion": noise}
    if query.kind in ("mean", "describe"):
        for variable in query.values:
            if query.kind == "mean" or not is_tabulated(frame, variable):
                low, high = get_bounds(frame, variable)
                per_row[f"mean of {format_variable(variable)}"] = MOMENT_NORM * noise * (high - low) / 2
    rows = [["count", *[noise * (MOMENT_NORM if query.kind == "mean" else 1)] * len(EXAMPLE_SIZES)]]
    if query.kind == "glm":
        rows, per_row = [], {"log odds ratio of a balanced binary term, at best": 8 * noise * size**0.5}
    elif query.kind == "corr":
        rows, per_row = [], {"correlation of uniform variables": 3 * 4.5**0.5 * noise}
    elif query.kind in ("quantiles", "km"):  # Both accumulate the noise of about ten bins.
        per_row = {"cumulative proportion, roughly": noise * 10**0.5}
    elif query.kind == "mean":
        del per_row["proportion"]
    rows += [[name, *(error / n for n in EXAMPLE_SIZES)] for name, error in per_row.items()]
    method = f"Dry run: standard deviation of the noise with {devices} devices, by the number of rows in a group"
    return build_answer(method, ["quantity"], [f"{n:,} rows" for n in EXAMPLE_SIZES], rows)
