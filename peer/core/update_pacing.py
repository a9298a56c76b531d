"""The decision when a task learns from rows that were appended to a large table.

Reading and summing a table costs as much for one new row as for all rows, so appended rows wait
until they amount to `GROWTH_FRACTION` of the table, or for `MAX_WAIT_S`. They wait before they are
read. The task keeps the snapshot that the release rule has compared, so pacing can delay a release
but cannot allow one.

Devices share their updates without a message of their own or a common clock. One whose rows are due
offers the status "loading", for which the planner waits. The others then read their rows too if
these are at least half due, and one sum covers them all. Of two devices with the same pace, one is
always at least half due when the other reads, so they stay together from then on.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

from protocol.light_dataclasses import dataclass
from protocol.release_rule.plans import ACTIVE, Cause
from protocol.release_rule.statements import Status, get_owner

from ..learning.stats.sufficient_statistics import pooled_rows
from ..status.task_records import UnreadRows
from .events import Action, RowsAppended, Seconds, TaskId
from .release_rule.coordinator import LedgerCoordinator
from .release_rule.scope_state import ScopeState
from .tasks.participation import Participation

GROWTH_FRACTION: Final = 0.01
"""The growth that is worth an update. It bounds the cost of a new row at that of reading about a
hundred old ones.
"""

MAX_WAIT_S: Final = 86_400.0
"""Seconds after which appended rows are read however few they are."""

JOINING_PROGRESS: Final = 0.5
"""The part of its own wait after which a device joins another device's update."""


@dataclass(slots=True)
class _UnreadRows:
    """The rows that were appended to a table of `n_earlier` rows. They are due once there are
    `n_due`, or at the time `due_at`.
    """

    due_at: float
    n_rows: int = 0
    n_earlier: int = 0
    n_due: int = 0
    is_urgent: bool = False

    def measure_progress(self, now: float) -> float:
        """Return the part of the wait that has passed, in rows or in time."""
        return max(self.n_rows / self.n_due, 1.0 - (self.due_at - now) / MAX_WAIT_S)


