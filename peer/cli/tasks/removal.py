"""The report on whether a task's model still contains the rows of this device after it has left."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from protocol.light_dataclasses import dataclass
from protocol.versions import parse_version

from ...client import routes
from ...terminal.output import CommandOutput
from ..tasks.display import require_consent

if TYPE_CHECKING:
    from ...local_api.api_client import Control
    from ...web.responses import BlockedCause, Task, TaskStatus

REMOVAL_WAIT_S: Final = 5.0
"""Seconds to wait for the others' next aggregate, so that the command can report the outcome rather
than predict it.
"""

POLL_INTERVAL_S: Final = 0.2

PROMPT_POLICIES: Final = ("immediate", "per-site")
"""The update policies under which a removal needs no new rows."""

REMOVED: Final = "The others' latest model does not contain this device's rows."
STILL_INCLUDED: Final = "The rows that this device contributed are still in the others' model."
EARLIER_MODEL: Final = (
    "Rows that this device contributed to an earlier revision stay in that revision's model. "
    "The others use it until this revision has a joint model."
)
CLOSED: Final = "The task is closed, so its model no longer changes."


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


def warn_of_sleepers(
    out: CommandOutput, tasks: Iterable[TaskStatus], question: str, *, is_sure: bool
) -> bool:
    """Say what a withdrawal from `tasks` would cost sleeping devices, and ask on a terminal.

    A script is only warned, because a withdrawal must never wait for an answer that cannot come.
    Return True if sharing hours were suggested instead.
    """
    warnings = [task.withdrawal_warning for task in tasks if task.withdrawal_warning]
    for warning in warnings:
        out.note(f"Warning: {warning}")
    if not warnings or not out.is_terminal:
        return False
    out.note(
        "To rest without withdrawing, set sharing hours: chinwag grant TASK --hours 22:00-06:00"
    )
    require_consent(out, is_sure, question)
    return True


def describe_removal(control: Control, card: Task, *, at_once: bool) -> Removal:
    """Report whether the federated model still includes this device's data after it has left."""
    if card.obstacle:
        return Removal([])  # This release cannot run the task, so the device has shared nothing.
    if card.privacy != "sums":
        removal = _describe_open_removal(control, card)
        if card.former_ids and not card.has_frozen_rows and not removal.is_removed:
            removal.lines.append(EARLIER_MODEL)
        return removal
    is_prompt = at_once or card.updates in PROMPT_POLICIES
    status = _wait_for_removal(control, card, is_expected=is_prompt)
    if card.former_ids and card.updates and not (status and status.contributors):
        return Removal([EARLIER_MODEL], None, EARLIER_MODEL)
    if _is_removed(card, status):
        return Removal([REMOVED], True, REMOVED, "chinwag status")
    if _is_unheard(status) and not card.is_closed:
        return _describe_unheard(card)
    blocked = status.blocked if status else None
    reason = card.removal or ""
    if blocked and not _is_brief(card, blocked):
        reason = f"The update is blocked: {blocked.why}."
    if card.is_closed:
        reason = CLOSED
    lines = [STILL_INCLUDED, reason]
    if status and status.coverage and status.coverage.summary:
        lines.append(f"Note: {status.coverage.summary}.")
    next_step = status.next if status else None
    return Removal(lines, False, reason, next_step or "chinwag status")


def describe_pause(control: Control, cards: Sequence[Task]) -> list[Removal]:
    """Report for each task whether its model still includes the rows of this paused device."""
    deadline = time.monotonic() + REMOVAL_WAIT_S
    removals = []
    for card in cards:
        status = _fetch_status(control, card)
        while _may_be_removed_soon(card, status) and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL_S)
            status = _fetch_status(control, card)
        removals.append(_describe_paused_task(control, card, status))
    return removals


def _may_be_removed_soon(card: Task, status: TaskStatus | None) -> bool:
    if status is None or card.updates not in PROMPT_POLICIES:
        return False
    return bool(status.is_included) and status.blocked is None and card.epsilon is None


