"""The choice of the tasks whose due work the core starts after an event.

A closed task trains no more, but still scores, reports and follows withdrawals. Visiting hundreds
of them after every message would slow the running ones, so they share one visit per pause. Consent
does not depend on that visit: grants are enforced after every event.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from ..events import TaskId
from .participation import Participation

MAX_PROMPT_CLOSED: Final = 16
"""The number of closed tasks up to which all are visited after every event."""

PAUSE_PER_TASK_S: Final = 0.005
"""Seconds that each further closed task adds to the pause. Its visit takes a hundredth of that."""


class TaskVisits:
    """Paces the visits to the closed tasks among `tasks`."""

    def __init__(self, tasks: Mapping[TaskId, Participation]) -> None:
        self._tasks = tasks
        self._visited: list[Participation] = []
        self._visited_all_at = 0.0
        self._pause_s = 0.0

    def begin(self, now: float) -> list[Participation]:
        """Return the tasks to visit now."""
        self._visited = [each for each in self._tasks.values() if not each.is_closed]
        if not self._visited_all_at <= now < self._visited_all_at + self._pause_s:
            n_closed = len(self._tasks) - len(self._visited)
            self._pause_s = PAUSE_PER_TASK_S * max(n_closed - MAX_PROMPT_CLOSED, 0)
            self._visited_all_at = now
            self._visited = list(self._tasks.values())
        return self._visited

    def list_deadlines(self, partner_counts: Mapping[TaskId, int]) -> list[float | None]:
        """Return the times at which the tasks need their next visit."""
        if not self._pause_s:
            self._visited = list(self._tasks.values())  # A task may have arrived since the visit.
        waits = [each.next_deadline(partner_counts.get(each.task_id, 0)) for each in self._visited]
        if len(self._visited) < len(self._tasks):
            waits.append(self._visited_all_at + self._pause_s)
        return waits
