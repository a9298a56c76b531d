"""The report on whether a task's model still contains the rows of this device after it has left."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from ...status.waits import WaitCause

if TYPE_CHECKING:
    from ...local_api.api_client import Control

REMOVAL_WAIT_S: Final = 5.0
"""Seconds to wait for the others' next aggregate, so that the command can report the outcome rather
than predict it.
"""

POLL_INTERVAL_S: Final = 0.2

PROMPT_POLICIES: Final = ("immediate", "per-site")
"""The update policies under which a removal needs no new rows."""

REMOVED: Final = "The others' latest model does not contain this device's rows."
STILL_INCLUDED: Final = "The rows that this device contributed are still in the others' model."
CLOSED: Final = "The task is closed, so its model no longer changes."


def describe_removal(
    control: Control, card: Mapping[str, Any], *, at_once: bool
) -> tuple[dict[str, Any], list[str]]:
    """Report whether the federated model still includes this device's data after it left the task.
    Return JSON fields and text lines.
    """
    if card.get("obstacle"):
        return {}, []  # This release cannot run the task, so the device has shared nothing.
    if card.get("privacy") != "sums":
        return _describe_open_removal(control, card)
    is_prompt = at_once or card.get("updates") in PROMPT_POLICIES
    status = _wait_for_removal(control, card, is_expected=is_prompt)
    if card.get("former_ids") and card["updates"] and not status.get("contributors"):
        reason = "This revision has no joint model yet. Rows that this device contributed to an earlier one stay in that model."
        return {"is_removed": None, "why": reason}, [reason]
    if _is_removed(card, status):
        return {"is_removed": True, "why": REMOVED, "next": "chinwag status"}, [REMOVED]
    if _is_unheard(status) and not card.get("is_closed"):
        return _describe_unheard(card)
    blocked = status.get("blocked") or {}
    reason = card.get("removal", "")
    if blocked and not _is_brief(card, blocked):
        reason = f"The update is blocked: {blocked['why']}."
    if card.get("is_closed"):
        reason = CLOSED
    result = {"is_removed": False, "why": reason, "next": status.get("next") or "chinwag status"}
    lines = [STILL_INCLUDED, reason]
    if summary := (status.get("coverage") or {}).get("summary"):
        lines.append(f"Note: {summary}.")
    return result, lines


def _describe_open_removal(
    control: Control, card: Mapping[str, Any]
) -> tuple[dict[str, Any], list[str]]:
    if card.get("is_closed"):
        return {"is_removed": False, "why": CLOSED}, [STILL_INCLUDED, CLOSED]
    if _is_alone(control, card):
        reason = "No other device is known to take part in this task."
        return {"is_removed": None, "why": reason}, [reason]
    is_exact = bool(card.get("leaving", {}).get("is_exact"))
    status = _wait_for_removal(control, card, is_expected=is_exact)
    if _is_removed(card, status):
        return {"is_removed": True, "why": REMOVED, "next": "chinwag status"}, [
            REMOVED,
            "A device that is switched off drops them when it is back.",
        ]
    if _is_unheard(status):
        return _describe_unheard(card)
    heard = "Another participant has heard, so this device need not stay on."
    return {"is_removed": False, "why": card.get("removal", "")}, [heard, card.get("removal", "")]


def _is_brief(card: Mapping[str, Any], blocked: Mapping[str, Any]) -> bool:
    """Return True for a wait that the task's own removal text describes better.

    Only batched updates depend on a particular device. The others await one that has just
    disconnected for a few seconds, or lack the quorum that the text names.
    """
    return blocked["cause"] == "offline" and card.get("updates") in PROMPT_POLICIES


def _is_alone(control: Control, card: Mapping[str, Any]) -> bool:
    """Return True if the task has been left, and no other device is known to take part in it."""
    if _fetch_status(control, card).get("state") != "left":
        return False
    return all(card["name"] not in peer["tasks"] for peer in control.get("/peers")["peers"])


def _describe_unheard(card: Mapping[str, Any]) -> tuple[dict[str, Any], list[str]]:
    reason = (
        "No other participant has heard of this yet. Keep this device on until `chinwag status` no longer asks for that, or "
        "have it revoked."
    )
    result = {"is_removed": False, "why": reason, "next": "chinwag status"}
    return result, [STILL_INCLUDED, reason, card.get("removal", "")]


def _wait_for_removal(
    control: Control, card: Mapping[str, Any], *, is_expected: bool
) -> dict[str, Any]:
    """Poll for a few seconds until a participant has heard of the departure and, if that
    `is_expected`, the rows have been removed. Return the task's status.
    """
    deadline = time.monotonic() + REMOVAL_WAIT_S
    while True:
        status = _fetch_status(control, card)
        may_change = _is_unheard(status) or (is_expected and status.get("state") == "left")
        if _is_removed(card, status) or not may_change or time.monotonic() >= deadline:
            return status
        time.sleep(POLL_INTERVAL_S)


def _fetch_status(control: Control, card: Mapping[str, Any]) -> dict[str, Any]:
    return next((task for task in control.get("/status")["tasks"] if task["id"] == card["id"]), {})


def _is_unheard(status: Mapping[str, Any]) -> bool:
    wait = status.get("wait")
    return wait is not None and wait["cause"] == WaitCause.UNHEARD.value


def _is_removed(card: Mapping[str, Any], status: dict[str, Any]) -> bool:
    if card.get("updates"):
        return bool(status) and not status.get("is_included")
    return bool(status.get("is_forgotten"))