class UpdatePacer:
    """Holds back each task's appended rows, and has them read when an update is worth its cost.

    It needs no timer, because the node's housekeeping calls `advance` every few seconds.
    """

    def __init__(self, tasks: Mapping[TaskId, Participation], ledger: LedgerCoordinator) -> None:
        self._tasks = tasks
        self._ledger = ledger
        self._unread: dict[TaskId, _UnreadRows] = {}

    def on_rows_appended(self, event: RowsAppended, now: Seconds) -> None:
        """Record how many rows a task's table has gained since it was read."""
        participation = self._tasks.get(event.task)
        if participation is None:
            return
        unread = self._unread.setdefault(event.task, _UnreadRows(due_at=now + MAX_WAIT_S))
        # Many rows at once are a delivery whose result somebody awaits, and not the trickle of a
        # logger.
        is_delivery = event.n_rows - unread.n_rows >= GROWTH_FRACTION * event.n_earlier
        unread.is_urgent |= event.is_urgent or is_delivery
        unread.n_rows = event.n_rows
        unread.n_earlier = event.n_earlier
        n_worthwhile = math.ceil(
            GROWTH_FRACTION * event.n_earlier * _compare_with_average_device(participation)
        )
        unread.n_due = max(n_worthwhile, self._count_rows_for_release(participation, unread))

    def on_rows_read(self, task: TaskId) -> None:
        """Record that an attempt to read a task's table has ended."""
        self._unread.pop(task, None)
        self._announce_reading(task, is_reading=False)

    def advance(self, now: Seconds) -> list[Action]:
        """Return the jobs that read the tables whose rows are due."""
        if not self._unread:
            return []
        waiting = [self._tasks[task] for task in self._unread if self._is_learning(task, now)]
        # The tasks on one dataset read it together, so that they share a snapshot and a version.
        due_origins = {each.rows.origin for each in waiting if self._is_due(each, now)}
        actions: list[Action] = []
        for participation in waiting:
            if participation.rows.origin in due_origins:
                del self._unread[participation.task_id]
                self._announce_reading(participation.task_id, is_reading=True)
                actions += participation.request_data_load()
        return actions

    def describe(self, task: TaskId, now: Seconds) -> UnreadRows | None:
        """Return a task's unread rows and when they are due, or None if it has none."""
        unread = self._unread.get(task)
        if unread is None or not self._is_learning(task, now):
            return None
        return UnreadRows(rows=unread.n_rows, due_rows=unread.n_due, due_at=unread.due_at)

    def _is_learning(self, task: TaskId, now: Seconds) -> bool:
        participation = self._tasks.get(task)
        if participation is None or participation.sharing.has_ended(now):
            return False
        return participation.sharing.is_allowed

    def _is_due(self, participation: Participation, now: Seconds) -> bool:
        unread = self._unread[participation.task_id]
        if unread.is_urgent or now >= unread.due_at:
            return True
        progress = unread.measure_progress(now)
        state = self._ledger.state.scopes.get(participation.task_id)
        if state is None:
            # In an open task, the average moves when another device has read its rows.
            is_moving = (
                not participation.is_alone and not participation.statistics.rounds.is_settled
            )
            return progress >= 1.0 or (is_moving and progress >= JOINING_PROGRESS)

        if state.running is not None or unread.n_rows < self._count_rows_for_release(
            participation, unread
        ):
            return False
        if self._is_awaited(state):
            return True
        if progress >= JOINING_PROGRESS and self._is_another_device_reading(state):
            return True
        return progress >= 1.0 and _can_use_more_rows(participation, state)

    def _count_rows_for_release(self, participation: Participation, unread: _UnreadRows) -> int:
        """Estimate the number of appended rows below which the release rule would allow no
        update.
        """
        state = self._ledger.state.scopes.get(participation.task_id)
        if state is None or state.terms.policy.reveals_edits or not participation.rows.are_enough:
            return 1
        n_lacking = state.terms.min_rows - state.choice.waiting_rows
        # Some rows of a file are held out or filtered, and a forecast combines several into one
        # step.
        rows_per_training_row = unread.n_earlier / participation.rows.n_train
        return max(math.ceil(n_lacking * rows_per_training_row), 1)

    def _is_awaited(self, state: ScopeState) -> bool:
        """Return True if fresh rows on this device could let a departure, an arrival or an edit
        take effect without approvals.
        """
        decision = state.decision
        if not decision.can_use_fresh_rows or not state.is_compared or state.comparison.is_fresh:
            return False
        if decision.is_removal:
            return True
        for peer, offer in self._ledger.state.offers[state.terms.scope].items():
            if offer.status in ACTIVE and peer not in state.record.members:
                return True
            # A request also lists the corrections of other devices, whose rows may only be waiting
            # for more.
            request = offer.request
            if request is not None and (
                request.waivers or peer in map(get_owner, request.corrections)
            ):
                return True
        return False

    def _is_another_device_reading(self, state: ScopeState) -> bool:
        if state.decision.cause != Cause.LOADING:
            return False
        offers = self._ledger.state.offers[state.terms.scope]
        return any(
            offers[peer].status == Status.LOADING for peer in state.decision.peers if peer in offers
        )

    def _announce_reading(self, task: TaskId, *, is_reading: bool) -> None:
        state = self._ledger.state.scopes.get(task)
        if state is not None and state.is_reading != is_reading:
            state.is_reading = is_reading
            self._ledger.state.is_dirty = True


def _can_use_more_rows(participation: Participation, state: ScopeState) -> bool:
    """Return False if the model would stay as it is, because it is final or this device's last rows
    still wait for other devices.
    """
    if not participation.statistics.is_shared or not participation.rows.are_enough:
        return True
    if state.terms.is_exempt:
        return False
    has_enough = state.comparison.is_fresh or state.terms.policy.reveals_edits
    return state.is_current or not has_enough


def _compare_with_average_device(participation: Participation) -> float:
    """Return the rows of the model's average device as a multiple of this device's, but at least 1.

    Every device pays for an update, so a short log must not set the pace for long ones.
    """
    result = participation.statistics.result
    if result is None or not participation.rows.are_enough:
        return 1.0
    n_pooled = pooled_rows(result.arrays) or 0.0
    n_average = n_pooled / max(float(result.facts["peers"]), 1.0)
    return max(n_average / participation.rows.n_train, 1.0)
