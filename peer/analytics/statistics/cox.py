"""Proportional hazards regression.

The Cox model is stratified by device, so only its score and information are summed. An unstratified
model would need sums over each risk set, whose differences isolate single rows. A common baseline
is therefore fitted as a piecewise exponential model.
"""

from __future__ import annotations

from itertools import compress
from typing import Final

import numpy as np

from protocol.studies.queries import Query

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats, Frame, Mask, count_cells
from ...expressions.query_text import format_term, format_variable
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.suppression import Suppressor, sum_counts
from ..queries.query_results import Answer, Section, build_section
from .cox_likelihood import Stratum
from .design_matrix import Design, build_model_design, find_model_rows
from .event_counts import add_event_counts
from .glm_likelihood import MAX_LOG_RATE
from .joint_tests import add_joint_tests
from .life_tables import FollowUp, compute_exposure, find_intervals, tabulate_exact_times
from .newton import Derivatives, Fit, maximize_likelihood, sum_derivatives
from .order_statistics import sum_reals
from .robust_covariance import describe_errors, estimate_sandwich, list_cluster_notes
from .survival import list_entry_notes, read_follow_up
from .tail_probabilities import compute_chi2_p, compute_wald_statistic, tabulate_coefficients

BASELINE_INTERVALS: Final = 64

TIME_SCALES: Final = {"km": "Kaplan-Meier transformed time", "identity": "time", "log": "log time"}


class PartialLikelihood:
    """The Cox partial likelihood of this device's rows, as the sum over its strata."""

    def __init__(self, design: Design, query: Query, rows: FollowUp, columns: Mask) -> None:
        Z = design.Z[:, columns]
        cells, _ = design.frame.group(query.strata or ())
        self.names = list(compress(design.names, columns))
        self._members = [cells == cell for cell in np.unique(cells[rows.event])]
        self.strata = [
            Stratum(Z[members], rows.select(members), design.weights[members])
            for members in self._members
        ]
        self._n_rows = len(Z)

    def differentiate(self, beta: Floats, multipliers: list[Floats] | None = None) -> Derivatives:
        """Return the value, score and information. `multipliers` holds those of
        `Stratum.differentiate` for each stratum.
        """
        value = 0.0
        score = np.zeros(len(beta))
        information = np.zeros((len(beta), len(beta)))
        for index, stratum in enumerate(self.strata):
            part = stratum.differentiate(beta, 1.0 if multipliers is None else multipliers[index])
            value += part[0]
            score += part[1]
            information += part[2]
        return value, score, information

    def compute_row_scores(self, beta: Floats) -> Floats:
        scores = np.zeros((self._n_rows, len(beta)))
        for members, stratum in zip(self._members, self.strata, strict=True):
            scores[members] = stratum.compute_row_scores(beta)
        return scores

    def fit(self) -> Algorithm[Fit]:
        return maximize_likelihood(self.differentiate, np.zeros(len(self.names)), self.names)


