"""The rule of `gossip` tasks, which train in runs that have a scaling of their own (SPEC 7.9).

Absent devices stay in the model, and training rests once it has converged.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import numpy as np

from protocol.exchange import TERMS_PREFIX, Epoch
from protocol.tensors import Arrays
from protocol.training_runs import MAX_LISTED_CONTRIBUTORS

from ....learning.models import learner_of
from ....learning.stats.sufficient_statistics import pooled_rows
from ....learning.training import gossip_sgd
from ...model_state.base import Scaling
from .data_changes import DataChanges
from .device_sketch import DeviceSketch
from .local_updates import UpdatePlan
from .run_state import RunState
from .served_weights import HANDOVER_EXCHANGES
from .sgd_replica import add_prefix, select_prefix
from .sleepers import Sleepers
from .training_pace import FULL_RATE_EXCHANGES, RETRAIN_CHANGE, RETRAIN_EXCHANGES
from .training_rule import MAX_SOLO_UPDATES, ExchangeOffer, TrainingRule

EARLY_EXCHANGES: Final = 40
EARLY_SLOWDOWN: Final = 4.0
"""During a peer's first weight exchanges, which gain the most, its statistics are exchanged this
many times less often.
"""

INTERIM_UPDATES: Final = 4
"""Local updates of a peer that is about to join a training run, which discards them."""


class RunRule(TrainingRule):
    """Trains independently of the epochs of the statistics."""

    may_rest = True

    def __init__(self, state: RunState, sleepers: Sleepers, changes: DataChanges) -> None:
        super().__init__(state)
        self._sleepers = sleepers
        self._changes = changes

    def note_rows(self, earlier_rows: int) -> bool:
        self._state.replica.scale_control(earlier_rows / self._state.rows)
        return True  # The next exchange should already reflect these rows.

    def choose_slowdown(self) -> float:
        state = self._state
        if state.epoch is None or state.has_plateaued:
            return 0.0
        return EARLY_SLOWDOWN if state.n_exchanges < EARLY_EXCHANGES else 1.0

    def takes_scaling(self, converged: Scaling) -> bool:
        # The run supplies every shared scaling.
        return self._state.shared_scaling is None and not converged.is_shared

    def convert(self, before: Scaling, after: Scaling) -> Mapping[str, Any]:
        state = self._state
        is_young = state.run.revision > 0 and state.age < HANDOVER_EXCHANGES
        state.replica.rescale(before.arrays, after.arrays, is_young=is_young)
        return {}

    def update_pace(self, now: float) -> None:
        pace = self._state.pace
        is_behind = pace.is_behind(self._state.age) or self._sleepers.has_missed_rows
        pace.is_stale = is_behind and pace.has_paused(now)
        pace.is_awaiting_news = now < pace.not_before

    def count_solo_updates(self, *, has_partners: bool) -> int:
        return INTERIM_UPDATES if has_partners else MAX_SOLO_UPDATES

    def plan_update(self) -> UpdatePlan:
        state = self._state
        if state.shared_scaling is None:
            return UpdatePlan()
        learner = learner_of(state.task)
        steps = learner.run_steps
        rate_factor = state.rows / state.averaging_weight
        # More steps would carry the network further along an absent device's last gradient.
        if steps is not None and not self._sleepers.lacks_contributor:
            steps = gossip_sgd.compensate_decay(steps, state.age)
        if not state.task.is_auto_tuned:
            return UpdatePlan(steps, rate_factor)
        usual = steps or learner.steps
        steps = state.pace.disagreement.reduce_steps(usual)
        # A full pull after fewer steps would undo what the devices have learned since.
        return UpdatePlan(steps, rate_factor, steps / usual)

    def offer(self) -> ExchangeOffer:
        state = self._state
        assert state.scaling is not None
        weight = state.averaging_weight
        if state.pace.is_stale:
            weight = max(round(self._sleepers.choose_stale_share() * weight), 1)
        # An exchange in doubt may be resolved after the rows or the scaling have changed, and must
        # still cancel the partner's update.
        terms = {
            "run": np.array(float(state.run.number)),
            "weight": np.array(float(weight)),
            **add_prefix("scaling/", state.scaling.arrays),
        }
        return ExchangeOffer(weight, terms)

    def check_weight(self, weight: int) -> str | None:
        # A run starts before the statistics have converged, and only those count all rows.
        known = self._changes.latest
        if known is None or not known.facts["is_settled"] or not Scaling.of(known).is_shared:
            return None
        rows = pooled_rows(known.arrays)
        if rows is None:
            return None
        scaling = self._state.shared_scaling
        if scaling is not None:
            # Small devices claim the scaling's mean, which may include large ones that are absent.
            rows = max(rows, float(scaling.arrays["rows"]))
        return None if weight <= 2 * rows else "weight"

    def mix(self, delta: Arrays) -> None:
        state = self._state
        assert state.scaling is not None
        # An exchange that an earlier release has left in doubt under the epochs has no terms.
        terms = select_prefix(delta, TERMS_PREFIX) or {"weight": np.array(float(state.rows))}
        state.last_weight = int(terms["weight"])
        state.replica.apply_exchange(delta, terms, state.scaling.arrays, state.rows)

    def review_exchange(self, delta: Arrays) -> None:
        state = self._state
        pace = state.pace
        is_ending = state.age >= FULL_RATE_EXCHANGES and pace.n_due < RETRAIN_EXCHANGES
        if is_ending and pace.disagreement.is_jump(delta, state.replica.weights):
            pace.add_change(RETRAIN_CHANGE)
        is_overtime = pace.is_due_to_slow_down(state.age)
        pace.disagreement.update(delta, state.replica.weights, is_overtime=is_overtime)

    def count_devices(self, sketch: DeviceSketch) -> Mapping[str, Any]:
        # The list of contributors is complete in a small network, even with older releases.
        peers = max(sketch.count, len(self._state.run.contributors))
        is_exact = sketch.is_exact or peers <= MAX_LISTED_CONTRIBUTORS
        return {
            "peers": float(peers),
            "is_peers_estimated": not is_exact,
            "is_count_complete": not sketch.is_partial,
        }

    def get_evaluation_epoch(self) -> Epoch | None:
        # Unlike the scaling, the statistics keep changing their epoch, so outdated scores drop out.
        if self._state.epoch is None:
            return None
        statistics = self._state.statistics.get_current_model()
        return statistics.epoch if statistics is not None else None
