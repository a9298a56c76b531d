"""The `weights` part: the scaling, local updates and storage of a model that gossip SGD trains.

`sgd_replica.py` has the update rule, and `training_pace.py` the pace. Each round is a local update
of K steps followed by one exchange. Two peers exchange weights only in the same feature scaling,
which `training_run_sync.py` supplies. Weights are sent as int8, and both sides compute the
update from the transmitted bytes. A new run starts from the initial weights, and the previous model
is served until it has caught up.

`epoch_bound_weights.py` has the exceptions for tasks that cannot use training runs.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import replace
from random import Random
from typing import Any, Final

import numpy as np

from protocol.exchange import TERMS_PREFIX, Epoch, Refusal
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays
from protocol.training_runs import MAX_LISTED_CONTRIBUTORS

from ....learning.local_statistics import MAX_ROWS
from ....learning.models import learner_of
from ....learning.stats.sufficient_statistics import estimate_peer_count, pooled_rows
from ....learning.training import gossip_sgd
from ...events import Train
from ...jobs import UpdateWeights
from ...model_state.base import ModelInUse, Part, Snapshot, TaskContext
from ...persisted_records import HoldState, KeepResult
from .absence_anchor import AbsenceAnchor
from .device_sketch import DeviceSketch
from .run_handover import HANDOVER_EXCHANGES, RunHandover
from .sgd_replica import SgdReplica, add_prefix, select_prefix
from .statistics import StatisticsPart
from .training_pace import FULL_RATE_EXCHANGES, RETRAIN_EXCHANGES, STALE_SHARE, TrainingPace
from .training_run import TrainingRun

MIN_ANCHORED_EXCHANGES: Final = 80
"""Exchanges before which a network is not held in place for absent devices, because it has not
learned enough from those that are present.
"""

EARLY_EXCHANGES: Final = 40
EARLY_SLOWDOWN: Final = 4.0
"""During a peer's first weight exchanges, which gain the most, its statistics are exchanged this
many times less often.
"""

MAX_DISCARDED_UPDATES: Final = 10
"""Consecutive unusable local updates after which the task stops. Each draws other batches, so the
fault is then not one of chance.
"""

NO_STARTER: Final = PeerId(bytes(32))
"""The starter in the epoch of a run's device sketch."""

RUN_STORAGE_NAME: Final = "training run"

SAME_DATA_TOLERANCE: Final = 1e-6
"""Relative tolerance within which two epochs' averages count as the same data."""

MAX_SOLO_UPDATES: Final = 40
"""Local updates before meeting any peer: enough for a usable model, but few enough to limit
divergence.
"""

INTERIM_UPDATES: Final = 4
"""Local updates of a peer that is about to join a training run, which discards them."""

BUSY_MS: Final = 100
"""Retry delay in milliseconds given to a proposer during a local update, which takes about 10
ms.
"""


class TrainingDiverged(Exception):
    """Local training keeps producing weights that are not finite."""


