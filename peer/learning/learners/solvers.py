"""The SGD and Adam optimizers. Neither keeps state between local updates, so there is nothing to
persist. Their `step` takes a gradient and returns the amount to subtract from each weight array.

Adam (Kingma 2015) normalizes by gradient moments, so its displacement is not the gradient times a
learning rate. It still uses a control variate, with the same gain as SGD. That gain depends on no
device's moments, so the control variates still sum to zero. A gain derived from Adam's own rate
would be fifty times as large and converges slowly.

Exchanging Adam's second moments would double the traffic for little gain. SGD is the default
because it is steadier with very few rows per peer.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import numpy as np

from ..stats.sufficient_statistics import Floats

ADAM_RATE: Final = 3e-3
"""Initial Adam learning rate, which decays like SGD's.

Twice this oscillates on non-IID regression, and a third of it is slower everywhere.
"""

BETA_1: Final = 0.9
BETA_2: Final = 0.999
"""Decay rates of Adam's moment estimates, as recommended in the paper."""

EPSILON: Final = 1e-8


class Sgd:
    """Plain stochastic gradient descent with one learning rate per array."""

    def __init__(self, rates: Mapping[str, float]) -> None:
        self._rates = rates

    def step(self, gradient: Mapping[str, Floats]) -> dict[str, Floats]:
        return {name: self._rates[name] * grad for name, grad in gradient.items()}


class Adam:
    """The Adam optimizer with bias-corrected moment estimates."""

    def __init__(self, rate: float) -> None:
        self._rate, self._steps = rate, 0
        self._first: dict[str, Floats] = {}
        self._second: dict[str, Floats] = {}

    def step(self, gradient: Mapping[str, Floats]) -> dict[str, Floats]:
        self._steps += 1
        first_correction, second_correction = 1.0 - BETA_1**self._steps, 1.0 - BETA_2**self._steps
        steps = {}
        for name, grad in gradient.items():
            first = self._first[name] = BETA_1 * self._first.get(name, 0.0) + (1.0 - BETA_1) * grad
            second = self._second[name] = (
                BETA_2 * self._second.get(name, 0.0) + (1.0 - BETA_2) * grad**2
            )
            steps[name] = (
                self._rate
                * (first / first_correction)
                / (np.sqrt(second / second_correction) + EPSILON)
            )
        return steps
