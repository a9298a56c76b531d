"""Differentially private full-batch gradient descent with per-row clipping and momentum.

The number of steps is fixed in advance, because a line search or a stopping test would spend
budget on the loss.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..learners.layers import standardize
from ..learners.losses import LogLoss, Poisson, count_unit, softmax, target_scale
from ..models import learner_of
from ..secagg.multi_step_algorithm import Algorithm, Interrupted
from ..stats.pooled_moments import compute_scaling
from ..stats.sufficient_statistics import Floats
from .adaptive_clipping import compute_headroom
from .noisy_sums import Allowance, multiply_rowwise

STEPS: Final = 40
MAX_STEPS: Final = 200
"""The steps grow with the clipping norm up to this number, which bounds time and traffic."""

MOMENTUM: Final = 0.8

CALIBRATION_STEPS: Final = 2
CALIBRATION_FRACTION: Final = 0.06
"""The fraction of the budget that corrects the intercept of a model of probabilities."""

CLASSIFICATION_CLIP: Final = 2.0
REGRESSION_CLIP: Final = 6.0
"""Limits on the norm of one row's gradient. Inputs have a norm of about 4, and residuals of a
regression are larger.
"""

FULL_RATE_ROWS: Final = 500.0
"""The number of rows per noise deviation from which the full learning rate is used. With fewer,
smaller steps accumulate less noise.
"""


def descend(
    task: Task, rows: Rows, statistics: Arrays, n_rows: float, tail: float, allowance: Allowance
) -> Algorithm[dict[str, Floats]]:
    """Train a model by differentially private gradient descent over all devices, and return its
    weights.

    Inputs are standardized with the noisy `statistics`, and `n_rows` is the noisy total row count.
    The factor `tail` widens the clipping norm for a target with a long tail. An interrupted run
    returns the weights of its last completed step.
    """
    learner = learner_of(task)
    clip = CLASSIFICATION_CLIP if task.is_classification else REGRESSION_CLIP
    headroom = compute_headroom(task, n_rows, allowance)
    clip *= max(headroom, tail)
    if task.has_adaptive_clipping and isinstance(learner.loss, Poisson):
        # A count is divided by its mean instead of its spread.
        clip *= max(target_scale(statistics)[1] / count_unit(statistics), 1.0)
    steps = min(round(STEPS * headroom), MAX_STEPS)
    is_calibrated = task.has_adaptive_clipping and isinstance(learner.loss, LogLoss)
    calibration = allowance.take(CALIBRATION_FRACTION)
    if is_calibrated:
        allowance = allowance.take(1 - CALIBRATION_FRACTION)
    x = standardize(compute_scaling(task, statistics), rows.X)
    target = learner.loss.target(task, statistics, rows.y)
    weights, rates = learner.initial(task), learner.rates(task)
    damping = min(np.sqrt(n_rows / allowance.deviation / FULL_RATE_ROWS), 1.0)
    velocity = {name: np.zeros_like(array) for name, array in weights.items()}
    ends = np.cumsum([array.size for array in weights.values()])[:-1]

    def contribute(block: slice) -> Floats:
        parts: list[Floats] = []
        for inputs, errors in learner.backpropagate_rows(weights, x[block], target[block]):
            parts += [multiply_rowwise(inputs, errors), errors]
        return np.hstack(parts) / clip

    for step in range(steps):
        # Half of the added steps anneal the rate, which averages out their noise.
        decay = min((steps - step) / (1 + (steps - STEPS) / 2), 1.0)
        try:
            total = yield from allowance.take(1 / steps).sum_rows(len(rows), contribute)
        except Interrupted:
            if step == 0:
                raise
            return weights
        for name, gradient in zip(velocity, np.split(total * (clip / n_rows), ends), strict=True):
            penalty = task.alpha * name.startswith("coef") * weights[name]
            velocity[name] = MOMENTUM * velocity[name] + gradient.reshape(penalty.shape) + penalty
            weights[name] = weights[name] - damping * decay * rates[name] * velocity[name]
    if is_calibrated:
        intercept = list(weights)[-1]
        outputs = learner.outputs(weights, x)
        with suppress(Interrupted):
            weights[intercept] += yield from _calibrate_intercept(outputs, target, calibration)
    return weights


def _calibrate_intercept(
    outputs: Floats, target: Floats, allowance: Allowance
) -> Algorithm[Floats]:
    """Return the shift of the logits at which each class is predicted as often as it occurs.

    Clipping shortens mostly the gradients of a rare class, which lowers its probability. Residuals
    without the inputs are bounded, so these Newton steps need no clipping.
    """
    shift = np.zeros(outputs.shape[1])
    share = allowance.take(1 / CALIBRATION_STEPS)

    def contribute(rows: slice) -> Floats:
        probabilities = softmax(outputs[rows] + shift)
        # Twice the diagonal of the Hessian bounds the Hessian, and is exact for two classes.
        curvatures = 2 * probabilities * (1 - probabilities)
        contributions: Floats = np.hstack([target[rows] - probabilities, curvatures])
        contributions /= np.sqrt(2.0)
        return contributions

    for _ in range(CALIBRATION_STEPS):
        total = yield from share.sum_rows(len(outputs), contribute)
        residuals, curvatures = np.split(total, 2)
        shift += residuals / (np.maximum(curvatures, 0.0) + 2 * share.deviation)
    return shift
