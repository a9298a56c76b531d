"""Requests that add this device's class labels and categories to a task."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ..local_api.api_client import READ_TIMEOUT_S, Control
from ..text.errors import ControlError, Exit
from . import routes
from .responses import decode_response

if TYPE_CHECKING:
    from ..schemas.responses import Task
    from ..schemas.responses.tasks import ProposedValues


def find_proposal(
    control: Control,
    card: Task,
    source: str | None,
    mapping: Mapping[str, str],
    propose: bool | None = None,
) -> ProposedValues:
    """Ask the daemon which class labels and categories in the local data are missing from a task
    definition.

    Incompatible data gives an empty result, or raises ControlError if `propose` is True.
    """
    from ..schemas.responses.tasks import ProposedValues

    nothing = ProposedValues(classes=[], categories={}, doubtful=[])
    if not (card.accepts_proposals if propose is None else propose):
        return nothing
    query = {"source": source, "map": dict(mapping) or None, "is_forced": bool(propose)}
    try:
        response = control.post(f"/tasks/{card.id}/compare", query, timeout_s=READ_TIMEOUT_S)
    except ControlError as error:
        if propose or error.exit not in (Exit.SCHEMA, Exit.REFUSED):
            raise
        return nothing
    return decode_response(response, ProposedValues)


def send_proposal(control: Control, card: Task, proposal: ProposedValues) -> dict[str, Any]:
    """Propose new classes and categories for a task to all members, if there are any.

    Return the fields to add to the command's JSON output.
    """
    proposed = {"classes": proposal.classes, "categories": proposal.categories}
    if not any(proposed.values()):
        return {}
    routes.PROPOSE_VALUES.call(control, card.id, body=proposed)
    return {"proposed": proposed}
