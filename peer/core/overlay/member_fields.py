"""The JSON values that describe the members of a network. `peer/schemas/responses/` describes their
meaning.
"""

from __future__ import annotations

from typing import NotRequired, TypedDict

from ...status.membership_records import Copy


class SoftwareFields(TypedDict):
    """A member's id, and the software that it last reported."""

    id: str
    version: NotRequired[str | None]
    platform: NotRequired[str | None]
    python: NotRequired[str | None]


class NeighbourFields(SoftwareFields):
    """An entry of `chinwag peers`."""

    short: str
    name: str
    own_name: str | None
    agent: str | None
    trouble: str | None
    addresses: list[str]
    address_sources: dict[str, list[str]]
    state: str
    last_heard: float | None
    exchanges: int
    tasks: list[str]


class MemberFields(SoftwareFields):
    """Another member, with the capabilities that it last advertised."""

    name: str
    is_online: bool
    is_capable: bool
    is_current: bool
    capabilities: list[str]
    lacks: list[str]
    may_invite: bool


class IdentityFields(TypedDict):
    """The state of this device's own membership."""

    may_invite: bool
    certificate_until: float
    copy: Copy | None
