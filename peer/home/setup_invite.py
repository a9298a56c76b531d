"""The record from which a repeated `chinwag setup --devices` derives the same invite.

No token is stored. It is a keyed hash of the record's nonce, so it takes the device's private key.
"""

from __future__ import annotations

import hmac
from pathlib import Path
from typing import Final

import msgspec

from protocol.membership.identity import Identity
from protocol.membership.joining import TOKEN_BYTES

from .atomic_files import write_atomic

FILE: Final = "setup-invite.json"


class SetupRecord(msgspec.Struct, frozen=True):
    """The last invite that `setup` has opened. `request` names the device and the options."""

    request: str
    nonce: bytes
    expires: int

    def derive_token(self, identity: Identity) -> bytes:
        key = identity.key.private_bytes_raw()
        return hmac.digest(key, b"chinwag setup invite " + self.nonce, "sha256")[:TOKEN_BYTES]

    def save(self, home: Path) -> None:
        """Replace the stored record. Raises OSError."""
        write_atomic(home / FILE, msgspec.json.encode(self))


def load_setup_record(home: Path) -> SetupRecord | None:
    """Return the stored record, or None if there is none or it is damaged."""
    try:
        return msgspec.json.decode((home / FILE).read_bytes(), type=SetupRecord)
    except FileNotFoundError, msgspec.DecodeError:
        return None
