"""The training of a task with an `epsilon` (SPEC 16).

    budget    the part of the task's budget that interrupted attempts have used; independent of the
              rows
    ranges    a log-scale histogram, only if some ranges are undeclared
    scales    the mean and the spread of each column
    tail      a histogram of a numeric target, only with adaptive clipping
    model     one sum of moments, or one sum per gradient step and per correction of the intercept

Every row has weight 1, whatever `Rows.weight` says, since weights can depend on other rows.
"""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.model_registry import KINDS

from ...privacy.accounting import BUDGET_USED_UP, MIN_PERCENT_LEFT, epsilon_to_rho
from ...privacy.mechanism import GaussianMechanism
from ...privacy.sampler import RandomBytes
from ..encoded_dataset import Rows
from ..local_statistics import compute_statistics
from ..models import kind_of
from ..models.base import CohortInfo, TrainedParts
from ..secagg.multi_step_algorithm import Algorithm, Step, StepFailed
from ..stats.standardization import compute_column_moments
from ..stats.sufficient_statistics import MOMENTS, Floats, one_hot
from .adaptive_clipping import TAIL_FRACTION, estimate_tail_factor
from .feature_scaling import estimate_ranges, estimate_scales, list_declared_ranges
from .gradient_descent import descend
from .moments import estimate_moments, synthesize_rows
from .noisy_sums import Allowance

RANGES_FRACTION: Final = 0.25
SCALES_FRACTION: Final = 0.15
"""The fractions of the remaining budget that the preparatory sums spend."""


def train_privately(
    task: Task, rows: Rows, cohort: CohortInfo, spent: float = 0.0
) -> Algorithm[TrainedParts]:
    """Train a model with differential privacy. `spent` is the budget (zCDP rho) that this device
    used in interrupted attempts.

    All attempts together stay within the task's epsilon.
    """
    allowance = yield from _agree_on_allowance(task, cohort, spent)
    values = np.c_[rows.X, rows.y] if task.does == "estimates" else rows.X
    ranges = list_declared_ranges(task)
    if np.isnan(ranges).any():
        ranges = yield from estimate_ranges(task, values, allowance.take(RANGES_FRACTION))
        allowance = allowance.take(1 - RANGES_FRACTION)
    if (algorithm := kind_of(task).train_privately(task, rows, ranges, allowance)) is not None:
        return (yield from algorithm)
    scales = yield from estimate_scales(values, ranges, allowance.take(SCALES_FRACTION))
    allowance, n_classes = allowance.take(1 - SCALES_FRACTION), len(task.target.classes) or 1
    tail = 1.0
    if task.has_adaptive_clipping and task.does == "estimates":
        target = scales.standardize(values)[:, -1]
        tail = yield from estimate_tail_factor(target, allowance.take(TAIL_FRACTION))
        allowance = allowance.take(1 - TAIL_FRACTION)

    if not KINDS[task.model].is_trained:
        membership = (
            one_hot(rows.y, n_classes) if task.is_classification else np.ones((len(rows), 1))
        )
        scales.spread[-1] *= tail
        synthetic = yield from estimate_moments(task, values, membership, scales, allowance)
        return {"statistics": _summarize(task, synthetic, cohort)}
    # Gradient descent needs only the scales, so no budget goes to class counts or correlations.
    d = len(ranges)
    synthetic = synthesize_rows(
        task, scales, np.full(n_classes, 1 / n_classes), np.zeros((n_classes, d)), np.eye(d)[None]
    )
    statistics = _summarize(task, synthetic, cohort)
    return {
        "statistics": statistics,
        "weights": (yield from descend(task, rows, statistics, scales.rows, tail, allowance)),
    }


def train_privately_alone(task: Task, rows: Rows, random_bytes: RandomBytes) -> TrainedParts:
    """Train a model with differential privacy on one machine, which adds all the noise. No
    dataset's budget is charged.
    """
    algorithm = train_privately(task, rows, CohortInfo(1, 0))
    total = next(algorithm).values
    try:
        while True:
            step = algorithm.send(total)
            assert step.rho is not None
            total = GaussianMechanism(step.rho, devices=1, colluders=0).add_noise(
                step.values, random_bytes
            )
    except StopIteration as stop:
        parts: TrainedParts = stop.value
        return parts


def _agree_on_allowance(task: Task, cohort: CohortInfo, spent: float) -> Algorithm[Allowance]:
    """Agree with the other devices on the privacy budget for this training attempt: the least that
    any of them has left.
    """
    assert task.epsilon is not None
    rho, percentages = epsilon_to_rho(task.epsilon), np.zeros(cohort.size, np.int64)
    own = percentages[cohort.position] = math.ceil(100 * spent / rho)
    left = 100 - max(own, int((yield Step(percentages)).max()))
    if left < MIN_PERCENT_LEFT:
        raise StepFailed(BUDGET_USED_UP)
    return Allowance(
        rho * left / 100, cohort.size, min(task.colluders, cohort.size - 1), cohort.groups
    )


def _summarize(task: Task, synthetic: Rows, cohort: CohortInfo) -> dict[str, Floats]:
    """Compute a model's sufficient statistics, as a mean per device, from the differentially
    private rows `synthetic`.
    """
    scaling = {MOMENTS: compute_column_moments(task, synthetic)}
    means = {
        name: np.asarray(array / cohort.size)
        for name, array in compute_statistics(task, synthetic, scaling).items()
    }
    return means | scaling | {"starter": np.array(1.0 / cohort.size)}
