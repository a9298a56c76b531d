"""The `weights` part: the scaling, local updates and storage of a model that gossip SGD trains.

`sgd_replica.py` has the update rule, and `training_pace.py` the pace. Each round is a local update
of K steps followed by one exchange. Two peers exchange weights only in the same feature scaling,
which `training_run_sync.py` supplies. Weights are sent as int8, and both sides compute the
update from the transmitted bytes. A new run starts from the initial weights, and the previous model
is served until it has caught up.

`data_changes.py` measures what there is to learn, and `absence_anchor.py` keeps sleeping devices in
the model. `epoch_bound_weights.py` has the exceptions for tasks that cannot use training runs.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import replace
from random import Random
from typing import Any, Final

import msgspec
import numpy as np

from protocol.exchange import TERMS_PREFIX, Epoch, Refusal
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays
from protocol.training_runs import MAX_LISTED_CONTRIBUTORS

from ....learning.local_statistics import MAX_ROWS
from ....learning.models import learner_of
from ....learning.stats.sufficient_statistics import pooled_rows
from ....learning.training import gossip_sgd
from ....learning.training.revised_weights import ScaledWeights
from ...events import Train
from ...jobs import UpdateWeights
from ...model_state.base import ModelInUse, Part, Snapshot, TaskContext
from ...persisted_records import HoldState, KeepResult
from .absence_anchor import ANCHOR_STORAGE_NAME, AbsenceAnchors
from .data_changes import DataChanges
from .device_sketch import DeviceSketch
from .run_handover import HANDOVER_EXCHANGES, RunHandover
from .sgd_replica import SgdReplica, add_prefix, select_prefix
from .statistics import StatisticsPart
from .training_pace import (
    FULL_RATE_EXCHANGES,
    RETRAIN_CHANGE,
    RETRAIN_EXCHANGES,
    STALE_SHARE,
    TrainingPace,
)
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

MAX_SOLO_UPDATES: Final = 40
"""Local updates before meeting any peer: enough for a usable model, but few enough to limit
divergence.
"""

INTERIM_UPDATES: Final = 4
"""Local updates of a peer that is about to join a training run, which discards them."""

TUNED_PERIOD_S: Final = 0.1
"""Default seconds between the exchanges that a peer proposes for a tuned neural network. At the
usual period, its training consists mostly of waiting. Slow exchanges still lengthen it.
"""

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
        if period_s is None and context.task.is_auto_tuned:
            period_s = TUNED_PERIOD_S
        super().__init__(context, period_s, random)
        self._learner = learner_of(self._task)
        self.rows = 0
        self.is_training = False
        self._is_awaiting_news = False
        self.round = 0
        """The number of weight exchanges in all runs."""
        self.run = self._create_first_run()
        self.replica = SgdReplica(self._task)
        self._last_weight = 0
        """The averaging weight with which this peer took part in its last exchange."""
        self.handover = RunHandover()
        self._anchors = AbsenceAnchors(context)
        self._changes = DataChanges(self._task, context.results.get("statistics"))
        self._reset_training()
        if self.name in context.states:
            self._restore(context.states[self.name])
        if RUN_STORAGE_NAME in context.states:
            self.run = TrainingRun.from_facts(context.states[RUN_STORAGE_NAME].facts)
        if ANCHOR_STORAGE_NAME in context.states:
            self._anchors.restore(context.states[ANCHOR_STORAGE_NAME], self.run.number)
            self._anchors.keep_only(self.run.contributors)
        self.absent = self._anchors.devices
        """The devices that are switched off or out of reach, by `training_run_sync.py`."""
        self.pace.is_resting = self.has_plateaued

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
        self._anchors.keep_only(())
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
        self.pace.disagreement.squares = saved.facts.get("update_squares", 0.0)
        self.is_trained = bool(saved.facts["is_trained"])
        self.replica.control_rows = int(saved.facts.get("rows", 0))
        self.devices = DeviceSketch.from_facts(saved.facts, self._me)
        served = select_prefix(saved.arrays, "preparation/")
        training = select_prefix(saved.arrays, "training/")
        self.handover = RunHandover.from_facts(saved.facts, served if training else {})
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
    def is_local(self) -> bool:
        """True if neither the weights nor the model in use come from other devices."""
        return self.scale is None and not self.handover.is_pending(0)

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
        is_replacing = self.handover.is_pending(0) and not self.handover.is_carried
        return self.has_departures or is_replacing

    @property
    def served_contributors(self) -> Collection[PeerId]:
        """The known contributors to the model in use, which is the previous run's during a
        handover.
        """
        if self.handover.scaling:
            return self.handover.contributors
        return self.run.contributors.keys()

    @property
    def served_run(self) -> int:
        """The number of the run whose model is in use, or a bound on it during a handover."""
        return self.run.number - 1 if self.handover.scaling else self.run.number

    @property
    def fit_number(self) -> int:
        return self.run.number

    @property
    def n_contributors(self) -> int:
        return len(self.run.contributors) + len(self.awaited)

    @property
    def awaited(self) -> set[PeerId]:
        """The devices for whose return the model of an earlier revision stays in use."""
        if self.handover.deadline is None:
            return set()
        return set(self.handover.contributors) - {self._me, *self.run.contributors}

    @property
    def _statistics(self) -> StatisticsPart:
        part = self._context.parts["statistics"]
        assert isinstance(part, StatisticsPart)
        return part

    def request_refit(self) -> None:
        """Ask for the next run, which `peer.core.gossip.training_run_sync` then begins."""
        self.run.is_damaged = True

    # Data and scaling

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Any]:
        rows = min(rows, int(MAX_ROWS))  # Sample weights can exceed the limit of the wire format.
        self.request_check(now)  # Rows are also loaded after a restart and after sharing hours.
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
        self._statistics.rounds.slow_down(self._choose_slowdown())
        records = self._follow_statistics(now)
        is_behind = self.pace.is_behind(self.age) or self._has_missed_a_sleeper
        self.pace.is_stale = is_behind and self.pace.has_paused(now)
        self._is_awaiting_news = now < self.pace.not_before
        if self.rest_at is not None and now >= self.rest_at:
            records += self._begin_rest()
        return records + self._anchors.take_records(self.run.number)

    @property
    def _has_missed_a_sleeper(self) -> bool:
        """True if an absent device has new rows, which only a partner's weights can now teach."""
        return not self.absent.isdisjoint(self._changes.devices)

    def _begin_rest(self) -> list[Any]:
        """Publish the outcome of the training, and return the records to persist."""
        self.has_new_model = True
        result = self.publish(is_final=True)
        self.pace.rest()
        return [] if result is None else [result, self._make_state_record()]

    def _follow_statistics(self, now: float) -> list[Any]:
        settled = self._statistics.result
        if settled is None or not settled.facts["is_settled"]:
            return []
        if self.scale is None and not is_shared(settled):
            return self.prepare(settled, now)
        change = self._changes.observe(settled)
        return [] if change is None else self.resume_training(change, now)

    def _choose_slowdown(self) -> float:
        """Return the minimum period of the statistics, as a multiple of that of the weights. A run
        does not wait for them.
        """
        if self.epoch is None or self.has_plateaued:
            return 0.0
        return EARLY_SLOWDOWN if self.round < EARLY_EXCHANGES else 1.0

    def resume_training(self, change: float, now: float) -> list[Any]:
        """Train in proportion to a relative change of the data. Return the records to persist."""
        if self.has_plateaued:
            self.rounds.start(now)
        self.pace.add_change(change)
        return [] if self.preparation is None else [self._make_state_record()]

    def request_check(self, now: float) -> None:
        """Compare a finished model with those of the partners, which may have trained on."""
        if self.has_plateaued:
            self.pace.needs_check = True
            self.rounds.start(now)

    def carry_over(self, model: ScaledWeights, earlier: WeightsPart, deadline: float) -> list[Any]:
        """Serve the `model` of an `earlier` revision until its contributors have joined, or until
        the `deadline`. Return the records to persist.
        """
        assert earlier.result is not None
        self.handover.begin(model.scaling, earlier.served_contributors, HANDOVER_EXCHANGES)
        if not (earlier.is_retraining or earlier.run.is_damaged):
            self.handover.is_carried = True
            self.handover.deadline = deadline
        # A scaling of one device is never shared, and the first statistics replace it.
        epoch = Epoch(0, NO_STARTER)
        facts = {"is_settled": True, "exchanges": 0, "peers": 1.0}
        self.preparation = KeepResult(self._task_id, "statistics", epoch, model.scaling, facts)
        facts = {**earlier.result.facts, "is_settled": False, "exchanges": 0}
        self.result = KeepResult(self._task_id, self.name, epoch, model.weights, facts)
        return [self.result, self._make_state_record()]

    def stop_waiting(self) -> list[Any]:
        """Let the run's own model replace that of an earlier revision once it is trained. Return
        the records to persist.
        """
        self.handover.deadline = None
        self.has_new_model = True
        return [self._make_state_record()]

    def begin_run(self, number: int) -> None:
        """Return to the initial weights, and keep the current model in use meanwhile. The caller
        must then call `prepare`.
        """
        if self.result is not None and self.preparation is not None and not self.handover.scaling:
            self.handover.begin(self.preparation.arrays, self.run.contributors, self.age)
        if number != self.run.number:
            self.handover.note_withdrawal()
            self.run = TrainingRun(number, first_round=self.round)
        self._reset_training()

    def restart_alone(self, now: float) -> list[Any]:
        """Train afresh on the local rows, because all other devices have left. Return the records
        to persist.
        """
        statistics = self._statistics.result
        assert statistics is not None
        self.begin_run(self.run.number + 1)
        self.handover.age = 0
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
            if (
                self.result is not None
                and self.result.epoch == self.preparation.epoch
                and not self.handover.scaling
            ):
                # Rescale the published model too, so that its weights always match the stored
                # scaling, even after a crash.
                self.result = self._rescale_result(self.result, before, statistics)
                records.append(self.result)
        if self.result is not None and self.handover.scaling:
            # Readers of the store pair a result with the state of the same epoch.
            self.result = replace(self.result, epoch=statistics.epoch)
            records.append(self.result)
        self.preparation = statistics
        self._start = None
        self.rounds.start(now)
        return [self._make_state_record(), *records, *self._anchors.take_records(self.run.number)]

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
        self.has_new_model = True
        return self.resume_training(RETRAIN_CHANGE, now)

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
        job = self._plan_update(seed, number)
        stored = {
            p: own for p, own in self._statistics.stored.items() if p in self.run.contributors
        }
        rehearsal = self._anchors.plan_rehearsal(stored, self.preparation.arrays, self._random)
        if rehearsal is not None:
            arrays |= add_prefix("teacher/", rehearsal.teacher)
            arrays |= add_prefix("absent/", rehearsal.statistics)
            job = msgspec.structs.replace(job, rehearsal_weight=rehearsal.weight)
        return Train(self._task_id, job, arrays)

    def _plan_update(self, seed: int, number: int) -> UpdateWeights:
        if self.scale is None:
            return UpdateWeights(seed, number)
        steps = self._learner.run_steps
        # More steps would carry the network further along an absent device's last gradient.
        if steps is not None and self.absent.isdisjoint(self.run.contributors):
            steps = gossip_sgd.compensate_decay(steps, self.age)
        if self._task.is_auto_tuned:
            usual = steps or self._learner.steps
            steps = self.pace.disagreement.reduce_steps(usual)
            # A full pull after fewer steps would undo what the devices have learned since.
            self._anchors.strength = steps / usual
        return UpdateWeights(seed, number, steps, self.rows / self._averaging_weight)

    def _update_anchors(self) -> None:
        """Give each absent contributor an anchor, and renew those that lack its newest rows."""
        assert self.preparation is not None
        absent = self.absent.intersection(self.run.contributors)
        self._anchors.keep_only(absent - self._changes.devices)
        self._changes.devices.clear()
        if self._learner.has_hidden and self.age >= MIN_ANCHORED_EXCHANGES:
            self._anchors.add(absent, self.replica.average, self.preparation.arrays)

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
        assert self.preparation is not None
        pulled = self._anchors.pull(trained, self.preparation.arrays, len(self.run.contributors))
        self.replica.add_local_update(self._start, pulled)
        self.is_trained = True
        # Without partners, no exchange would flag the new model.
        self.has_new_model |= self.scale is None
        if self.scale is None and self.age == 0:
            self.replica.update_average()
            self.alone_rounds += 1
        return self._save_local_update()

    def _save_local_update(self) -> list[Any]:
        # The next exchange stores it. A crash before that loses only these steps, because an
        # exchange in doubt is stored as a difference, and they leave the control variate alone.
        return [self._make_state_record()] if self.scale is None else []

    def snapshot(self) -> Snapshot | Refusal:
        if self.scale is None or self.epoch is None or self.rows == 0:
            return Refusal("nothing-yet", BUSY_MS)
        if not self.is_trained or self.is_training or self._is_awaiting_news:
            return Refusal("busy", BUSY_MS)
        weight = self._averaging_weight
        if self.pace.is_stale:
            weight = max(round(self._choose_stale_share() * weight), 1)
        # An exchange in doubt may be resolved after the rows or the scaling have changed, and must
        # still cancel the partner's update.
        terms = {
            "run": np.array(float(self.run.number)),
            "weight": np.array(float(weight)),
            **add_prefix("scaling/", self.scale.arrays),
        }
        seed = self._random.getrandbits(63)
        return Snapshot(self.epoch, self.replica.weights, self._task.encoding, weight, seed, terms)

    def _choose_stale_share(self) -> float:
        """Return the share of its averaging weight that a peer with stale weights offers."""
        # A device that has joined meanwhile is known only by its statistics so far.
        devices = {*self.run.contributors, *self._statistics.stored}
        # Several others have trained on, and this exchange sets the anchor of those that sleep. A
        # tuned network moves so far that a tenth of the old weights would spoil that anchor.
        sets_anchor = self._task.is_auto_tuned and 2 < len(devices - self.absent) < len(devices)
        # A partner that knows a sleeper's new rows may be stale too, and must then still prevail.
        return STALE_SHARE**2 if sets_anchor or self._has_missed_a_sleeper else STALE_SHARE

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
        known = self._changes.latest
        if known is not None and is_shared(known) and known.facts["is_settled"]:
            return known
        return None

    def _mix(self, delta: Arrays) -> None:
        assert self.preparation is not None
        terms = select_prefix(delta, TERMS_PREFIX)
        self._last_weight = int(terms["weight"])
        self.replica.apply_exchange(delta, terms, self.preparation.arrays, self.rows)

    def _measure_disagreement(self, delta: Arrays) -> None:
        is_ending = self.age >= FULL_RATE_EXCHANGES and self.pace.eager < RETRAIN_EXCHANGES
        if is_ending and self.pace.disagreement.is_jump(delta, self.replica.weights):
            self.pace.add_change(RETRAIN_CHANGE)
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
        self.has_new_model |= not self.pace.is_resting
        self.rounds.committed(took_s, self.has_plateaued, now)
        self._update_anchors()
        records: list[Any] = [*self._anchors.take_records(self.run.number)]
        if is_catching_up and self.publish() is not None:
            records.append(self.result)
        return [self._make_state_record(), *records]

    # The model in use

    def publish(self, *, is_final: bool = False) -> KeepResult | None:
        """Adopt and return the moving average of the SGD weights as the model for prediction, or
        return None if it is not ready.
        """
        if self.preparation is None or self.age + self.alone_rounds == 0:
            return None
        if self.handover.is_pending(self.age) or self.is_resting:
            return None
        self.handover.end()
        facts = {
            "is_settled": is_final or self._has_finished,
            "exchanges": self.round,
            **self._count_devices(),
        }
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
        statistics = self._statistics.result
        is_averaging = self.round > 0 or self.run.revision > 0 or self.handover.is_carried
        if statistics is None or statistics.epoch != epoch or (is_averaging and not is_listening):
            return []
        if self.run.revision > 0:
            # This device no longer has enough rows. If it gets them back, it joins like a newcomer.
            self.run = TrainingRun(first_round=self.round)
        self._reset_training()
        self.replica.weights = dict(arrays)
        self.replica.average = dict(arrays)
        self.preparation = statistics
        self.handover.end()
        facts = {"is_settled": True, "exchanges": 0, "peers": statistics.facts["peers"]}
        self.result = KeepResult(self._task_id, self.name, epoch, dict(arrays), facts)
        self.has_new_model = True
        return [self.result, self._make_state_record(), self.make_run_record()]

    def get_current_model(self) -> ModelInUse | None:
        """Return the averaged weights with their scaling, or a neighbour's weights if this peer
        does not train.
        """
        records: list[Any] = []
        had_previous_model = bool(self.handover.scaling)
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
        statistics = self._statistics.get_current_model()
        return statistics.epoch if statistics is not None else None

    def get_model_arrays(self) -> Mapping[str, Arrays] | None:
        if self.result is None or self.preparation is None:
            return None
        return {
            "statistics": self.handover.scaling or self.preparation.arrays,
            self.name: self.result.arrays,
        }

    def erase(self) -> None:
        self._reset_training()
        self.result = None
        self.round = 0
        self.run = self._create_first_run()
        self._anchors = AbsenceAnchors(self._context)
        self.handover.end()

    @property
    def wants_exchange(self) -> bool:
        """True if the local SGD steps have finished and the weights are ready to be averaged with a
        neighbour's.
        """
        is_ready = self.epoch is not None and self.is_trained and not self.is_training
        return is_ready and self._is_exchange_due

    @property
    def _is_exchange_due(self) -> bool:
        return self.pace.needs_check or not self.has_plateaued

    @property
    def published(self) -> KeepResult | None:
        if self.handover.scaling:
            return None
        if self.result is not None and self.round > 0 and is_shared(self.result):
            return self.result
        return None

    @property
    def has_plateaued(self) -> bool:
        return self.pace.has_plateaued(self.age)

    @property
    def rest_at(self) -> float | None:
        """The time at which training ends unless a partner goes on, or None."""
        return self.pace.find_rest_time(self.age)

    @property
    def _has_finished(self) -> bool:
        return self.pace.is_resting

    @property
    def is_resting(self) -> bool:
        """True if training has ended, and the model in use is its outcome."""
        is_published = self.result is not None and self.result.facts["is_settled"]
        return self.pace.is_resting and is_published and not self.handover.scaling

    @property
    def progress(self) -> float | None:
        """The completed share of the present joint training, or None if there is none."""
        is_joint = not self.is_local or self._statistics.is_shared
        is_idle = self.is_resting or (self.pace.is_resting and bool(self.awaited))
        if self.rows == 0 or not is_joint or is_idle:
            return None
        return self.pace.measure_progress(self.age)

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
        arrays |= add_prefix("preparation/", self.handover.scaling or self.preparation.arrays)
        if self.handover.scaling:
            arrays |= add_prefix("training/", self.preparation.arrays)
        facts = {
            "round": self.round,
            "eager": self.pace.eager,
            "update_squares": self.pace.disagreement.squares,
            "is_trained": self.is_trained,
            "peers": self.preparation.facts["peers"],
            "rows": self.replica.control_rows,
            "last_weight": self._last_weight,
            **self.handover.to_facts(),
            **self.devices.to_facts(),
        }
        return HoldState(self._task_id, self.name, self.preparation.epoch, arrays, facts)


def is_shared(statistics: KeepResult) -> bool:
    """Return True if the averaged statistics include data from more than one peer."""
    return bool(statistics.facts["peers"] > 1.5)
