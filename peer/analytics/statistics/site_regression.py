"""A regression that is fitted separately in each group, usually each site, and pooled by
meta-analysis.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np

from protocol.studies.queries import Query

from ...expressions.errors import StudyError
from ...expressions.local_table import Frame
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.suppression import Suppressor, sum_counts
from ..labels import Labels
from ..queries.query_results import MAX_PANELS, Answer, Plot, Series, build_answer, build_section
from .basis_functions import add_basis_columns
from .descriptive import list_group_names
from .design_matrix import (
    INTERCEPT,
    find_present_levels,
    find_references,
    list_columns,
    require_rows,
)
from .event_counts import combine_event_counts
from .meta_analysis import pool_estimates
from .tail_probabilities import Z_95, compute_chi2_p

FIXED = "Pooled (fixed effect)"
RANDOM = "Pooled (random effects)"


class Result(NamedTuple):
    """One coefficient in one group with its percentage of the random-effects estimate, or a pooled
    coefficient.
    """

    group: str
    n: int
    value: float
    se: float
    weight: float | None = None


def fit_by_group(
    fit: Callable[[Frame, Query, Suppressor], Algorithm[Answer]],
    frame: Frame,
    query: Query,
    suppressor: Suppressor,
) -> Algorithm[Answer]:
    """Fit a model with `fit` in each group of `query.by`, and pool each coefficient.

    Each fit passes the same disclosure checks as any regression. A group that fails them is left
    out with a note.
    """
    frame = frame.drop_missing(query.variables, query.identifiers)
    yield from require_rows(frame, suppressor)
    frame, notes = yield from add_basis_columns(frame, query.terms, suppressor)
    present = yield from find_present_levels(frame, query.terms, suppressor)
    by_term = list_columns(frame, query.terms, present, has_intercept=not query.has_no_intercept)
    terms = [list(columns) for columns in by_term]
    cells, groups = frame.group(query.by)
    is_withheld = frame.get_withheld(None, len(groups))
    shown = np.flatnonzero(~is_withheld)
    single = replace(query, by=())
    outcomes = yield from _run_together(
        [fit(frame.select(cells == index), single, suppressor) for index in shown]
    )
    fits = {}
    reasons = []
    for index, outcome in zip(shown, outcomes, strict=True):
        if isinstance(outcome, StudyError):
            reasons.append(f"{groups[index][0]} is left out: {outcome}")
        else:
            fits[groups[index][0]] = outcome
    if len(fits) < 2:
        problem = "The model can be fitted in fewer than two groups."
        raise StudyError(" ".join([problem, *frame.withholding_reasons, *reasons[:4]]))
    has_interactions = any(len(term.variables) > 1 for term in query.terms)
    results = _collect_results(fits, terms, reasons, has_interactions=has_interactions)
    answer = _tabulate_results(query, next(iter(fits.values())), results)
    answer.references = find_references(
        frame, query.terms, present, has_intercept=not query.has_no_intercept
    )
    answer.notes += notes
    answer.sections += combine_event_counts(fits, list_group_names(query)[0])
    for name in ("n", "events"):
        counts = [fit.statistics.get(name) for fit in fits.values()]
        if None not in counts:
            answer.statistics[name] = sum(int(count or 0) for count in counts)
    for reason in reasons:
        answer.withhold(reason)
    answer.suppressed = len(groups) - len(fits)
    return answer


def _run_together(algorithms: Sequence[Algorithm[Answer]]) -> Algorithm[list[Answer | StudyError]]:
    """Run several algorithms in the same secure sums, so that they take no more round trips than
    the longest.
    """
    outcomes: dict[int, Answer | StudyError] = {}
    totals: dict[int, Any] = dict.fromkeys(range(len(algorithms)))
    while True:
        vectors = {}
        for index, total in totals.items():
            try:
                vectors[index] = algorithms[index].send(total).values
            except StopIteration as stop:
                outcomes[index] = stop.value
            except StudyError as error:
                outcomes[index] = error
        if not vectors:
            return [outcomes[index] for index in range(len(algorithms))]
        joined = yield from sum_counts(np.concatenate(list(vectors.values())))
        ends = np.cumsum([len(vector) for vector in vectors.values()])
        totals = dict(zip(vectors, np.split(joined, ends[:-1]), strict=True))


def _collect_results(
    fits: Mapping[str, Answer],
    terms: Sequence[Sequence[str]],
    notes: list[str],
    *,
    has_interactions: bool,
) -> dict[str, list[Result]]:
    """Return the estimates of each coefficient that mean the same in all groups, and add a note for
    each omission.

    A group that lacks a category may use another reference category. That changes the term, the
    intercept and any interaction.
    """
    results: dict[str, list[Result]] = {name: [] for names in terms for name in names}
    results[INTERCEPT] = []
    for group, answer in fits.items():
        rows: dict[Any, Any] = {row[0]: row for row in answer.table}
        comparable = [
            name for names in terms if all(name in rows for name in names) for name in names
        ]
        if len(comparable) == len(results) - 1:
            comparable.append(INTERCEPT)
        elif has_interactions:
            notes.append(f"{group} is left out, because it lacks a category of the model.")
            continue
        else:
            notes.append(
                f"{group} lacks a category, so it is left out for that variable and the intercept."
            )
        for name in comparable:
            if name in rows and rows[name][2]:
                results[name].append(
                    Result(group, int(answer.statistics["n"] or 0), rows[name][1], rows[name][2])
                )
    return {name: estimates for name, estimates in results.items() if estimates}


def _tabulate_results(query: Query, example: Answer, results: dict[str, list[Result]]) -> Answer:
    if not results:
        raise StudyError(
            "No group has all categories of the model. Merge categories with recode()."
        )
    ratio = example.columns[-3] if "ratio_low" in example.columns else None
    rows = []
    heterogeneity = []
    for name, estimates in results.items():
        if len(estimates) > 1:
            values = [estimate.value for estimate in estimates]
            pooled = pool_estimates(
                values, [estimate.se**2 for estimate in estimates], query.pooling or "reml"
            )
            df = len(estimates) - 1
            n = sum(estimate.n for estimate in estimates)
            heterogeneity.append(
                [name, pooled.tau2, pooled.i2, pooled.q, df, compute_chi2_p(pooled.q, df)]
            )
            estimates[:] = [
                estimate._replace(weight=weight)
                for estimate, weight in zip(estimates, pooled.weights, strict=True)
            ]
            estimates += [Result(FIXED, n, *pooled.fixed), Result(RANDOM, n, *pooled.random)]
        for group, n, value, se, _ in estimates:
            interval = _compute_interval(value, se)
            p = math.erfc(abs(value / se) / math.sqrt(2))
            ratios = _exponentiate(interval) if ratio else []
            rows.append([name, group, n, value, se, *interval[1:], p, *ratios])

    columns = ["n", "coef", "se", "ci_low", "ci_high", "p"]
    if ratio:
        columns += [ratio, "ratio_low", "ratio_high"]
    estimator = "DerSimonian-Laird" if query.pooling == "dl" else "REML"
    method = f"{example.method}, by {list_group_names(query)[0]}; inverse-variance pooling with fixed and random ({estimator}) effects"
    answer = build_answer(method, ["term", *list_group_names(query)], columns, rows)
    answer.sections.append(
        build_section("Heterogeneity", ["term"], ["tau2", "i2", "q", "df", "p"], heterogeneity)
    )
    if example.event:
        answer.name_event(example.event)
    if homogeneous := [Labels().name_term(str(row[0]), {}) for row in heterogeneity if row[1] == 0]:
        answer.notes.append(
            f"The variance between groups is estimated at zero for {', '.join(homogeneous)}, so both pooled results agree."
        )
    plotted = [name for name in results if name != INTERCEPT] or [INTERCEPT]
    if len(plotted) > MAX_PANELS:
        answer.notes.append(f"The plot shows the first {MAX_PANELS} coefficients.")
    first, *others = (_plot_forest(name, results[name], ratio) for name in plotted[:MAX_PANELS])
    first.panels = others
    answer.plot = first
    return answer


def _compute_interval(value: float, se: float) -> list[float]:
    return [value, value - Z_95 * se, value + Z_95 * se]


def _exponentiate(values: Sequence[float]) -> list[float]:
    return [math.exp(value) if value < 700 else math.inf for value in values]


def _plot_forest(name: str, estimates: Sequence[Result], ratio: str | None) -> Plot:
    series = []
    for estimate in estimates:
        point = _compute_interval(estimate.value, estimate.se)
        if ratio:
            point = _exponentiate(point)
        is_pooled = estimate.group in (FIXED, RANDOM)
        series.append(Series(estimate.group, [point], is_pooled, estimate.weight))
    quantity = (ratio or "coefficient").replace("_", " ")
    label = f"{quantity} of {name} with 95% confidence interval"
    return Plot("intervals", label, series, is_log=ratio is not None)
