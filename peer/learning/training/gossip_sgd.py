"""Gossip SGD with control variates, which trains linear models and neural networks.

    local update   STEPS times: w -= g (n / v) (batch gradient - h), where
                   g = RATE / sqrt(1 + round / 20)
    exchange       d = v_j / (v_i + v_j) (w_j - w_i); then w += d and
                   h += GAIN (v / n) d / (RATE STEPS), on both peers or neither

A device has n rows and the averaging weight v. With v = n, a device with few rows would hardly move
its partners, and so would block mixing between them. Its v therefore exceeds n, and the two factors
keep the optimum at that of the pooled rows. This module computes the local update, and
`sgd_replica.py` applies both steps.

Plain averaging does not reach the pooled optimum on non-IID data. The control variate h estimates
and cancels the difference between the local and the global gradient. The row-weighted updates of
two peers are opposite, so the network-wide sum of n h stays 0. The gain on h is tied to the initial
rate: if it grows as the rate decays, peers with 2 and 200 rows diverge after a hundred exchanges.

RATE and STEPS come from the learner, and the rate also depends on the layer. Choosing Adam changes
only the local update. Rows are sampled in proportion to their weights, and results are
deterministic given the seed.

A layer's rate falls with its fan-in, because with a single rate the first layer barely moves.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..learners.auto_tuning import GOSSIP_BATCH, compute_penalty, count_rows
from ..learners.layers import flatten_weights, standardize, unflatten_weights
from ..models import LEARNERS, learner_of
from ..stats.pooled_moments import ROW_NORM, compute_scaling
from ..stats.sufficient_statistics import Floats
from .rehearsal import Rehearsal

STEPS: Final = LEARNERS["logistic"].steps
"""SGD steps per local update for logistic regression.

With control variates, more steps help up to about this number; without, they hurt.
"""

BATCH: Final = 16
"""Mini-batch size. Rows are sampled with replacement."""

RATE: Final = LEARNERS["logistic"].rate
"""Initial learning rate of logistic regression, which also determines the control variate gain."""

DECAY_UPDATES: Final = 20.0
"""Time scale of the learning rate decay. The rate falls to 71 % after this many local updates and
to 25 % after 300.
"""

MAX_STEP_GROWTH: Final = 2.5
"""Largest factor by which more steps per local update make up for the decay of the learning rate.

At 4, rings with skewed labels oscillate.
"""

GAIN: Final = 0.5
"""Fraction of an exchange's displacement that the control variate absorbs. A value of 1
diverges.
"""

MAX_SQUARED_ROW_NORM: Final = 3.0 * ROW_NORM**2
"""Mean squared norm of a device's standardized rows above which its learning rate falls in
proportion.

The shared scaling may not reflect these rows yet. Least squares can diverge at four times the usual
value.
"""

MAX_GRADIENT_NORM: Final = ROW_NORM
"""Norm to which a mini-batch gradient is clipped. It is that of a typical row with an error of 1.

