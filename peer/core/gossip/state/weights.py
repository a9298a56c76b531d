"""The `weights` part: a model that gossip SGD trains.

Each round is a local update of K steps followed by one exchange. Weights are sent as int8, and both
sides compute the update from the transmitted bytes. `WeightsPart` passes the events of the core to
the pieces that own the state, and stores them in one record:

    run_state.py       the current run, with its scaling, its weights and its pace
    served_weights.py  the weights that answer, and when the current run replaces them
    local_updates.py   the trainer's gradient steps
    sleepers.py        the absent devices, and their anchors
    data_changes.py    the changes of the pooled rows that are still to be learned
    training_rule.py   the decisions that differ in a `robust` task
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Final

from protocol.exchange import TERMS_PREFIX, Epoch, Refusal
from protocol.tensors import Arrays

from ....learning.local_statistics import MAX_ROWS
from ...events import Train
from ...jobs import UpdateWeights
from ...model_state.base import ModelInUse, Part, Scaling, Snapshot, TaskContext
from ...persisted_records import HoldState, KeepResult, Record
from .data_changes import DataChanges
from .device_sketch import DeviceSketch
from .local_updates import LocalUpdates
from .robust_rule import RobustRule
from .run_rule import RunRule
from .run_state import NO_STARTER, RUN_STORAGE_NAME, RunState
from .served_weights import PART_NAME, ServedPhase, ServedWeights
from .sgd_replica import add_prefix, select_prefix
from .sleepers import Sleepers
from .training_pace import RETRAIN_CHANGE
from .training_rule import TrainingRule
from .training_run import TrainingRun

TUNED_PERIOD_S: Final = 0.1
"""Default seconds between the exchanges that a peer proposes for a tuned neural network. At the
usual period, its training consists mostly of waiting. Slow exchanges still lengthen it.
"""

BUSY_MS: Final = 100
"""Retry delay in milliseconds given to a proposer during a local update, which takes about 10
ms.
"""


class WeightsPart(Part):
    """Model weights, control variate and moving average for gossip SGD."""

    name = PART_NAME
    precedence = 2
    keeps_moving = True
    is_fetched = True
    makes_model = True
    job = UpdateWeights

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        seeds = Random(random.getrandbits(64))
        if period_s is None and context.task.is_auto_tuned:
            period_s = TUNED_PERIOD_S
        super().__init__(context, period_s, random)
        self.has_runs = context.task.protocol != "robust"
        """True if the part trains independently of the epochs of the statistics."""
        first_run = TrainingRun(follows_epochs=not self.has_runs)
        self.state = RunState(context, first_run, self.rounds, seeds)
        self.served = ServedWeights(self.state, context.results.get(self.name))
        self._changes = DataChanges(self._task, context.results.get("statistics"))
        self.sleepers = Sleepers(self.state, self._changes)
        self.updates = LocalUpdates(self.state, self.sleepers)
        self.rule: TrainingRule
        if self.has_runs:
            self.rule = RunRule(self.state, self.sleepers, self._changes)
        else:
            self.rule = RobustRule(self.state, self.sleepers)
        if self.name in context.states:
            self._restore(context.states[self.name])
        if RUN_STORAGE_NAME in context.states:
            self.state.run = TrainingRun.from_facts(context.states[RUN_STORAGE_NAME].facts)
            # Earlier releases let a `gossip` task follow the epochs. `TrainingRunSync` moves such
            # weights into a run.
            self.state.run.follows_epochs = not self.has_runs
        self.sleepers.restore()
        self.state.pace.is_resting = self.state.has_plateaued

    @property
    def result(self) -> KeepResult | None:
        return self.served.result

    @property
    def epoch(self) -> Epoch | None:
        return self.state.epoch

    @property
    def sketch_epoch(self) -> Epoch | None:
        return Epoch(self.state.run.number, NO_STARTER) if self.has_runs else None

    @property
    def run_number(self) -> int | None:
        """The number of the joint run in which this peer trains, or None if there is none."""
        run = self.state.run
        return run.number if run.revision > 0 and not run.follows_epochs else None

    @property
    def scale(self) -> Scaling | None:
        return self.state.shared_scaling

    @property
    def progress(self) -> float | None:
        """The completed share of the present joint training, or None if there is none."""
        state = self.state
        is_joint = not self.served.is_local or state.statistics.is_shared
        is_idle = self.served.is_resting or (state.pace.is_resting and bool(self.served.awaited))
        is_idle |= not self.rule.may_rest and state.has_plateaued
        if state.rows == 0 or not is_joint or is_idle:
            return None
        return state.pace.measure_progress(state.age)

    @property
    def has_work(self) -> bool:
        is_unpublished = not self.served.is_finished
        return self.progress is not None or self.state.pace.needs_check or is_unpublished

    # Data, runs and scalings

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Record]:
        state = self.state
        rows = min(rows, int(MAX_ROWS))  # Sample weights can exceed the limit of the wire format.
        state.request_check(now)  # Rows are also loaded after a restart and after sharing hours.
        earlier_rows = state.replica.control_rows or rows
        state.rows = rows
        state.replica.control_rows = rows
        if self.rule.note_rows(earlier_rows):
            self.updates.request()
        if state.scaling is None or earlier_rows == rows:
            return []
        return [self.make_state_record()]

    def withdraw(self) -> None:
        self.state.rows = 0

    def synchronize(self, now: float) -> list[Record]:
        """Follow new statistics, and begin the rest if that is due."""
        rule = self.rule
        statistics = self.state.statistics
        statistics.rounds.slow_down(rule.choose_slowdown())
        records: list[Record] = []
        if statistics.result is not None and statistics.result.facts["is_settled"]:
            self.sleepers.observe(statistics.result)
            converged = Scaling.of(statistics.result)
            if rule.takes_scaling(converged):
                records += self.adopt_scaling(converged, now)
            elif (change := self._changes.observe(statistics.result)) is not None:
                records += self.resume_training(change.size, now, change.growth)
        rule.update_pace(now)
        if rule.rest_at is not None and now >= rule.rest_at:
            self.has_new_model = True
            result = self.publish(is_final=True)
            self.state.pace.rest()
            records += [] if result is None else [result, self.make_state_record()]
        return [*records, *self.sleepers.take_records()]

    def resume_training(self, change: float, now: float, growth: float = 1.0) -> list[Record]:
        """Train in proportion to a relative change of the data, and longer after a large `growth`
        of its rows. Return the records to persist.
        """
        if self.state.has_plateaued:
            self.rounds.start(now)
        self.state.pace.add_change(change)
        self.state.pace.add_growth(growth, self.state.age)
        return [] if self.state.scaling is None else [self.make_state_record()]

    def suspend_updates(self, now: float, *, is_suspended: bool) -> list[Record]:
        """Stop or resume this device's gradient steps, and return the records to persist.

        Exchanges go on, so that the partners can finish their training. Whatever moves these
        weights then enters the partners' control variates, which pull the model back.
        """
        if is_suspended == self.updates.is_suspended:
            return []
        self.updates.is_suspended = is_suspended
        self.updates.discard_running()
        return [] if is_suspended else self.resume_training(RETRAIN_CHANGE, now)

    def stop_waiting(self) -> list[Record]:
        """Let the run's own model replace that of an earlier revision once it is trained. Return
        the records to persist.
        """
        self.served.stop_waiting()
        self.has_new_model = True
        return [self.make_state_record()]

    def begin_run(self, number: int) -> None:
        """Return to the initial weights, and keep the current model in use meanwhile. The caller
        must then call `adopt_scaling`.
        """
        self.served.freeze()
        if number != self.state.run.number:
            self.served.note_withdrawal()
            is_bound = not self.has_runs
            self.state.run = TrainingRun(number, self.state.n_exchanges, follows_epochs=is_bound)
        self._reset_training()

    def _reset_training(self) -> None:
        self.state.reset()
        self.updates.reset()
        self.rule.forget_partners()
        self.sleepers.release_anchors()
        self.served.note_departures(has_departures=False)
        self.devices = DeviceSketch.from_peer(self._me)

    def adopt_scaling(self, scaling: Scaling, now: float) -> list[Record]:
        """Convert the weights to another feature scaling. Return the records to persist."""
        state = self.state
        if state.has_scaling(scaling):
            if not state.add_new_classes(scaling):
                return []
            self.has_new_model = True
            return self.resume_training(RETRAIN_CHANGE, now)
        self.rule.forget_partners()
        facts = {} if state.scaling is None else self.rule.convert(state.scaling, scaling)
        if self.served.phase is ServedPhase.LOCAL:
            facts = {}  # The others' scaling does not make these weights a joint model.
        records: list[Record] = []
        if self.rule.must_restart(scaling):
            self.begin_run(state.run.number + 1)
            records.append(state.make_run_record())
        records += self.served.follow_scaling(scaling, facts)
        state.scaling = scaling
        self.updates.discard_running()
        self.rounds.start(now)
        return [self.make_state_record(), *records, *self.sleepers.take_records()]

    # Local updates and exchanges

    def next_job(self, *, has_partners: bool = True) -> Train | None:
        self.updates.note_partners(has_partners=has_partners, has_model=self.result is not None)
        if not self.updates.is_due(self.rule.count_solo_updates(has_partners=has_partners)):
            return None
        return self.updates.begin(self.rule.plan_update())

    def on_job_done(self, arrays: Arrays | None, now: float) -> list[Record]:
        if not self.updates.finish(arrays):
            return []
        is_alone = self.scale is None
        # Without partners, no exchange would flag the new model.
        self.has_new_model |= is_alone or self.updates.is_solo
        # In a run, the next exchange stores the update. A crash before that loses only these steps,
        # because an exchange in doubt is stored as a difference, and they leave the control variate
        # alone.
        return [self.make_state_record()] if is_alone or not self.rule.may_rest else []

    @property
    def wants_exchange(self) -> bool:
        state = self.state
        is_due = state.pace.needs_check or not (state.has_plateaued and self.rule.may_rest)
        return self.epoch is not None and self.updates.is_ready and is_due

    def snapshot(self) -> Snapshot | Refusal:
        state = self.state
        if state.epoch is None or state.rows == 0:
            return Refusal("nothing-yet", BUSY_MS)
        if not self.updates.is_ready or state.pace.is_awaiting_news:
            return Refusal("busy", BUSY_MS)
        weight, terms = self.rule.offer()
        seed = state.random.getrandbits(63)
        weights = state.replica.weights
        return Snapshot(state.epoch, weights, self._task.encoding, weight, seed, terms)

    def check_weight(self, weight: int) -> str | None:
        return self.rule.check_weight(weight)

    def apply_exchange(self, delta: Arrays, took_s: float, now: float) -> list[Record]:
        state = self.state
        terms = select_prefix(delta, TERMS_PREFIX)
        if state.scaling is None or terms.get("run", state.run.number) != state.run.number:
            return []
        self.rule.mix(delta)
        self.rule.review_exchange(delta)
        is_catching_up = state.pace.is_stale and state.age > 0
        if state.pace.is_stale:
            state.replica.average = dict(state.replica.weights)
        else:
            state.replica.update_average()
        state.n_exchanges += 1
        state.pace.record_exchange(now)
        self.updates.request()
        self.has_new_model |= not state.pace.is_resting
        self.rounds.committed(took_s, state.has_plateaued, now)
        self.sleepers.update_anchors()
        records: list[Record] = [*self.sleepers.take_records()]
        if is_catching_up and (result := self.publish()) is not None:
            records.append(result)
        return [self.make_state_record(), *records]

    # The model in use

    def publish(self, *, is_final: bool = False) -> KeepResult | None:
        """Serve and return the moving average of the weights, or return None if it is not ready."""
        state = self.state
        if state.scaling is None or state.age + self.updates.n_solo == 0:
            return None
        if self.served.is_held(state.age) or self.served.is_resting:
            return None
        facts = {
            "is_settled": is_final or self.rule.has_finished,
            "exchanges": state.n_exchanges,
            "run": self.run_number,
            **self.rule.count_devices(self.devices),
        }
        return self.served.publish(state.scaling.epoch, state.replica.average, facts)

    def on_fetched(
        self, epoch: Epoch, arrays: Arrays, now: float, *, is_listening: bool
    ) -> list[Record]:
        """Replace the local weights with a neighbour's, and return the records to persist.

        They are ignored if their scaling differs, or if this peer already averages weights.
        """
        state = self.state
        statistics = state.statistics.result
        is_carried = self.served.phase is ServedPhase.EARLIER_REVISION
        is_averaging = state.n_exchanges > 0 or state.run.revision > 0 or is_carried
        if statistics is None or statistics.epoch != epoch or (is_averaging and not is_listening):
            return []
        if state.run.revision > 0:
            # This device no longer has enough rows. If it gets them back, it joins like a newcomer.
            state.run = TrainingRun(first_round=state.n_exchanges)
        self._reset_training()
        state.replica.weights = dict(arrays)
        state.replica.average = dict(arrays)
        state.scaling = Scaling.of(statistics)
        facts = {"is_settled": True, "exchanges": 0, "peers": statistics.facts["peers"]}
        result = self.served.publish(epoch, arrays, facts)
        self.has_new_model = True
        return [result, self.make_state_record(), state.make_run_record()]

    def get_current_model(self) -> ModelInUse | None:
        """Publish the latest weights if this peer trains, and return the served model."""
        records: list[Record] = []
        was_frozen = self.served.is_frozen
        if self.state.rows and (result := self.publish()) is not None:
            records = [result, self.make_state_record()] if was_frozen else [result]
        arrays = self.served.get_arrays()
        if arrays is None:
            return None
        return ModelInUse(arrays, self.rule.get_evaluation_epoch(), tuple(records))

    def get_model_arrays(self) -> Mapping[str, Arrays] | None:
        return self.served.get_arrays()

    @property
    def published(self) -> KeepResult | None:
        is_joint = self.served.phase is ServedPhase.CURRENT and self.state.n_exchanges > 0
        return self.result if is_joint else None

    def erase(self) -> None:
        self._reset_training()
        self.served.erase()
        self.sleepers.erase()
        self.state.n_exchanges = 0
        self.state.run = TrainingRun(follows_epochs=not self.has_runs)

    # Storage

    def make_state_record(self) -> HoldState:
        state = self.state
        assert state.scaling is not None
        arrays = state.replica.to_arrays()
        # "preparation/" is always the scaling of the served model, because commands read it from
        # the store.
        arrays |= add_prefix("preparation/", self.served.frozen_scaling or state.scaling.arrays)
        if self.served.is_frozen:
            arrays |= add_prefix("training/", state.scaling.arrays)
        facts = {
            "round": state.n_exchanges,
            "eager": state.pace.n_due,
            "update_squares": state.pace.disagreement.squares,
            "is_trained": self.updates.is_done,
            "peers": state.scaling.peers,
            "rows": state.replica.control_rows,
            "last_weight": state.last_weight,
            **self.served.to_facts(),
            **self.devices.to_facts(),
        }
        return HoldState(self._task_id, self.name, state.scaling.epoch, arrays, facts)

    def _restore(self, saved: HoldState) -> None:
        state = self.state
        served = select_prefix(saved.arrays, "preparation/")
        training = select_prefix(saved.arrays, "training/")
        state.scaling = Scaling(saved.epoch, training or served, saved.facts["peers"])
        state.replica.restore(saved.arrays)
        state.replica.control_rows = int(saved.facts.get("rows", 0))
        state.n_exchanges = int(saved.facts["round"])
        state.pace.n_due = int(saved.facts.get("eager", 0))
        state.pace.disagreement.squares = saved.facts.get("update_squares", 0.0)
        self.updates.reset(is_done=bool(saved.facts["is_trained"]))
        self.served.restore(saved.facts, served if training else {})
        self.devices = DeviceSketch.from_facts(saved.facts, self._me)
