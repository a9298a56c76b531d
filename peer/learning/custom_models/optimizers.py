"""Server optimizers (FedAvg, momentum and FedAdam), which turn the mean update of a round into new
weights (SPEC 14.3).

They use only elementwise IEEE 754 operations in single precision, so all devices compute identical
weights on any CPU.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Final

import numpy as np

from protocol.custom_models.messages import Progress
from protocol.custom_models.task_definition import RoundSettings

from .weight_updates import Delta, Layout, Weights

ADAM_BETA2: Final = 0.99
ADAM_EPSILON: Final = 1e-3
"""The second-moment decay and the adaptivity of FedAdam, which has no bias correction."""

DAMPING: Final = 0.5
"""The factor by which `damped-momentum` shortens its step when the update opposes the velocity.

With skewed data and many local epochs, the mean update itself overshoots. On a quadratic, averaging
still converges if the update is up to 2 times too long, but Nesterov momentum of 0.7 only up to 1.4
times. Half a step raises that limit to 2.8. Resetting the velocity instead would also discard the
progress in the directions that do not oscillate.
"""

REVERSAL_COSINE: Final = -0.8
"""The cosine between the update and the velocity below which nearly all of the velocity is an
overshoot, so that a reset loses nothing. That happens when one direction dominates, such as the
bias for a target with a large mean. A threshold of -0.5 slowed training on skewed digits.
"""


def apply_precise_step(
    layout: Layout, settings: RoundSettings, state: Weights, mean: Delta, progress: Progress
) -> None:
    """Apply the outer step of a roster with the capability `precise-rounds` (SPEC 14.3.9).
    `progress` already includes the round.

    `damped-momentum` takes a plain step in the first round, because that update covers the distance
    from random weights and predicts nothing about the next. It also does in the last round, after
    which no update could correct an overshoot, and when the update reverses the velocity.
    """
    is_damped = False
    if settings.optimizer == "damped-momentum":
        is_first_or_last = progress.round == 1 or progress.stopped is not None
        product = _compute_product(layout, state[1], mean)
        if is_first_or_last or _is_reversed(layout, state[1], mean, product):
            state[1] = 0.0
            settings = replace(settings, optimizer="fedavg")
        else:
            is_damped = product < 0.0
    _move_weights(layout, settings, state, mean, progress.round - 1, is_damped=is_damped)


def apply_outer_step(
    layout: Layout, settings: RoundSettings, state: Weights, mean: Delta, completed_rounds: int
) -> None:
    """Apply a round's mean update to the global weights with the server optimizer (FedAvg, Nesterov
    momentum or FedAdam).

    `state` is updated in place. Its first row holds the weights, and the other rows hold the
    optimizer's state.
    """
    is_damped = False
    if settings.optimizer == "damped-momentum":
        if completed_rounds == 0:
            settings = replace(settings, momentum=0.0)
        else:
            is_damped = _compute_product(layout, state[1], mean) < 0.0
    _move_weights(layout, settings, state, mean, completed_rounds, is_damped=is_damped)


def _move_weights(
    layout: Layout,
    settings: RoundSettings,
    state: Weights,
    mean: Delta,
    completed_rounds: int,
    *,
    is_damped: bool,
) -> None:
    rate = settings.learning_rate / (1.0 + settings.decay * completed_rounds)
    if is_damped:
        rate *= DAMPING
    for index, block in layout.iterate_blocks():
        role = layout.tensors[index].role
        weights = state[0, block]
        step = mean.read_block(index, block)
        if role is None:
            step = _compute_direction(settings, state[1:, block], step)
            if rate != 1.0:
                step *= rate
        weights += step
        if role == "variance":  # Rounding can take the variance of an inactive channel below zero.
            np.maximum(weights, 0.0, out=weights)


def _compute_product(layout: Layout, velocity: Weights, mean: Delta) -> float:
    """Return the inner product of the update and the velocity. It is negative if the last step
    overshot.

    The products are exact in double precision, so the order of summation matters only if they
    cancel to about one part in 10^13.
    """
    product = 0.0
    for index, block in layout.iterate_blocks():
        product += _multiply(velocity[block], mean.read_block(index, block))
    return product


def _is_reversed(layout: Layout, velocity: Weights, mean: Delta, product: float) -> bool:
    """Return True if the cosine between the update and the velocity is below `REVERSAL_COSINE`.
    `product` is their inner product.
    """
    if product >= 0.0:
        return False
    squared_norm = 0.0
    for index, block in layout.iterate_blocks():
        if layout.tensors[index].role is None:
            change = mean.read_block(index, block)
            squared_norm += _multiply(change, change)
    return product < REVERSAL_COSINE * math.sqrt(squared_norm * _multiply(velocity, velocity))


def _multiply(first: Weights, second: Weights) -> float:
    return float(np.einsum("i,i", first, second, dtype=np.float64))


def _compute_direction(settings: RoundSettings, slots: Weights, change: Weights) -> Weights:
    beta = settings.momentum
    if settings.optimizer in ("momentum", "damped-momentum"):
        velocity = slots[0]
        velocity *= beta
        velocity += change
        change += beta * velocity
    elif settings.optimizer == "fedadam":
        slots[0] = beta * slots[0] + (1.0 - beta) * change
        slots[1] = ADAM_BETA2 * slots[1] + (1.0 - ADAM_BETA2) * (change * change)
        change = slots[0] / (np.sqrt(slots[1]) + ADAM_EPSILON)
    return change
