"""The `chinwag approve` command, which lets a device's owner allow an aggregation that was blocked because it could expose their data."""

from __future__ import annotations

from typing import Any

import click

from ..output import CommandOutput, get_output
from ..root_command import Command

KIND_LABELS = {
    "correction": "a correction of this device's rows",
    "waiver": "a waiver of differencing protection",
    "lost-device": "going on without a lost device",
}


@click.command(cls=Command, short_help="Approve an update that waits for you.")
@click.argument("task", required=False)
@click.option("--yes", "-y", "is_sure", is_flag=True, help="Do not ask for confirmation.")
def approve(task: str | None, is_sure: bool) -> None:
    """Approve the update of TASK that waits for this device. Without TASK, list the requests.

    With batched updates, a change that others could isolate by comparing two aggregates waits for new rows on three devices, or for the
    approval of the owners whom it would expose. An approval is signed and logged, and cannot be undone.
    """
    from ...api_client import Control, ControlError, Exit, match_tasks
    from ..tasks.display import find_task, require_consent

    out = get_output()
    control = Control.of(out.home)
    response = control.get("/approvals")
    requests = response["approvals"]
    if task is None:
        lines = [line for request in requests for line in _format_request(out, request)]
        out.print_result(response, *(lines or ["Nothing is waiting for your approval."]))
        for request in requests:
            out.next(request["next"])
        return
    if not match_tasks(requests, task):
        raise ControlError(f"No update of {task} is waiting for this device's approval.", "chinwag status", Exit.REFUSED)
    request = find_task(requests, task)
    out.print_info(*_format_request(out, request))
    require_consent(out, is_sure, "Approve this?")
    answer = control.post(f"/approvals/{request['id']}", {"exposes": request["exposes"]})
    out.print_result(answer, f"Approved {KIND_LABELS[request['kind']]} for {request['name']}.")
    out.next("chinwag status")


def _format_request(out: CommandOutput, request: dict[str, Any]) -> list[str]:
    lines = [f"{out.strong(request['name'])} asks you to approve {KIND_LABELS[request['kind']]}.", f"  {request['exposes']}"]
    if request["devices"] and request["kind"] != "lost-device":
        lines.append(f"  Also asked: {', '.join(request['devices'])}.")
    return [*lines, f"  Cause: {request['why']}."] if request["why"] else lines
