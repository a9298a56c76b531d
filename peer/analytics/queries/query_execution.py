"""The entry points that answer a federated statistical query through a sequence of secure sums over
the devices' rows.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import zip_longest
from typing import Final

from protocol.studies.queries import Query
from protocol.studies.study_definition import Question, StudyCard

from ...expressions.errors import StudyError
from ...expressions.local_table import Frame, Ints
from ...expressions.query_text import format_variable
from ...learning.secagg.multi_step_algorithm import Algorithm
from ...privacy.accounting import epsilon_to_rho
from ...privacy.mechanism import GaussianMechanism
from ..disclosure import dp_queries
from ..disclosure.differencing_guard import (
    MODEL_KINDS,
    Selection,
    check_filter,
    withhold_exposed,
)
from ..disclosure.dp_queries import Allowance
from ..disclosure.dp_regression import fit_logistic
from ..disclosure.suppression import SMALL, Suppressor, sum_counts
from ..statistics import descriptive
from ..statistics.cox import fit_cox
from ..statistics.propensity import fit_scores, tabulate_balance
from ..statistics.regression import correlate, fit_glm
from ..statistics.site_regression import fit_by_group
from ..statistics.survival import estimate_survival
from .category_discovery import discover_levels, tabulate_schema
from .level_notes import add_level_notes
from .missing_value_check import describe_lost_rows, find_lost_sites
from .populations import tabulate_definition, tabulate_flow, tabulate_noisy_flow
from .query_results import HIDDEN, INCOMPLETE, Answer
from .query_validation import (
    add_query_columns,
    build_frame,
    build_study_frame,
    check_question,
    decode_compared,
)
from .row_accounting import account_for_rows
from .scale_check import check_scales, list_measurements
from .unit_check import UnitReview, check_units

EXACT: Final[Mapping[str, Callable[[Frame, Query, Suppressor], Algorithm[Answer]]]] = {
    "count": descriptive.count_rows,
    "crosstab": descriptive.count_rows,
    "mean": descriptive.estimate_means,
    "quantiles": descriptive.estimate_quantiles,
    "histogram": descriptive.build_histogram,
    "describe": descriptive.describe_variables,
    "ttest": descriptive.compare_means,
    "corr": correlate,
    "glm": fit_glm,
    "cox": fit_cox,
    "balance": tabulate_balance,
}

PRIVATE: Final[Mapping[str, Callable[[Frame, Query, Allowance], Algorithm[Answer]]]] = {
    "discover": dp_queries.discover_ranges,
    "count": dp_queries.count_rows,
    "crosstab": dp_queries.count_rows,
    "mean": dp_queries.estimate_means,
    "quantiles": dp_queries.estimate_quantiles,
    "histogram": dp_queries.build_histogram,
    "describe": dp_queries.describe_variables,
    "corr": dp_queries.correlate,
    "km": dp_queries.estimate_survival,
    "glm": fit_logistic,
    "flow": tabulate_noisy_flow,
}

SMALL_GROUP_NOTE: Final = 'Hidden values would reveal a small group. Merge groups with cut() or a comparison: --by "column in (a, b)".'

MAX_NAMED_ROWS: Final = 8
"""The number of suppressed rows that the note under a plot names."""


def answer_question(
    card: StudyCard,
    question: Question,
    rows: Frame,
    devices: int,
    suppressor: Suppressor,
    peer: bytes = b"",
    review: UnitReview | None = None,
) -> Algorithm[Answer]:
    """Run one device's side of the secure aggregation rounds that answer a statistical query, and
    return the result table.

    `devices` is the number of contributing devices, and `peer` the id of this one. If the query
    cannot be answered, all of them raise StudyError in the same round. `review` then holds the
    columns whose unit this device's owner must check.
    """
    check_question(card, question)
    if card.epsilon is not None:
        answer = yield from answer_privately(
            card, question, build_frame(card, question, rows), devices
        )
    elif question.query.kind == "define":
        answer = tabulate_definition(build_frame(card, question), question.query)
    else:
        frame = build_study_frame(card, question, rows, peer)
        if card.checks_units:
            names = list_measurements(card, question, frame)
            yield from check_units(frame, names, suppressor, review or UnitReview())
        if question.query.kind == "discover":
            answer = yield from _discover(frame, suppressor)
        else:
            answer = yield from _answer_exactly(card, question, frame, devices, suppressor, peer)
    answer.kind = question.query.kind
    answer.devices = devices
    add_level_notes(answer, build_frame(card, question), question.query)
    if answer.plot is not None:
        answer.plot.notes = [*answer.withheld, *_list_unplotted(answer)]
    return answer


def _list_unplotted(answer: Answer) -> list[str]:
    """Return the note that names the suppressed rows of a table, which its plot lacks. Curves and
    balance tables have their own.
    """
    labels = [
        row[: answer.keys]
        for row in answer.table
        if any(isinstance(cell, str) for cell in row[answer.keys :])
    ]
    if not labels or answer.kind in ("km", "balance"):
        return []
    names = [", ".join(map(str, label)) for label in labels[:MAX_NAMED_ROWS]]
    if len(labels) > MAX_NAMED_ROWS:
        names.append(f"and {len(labels) - MAX_NAMED_ROWS} more")
    return [f"Not shown, to protect a few rows: {'; '.join(names)}."]


def answer_privately(
    card: StudyCard, question: Question, frame: Frame, devices: int
) -> Algorithm[Answer]:
    """Answer a statistical query over all devices with the Gaussian mechanism, within the privacy
    budget allotted to that query.
    """
    assert card.epsilon is not None
    query = question.query
    if query.kind == "define":
        return tabulate_definition(frame, query)
    if query.kind == "discover" and not question.share:
        return tabulate_schema(list(frame.schema.values()), "Declared categories and ranges")
    try:
        mechanism = GaussianMechanism(
            (question.share or 0.0) * epsilon_to_rho(card.epsilon), devices, card.colluders
        )
    except ValueError as error:
        raise StudyError(str(error)) from None
    answer = yield from PRIVATE[query.kind](frame.filter(query.where), query, Allowance(mechanism))
    numeric = [
        v for v in query.variables if v not in query.by and not descriptive.is_tabulated(frame, v)
    ]
    if query.kind != "km" and (
        clipped := dict.fromkeys(frame.schema[variable.column] for variable in numeric)
    ):
        answer.notes.append(
            f"Values are clipped: {', '.join(f'{c.name} to [{c.low:g}, {c.high:g}]' for c in clipped)}."
        )
    if card.person:
        answer.notes.append(f"The rows of each {card.person} together have a weight of 1.")
    return answer


def _discover(frame: Frame, suppressor: Suppressor) -> Algorithm[Answer]:
    """Count the rows, and find the frequent levels.

    A discovery has no filter, so it runs none of a question's guards. Its test of the row count has
    a second entry, which is always zero (SPEC 13.6.1).
    """
    passes = yield from suppressor.test_threshold([len(frame), 0], allow_zero=[False, True])
    if not passes[0]:
        raise StudyError(f"Fewer than {suppressor.min_cell} rows match. Use a wider filter.")
    [rows] = yield from sum_counts(passes[:1] * len(frame))
    answer = yield from discover_levels(frame, suppressor)
    answer.rows = int(rows)
    return answer


def _answer_exactly(
    card: StudyCard,
    question: Question,
    study_frame: Frame,
    devices: int,
    suppressor: Suppressor,
    peer: bytes,
) -> Algorithm[Answer]:
    query = question.query
    frame = yield from fit_scores(study_frame, query.definitions or (), suppressor)
    current = Selection.of(query, frame)
    compared = zip_longest(decode_compared(question), question.releases or ())
    earlier = [
        Selection.of(other, add_query_columns(study_frame, other), release)
        for other, release in compared
    ]
    yield from check_filter(current, earlier, suppressor)
    if query.kind == "flow":
        return (yield from tabulate_flow(frame, query, suppressor))
    frame = yield from withhold_exposed(current, earlier, suppressor)
    rows, *missing = yield from _count_rows(query, frame, suppressor)
    unfiltered = frame
    frame = frame.filter(query.where)
    if query.kind == "km":
        answer = yield from estimate_survival(
            frame, query, suppressor, has_exact_times=card.has_exact_times
        )
    elif query.kind in ("glm", "cox") and query.by:
        answer = yield from fit_by_group(EXACT[query.kind], frame, query, suppressor)
    else:
        answer = yield from EXACT[query.kind](frame, query, suppressor)
    for reason in frame.withholding_reasons:
        answer.withhold(reason)
    if (
        not frame.withheld
        and not query.times
        and any(HIDDEN in row[answer.keys :] for row in answer.table)
    ):
        answer.notes.append(SMALL_GROUP_NOTE)
    answer.rows = int(rows)
    answer.missing = {
        format_variable(v): suppressor.format_count(n)
        for v, n in zip(query.variables, missing, strict=True)
        if n
    }
    answer.devices = devices
    yield from account_for_rows(answer, unfiltered, query, suppressor, is_per_site=card.is_per_site)
    answer.warnings += yield from check_scales(card, question, study_frame, peer)
    if query.kind in MODEL_KINDS:
        answer.warnings += describe_lost_rows(answer)
        if INCOMPLETE in answer.left_out:
            answer.warnings += yield from find_lost_sites(frame, question, peer, suppressor)
    return answer


def _count_rows(query: Query, frame: Frame, suppressor: Suppressor) -> Algorithm[Ints]:
    """Count the rows that match the filter, and then those among them that lack each variable."""
    frame = frame.filter(query.where)
    counts = [len(frame), *(int(frame.is_missing(variable).sum()) for variable in query.variables)]
    passes = yield from suppressor.test_threshold(
        counts, allow_zero=[index > 0 for index in range(len(counts))]
    )
    if not passes[0]:
        raise StudyError(f"Fewer than {suppressor.min_cell} rows match. Use a wider filter.")
    totals = yield from sum_counts(passes * counts)
    totals[~passes] = SMALL
    return totals
