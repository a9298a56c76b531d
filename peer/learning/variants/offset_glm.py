"""Ridge-penalized generalized linear models with a fixed offset, fitted by preconditioned
L-BFGS.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import Any, Final, Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from ..stats.sufficient_statistics import Floats

Link = Literal["identity", "log", "softmax"]

MAX_ITERATIONS: Final = 60
MAX_HALVINGS: Final = 30
MEMORY: Final = 8

TOLERANCE: Final = 1e-5
"""Relative decrease of the loss at which a fit stops. It is far below the sampling error of any
score.
"""

MAX_LOG_MEAN: Final = 50.0
"""Cap on the linear predictor under the log link, which keeps a trial step from overflowing."""


class _Update(NamedTuple):
    """One L-BFGS step, the change of the gradient over it, and their inner product."""

    step: Floats
    change: Floats
    curvature: float


@dataclass(frozen=True, slots=True, eq=False)
class OffsetGlm:
    """The data for fitting a generalized linear model whose linear predictor includes a fixed
    offset per row.

    `design` is (n, d), `offset` and `target` are (n, k), and `weight` is (n,). Class targets are
    one-hot.
    """

    link: Link
    design: Floats
    offset: Floats
    target: Floats
    weight: Floats

    def take(self, rows: NDArray[Any], columns: int | None = None) -> OffsetGlm:
        """Return a copy that keeps only the given rows and the first `columns` columns of the
        design matrix.
        """
        return OffsetGlm(
            self.link,
            self.design[rows, :columns],
            self.offset[rows],
            self.target[rows],
            self.weight[rows],
        )

    def fit(self, penalty: Floats, start: Floats | None = None) -> Floats:
        """Return the coefficients (d, k) that minimize the negative log-likelihood plus half of
        `penalty` (d,) times their squares.
        """
        coef = np.zeros((self.design.shape[1], self.target.shape[1])) if start is None else start
        variance = 1.0 / self.target.shape[1]
        squares = np.einsum("i,ij,ij->j", self.weight, self.design, self.design)
        scale = 1.0 / (variance * squares + penalty)[:, None]
        loss, gradient = self._differentiate(coef, penalty)
        pairs: deque[_Update] = deque(maxlen=MEMORY)
        for _ in range(MAX_ITERATIONS):
            step = -_apply_inverse_hessian(pairs, gradient, scale)
            if -np.vdot(step, gradient) <= TOLERANCE * abs(loss):
                break
            for _ in range(MAX_HALVINGS):
                new_loss, new_gradient = self._differentiate(coef + step, penalty)
                if new_loss <= loss + 1e-4 * np.vdot(step, gradient):
                    break
                step = step / 2.0
            else:
                break
            change = new_gradient - gradient
            curvature = float(np.vdot(step, change))
            if curvature > 0.0:
                pairs.append(_Update(step, change, curvature))
            coef, loss, gradient = coef + step, new_loss, new_gradient
        return coef

    def _differentiate(self, coef: Floats, penalty: Floats) -> tuple[float, Floats]:
        mean, losses = self._evaluate(coef)
        shrinkage = penalty[:, None] * coef
        gradient = self.design.T @ ((mean - self.target) * self.weight[:, None]) + shrinkage
        return float((self.weight @ losses).sum() + np.vdot(shrinkage, coef) / 2.0), gradient

    def _evaluate(self, coef: Floats) -> tuple[Floats, Floats]:
        """Return the expected targets and the terms of the negative log-likelihood, both of shape
        (n, k).
        """
        linear = self.offset + self.design @ coef
        if self.link == "identity":
            return linear, (linear - self.target) ** 2 / 2.0
        if self.link == "log":
            linear = np.minimum(linear, MAX_LOG_MEAN)
            return np.exp(linear), np.exp(linear) - self.target * linear
        # Reductions over a few classes are much faster in this layout.
        linear = np.asfortranarray(linear)
        log_probability = linear - log_sum_exp(linear)
        return np.exp(log_probability), -self.target * log_probability


def log_sum_exp(scores: Floats) -> Floats:
    """Return log(sum(exp(scores))) over the columns, with shape (n, 1)."""
    top = scores.max(axis=1, keepdims=True)
    result: Floats = top + np.log(np.exp(scores - top).sum(axis=1, keepdims=True))
    return result


def _apply_inverse_hessian(pairs: deque[_Update], gradient: Floats, scale: Floats) -> Floats:
    """Run the L-BFGS two-loop recursion with the diagonal preconditioner `scale`."""
    direction = gradient.copy()
    factors = []
    for step, change, curvature in reversed(pairs):
        factor = np.vdot(step, direction) / curvature
        direction -= factor * change
        factors.append(factor)
    direction *= scale
    if pairs:
        _, change, curvature = pairs[-1]
        direction *= curvature / np.vdot(change, scale * change)
    for (step, change, curvature), factor in zip(pairs, reversed(factors), strict=True):
        direction += step * (factor - np.vdot(change, direction) / curvature)
    return direction
