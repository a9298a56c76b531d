"""A task's sufficient statistics and evaluation scores, when they are combined by secure
aggregation instead of pairwise averaging.

The aggregate is published as a per-peer mean, like a converged gossip result, with the session
number as its epoch. New or changed data waits for the next aggregate. In large tasks each group has
its own aggregate (`protocol/secagg/groups.py`), and the result combines them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Final

import numpy as np

from protocol.exchange import Epoch, Refusal
from protocol.secagg.cohort import Cohort
from protocol.secagg.groups import ROOT_GROUP
from protocol.secagg.masking import FixedPointVector
from protocol.tensors import Arrays

from ...learning import evaluation
from ...learning.local_statistics import StateRefused, secagg_layout, validate
from ...learning.score_fields import Evaluation
from ...learning.secagg.total_checks import check_total
from ...learning.secagg.wide_range_sums import decode_wide, encode_wide
from ...learning.stats.sufficient_statistics import MOMENTS
from ..gossip.state.evaluation import EvaluationPart
from ..gossip.state.statistics import StatisticsPart
from ..model_state.base import Snapshot, TaskContext
from ..persisted_records import HoldState, KeepResult, KeepShown
from .absence.attendance_record import AttendanceRecord
from .absence.run_transcript import RunTranscript
from .contribution_history import ContributionHistory
from .groups.group_totals import GroupTotals

GROUP_TOTAL_PREFIX: Final = "total of "
"""Prefix of the storage name of a group's aggregate. The group name follows it."""

LOCAL_WEIGHTS_PREFIX: Final = "local-weights/"
"""The prefix of the arrays that come with the local statistics and hold the weights fitted to this
device's rows alone.
"""

REMEMBERED_SESSIONS: Final = 4
"""Number of its own sessions that a device recognizes in a fetched aggregate. A retry can begin
before the answer arrives.
"""


