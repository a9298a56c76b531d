"""The `statistics` part: additive sufficient statistics, averaged in epochs (Jelasity's restart
mechanism).

An average that never restarts would retain departed peers' data and Byzantine inputs forever. Each
epoch therefore starts from local statistics, and a peer that sees a higher epoch restarts into it.
The converged result is used until the next epoch converges, so a departed peer is unlearned
exactly.

A new peer joins the running epoch, and changed data is added as a difference, because a restart
would expose every peer's local statistics to a partner again. A peer starts in epoch 0, in which
nothing is exchanged; two such peers start epoch 1 when they meet.

The scalar `starter` is 1 at the peer that started the epoch and 0 elsewhere, so its mean is the
reciprocal of the peer count. That fails if a device goes offline before the average has converged,
so a sketch counts the devices too, and results take their `starter` from it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any, ClassVar, Final, NamedTuple

import numpy as np

from protocol.device_counts import MAX_HASHES
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.merge_rules import measure_relative_distance
from protocol.tensors import Arrays

from ....learning.stats.sufficient_statistics import (
    estimate_peer_count,
    has_several_peers,
    pooled_rows,
)
from ....learning.variants.unsent_statistics import (
    Total,
    is_summed_classifier,
    label_counted,
    select_counted,
)
from ...model_state.base import ModelInUse, TaskContext
from ...model_state.counted_statistics import CountedStatistics
from ...model_state.model_count import count_average, is_whole
from ...persisted_records import HoldState, KeepResult, KeepShown, Saved, StoreValue
from .device_sketch import DeviceSketch
from .gossip_average import AveragedPart

MIN_MIXING_EXCHANGES: Final = 10
"""Exchanges after which an unconverged average represents many devices. Each one halves the local
share.
"""

MIN_GROWTH_FACTOR: Final = 1.25
"""Factor by which an unconverged average must exceed the current result's row count to replace
it.
"""

MIN_ESTIMATE_EXCHANGES: Final = 4
"""Exchanges after which the average serves as a provisional feature scaling. It then mixes up to
sixteen devices.
"""

PROTECTED_EXCHANGES: Final = 80
PROTECTED_S: Final = 600.0
"""The exchanges, and at most the seconds, for which departures cannot end an epoch whose
predecessor was cut short.

Random partners agree to about six digits after half as many exchanges.
"""

ROUGH_TOLERANCE: Final = 1e-2
"""Relative change per exchange below which a protected epoch's average is used, although arriving
rows keep it from converging.
"""

DEPARTURE_STORAGE_NAME: Final = "last departure"

ERASED_EPOCHS: Final = "erased-epochs"
"""Store namespace of the epoch number at which each erased task resumes, keyed by the task id."""


class PooledEstimate(NamedTuple):
    """A peer's best knowledge of the mean statistics of several devices."""

    arrays: Arrays
    is_converged: bool


