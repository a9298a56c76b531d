"""Federated L-BFGS (Nocedal 1980) over securely aggregated losses and gradients.

In each round, every device contributes `local_loss_and_gradient` at the current iterate: rows (),
loss (), and slope/coef, slope/intercept and so on, shaped like the weights. Each device then passes
the aggregate to its own `FederatedLBFGS`, which starts from `initial_iterate`.

No coordinator distributes the next iterate, so it must be bit-identical on every machine and NumPy
version. The optimizer therefore uses only element-wise arithmetic and square roots, which IEEE 754
fully specifies, and reduces only in `_dot`. BLAS, np.sum and exp can differ in the last digit and
must not be used. Local gradients need not be reproducible, since all devices see the same
aggregate.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..learners import auto_tuning
from ..learners.layers import flatten_weights, layer_names, standardize, unflatten_weights
from ..models import learner_of
from ..stats.pooled_moments import Scaling, compute_scaling, counts_of, mean_row_count
from ..stats.sufficient_statistics import BLOCK_ROWS, Floats

MAX_PER_ROW: Final = 4096.0
"""Clipping bound, per row, on a device's loss and on each element of its gradient.

Log-loss gradients stay below it for 64 devices of 20 to 2¹⁷ rows, however little a column varies.
Squared errors reach it only if a device with one row in thousands has nearly all the error, or at a
distant iterate that the line search rejects.
"""

ABSENT_CLASS_INTERCEPT: Final = -40.0
"""Initial intercept of a class without rows. Its probability is then negligible; starting from 0,
the intercept would fall forever.
"""

MEMORY: Final = 20
"""Number of L-BFGS curvature pairs. Using 10 takes up to 40 % more rounds; 30 saves up to 25 %, but
usually nothing.
"""

GRADIENT_TOLERANCE: Final = 1e-6
"""Convergence threshold on the norm of the mean gradient.

Inputs are standardized, so it means the same for every task. With the default penalty,
probabilities are within 1e-4 of the optimum.
"""

MAX_ROUNDS: Final = 300
"""Maximum number of aggregation rounds, since unpenalized separable data has no optimum. The
default penalty needs 13 to 130.
"""

MAX_STEP_NORM: Final = 10.0
"""Maximum norm of a step.

