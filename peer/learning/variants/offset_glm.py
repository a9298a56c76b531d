"""Ridge-penalized generalized linear models with a fixed offset, fitted by preconditioned
L-BFGS.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final, Literal

import numpy as np
from numpy.typing import NDArray

from ..stats.sufficient_statistics import Floats
from ..training.local_lbfgs import LbfgsSettings, minimize

Link = Literal["identity", "log", "softmax"]

TOLERANCE: Final = 1e-5
"""Relative decrease of the loss at which a fit stops. It is far below the sampling error of any
score.
"""

SETTINGS: Final = LbfgsSettings(
    memory=8, max_iterations=60, max_halvings=30, decrease_tolerance=TOLERANCE
)

MAX_LOG_MEAN: Final = 50.0
"""Cap on the linear predictor under the log link, which keeps a trial step from overflowing."""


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
        return minimize(lambda point: self._differentiate(point, penalty), coef, SETTINGS, scale)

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
