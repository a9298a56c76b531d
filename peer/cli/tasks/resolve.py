"""Look-up of the task or study that a name or id on the command line refers to."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...client.task_lookup import find_task, match_entries
from ...core.tasks.activity_kinds import (
    StudyActivity,
    VerticalActivity,
    decode_task,
    list_activities,
)
from ...terminal.output import CommandOutput
from ..vertical.selection import find_vertical_task

if TYPE_CHECKING:
    from ...core.tasks.activity import Activity
    from ...local_api.api_client import Control
    from ...schemas.responses import Status, Task, TaskStatus
    from ...schemas.study_schemas import StudySummary


def fetch_activities(control: Control, status: Status | None = None) -> list[Activity]:
    """Fetch the tasks and studies of every kind. `status` is the response to `GET /status`, if the
    caller has it already.
    """
    if status is None:
        status = routes.STATUS.call(control)
    return decode_activities(status, routes.TASKS.call(control).tasks, fetch_studies(control))


def decode_activities(
    status: Status, tasks: Sequence[Task | TaskStatus], studies: Sequence[StudySummary]
) -> list[Activity]:
    """Return the activities that the daemon's responses describe (see `list_activities`)."""
    return list_activities(
        unwrap_response(status), map(unwrap_response, tasks), map(unwrap_response, studies)
    )


def fetch_studies(control: Control) -> list[StudySummary]:
    """Fetch the descriptions of all studies."""
    return routes.STUDIES.call(control).studies


def resolve_activity(out: CommandOutput, control: Control, reference: str) -> Activity:
    """Return the activity with the given name or id prefix. A task takes precedence over a study of
    the same name.

    Raises ControlError unless exactly one matches.
    """
    vertical = find_vertical_task(out, reference)
    if vertical is not None:
        return VerticalActivity(unwrap_response(vertical))
    cards = routes.TASKS.call(control).tasks
    if not match_entries(cards, reference):
        studies: list[StudySummary] = []
        for study in fetch_studies(control):
            # Matching prefers the entries that are not marked as closed.
            fields = unwrap_response(study) | {"is_closed": study.state == "closed"}
            studies.append(view_response(fields))
        if match_entries(studies, reference):
            return StudyActivity(unwrap_response(find_task(studies, reference)))
    return decode_task(unwrap_response(find_task(cards, reference)))
