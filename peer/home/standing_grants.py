"""Storage of the owner's standing grants (`peer/consent/standing_consent.py`) in
`standing-grants.json`.

Each grant is signed with the device's key, together with the text that the owner saw. An altered
grant, or one that another identity signed, allows nothing. Grants stay in the file after they have
ended, because the consent records in the audit log refer to them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Final, Literal

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ..consent.consent_changes import StandingLink
from ..consent.grants import Grant
from ..consent.short_forms import ShortForm
from ..consent.signed_grant import NAME_DIGITS
from ..consent.standing_consent import StandingTerms
from ..text.errors import ControlError, Exit
from .atomic_files import write_atomic

FILE: Final = "standing-grants.json"

SIGNATURE_PREFIX: Final = b"chinwag/1 standing grant\0"
"""Domain separation prefix, which prevents the signature from being valid in any other context."""

GrantState = Literal["active", "ended", "revoked", "damaged", "resting"]


class Statement(msgspec.Struct, frozen=True):
    """The signed part of a standing grant: its terms, the text that the owner saw, and the Unix
    time of the decision.
    """

    terms: StandingTerms
    form: ShortForm
    at: float


class AcceptedRequest(msgspec.Struct, frozen=True):
    """A task or study that a standing grant accepted at the Unix time `at`."""

    id: str
    name: str
    kind: Literal["task", "study"]
    at: float


class StandingGrant(msgspec.Struct):
    """A stored standing grant.

    `text` is a `Statement` as JSON. `refused_names` holds the names of the requests that the owner
    had left or declined under release 0.15.0 or an earlier one. It is only read, for the records of
    those names.
    """

    text: str
    signature: bytes
    revoked_at: float | None = None
    accepted: list[AcceptedRequest] = []
    refused_names: list[str] = []

    @classmethod
    def sign(cls, statement: Statement, key: Ed25519PrivateKey) -> StandingGrant:
        text = msgspec.json.encode(statement)
        return cls(text.decode(), key.sign(SIGNATURE_PREFIX + text))

    @property
    def id(self) -> str:
        """The short hash by which the consent records of tasks and studies refer to this grant."""
        return sha256(self.text.encode() + self.signature).hexdigest()[:NAME_DIGITS]

    @property
    def statement(self) -> Statement:
        """The content of the grant. It is authentic only if `get_state` does not report damage."""
        return msgspec.json.decode(self.text, type=Statement)

    @property
    def link(self) -> StandingLink:
        """What the consent record of a task or study stores about this grant."""
        return StandingLink(self.id, self.statement.terms.until)

    def has_subject_of(self, terms: StandingTerms) -> bool:
        """Return True if the grant concerns the same device and dataset as other terms."""
        own = self.statement.terms
        return (own.device, own.dataset) == (terms.device, terms.dataset)

    def get_state(self, key: Ed25519PrivateKey, now: float, valid_from: float = 0.0) -> GrantState:
        """Return whether the grant is in force for the device with this key.

        A grant from before `valid_from` comes from a restored backup, and may have been revoked
        since. It rests, unless it is for one of the owner's own devices.
        """
        if self.revoked_at is not None:
            return "revoked"
        try:
            key.public_key().verify(self.signature, SIGNATURE_PREFIX + self.text.encode())
        except InvalidSignature:
            return "damaged"
        statement = self.statement
        if statement.terms.has_ended(now):
            return "ended"
        is_mine = statement.terms.open_tasks
        return "resting" if statement.at < valid_from and not is_mine else "active"


def load_standing_grants(home: Path) -> list[StandingGrant]:
    """Return all standing grants, oldest first. Raises ControlError if the file is unusable."""
    path = home / FILE
    try:
        grants = msgspec.json.decode(path.read_bytes(), type=list[StandingGrant])
        for grant in grants:
            msgspec.json.decode(grant.text, type=Statement)
    except FileNotFoundError:
        return []
    except (OSError, msgspec.DecodeError) as error:
        message = f"{path} cannot be read, so no standing consent applies: {error}."
        raise ControlError(
            message, "delete the file, then run chinwag allow again", Exit.FAILED
        ) from None
    return grants


def save_standing_grants(home: Path, grants: Sequence[StandingGrant]) -> None:
    """Replace the stored standing grants. Raises ControlError."""
    try:
        write_atomic(home / FILE, msgspec.json.encode(grants))
    except OSError as error:
        raise ControlError(
            f"The standing consent cannot be saved: {error.strerror}.",
            "free some disk space",
            Exit.FAILED,
        ) from None


def list_readable_grants(home: Path) -> list[StandingGrant]:
    """Return the stored grants, or none if their file is damaged."""
    try:
        return load_standing_grants(home)
    except ControlError:
        return []


def separate_ends(grant: Grant, home: Path) -> Grant:
    """Return the terms of a task with the owner's own end. Release 0.14.0 stored one date, which is
    the owner's unless it is that of the standing grant.
    """
    if grant.standing_until is None:
        return grant
    ends = {standing.id: standing.link.until for standing in list_readable_grants(home)}
    if grant.standing_until == ends.get(grant.standing):
        return grant
    return replace(grant, until=grant.end)
