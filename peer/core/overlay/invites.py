"""The invites that this device has opened. Only the hash of each token is stored (SPEC 6.3)."""

from __future__ import annotations

import hashlib
from typing import Any, Final

from ..events import AllowJoins, Seconds
from ..persisted_records import KeepInvite, Saved, SpendInvite, StoreValue

CONFIRMATION_PREFIX: Final = b"compared "
"""Hash prefix for the tokens of invites that require confirmation.

Older versions without confirmation do not recognize the digest, so they admit nobody with such an
invite.
"""

RECOVERY_PREFIX: Final = b"recovery "
"""Hash prefix for the tokens of recovery links, so that they never admit a new device."""

GUEST_PREFIX: Final = b"guest "
"""Hash prefix for the personal invite of a device that has presented such a token. Its peer id
takes the place of the token.
"""

USES_NAMESPACE: Final = "invite-uses"
"""Stored values that hold the remaining uses of an invite. Without one, an invite admits one
device, as it does in older versions.
"""

UNLIMITED: Final = b"recovery"
"""The stored value of a recovery link, which any number of former members can use."""

ID_DIGITS: Final = 8
"""Hexadecimal digits of the digest by which the owner refers to an invite."""


def get_token_prefix(*, is_compared: bool, is_recovery: bool) -> bytes:
    """Return the hash prefix that marks the kind of an invite."""
    if is_recovery:
        return RECOVERY_PREFIX
    return CONFIRMATION_PREFIX if is_compared else b""


def hash_token(token: bytes, prefix: bytes = b"") -> bytes:
    """Return the digest under which an invite token is stored."""
    return hashlib.sha256(prefix + token).digest()


def get_invite_id(digest: bytes) -> str:
    """Return the short id by which the owner refers to an invite."""
    return digest.hex()[:ID_DIGITS]


class InviteTable:
    """The open invites and their remaining uses. Methods that change the table return the records
    to persist.
    """

    def __init__(self, saved: Saved) -> None:
        self._invites = dict(saved.invites)
        self._inherited = frozenset(saved.invites)
        self._uses = {
            bytes.fromhex(key): value for key, value in saved.values.get(USES_NAMESPACE, {}).items()
        }

    def add(self, invite: KeepInvite, devices: int | None) -> list[Any]:
        """Open an invite for a number of devices, or a recovery link if `devices` is None."""
        self._invites[invite.digest] = invite
        if devices == 1:
            return [invite]
        uses = UNLIMITED if devices is None else b"%d" % devices
        return [invite, self._set_uses(invite.digest, uses)]

    def find(self, digest: bytes, now: Seconds) -> KeepInvite | None:
        """Return the invite with this digest, or None if it is unknown or has expired."""
        invite = self._invites.get(digest)
        if invite is None or invite.expires <= now:
            return None
        return invite

    def use(self, digest: bytes) -> list[Any]:
        """Count one admitted device, and close the invite if that was its last use."""
        remaining = self.count_uses(digest)
        if remaining is None:
            return []
        if remaining == 1:
            return self.close(digest)
        return [self._set_uses(digest, b"%d" % (remaining - 1))]

    def close(self, digest: bytes) -> list[Any]:
        """Delete an invite that was used up, was withdrawn or has expired."""
        del self._invites[digest]
        if self._uses.pop(digest, None) is None:
            return [SpendInvite(digest)]
        return [SpendInvite(digest), StoreValue(USES_NAMESPACE, digest.hex(), None)]

    def close_expired(self, now: Seconds) -> list[Any]:
        """Delete the invites that have expired."""
        expired = [digest for digest, invite in self._invites.items() if invite.expires <= now]
        return [record for digest in expired for record in self.close(digest)]

    def count_uses(self, digest: bytes) -> int | None:
        """Return the number of devices that an invite can still admit, or None for a recovery
        link.
        """
        uses = self._uses.get(digest, b"1")
        return None if uses == UNLIMITED else int(uses)

    def list_open(self, now: Seconds) -> list[KeepInvite]:
        """Return the invites that have not expired, oldest first."""
        return [invite for invite in self._invites.values() if invite.expires > now]

    def list_inherited(self) -> list[bytes]:
        """Return the digests of the open invites that were loaded from disk, as opposed to those
        opened since.
        """
        return [digest for digest in self._invites if digest in self._inherited]

    def make_join_window(self) -> AllowJoins:
        """Return the action that lets devices without a certificate connect until the last open
        invite expires.
        """
        return AllowJoins(max((invite.expires for invite in self._invites.values()), default=None))

    def _set_uses(self, digest: bytes, uses: bytes) -> StoreValue:
        self._uses[digest] = uses
        return StoreValue(USES_NAMESPACE, digest.hex(), uses)
