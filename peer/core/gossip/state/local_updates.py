"""The local gradient steps between two exchanges, which the trainer computes."""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from protocol.tensors import Arrays

from ....learning.training import gossip_sgd
from ...events import Train
from ...jobs import UpdateWeights
from .run_state import RunState
from .sgd_replica import add_prefix, select_prefix
from .sleepers import Sleepers
from .training_pace import FULL_RATE_EXCHANGES

MAX_DISCARDED_UPDATES: Final = 10
"""Consecutive unusable local updates after which the task stops. Each draws other batches, so the
fault is then not one of chance.
"""


class TrainingDiverged(Exception):
    """Local training keeps producing weights that are not finite."""


class UpdatePlan(NamedTuple):
    """The size of a local update. `steps` is None for the learner's usual number."""

    steps: int | None = None
    rate_factor: float = 1.0
    pull_strength: float = 1.0
    """The factor on the pull towards the anchors of absent devices."""


class LocalUpdates:
    """Requests one update at a time, and adds its outcome to the weights."""

    def __init__(self, state: RunState, sleepers: Sleepers) -> None:
        self._state = state
        self._sleepers = sleepers
        self.is_running = False
        self.is_suspended = False
        """True while this device exchanges its weights without taking any steps."""
        self._plan = UpdatePlan()
        self.reset()

    def reset(self, *, is_done: bool = False) -> None:
        self.is_done = is_done
        """True if the weights have had an update since the last exchange or change of rows."""
        self.n_solo = 0
        """The number of updates before this peer met any other."""
        self.is_stranded = False
        """True if all partners fell asleep after the scaling was shared, but before this peer had
        any model. It then trains alone until one returns.
        """
        self._n_discarded = 0
        self._start: Arrays | None = None
        """The weights from which the running update started, or None if it is no longer wanted."""

    @property
    def is_ready(self) -> bool:
        """True if the weights can be exchanged."""
        return (self.is_done or self.is_suspended) and not self.is_running

    @property
    def is_solo(self) -> bool:
        """True if updates are served without an exchange."""
        state = self._state
        return state.age == 0 and (state.shared_scaling is None or self.is_stranded)

    def note_partners(self, *, has_partners: bool, has_model: bool) -> None:
        """Begin or end the training of a stranded peer."""
        state = self._state
        if state.age > 0 or state.shared_scaling is None:
            return
        if self.is_stranded and has_partners:
            # All peers of a run start from the same weights.
            state.replica.reset()
            self.reset()
        elif not (has_partners or has_model):
            self.is_stranded = True

    def request(self) -> None:
        """Have the weights updated before their next exchange."""
        self.is_done = False

    def discard_running(self) -> None:
        """Ignore the outcome of the running update, whose scaling or rows are outdated."""
        self._start = None

    def is_due(self, max_solo: int) -> bool:
        """Return True if an update should start. A peer without a run makes `max_solo` in a row."""
        state = self._state
        if state.scaling is None or state.rows == 0 or self.is_running or self.is_suspended:
            return False
        return not self.is_done or (self.is_solo and self.n_solo < max_solo)

    def begin(self, plan: UpdatePlan) -> Train:
        """Return the trainer's job for the next update."""
        state = self._state
        assert state.scaling is not None
        self.is_running = True
        self._plan = plan
        self._start = dict(state.replica.weights)
        arrays = {
            **add_prefix("statistics/", state.scaling.arrays),
            **add_prefix("weights/", state.replica.weights),
            **add_prefix("control/", state.replica.control),
        }
        seed = state.random.getrandbits(63)
        number = min(state.age, FULL_RATE_EXCHANGES) or self.n_solo
        rehearsal = self._sleepers.plan_rehearsal()
        rehearsal_weight = 0.0
        if rehearsal is not None:
            arrays |= add_prefix("teacher/", rehearsal.teacher)
            arrays |= add_prefix("absent/", rehearsal.statistics)
            rehearsal_weight = rehearsal.weight
        job = UpdateWeights(seed, number, plan.steps, plan.rate_factor, rehearsal_weight)
        return Train(state.context.task_id, job, arrays)

    def finish(self, arrays: Arrays | None) -> bool:
        """Add the outcome of the running update to the weights, and return True if it was used.

        An update that is not finite is discarded. Raises TrainingDiverged if that keeps happening.
        """
        state = self._state
        self.is_running = False
        if arrays is None or self._start is None:
            return False
        trained = select_prefix(arrays, "weights/")
        if not math.isfinite(gossip_sgd.compute_norm(trained)):
            self._n_discarded += 1
            if self._n_discarded >= MAX_DISCARDED_UPDATES:
                raise TrainingDiverged("training on this device's rows diverges")
            return False
        self._n_discarded = 0
        pulled = self._sleepers.pull(trained, self._plan.pull_strength)
        state.replica.add_local_update(self._start, pulled)
        self.is_done = True
        if self.is_solo:
            state.replica.update_average()
            self.n_solo += 1
        return True
