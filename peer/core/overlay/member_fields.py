"""The JSON values that describe the members of a network. `peer/web/responses/` describes their
meaning.
"""

from __future__ import annotations

from typing import NotRequired, TypedDict

from .clone_detection import CloneStatus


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
    may_invite: bool


class IdentityFields(TypedDict):
    """The state of this device's own membership."""

    may_invite: bool
    certificate_until: float
    copy: CloneStatus | None


class PendingRevocationFields(TypedDict):
    """A revocation that waits for the owner's decision."""

    id: str
    short: str
    name: str
    signer: str | None
    reporter: str | None
    revoked_inviter: str | None


class MembershipFields(TypedDict):
    """The network's inviters, the progress of a recovery and the pending revocations."""

    is_founder: bool
    founder: str | None
    former_founders: list[str]
    inviters: list[str]
    awaiting_recovery: list[str]
    pending_revocations: list[PendingRevocationFields]
    withheld: list[str]
    invites_closed_at: float | None
    restored_at: float | None
