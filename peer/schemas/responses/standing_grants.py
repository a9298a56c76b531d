"""Response schemas for standing consent."""

from __future__ import annotations

from typing import Literal

from msgspec import UNSET, UnsetType

from ...consent.short_forms import ShortForm
from ...consent.standing_consent import StandingTerms
from ...home.standing_grants import AcceptedRequest, GrantState
from ...local_api.response_model import ResponseModel


class UncoveredRequest(ResponseModel, frozen=True):
    """A request that waits for the owner although its author has standing consent, and the
    reason.
    """

    id: str
    name: str
    why: str


class UncoveredWork(ResponseModel, frozen=True):
    """A task or study that goes on under an earlier standing grant, and the reason why the new one
    does not cover it. `next` is the command that leaves it, as does a POST request to
    /COLLECTION/ID/leave.
    """

    id: str
    name: str
    kind: Literal["task", "study"]
    collection: str
    why: str
    next: str


class StandingGrantSummary(ResponseModel, frozen=True):
    """A standing grant with the text that the owner saw at the Unix time `at`.

    `accepted` lists the requests that it has accepted, and `running` the names of those in which
    the device still takes part under it. In a dry run, `feed_topics` lists the topics of the
    dataset's MQTT feed, which the grant could cover.

    The response to a new grant also divides the device's running work. `moved` names what moves to
    the grant and its end date, `uncovered` lists what exceeds its limits, and `kept` names what
    keeps its own terms. `changed` is false if the same grant is in force already.
    """

    id: str
    state: GrantState
    terms: StandingTerms
    form: ShortForm
    at: float
    accepted: list[AcceptedRequest]
    running: list[str]
    waiting: list[UncoveredRequest]
    feed_topics: list[str] | UnsetType = UNSET
    moved: list[str] | UnsetType = UNSET
    uncovered: list[UncoveredWork] | UnsetType = UNSET
    kept: list[str] | UnsetType = UNSET
    changed: bool | UnsetType = UNSET


class StandingGrants(ResponseModel, frozen=True):
    """All standing grants, oldest first."""

    grants: list[StandingGrantSummary]