def fit_cox(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    """Fit a proportional hazards model over all devices, and return its table of coefficients and
    hazard ratios.
    """
    rows, event = yield from read_follow_up(
        frame.select(find_model_rows(frame, query)), query, suppressor
    )
    design = yield from build_model_design(frame, query, query.values[1:], suppressor)
    (events,) = yield from sum_counts([rows.event.sum()])
    if query.has_common_baseline:
        fit = yield from _fit_piecewise_exponential(design, rows, suppressor)
        method = "Piecewise exponential model with a common baseline, approximating unstratified Cox regression"
        answer = _tabulate_hazard_ratios(method, design, fit.beta, fit.covariance, events)
        yield from add_joint_tests(answer, query, design, None)
    else:
        answer = yield from _fit_stratified(design, query, rows, events, suppressor)
    yield from add_event_counts(answer, design.frame, query, rows.event.astype(float), suppressor)
    answer.name_event(event)
    answer.references = design.references
    answer.notes += design.notes + list_entry_notes(query)
    return answer


def _tabulate_hazard_ratios(
    method: str, design: Design, beta: Floats, covariance: Floats, events: int
) -> Answer:
    size = len(design.names)
    covariance = covariance[-size:, -size:] / np.outer(design.sd, design.sd)
    return tabulate_coefficients(
        method,
        design.names,
        beta[-size:] / design.sd,
        covariance,
        "hazard_ratio",
        n=design.n,
        events=events,
    )


def _fit_stratified(
    design: Design, query: Query, rows: FollowUp, events: int, suppressor: Suppressor
) -> Algorithm[Answer]:
    likelihood = PartialLikelihood(design, query, rows, np.ones(len(design.names), bool))
    try:
        fit = yield from likelihood.fit()
    except StudyError as error:
        raise StudyError(
            f"{error} If it varies only between devices, set the baseline to common instead."
        ) from None
    covariance = fit.covariance
    clusters = None
    if query.cov_type is not None:
        scores = likelihood.compute_row_scores(fit.beta)
        covariance, clusters = yield from estimate_sandwich(
            design.frame, query, fit.covariance, scores, suppressor
        )
    strata = " and ".join(["device", *map(format_variable, query.strata or ())])
    weighting = f", weighted by {format_variable(query.weights)}" if query.weights else ""
    method = f"Cox regression stratified by {strata}{weighting}, with Efron's method for ties{describe_errors(query)}"
    answer = _tabulate_hazard_ratios(method, design, fit.beta, covariance, events)
    if clusters is not None:
        answer.statistics["clusters"] = clusters
    answer.notes += list_cluster_notes(design.frame, query, clusters, suppressor.min_cell)

    def compare(kept: Mask) -> Algorithm[float]:
        reduced = yield from PartialLikelihood(design, query, rows, kept).fit()
        return 2 * (fit.log_likelihood - reduced.log_likelihood)

    yield from add_joint_tests(answer, query, design, None if query.cov_type else compare)
    if query.ph_test is not None:
        scaled_times = yield from _transform_event_times(
            likelihood, rows, query.ph_test, events, suppressor
        )
        answer.sections.append(
            (yield from _test_proportional_hazards(likelihood, fit, scaled_times, design, query))
        )
    return answer


def _transform_event_times(
    likelihood: PartialLikelihood,
    rows: FollowUp,
    transform: str,
    events: int,
    suppressor: Suppressor,
) -> Algorithm[list[Floats]]:
    """Return the event times of each local stratum on the scale of a proportional hazards test,
    centred over all devices.
    """
    times = [stratum.event_times for stratum in likelihood.strata]
    if transform == "km":
        (table,), _ = yield from tabulate_exact_times(rows, [rows], suppressor)
        survival_before = np.append(1.0, np.cumprod(1 - table.events / table.at_risk))
        times = [1 - survival_before[np.searchsorted(table.times, own)] for own in times]
    elif transform == "log":
        if (yield from suppressor.test_any([(rows.time[rows.event] == 0).any()])).any():
            raise StudyError(
                "Some events happen at time 0, which has no logarithm. Test on the identity scale."
            )
        times = [np.log(own) for own in times]
    (total,) = yield from sum_reals([sum(own.sum() for own in times)])
    return [own - total / events for own in times]


def _test_proportional_hazards(
    likelihood: PartialLikelihood, fit: Fit, times: list[Floats], design: Design, query: Query
) -> Algorithm[Section]:
    """Test each term, and all together, for an interaction with time by the score test of R's
    `cox.zph`.
    """
    _, score, cross = yield from sum_derivatives(likelihood.differentiate(fit.beta, times))
    _, _, information = yield from sum_derivatives(
        likelihood.differentiate(fit.beta, [own**2 for own in times])
    )
    variance = information - cross @ fit.covariance @ cross
    tested = [
        (format_term(term), np.equal(design.terms, index)) for index, term in enumerate(query.terms)
    ]
    rows = []
    for name, columns in [*tested, ("all terms", np.ones(len(score), bool))]:
        chi2 = compute_wald_statistic(score[columns], variance[np.ix_(columns, columns)])
        df = int(columns.sum())
        rows.append([name, chi2, df, compute_chi2_p(chi2, df)])
    title = f"Test of proportional hazards against {TIME_SCALES[query.ph_test or 'identity']}"
    return build_section(title, ["term"], ["chi2", "df", "p"], rows)


def _fit_piecewise_exponential(
    design: Design, rows: FollowUp, suppressor: Suppressor
) -> Algorithm[Fit]:
    """Fit a piecewise exponential survival model whose baseline hazard is common to all devices.

    The parameters are one log hazard per time interval, relative to its crude event rate, followed
    by the regression coefficients.
    """
    (ends,) = yield from find_intervals([rows], BASELINE_INTERVALS, suppressor)
    Z, size, exposure = design.Z, len(ends) + 1, compute_exposure(rows, ends)
    events = count_cells(np.searchsorted(ends, rows.time[rows.event]), size)
    pooled_events, pooled_exposure = yield from sum_reals([events, exposure.sum(axis=0)])
    exposure *= pooled_events / np.maximum(pooled_exposure, 1e-30)

    def differentiate(beta: Floats) -> Derivatives:
        eta = Z @ beta[size:]
        hazard = np.exp(np.minimum(eta, MAX_LOG_RATE / 2))
        baseline = np.exp(np.minimum(beta[:size], MAX_LOG_RATE / 2))
        by_row, by_interval = hazard * (exposure @ baseline), baseline * (hazard @ exposure)
        cross = Z.T * hazard @ exposure * baseline
        value = float(eta[rows.event].sum() + events @ beta[:size] - by_row.sum())
        information = np.block([[np.diag(by_interval), cross.T], [cross, Z.T * by_row @ Z]])
        return value, np.append(events - by_interval, Z.T @ (rows.event - by_row)), information

    names = [*["Intercept"] * size, *design.names]
    return (yield from maximize_likelihood(differentiate, np.zeros(len(names)), names))
