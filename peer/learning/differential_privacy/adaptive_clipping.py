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
"""The distance from the mean, in spreads, to which the far end of the tail is scaled."""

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
    """Return the factor, at least 1, by which to widen the spread of a standardized target so that
    its tail is not clipped.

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


def count_clipped_targets(task: Task, n_rows: int) -> int:
    """Return roughly how many of the most extreme among `n_rows` numeric targets training clips."""
    assert task.epsilon is not None
    count = MAX_CLIPPED_FRACTION * n_rows
    if task.has_adaptive_clipping:
        rho = epsilon_to_rho(task.epsilon) * TAIL_FRACTION
        # The bound cuts into the last occupied bin, and the bins beyond it are hidden by the noise.
        hidden = 3 * BIN_THRESHOLD * Allowance(rho, task.quorum, task.colluders).deviation
        count = min(count, hidden)
    return int(count)


def describe_clipped_tail(task: Task, y: Floats) -> list[str]:
    """Return a warning if clipping the tail of the numeric targets `y` changes their total
    noticeably. It depends on the rows, so it is only for their owner.
    """
    if task.epsilon is None or task.does != "estimates" or not len(y):
        return []
    count = count_clipped_targets(task, len(y))
    ordered = np.sort(y)
    loss = abs(np.sum(y - np.clip(y, ordered[count], ordered[-1 - count])))
    total = np.abs(y).sum()
    if not loss > MAX_SILENT_BIAS * total:
        return []
    return [
        f"{task.target.name} has a long tail, which is clipped to limit the noise. With these rows alone, predictions "
        f"would miss about {loss / total:.0%} of its total. More rows or a larger epsilon reduce that."
    ]