The gradient of a regression grows with the square of an outlying feature, so a single such row
would make the weights overflow.
"""

SMOOTHING: Final = 0.8
"""Decay of the moving average of the weights. Predictions use the average, while training continues
from the last iterate.
"""


def initial_weights(task: Task) -> dict[str, Floats]:
    """Return the initial weights, which are identical on all peers."""
    return learner_of(task).initial(task)


def zero_control_variate(task: Task) -> dict[str, Floats]:
    """Return an all-zero control variate, which is its initial value."""
    return {name: np.zeros(shape) for name, shape in learner_of(task).shapes(task).items()}


def train(
    task: Task,
    rows: Rows,
    statistics: Arrays,
    weights: Arrays,
    control: Arrays,
    seed: int,
    round: int,
    steps: int | None = None,
    rate_factor: float = 1.0,
    rehearsal: Rehearsal | None = None,
) -> dict[str, Floats]:
    """Run one round of mini-batch gradient steps on this device's rows, corrected by its control
    variate, and return the new weights.

    `steps` defaults to the learner's number of steps. `rate_factor` multiplies the learning rates.
    A `rehearsal` adds as many drawn rows to each batch.
    """
    batch_size = BATCH
    if task.is_auto_tuned:
        batch_size = GOSSIP_BATCH
        # The peers of a run share these statistics, and therefore the penalty.
        task = replace(task, alpha=compute_penalty(task, count_rows(statistics)))
    learner = learner_of(task)
    steps = steps or learner.steps
    indices = sample_batches(rows, steps, seed, batch_size)
    if len(rows) > indices.size:
        # Preparing only the sampled rows keeps the cost of an update independent of the size of the
        # table.
        rows = rows.take(indices.ravel())
        indices = np.arange(len(rows)).reshape(indices.shape)
    scaling = compute_scaling(task, statistics)
    x = standardize(scaling, rows.X)
    target = learner.loss.target(task, statistics, rows.y)
    # A step on small arrays costs mostly calls, so it changes one vector, of which they are views.
    shapes = learner.shapes(task)
    flat_weights = flatten_weights({name: weights[name] for name in shapes})
    flat_control = flatten_weights({name: control[name] for name in shapes})
    weights = unflatten_weights(flat_weights, shapes)
    decay = compute_decay(round)
    excess = float(np.vdot(x, x)) / (len(x) * MAX_SQUARED_ROW_NORM)
    solver = learner.solver(task, decay * max(excess, 1.0) / rate_factor)
    batches = x[indices]
    targets = target[indices]
    shares = None
    if rehearsal is not None:
        drawn, labels = rehearsal.draw(task, scaling, x, indices.size, seed)
        batches = np.hstack([batches, drawn.reshape(batches.shape)])
        targets = np.hstack([targets, labels.reshape(targets.shape)])
        shares = np.repeat([1.0, rehearsal.weight], batch_size) / batch_size
    for batch, batch_targets in zip(batches, targets, strict=True):
        gradient = learner.gradient(task, weights, batch, batch_targets, shares)
        clipped = clip_gradient(flatten_weights(gradient))
        flat_weights -= solver.step(clipped - flat_control)
    return weights


def compute_decay(n_updates: int) -> float:
    """Return the factor by which the learning rates have fallen after `n_updates` local updates."""
    return math.sqrt(1.0 + n_updates / DECAY_UPDATES)


def compensate_decay(steps: int, n_updates: int) -> int:
    """Return the number of steps that moves the weights about as far as `steps` did at the initial
    learning rate, within `MAX_STEP_GROWTH`.

    The gain of the control variate is tied to that distance, so it needs no adjustment.
    """
    return round(steps * min(compute_decay(n_updates), MAX_STEP_GROWTH))


def clip_gradient(gradient: Floats) -> Floats:
    """Scale a gradient down to `MAX_GRADIENT_NORM` if its norm is larger."""
    norm = math.sqrt(gradient.dot(gradient))
    if norm <= MAX_GRADIENT_NORM:
        return gradient
    return gradient * (MAX_GRADIENT_NORM / norm)


def compute_norm(arrays: Arrays) -> float:
    """Return the Euclidean norm of all values in `arrays`."""
    return math.sqrt(sum(np.vdot(array, array) for array in arrays.values()))


def compute_averaging_weight(rows: int, mean_rows: float) -> int:
    """Return the weight with which a device averages: its rows, but at least the devices' mean.

    Equal weights would also mix well, but they raise the learning rate of large devices until
    neural networks diverge.
    """
    return max(rows, round(mean_rows))


def sample_batches(rows: Rows, steps: int, seed: int, size: int = BATCH) -> NDArray[np.intp]:
    """Sample mini-batch row indices of shape (steps, size), in proportion to the sample weights."""
    random = np.random.Generator(np.random.PCG64(seed))
    if rows.weight is None:
        return random.integers(0, len(rows), (steps, size))
    cumulative = np.cumsum(rows.weight)
    indices = np.searchsorted(
        cumulative, random.random((steps, size)) * cumulative[-1], side="right"
    )
    return np.asarray(np.minimum(indices, len(rows) - 1))


def gains(task: Task, steps: int | None = None) -> dict[str, float]:
    """Return, for each weight array, the factor that converts a weight change from gossip averaging
    into a control variate update.
    """
    learner = learner_of(task)
    steps = steps or learner.steps
    return {name: GAIN / (rate * steps) for name, rate in learner.rates(task).items()}


def update_average(average: Arrays, weights: Arrays) -> dict[str, Floats]:
    """Return the exponential moving average updated with the latest weights."""
    return {name: SMOOTHING * average[name] + (1.0 - SMOOTHING) * weights[name] for name in average}


def rescale_weights(task: Task, weights: Arrays, old: Arrays, new: Arrays) -> dict[str, Floats]:
    """Adjust model weights so that predictions stay the same when the means and deviations used for
    standardization change from `old` to `new`.
    """
    return learner_of(task).rescale_weights(task, weights, old, new)


def rescale_control(task: Task, control: Arrays, old: Arrays, new: Arrays) -> dict[str, Floats]:
    """Convert a control variate for a change in feature standardization from the `old` to the `new`
    data statistics.

    The conversion is linear, so the peers' control variates still sum to zero.
    """
    return learner_of(task).rescale_gradient(task, control, old, new)
