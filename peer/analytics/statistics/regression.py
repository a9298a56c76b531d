"""Exact correlations and generalized linear models."""

from __future__ import annotations

import math
from dataclasses import dataclass
from itertools import combinations, compress
from typing import Any, Final

import numpy as np

from protocol.studies.queries import Query, Term

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats, Frame, Mask
from ...expressions.query_text import format_identifier, format_variable
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.suppression import Suppressor
from ..queries.query_results import Answer, Plot, Series, build_answer
from .design_matrix import INTERCEPT, Design, build_design, build_model_design
from .event_counts import add_event_counts
from .glm_likelihood import differentiate_glm, evaluate_family
from .joint_tests import add_joint_tests
from .mixed_models import find_groups, fit_generalized_mixed, fit_linear_mixed
from .newton import Fit, maximize_likelihood, multiply
from .order_statistics import compute_moments, sum_reals
from .robust_covariance import describe_errors, estimate_sandwich, list_cluster_notes
from .tail_probabilities import Z_95, compute_t_p, tabulate_coefficients

MAX_DISPERSION: Final = 1.5
"""The deviance per degree of freedom above which a Poisson model's errors are over a fifth too
small.
"""

MODELS: Final = {
    "gaussian": ("gaussian", "Linear", None),
    "binomial": ("binomial", "Logistic", "odds_ratio"),
    "poisson": ("poisson", "Poisson", "rate_ratio"),
    "risk_ratio": ("poisson", "Modified Poisson", "risk_ratio"),
    "risk_difference": ("gaussian", "Linear probability", None),
}
"""The likelihood, the name and the column of exponentiated coefficients for each family or effect
measure.
"""


