"""The lines with which `pause`, `resume`, `sent` and `approve` cover the activities of every
kind.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

import click

from ..core.tasks.activity import Activity, ActivityKind, OpenRequest, list_sharing
from ..local_api.api_client import Control, match_tasks
from ..text.errors import ControlError
from .tasks.resolve import fetch_activities

KIND_NAMES: Final[dict[ActivityKind, str]] = {
    "task": "task",
    "custom": "custom model",
    "vertical": "vertical task",
    "study": "study",
}


def find_activities(home: Path) -> list[Activity]:
    """Return the device's activities, or none if the daemon does not answer. The callers also work
    without it.
    """
    try:
        return fetch_activities(Control.of(home))
    except ControlError:
        return []


def describe_sharing(home: Path, heading: str) -> list[str]:
    """Return a line that names every activity for which this device shares, or no line if there is
    none.
    """
    return _name_activities(heading, list_sharing(find_activities(home)))


def describe_unlogged(activities: Sequence[Activity], logged_ids: Collection[str]) -> list[str]:
    """Return a line that names the accepted activities without an entry in the audit log, or no
    line if there is none.
    """
    unlogged = [
        activity
        for activity in list_sharing(activities)
        if _list_ids(activity).isdisjoint(logged_ids)
    ]
    return _name_activities("Nothing is logged yet for", unlogged)


def label_activities(activities: Sequence[Activity]) -> dict[str, str]:
    """Return the name of each activity's kind, keyed by every id under which the audit log may list
    the activity.
    """
    return {
        activity_id: KIND_NAMES[activity.kind]
        for activity in activities
        for activity_id in _list_ids(activity)
    }


def list_other_requests(
    home: Path, reference: str | None = None
) -> list[tuple[Activity, OpenRequest]]:
    """Return the held questions and the requests for scores, which the daemon does not list among
    its approvals.

    With a `reference`, return only those of the activity with that name or id prefix.
    """
    requests = []
    for activity in find_activities(home):
        if reference is not None and not match_tasks(
            [{"id": activity.id, "name": activity.name}], reference
        ):
            continue
        for request in dict.fromkeys(activity.list_requests()):
            if request.kind in ("question", "scores"):
                requests.append((activity, request))
    return requests


def describe_other_request(activity: Activity, request: OpenRequest) -> str:
    """Describe a result of `list_other_requests` in one sentence."""
    subject = "held questions" if request.kind == "question" else "scores for single rows"
    return f"{activity.name} asks you to approve {subject}."


def review_other_request(activity: Activity, request: OpenRequest, *, is_sure: bool) -> None:
    """Run `study review` or `task answer` for a result of `list_other_requests`."""
    from .studies.commands import review
    from .vertical.commands import answer

    command = review if request.kind == "question" else answer
    click.get_current_context().invoke(command, name=activity.id, is_sure=is_sure)


def _list_ids(activity: Activity) -> set[str]:
    return {activity.id, *activity.description.get("former_ids", ())}


def _name_activities(heading: str, activities: Sequence[Activity]) -> list[str]:
    if not activities:
        return []
    names = [f"{activity.name} ({KIND_NAMES[activity.kind]})" for activity in activities]
    return [f"{heading}: {', '.join(names)}."]
