"""Stored form of a consent grant, signed with the device's key.

The record includes the text that the owner saw (purpose, columns, disclosures and terms), so it
remains readable after the task is gone. The signature covers the stored text and survives later
changes of wording. Audit log entries refer to a grant by its hash.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import lru_cache
from hashlib import sha256
from typing import Any, Final, NotRequired, TypedDict

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from protocol.light_dataclasses import dataclass
from protocol.membership.keys import BadKey, public_key, raw_public_key

from .grants import DAMAGED, Grant, PublishTarget, format_time_of_day, parse_time_of_day, read_ends

FROM_CARD: Final = ("name", "about", "columns", "leaves", "ends")
"""Fields copied from the task description into a signed grant."""

SIGNATURE_PREFIX: Final = b"chinwag/1 grant\0"
"""Domain separation prefix, which prevents the signature from being valid in any other context."""

NAME_DIGITS: Final = 16
"""Hexadecimal digits of the hash that identifies a grant in the audit log."""


class PublishFields(TypedDict):
    """The stored form of a `PublishTarget`."""

    broker: str
    topic: str
    is_asked: NotRequired[bool]


class SignedTerms(TypedDict):
    """The JSON object that a signed grant holds. Earlier releases did not write every limit."""

    id: str
    name: str
    about: str
    columns: list[str]
    leaves: str
    ends: int | None
    until: float | None
    hours: list[str] | None
    every_s: float
    only: list[dict[str, str]] | None
    not_on_battery: NotRequired[bool]
    not_metered: NotRequired[bool]
    publish: NotRequired[PublishFields | None]
    standing: NotRequired[str]
    ends_apart: NotRequired[list[float | None]]
    at: float
    key: str


@lru_cache(maxsize=64)
def _compute_name(text: bytes, signature: bytes) -> str:
    """Hash a record. The result is cached, because every disclosure cites it and the text has
    several kilobytes.
    """
    return sha256(text + signature).hexdigest()[:NAME_DIGITS]


@dataclass(frozen=True, slots=True)
class SignedGrant:
    """A tamper-evident record of the owner's consent to a task: the terms as JSON text, with the
    device's Ed25519 signature.
    """

    text: bytes
    signature: bytes

    @classmethod
    def signed(
        cls,
        task: bytes,
        card: Mapping[str, Any],
        grant: Grant,
        at: float,
        key: Ed25519PrivateKey,
        name_of: Callable[[bytes], str],
    ) -> SignedGrant:
        """Sign the owner's consent terms for a task with the device's `key`, effective from Unix
        time `at`.

        `card` is the task description that the owner saw, and `name_of` maps a peer id to its
        display name.
        """
        terms = grant.to_dict()
        if grant.hours is not None:
            terms["hours"] = [format_time_of_day(minute) for minute in grant.hours]
        if grant.only is not None:
            terms["only"] = [{"id": peer.hex(), "name": name_of(peer)} for peer in grant.only]
        description = {name: card[name] for name in FROM_CARD} | {
            "columns": [column["name"] for column in card["columns"]]
        }
        fields = {
            "id": task.hex(),
            **description,
            **terms,
            "at": round(at, 3),
            "key": raw_public_key(key).hex(),
        }
        text = json.dumps(fields, ensure_ascii=False).encode()
        return cls(text, key.sign(SIGNATURE_PREFIX + text))

    @property
    def name(self) -> str:
        """The short hash by which audit log entries refer to this signed consent record."""
        return _compute_name(self.text, self.signature)

    def read_verified(self) -> SignedTerms | None:
        """Verify this consent record against the public key that it contains, and return its JSON
        fields, or None if it is invalid.
        """
        try:
            fields: SignedTerms = json.loads(self.text)
            public_key(bytes.fromhex(fields["key"])).verify(
                self.signature, SIGNATURE_PREFIX + self.text
            )
        except ValueError, KeyError, TypeError, BadKey, InvalidSignature:
            return None
        return fields

    def grant(self, task: bytes, key: bytes | None = None) -> Grant:
        """Return the consent terms if they are validly signed for `task` (and by `key`, if given).

        Otherwise, return DAMAGED, a grant that allows nothing.
        """
        fields = self.read_verified()
        if (
            fields is None
            or fields["id"] != task.hex()
            or (key is not None and fields["key"] != key.hex())
        ):
            return DAMAGED
        hours, only = fields["hours"], fields["only"]
        window = None
        if hours is not None:
            window = (parse_time_of_day(hours[0]), parse_time_of_day(hours[1]))
        publish = fields.get("publish")
        until, standing_until = read_ends(fields)
        return Grant(
            until,
            window,
            fields["every_s"],
            tuple(bytes.fromhex(peer["id"]) for peer in only) if only is not None else None,
            fields.get("not_on_battery", False),
            fields.get("not_metered", False),
            PublishTarget(**publish) if publish else None,
            standing=fields.get("standing", ""),
            standing_until=standing_until,
        )
