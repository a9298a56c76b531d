"""Requests for the leave-one-site-out validation of a task."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from ..core.tasks.owner_decision import OwnerDecision
from ..local_api.api_client import READ_TIMEOUT_S, Control
from . import routes
from .responses import decode_response, view_response
from .task_lookup import fetch_task

if TYPE_CHECKING:
    from ..schemas.responses import Task
    from ..schemas.responses.validation import ValidationStatus

POLL_INTERVAL_S: Final = 0.5


DEFAULT_TIMEOUT_S: Final = 60.0
"""Seconds to wait for the result. Other owners may take days to accept, so the command does not
wait for ever.
"""


def validate_task(
    control: Control,
    reference: str,
    timeout_s: float,
    report: Callable[[str], None],
    confirm: Callable[[str], None] | None = None,
) -> ValidationStatus:
    """Request a task's validation if necessary, and return its status once it no longer waits, or
    after the timeout.

    `report` receives the terms of the request and each new reason for waiting. `confirm` receives a
    question before the task is revised, and raises an exception to prevent that.
    """
    card = fetch_task(control, reference)
    task_id = card.id
    if _fetch_status(control, task_id).state == "available":
        task_id = _request_validation(control, card, report, confirm)
    deadline = time.monotonic() + timeout_s
    reported = set()
    while True:
        status = _fetch_status(control, task_id)
        if status.state != "waiting" or time.monotonic() >= deadline:
            return status
        if status.why not in reported:
            reported.add(status.why)
            report(f"Waiting: {status.why}")
        time.sleep(POLL_INTERVAL_S)


def _fetch_status(control: Control, task_id: str) -> ValidationStatus:
    from ..schemas.responses.validation import ValidationStatus

    return decode_response(control.get(f"/models/{task_id}/validation"), ValidationStatus)


def _request_validation(
    control: Control,
    card: Task,
    report: Callable[[str], None],
    confirm: Callable[[str], None] | None,
) -> str:
    """Revise a task so that it is validated by site, accept the revision on this device, and return
    its id.
    """
    preview = routes.REVISE_TASK.call(
        control, card.id, body={"is_validated": True, "is_preview": True}
    )
    revision: Task = view_response(preview.task)
    added = [sentence for sentence in revision.disclosure if sentence not in card.disclosure]
    for line in (*added, *preview.warnings):
        report(line)
    if confirm is not None:
        confirm(f"Ask the other owners to accept {card.name} again, with validation?")
    revised_id = routes.REVISE_TASK.call(control, card.id, body={"is_validated": True}).id
    if card.decision == OwnerDecision.ACCEPTED:
        routes.ACCEPT_TASK.call(control, revised_id, timeout_s=READ_TIMEOUT_S)
    command = shlex.join(["chinwag", "task", "accept", card.name])
    report(f"Requested. The other owners agree on their page, or with: {command}")
    return revised_id
