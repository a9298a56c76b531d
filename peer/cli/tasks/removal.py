"""The report on whether a task's model still contains the rows that this device has withdrawn."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from protocol.light_dataclasses import dataclass

from ...client import routes
from ...terminal.output import CommandOutput

if TYPE_CHECKING:
    from ...local_api.api_client import Control
    from ...schemas.responses import Task, TaskStatus

REMOVAL_WAIT_S: Final = 5.0
"""Seconds to wait for the others' next aggregate, so that the command can report the outcome rather
than predict it.
"""

POLL_INTERVAL_S: Final = 0.2


@dataclass(frozen=True, slots=True)
class Removal:
    """The report on a departure, as `lines` of text and as fields for --json.

    `is_removed` is None if the model never held this device's rows, as far as is known. `why` is
    None if the question does not arise.
    """

    lines: list[str]
    is_removed: bool | None = None
    why: str | None = None
    next: str | None = None


def warn_of_sleepers(out: CommandOutput, tasks: Iterable[TaskStatus]) -> None:
    """Say what a withdrawal from `tasks` costs sleeping devices. It never waits for an answer."""
    for task in tasks:
        if task.withdrawal_warning:
            out.note(f"Warning: {task.withdrawal_warning}")


def describe_removal(control: Control, card: Task, *, at_once: bool) -> Removal:
    """Report whether the others' model still includes this device's rows after it has left."""
    if card.obstacle:
        return Removal([])  # This release cannot run the task, so the device has shared nothing.
    [removal] = describe_withdrawals(control, [card], at_once=at_once)
    return removal


def describe_withdrawals(
    control: Control, cards: Sequence[Task], *, at_once: bool = False
) -> list[Removal]:
    """Report on each task, after waiting a few seconds for the outcomes that are imminent.

    `at_once` is True if the owner has waived the wait for the others' new rows.
    """
    deadline = time.monotonic() + REMOVAL_WAIT_S
    while True:
        by_id = {task.id: task for task in routes.STATUS.call(control).tasks}
        statuses = [by_id.get(card.id) for card in cards]
        may_change = any(_may_change(status, at_once=at_once) for status in statuses)
        if not may_change or time.monotonic() >= deadline:
            return list(map(_describe_task, cards, statuses, strict=True))
        time.sleep(POLL_INTERVAL_S)


def _may_change(status: TaskStatus | None, *, at_once: bool) -> bool:
    if status is None:
        return False
    if not status.withdrawal:
        return not status.is_forgotten
    return status.withdrawal.is_imminent or (at_once and status.withdrawal.state == "heard")


def _describe_task(card: Task, status: TaskStatus | None) -> Removal:
    if status is None or not status.withdrawal:
        lines = [card.removal] if card.removal else []
        return Removal(lines, False, card.removal, "chinwag status")
    withdrawal = status.withdrawal
    lines = list(filter(None, (withdrawal.finding, withdrawal.why)))
    if withdrawal.is_removed is not False:
        return Removal(lines, withdrawal.is_removed, withdrawal.finding, "chinwag status")
    if status.contributors and status.coverage and status.coverage.summary:
        lines.append(f"Note: {status.coverage.summary}.")
    return Removal(lines, False, withdrawal.why, status.next or "chinwag status")
