"""The REST endpoint that lists tasks, custom models, vertical tasks and studies in one form."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from ...core.events import Seconds
from ...core.studies.coordinator import Studies
from ...core.tasks.activity import (
    Activity,
    ActivityKind,
    Decision,
    RequestKind,
    describe_activity,
    list_sharing,
)
from ...core.tasks.activity_kinds import list_activities
from ...schemas.responses import Grants, ResponseModel
from ..routing import json_route

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class AwaitedDecision(ResponseModel, frozen=True):
    """A decision that an activity awaits from the owner, and the command that makes it."""

    kind: RequestKind
    next: str


class ActivityBlocker(ResponseModel, frozen=True):
    """The reason why an activity cannot go on, the devices and earlier tasks concerned, and the
    command that helps.
    """

    cause: str
    devices: list[str]
    tasks: list[str]
    why: str
    next: str | None


class ActivitySummary(ResponseModel, frozen=True):
    """A task or study of any kind.

    `reference` names it in a command, and `path` is its REST path, to which "/accept" and "/leave"
    can be appended. `form` is its short consent form, which a task from a newer version lacks.
    """

    kind: ActivityKind
    id: str
    name: str
    reference: str
    author: str
    decision: Decision
    is_closed: bool
    state: str
    path: str
    form: dict[str, Any] | None
    disclosures: list[str]
    requests: list[AwaitedDecision]
    blocked: ActivityBlocker | None


class Activities(ResponseModel, frozen=True):
    """All tasks and studies that this device knows."""

    activities: list[ActivitySummary]


class AllGrants(Grants, frozen=True):
    """The terms of each accepted task, and the activities of every kind for which this device
    shares, including studies.
    """

    activities: list[ActivitySummary]


def routes(daemon: Daemon) -> list[Route]:
    async def get_activities(request: Request) -> Activities:
        """List the tasks and studies of every kind, with the decisions that they await and the
        reason for any delay.
        """
        return Activities(activities=_summarize(list_daemon_activities(daemon)))

    return [json_route("GET", "/activities", get_activities, command="chinwag task list")]


def describe_sharing(daemon: Daemon) -> list[ActivitySummary]:
    """Describe the activities of every kind that the owner has accepted and that are still open."""
    return _summarize(list_sharing(list_daemon_activities(daemon)))


def _summarize(activities: list[Activity]) -> list[ActivitySummary]:
    return [msgspec.convert(describe_activity(each), ActivitySummary) for each in activities]


def list_daemon_activities(daemon: Daemon) -> list[Activity]:
    """Return all tasks and studies that the daemon knows."""
    return list_activities(daemon.status(), daemon.tasks(), _describe_studies(daemon))


def _describe_studies(daemon: Daemon) -> list[dict[str, Any]]:
    studies = daemon.node.extensions.get(Studies)
    if not studies.members:
        return []
    # A device without studies does not load the code that formats their questions and answers.
    from ...operations.descriptions.study_reports import StudyReporter

    now = Seconds(daemon.clock.now())
    return [StudyReporter(studies, study, now).describe().to_dict() for study in studies.members]
