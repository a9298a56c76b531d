"""Byzantine-robust gossip training of a built-in model's weights (the `robust` protocol,
SPEC 14.6).

Exchanges are those of gossip SGD, but a peer does not move halfway to its partner. It keeps the
latest weights of its recent partners and adopts their robust aggregate. Row counts and control
variates are not used, because an attacker could claim any value for them.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np

from protocol.membership.identity import PeerId
from protocol.tensors import Arrays

from ....learning.local_statistics import layout
from ....learning.stats.sufficient_statistics import Floats
from ....learning.training.robust_aggregation import aggregate_robustly
from ....learning.training.shared_scaling import has_narrowed
from ...model_state.base import Scaling
from ..rounds.gossip import GossipRounds
from .epoch_rule import EpochRule
from .run_state import RunState
from .sleepers import Sleepers
from .training_pace import FULL_RATE_EXCHANGES, RETRAIN_EXCHANGES
from .training_rule import ExchangeOffer

MAX_PARTNERS: Final = 9
"""The number of partners whose weights are kept. Older weights would slow down training more than
they protect it.
"""

ATTACKERS: Final = 1
"""The number of aggregated models that may be poisoned. Allowing for more costs several points of
accuracy on skewed data.
"""

MIN_TRAINED_AGE: Final = FULL_RATE_EXCHANGES // 2
"""The exchanges before which a partner's weights count as untrained. Every partner that stays awake
replaces such weights long before training ends.
"""


class PartnerWeights(NamedTuple):
    """A partner's latest weights, and this peer's number of exchanges when they arrived."""

    weights: Floats
    age: int


class RobustRule(EpochRule):
    """Updates the weights by robust aggregation of recent partners' instead of averaging."""

    allows_runs = False
    """Any member can restart a run or set its scaling, so one attacker could prevent training."""

    def __init__(self, state: RunState, sleepers: Sleepers) -> None:
        super().__init__(state, sleepers)
        self._manifest = layout(state.task, "weights")

    def begin_epoch(self, taken: Arrays | None = None) -> None:
        super().begin_epoch(taken)
        # The partners' weights are in the previous scaling, and some of them may have left.
        self._partners: dict[PeerId | None, PartnerWeights] = {}

    def must_restart(self, scaling: Scaling) -> bool:
        # Weights cannot follow a corrected unit. All devices see that in the same statistics, so
        # they start afresh together without a message.
        state = self._state
        if state.scaling is None or state.age == 0:
            return False
        is_corrected = has_narrowed(state.task, state.scaling.arrays, scaling.arrays)
        return is_corrected or state.replica.is_oversized

    def recentre(self, shift: Arrays) -> bool:
        return False

    def offer(self) -> ExchangeOffer:
        return ExchangeOffer(1)

    def check_weight(self, weight: int) -> str | None:
        return None if weight == 1 else "weight"

    def mix(self, delta: Arrays) -> None:
        rounds = self._state.rounds
        replica = self._state.replica
        assert isinstance(rounds, GossipRounds)
        own = self._flatten(replica.weights)
        self._partners.pop(rounds.partner_now, None)
        received = own + 2 * self._flatten(delta)
        self._partners[rounds.partner_now] = PartnerWeights(received, self._state.age)
        if len(self._partners) > MAX_PARTNERS:
            del self._partners[next(iter(self._partners))]
        if len(self._partners) == 1 and rounds.company > 1:
            return  # A single partner cannot be outvoted, so wait for another.
        if any(each.age < MIN_TRAINED_AGE for each in self._partners.values()):
            # A partner that fell asleep early holds the model back until the next epoch.
            pace = self._state.pace
            pace.n_due = max(pace.n_due, RETRAIN_EXCHANGES)
        models = [own, *(each.weights for each in self._partners.values())]
        mixed = aggregate_robustly(models, own, ATTACKERS)
        replica.weights = {
            spec.name: mixed[start:stop].reshape(spec.shape)
            for spec, start, stop in self._manifest.pieces
        }

    def _flatten(self, arrays: Arrays) -> Floats:
        return np.concatenate([np.ravel(arrays[spec.name]) for spec in self._manifest.tensors])
