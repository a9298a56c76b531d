"""The four implementations of `Activity`.

They read the daemon's JSON descriptions instead of its state machines. The REST API and the CLI can
therefore share them. This module imports nothing heavy.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field
from typing import Any, ClassVar, Final

from protocol.light_dataclasses import dataclass

from ...status.references import SHORT_ID_DIGITS, format_reference
from .activity import PAUSE, Activity, ActivityKind, Blocker, OpenRequest, is_paused
from .owner_decision import OwnerDecision

Json = Mapping[str, Any]

STALLED_STATES: Final = ("blocked", "failed", "listening", "paused", "waiting")
"""The states of tasks in which this device does not contribute, although its owner has accepted."""

DECISIONS: Final[Mapping[str, OwnerDecision]] = {each.value: each for each in OwnerDecision}
"""Every other state or decision, such as "optional" in a study, means that the owner accepted."""


@dataclass(frozen=True, slots=True)
class _Described:
    description: Json
    is_device_paused: bool = field(default=False, kw_only=True)

    @property
    def id(self) -> str:
        return str(self.description["id"])

    @property
    def name(self) -> str:
        return str(self.description["name"])

    @property
    def reference(self) -> str:
        return format_reference(self.name, self.id)


@dataclass(frozen=True, slots=True)
class TaskActivity(_Described):
    """A task with a built-in model. `description` is its entry in `GET /tasks`, and `status` that
    in `GET /status`.
    """

    kind: ClassVar[ActivityKind] = "task"
    reports_convergence: ClassVar[bool] = True
    collection: ClassVar[str] = "tasks"

    status: Json = field(default_factory=dict)

    @property
    def model(self) -> str:
        return str(self.description["model"])

    @property
    def is_over(self) -> bool:
        return False  # Its model stays usable.

    @property
    def author(self) -> str:
        return str(self.description["author_name"] or self.description["author"][:SHORT_ID_DIGITS])

    @property
    def decision(self) -> OwnerDecision:
        return DECISIONS.get(self.description["decision"], OwnerDecision.ACCEPTED)

    @property
    def is_closed(self) -> bool:
        return bool(self.description.get("is_closed"))

    @property
    def state(self) -> str:
        return str(self.status.get("state", self.decision.value))

    @property
    def path(self) -> str:
        return f"/tasks/{self.id}"

    def list_disclosures(self) -> list[str]:
        return list(
            self.description.get("disclosure") or filter(None, [self.description["leaves"]])
        )

    def list_requests(self) -> list[OpenRequest]:
        requests = _list_approvals(self.status)
        is_settled = (
            self.is_closed or self.description.get("declined") or self.description.get("obstacle")
        )
        if self.decision == OwnerDecision.OFFERED and not is_settled:
            requests.append(_request_task_consent(self.reference))
        return requests

    def find_blocker(self) -> Blocker | None:
        if is_paused(self):
            return PAUSE
        if self.status.get("blocked"):
            return Blocker.from_json(self.status["blocked"])
        return _explain_stall(self.status)


@dataclass(frozen=True, slots=True)
class CustomActivity(TaskActivity):
    """A task whose model the owner's own script trains."""

    kind: ClassVar[ActivityKind] = "custom"
    reports_convergence: ClassVar[bool] = False


@dataclass(frozen=True, slots=True)
class VerticalActivity(_Described):
    """A vertical task. `description` is its entry under "vertical" in `GET /status`."""

    kind: ClassVar[ActivityKind] = "vertical"
    reports_convergence: ClassVar[bool] = False
    collection: ClassVar[str] = "vertical"

    @property
    def model(self) -> str:
        return f"vertical {self.description['model']}"

    @property
    def is_over(self) -> bool:
        return self.decision == OwnerDecision.LEFT and not self.description["report"].get("batches")

    @property
    def author(self) -> str:
        return str(self.description["parties"][0]["name"])

    @property
    def decision(self) -> OwnerDecision:
        return DECISIONS.get(self.state, OwnerDecision.ACCEPTED)

    @property
    def is_closed(self) -> bool:
        return False  # When its lead leaves, the other parties do too.

    @property
    def state(self) -> str:
        return str(self.description["state"])

    @property
    def path(self) -> str:
        return f"/vertical/tasks/{self.id}"

    def list_disclosures(self) -> list[str]:
        return list(self.description["disclosures"])

    def list_requests(self) -> list[OpenRequest]:
        if self.decision == OwnerDecision.OFFERED:
            return [_request_task_consent(self.reference)]
        if self.decision == OwnerDecision.ACCEPTED and "request" in self.description["report"]:
            answer = f"chinwag task answer {self.reference}"
            return [OpenRequest("scores", answer, f"{answer} --decline")]
        return []

    def find_blocker(self) -> Blocker | None:
        if is_paused(self):
            return PAUSE
        return _explain_stall(self.description)


