"""Regressions with one random intercept, as in the R package lme4.

Every group lies on one device, so its marginal likelihood is a local quantity, and one secure sum
per step gives the pooled model. The linear model is fitted by restricted maximum likelihood (REML),
and the others by the Laplace approximation. All decisions use only arithmetic on totals, so that
every device takes the same steps.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from protocol.studies.queries import Query

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats, Frame, Ints
from ...expressions.query_text import format_identifier
from ...learning.secagg.multi_step_algorithm import Algorithm
from ..disclosure.suppression import Suppressor, sum_counts
from .glm_likelihood import differentiate_glm, evaluate_family
from .newton import (
    MAX_EVALUATIONS,
    Derivatives,
    Fit,
    SingularMatrix,
    invert_matrix,
    maximize_likelihood,
    multiply,
    sum_derivatives,
)
from .order_statistics import sum_reals
from .robust_covariance import find_shared_groups, number_local_groups, sum_by_group

SEARCH_POINTS: Final = 7
SEARCH_ROUNDS: Final = 10
"""Each round narrows the intraclass correlation of a linear model eightfold, which leaves an
interval of 1e-9.
"""

ROUGH_HALF_LN_2: Final = 11 / 32
"""An approximation of ln(2) / 2 that is exact in binary floating point."""

MAX_MODE_STEPS: Final = 100
"""The conditional modes converge in about five steps. Each moves a log odds or log rate by at most
1.
"""


class Groups(NamedTuple):
    """Each local row's group, the number of local groups, and the number of groups on all
    devices.
    """

    codes: Ints
    size: int
    total: int


class MixedFit(NamedTuple):
    """The fixed effects of a mixed model, the variance of its random intercept, and the residual
    variance of a linear model.
    """

    fixed: Fit
    variance: float
    residual_variance: float | None = None


def find_groups(frame: Frame, query: Query, suppressor: Suppressor) -> Algorithm[Groups]:
    """Number the groups of a random intercept. Raises StudyError if a group spans devices or there
    are fewer than two.
    """
    name = format_identifier(query)
    _, is_shared = yield from find_shared_groups(frame, query, suppressor)
    if is_shared.any():
        raise StudyError(
            f"A random intercept needs groups that each lie on one device, but a {name} occurs on several. "
            f"If each device has its own, write (1 | site:{name}). Otherwise add C({name}) as a term."
        )
    codes, size = number_local_groups(frame, query)
    (total,) = yield from sum_counts([size])
    if total < 2:
        raise StudyError(
            f"A random intercept needs at least two groups, but {name} has one value in the selected rows."
        )
    return Groups(codes, size, int(total))


def fit_linear_mixed(
    Z: Floats, y: Floats, groups: Groups, n: int, names: Sequence[str]
) -> Algorithm[MixedFit]:
    """Fit a linear mixed model by searching for the root of the derivative of the profiled REML
    criterion.
    """
    augmented = np.column_stack([Z, y])
    products = augmented.T @ augmented
    sums = sum_by_group(augmented, groups.codes, groups.size)
    sizes = np.bincount(groups.codes, minlength=groups.size)
    df = n - len(names)
    upper = np.triu_indices(len(products))

    def evaluate(correlations: Sequence[float]) -> Algorithm[list[_Profile]]:
        ratios = [correlation / (1 - correlation) for correlation in correlations]
        local = []
        for ratio in ratios:
            shrinkage = 1 / (1 + sizes * ratio)
            matrix = products - sums.T * (ratio * shrinkage) @ sums
            slope = -sums.T * shrinkage**2 @ sums
            local.append(
                [*matrix[upper], *slope[upper], sizes @ shrinkage, np.log1p(sizes * ratio).sum()]
            )
        totals = yield from sum_reals(local)
        return [
            _profile(total, ratio, df, names) for total, ratio in zip(totals, ratios, strict=True)
        ]

    (best,) = yield from evaluate([0.0])
    if best.slope < 0:
        low, high = 0.0, 1.0
        for _ in range(SEARCH_ROUNDS):
            grid = np.linspace(low, high, SEARCH_POINTS + 2).tolist()
            profiles = yield from evaluate(grid[1:-1])
            falling = next(
                (index for index, profile in enumerate(profiles) if profile.slope >= 0),
                SEARCH_POINTS,
            )
            low, high = grid[falling : falling + 2]
            best = profiles[min(falling, SEARCH_POINTS - 1)]
    return best.fit


class _Profile(NamedTuple):
    """The best fit for one ratio of the two variances, and the derivative of the REML criterion
    with respect to that ratio.
    """

    fit: MixedFit
    slope: float


def _profile(total: Floats, ratio: float, df: int, names: Sequence[str]) -> _Profile:
    size = len(names) + 1
    upper = np.triu_indices(size)
    matrix, slope = np.zeros((2, size, size))
    for target, values in zip((matrix, slope), np.split(total[:-2], 2), strict=True):
        target[upper] = target.T[upper] = values
    try:
        inverse = invert_matrix(matrix[:-1, :-1])
    except SingularMatrix as error:
        if ratio > 0:
            raise StudyError(
                "The outcome hardly varies within the groups, so the mixed model cannot be fitted."
            ) from None
        raise StudyError(
            f"{names[error.args[0]]} is collinear with the rest of the model. Remove it from the formula."
        ) from None
    beta = multiply(inverse, matrix[:-1, -1])
    contrast = np.append(-beta, 1.0)
    squares = math.fsum(contrast * multiply(matrix, contrast))
    if squares <= 1e-12 * df:
        raise StudyError(
            "The model fits the outcome exactly, so its variances cannot be estimated."
        )
    squares_slope = math.fsum(contrast * multiply(slope, contrast))
    derivative = (
        df * squares_slope / squares + total[-2] + math.fsum((inverse * slope[:-1, :-1]).ravel())
    )
    residual_variance = squares / df
    fixed = Fit(beta, residual_variance * inverse, math.nan)
    return _Profile(MixedFit(fixed, ratio * residual_variance, residual_variance), derivative)


def fit_generalized_mixed(
    family: str, Z: Floats, y: Floats, offset: Floats, groups: Groups, names: Sequence[str]
) -> Algorithm[MixedFit]:
    """Fit a logistic or Poisson mixed model by Newton's method on the coefficients and the
    logarithm of the random intercept's SD.
    """
    plain = yield from maximize_likelihood(
        lambda beta: differentiate_glm(family, Z, y, Z @ beta + offset), np.zeros(len(names)), names
    )
    mu, weight, _ = evaluate_family(family, y, Z @ plain.beta + offset)
    scores, weights = sum_by_group(np.column_stack([y - mu, weight]), groups.codes, groups.size).T
    # The first total is twice the derivative of the log-likelihood with respect to the variance, at
    # a variance of zero.
    excess, scale = yield from sum_reals([scores @ scores - weights.sum(), weights @ weights])
    if excess <= 0:
        return MixedFit(plain, 0.0)
    likelihood = _LaplaceLikelihood(family, Z, y, offset, groups)
    # All sites must start from identical bits, so the logarithm of the standard deviation is
    # estimated from the binary exponent.
    _, exponent = math.frexp(excess / scale)
    point = np.append(plain.beta, exponent * ROUGH_HALF_LN_2)
    step = np.zeros(len(point))
    best = -math.inf
    for _ in range(MAX_EVALUATIONS):
        value, score, information = yield from sum_derivatives(
            likelihood.differentiate(point + step)
        )
        if value < best - 1e-9 * (1 + abs(best)):
            step = step / 2
            continue
        point = point + step
        best = value
        try:
            covariance = _invert_information(information)
        except SingularMatrix:
            break
        step = multiply(covariance, score)
        if math.fsum(step * score) < 1e-11:
            return MixedFit(
                Fit(point[:-1] + step[:-1], covariance[:-1, :-1], best),
                math.exp(2 * (point[-1] + step[-1])),
            )
        step = step / max(abs(step[-1]), 1.0)
    raise StudyError(
        "The mixed model does not converge. Use fewer terms, or fit the model by site."
    )


def _invert_information(information: Floats) -> Floats:
    """Invert the information matrix. Where the likelihood is not concave in the variance, still
    return a direction of ascent.
    """
    try:
        return invert_matrix(information)
    except SingularMatrix:
        separate = information.copy()
        separate[-1, :] = separate[:, -1] = 0.0
        separate[-1, -1] = max(abs(information[-1, -1]), 1e-9)
        return invert_matrix(separate)


class _LaplaceLikelihood:
    """The Laplace approximation of the local groups' marginal log-likelihood, with exact
    derivatives.
    """

    def __init__(self, family: str, Z: Floats, y: Floats, offset: Floats, groups: Groups) -> None:
        self._family = family
        self._Z = Z
        self._y = y
        self._offset = offset
        self._groups = groups
        self._modes = np.zeros(groups.size)

    def differentiate(self, point: Floats) -> Derivatives:
        """Return the value, score and information at `point`, which holds the coefficients and then
        the log standard deviation.

        A group with mode b and precision q = 1 / variance contributes l(b) - q b² / 2 - log(D / q)
        / 2, where D = q - l''(b).
        """
        index = self._groups.codes
        precision = math.exp(-2 * point[-1])
        fixed = self._Z @ point[:-1] + self._offset
        modes = self._find_modes(fixed, precision)
        mu, weight, values = evaluate_family(self._family, self._y, fixed + modes[index])
        is_binomial = self._family == "binomial"
        weight_slope = weight * (1 - 2 * mu) if is_binomial else weight
        weight_curvature = weight * (1 - 6 * weight) if is_binomial else weight
        curvature = self._sum(weight) + precision
        value = (
            values.sum() - precision * modes @ modes / 2 - np.log(curvature / precision).sum() / 2
        )

        # First derivatives with respect to the coefficients and q: of each mode, each row's linear
        # predictor and each D.
        unit = np.eye(len(point))[-1]
        mode_slopes = (
            -np.column_stack([sum_by_group(weight[:, None] * self._Z, index, len(modes)), modes])
            / curvature[:, None]
        )
        row_slopes = mode_slopes[index]
        row_slopes[:, :-1] += self._Z
        relative_slopes = (
            sum_by_group(weight_slope[:, None] * row_slopes, index, len(modes)) + unit
        ) / curvature[:, None]
        score = (
            np.append((self._y - mu) @ self._Z, (len(modes) / precision - modes @ modes) / 2)
            - relative_slopes.sum(axis=0) / 2
        )

        skewness = self._sum(weight_slope) / (2 * curvature**2)
        row_weights = (
            skewness[index] * weight_slope - weight - weight_curvature / (2 * curvature[index])
        )
        cross = np.outer(unit, (skewness - modes) @ mode_slopes)
        hessian = (
            row_slopes.T * row_weights @ row_slopes
            - precision * mode_slopes.T @ mode_slopes
            + cross
            + cross.T
        )
        hessian += relative_slopes.T @ relative_slopes / 2
        hessian[-1, -1] -= len(modes) / (2 * precision**2)

        # The chain rule converts from q to the log standard deviation.
        jacobian = np.append(np.ones(len(point) - 1), -2 * precision)
        hessian *= np.outer(jacobian, jacobian)
        hessian[-1, -1] += 4 * precision * score[-1]
        return float(value), score * jacobian, -hessian

    def _find_modes(self, fixed: Floats, precision: float) -> Floats:
        modes = self._modes
        for _ in range(MAX_MODE_STEPS):
            mu, weight, _ = evaluate_family(
                self._family, self._y, fixed + modes[self._groups.codes]
            )
            step = (self._sum(self._y - mu) - precision * modes) / (self._sum(weight) + precision)
            modes = modes + np.clip(step, -1.0, 1.0)
            if np.abs(step).max(initial=0.0) < 1e-8:
                break
        self._modes = modes
        return modes

    def _sum(self, values: Floats) -> Floats:
        return np.asarray(np.bincount(self._groups.codes, values, self._groups.size), float)
