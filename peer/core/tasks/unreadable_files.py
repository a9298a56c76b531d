"""The part of a task's status that names the devices whose data file is short, missing or
unreadable (SPEC 12.1.3).
"""

from __future__ import annotations

from protocol.membership.identity import PeerId

from ...text.formatting import join_names
from ...text.user_messages import join_messages
from ..overlay.partial_view import View
from .participation import Participation
from .status_fields import TaskStatus


def describe_unreadable_files(
    participation: Participation, status: TaskStatus, me: PeerId, view: View
) -> TaskStatus:
    """Return the status fields to add or replace. `status` is the task's status so far."""
    if participation.decision != "accepted" or participation.is_closed:
        return {"unreadable": []}
    others = sorted(view.name(peer) for peer in participation.unreadable if peer != me)
    names = list(others)
    sentences = []
    if participation.file_problem is not None:
        names.append(view.name(me))
        if participation.problem is None:
            sentences.append(participation.file_problem)
            sentences.append(
                "This device keeps its earlier rows in the model until the file can be used."
            )
    if others:
        sentences.append(
            f"The data file on {join_names(others)} is short or cannot be used as it is, so no new rows come from there."
        )

    changes: TaskStatus = {"unreadable": sorted(names)}
    if sentences:
        changes["warning"] = join_messages(*filter(None, [status["warning"], *sentences]))
    coverage = status["coverage"]
    if coverage is not None:
        held = {device["name"] for device in coverage["devices"]}
        changes["coverage"] = {**coverage, "missing": sorted({*coverage["missing"], *names} - held)}
    return changes
