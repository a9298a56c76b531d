"""The weights from which a device predicts, which are not always those that it trains.

    phase             the served weights                           until
    NONE              none                                         the first local update
    LOCAL             trained on this device's rows alone          the first exchange
    CURRENT           the moving average of the current run        another run or revision begins
    PREVIOUS_RUN      those of the run before, frozen              the new run has 80 exchanges
    EARLIER_REVISION  those of an earlier revision, frozen         its contributors have joined

A device that hears of a departure stays CURRENT for the five seconds until the next run begins, and
is then PREVIOUS_RUN for about ten more. In both, it still predicts from the withdrawn rows, which
`is_retraining` reports. It serves them for longer if all its remaining partners are switched off.
A run that had fewer than 80 exchanges is replaced once the new one has as many. Any run but the
first completes 160 exchanges before the next begins, unless it has stalled. A device that is left
alone serves its own model without waiting for exchanges.

A departure begins no run in a task that has ended, which keeps its model for good. Nor does it in a
`robust` task, where the withdrawn rows only fade. `is_retraining` stays false in both.

A revision with a new class or category also begins a run, which lacks every device that sleeps.
The earlier model is therefore served until its contributors have joined, for at most three days
(`earlier_model.py`). A withdrawal ends that wait, and turns the phase into PREVIOUS_RUN. Frozen
weights are never trained or sent, so they cannot bring withdrawn rows into the new model.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from enum import Enum, auto
from typing import Any, Final

from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays
from protocol.training_runs import MAX_LISTED_CONTRIBUTORS

from ....learning.stats.sufficient_statistics import has_several_peers
from ....learning.training import gossip_sgd
from ....learning.training.revised_weights import ScaledWeights
from ...model_state.base import Scaling
from ...persisted_records import KeepResult, Record
from .run_state import NO_STARTER, RunState

PART_NAME: Final = "weights"

HANDOVER_EXCHANGES: Final = 80
"""Exchanges for which the previous run's model stays in use, about ten seconds. Learning curves
have flattened by then.
"""


class ServedPhase(Enum):
    """The source of the served weights. The module's docstring has the transitions."""

    NONE = auto()
    LOCAL = auto()
    CURRENT = auto()
    PREVIOUS_RUN = auto()
    EARLIER_REVISION = auto()


