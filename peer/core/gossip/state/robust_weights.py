"""Byzantine-robust gossip training of a built-in model's weights (the `robust` protocol,
SPEC 14.6).

Exchanges are those of gossip SGD, but a peer does not move halfway to its partner. It keeps the
latest weights of its recent partners and adopts their robust aggregate. Row counts and control
variates are not used, because an attacker could claim any value for them.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Any, Final

import numpy as np

from protocol.exchange import Refusal
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays

from ....learning.stats.sufficient_statistics import Floats
from ....learning.training.robust_aggregation import aggregate_robustly
from ...model_state.base import Snapshot, TaskContext
from ...persisted_records import KeepResult
from ..rounds.gossip import GossipRounds
from .epoch_bound_weights import CompatibleWeights

MAX_PARTNERS: Final = 9
"""The number of partners whose weights are kept. Older weights would slow down training more than
they protect it.
"""

ATTACKERS: Final = 1
"""The number of aggregated models that may be poisoned. Allowing for more costs several points of
accuracy on skewed data.
"""


class RobustWeights(CompatibleWeights):
    """Model weights that are updated by Byzantine-robust aggregation of recent partners' weights
    instead of pairwise averaging.
    """

    has_runs = False
    """Any member can restart a run or set its scaling, so one attacker could prevent training."""

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        self._partners: dict[PeerId | None, Floats] = {}

    def prepare(self, statistics: KeepResult, now: float) -> list[Any]:
        if statistics.epoch != self.epoch:
            # Their feature scaling is outdated, and some of them may have left.
            self._partners.clear()
        return super().prepare(statistics, now)

    def snapshot(self) -> Snapshot | Refusal:
        snapshot = super().snapshot()
        return snapshot if isinstance(snapshot, Refusal) else replace(snapshot, weight=1)

    def check_weight(self, weight: int) -> str | None:
        return None if weight == 1 else "weight"

    def recentre(self, shift: Arrays) -> list[Any]:
        return []

    def _mix(self, delta: Arrays) -> None:
        assert isinstance(self.rounds, GossipRounds)
        own = self._flatten(self.replica.weights)
        self._partners.pop(self.rounds.partner_now, None)
        self._partners[self.rounds.partner_now] = own + 2 * self._flatten(delta)
        if len(self._partners) > MAX_PARTNERS:
            del self._partners[next(iter(self._partners))]
        if len(self._partners) == 1 and self.rounds.company > 1:
            return  # A single partner cannot be outvoted, so wait for another.
        models = [own, *self._partners.values()]
        mixed = aggregate_robustly(models, own, ATTACKERS)
        self.replica.weights = {
            spec.name: mixed[start:stop].reshape(spec.shape)
            for spec, start, stop in self.manifest.pieces
        }

    def _flatten(self, arrays: Arrays) -> Floats:
        return np.concatenate([np.ravel(arrays[spec.name]) for spec in self.manifest.tensors])