def correlate(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    """Compute pairwise Pearson correlations over all devices, using the rows that have every
    variable.
    """
    terms = [Term((variable,)) for variable in query.values]
    design = yield from build_design(frame.drop_missing(query.values), terms, (), suppressor)
    n = design.n
    products = yield from sum_reals((design.Z.T @ design.Z)[np.triu_indices(len(design.names), 1)])
    rows, series = [], []
    correlations = np.clip(products / (n - 1), -1 + 1e-16, 1 - 1e-16)
    for pair, r in zip(combinations(design.names, 2), correlations, strict=True):
        interval = [math.tanh(math.atanh(r) + sign * Z_95 / math.sqrt(n - 3)) for sign in (-1, 1)]
        rows.append([*pair, r, *interval, compute_t_p(r * math.sqrt((n - 2) / (1 - r * r)), n - 2)])
        series.append(Series(", ".join(pair), [[r, *interval]]))
    answer = build_answer(
        "Pearson correlations of complete cases",
        ["x", "y"],
        ["r", "ci_low", "ci_high", "p"],
        rows,
        n=n,
    )
    answer.plot = Plot("intervals", "correlation with 95% confidence interval", series)
    return answer


@dataclass(frozen=True, slots=True)
class Model:
    """The local rows of a generalized linear model, standardized for Newton's method.

    The intercept is measured from `shift`, which `offset` includes, and a continuous outcome in
    units of `scale`.
    """

    family: str
    design: Design
    Z: Floats
    names: list[str]
    y: Floats
    offset: Floats
    shift: float
    scale: float
    event: str | None
    outcome_mean: float

    def fit(self, columns: Mask | None = None) -> Algorithm[Fit]:
        """Maximize the likelihood, optionally with only the marked columns of `Z`."""
        Z = self.Z if columns is None else self.Z[:, columns]
        names = self.names if columns is None else list(compress(self.names, columns))
        weights = self.design.weights
        start = np.zeros(len(names))
        return maximize_likelihood(
            lambda beta: differentiate_glm(self.family, Z, self.y, Z @ beta + self.offset, weights),
            start,
            names,
        )

    def restore_units(self, beta: Floats, covariance: Floats) -> tuple[Floats, Floats]:
        """Convert standardized coefficients and their covariance to the units of the data."""
        beta = self.scale * beta
        covariance = self.scale**2 * covariance
        sd = self.design.sd
        if len(beta) == len(sd):
            return beta / sd, covariance / np.outer(sd, sd)
        beta, covariance = unstandardize(beta, covariance, self.design.mean, sd)
        beta[0] += self.shift
        return beta, covariance


def prepare_model(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Model]:
    """Check the complete rows of a generalized linear model and standardize them. Raises
    StudyError.
    """
    outcome = query.values[0]
    family = MODELS[query.effect or query.family or "gaussian"][0]
    design = yield from build_model_design(frame, query, [outcome], suppressor)
    frame = design.frame
    if query.family == "binomial":
        y, event = frame.evaluate_event(outcome)
    else:
        y, event = (frame.evaluate(outcome), None)
    offset = frame.evaluate(query.values[1]) if len(query.values) > 1 else np.zeros(len(frame))
    if family == "poisson" and (yield from suppressor.test_any([(y < 0).any()])).any():
        raise StudyError(
            f"A Poisson model needs counts, but {format_variable(outcome)} has negative values."
        )
    _, mean, sd = yield from compute_moments([y, offset], np.full(2, design.n))
    if not sd[0]:
        raise StudyError(
            f"The outcome {format_variable(outcome)} is constant in the selected rows."
        )
    if query.has_no_intercept:
        Z = design.Z
        names = design.names
        shift = 0.0
    else:
        Z = np.column_stack([np.ones(len(y)), design.Z])
        names = [INTERCEPT, *design.names]
        starts = {"gaussian": mean[0], "binomial": 0.0, "poisson": approximate_log(mean[0])}
        shift = starts[family] - mean[1]
    offset = offset + shift
    scale = 1.0
    if family == "gaussian":
        scale = sd[0]
        y = (y - offset) / scale
        offset = np.zeros(len(y))
    return Model(family, design, Z, names, y, offset, shift, scale, event, mean[0])


def fit_glm(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    """Fit a generalized linear model over all devices, and return its coefficient table."""
    model = yield from prepare_model(frame, query, suppressor)
    if query.random_intercept is None:
        answer = yield from _answer_fixed_effects(model, query, suppressor)
    else:
        answer = yield from _answer_mixed_effects(model, query, suppressor)
    if model.event:
        answer.name_event(model.event)
        events = round(model.outcome_mean * model.design.n)
        answer.statistics = {"n": model.design.n, "events": events} | answer.statistics
    if query.family in ("binomial", "poisson"):
        events_by_row = model.y
        if model.event:  # The outcome of a linear probability model has been standardized.
            events_by_row, _ = model.design.frame.evaluate_event(query.values[0])
        yield from add_event_counts(answer, model.design.frame, query, events_by_row, suppressor)
    answer.references = model.design.references
    answer.notes += model.design.notes
    return answer


def _answer_fixed_effects(model: Model, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    design = model.design
    fit = yield from model.fit()
    df = design.n - len(model.names)
    statistics = {
        "n": design.n,
        "df_resid": df,
        "deviance": -2 * fit.log_likelihood * model.scale**2,
    }
    clusters = None
    if query.cov_type is None:
        dispersion = -2 * fit.log_likelihood / df if model.family == "gaussian" else 1.0
        covariance = dispersion * fit.covariance
    else:
        mu, _, _ = evaluate_family(model.family, model.y, model.Z @ fit.beta + model.offset)
        scores = (design.weights * (model.y - mu))[:, None] * model.Z
        covariance, clusters = yield from estimate_sandwich(
            design.frame, query, fit.covariance, scores, suppressor
        )
        if query.cov_type == "HC1":
            covariance *= design.n / df
        if clusters is not None:
            # This is the default correction of statsmodels and Stata.
            covariance *= clusters / (clusters - 1) * (design.n - 1) / df
            statistics["clusters"] = clusters
    _, name, ratio = MODELS[query.effect or model.family]
    weighting = f", weighted by {format_variable(query.weights)}," if query.weights else ""
    # Robust errors hold only asymptotically, so they keep the normal distribution.
    t_df = df if model.family == "gaussian" and query.cov_type is None else None
    intervals = "Wald intervals" if t_df is None else "intervals from Student's t"
    method = f"{name} regression on complete cases{weighting} with 95% {intervals}{describe_errors(query)}"
    beta, covariance = model.restore_units(fit.beta, covariance)
    answer = tabulate_coefficients(
        method, model.names, beta, covariance, ratio, has_tests=True, t_df=t_df, **statistics
    )
    answer.notes += list_cluster_notes(design.frame, query, clusters, suppressor.min_cell)
    if query.family == "poisson" and query.cov_type is None and query.weights is None:
        answer.notes += _describe_overdispersion(-2 * fit.log_likelihood, df)
    if query.effect == "risk_difference":
        answer.notes.append("Each coefficient is a risk difference.")

    def compare(kept: Mask) -> Algorithm[float]:
        reduced = yield from model.fit(kept if query.has_no_intercept else np.append(True, kept))
        if model.family != "gaussian":
            return 2 * (fit.log_likelihood - reduced.log_likelihood)
        if fit.log_likelihood:
            return design.n * math.log(reduced.log_likelihood / fit.log_likelihood)
        return math.nan

    yield from add_joint_tests(answer, query, design, None if query.cov_type else compare)
    return answer


def _describe_overdispersion(deviance: float, df: int) -> list[str]:
    if df <= 0 or deviance <= MAX_DISPERSION * df:
        return []
    return [
        f"The deviance is {deviance / df:.1f} times its degrees of freedom, so the counts vary more than a Poisson model assumes, "
        "and the intervals are too narrow. Robust errors correct them: --cov-type HC0."
    ]


def _answer_mixed_effects(model: Model, query: Query, suppressor: Suppressor) -> Algorithm[Answer]:
    group = format_identifier(query)
    design = model.design
    groups = yield from find_groups(design.frame, query, suppressor)
    if model.family == "gaussian":
        if groups.total == design.n:
            raise StudyError(
                f"Every {group} has one row, so the variance between them cannot be told from the residual variance."
            )
        fit = yield from fit_linear_mixed(model.Z, model.y, groups, design.n, model.names)
        estimator = "REML"
    else:
        fit = yield from fit_generalized_mixed(
            model.family, model.Z, model.y, model.offset, groups, model.names
        )
        estimator = "Laplace approximation"
    statistics: dict[str, Any] = {
        "n": design.n,
        "groups": groups.total,
        "group_sd": model.scale * math.sqrt(fit.variance),
    }
    if fit.residual_variance is not None:
        statistics["residual_sd"] = model.scale * math.sqrt(fit.residual_variance)
    _, name, ratio = MODELS[model.family]
    method = f"{name} mixed model ({estimator}) with a random intercept per {group}, on complete cases with 95% Wald intervals"
    beta, covariance = model.restore_units(fit.fixed.beta, fit.fixed.covariance)
    answer = tabulate_coefficients(
        method, model.names, beta, covariance, ratio, has_tests=True, **statistics
    )
    if query.has_local_identifiers:
        answer.notes.append(
            f"Rows on different devices are different groups, even if their {group} is the same."
        )
    if fit.variance == 0:
        answer.notes.append(
            f"The variance between the groups of {group} is estimated at zero, so this equals the model without them."
        )
    yield from add_joint_tests(answer, query, design, None)
    return answer


def approximate_log(value: float) -> float:
    """Return a rough natural logarithm for initializing a fit. Unlike `math.log`, it gives
    bit-identical results on every platform.
    """
    return math.frexp(value)[1] * 0.6875


def unstandardize(
    beta: Floats, covariance: Floats, centre: Floats, scale: Floats
) -> tuple[Floats, Floats]:
    """Convert regression coefficients (intercept first) and their covariance from standardized
    features back to the original units. The coefficients are bit-identical on every platform.
    """
    transform = np.diag(np.append(1.0, 1 / scale))
    transform[0, 1:] = -centre / scale
    return multiply(transform, beta), transform @ covariance @ transform.T