class ServedWeights:
    """The published weights, with their own scaling and contributors while they are frozen."""

    def __init__(self, state: RunState, result: KeepResult | None) -> None:
        self._state = state
        self.result = result
        self.frozen_scaling: Arrays = {}
        """The scaling of frozen weights. It is empty for all others."""
        self._frozen_contributors: tuple[PeerId, ...] = ()
        self._takeover_age = 0
        """The number of exchanges of the new run after which its model takes over."""
        self._is_carried = False
        self.deadline: float | None = None
        """The time until which an earlier revision's model waits for its contributors, or None."""
        self._has_departures = False

    # What is served

    @property
    def phase(self) -> ServedPhase:
        if self.frozen_scaling:
            return ServedPhase.EARLIER_REVISION if self._is_carried else ServedPhase.PREVIOUS_RUN
        if self.result is None:
            return ServedPhase.NONE
        is_joint = has_several_peers(self.result.facts["peers"])
        return ServedPhase.CURRENT if is_joint else ServedPhase.LOCAL

    @property
    def is_frozen(self) -> bool:
        return self.phase in (ServedPhase.PREVIOUS_RUN, ServedPhase.EARLIER_REVISION)

    @property
    def is_local(self) -> bool:
        """True if neither the trained nor the served weights come from other devices."""
        return self._state.shared_scaling is None and not self.is_held(0)

    @property
    def is_resting(self) -> bool:
        """True if training has ended, and the served weights are its outcome."""
        is_final = self.result is not None and self.result.facts["is_settled"]
        return self._state.pace.is_resting and is_final and not self.is_frozen

    @property
    def is_finished(self) -> bool:
        """True if the weights are the outcome of a training, even if a further one is due."""
        if self.result is None:
            return True
        if self.is_frozen:
            return False
        return bool(self.result.facts["is_settled"]) or self._state.pace.is_idle(self._state.age)

    @property
    def awaits_run(self) -> bool:
        """True from a departure or a request until the next run's model has taken over."""
        run = self._state.run
        is_requested = run.is_damaged and not run.follows_epochs
        return is_requested or self.is_retraining

    @property
    def has_departures(self) -> bool:
        """True if a contributor to the current run is known to have left."""
        return self._has_departures

    @property
    def is_retraining(self) -> bool:
        """True if the weights hold withdrawn or deleted rows, and are about to be replaced."""
        is_replacing = self.phase is ServedPhase.PREVIOUS_RUN and self.is_held(0)
        return self._has_departures or is_replacing

    @property
    def contributors(self) -> Collection[PeerId]:
        """The devices that are known to have contributed to the served weights."""
        return self._frozen_contributors if self.is_frozen else self._state.run.contributors.keys()

    @property
    def run_number(self) -> int:
        """The number of the served run, or a bound on it if the weights are frozen."""
        return self._state.run.number - 1 if self.is_frozen else self._state.run.number

    @property
    def awaited(self) -> set[PeerId]:
        """The devices for whose return the model of an earlier revision stays in use."""
        if self.deadline is None:
            return set()
        joined = {self._state.context.me, *self._state.run.contributors}
        return set(self._frozen_contributors) - joined

    def is_held(self, age: int) -> bool:
        """Return True if the model of a run with `age` exchanges must not take over yet."""
        return self.is_frozen and (age < self._takeover_age or self.deadline is not None)

    def get_arrays(self) -> Mapping[str, Arrays] | None:
        """Return the weights with their scaling, or None if there is no model yet."""
        if self.result is None or self._state.scaling is None:
            return None
        scaling = self.frozen_scaling or self._state.scaling.arrays
        return {"statistics": scaling, PART_NAME: self.result.arrays}

    # The interface of `RemovalWait`

    @property
    def fit_number(self) -> int:
        return self._state.run.number

    @property
    def n_contributors(self) -> int:
        return len(self._state.run.contributors) + len(self.awaited)

    def request_refit(self) -> None:
        """Ask for the next run, which `training_run_sync.py` then begins."""
        self._state.run.is_damaged = True

    # Transitions

    def note_departures(self, *, has_departures: bool) -> None:
        self._has_departures = has_departures

    def publish(self, epoch: Epoch, weights: Arrays, facts: Mapping[str, Any]) -> KeepResult:
        """Serve weights in the scaling of the current run, and return the record to persist."""
        self.frozen_scaling = {}
        self.note_withdrawal()
        self.result = KeepResult(
            self._state.context.task_id, PART_NAME, epoch, dict(weights), facts
        )
        return self.result

    def freeze(self) -> None:
        """Keep serving the weights of a run that is about to be reset."""
        state = self._state
        if self.result is not None and state.scaling is not None and not self.is_frozen:
            self._hold(state.scaling.arrays, state.run.contributors, state.age)

    def carry_over(self, model: ScaledWeights, earlier: ServedWeights, deadline: float) -> None:
        """Serve the `model` of an `earlier` revision until its contributors have joined, or until
        the `deadline`.
        """
        assert earlier.result is not None
        self._hold(model.scaling, earlier.contributors, HANDOVER_EXCHANGES)
        if not (earlier.is_retraining or earlier._state.run.is_damaged):
            self._is_carried = True
            self.deadline = deadline
        # A scaling of one device is never shared, and the first statistics replace it.
        epoch = Epoch(0, NO_STARTER)
        self._state.scaling = Scaling(epoch, model.scaling, 1.0)
        facts = {**earlier.result.facts, "is_settled": False, "exchanges": 0}
        task_id = self._state.context.task_id
        self.result = KeepResult(task_id, PART_NAME, epoch, model.weights, facts)

    def _hold(self, scaling: Arrays, contributors: Collection[PeerId], age: int) -> None:
        self.frozen_scaling = scaling
        # One entry more than status lists shows that there are too many.
        self._frozen_contributors = tuple(contributors)[: MAX_LISTED_CONTRIBUTORS + 1]
        self._takeover_age = min(age, HANDOVER_EXCHANGES)

    def schedule_takeover(self, age: int) -> None:
        """Let the current run's model replace frozen weights once it has `age` exchanges."""
        self._takeover_age = age

    def stop_waiting(self) -> None:
        """Stop waiting for the contributors of an earlier revision."""
        self.deadline = None

    def note_withdrawal(self) -> None:
        """Record that frozen weights hold rows that must go, so that they wait for nobody."""
        self._is_carried = False
        self.deadline = None

    def follow_scaling(self, scaling: Scaling, facts: Mapping[str, Any]) -> list[Record]:
        """Match the result to the next `scaling` of the run, and return the records to persist.

        Readers of the store pair a result with the state of the same epoch, so the two are stored
        together. `facts` replace those of weights that are converted.
        """
        result = self.result
        before = self._state.scaling
        if result is None:
            return []
        if self.is_frozen:
            self.result = replace(result, epoch=scaling.epoch)
        elif before is not None and result.epoch == before.epoch:
            task = self._state.task
            arrays = gossip_sgd.rescale_weights(task, result.arrays, before.arrays, scaling.arrays)
            facts = {**result.facts, **facts}
            self.result = replace(result, epoch=scaling.epoch, arrays=arrays, facts=facts)
        else:
            return []
        return [self.result]

    def erase(self) -> None:
        self.result = None
        self.frozen_scaling = {}
        self.note_withdrawal()

    # Storage

    def to_facts(self) -> dict[str, Any]:
        """Return the state of frozen weights as JSON values, for storage."""
        facts: dict[str, Any] = {"handover_age": self._takeover_age}
        if self.is_frozen:
            facts["previous_contributors"] = [peer.hex() for peer in self._frozen_contributors]
        if self._is_carried:
            facts["carried_until"] = self.deadline
        return facts

    def restore(self, facts: Mapping[str, Any], frozen_scaling: Arrays) -> None:
        previous = facts.get("previous_contributors", ())
        self.frozen_scaling = frozen_scaling
        self._frozen_contributors = tuple(PeerId(bytes.fromhex(peer)) for peer in previous)
        self._takeover_age = int(facts.get("handover_age", 0))
        self._is_carried = "carried_until" in facts
        self.deadline = facts.get("carried_until")
