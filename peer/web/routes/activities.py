"""The REST endpoints that list tasks, custom models, vertical tasks and studies in one form."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from ...core.events import Seconds
from ...core.sharing_report import ActivitySharing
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
from ...home.daily_audit_totals import local_day_bounds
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
    shares, including studies. `sharing` says what each shares now.
    """

    activities: list[ActivitySummary]
    sharing: list[ActivitySharing]


class DeviceClock(ResponseModel, frozen=True):
    """The time zone in which this device counts its sharing hours and its days. `today` is the Unix
    time at which its current day began.
    """

    zone: str
    utc_offset_s: int
    today: int


class Sharing(ResponseModel, frozen=True):
    """What this device shares now, for each task and study that it knows."""

    activities: list[ActivitySharing]
    clock: DeviceClock


def routes(daemon: Daemon) -> list[Route]:
    async def get_activities(request: Request) -> Activities:
        """List the tasks and studies of every kind, with the decisions that they await and the
        reason for any delay.
        """
        return Activities(activities=_summarize(list_daemon_activities(daemon)))

    async def get_sharing(request: Request) -> Sharing:
        """Say for each task and study, and each of its other devices, whether anything is shared
        now, and why not.
        """
        now = daemon.clock.now()
        local_time = time.localtime(now)
        today, _ = local_day_bounds(now)
        clock = DeviceClock(local_time.tm_zone, local_time.tm_gmtoff, today)
        return Sharing(daemon.node.describe_sharing(now), clock)

    return [
        json_route("GET", "/activities", get_activities, command="chinwag task list"),
        json_route("GET", "/sharing", get_sharing, command="chinwag grants"),
    ]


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
