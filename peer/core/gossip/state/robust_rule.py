"""Byzantine-robust gossip training of a built-in model's weights (the `robust` protocol,
SPEC 14.6).

Exchanges are those of gossip SGD, but a peer does not move halfway to its partner. It keeps the
latest weights of its recent partners and adopts their robust aggregate. Row counts and control
variates are not used, because an attacker could claim any value for them.

The task has no training runs, because any member could restart one or set its scaling. Its scaling
follows the epochs of the statistics instead. The influence of a device that has left only fades by
further training, so exchanges slow down but never end.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays

from ....learning.local_statistics import layout
from ....learning.stats.sufficient_statistics import Floats
from ....learning.training.robust_aggregation import aggregate_robustly
from ....learning.training.shared_scaling import has_narrowed
from ...model_state.base import Scaling
from ..rounds.gossip import GossipRounds
from .data_changes import has_data_changed
from .device_sketch import DeviceSketch
from .local_updates import UpdatePlan
from .run_state import RunState
from .sleepers import Sleepers
from .training_pace import FULL_RATE_EXCHANGES, RETRAIN_EXCHANGES
from .training_rule import MAX_SOLO_UPDATES, ExchangeOffer, TrainingRule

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


class RobustRule(TrainingRule):
    """Updates the weights by robust aggregation of recent partners' instead of averaging."""

    may_rest = False

    def __init__(self, state: RunState, sleepers: Sleepers) -> None:
        super().__init__(state)
        self._sleepers = sleepers
        self._manifest = layout(state.task, "weights")
        self._partners: dict[PeerId | None, PartnerWeights] = {}

    def forget_partners(self) -> None:
        # The partners' weights are in the previous scaling, and some of them may have left.
        self._partners = {}

    def note_rows(self, earlier_rows: int) -> bool:
        return False

    def choose_slowdown(self) -> float:
        return 0.0

    def takes_scaling(self, converged: Scaling) -> bool:
        return True

    def convert(self, before: Scaling, after: Scaling) -> Mapping[str, Any]:
        if has_data_changed(before.arrays, after.arrays):
            self._state.pace.n_due = RETRAIN_EXCHANGES
        self._state.replica.rescale(before.arrays, after.arrays, is_young=False)
        return {"peers": after.peers}

    def must_restart(self, scaling: Scaling) -> bool:
        # Weights cannot follow a corrected unit. All devices see that in the same statistics, so
        # they start afresh together without a message.
        state = self._state
        if state.scaling is None or state.age == 0:
            return False
        is_corrected = has_narrowed(state.task, state.scaling.arrays, scaling.arrays)
        return is_corrected or state.replica.is_oversized

    def update_pace(self, now: float) -> None:
        pace = self._state.pace
        pace.is_stale = False
        pace.is_resting = False
        pace.is_awaiting_news = False

    def count_solo_updates(self, *, has_partners: bool) -> int:
        # No run will discard the updates that precede the first exchange, so all are worthwhile.
        return MAX_SOLO_UPDATES

    def plan_update(self) -> UpdatePlan:
        return UpdatePlan()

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

    def review_exchange(self, delta: Arrays) -> None:
        self._sleepers.note_absent(())

    def count_devices(self, sketch: DeviceSketch) -> Mapping[str, Any]:
        assert self._state.scaling is not None
        return {"peers": self._state.scaling.peers if self._state.n_exchanges else 1.0}

    def get_evaluation_epoch(self) -> Epoch | None:
        return self._state.epoch

    def _flatten(self, arrays: Arrays) -> Floats:
        return np.concatenate([np.ravel(arrays[spec.name]) for spec in self._manifest.tensors])
