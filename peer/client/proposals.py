"""Requests that add this device's class labels and categories to a task."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from ..local_api.api_client import READ_TIMEOUT_S, Control
from ..text.errors import ControlError, Exit
from ..text.formatting import plural
from .responses import decode_response

if TYPE_CHECKING:
    from ..schemas.responses import Task
    from ..schemas.responses.tasks import ProposedValues


class ProposalQuery(NamedTuple):
    """The rows from which a proposal is made, and the owner's choices.

    `propose` is the value of --propose, and `classes` names the rare labels to add. `caller` and
    `share` are the fields of an acceptance.
    """

    source: str | None
    mapping: Mapping[str, str]
    propose: bool | None = None
    classes: tuple[str, ...] = ()
    caller: str = "owner"
    share: tuple[str, ...] = ()


def find_proposal(control: Control, card: Task, query: ProposalQuery) -> ProposedValues:
    """Ask the daemon which class labels and categories in the local data are missing from a task
    definition.

    Incompatible data gives an empty result, or raises ControlError if the owner has asked for a
    proposal.
    """
    from ..schemas.responses.tasks import ProposedValues

    nothing = ProposedValues(classes=[], categories={}, doubtful=[])
    is_wanted = bool(query.propose or query.classes)
    if query.propose is False and query.classes:
        raise ControlError("--class needs a proposal.", "leave out --no-propose", Exit.USAGE)
    if not is_wanted and (query.propose is False or not card.accepts_proposals):
        return nothing
    body = {
        "source": query.source,
        "map": dict(query.mapping),
        "is_forced": bool(query.propose),
        "classes": query.classes,
        "caller": query.caller,
        "share": query.share,
    }
    try:
        response = control.post(f"/tasks/{card.id}/compare", body, timeout_s=READ_TIMEOUT_S)
    except ControlError as error:
        if is_wanted or error.exit not in (Exit.SCHEMA, Exit.REFUSED):
            raise
        return nothing
    return decode_response(response, ProposedValues)


def select_proposed(proposal: ProposedValues) -> dict[str, Any] | None:
    """Return the body that proposes the classes and categories, or None if there are none."""
    proposed = {"classes": proposal.classes, "categories": proposal.categories}
    return proposed if any(proposed.values()) else None


def describe_rare_label(label: str, n_rows: int) -> str:
    """Say why a label is not added to a card without the owner."""
    rows = plural(n_rows, "row has", "rows have")
    return f"Only {rows} the label {label!r}, which could identify a person."


def describe_rare_labels(task_name: str, proposal: ProposedValues) -> list[str]:
    """Return a line for each label that is left out as rare, with the command that adds it."""
    lines = []
    for label, n_rows in proposal.rare.items():
        command = shlex.join(["chinwag", "task", "accept", task_name, f"--class={label}"])
        lines.append(f"{describe_rare_label(label, n_rows)} It is left out. To add it: {command}")
    return lines
