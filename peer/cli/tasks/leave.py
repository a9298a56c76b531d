"""The `chinwag leave` command, which withdraws this device from a task."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final

import click

from ..output import CommandOutput, get_output
from ..root_command import Command
from ..vertical.options import reject_horizontal_options
from .display import describe_at_once, require_consent
from .resolve import resolve_activity

if TYPE_CHECKING:
    from ...api_client import Control

REMOVAL_WAIT_S: Final = 5.0
"""Seconds to wait for the others' next aggregate, so that the command can report the outcome rather than predict it."""

POLL_INTERVAL_S: Final = 0.2


@click.command(cls=Command, short_help="Stop contributing to a task or study.")
@click.argument("task")
@click.option(
    "--keep-model", "erase", flag_value=False, default=False, type=bool, help="Keep the model for predictions (this is the default)."
)
@click.option("--erase", "erase", flag_value=True, type=bool, help="Delete the model and all other local state of the task.")
@click.option("--at-once", is_flag=True, help="With secure aggregation, waive differencing protection: do not wait for new rows elsewhere.")
@click.option("--yes", "-y", "is_sure", is_flag=True, help="Do not ask for confirmation.")
def leave(task: str, erase: bool, at_once: bool, is_sure: bool) -> None:
    """Stop contributing to TASK.

    The other devices start a new epoch (an averaging period) without this device's rows, whose influence leaves their model within two
    epochs. With secure aggregation, enough devices must remain, and with batched updates three of them must have new rows
    unless you add --at-once. The command reports whether the rows were removed.
    """
    from ...api_client import Control

    out = get_output()
    control = Control.of(out.home)
    activity = resolve_activity(out, control, task)
    match activity.kind:
        case "vertical":
            reject_horizontal_options(("erase", "is_sure"))
            answer = control.post(f"{activity.path}/leave", {"erase": erase})
            outcome = "Joint predictions stop, but results that other devices have received cannot be recalled."
            out.print_result(answer, f"Left {activity.name}. {outcome}")
        case "study":
            if erase or at_once:
                raise click.UsageError("--erase and --at-once do not apply to studies.")
            require_consent(out, is_sure or not out.is_terminal, f"Leave the study {activity.name}?")
            answer = control.post(f"{activity.path}/leave")
            out.print_result(answer, f"This device answers no questions of {activity.name}. Earlier answers cannot be recalled.")
        case "task" | "custom":
            _leave_task(out, control, task, dict(activity.description), erase=erase, at_once=at_once, is_sure=is_sure)


def _leave_task(
    out: CommandOutput, control: Control, task: str, card: dict[str, Any], *, erase: bool, at_once: bool, is_sure: bool
) -> None:
    from ...api_client import quote_segment

    is_private = card.get("privacy") == "sums" and "custom" not in card
    if at_once and is_private:
        out.print_info(describe_at_once(card))
        require_consent(out, is_sure, "Leave anyway?")
    answer = control.post(f"/tasks/{quote_segment(task)}/leave", {"erase": erase} | ({"at_once": True} if at_once else {}))
    outcome = "its model and state were deleted from this device" if erase else "its model stays here for predictions"
    removal, lines = _describe_removal(control, card, at_once=at_once)
    out.print_result(answer | {"left": True, "erased": erase} | removal, f"Left {task}; {outcome}.", *lines)
    out.next(removal.get("next"))


def _describe_removal(control: Control, card: dict[str, Any], *, at_once: bool) -> tuple[dict[str, Any], list[str]]:
    """Report whether the federated model still includes this device's data after it left the task. Return JSON fields and text lines."""
    if "custom" in card:
        return {}, [card["removal"]]
    if card.get("privacy") != "sums":
        return {}, ["The other devices will start their next epoch without this device's rows."]
    status = _wait_for_removal(control, card, REMOVAL_WAIT_S if at_once or card.get("updates") == "immediate" else 0.0)
    if card.get("former_ids") and card["updates"] and not status.get("contributors"):
        reason = "This revision has no joint model yet. Rows that this device contributed to an earlier one stay in that model."
        return {"is_removed": None, "why": reason}, [reason]
    if _is_removed(card, status):
        return {"is_removed": True}, ["The others' latest model does not contain this device's rows."]
    blocked = status.get("blocked") or {}
    reason = f"The update is blocked: {blocked['why']}." if blocked else card.get("removal", "")
    if card.get("is_closed"):
        reason = "The task is closed, so its model no longer changes."
    result = {"is_removed": False, "why": reason, "next": status.get("next") or "chinwag status"}
    lines = ["The rows that this device contributed are still in the others' model.", reason]
    if summary := (status.get("coverage") or {}).get("summary"):
        lines.append(f"Note: {summary}.")
    return result, lines


def _wait_for_removal(control: Control, card: dict[str, Any], timeout_s: float) -> dict[str, Any]:
    """Poll until this device's data has been removed from the federated model or the timeout expires, and return the task's status."""
    deadline = time.monotonic() + timeout_s
    while True:
        status: dict[str, Any] = next((task for task in control.get("/status")["tasks"] if task["id"] == card["id"]), {})
        if _is_removed(card, status) or time.monotonic() >= deadline:
            return status
        time.sleep(POLL_INTERVAL_S)


def _is_removed(card: dict[str, Any], status: dict[str, Any]) -> bool:
    return bool(status) and not status.get("is_included") if card.get("updates") else bool(status.get("is_forgotten"))