class SecureStatistics(StatisticsPart):
    """Sufficient statistics that are combined by secure aggregation and never exchanged in the
    clear.
    """

    begins_epochs = False

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        self.contributions = ContributionHistory(context.task_id, context.shown)
        self.is_aggregating = False
        """True if this device has contributed to a session that is still running."""
        self.group = ROOT_GROUP
        """Name of this device's aggregation group."""
        known = {
            part.removeprefix(GROUP_TOTAL_PREFIX): (state.epoch, state.arrays)
            for part, state in context.states.items()
            if part.startswith(GROUP_TOTAL_PREFIX)
        }
        if self.is_shared and self.result is not None and "groups" not in self.result.facts:
            known[ROOT_GROUP] = self.result.epoch, self.result.arrays
        self.group_totals = GroupTotals(known)
        """Group aggregates that form the result, or will once the other groups' arrive."""
        self.news: list[str] = []
        """Groups with new aggregates to announce to neighbours."""
        self.carried_through = 0
        """The number of the last aggregate known to hold this device's rows after it has left. It
        may have slept through that one.
        """
        self._entered_epochs = deque([self.contributions.epoch], maxlen=REMEMBERED_SESSIONS)
        self.attendance = AttendanceRecord(context.task_id, context.states)
        self.transcript = RunTranscript(context.task_id, context.states)

    @property
    def wants_exchange(self) -> bool:
        return False

    def snapshot(self) -> Snapshot | Refusal:
        return Refusal("policy")

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Any]:
        own = {
            name: array for name, array in own.items() if not name.startswith(LOCAL_WEIGHTS_PREFIX)
        }
        self.contributions.update_statistics(own)
        if MOMENTS in own:
            # Statistics in different units cannot be subtracted, so replace them outright.
            self.own = None
        return self.set_local_input(
            {spec.name: own[spec.name] for spec in self.manifest.tensors}, now
        )

    def begin_contribution(self, cohort: Cohort) -> KeepShown:
        """Mark this device as contributing to a secure aggregation, and return the record to
        persist before its masked input is sent.
        """
        self.is_aggregating = True
        self._entered_epochs.append(Epoch(cohort.number, cohort.starter))
        return self.contributions.record_contribution(cohort)

    def record_input(self, epoch: Epoch, own: Arrays) -> list[HoldState]:
        """Remember the statistics that enter a sum, and return the records to persist first."""
        return self.counted.record(epoch, own, self.result, self._list_sessions())

    def _list_sessions(self) -> Sequence[KeepShown]:
        return self.contributions.entries

    # Aggregation

    @property
    def number(self) -> int:
        return max(self.contributions.number, self._epoch.number)

    @property
    def has_contributed(self) -> bool:
        return self.contributions.number > 0

    @property
    def is_counted(self) -> bool:
        """True if the model in use includes this device's current rows."""
        return (
            self.is_shared
            and not self.is_unfinished
            and any(
                self.group_totals.epochs[group] == self.contributions.epoch
                for group in self.group_totals.in_use
            )
        )

    @property
    def is_aggregated(self) -> bool:
        """True if this device's current data is in a completed secure aggregate, even if the model
        does not use that aggregate yet.
        """
        return (
            self.is_shared
            and self.contributions.epoch is not None
            and self.contributions.epoch in self.group_totals.epochs.values()
        )

    @property
    def is_unfinished(self) -> bool:
        """True if the model in use comes from an interrupted run. It is never served, because other
        members may hold a later one.
        """
        return self.result is not None and "unfinished_after" in self.result.facts

    @property
    def is_finished(self) -> bool:
        return not self.is_unfinished

    def store_aggregate(self, cohort: Cohort, mean: Arrays, facts: Mapping[str, Any]) -> list[Any]:
        """Store a cohort's aggregate, given as a per-peer mean, and return the records to persist.
        `facts` lists its contributors.
        """
        epoch = Epoch(cohort.number, cohort.starter)
        # A device can join a group's cohort before it knows enough members to split the network.
        is_group_total = cohort.group != ROOT_GROUP and self._task.may_have_groups
        if self.has_groups or is_group_total:
            return self._put_group_total(cohort.group, epoch, mean)
        self.group_totals.put(ROOT_GROUP, epoch, mean)
        return [self._publish_aggregate(epoch, mean, len(facts["contributors"]), facts)]

    def on_fetched(
        self, epoch: Epoch, arrays: Arrays, now: float, *, is_listening: bool
    ) -> list[Any]:
        if not self._is_possible(epoch, arrays):
            return []
        known = self.group_totals.epochs
        if self.is_unfinished and self.result is not None and self.result.epoch == epoch:
            self._shared = None  # The others completed the run after all.
        if ROOT_GROUP not in known and any(other >= epoch for other in known.values()):
            return []
        records = super().on_fetched(epoch, arrays, now, is_listening=is_listening)
        if records:
            self.group_totals.put(ROOT_GROUP, epoch, arrays)
        return records

    def _is_possible(self, epoch: Epoch, arrays: Arrays) -> bool:
        """Return False for a fetched aggregate that cannot be right. A member that does not check
        totals serves even those.
        """
        # The squares of an honest total lose their precision if it is converted from a distant
        # scaling. They therefore count only against a total that this device has summed itself, and
        # will sum again.
        checks_squares = not self._task.carries_totals or epoch in self._entered_epochs
        try:
            check_total(self._task, arrays, checks_squares=checks_squares)
        except StateRefused:
            return False
        return True

    @property
    def published(self) -> KeepResult | None:
        """The securely aggregated statistics that neighbours may download, or None unless a single
        cohort produced them.
        """
        if self.is_unfinished:
            return None
        return super().published if ROOT_GROUP in self.group_totals.in_use else None

    @property
    def has_groups(self) -> bool:
        """True if the task exceeds the cohort size limit, and its result combines separate
        aggregates of several groups.
        """
        if self._task.has_group_runs:
            return False
        return self.group != ROOT_GROUP or any(self.group_totals.epochs)

    def store_group_total(self, group: str, epoch: Epoch, mean: Arrays) -> list[Any]:
        """Store a group's aggregate that a neighbour has sent, unless it cannot be right. Return
        the records to persist.
        """
        if not self._is_possible(epoch, mean):
            return []
        return self._put_group_total(group, epoch, mean)

    def _put_group_total(self, group: str, epoch: Epoch, mean: Arrays) -> list[Any]:
        """Store one aggregation group's mean statistics, recombine the results of all groups, and
        return the records to persist.
        """
        before = self.group_totals.in_use
        if not self.group_totals.wants(group, epoch):
            return []
        self.group_totals.put(group, epoch, mean)
        self.news.append(group)
        record = HoldState(self._task_id, GROUP_TOTAL_PREFIX + group, epoch, mean, {})
        in_use = self.group_totals.in_use
        if group not in in_use and before == in_use:
            return [record]
        epochs = [self.group_totals.epochs[name] for name in in_use]
        used = self._publish_aggregate(
            self.contributions.epoch if self.contributions.epoch in epochs else max(epochs),
            *self.group_totals.combine(self._task),
        )
        return [record, used]

    def _publish_aggregate(
        self, epoch: Epoch, mean: Arrays, peers: int, details: Mapping[str, Any] | None = None
    ) -> KeepResult:
        """Adopt the securely aggregated `mean` over `peers` devices as the model's statistics, and
        return the record to persist.
        """
        if self.group_totals.in_use == [ROOT_GROUP]:
            groups = {}
        else:
            groups = {"groups": len(self.group_totals.in_use)}
        facts = {
            "is_settled": True,
            "exchanges": 1,
            "peers": float(peers),
            **groups,
            **(details or {}),
        }
        result = KeepResult(self._task_id, self.name, epoch, mean, facts)
        self._use(result)
        return result

    def erase(self) -> None:
        super().erase()
        self.group_totals.clear()
        self.attendance = AttendanceRecord(self._task_id, {})
        self.transcript = RunTranscript(self._task_id, {})

    def publish(self, *, is_alone: bool) -> KeepResult | None:
        """Build the model from local statistics if this device has no peers and no federated
        result. Return the new result, or None.
        """
        return super().publish(is_alone=True) if is_alone and not self.is_shared else None


