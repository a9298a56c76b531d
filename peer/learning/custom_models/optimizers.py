"""Server optimizers (FedAvg, momentum and FedAdam), which turn the mean update of a round into new weights (SPEC 14.3).

They use only elementwise IEEE 754 operations in single precision, so all devices compute identical weights on any CPU.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import numpy as np

from protocol.custom_models.task_definition import RoundSettings

from .weight_updates import Delta, Layout, Weights

ADAM_BETA2: Final = 0.99
ADAM_EPSILON: Final = 1e-3
"""The second-moment decay and the adaptivity of FedAdam, which has no bias correction."""


def apply_outer_step(layout: Layout, settings: RoundSettings, state: Weights, mean: Delta, completed_rounds: int) -> None:
    """Apply a round's mean update to the global weights with the server optimizer (FedAvg, Nesterov momentum or FedAdam).

    `state` is updated in place. Its first row holds the weights, and the other rows hold the optimizer's state.
    """
    rate = settings.learning_rate / (1.0 + settings.decay * completed_rounds)
    if settings.optimizer == "momentum-restart" and not _is_aligned(layout, state[1], mean):
        state[1] = 0.0
        settings = replace(settings, momentum=0.0)
    for index, block in layout.iterate_blocks():
        role, weights, change = layout.tensors[index].role, state[0, block], mean.read_block(index, block)
        weights += change if role else rate * _compute_direction(settings, state[1:, block], change)
        if role == "variance":  # Rounding can take the variance of an inactive channel below zero.
            np.maximum(weights, 0.0, out=weights)


def _is_aligned(layout: Layout, velocity: Weights, mean: Delta) -> bool:
    """Return True if the update has a positive inner product with the velocity (adaptive restart, O'Donoghue and Candès 2015).

    The products are exact in double precision, so the order of summation matters only if they cancel to about one part in 10^13.
    """
    product = 0.0
    for index, block in layout.iterate_blocks():
        product += float(np.einsum("i,i", velocity[block], mean.read_block(index, block), dtype=np.float64))
    return product > 0.0


def _compute_direction(settings: RoundSettings, slots: Weights, change: Weights) -> Weights:
    beta = settings.momentum
    if settings.optimizer in ("momentum", "momentum-restart"):
        velocity = slots[0]
        velocity *= beta
        velocity += change
        change += beta * velocity
    elif settings.optimizer == "fedadam":
        slots[0] = beta * slots[0] + (1.0 - beta) * change
        slots[1] = ADAM_BETA2 * slots[1] + (1.0 - ADAM_BETA2) * (change * change)
        change = slots[0] / (np.sqrt(slots[1]) + ADAM_EPSILON)
    return change