def _describe_paused_task(control: Control, card: Task, status: TaskStatus | None) -> Removal:
    if card.updates and _is_removed(card, status):
        return Removal([REMOVED], True, REMOVED)
    if card.has_frozen_rows:
        return Removal([STILL_INCLUDED, card.removal], False, card.removal)
    peers = routes.PEERS.call(control).peers
    partners = [peer for peer in peers if card.name in peer.tasks]
    reason = card.removal or ""
    if not partners:
        reason = "No other device is known to take part in this task."
        return Removal([reason], None, reason)
    if all(peer.state != "live" for peer in partners):
        reason = "No other participant is connected, so none has heard of the pause."
    elif card.privacy != "sums":
        return Removal([reason], False, reason)
    elif len(partners) < card.thresholds.min_peers:
        reason = (
            "Too few devices remain for an update, so the model stays as it is until you resume."
        )
    elif card.updates == "batched" and card.epsilon is None:
        reason = "They leave with the next update, which needs new rows on the other devices."
    return Removal([STILL_INCLUDED, reason], False, reason)


def _describe_open_removal(control: Control, card: Task) -> Removal:
    if card.is_closed:
        return Removal([STILL_INCLUDED, CLOSED], False, CLOSED)
    if card.has_frozen_rows:
        return Removal([STILL_INCLUDED, card.removal], False, card.removal, "chinwag status")
    if _is_alone(control, card):
        reason = "No other device is known to take part in this task."
        return Removal([reason], None, reason)
    is_exact = bool(card.leaving and card.leaving.is_exact)
    status = _wait_for_removal(control, card, is_expected=is_exact)
    if _is_removed(card, status):
        lines = [REMOVED, "A device that is switched off drops them when it is back."]
        return Removal(lines, True, REMOVED, "chinwag status")
    if _is_unheard(status):
        return _describe_unheard(card)
    reason = card.removal or ""
    if not _tracks_departures(control):
        return Removal([reason], False, reason)
    heard = "Another participant has received the withdrawal, so this device need not stay on."
    return Removal([heard, reason], False, reason)


def _tracks_departures(control: Control) -> bool:
    """Return False for a daemon of 0.6 or older, which never reports a departure as unheard."""
    status = routes.STATUS.call(control)
    return parse_version(status.version) >= (0, 7, 0)


def _is_brief(card: Task, blocked: BlockedCause) -> bool:
    """Return True for a wait that the task's own removal text describes better.

    Only batched updates depend on a particular device. The others await one that has just
    disconnected for a few seconds, or lack the quorum that the text names.
    """
    return blocked.cause == "offline" and card.updates in PROMPT_POLICIES


def _is_alone(control: Control, card: Task) -> bool:
    """Return True if the task has been left, and no other device is known to take part in it."""
    if not _has_left(_fetch_status(control, card)):
        return False
    return all(card.name not in peer.tasks for peer in routes.PEERS.call(control).peers)


def _describe_unheard(card: Task) -> Removal:
    reason = (
        "No other participant has heard of this yet. Keep this device on until `chinwag status` no longer asks for that, or "
        "have it revoked."
    )
    return Removal([STILL_INCLUDED, reason, card.removal or ""], False, reason, "chinwag status")


def _wait_for_removal(control: Control, card: Task, *, is_expected: bool) -> TaskStatus | None:
    """Poll for a few seconds until a participant has heard of the departure and, if that
    `is_expected`, the rows have been removed. Return the task's status.
    """
    deadline = time.monotonic() + REMOVAL_WAIT_S
    while True:
        status = _fetch_status(control, card)
        may_change = _is_unheard(status) or (is_expected and _has_left(status))
        if _is_removed(card, status) or not may_change or time.monotonic() >= deadline:
            return status
        time.sleep(POLL_INTERVAL_S)


def _fetch_status(control: Control, card: Task) -> TaskStatus | None:
    tasks = routes.STATUS.call(control).tasks
    return next((task for task in tasks if task.id == card.id), None)


def _has_left(status: TaskStatus | None) -> bool:
    return status is not None and status.state == "left"


def _is_unheard(status: TaskStatus | None) -> bool:
    from ...status.waits import WaitCause

    if status is None or status.wait is None:
        return False
    return status.wait.cause == WaitCause.UNHEARD.value


def _is_removed(card: Task, status: TaskStatus | None) -> bool:
    if status is None:
        return False
    if card.updates:
        return not status.is_included
    return bool(status.is_forgotten)