class SecureIterativeStatistics(SecureStatistics):
    """Securely aggregated statistics of an iterative model. One cohort runs all steps, and the last
    aggregate is published.

    Each device derives the next step's parameters from the same aggregate, so no peer can choose
    them.
    """

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        self.alone: Arrays | None = None
        """Final statistics from fitting on local data only."""

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Any]:
        self.alone = {
            name.removeprefix("alone/"): a for name, a in own.items() if name.startswith("alone/")
        }
        return super().on_data_loaded(
            {name: a for name, a in own.items() if not name.startswith("alone/")}, rows, now
        )

    def get_publishable_arrays(self, *, is_alone: bool) -> Arrays | None:
        if is_alone and self.mixed is not None:
            if self.alone is None:
                return None  # An ended task does not adopt its rows again after a restart.
            return {**self.alone, "starter": self.mixed["starter"]}
        return self.mixed


class SecureEvaluation(EvaluationPart):
    """Evaluation statistics, securely aggregated by the same cohort that produced the model."""

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        self.totals = secagg_layout(context.task, self.name)
        self.given: Arrays = {}
        """Aggregate from which the evaluated model was built."""

    @property
    def wants_exchange(self) -> bool:
        return False

    def snapshot(self) -> Snapshot | Refusal:
        return Refusal("policy")

    def take_ready(self) -> tuple[Epoch, Arrays] | None:
        return None

    def take_scores(self, scored: KeepResult) -> Arrays | None:
        """Return and clear this device's held-out scores of the model `scored`, or None if they are
        not ready.

        A device without held-out rows returns zeros.
        """
        if self._ready is None or self._ready[0] != scored.epoch:
            return None
        self.given = scored.arrays
        (_, sums), self._ready = self._ready, None
        return sums or {spec.name: np.zeros(spec.shape) for spec in self.manifest.tensors}

    def encode_scores(self, scores: Arrays) -> FixedPointVector:
        """Encode local evaluation scores as wide integers for secure aggregation."""
        return encode_wide(
            value for spec in self.totals.tensors for value in np.ravel(scores[spec.name]).tolist()
        )

    def decode_scores(self, devices: int, total: FixedPointVector) -> Arrays:
        """Decode the summed evaluation scores into the mean per device. Raises StateRefused if they
        are impossible.
        """
        values = np.array(decode_wide(total), dtype=np.float64) / devices
        mean = {
            spec.name: values[start:end].reshape(spec.shape)
            for spec, start, end in self.totals.pieces
        }
        mean["starter"] = np.array(1.0 / devices)
        validate(self._task, self.name, mean)
        return mean

    def store_aggregate(self, cohort: Cohort, mean: Arrays) -> list[Any]:
        """Store the cohort's aggregated scores and return the record to persist."""
        self._epoch, self.mixed = Epoch(cohort.number, cohort.starter), dict(mean)
        return [self._make_state_record()]

    def summary(self) -> Evaluation | None:
        """Return the joint score, or None unless it is that of the model in use. A device that has
        slept through an update fetches only the model.
        """
        model = self._context.parts["statistics"].result
        if self.mixed is None or model is None or model.epoch != self._epoch:
            return None
        return evaluation.summarize_evaluation(self._task, self.mixed)
