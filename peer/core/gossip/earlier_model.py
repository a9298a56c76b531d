"""The use of an earlier revision's model until its contributors have joined the new one.

The wait ends at the limit for deleted rows, because the model holds any that were deleted since the
revision. A departure or a new run ends it sooner. Each device decides alone, and nothing is sent.
"""

from __future__ import annotations

from typing import Any, Final

from protocol.membership.identity import PeerId
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.training_runs import MAX_LISTED_CONTRIBUTORS

from ...learning.training.revised_weights import ScaledWeights, convert_model
from ..protocol_extension import NodeContext
from ..tasks.owner_decision import OwnerDecision
from ..tasks.participation import Participation
from ..tasks.serving.superseded_revisions import has_departed
from .state.served_weights import HANDOVER_EXCHANGES, ServedPhase
from .state.training_pace import RETRAIN_CHANGE
from .state.weights import WeightsPart

MIN_CARRIED_EXCHANGES: Final = 20
"""Exchanges before which a model has learned too little to be worth keeping."""

SWITCH_S: Final = 60.0
"""Seconds for which a contributor may take part in no revision before it counts as departed. It
announces the new one only once it has read its rows again.
"""


def carry_model(old: Participation, new: Participation, now: float) -> list[Any]:
    """Let a revision serve its predecessor's model if it can. Return the records to persist."""
    earlier = old.gossip_weights
    later = new.gossip_weights
    if earlier is None or later is None or not later.has_runs:
        return []
    if later.state.scaling is not None:
        return []
    arrays = earlier.get_model_arrays()
    if arrays is None or old.decision == OwnerDecision.LEFT or not _is_worth_keeping(earlier):
        return []
    model = convert_model(
        old.task, new.task, ScaledWeights(arrays["statistics"], arrays["weights"])
    )
    if model is None:
        return []
    records = new.refit.take_over(old.refit)
    deadline = earlier.served.deadline or now + DEFAULT_WAIT_FOR_ABSENT_S
    later.served.carry_over(model, earlier.served, deadline)
    return [*records, later.result, later.make_state_record()]


def _is_worth_keeping(weights: WeightsPart) -> bool:
    # In a larger network somebody is always absent, and a few devices matter little.
    if not 1 < len(weights.served.contributors) <= MAX_LISTED_CONTRIBUTORS:
        return False
    return weights.served.is_held(0) or weights.state.age >= MIN_CARRIED_EXCHANGES


class EarlierModelWait:
    """Ends one task's wait for the contributors to a model that was carried over."""

    def __init__(self, context: NodeContext, participation: Participation) -> None:
        self._context = context
        self._participation = participation
        self._missing_since: float | None = None

    def review(self, weights: WeightsPart, now: float) -> list[Any]:
        """End the wait if that is due, and return the records to persist."""
        served = weights.served
        is_without_run = weights.scale is None and not served.is_local
        if not (served.phase is ServedPhase.EARLIER_REVISION or is_without_run):
            return []
        task = self._participation.task_id
        missing = {peer for peer in served.contributors if has_departed(self._context, task, peer)}
        if not missing:
            self._missing_since = None
        elif self._missing_since is None:
            self._missing_since = now
        elif now >= self._missing_since + SWITCH_S:
            return self._note_departures(weights, missing, now)
        if served.deadline is None:
            return []
        if not served.awaited:
            # The last of them has only begun to teach the new model.
            served.schedule_takeover(weights.state.age + HANDOVER_EXCHANGES)
            weights.resume_training(RETRAIN_CHANGE, now)
            return weights.stop_waiting()
        return weights.stop_waiting() if now >= served.deadline else []

    def _note_departures(self, weights: WeightsPart, gone: set[PeerId], now: float) -> list[Any]:
        served = weights.served
        if self._participation.is_alone and set(served.contributors) <= {self._context.me, *gone}:
            # No exchange will come, so the local model takes over, as an epoch of one device shows.
            served.schedule_takeover(0)
            self._participation.on_departure(now)
        elif served.phase is not ServedPhase.EARLIER_REVISION:
            return []
        served.note_withdrawal()
        return weights.stop_waiting()
