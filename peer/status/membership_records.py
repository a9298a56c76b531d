"""The records in a device's status that describe its membership of the network."""

from __future__ import annotations

from ..local_api.response_model import ResponseModel


class Copy(ResponseModel, frozen=True):
    """Another device that was detected using this device's identity key.

    `is_silent` is true if this device, rather than the other, has stopped participating as a
    result.
    """

    name: str
    addresses: list[str]
    is_silent: bool
    at: float


class MembershipNotice(ResponseModel, frozen=True):
    """A warning about membership. `hint` says when or where to run the command `next`.

    `kind` is "expiring", "single-inviter", "recovery-incomplete", "revocation-pending",
    "revocation-withheld", "restored" or "invites-closed".
    """

    kind: str
    message: str
    next: str
    hint: str


class PendingRevocation(ResponseModel, frozen=True):
    """A device whose revocation is not in force, and waits for the founder's owner. `message` says
    so in a sentence.

    `signer` names the inviter that signed it, and is null for a former founder. `reporter` names
    the member that brought it from a former network. `revoked_inviter` is set if the revocation
    names that inviter, and covers the device as its invitee.
    """

    id: str
    short: str
    name: str
    signer: str | None
    reporter: str | None
    revoked_inviter: str | None
    message: str


class MembershipStatus(ResponseModel, frozen=True):
    """The devices on which the network's membership depends, by name.

    `inviters` can invite devices and renew certificates. `awaiting_recovery` have not been seen
    since the network was recovered. `founder` is the founder's id, if it signed this device's
    certificate. `former_founders` holds the ids of the devices that may have been the founder
    before a recovery. `invites_closed_at` is the Unix time at which a detected restore closed this
    device's invites, and `restored_at` the time of that detection. `withheld` were revoked before a
    recovery, and this device refuses them until the founder has decided.
    """

    is_founder: bool
    founder: str | None
    former_founders: list[str]
    pending_revocations: list[PendingRevocation]
    withheld: list[str]
    invites_closed_at: float | None
    restored_at: float | None
    inviters: list[str]
    awaiting_recovery: list[str]
    warnings: list[MembershipNotice]

    key_order = "is_founder founder former_founders inviters awaiting_recovery"
