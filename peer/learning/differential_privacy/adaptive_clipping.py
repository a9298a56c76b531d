"""Clipping norms that follow the noise and the tail of the target (SPEC 16.1.4).

A fixed norm biases a model against rare classes and large values, however small the noise is. Every
choice here depends only on the card and on noisy totals, so the stated epsilon still holds.
"""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from protocol.cards.tasks import Task

from ...privacy.accounting import epsilon_to_rho
from ..secagg.multi_step_algorithm import Algorithm
from ..stats.sufficient_statistics import Floats
from .feature_scaling import BIN_THRESHOLD
from .noisy_sums import Allowance

BASE_ROWS: Final = 400.0
"""The number of rows per noise deviation from which the norms grow, for one column. The norm of the
noise, and therefore this number, grows with the square root of the number of columns.
"""

TAIL_FRACTION: Final = 0.04
"""The fraction of the model's budget that locates the tail of a numeric target."""

TAIL_EDGES: Final = 2.0 ** np.arange(2, 13)
"""The bin edges of the histogram of the tail, in spreads from the mean."""

TAIL_SPREADS: Final = 3.0
"""The distance from the mean, in spreads, that the usual bounds roughly cover."""

MAX_CLIPPED_FRACTION: Final = 0.05
"""The fraction of the targets that the narrowest bound clips at each end, roughly."""

MAX_SILENT_BIAS: Final = 0.05
"""The relative change in the total of the targets from which their owner is warned."""


def compute_headroom(task: Task, n_rows: float, allowance: Allowance) -> float:
    """Return the factor, at least 1, by which the bound on one row's contribution is raised.

    It grows with the square root of the signal-to-noise ratio, so the bias from clipping and the
    error from noise both vanish as epsilon or the noisy row count `n_rows` grows.
    """
    if not task.has_adaptive_clipping:
        return 1.0
    base = BASE_ROWS * math.sqrt(len(task.columns))
    return math.sqrt(max(n_rows / allowance.deviation / base, 1.0))


def estimate_tail_factor(target: Floats, allowance: Allowance) -> Algorithm[float]:
    """Return the factor, at least 1, by which to widen the bound on a standardized target so that
    it covers the tail.

    Rows below the mean count negatively, because clipping a symmetric tail does not shift the
    predictions.
    """

    def contribute(rows: slice) -> Floats:
        distance = np.abs(target[rows, None])
        in_bin = (TAIL_EDGES[:-1] < distance) & (distance <= TAIL_EDGES[1:])
        return np.asarray(np.sign(target[rows, None]) * in_bin)

    histogram = yield from allowance.sum_rows(len(target), contribute)
    is_occupied = np.abs(histogram) > BIN_THRESHOLD * allowance.deviation
    return float(TAIL_EDGES[1:][is_occupied].max(initial=TAIL_SPREADS)) / TAIL_SPREADS


def describe_clipped_tail(task: Task, y: Floats) -> list[str]:
    """Return a warning if clipping the tail of the numeric targets `y` changes their total
    noticeably. It depends on the rows, so it is only for their owner.
    """
    if task.epsilon is None or task.does != "estimates" or not len(y):
        return []
    count = int(MAX_CLIPPED_FRACTION * len(y))
    if task.has_adaptive_clipping:
        allowance = Allowance(epsilon_to_rho(task.epsilon), task.quorum).take(TAIL_FRACTION)
        # The noise hides the farthest bins, and the norm cuts into the last one that it shows.
        count = min(count, int(3 * BIN_THRESHOLD * allowance.deviation))
    ordered = np.sort(y)
    loss = abs(np.sum(y - np.clip(y, ordered[count], ordered[-1 - count])))
    total = np.abs(y).sum()
    if not loss > MAX_SILENT_BIAS * total:
        return []
    return [
        f"{task.target.name} has a long tail, which is clipped to limit the noise. With these rows alone, predictions "
        f"would miss about {loss / total:.0%} of its total. More rows or a larger epsilon reduce that."
    ]
