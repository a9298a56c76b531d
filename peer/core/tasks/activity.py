"""The interface that the four kinds of work share: tasks with built-in models, custom models,
vertical tasks and studies.

Their protocols and state machines differ, but an owner lists, reviews, pauses and leaves them
alike. Code that does so goes through `Activity`, so that it cannot forget a kind.
`activity_kinds.py` has the implementations. The kinds share these further interfaces:

    `KnownTask`        known_task.py                   the entries of the task table
    `ActivityHandler`  peer/cli/activity_handlers.py   the commands that apply to every kind
    `DatasetUse`       peer/daemon/dataset_catalog.py  the readers of a dataset
    `OwnerRequest`     peer/operations/standing/       acceptance under standing consent
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal, Protocol

from protocol.light_dataclasses import dataclass

from ...status.references import format_reference
from .owner_decision import OwnerDecision

ActivityKind = Literal["task", "custom", "vertical", "study"]

Decision = Literal["offered", "accepted", "left"]
"""The values of `OwnerDecision`, as the REST API declares them."""

RequestKind = Literal["consent", "approval", "question", "scores"]
"""The kinds of request: to take part, to allow an aggregate, to answer a study's question, or to
disclose scores of single rows.
"""


@dataclass(frozen=True, slots=True)
class Blocker:
    """The reason why an activity cannot go on.

    `cause` is a keyword for programs, `sentence` the explanation for the owner, and `command` the
    step that helps, if there is one. `devices` names the devices concerned, and `tasks` the earlier
    activities that used the same rows.
    """

    cause: str
    sentence: str
    command: str | None = None
    devices: Sequence[str] = ()
    tasks: Sequence[str] = ()

    def to_json(self) -> dict[str, Any]:
        """Return the value of `blocked` in a status response."""
        # Quick commands import this module, and `BlockedCause` would make them load msgspec.
        return {
            "cause": self.cause,
            "devices": list(self.devices),
            "tasks": list(self.tasks),
            "why": self.sentence,
            "next": self.command,
        }

    @classmethod
    def from_json(cls, blocked: Mapping[str, Any]) -> Blocker:
        """Read the value of `blocked` in a status response."""
        return cls(
            blocked["cause"], blocked["why"], blocked["next"], blocked["devices"], blocked["tasks"]
        )


PAUSE: Final = Blocker("paused", "sharing is paused on this device", "chinwag resume")
"""The blocker of every accepted activity while the owner has paused sharing."""


@dataclass(frozen=True, slots=True)
class OpenRequest:
    """A decision that an activity awaits from this device's owner.

    `command` shows the request and grants it. `decline_command` refuses it, and is None for a
    request that can only be left waiting.
    """

    kind: RequestKind
    command: str
    decline_command: str | None = None


class Activity(Protocol):
    """A task or study, as this device's owner sees it."""

    @property
    def kind(self) -> ActivityKind: ...

    @property
    def collection(self) -> str:
        """The key under which JSON responses list the activities of this kind."""

    @property
    def reports_convergence(self) -> bool:
        """Whether the status tells when a model that every device holds has converged."""

    @property
    def id(self) -> str: ...

    @property
    def name(self) -> str: ...

    @property
    def model(self) -> str:
        """A short label for the model or analysis, such as "ridge"."""

    @property
    def author(self) -> str:
        """The name of the device that created the activity."""

    @property
    def decision(self) -> OwnerDecision:
        """The owner's answer to the request to contribute local data."""

    @property
    def is_closed(self) -> bool:
        """True if the author has ended the activity on all devices."""

    @property
    def is_over(self) -> bool:
        """True if the activity has ended on this device and has left no model here."""

    @property
    def is_device_paused(self) -> bool:
        """True if the owner has paused all sharing."""

    @property
    def state(self) -> str:
        """A word for the activity's progress, such as "running". Each kind has its own."""

    @property
    def description(self) -> Mapping[str, Any]:
        """The activity as its own REST endpoints describe it. Its short consent form is under
        "form".
        """

    @property
    def path(self) -> str:
        """The activity's REST path, to which "/accept" and "/leave" can be appended."""

    def list_disclosures(self) -> list[str]:
        """Return the sentences that say what leaves this device if it takes part."""

    def list_requests(self) -> list[OpenRequest]:
        """Return the decisions that await the owner."""

    def find_blocker(self) -> Blocker | None:
        """Return the reason why the activity cannot go on, or None if nothing holds it up."""


def list_sharing(activities: Iterable[Activity]) -> list[Activity]:
    """Return the activities for which this device may disclose something derived from its data,
    unless sharing is paused.
    """
    return [
        activity
        for activity in activities
        if activity.decision == OwnerDecision.ACCEPTED and not activity.is_closed
    ]


def is_paused(activity: Activity) -> bool:
    """Return True if the activity would share, but the owner has paused all sharing."""
    return activity.is_device_paused and bool(list_sharing([activity]))


def describe_activity(activity: Activity) -> dict[str, Any]:
    """Return the facts that every kind of activity has, as JSON values."""
    blocker = activity.find_blocker()
    return {
        "kind": activity.kind,
        "id": activity.id,
        "name": activity.name,
        "reference": format_reference(activity.name, activity.id),
        "author": activity.author,
        "decision": activity.decision.value,
        "is_closed": activity.is_closed,
        "state": activity.state,
        "path": activity.path,
        "form": activity.description.get("form"),
        "disclosures": activity.list_disclosures(),
        "requests": [
            {"kind": request.kind, "next": request.command} for request in activity.list_requests()
        ],
        "blocked": None if blocker is None else blocker.to_json(),
    }
