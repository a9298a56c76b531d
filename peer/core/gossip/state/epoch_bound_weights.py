"""The earlier rule of gossip training, whose scaling follows the epochs of the statistics
(SPEC 7.5).

It applies to `robust` tasks, and for as long as any contributor lacks training runs (SPEC 7.9.9).
Such a device can join or leave at any time, so each method decides anew which rule holds. Under the
earlier one, a device averages with its own row count and takes a fixed number of steps. Nothing
stands in for absent devices, because `control_variate_correction.py` removes them in each epoch.
Their influence fades only by further training, so exchanges slow down but never end.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, ClassVar

import numpy as np

from protocol.exchange import TERMS_PREFIX, Epoch, Refusal
from protocol.tensors import Array, Arrays

from ....learning.training import gossip_sgd
from ...events import Train
from ...jobs import UpdateWeights
from ...model_state.base import Snapshot
from ...persisted_records import HoldState, KeepResult
from .data_changes import has_data_changed
from .sgd_replica import add_prefix, select_prefix
from .training_pace import RETRAIN_EXCHANGES
from .training_run import TrainingRun
from .weights import WeightsPart


class CompatibleWeights(WeightsPart):
    """Weights that fall back on the epoch-bound rule while their run `follows_epochs`."""

    has_runs: ClassVar = True
    """True if the part can train independently of the epochs of the statistics."""

    def _create_first_run(self) -> TrainingRun:
        return TrainingRun(follows_epochs=not self.has_runs)

    def _reset_training(self) -> None:
        super()._reset_training()
        self.taken = gossip_sgd.zero_control_variate(self._task)
        """The mean of all control variates that this peer has subtracted in the current epoch."""

    @property
    def sketch_epoch(self) -> Epoch | None:
        return super().sketch_epoch if self.has_runs else None

    # Data and scaling

    def _adapt_to_rows(self, earlier_rows: int) -> None:
        if not self.run.follows_epochs:
            super()._adapt_to_rows(earlier_rows)

    def synchronize(self, now: float) -> list[Any]:
        if not self.run.follows_epochs:
            return super().synchronize(now)
        statistics = self._context.parts["statistics"]
        statistics.rounds.slow_down(0.0)
        self.pace.is_stale = False
        self.pace.is_resting = False
        self._is_awaiting_news = False
        if statistics.result is None or not statistics.result.facts["is_settled"]:
            return []
        return self.prepare(statistics.result, now)

    def prepare(self, statistics: KeepResult, now: float) -> list[Any]:
        if not self._has_scaling_of(statistics):
            self.taken = gossip_sgd.zero_control_variate(self._task)
            if self.run.follows_epochs and self._has_other_data(statistics):
                self.pace.eager = RETRAIN_EXCHANGES
        return super().prepare(statistics, now)

    def _has_other_data(self, statistics: KeepResult) -> bool:
        current = self.preparation
        return current is not None and has_data_changed(current.arrays, statistics.arrays)

    @property
    def _is_young(self) -> bool:
        return super()._is_young and not self.run.follows_epochs

    def _rescale_result(self, result: KeepResult, before: Arrays, after: KeepResult) -> KeepResult:
        if self.run.follows_epochs:
            result = replace(result, facts={**result.facts, "peers": after.facts["peers"]})
        return super()._rescale_result(result, before, after)

    def recentre(self, shift: Arrays) -> list[Any]:
        """Centre this peer's control variate on `shift`, the latest estimate of the mean over all
        peers. Return the records to persist.
        """
        if all(np.array_equal(shift[name], self.taken[name]) for name in shift):
            return []
        self.replica.control = {
            name: value - (shift[name] - self.taken[name])
            for name, value in self.replica.control.items()
        }
        self.taken = dict(shift)
        return [self._make_state_record()]

    @property
    def uncentred(self) -> dict[str, Array]:
        """This peer's SGD control variate without centring, that is, with the estimated mean over
        all peers added back.
        """
        return {name: value + self.taken[name] for name, value in self.replica.control.items()}

    # Training and exchanges

    def next_job(self, *, has_partners: bool = True) -> Train | None:
        # No run will discard the updates that precede the first exchange, so all are worthwhile.
        return super().next_job(has_partners=has_partners and not self.run.follows_epochs)

    def _plan_update(self, seed: int, number: int) -> UpdateWeights:
        if self.run.follows_epochs:
            return UpdateWeights(seed, number)
        return super()._plan_update(seed, number)

    def _update_anchors(self) -> None:
        if self.run.follows_epochs:
            self.absent = frozenset()
        super()._update_anchors()

    def _save_local_update(self) -> list[Any]:
        if self.run.follows_epochs:
            return [self._make_state_record()]
        return super()._save_local_update()

    @property
    def _is_exchange_due(self) -> bool:
        return self.run.follows_epochs or super()._is_exchange_due

    def snapshot(self) -> Snapshot | Refusal:
        snapshot = super().snapshot()
        if self.run.follows_epochs and isinstance(snapshot, Snapshot):
            return replace(snapshot, weight=self.rows, terms=None)
        return snapshot

    def _get_counted_statistics(self) -> KeepResult | None:
        return self.preparation if self.run.follows_epochs else super()._get_counted_statistics()

    def _mix(self, delta: Arrays) -> None:
        # An exchange ends under the rule with which it began, and only runs give it terms.
        if select_prefix(delta, TERMS_PREFIX):
            super()._mix(delta)
            return
        replica = self.replica
        self._last_weight = replica.control_rows
        replica.weights, replica.control = gossip_sgd.apply_exchange(
            self._task, replica.weights, replica.control, delta
        )

    def _measure_disagreement(self, delta: Arrays) -> None:
        if not self.run.follows_epochs:
            super()._measure_disagreement(delta)

    # The model in use

    def _count_devices(self) -> dict[str, Any]:
        if self.run.follows_epochs and self.preparation is not None:
            return {"peers": self.preparation.facts["peers"]}
        return super()._count_devices()

    def _get_evaluation_epoch(self) -> Epoch | None:
        return self.epoch if self.run.follows_epochs else super()._get_evaluation_epoch()

    @property
    def rest_at(self) -> float | None:
        return None if self.run.follows_epochs else super().rest_at

    @property
    def _has_finished(self) -> bool:
        return self.has_plateaued if self.run.follows_epochs else super()._has_finished

    @property
    def progress(self) -> float | None:
        return None if self.run.follows_epochs and self.has_plateaued else super().progress

    # Storage

    def _restore(self, saved: HoldState) -> None:
        super()._restore(saved)
        self.taken = select_prefix(saved.arrays, "taken/") or self.taken

    def _make_state_record(self) -> HoldState:
        record = super()._make_state_record()
        if self.run.follows_epochs:
            return replace(record, arrays={**record.arrays, **add_prefix("taken/", self.taken)})
        return record