class WeightsPart(Part):
    """Model weights, control variate and moving average for gossip SGD."""

    name = "weights"
    precedence = 2
    keeps_moving = True
    is_fetched = True
    makes_model = True
    job = UpdateWeights

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        self._random = Random(random.getrandbits(64))
        super().__init__(context, period_s, random)
        self._learner = learner_of(self._task)
        self.rows = 0
        self.is_training = False
        self.round = 0
        """The number of weight exchanges in all runs."""
        self.run = self._create_first_run()
        self.replica = SgdReplica(self._task)
        self._last_weight = 0
        """The averaging weight with which this peer took part in its last exchange."""
        self._handover = RunHandover()
        self.n_unreachable = 0
        """The number of contributors to the run that this peer has failed to reconnect to."""
        self._known_statistics = context.results.get("statistics")
        self._reset_training()
        if self.name in context.states:
            self._restore(context.states[self.name])
        if RUN_STORAGE_NAME in context.states:
            self.run = TrainingRun.from_facts(context.states[RUN_STORAGE_NAME].facts)

    def _create_first_run(self) -> TrainingRun:
        return TrainingRun()

    def _reset_training(self) -> None:
        self.replica.reset()
        self.preparation: KeepResult | None = None
        """The statistics with which features are standardized for training."""
        self.pace = TrainingPace()
        self.alone_rounds = 0
        self.is_trained = False
        self.has_departures = False
        """True if a contributor to the run is known to have left."""
        self._anchor = AbsenceAnchor()
        self.devices = DeviceSketch.from_peer(self._me)
        self._discarded_updates = 0
        """The number of consecutive local updates whose result was unusable."""
        self._start: Arrays | None = None
        """The weights from which the running local update started, or None if its result is no
        longer wanted.
        """

    def _restore(self, saved: HoldState) -> None:
        self.replica.restore(saved.arrays)
        self.round = int(saved.facts["round"])
        self.pace.eager = int(saved.facts.get("eager", 0))
        self.is_trained = bool(saved.facts["is_trained"])
        self.replica.control_rows = int(saved.facts.get("rows", 0))
        self.devices = DeviceSketch.from_facts(saved.facts, self._me)
        served = select_prefix(saved.arrays, "preparation/")
        training = select_prefix(saved.arrays, "training/")
        self._handover = RunHandover.from_facts(saved.facts, served if training else {})
        facts = {"is_settled": True, "exchanges": 0, "peers": saved.facts["peers"]}
        self.preparation = KeepResult(
            self._task_id, "statistics", saved.epoch, training or served, facts
        )

    @property
    def epoch(self) -> Epoch | None:
        """The id of the shared feature scaling, or None if there is none. Two peers can average
        their weights only if their ids match.
        """
        if self.scale is None:
            return None
        if self.scale.epoch.number == 0 and self.run.revision == 0:
            return None  # The scaling was fetched with a model, and its run is not known yet.
        return self.scale.epoch

    @property
    def sketch_epoch(self) -> Epoch | None:
        return Epoch(self.run.number, NO_STARTER)

    @property
    def scale(self) -> KeepResult | None:
        if self.preparation is not None and is_shared(self.preparation):
            return self.preparation
        return None

    @property
    def age(self) -> int:
        """The number of weight exchanges in the current run."""
        return self.round - self.run.first_round

    @property
    def _averaging_weight(self) -> int:
        """The weight with which this peer averages in a training run, unless it is stale."""
        assert self.scale is not None
        mean_rows = min(float(self.scale.arrays["rows"]), MAX_ROWS)
        return gossip_sgd.compute_averaging_weight(self.rows, mean_rows)

    @property
    def is_retraining(self) -> bool:
        """True if the model in use still holds a departed device or deleted rows, and is about to
        be replaced.
        """
        return self.has_departures or (bool(self._handover.scaling) and self._handover.age > 0)

    @property
    def served_contributors(self) -> Collection[PeerId]:
        """The known contributors to the model in use, which is the previous run's during a
        handover.
        """
        if self._handover.scaling:
            return self._handover.contributors
        return self.run.contributors.keys()

    @property
    def served_run(self) -> int:
        """The number of the run whose model is in use, or a bound on it during a handover."""
        return self.run.number - 1 if self._handover.scaling else self.run.number

    @property
    def fit_number(self) -> int:
        return self.run.number

    @property
    def n_contributors(self) -> int:
        return len(self.run.contributors)

    def request_refit(self) -> None:
        """Ask for the next run, which `peer.core.gossip.training_run_sync` then begins."""
        self.run.is_damaged = True

    # Data and scaling

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Any]:
        rows = min(rows, int(MAX_ROWS))  # Sample weights can exceed the limit of the wire format.
        if self.rows > 0:
            self._resume_full_rate(now)  # Corrected labels may leave all statistics as they were.
        earlier_rows = self.replica.control_rows or rows
        self.rows = rows
        self.replica.control_rows = rows
        self._adapt_to_rows(earlier_rows)
        if self.preparation is None or earlier_rows == rows:
            return []
        return [self._make_state_record()]

    def _adapt_to_rows(self, earlier_rows: int) -> None:
        self.is_trained = False  # The next exchange should already reflect these rows.
        self.replica.scale_control(earlier_rows / self.rows)

    def withdraw(self) -> None:
        self.rows = 0

    def synchronize(self, now: float) -> list[Any]:
        """React to new statistics. Their scaling is adopted here only if no training run supplies
        one.
        """
        statistics = self._context.parts["statistics"]
        statistics.rounds.slow_down(self._choose_slowdown())
        self.pace.is_stale = self.pace.has_paused(now)
        settled = statistics.result
        if settled is None or not settled.facts["is_settled"]:
            return []
        if self.scale is None and not is_shared(settled):
            return self.prepare(settled, now)
        known = self._known_statistics
        self._known_statistics = settled
        if (
            known is not None
            and known is not settled
            and _has_data_changed(known.arrays, settled.arrays)
        ):
            self._resume_full_rate(now)
        return []

    def _choose_slowdown(self) -> float:
        """Return the minimum period of the statistics, as a multiple of that of the weights. A run
        does not wait for them.
        """
        if self.epoch is None or self.has_plateaued:
            return 0.0
        return EARLY_SLOWDOWN if self.round < EARLY_EXCHANGES else 1.0

    def _resume_full_rate(self, now: float) -> None:
        self.pace.resume_full_rate()
        if self.rounds.is_settled:
            self.rounds.start(now)

    def begin_run(self, number: int) -> None:
        """Return to the initial weights, and keep the current model in use meanwhile. The caller
        must then call `prepare`.
        """
        if self.result is not None and self.preparation is not None and not self._handover.scaling:
            self._handover.begin(self.preparation.arrays, self.run.contributors, self.age)
        if number != self.run.number:
            self.run = TrainingRun(number, first_round=self.round)
        self._reset_training()

    def restart_alone(self, now: float) -> list[Any]:
        """Train afresh on the local rows, because all other devices have left. Return the records
        to persist.
        """
        statistics = self._context.parts["statistics"].result
        assert statistics is not None
        self.begin_run(self.run.number + 1)
        self._handover.age = 0
        return [*self.prepare(statistics, now), self.make_run_record()]

    def prepare(self, statistics: KeepResult, now: float) -> list[Any]:
        """Convert the weights and control variate to the feature standardization given by
        `statistics`. Return the records to persist.
        """
        if self._has_scaling_of(statistics):
            return self._add_new_classes(statistics, now)
        records: list[Any] = []
        if self.preparation is not None:
            before = self.preparation.arrays
            after = statistics.arrays
            self.replica.rescale(before, after, is_young=self._is_young)
            if self._anchor.weights is not None:
                self._anchor.weights = gossip_sgd.rescale_weights(
                    self._task, self._anchor.weights, before, after
                )
            if _has_data_changed(before, after):
                self.pace.eager = RETRAIN_EXCHANGES
            if (
                self.result is not None
                and self.result.epoch == self.preparation.epoch
                and not self._handover.scaling
            ):
                # Rescale the published model too, so that its weights always match the stored
                # scaling, even after a crash.
                self.result = self._rescale_result(self.result, before, statistics)
                records.append(self.result)
        if self.result is not None and self._handover.scaling:
            # Readers of the store pair a result with the state of the same epoch.
            self.result = replace(self.result, epoch=statistics.epoch)
            records.append(self.result)
        self.preparation = statistics
        self._start = None
        self.rounds.start(now)
        return [self._make_state_record(), *records]

    def _has_scaling_of(self, statistics: KeepResult) -> bool:
        current = self.preparation
        if current is None or current.epoch != statistics.epoch:
            return False
        return is_shared(current) == is_shared(statistics)

    @property
    def _is_young(self) -> bool:
        return self.run.revision > 0 and self.age < HANDOVER_EXCHANGES

    def _rescale_result(self, result: KeepResult, before: Arrays, after: KeepResult) -> KeepResult:
        arrays = gossip_sgd.rescale_weights(self._task, result.arrays, before, after.arrays)
        return replace(result, epoch=after.epoch, arrays=arrays)

    def _add_new_classes(self, statistics: KeepResult, now: float) -> list[Any]:
        """Update the class counts and resume full-rate training if `statistics` has a class that
        had no examples before.

        Feature standardization is unchanged. Return the records to persist.
        """
        assert self.preparation is not None
        scale, latest = self.preparation.arrays, statistics.arrays
        if "counts" not in scale or not np.any((latest["counts"] > 0.0) & (scale["counts"] <= 0.0)):
            return []
        counts = latest["counts"] * (float(scale["rows"]) / float(latest["rows"]))
        self.preparation = replace(self.preparation, arrays={**scale, "counts": counts})
        self.pace.eager = RETRAIN_EXCHANGES
        self.has_new_model = True
        self.rounds.start(now)
        return [self._make_state_record()]

    # Training and exchanges

    def next_job(self, *, has_partners: bool = True) -> Train | None:
        """Return a worker job that runs the next local SGD steps, or None if no training is due."""
        if self.preparation is None or self.rows == 0 or self.is_training:
            return None
        solo_updates = INTERIM_UPDATES if has_partners else MAX_SOLO_UPDATES
        if self.is_trained and (
            self.scale is not None or self.age > 0 or self.alone_rounds >= solo_updates
        ):
            return None
        self.is_training = True
        arrays = {
            **add_prefix("statistics/", self.preparation.arrays),
            **add_prefix("weights/", self.replica.weights),
            **add_prefix("control/", self.replica.control),
        }
        self._start = dict(self.replica.weights)
        seed = self._random.getrandbits(63)
        number = min(self.age, FULL_RATE_EXCHANGES) or self.alone_rounds
        return Train(self._task_id, self._plan_update(seed, number), arrays)

    def _plan_update(self, seed: int, number: int) -> UpdateWeights:
        if self.scale is None:
            return UpdateWeights(seed, number)
        steps = self._learner.run_steps
        if steps is not None:
            steps = self._choose_steps(steps)
        return UpdateWeights(seed, number, steps, self.rows / self._averaging_weight)

    def _choose_steps(self, initial_steps: int) -> int:
        """Return the number of SGD steps in the next local update of a training run."""
        if self.n_unreachable > 0 or self._anchor.weights is not None:
            # More steps would carry the network further along an absent device's last gradient.
            return initial_steps
        return gossip_sgd.compensate_decay(initial_steps, self.age)

    def _update_anchor(self) -> None:
        """Compare the run's contributors with the devices that are present.

        The running average of the statistics counts those in the whole network, but takes a minute
        to drop a device that is switched off. Its neighbours know sooner.
        """
        if self.scale is None or self.age < MIN_ANCHORED_EXCHANGES or not self._learner.has_hidden:
            self._anchor = AbsenceAnchor()
            return
        statistics = self._context.parts["statistics"]
        assert isinstance(statistics, StatisticsPart)
        if statistics.mixed is None or not statistics.rounds.is_settled:
            return
        present = estimate_peer_count(statistics.mixed)
        if present is None:
            return
        n_contributors = len(self.run.contributors)
        n_devices = round(self.scale.facts["peers"])
        if n_contributors == 0 or n_devices > MAX_LISTED_CONTRIBUTORS:
            # The list of contributors is incomplete.
            n_contributors = max(n_contributors, n_devices)
        n_present = min(round(present), n_contributors - self.n_unreachable)
        self._anchor.update(self.replica.average, n_present, n_contributors)

    def on_job_done(self, arrays: Arrays | None, now: float) -> list[Any]:
        """Add the change produced by a local update to the current weights.

        An update that is not finite is discarded. Raises TrainingDiverged if that keeps happening.
        """
        self.is_training = False
        if arrays is None or self._start is None:
            return []
        trained = select_prefix(arrays, "weights/")
        if not math.isfinite(gossip_sgd.compute_norm(trained)):
            self._discarded_updates += 1
            if self._discarded_updates >= MAX_DISCARDED_UPDATES:
                raise TrainingDiverged("training on this device's rows diverges")
            return []
        self._discarded_updates = 0
        self._update_anchor()
        self.replica.add_local_update(self._start, self._anchor.pull(trained))
        self.is_trained = True
        # Without partners, no exchange would flag the new model.
        self.has_new_model |= self.scale is None
        if self.scale is None and self.age == 0:
            self.replica.update_average()
            self.alone_rounds += 1
        return [self._make_state_record()]

    def snapshot(self) -> Snapshot | Refusal:
        if self.scale is None or self.epoch is None or self.rows == 0:
            return Refusal("nothing-yet", BUSY_MS)
        if not self.is_trained or self.is_training:
            return Refusal("busy", BUSY_MS)
        weight = self._averaging_weight
        if self.pace.is_stale:
            weight = max(round(STALE_SHARE * weight), 1)
        # An exchange in doubt may be resolved after the rows or the scaling have changed, and must
        # still cancel the partner's update.
        terms = {
            "run": np.array(float(self.run.number)),
            "weight": np.array(float(weight)),
            **add_prefix("scaling/", self.scale.arrays),
        }
        seed = self._random.getrandbits(63)
        return Snapshot(self.epoch, self.replica.weights, self._task.encoding, weight, seed, terms)

    def check_weight(self, weight: int) -> str | None:
        """Validate the row count that a neighbour claims as its averaging weight.

        Return the rejection reason "weight" if it exceeds twice the network's total row count, or
        None otherwise.
        """
        statistics = self._get_counted_statistics()
        rows = None if statistics is None else pooled_rows(statistics.arrays)
        if rows is None:
            return None
        if self.scale is not None:
            # Small devices claim the scaling's mean, which may include large ones that are absent.
            rows = max(rows, float(self.scale.arrays["rows"]))
        return None if weight <= 2 * rows else "weight"

    def _get_counted_statistics(self) -> KeepResult | None:
        """Return the statistics that count all rows, or None. A run starts before they converge."""
        known = self._known_statistics
        if known is not None and is_shared(known) and known.facts["is_settled"]:
            return known
        return None

    def _mix(self, delta: Arrays) -> None:
        assert self.preparation is not None
        terms = select_prefix(delta, TERMS_PREFIX)
        self._last_weight = int(terms["weight"])
        self.replica.apply_exchange(delta, terms, self.preparation.arrays, self.rows)

    def _measure_disagreement(self, delta: Arrays) -> None:
        is_overtime = self.pace.is_due_to_slow_down(self.age)
        self.pace.disagreement.update(delta, self.replica.weights, is_overtime=is_overtime)

    def apply_exchange(self, delta: Arrays, took_s: float, now: float) -> list[Any]:
        if (
            self.preparation is None
            or delta.get(TERMS_PREFIX + "run", self.run.number) != self.run.number
        ):
            return []
        self._mix(delta)
        self._measure_disagreement(delta)
        is_catching_up = self.pace.is_stale and self.age > 0
        if self.pace.is_stale:
            self.replica.average = dict(self.replica.weights)
        else:
            self.replica.update_average()
        self.round += 1
        self.pace.record_exchange(now)
        self.is_trained = False
        self.has_new_model = True
        self.rounds.committed(took_s, self.has_plateaued, now)
        if is_catching_up and self.publish() is not None:
            return [self._make_state_record(), self.result]
        return [self._make_state_record()]

    # The model in use

    def publish(self) -> KeepResult | None:
        """Adopt and return the moving average of the SGD weights as the model for prediction, or
        return None if it is not ready.
        """
        if self.preparation is None or self.age + self.alone_rounds == 0:
            return None
        if self._handover.scaling and self.age < self._handover.age:
            return None
        self._handover.end()
        facts = {"is_settled": self.has_plateaued, "exchanges": self.round, **self._count_devices()}
        self.result = KeepResult(
            self._task_id, self.name, self.preparation.epoch, dict(self.replica.average), facts
        )
        return self.result

    def _count_devices(self) -> dict[str, Any]:
        """Return the facts of a result that count its devices, as JSON values."""
        # The list of contributors is complete in a small network, even with older releases.
        peers = max(self.devices.count, len(self.run.contributors))
        is_exact = self.devices.is_exact or peers <= MAX_LISTED_CONTRIBUTORS
        return {
            "peers": float(peers),
            "is_peers_estimated": not is_exact,
            "is_count_complete": not self.devices.is_partial,
        }

    def on_fetched(
        self, epoch: Epoch, arrays: Arrays, now: float, *, is_listening: bool
    ) -> list[Any]:
        """Replace the local weights with ones downloaded from a neighbour, and return the records
        to persist.

        They are ignored if their feature scaling differs, or if this peer already takes part in
        weight averaging.
        """
        statistics = self._context.parts["statistics"].result
        is_averaging = self.round > 0 or self.run.revision > 0
        if statistics is None or statistics.epoch != epoch or (is_averaging and not is_listening):
            return []
        if self.run.revision > 0:
            # This device no longer has enough rows. If it gets them back, it joins like a newcomer.
            self.run = TrainingRun(first_round=self.round)
        self._reset_training()
        self.replica.weights = dict(arrays)
        self.replica.average = dict(arrays)
        self.preparation = statistics
        self._handover.end()
        facts = {"is_settled": True, "exchanges": 0, "peers": statistics.facts["peers"]}
        self.result = KeepResult(self._task_id, self.name, epoch, dict(arrays), facts)
        self.has_new_model = True
        return [self.result, self._make_state_record(), self.make_run_record()]

    def get_current_model(self) -> ModelInUse | None:
        """Return the averaged weights with their scaling, or a neighbour's weights if this peer
        does not train.
        """
        records: list[Any] = []
        had_previous_model = bool(self._handover.scaling)
        if self.rows and self.publish() is not None:
            records.append(self.result)
            if had_previous_model:
                records.append(self._make_state_record())
        arrays = self.get_model_arrays()
        if arrays is None:
            return None
        return ModelInUse(arrays, self._get_evaluation_epoch(), tuple(records))

    def _get_evaluation_epoch(self) -> Epoch | None:
        """Return the epoch in which scores are averaged. Unlike a scaling it keeps changing, so
        that outdated scores drop out.
        """
        if self.epoch is None:
            return None
        statistics = self._context.parts["statistics"].get_current_model()
        return statistics.epoch if statistics is not None else None

    def get_model_arrays(self) -> Mapping[str, Arrays] | None:
        if self.result is None or self.preparation is None:
            return None
        return {
            "statistics": self._handover.scaling or self.preparation.arrays,
            self.name: self.result.arrays,
        }

    def erase(self) -> None:
        self._reset_training()
        self.result = None
        self.round = 0
        self.run = self._create_first_run()
        self._handover.end()

    @property
    def wants_exchange(self) -> bool:
        """True if the local SGD steps have finished and the weights are ready to be averaged with a
        neighbour's.
        """
        return self.epoch is not None and self.is_trained and not self.is_training

    @property
    def published(self) -> KeepResult | None:
        if self._handover.scaling:
            return None
        if self.result is not None and self.round > 0 and is_shared(self.result):
            return self.result
        return None

    @property
    def has_plateaued(self) -> bool:
        return self.pace.has_plateaued(self.age)

    # Storage

    def make_run_record(self) -> HoldState:
        return HoldState(
            self._task_id,
            RUN_STORAGE_NAME,
            Epoch(self.run.number, self._me),
            {},
            self.run.to_facts(),
        )

    def _make_state_record(self) -> HoldState:
        assert self.preparation is not None
        arrays = self.replica.to_arrays()
        # "preparation/" is always the scaling of the model in use, because commands read it from
        # the store.
        arrays |= add_prefix("preparation/", self._handover.scaling or self.preparation.arrays)
        if self._handover.scaling:
            arrays |= add_prefix("training/", self.preparation.arrays)
        facts = {
            "round": self.round,
            "eager": self.pace.eager,
            "is_trained": self.is_trained,
            "peers": self.preparation.facts["peers"],
            "rows": self.replica.control_rows,
            "last_weight": self._last_weight,
            **self._handover.to_facts(),
            **self.devices.to_facts(),
        }
        return HoldState(self._task_id, self.name, self.preparation.epoch, arrays, facts)


def is_shared(statistics: KeepResult) -> bool:
    """Return True if the averaged statistics include data from more than one peer."""
    return bool(statistics.facts["peers"] > 1.5)


def _has_data_changed(before: Arrays, after: Arrays) -> bool:
    """Return True if two network averages of the data statistics differ beyond averaging error,
    ignoring the peer count.
    """
    return any(
        not np.allclose(
            before[n],
            after[n],
            rtol=SAME_DATA_TOLERANCE,
            atol=SAME_DATA_TOLERANCE * float(np.abs(before[n]).max()),
        )
        for n in before
        if n != "starter"
    )
