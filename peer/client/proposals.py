"""Requests that add this device's class labels and categories to a task."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from ..api_client import Control


NO_PROPOSAL: Final[Mapping[str, Any]] = {"classes": [], "categories": {}, "doubtful": []}


def find_proposal(
    control: Control, card: Mapping[str, Any], source: str | None, mapping: Mapping[str, str], propose: bool | None = None
) -> Mapping[str, Any]:
    """Ask the daemon which class labels and categories in the local data are missing from a task definition.

    Incompatible data gives an empty result, or raises ControlError if `propose` is True.
    """
    from ..api_client import READ_TIMEOUT_S, ControlError, Exit

    if not (card.get("accepts_proposals") if propose is None else propose):
        return NO_PROPOSAL
    query = {"source": source, "map": dict(mapping) or None, "is_forced": bool(propose)}
    try:
        return control.post(f"/tasks/{card['id']}/compare", query, timeout_s=READ_TIMEOUT_S)
    except ControlError as error:
        if propose or error.exit not in (Exit.SCHEMA, Exit.REFUSED):
            raise
        return NO_PROPOSAL


def send_proposal(control: Control, card: Mapping[str, Any], proposal: Mapping[str, Any]) -> dict[str, Any]:
    """Propose new classes and categories for a task to all members, if there are any.

    Return the fields to add to the command's JSON output.
    """
    proposed = {key: proposal[key] for key in ("classes", "categories")}
    if not any(proposed.values()):
        return {}
    control.post(f"/tasks/{card['id']}/propose", proposed)
    return {"proposed": proposed}
