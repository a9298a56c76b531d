"""The local baseline: a model trained to convergence on one device's data only.

Linear models use L-BFGS (Nocedal 1980) on the objective of `gossip_sgd.py`, so the baseline and the
federated model differ only in their data. Networks would overfit that way (test r2 on diabetes:
-0.00, against 0.4 with SGD), so they use SGD here too, unless their penalty follows the rows.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..learners.layers import flatten_weights, standardize, unflatten_weights
from ..models import learner_of
from ..secagg.lbfgs import FederatedLBFGS, initial_iterate, prepare_objective
from ..stats.pooled_moments import compute_scaling
from ..stats.sufficient_statistics import Floats
from . import gossip_sgd
from .local_lbfgs import LbfgsSettings, minimize

MAX_ITERATIONS: Final = 300
"""Iteration limit, needed for unpenalized separable data. It gave six digits of the loss on every
dataset tried.
"""

GRADIENT_TOLERANCE: Final = 1e-6
"""Convergence threshold on the gradient norm."""

SETTINGS: Final = LbfgsSettings(
    memory=10,
    max_iterations=MAX_ITERATIONS,
    max_halvings=40,
    gradient_tolerance=GRADIENT_TOLERANCE,
    min_curvature=1e-12,
)

PASSES: Final = 100
"""Target number of passes over the data for networks, subject to the bounds below."""

MIN_UPDATES: Final = 320
"""Minimum number of local updates. A peer makes this many before it slows down
(`core/gossip/state/training_pace.py`), so the comparison is fair.
"""

MAX_UPDATES: Final = 4000

WARM_START_SAVING: Final = 0.75
"""The share of the updates that a trained network skips. The rest still makes 25 passes."""

MAX_MULTIPLICATIONS: Final = 200_000_000_000
"""Compute budget of about two minutes on one core, or a dozen local updates of the largest allowed
network. A job may take ten minutes.
"""


def fit_local_baseline(
    task: Task, rows: Rows, statistics: Arrays, start: Arrays | None = None
) -> dict[str, Floats]:
    """Train a baseline model on the local rows only, and return its weights.

    Features are standardized with `statistics`, the sums over the same rows. A network can continue
    from the weights `start`, which it has learned from some of these rows.
    """
    if task.is_auto_tuned:
        return _fit_as_under_secure_aggregation(task, rows, statistics, start)
    learner = learner_of(task)
    if learner.has_hidden:
        return _fit_by_sgd(task, rows, statistics, start)
    x = standardize(compute_scaling(task, statistics), rows.X)
    target = learner.loss.target(task, statistics, rows.y)
    row_weights = None if rows.weight is None else rows.weight / rows.weight.sum()
    shapes = learner.shapes(task)

    def loss(w: Floats) -> tuple[float, Floats]:
        value, gradient = learner.value_and_gradient(
            task, unflatten_weights(w, shapes), x, target, row_weights
        )
        return value, flatten_weights(gradient)

    initial = flatten_weights(learner.initial(task))
    return unflatten_weights(minimize(loss, initial, SETTINGS), shapes)


def _fit_as_under_secure_aggregation(
    task: Task, rows: Rows, statistics: Arrays, start: Arrays | None
) -> dict[str, Floats]:
    optimizer = FederatedLBFGS(task, start or initial_iterate(task, statistics))
    evaluate = prepare_objective(task, rows, statistics)
    while optimizer.update(evaluate(optimizer.point)):
        pass
    return optimizer.best


def _fit_by_sgd(
    task: Task, rows: Rows, statistics: Arrays, start: Arrays | None
) -> dict[str, Floats]:
    """Train a model by mini-batch SGD on this device's rows alone, and return the moving average of
    its weights.
    """
    learner, control = learner_of(task), gossip_sgd.zero_control_variate(task)
    weights = dict(start or learner.initial(task))
    average = dict(weights)
    n_weights = sum(map(np.size, weights.values()))
    n_updates = _count_updates(learner.steps * gossip_sgd.BATCH, len(rows), n_weights)
    n_skipped = int(WARM_START_SAVING * n_updates) if start else 0
    for update in range(n_skipped, n_updates):
        weights = gossip_sgd.train(task, rows, statistics, weights, control, update, update)
        average = gossip_sgd.update_average(average, weights)
    return average


def _count_updates(rows_per_update: int, rows: int, n_parameters: int) -> int:
    """Return the number of SGD rounds for the local-only model, aiming at `PASSES` epochs within a
    fixed compute budget.
    """
    # One forward and two backward products per weight.
    affordable = MAX_MULTIPLICATIONS // (3 * rows_per_update * n_parameters)
    wanted = max(round(PASSES * rows / rows_per_update), MIN_UPDATES)
    return int(max(1, min(wanted, MAX_UPDATES, affordable)))
