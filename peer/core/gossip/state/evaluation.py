"""The `evaluation` part, which averages the federated model's scores on each device's held-out
data.

Scores belong to one model, so the part uses the epoch of that model's statistics and restarts from
local scores when the model is replaced. A score that changes within an epoch is applied as a
difference. A sleeping device cannot change its sums, so a new training run needs a new epoch too.

An epoch that is derived from stored statistics has no starter, from whose share the number of
devices would follow. The part therefore also keeps a sketch of its partners, which is never sent.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Any, Final

import numpy as np

from protocol.exchange import Epoch
from protocol.tensors import Arrays

from ....learning import evaluation
from ....learning.score_fields import Evaluation
from ....learning.stats.sufficient_statistics import Floats, estimate_peer_count
from ...model_state.base import TaskContext
from ...persisted_records import HoldState
from .device_sketch import DeviceSketch
from .gossip_average import AveragedPart
from .statistics import StatisticsPart
from .weights import WeightsPart

ENOUGH_EXCHANGES: Final = 6
"""Exchanges after which the average is reported. By then it covers about sixty devices, or all of
them.
"""

TRAINING_SLOWDOWN: Final = 8.0
"""The usual periods between exchanges during training. Scores then change every second, and
averaging each to convergence would take more exchanges than the training itself.
"""


def count_devices(shares: Floats, n_met: int, n_participants: int) -> int:
    """Return a lower bound on the devices in an averaged histogram, of which `n_met` are known.

    Once the average over n devices has converged, every share is a multiple of 1 / n.
    """
    for n_devices in range(n_met, n_participants + 1):
        counts = n_devices * shares
        if np.allclose(counts, counts.round(), rtol=0.0, atol=1e-6):
            return n_devices
    return n_met


class EvaluationPart(AveragedPart):
    """Running average of all peers' evaluation statistics."""

    name = "evaluation"
    storage_name = "own evaluation"
    precedence = 3

    _ready: tuple[Epoch, Arrays] | None = None

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        if self.exchanges_in_epoch > 0:
            self.devices = DeviceSketch.from_facts(context.states[self.name].facts, self._me)
        saved = context.states.get(self.name)
        self._run: int | None = None if saved is None else saved.facts.get("run")
        """The training run whose model this device served when it entered the epoch."""

    @property
    def _served_run(self) -> int | None:
        weights = self._context.parts.get("weights")
        return weights.served.run_number if isinstance(weights, WeightsPart) else None

    @property
    def _is_outdated(self) -> bool:
        """True if the average may hold sums of a discarded run, from a device that sleeps."""
        return self._run is not None and self._run != self._served_run

    @property
    def needs_epoch(self) -> bool:
        """True if the average is outdated, and the statistics are still in its epoch."""
        if not self._is_outdated or not self.is_taking_part:
            return False
        statistics = self._context.parts["statistics"]
        assert isinstance(statistics, StatisticsPart)
        is_current = statistics.result is not None and statistics.result.epoch == self._epoch
        return is_current and statistics.is_shared and statistics.number == self._epoch.number

    @property
    def sketch_epoch(self) -> Epoch | None:
        return self.epoch

    @property
    def wants_exchange(self) -> bool:
        """False once the scores of a resting model have converged. Partners are still answered."""
        weights = self._context.parts.get("weights")
        is_resting = isinstance(weights, WeightsPart) and weights.served.is_resting
        return self.is_taking_part and not (is_resting and self.rounds.is_settled)

    def synchronize(self, now: float) -> list[Any]:
        weights = self._context.parts.get("weights")
        is_training = isinstance(weights, WeightsPart) and weights.progress is not None
        self.rounds.slow_down(TRAINING_SLOWDOWN if is_training else 0.0)
        return []

    def reuse_scores(self, epoch: Epoch) -> None:
        """Contribute the last scores to a new epoch, because the model has not changed."""
        if self.own is not None:
            self._ready = epoch, self._ready[1] if self._ready else self.own

    def on_scored(self, epoch: Epoch, sums: Arrays) -> None:
        self._ready = epoch, sums

    def take_ready(self) -> tuple[Epoch, Arrays] | None:
        ready, self._ready = self._ready, None
        return ready if self._context.parts["statistics"].epoch is not None else None

    def restart(self, epoch: Epoch, own: Arrays, now: float) -> list[Any]:
        if epoch == self._epoch and self.own is not None:
            return self.set_local_input(own, now)
        self.own = dict(own)
        self._run = self._served_run
        self.devices = DeviceSketch.from_peer(self._me)
        return [*self.enter(epoch, now), self._make_input_record()]

    def withdraw(self) -> None:
        super().withdraw()
        self._ready = None  # Pending scores must not be shared after withdrawal.

    def summary(self) -> Evaluation | None:
        """Return the federated evaluation metrics, or None until enough devices are included."""
        is_mixed = self.rounds.is_settled or self.exchanges_in_epoch >= ENOUGH_EXCHANGES
        if self.mixed is None or not is_mixed or self._is_outdated:
            return None
        mean = dict(self.mixed)
        if estimate_peer_count(mean) is None:
            mean["starter"] = np.array(1.0 / self._count_devices(mean))
        return evaluation.summarize_evaluation(self._task, mean)

    def _count_devices(self, mean: Arrays) -> int:
        statistics = self._context.parts["statistics"].result
        if statistics is None or not self.rounds.is_settled:
            return self.devices.count
        return count_devices(mean["devices"], self.devices.count, round(statistics.facts["peers"]))

    def _make_state_record(self) -> HoldState:
        record = super()._make_state_record()
        facts = {**record.facts, **self.devices.to_facts()}
        if self._run is not None:
            facts["run"] = self._run
        return replace(record, facts=facts)
