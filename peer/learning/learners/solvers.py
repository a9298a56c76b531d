"""The SGD and Adam optimizers. Neither keeps state between local updates, so there is nothing to
persist. Their `step` takes a flat gradient and returns the amount to subtract from the weights.

Adam (Kingma 2015) normalizes by gradient moments, so its displacement is not the gradient times a
learning rate. It still uses a control variate, with the same gain as SGD. That gain depends on no
device's moments, so the control variates still sum to zero. A gain derived from Adam's own rate
would be fifty times as large and converges slowly.

Exchanging Adam's second moments would double the traffic for little gain. SGD is the default
because it is steadier with very few rows per peer.
"""

from __future__ import annotations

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
    """Plain stochastic gradient descent with one learning rate per weight."""

    def __init__(self, rates: Floats) -> None:
        self._rates = rates

    def step(self, gradient: Floats) -> Floats:
        return self._rates * gradient


class Adam:
    """The Adam optimizer with bias-corrected moment estimates."""

    def __init__(self, rate: float) -> None:
        self._rate = rate
        self._steps = 0
        self._first: Floats = np.zeros(())
        self._second: Floats = np.zeros(())

    def step(self, gradient: Floats) -> Floats:
        self._steps += 1
        self._first = BETA_1 * self._first + (1.0 - BETA_1) * gradient
        self._second = BETA_2 * self._second + (1.0 - BETA_2) * gradient**2
        first = self._first / (1.0 - BETA_1**self._steps)
        second = self._second / (1.0 - BETA_2**self._steps)
        return self._rate * first / (np.sqrt(second) + EPSILON)
