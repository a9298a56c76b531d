"""The `drift` part, which recentres the control variates once per epoch.

It runs only while the weights follow the epochs, for the sake of a participant without training
runs. Recentring over the devices that are online removes the influence of all others, whether they
have left or are merely switched off.

It averages n * h over the network, where n is a peer's row count and h its control variate. Each
peer contributes its value on entering the weights' epoch, before exchanging any weights. Weight
exchanges stay within an epoch and preserve the sum of n * h, so the contributions remain valid
while training continues.

When the average converges, each peer subtracts it. If it changes later, because a peer joins or
data changes, each peer subtracts the difference (`EpochRule.recentre`). Both happen in the
exchange's transaction, so nothing is subtracted twice.

As part of the statistics, this average would miscount weight exchanges that straddle a restart.
"""

from __future__ import annotations

from random import Random
from typing import Any, Final

from protocol.exchange import Epoch
from protocol.tensors import Array, Arrays

from ....learning.training.control_variate_drift import (
    compute_correction,
    from_weighted_control,
    local_drift,
    measure_change,
    weighted_control,
)
from ...model_state.base import TaskContext
from .gossip_average import AveragedPart
from .weights import WeightsPart

DRIFT_TOLERANCE: Final = 1e-4
"""Relative change below which the drift counts as converged. Errors cancel across peers, leaving
about 1% of this in the sum.
"""


class DriftPart(AveragedPart):
    """Estimates the row-weighted mean of all peers' control variates by gossip. Each peer subtracts
    it to keep their sum at zero.
    """

    name = "drift"
    storage_name = "own drift"
    precedence = 1
    keeps_moving = True
    encoding = "f32"
    """Single precision halves the traffic and is more accurate than the tolerance requires."""

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        self.tolerance = DRIFT_TOLERANCE

    @property
    def weights(self) -> WeightsPart:
        """The component of the task's state that holds the model weights and the control variate to
        be corrected.
        """
        part = self._context.parts["weights"]
        assert isinstance(part, WeightsPart)
        return part

    def synchronize(self, now: float) -> list[Any]:
        """Restart the averaging of control variates if feature standardization has changed, and
        return the records to persist.

        The caller must store them in the same transaction as the new standardization.
        """
        if not self.weights.state.run.follows_epochs:
            return []
        epoch = self.weights.epoch
        if epoch is None or self.weights.state.rows == 0 or self._epoch == epoch:
            return []
        return self.begin(self.weights.state.rows, self.weights.state.replica.control, epoch, now)

    def begin(self, rows: int, control: Arrays, epoch: Epoch, now: float) -> list[Any]:
        """Start a new network average of the control variates with this peer's row-weighted value.
        Return the records to persist.
        """
        self.own = local_drift(rows, control)
        return [*self.enter(epoch, now), self._make_input_record()]

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Any]:
        """Reweight this peer's contribution to the network mean of the control variates after its
        number of training rows changes.
        """
        if self.own is None or self.mixed is None or float(self.own["rows"]) == rows:
            return []
        added_rows = rows - float(self.own["rows"])
        uncentred = self.weights.epoch_rule.uncentred
        before = weighted_control(self.own)
        weighted = {n: value + added_rows * uncentred[n] for n, value in before.items()}
        return self.set_local_input(from_weighted_control(rows, weighted), now)

    def apply_exchange(self, delta: Arrays, took_s: float, now: float) -> list[Any]:
        records = super().apply_exchange(delta, took_s, now)
        shift = self.shift
        if shift is not None and self.weights.epoch_rule.recentre(shift):
            records.append(self.weights.make_state_record())
        return records

    def _measure_change(self, delta: Arrays) -> float:
        assert self.mixed is not None
        return measure_change(delta, self.mixed)

    @property
    def wants_exchange(self) -> bool:
        """True if this peer has seen a nonzero control variate, so that there is something to
        average.

        All are zero at first, and sending them would cost as much as the weights. Any nonzero value
        spreads to all peers.
        """
        return (
            self.weights.state.run.follows_epochs
            and self.mixed is not None
            and bool(self.mixed["size"])
        )

    @property
    def shift(self) -> dict[str, Array] | None:
        """Correction to subtract from the control variate, or None until the average converges."""
        if not self.weights.state.run.follows_epochs:
            return None
        if self.mixed is not None and self.rounds.is_settled:
            return compute_correction(self.mixed)
        return None
