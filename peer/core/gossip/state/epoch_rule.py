"""The earlier rule of gossip training, whose scaling follows the epochs of the statistics
(SPEC 7.5).

It applies for as long as any contributor lacks training runs (SPEC 7.9.9), and `robust_rule.py`
builds on it. A device averages with its own row count and takes a fixed number of steps. Nothing
stands in for absent devices, because `control_variate_correction.py` removes them in each epoch.
Their influence fades only by further training, so exchanges slow down but never end.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar

import numpy as np

from protocol.exchange import Epoch
from protocol.tensors import Array, Arrays

from ....learning.training import gossip_sgd
from ...model_state.base import Scaling
from .data_changes import has_data_changed
from .device_sketch import DeviceSketch
from .local_updates import UpdatePlan
from .run_state import RunState
from .sleepers import Sleepers
from .training_pace import RETRAIN_EXCHANGES
from .training_rule import MAX_SOLO_UPDATES, ExchangeOffer, TrainingRule


class EpochRule(TrainingRule):
    """Trains in the scaling of the latest converged statistics."""

    may_rest = False

    allows_runs: ClassVar = True
    """True if the task uses training runs whenever all its contributors can."""

    def __init__(self, state: RunState, sleepers: Sleepers) -> None:
        super().__init__(state)
        self._sleepers = sleepers
        self.begin_epoch()

    def begin_epoch(self, taken: Arrays | None = None) -> None:
        """Forget what belongs to the previous scaling. `taken` is a stored value to resume with."""
        self.taken = taken or gossip_sgd.zero_control_variate(self._state.task)
        """The mean of all control variates that this peer has subtracted in the current epoch."""

    def must_restart(self, scaling: Scaling) -> bool:
        """Return True if this device discards its weights instead of training on in `scaling`."""
        return False

    def recentre(self, shift: Arrays) -> bool:
        """Centre this peer's control variate on `shift`, the latest estimate of the mean over all
        peers. Return True if that has changed it.
        """
        if all(np.array_equal(shift[name], self.taken[name]) for name in shift):
            return False
        replica = self._state.replica
        replica.control = {
            name: value - (shift[name] - self.taken[name])
            for name, value in replica.control.items()
        }
        self.taken = dict(shift)
        return True

    @property
    def uncentred(self) -> dict[str, Array]:
        """This peer's control variate with the estimated mean over all peers added back."""
        control = self._state.replica.control
        return {name: value + self.taken[name] for name, value in control.items()}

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
        return ExchangeOffer(self._state.rows)

    def check_weight(self, weight: int) -> str | None:
        scaling = self._state.scaling
        return None if scaling is None else self._limit_weight(weight, scaling.arrays)

    def mix(self, delta: Arrays) -> None:
        replica = self._state.replica
        self._state.last_weight = replica.control_rows
        replica.weights, replica.control = gossip_sgd.apply_exchange(
            self._state.task, replica.weights, replica.control, delta
        )

    def review_exchange(self, delta: Arrays) -> None:
        self._sleepers.note_absent(())

    def count_devices(self, sketch: DeviceSketch) -> Mapping[str, Any]:
        assert self._state.scaling is not None
        return {"peers": self._state.scaling.peers if self._state.n_exchanges else 1.0}

    def get_evaluation_epoch(self) -> Epoch | None:
        return self._state.epoch
