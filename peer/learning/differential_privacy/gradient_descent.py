"""Differentially private full-batch gradient descent with per-row clipping and momentum.

The number of steps is fixed, because a line search or a stopping test would spend budget on the
loss.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..learners.layers import standardize
from ..models import learner_of
from ..secagg.multi_step_algorithm import Algorithm
from ..stats.pooled_moments import compute_scaling
from ..stats.sufficient_statistics import Floats
from .noisy_sums import Allowance, multiply_rowwise

STEPS: Final = 40
MOMENTUM: Final = 0.8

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
    task: Task, rows: Rows, statistics: Arrays, n_rows: float, allowance: Allowance
) -> Algorithm[dict[str, Floats]]:
    """Train a model by differentially private gradient descent over all devices, and return its
    weights.

    Inputs are standardized with the noisy `statistics`, and `n_rows` is the noisy total row count.
    """
    learner = learner_of(task)
    clip = CLASSIFICATION_CLIP if task.is_classification else REGRESSION_CLIP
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

    for _ in range(STEPS):
        total = yield from allowance.take(1 / STEPS).sum_rows(len(rows), contribute)
        for name, gradient in zip(velocity, np.split(total * (clip / n_rows), ends), strict=True):
            penalty = task.alpha * name.startswith("coef") * weights[name]
            velocity[name] = MOMENTUM * velocity[name] + gradient.reshape(penalty.shape) + penalty
            weights[name] = weights[name] - damping * rates[name] * velocity[name]
    return weights