@dataclass(frozen=True, slots=True)
class StudyActivity(_Described):
    """A study. `description` is its entry in `GET /studies`."""

    kind: ClassVar[ActivityKind] = "study"
    reports_convergence: ClassVar[bool] = False
    collection: ClassVar[str] = "studies"
    model: ClassVar[str] = "study"

    @property
    def is_over(self) -> bool:
        return self.is_closed or (
            self.decision == OwnerDecision.LEFT and not self.description["is_analyst"]
        )

    @property
    def author(self) -> str:
        return str(self.description["analyst"])

    @property
    def decision(self) -> OwnerDecision:
        return DECISIONS.get(self.description["decision"], OwnerDecision.ACCEPTED)

    @property
    def is_closed(self) -> bool:
        return self.state == "closed"

    @property
    def state(self) -> str:
        return str(self.description["state"])

    @property
    def path(self) -> str:
        return f"/studies/{self.id}"

    def list_disclosures(self) -> list[str]:
        return list(self.description["disclosure"])

    def list_requests(self) -> list[OpenRequest]:
        if self.is_closed:
            return []
        requests = _list_approvals(self.description)
        if self.decision == OwnerDecision.OFFERED and not self.description["is_analyst"]:
            # An analyst need not contribute data.
            accept = f"chinwag study accept {self.reference}"
            requests.append(OpenRequest("consent", accept, f"chinwag study leave {self.reference}"))
        review = f"chinwag study review {self.reference}"
        return requests + [
            OpenRequest("question", review, f"{review} --decline") for _ in self.description["held"]
        ]

    def find_blocker(self) -> Blocker | None:
        if is_paused(self):
            return PAUSE
        if self.description["why"] is None:
            return None
        return Blocker("waiting", self.description["why"], self.description["next"])


def decode_task(
    card: Json, status: Json | None = None, *, is_device_paused: bool = False
) -> TaskActivity:
    """Return the activity that an entry of `GET /tasks` describes. `status` is the task's entry in
    `GET /status`.
    """
    activity_class = CustomActivity if "custom" in card else TaskActivity
    return activity_class(card, status or {}, is_device_paused=is_device_paused)


def group_tasks(cards: Iterable[dict[str, Any]]) -> dict[ActivityKind, list[dict[str, Any]]]:
    """Return the entries of `GET /tasks`, or the tasks of `GET /status`, under the keys "task" and
    "custom".
    """
    groups: dict[ActivityKind, list[dict[str, Any]]] = {"task": [], "custom": []}
    for card in cards:
        groups[decode_task(card).kind].append(card)
    return groups


def list_activities(status: Json, cards: Iterable[Json], studies: Iterable[Json]) -> list[Activity]:
    """Return all activities of a device, given the responses to `GET /status`, `GET /tasks` and
    `GET /studies`.

    A caller that needs only the tasks' names, states and blockers can pass their entries in
    `status` as `cards`.
    """
    statuses = {task["id"]: task for task in status.get("tasks", ())}
    is_device_paused = status.get("paused_since") is not None
    activities: list[Activity] = []
    for card in cards:
        activities.append(
            decode_task(card, statuses.get(card["id"]), is_device_paused=is_device_paused)
        )
    activities += [
        VerticalActivity(task, is_device_paused=is_device_paused)
        for task in status.get("vertical", {}).get("tasks", ())
    ]
    activities += [StudyActivity(study, is_device_paused=is_device_paused) for study in studies]
    return activities


def _request_task_consent(reference: str) -> OpenRequest:
    accept = f"chinwag task accept {reference}"
    return OpenRequest("consent", accept, f"chinwag task decline {reference}")


def _list_approvals(status: Json) -> list[OpenRequest]:
    if not status.get("approval"):
        return []
    return [OpenRequest("approval", status["approval"]["next"])]


def _explain_stall(status: Json) -> Blocker | None:
    if status.get("state") not in STALLED_STATES or not status["why"]:
        return None
    return Blocker(status["state"], status["why"], status["next"])
