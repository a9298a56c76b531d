"""Ed25519 keys and the peer ids derived from them (SPEC 6.1).

This module has no random source. Callers generate each 32-byte seed with the system's secure
generator.
"""

from __future__ import annotations

import base64
import hashlib
from typing import Final, NewType

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from ..wire import WireError

PeerId = NewType("PeerId", bytes)
"""A peer's 32-byte id: the SHA-256 hash of its public key in DER SubjectPublicKeyInfo form."""

KeyId = NewType("KeyId", bytes)
"""An X.509 key identifier: the first 20 bytes of the peer id (RFC 7093, section 2, method 4)."""

KEY_ID_BYTES: Final = 20

SPKI_PREFIX: Final = bytes.fromhex("302a300506032b6570032100")
"""The bytes that precede the raw key in the DER SubjectPublicKeyInfo of every Ed25519 key (RFC
8410, section 4).
"""

PRIME: Final = 2**255 - 19
"""The field modulus of Curve25519. Canonical coordinates are smaller than this value."""

SMALL_ORDER: Final = frozenset(
    {
        0,
        1,
        PRIME - 1,
        0x05FC536D880238B13933C6D305ACDFD5F098EFF289F4C345B027B2C28F95E826,
        0x7A03AC9277FDC74EC6CC392CFA53202A0F67100D760B3CBA4FD84D3D706A17C7,
    }
)
"""The y coordinates of the eight points whose order divides 8.

Anyone can forge signatures for these keys. OpenSSL accepts them, whereas libsodium rejects them.
"""


class BadKey(WireError):
    """The bytes are not a usable Ed25519 public key."""


def key_from_seed(seed: bytes) -> Ed25519PrivateKey:
    """Create a private key from a 32-byte seed. The seed is as sensitive as the key."""
    return Ed25519PrivateKey.from_private_bytes(seed)


def seed_of(key: Ed25519PrivateKey) -> bytes:
    """Export a private key's 32-byte seed. Store it only in a file that other users cannot read."""
    return key.private_bytes(Encoding.Raw, PrivateFormat.Raw, NoEncryption())


def public_key(raw: bytes) -> Ed25519PublicKey:
    """Parse a raw 32-byte public key. Raises BadKey for a wrong length, a non-canonical encoding or
    a small-order point.
    """
    y = int.from_bytes(raw, "little") & (2**255 - 1)
    if len(raw) != 32 or y >= PRIME or y in SMALL_ORDER:
        raise BadKey("not a usable Ed25519 public key")
    try:
        return Ed25519PublicKey.from_public_bytes(raw)
    except ValueError:
        raise BadKey("not a usable Ed25519 public key") from None


def raw_public_key(key: Ed25519PublicKey | Ed25519PrivateKey) -> bytes:
    """Return the raw 32-byte wire encoding of a public key."""
    public = key.public_key() if isinstance(key, Ed25519PrivateKey) else key
    return public.public_bytes(Encoding.Raw, PublicFormat.Raw)


def peer_id(key: Ed25519PublicKey | Ed25519PrivateKey) -> PeerId:
    """Compute a peer id by hashing the public key with SHA-256."""
    return hash_raw_key(raw_public_key(key))


def hash_raw_key(raw: bytes) -> PeerId:
    """Compute the peer id of a raw public key, which need not be valid."""
    return PeerId(hashlib.sha256(SPKI_PREFIX + raw).digest())


def key_id(peer: PeerId) -> KeyId:
    """Truncate a peer id to its X.509 key identifier."""
    return KeyId(peer[:KEY_ID_BYTES])


def format_short_id(peer: bytes) -> str:
    """Abbreviate a peer id for display, as in "4F7K-QX2M". The 40 bits distinguish peers but do not
    authenticate them.
    """
    text = base64.b32encode(peer[:5]).decode()
    return f"{text[:4]}-{text[4:]}"
