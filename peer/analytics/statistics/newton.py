"""Newton's method on a log-likelihood that is summed over devices.

The linear algebra on totals is elementwise and avoids BLAS, so that every member derives the same
bits and stops at the same step.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import numpy as np

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats
from ...learning.secagg.multi_step_algorithm import Algorithm
from .order_statistics import sum_reals

MAX_EVALUATIONS: Final = 60
"""Ordinary fits take 4 to 10 evaluations, and a gross outlier adds about 20."""

MIN_PIVOT: Final = 1e-11
"""A column is collinear if earlier columns explain all but this fraction of its variance."""

MAX_FLAT_STEPS: Final = 4
"""This many long steps that gain almost no likelihood indicate an infinite estimate."""

Derivatives = tuple[float, Floats, Floats]
"""A log-likelihood with its score vector and information matrix."""


class Fit(NamedTuple):
    """A maximum likelihood estimate: the coefficients, their covariance matrix and the maximized
    log-likelihood.
    """

    beta: Floats
    covariance: Floats
    log_likelihood: float


class SingularMatrix(ArithmeticError):
    """A matrix cannot be inverted. The first argument is the index of a column that depends
    linearly on earlier ones.
    """


def invert_matrix(matrix: Floats) -> Floats:
    """Invert a positive definite matrix by Gauss-Jordan elimination. Raises SingularMatrix."""
    size = len(matrix)
    work = np.hstack([matrix, np.eye(size)])
    for j in range(size):
        if not work[j, j] > MIN_PIVOT * max(matrix[j, j], 1.0):
            raise SingularMatrix(j)
        row = work[j] / work[j, j]
        work = work - work[:, j, None] * row
        work[j] = row
    return work[:, size:]


def multiply(matrix: Floats, vector: Floats) -> Floats:
    """Multiply a matrix by a vector with correctly rounded sums."""
    return np.array([math.fsum(row * vector) for row in matrix])


def sum_symmetric(matrix: Floats) -> Algorithm[Floats]:
    """Sum a symmetric matrix over all devices. Only its upper triangle is sent."""
    upper = np.triu_indices(len(matrix))
    total = np.empty(matrix.shape)
    total[upper] = total.T[upper] = yield from sum_reals(matrix[upper])
    return total


def sum_derivatives(local: Derivatives) -> Algorithm[Derivatives]:
    """Sum a log-likelihood, its score and its information matrix over all devices in one step."""
    value, score, information = local
    size = len(score)
    upper = np.triu_indices(size)
    total = yield from sum_reals(np.concatenate([[value], score, information[upper]]))
    matrix = np.empty((size, size))
    matrix[upper] = matrix.T[upper] = total[size + 1 :]
    return float(total[0]), total[1 : size + 1], matrix


def maximize_likelihood(
    differentiate: Callable[[Floats], Derivatives], start: Floats, names: Sequence[str]
) -> Algorithm[Fit]:
    """Maximize a log-likelihood summed over all devices by Newton's method, and return the
    coefficients, covariance and maximum.

    `differentiate` returns the local value, gradient and information matrix. Raises StudyError for
    collinearity or perfect separation.
    """
    beta = start
    step = np.zeros(len(start))
    best = -math.inf
    flat_steps = 0
    for evaluation in range(MAX_EVALUATIONS):
        value, score, information = yield from sum_derivatives(differentiate(beta + step))
        if not len(beta):
            return Fit(beta, information, value)
        if value < best - 1e-9 * (1 + abs(best)):
            step = step / 2
            continue
        beta = beta + step
        best = value
        try:
            covariance = invert_matrix(information)
        except SingularMatrix as error:
            if evaluation > 0:
                break
            raise StudyError(
                f"{names[error.args[0]]} is collinear with the rest of the model. Remove it from the formula."
            ) from None
        step = multiply(covariance, score)
        if np.abs(step).max() < 1e-9 * (1 + np.abs(beta).max()):
            return Fit(beta + step, covariance, best)
        flat_steps += math.fsum(step * score) < 1e-6 and float(np.abs(step).max()) > 1e-3
        if flat_steps == MAX_FLAT_STEPS:
            break
    culprit = max(
        zip(names, np.abs(step), strict=True), key=lambda pair: (pair[0] != "Intercept", pair[1])
    )[0]
    raise StudyError(
        f"The fit does not converge, which indicates separation: {culprit} predicts some outcomes perfectly. Remove it."
    )