class StatisticsPart(AveragedPart):
    """Averages a task's sufficient statistics across peers by gossip, and keeps the result from
    which the model is built.
    """

    name = "statistics"
    storage_name = "own"
    has_own_epochs = True
    is_fetched = True
    makes_model = True

    begins_epochs: ClassVar = True
    """True if departures and other changes are handled by starting a new epoch."""

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        self._seen: tuple[Arrays | None, KeepResult | None, bool, bool] | None = None
        """Inputs of the last `publish` call, cached to skip repeated work."""
        self._shared = self.result if self.is_shared else None
        self.counted = CountedStatistics(context.task_id, context.task, context.states)
        self._has_new_input = False
        departure = context.states.get(DEPARTURE_STORAGE_NAME)
        self._departed_in = None if departure is None else departure.epoch.number
        """The number of the last epoch in which a departure was noticed. It is stored, because
        nothing reports that departure again after a restart.
        """
        self._saved_departure = self._departed_in
        self._interrupted_exchanges = 0
        """The exchanges in the consecutive earlier epochs that ended before they had converged."""
        self.withdrawals: dict[PeerId, int] = {}
        """The times at which devices withdrew their stored statistics, if the task has any."""
        self.holds_blank_card = False
        """True if a device has withdrawn its stored statistics, or restricts their recipients."""
        self.n_known_devices = 1
        """The number of participants in this peer's view at its last exchange, including itself."""
        if self.exchanges_in_epoch > 0:
            self.devices = DeviceSketch.from_facts(context.states[self.name].facts, self._me)

    @property
    def sketch_epoch(self) -> Epoch | None:
        return self.epoch

    @property
    def stored(self) -> Mapping[PeerId, Arrays]:
        """The stored statistics of each device, if the result comes from those."""
        return {}

    @property
    def has_own_card(self) -> bool:
        """True if this device's stored statistics have entered a result."""
        return False

    @property
    def number(self) -> int:
        """The sequence number of the current or most recent averaging period (epoch)."""
        return self._epoch.number

    @property
    def has_contributed(self) -> bool:
        """True if other peers' state includes a contribution from this device."""
        return self.exchanges_in_epoch > 0

    @property
    def is_counted(self) -> bool:
        """True if the federated statistics include this device's data, or will without further
        action.
        """
        return True

    # Participation

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Any]:
        counted = select_counted(label_counted(self._task, own))
        records: list[Any] = []
        if counted:
            records += self.counted.record(self._epoch, counted, self.result)
        n_disturbed = self.disturbed
        records += self.set_local_input(own, now)
        self._has_new_input |= self.disturbed > n_disturbed
        return records

    def find_total(self) -> Total | None:
        """Return the result of a summed classifier with this device's part of it, or None."""
        if self.result is None or not is_summed_classifier(self._task):
            return None
        return self.counted.find_total(self.result, self._list_sessions())

    def _list_sessions(self) -> Sequence[KeepShown]:
        """Return the secure aggregation sessions that this device has entered."""
        return ()

    def withdraw(self) -> None:
        """Stop contributing local statistics. Data that was already averaged remains until the
        neighbours restart the average.

        A peer that rejoins forces such a restart, because its data would otherwise count twice.
        """
        if self.mixed is not None and self.exchanges_in_epoch:
            self._epoch = self.next_epoch()
        super().withdraw()

    def make_erasure_record(self) -> StoreValue:
        """Return the record that keeps the epoch number when the task's state is erased.

        Without it, a restarted peer could rejoin an epoch that already holds its rows (SPEC 5.1.8).
        """
        return StoreValue(ERASED_EPOCHS, self._task_id.hex(), self._epoch.number.to_bytes(8, "big"))

    def restore_erased_epoch(self, saved: Saved) -> None:
        """Resume at the epoch number of `make_erasure_record`, unless a later state is stored."""
        stored = saved.values.get(ERASED_EPOCHS, {}).get(self._task_id.hex(), b"")
        number = int.from_bytes(stored, "big")
        if self.begins_epochs and number > self._epoch.number:
            self._epoch = Epoch(number, self._me)

    # Epochs

    def enter(self, epoch: Epoch, now: float) -> list[Any]:
        records = self._publish_rough_average()
        self._interrupted_exchanges += self.exchanges_in_epoch
        if self.rounds.is_settled:
            self._interrupted_exchanges = 0
        self.devices = DeviceSketch.from_peer(self._me)
        return [*super().enter(epoch, now), *records]

    @property
    def _is_starved(self) -> bool:
        """True if restarts have kept the average from converging. A few exchanges are lost whenever
        several peers restart at once.
        """
        return self._interrupted_exchanges >= MIN_MIXING_EXCHANGES and not self.rounds.is_settled

    def is_protected(self, now: float) -> bool:
        """Return True if a departure must not end the epoch yet. Otherwise, frequent departures
        would let no epoch produce a result.
        """
        return (
            self._is_starved
            and self.exchanges_in_epoch < PROTECTED_EXCHANGES
            and now < self.began + PROTECTED_S
        )

    def _publish_rough_average(self) -> list[Any]:
        """Use the average of a protected epoch that ends close to convergence, and return the
        records to persist.
        """
        if not self._is_starved or self.mixed is None or self._task.is_stepwise:
            return []
        if (
            estimate_peer_count(self.mixed) is None
            or self.exchanges_in_epoch < PROTECTED_EXCHANGES // 2
            or self.last_change > ROUGH_TOLERANCE
        ):
            return []
        result = self._make_result(self.mixed, is_settled=False)
        self._use(result)
        if has_several_peers(result.facts["peers"]):
            self._shared = result
        return [result]

    def note_departure(self) -> None:
        """Record that the running average and the result may hold a device that has left."""
        if self.begins_epochs and self.is_taking_part:
            self._departed_in = self._epoch.number

    @property
    def needs_epoch(self) -> bool:
        """True if the running average may hold rows that were removed."""
        return self._departed_in == self._epoch.number

    @property
    def holds_departed(self) -> bool:
        """True if the result may hold rows that were removed."""
        if self._departed_in is None or self.result is None:
            return False
        return self.result.epoch.number <= self._departed_in

    def synchronize(self, now: float) -> list[Any]:
        if self._departed_in == self._saved_departure:
            return []
        self._saved_departure = self._departed_in
        assert self._departed_in is not None
        epoch = Epoch(self._departed_in, self._me)
        return [HoldState(self._task_id, DEPARTURE_STORAGE_NAME, epoch, {}, {})]

    def next_epoch(self) -> Epoch:
        return Epoch(self._epoch.number + 1, self._me)

    def resolve_epoch(self, theirs: Epoch) -> Epoch:
        """Return the averaging period (epoch) to join: the neighbour's (`theirs`), or a new one if
        neither peer has started averaging.
        """
        if self.is_taking_part and self._epoch.number == theirs.number == 0:
            return self.next_epoch()
        return theirs

    def get_prerequisite(self, epoch: Epoch) -> str | None:
        return None

    # Results

    def estimate_pooled(self) -> PooledEstimate | None:
        """Return the running average, or None while it reflects too few devices."""
        if self.mixed is None:
            return None
        if self.rounds.is_settled and has_several_peers(estimate_peer_count(self.mixed)):
            result = self._make_result(self.mixed, is_settled=True)
            return PooledEstimate(result.arrays, is_converged=True)
        if self.exchanges_in_epoch >= MIN_ESTIMATE_EXCHANGES:
            return PooledEstimate(self.mixed, is_converged=False)
        return None

    def count_present(self) -> int:
        """Return the number of devices that are known to have taken part in the running epoch."""
        if self.mixed is None or not self.rounds.is_settled:
            return self.devices.count
        # Beside older releases, the sketch is only a lower bound.
        return count_average(
            self.mixed, self.devices, self.n_known_devices, is_converged=True
        ).peers

    def get_publishable_arrays(self, *, is_alone: bool) -> Arrays | None:
        """Return the statistics to build the model from, which by default are the running
        average.
        """
        return self.mixed

    def publish(self, *, is_alone: bool) -> KeepResult | None:
        """Update the model's statistics from the running gossip average, and return them, or None
        if nothing was updated.

        An unconverged average replaces a converged federated result only if it covers far more
        rows.
        """
        arrays = self.get_publishable_arrays(is_alone=is_alone)
        inputs = (arrays, self.result, self.rounds.is_settled, is_alone)
        if arrays is None or (
            self._seen is not None and all(a is b for a, b in zip(inputs, self._seen, strict=True))
        ):
            return None
        self._seen = inputs
        if is_alone:
            # All other devices have left, so the last joint result must no longer be served.
            self._shared = None
        is_settled = is_alone or (self.rounds.is_settled and self.exchanges_in_epoch > 0)
        result = self._make_result(arrays, is_settled=is_settled)
        arrays = result.arrays
        if not is_settled and self.result is not None:
            is_first = not self.result.facts["is_settled"] or self.result.facts["peers"] <= 1
            if (
                not (is_first or self._has_grown(arrays))
                or self.exchanges_in_epoch <= self.result.facts["exchanges"]
            ):
                return None
        current = self.result
        is_same_epoch = (
            current is not None
            and current.epoch == self._epoch
            and current.facts["is_settled"] == is_settled
        )
        if (
            current is not None
            and is_same_epoch
            and measure_relative_distance(self.manifest, arrays, current.arrays) <= self.tolerance
        ):
            return None
        self._use(result)
        return result

    def _make_result(self, average: Arrays, *, is_settled: bool) -> KeepResult:
        """Return the result for an average of the current epoch, with its number of devices."""
        arrays = dict(average)
        facts: dict[str, Any] = {"is_settled": is_settled, "exchanges": self.exchanges_in_epoch}
        facts |= self.counted.describe_input(self.own)
        if self.exchanges_in_epoch == 0:
            facts["peers"] = estimate_peer_count(average) or 1.0
            return KeepResult(self._task_id, self.name, self._epoch, arrays, facts)
        count = count_average(average, self.devices, self.n_known_devices, is_converged=is_settled)
        if count.is_rows_estimated:
            # Models, and peers that fetch the result, derive their totals from this entry.
            arrays["starter"] = np.array(1.0 / count.peers)
        facts["peers"] = float(count.peers)
        facts["is_peers_estimated"] = count.is_peers_estimated
        facts["is_rows_estimated"] = count.is_rows_estimated
        return KeepResult(self._task_id, self.name, self._epoch, arrays, facts)

    def _make_state_record(self) -> HoldState:
        record = super()._make_state_record()
        if self.exchanges_in_epoch == 0:
            return record
        return replace(record, facts={**record.facts, **self.devices.to_facts()})

    def _has_grown(self, arrays: Arrays) -> bool:
        """Return True if the running average has been through enough gossip steps and covers far
        more rows than the model in use.
        """
        current = pooled_rows(self.result.arrays) if self.result is not None else None
        rows = pooled_rows(arrays)
        return (
            self.exchanges_in_epoch >= MIN_MIXING_EXCHANGES
            and rows is not None
            and current is not None
            and rows >= MIN_GROWTH_FACTOR * current
        )

    def _use(self, result: KeepResult) -> None:
        self._result = result
        self._seen = None
        self.has_new_model = True
        self._has_new_input = False
        if self.is_shared:
            self._shared = result

    def erase(self) -> None:
        super().erase()
        self.counted.clear()
        self._shared = None

    def on_fetched(
        self, epoch: Epoch, arrays: Arrays, now: float, *, is_listening: bool
    ) -> list[Any]:
        """Adopt converged statistics downloaded from a neighbour, and return the records to
        persist.

        A contributing peer ignores them unless they are newer than its own last converged
        statistics.
        """
        if self._shared is not None and self._shared.epoch >= epoch and self.mixed is not None:
            return []
        if epoch.number == 0 and self.mixed is not None and self.exchanges_in_epoch > 0:
            # This is the scaling of a training run, which may be rougher than the running average.
            return []
        current = self.result
        if (
            current is not None
            and current.epoch == epoch
            and all(np.array_equal(arrays[n], current.arrays[n]) for n in current.arrays)
        ):
            return []
        peers = estimate_peer_count(arrays) or 1.0
        facts = {"is_settled": True, "exchanges": 0, "peers": peers}
        if not self._task.has_private_sums:
            # A fetched result does not tell whether every device stayed until it had converged.
            facts["is_peers_estimated"] = peers >= MAX_HASHES or not is_whole(peers)
            facts["is_rows_estimated"] = True
        result = KeepResult(self._task_id, self.name, epoch, dict(arrays), facts)
        self._use(result)
        return [result]

    @property
    def is_finished(self) -> bool:
        """False if the result is an intermediate one, such as that of an early iteration."""
        return self.result is None or bool(self.result.facts["is_settled"])

    @property
    def has_work(self) -> bool:
        return not self.rounds.is_settled

    @property
    def lacks_own_rows(self) -> bool:
        """True if this device's rows have changed since the result was computed."""
        return self._has_new_input

    @property
    def is_shared(self) -> bool:
        """True if several peers converged on the current result. Only such results are served to
        neighbours.
        """
        return (
            self.result is not None
            and bool(self.result.facts["is_settled"])
            and has_several_peers(self.result.facts["peers"])
        )

    @property
    def published(self) -> KeepResult | None:
        """The federated statistics that neighbours may download, or None if there are none yet.

        For a gradient-trained model, these are the statistics with which its features were
        standardized (SPEC 5.7.2).
        """
        for part in self._context.parts.values():
            if part.scale is not None:
                return KeepResult(self._task_id, self.name, part.scale.epoch, part.scale.arrays, {})
        return self._shared

    def get_current_model(self) -> ModelInUse | None:
        if self.result is None:
            return None
        return ModelInUse(
            {self.name: self.result.arrays}, self.result.epoch if self.is_shared else None
        )