Weights of norm 10 separate classes, so a longer step indicates a poor curvature estimate.
MAX_ROUNDS such steps stay within `local_statistics.MAX_WEIGHT_NORM`.
"""

FIRST_STEP_NORM: Final = 1.0
"""Maximum norm of a step before any curvature pair is available."""

ROWS_PER_ROUND: Final = 40
"""Networks with a fixed penalty stop early to avoid overfitting. They get one round per this many
rows, within the two bounds below.
"""

MIN_MLP_ROUNDS: Final = 20

MAX_MLP_ROUNDS: Final = 80

ARMIJO_CONSTANT: Final = 1e-4
"""Armijo constant: the fraction of the predicted decrease that a step must achieve."""

LOSS_TOLERANCE: Final = 1e-9
"""Error in the mean loss caused by fixed-point encoding. For smaller changes in loss, the line
search relies on gradients.
"""

MAX_FSUM_TERMS: Final = 64
"""Maximum number of terms passed to `math.fsum`, which is 50 to 300 times slower than pairwise
folding on thousands of terms.
"""


def local_loss_and_gradient(
    task: Task, rows: Rows, statistics: Arrays, point: Arrays
) -> dict[str, Floats]:
    """Compute the unregularized loss and gradient at the model weights `point`, summed over this
    device's rows.
    """
    return prepare_objective(task, rows, statistics)(point)


def prepare_objective(
    task: Task, rows: Rows, statistics: Arrays
) -> Callable[[Arrays], dict[str, Floats]]:
    """Return a function that maps model weights to the loss and gradient summed over this device's
    rows.

    Features are standardized with the network-wide `statistics`.
    """
    return partial(
        _evaluate, replace(task, alpha=0.0), rows, statistics, compute_scaling(task, statistics)
    )


def _evaluate(
    task: Task, rows: Rows, statistics: Arrays, scale: Scaling, point: Arrays
) -> dict[str, Floats]:
    """Return the row count and the loss and gradient at the model weights `point`, summed over the
    local rows.

    Loss and gradient are scaled down together if they would exceed the range that secure
    aggregation can encode.
    """
    learner, weight = learner_of(task), rows.weights
    count, loss = float(weight.sum()), 0.0
    gradient_sums = {name: np.zeros(np.shape(a)) for name, a in point.items()}
    for start in range(0, len(rows), BLOCK_ROWS):
        block = slice(start, start + BLOCK_ROWS)
        target = learner.loss.target(task, statistics, rows.y[block])
        value, gradient = learner.value_and_gradient(
            task, point, standardize(scale, rows.X[block]), target, weight[block]
        )
        loss += value
        for name, block_gradient in gradient.items():
            gradient_sums[name] += block_gradient
    largest = max(abs(loss), *(float(np.abs(a).max()) for a in gradient_sums.values()))
    clip_factor = min(1.0, MAX_PER_ROW * count / largest) if largest > 0.0 else 1.0
    return {
        "rows": np.array(count),
        "loss": np.array(clip_factor * loss),
        **{f"slope/{name}": clip_factor * a for name, a in gradient_sums.items()},
    }


def initial_iterate(task: Task, statistics: Arrays) -> dict[str, Floats]:
    """Return the model weights from which L-BFGS starts. Classes that occur on no device get a
    large negative intercept.
    """
    weights = {name: np.array(a) for name, a in learner_of(task).initial(task).items()}
    if task.is_classification:
        _, last = layer_names(len(weights) // 2)[-1]
        weights[last] = np.where(counts_of(statistics) > 0.0, weights[last], ABSENT_CLASS_INTERCEPT)
    return weights


class FederatedLBFGS:
    """An L-BFGS optimizer that every device runs identically on securely aggregated losses and
    gradients.

    It minimizes the L2-regularized mean loss. Aggregate the loss and gradient at the weights in
    `point`, and pass them to `update` until it returns False.
    """

    def __init__(self, task: Task, start: Arrays) -> None:
        self._task, self._shapes = task, learner_of(task).shapes(task)
        self._is_penalized = flatten_weights(
            {
                name: np.full(shape, float(name.startswith("coef")))
                for name, shape in self._shapes.items()
            }
        )
        self._weights = flatten_weights({name: start[name] for name in self._shapes})
        self._loss, self._gradient = math.inf, np.zeros(len(self._weights))
        self._step = np.zeros(len(self._weights))
        """The trial step from the accepted weights to the current iterate."""
        self._pairs: deque[tuple[Floats, Floats, float]] = deque(maxlen=MEMORY)
        """The curvature pairs: each step, the resulting change in gradient, and their dot
        product.
        """
        self._rounds, self._rows = 0, 0.0
        self.has_moved = False
        """True once the best weights differ from the initial ones."""

    @property
    def point(self) -> dict[str, Floats]:
        """The iterate at which the next loss and gradient must be evaluated."""
        return unflatten_weights(self._weights + self._step, self._shapes)

    @property
    def best(self) -> dict[str, Floats]:
        """The best weights so far, which are the ones to predict with."""
        return unflatten_weights(self._weights, self._shapes)

    def update(self, aggregate: Arrays) -> bool:
        """Take one L-BFGS step with the loss and gradient summed over all devices. Return True if
        another round is needed.

        Raises NothingLearned if the sums cover no rows.
        """
        self._rounds += 1
        rows = mean_row_count(aggregate)
        # After a dropout the objective is another one, so this point cannot be compared with the
        # previous one. The older curvature pairs still approximate it well.
        has_lost_rows = rows < self._rows
        self._rows = rows
        point = self._weights + self._step
        penalty = self._is_penalized * auto_tuning.compute_penalty(self._task, rows)
        gradient = (
            flatten_weights({name: aggregate[f"slope/{name}"] for name in self._shapes})
            / self._rows
            + penalty * point
        )
        loss = float(aggregate["loss"]) / self._rows + _dot(penalty * point, point) / 2.0
        before, after = _dot(self._gradient, self._step), _dot(gradient, self._step)
        if has_lost_rows:
            self._weights = point
            self._loss = loss
            self._gradient = gradient
            self._step = self._compute_step()
        elif loss <= self._loss + ARMIJO_CONSTANT * before or (
            loss <= self._loss + LOSS_TOLERANCE and after <= -before
        ):
            gradient_change = gradient - self._gradient
            if (curvature := _dot(self._step, gradient_change)) > 0.0:
                self._pairs.append((self._step, gradient_change, curvature))
            self.has_moved |= self._rounds > 1
            self._weights, self._loss, self._gradient = point, loss, gradient
            self._step = self._compute_step()
        else:
            # Insufficient decrease: backtrack by quadratic interpolation, to at most about half the
            # step.
            self._step = self._step * max(0.1, -before / (2.0 * (loss - self._loss - before)))
        return self._rounds < self._max_rounds() and _norm(self._gradient) > GRADIENT_TOLERANCE

    def _max_rounds(self) -> int:
        """Return the maximum number of gradient aggregation rounds that L-BFGS may use for this
        task.
        """
        if not learner_of(self._task).has_hidden:
            return MAX_ROUNDS
        if self._task.is_auto_tuned:
            return auto_tuning.ROUNDS
        return max(MIN_MLP_ROUNDS, min(int(self._rows / ROWS_PER_ROUND), MAX_MLP_ROUNDS))

    def _compute_step(self) -> Floats:
        """Compute the next step with the L-BFGS two-loop recursion, and clip its norm."""
        direction, alphas = -self._gradient, []
        for step, gradient_change, curvature in reversed(self._pairs):
            alphas.append(_dot(step, direction) / curvature)
            direction = direction - alphas[-1] * gradient_change
        if self._pairs:
            _, gradient_change, curvature = self._pairs[-1]
            direction = direction * (curvature / _dot(gradient_change, gradient_change))
        for (step, gradient_change, curvature), alpha in zip(
            self._pairs, reversed(alphas), strict=True
        ):
            direction = direction + (alpha - _dot(gradient_change, direction) / curvature) * step
        length, max_norm = _norm(direction), MAX_STEP_NORM if self._pairs else FIRST_STEP_NORM
        return direction * (max_norm / length) if length > max_norm else direction


def _dot(a: Floats, b: Floats) -> float:
    """Compute a dot product in a fixed summation order, so that the result is bit-identical on
    every machine.
    """
    products = a * b
    while len(products) > MAX_FSUM_TERMS:
        half = (len(products) + 1) // 2
        products[: len(products) - half] += products[half:]
        products = products[:half]
    return math.fsum(products.tolist())


def _norm(a: Floats) -> float:
    return math.sqrt(_dot(a, a))
