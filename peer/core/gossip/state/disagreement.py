"""Detection of lasting disagreement between a peer's weights and its partners', which keeps a
training run at full rate.

On a long ring, or after a partition, the devices can still disagree when a run would ordinarily
end. They would then rest with different models.

The size of an exchange's update says little, because it is mostly gradient noise. Noise cancels
over many exchanges, whereas disagreement keeps pulling the weights in the same direction.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Final

from protocol.tensors import Arrays

from ....learning.training.gossip_sgd import compute_norm

DECAY: Final = 0.975
"""Decay of the sums over past updates, which then cover about forty exchanges."""

MIN_COHERENCE: Final = 2.0
"""Ratio of the squared sum of the updates to the sum of their squares above which they have a
common direction. Independent updates give 1, and converged control variates less.
"""

MIN_RELATIVE_PULL: Final = 0.1
"""Sum of the updates, relative to the weights, below which disagreement is negligible."""

JUMP_FACTOR: Final = 4.0
MIN_RELATIVE_JUMP: Final = 0.02
"""A single update shows disagreement if it is this many times the usual size, and at least this
share of the weights.
"""

MAX_EXTRA_EXCHANGES: Final = 3000
"""Exchanges by which disagreement can prolong the full rate, about six minutes. This bounds the
traffic of a run that never agrees.
"""

HALVING_EXCHANGES: Final = 20
"""Extra exchanges after which a tuned neural network halves the steps of a local update."""


@dataclass(slots=True)
class Disagreement:
    """The decaying sums of the updates that exchanges make to the weights. Only `squares` is
    persisted.
    """

    total: Arrays = field(default_factory=dict)
    squares: float = 0.0
    is_evident: bool = False
    extra_exchanges: int = 0
    """The exchanges that disagreement has added since the data last changed."""

    def is_jump(self, delta: Arrays, weights: Arrays) -> bool:
        """Return True if an update is far beyond the noise of those that were recorded."""
        usual = (self.squares * (1.0 - DECAY**2)) ** 0.5
        size = compute_norm({name: delta[name] for name in weights})
        return size > max(JUMP_FACTOR * usual, MIN_RELATIVE_JUMP * compute_norm(weights))

    def update(self, delta: Arrays, weights: Arrays, *, is_overtime: bool) -> None:
        """Record an exchange. `is_overtime` is true if the run would otherwise have slowed down."""
        if is_overtime and self.needs_full_rate:
            self.extra_exchanges += 1
        change = {name: delta[name] for name in weights}
        self.total = {name: DECAY * self.total.get(name, 0.0) + change[name] for name in change}
        self.squares = DECAY**2 * self.squares + compute_norm(change) ** 2
        pull = compute_norm(self.total)
        is_coherent = pull**2 > MIN_COHERENCE * self.squares
        self.is_evident = is_coherent and pull > MIN_RELATIVE_PULL * compute_norm(weights)

    def reduce_steps(self, steps: int) -> int:
        """Return the steps of a local update, which shrink while disagreement prolongs the run.

        With few noisy rows, long updates reach different local minima. The control variates then
        oscillate, and the devices never agree.
        """
        return math.ceil(steps * math.pow(0.5, self.extra_exchanges / HALVING_EXCHANGES))

    @property
    def needs_full_rate(self) -> bool:
        """True if the run must not slow down yet."""
        return self.is_evident and self.extra_exchanges < MAX_EXTRA_EXCHANGES
