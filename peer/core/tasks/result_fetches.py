"""The downloads of a task's result from a neighbour.

Peers that contribute no data ask periodically. New peers ask until they have a converged result,
and peers that left the task ask until the result no longer includes their data.
"""

from __future__ import annotations

from typing import Final

from protocol.exchange import Epoch
from protocol.result_download import Fetched
from protocol.secagg.groups import is_in_group
from protocol.tensors import Arrays

from ..events import Action, Persist
from ..gossip.state.statistics import StatisticsPart
from ..gossip.state.stored_statistics import StoredStatistics
from ..model_state import TaskContext
from ..notifications import (
    GroupTotalFetched,
    ResultFetched,
    TaskForgotten,
)
from ..secagg.statistics import SecureStatistics
from .local_rows import LocalRows
from .owner_decision import OwnerDecision
from .removal.refit_policy import RefitPolicy
from .removal.unlearning_status import UnlearningTracker
from .sharing_state import SharingState

LISTEN_EVERY_S: Final = 30.0

MIN_FETCH_INTERVAL_S: Final = 2.0

MAX_FETCH_INTERVAL_S: Final = 10.0
"""Fetch intervals in seconds: fixed for a listener that has a result, and doubling for a peer that
has none.

The backoff matters because, before the first convergence, every peer asks and none can answer.
"""

CATCH_UP_FETCHES: Final = 6

MAX_CATCH_UP_INTERVAL_S: Final = 3600.0
"""Number of fetches, within two minutes, that look for an aggregate computed while this device was
offline.

A device whose data is in no aggregate keeps asking, doubling the interval up to one hour.
"""


class ResultFetches:
    """Schedules one task's downloads, and adopts what they bring."""

    def __init__(
        self,
        context: TaskContext,
        statistics: StatisticsPart,
        unlearning: UnlearningTracker,
        sharing: SharingState,
        rows: LocalRows,
        refit: RefitPolicy,
    ) -> None:
        self._me = context.me
        self._task = context.task
        self._parts = context.parts
        self._statistics = statistics
        self._unlearning = unlearning
        self._sharing = sharing
        self._rows = rows
        self._refit = refit
        self.due = 0.0
        """The time of the next download, or 0 if no timer is needed for it."""
        self._asked = 0
        """Number of consecutive result fetches."""

    def is_wanted(self, now: float) -> bool:
        """Return True if this peer should ask a neighbour for the task's current result now."""
        if now < self.due:
            return False
        if self._sharing.decision is OwnerDecision.LEFT:
            return self._unlearning.is_polling
        if not self._sharing.is_allowed or self._rows.opened is None:
            return False
        has_joint_result = self._statistics.is_shared or self._refit.is_in_training_run
        is_content = True
        if self._task.has_private_sums:
            is_content = self._asked >= CATCH_UP_FETCHES and self._statistics.is_counted
        if self._rows.are_enough and has_joint_result and is_content:
            self.due = 0.0
            return False
        return True

    def await_neighbour(self) -> None:
        """Ask as soon as a neighbour connects. A deadline in the past would fire forever."""
        self.due = 0.0

    def plan(self, now: float) -> list[str]:
        """Schedule the next download, and return the names of the parts to download now."""
        if self._sharing.decision is OwnerDecision.LEFT:
            self.due = self._unlearning.schedule_poll(now)
            return [self._statistics.name]
        has_rows = self._rows.are_enough
        is_shared = self._statistics.is_shared
        longest_s = MAX_CATCH_UP_INTERVAL_S if has_rows and is_shared else MAX_FETCH_INTERVAL_S
        if is_shared and not has_rows:
            wait_s = LISTEN_EVERY_S
        else:
            wait_s = min(MIN_FETCH_INTERVAL_S * 2.0**self._asked, longest_s)
        self._asked = min(self._asked + 1, 16)
        self.due = now + wait_s
        return [name for name, part in self._parts.items() if part.is_fetched]

    def schedule_catch_up(self, asked: int) -> None:
        """Reschedule the polling of neighbours for a securely aggregated model that this device may
        have missed.

        `asked` is the number of attempts to count as already used, out of `CATCH_UP_FETCHES`.
        """
        if self._task.has_private_sums and self._statistics.is_shared:
            self._asked = asked
            self.due = 0.0

    def adopt(self, fetched: Fetched, now: float, *, is_listening: bool) -> list[Action]:
        """Adopt a downloaded part that has been validated."""
        name = fetched.subject.part
        part = self._parts[name]
        records = part.on_fetched(fetched.epoch, fetched.arrays, now, is_listening=is_listening)
        if not records:
            return []
        notice = ResultFetched(self._task.name, epoch=fetched.epoch.number, part=name)
        return [Persist(tuple(records)), notice]

    def adopt_group_total(self, group: str, epoch: Epoch, arrays: Arrays) -> list[Action]:
        """Store the validated total of one group of a large secure task."""
        if not isinstance(self._statistics, SecureStatistics):
            return []
        records = self._statistics.store_group_total(group, epoch, arrays)
        if not records:
            return []
        notice = GroupTotalFetched(self._task.name, epoch=epoch.number, group=group)
        return [Persist(tuple(records)), notice]

    def on_total_announced(self, group: str, epoch: Epoch) -> list[Action]:
        """Notify the owner if a newly announced secure aggregate excludes this device's data."""
        return self.observe_unlearning(epoch) if is_in_group(group, self._me) else []

    def observe_unlearning(self, epoch: Epoch) -> list[Action]:
        """Notify the owner if the result of `epoch` is the first that excludes this device's
        data.
        """
        if (
            isinstance(self._statistics, SecureStatistics)
            and epoch.number <= self._statistics.carried_through
        ):
            return []
        if isinstance(self._statistics, StoredStatistics) and self._statistics.uses_cards:
            # Any device's new card raises the epoch. Only a neighbour's index shows that it holds
            # this device's withdrawal.
            return []
        return [TaskForgotten(self._task.name)] if self._unlearning.observe_epoch(epoch) else []
