"""Signed envelopes ("cards" on the wire) for data that other peers store and forward (SPEC 6.4).

Task cards, peer records, revocations and audit log checkpoints all use this envelope. The signed
bytes start with the protocol name and the envelope kind for domain separation. An envelope's id is
the hash of its body, so signing the same body twice gives the same id.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache
from typing import Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from .light_dataclasses import dataclass
from .membership.identity import BadKey, PeerId, peer_id, public_key, raw_public_key
from .wire import Bytes, OutOfBounds, Structure, WireError, decode, wire

MAX_BODY_BYTES: Final = 60 * 1024
"""Maximum body size. The largest body is a task with 1,024 columns, about 50 KiB. Messages set
their own limit for each kind.
"""


class BadSignature(WireError):
    """A signed document's signature is invalid, was made for another type of document or is by an
    unauthorized key.
    """


@dataclass(frozen=True, slots=True)
class Signed(Structure):
    """A signed envelope: the body, the author's raw Ed25519 public key and the signature."""

    body: bytes = wire(Bytes(1, MAX_BODY_BYTES))
    key: bytes = wire(Bytes(32, 32))
    signature: bytes = wire(Bytes(64, 64))


def sign_card(kind: str, body: bytes, key: Ed25519PrivateKey) -> bytes:
    """Sign `body` and return it serialized with the signature and public key. Raises OutOfBounds if
    the body is too long.

    `kind` is the type of document, such as "task" or "revocation". The signature is valid only for
    that type.
    """
    if len(body) > MAX_BODY_BYTES:
        raise OutOfBounds(
            f"its card would be {len(body):,} bytes long; {MAX_BODY_BYTES:,} is the maximum"
        )
    return Signed(body, raw_public_key(key), key.sign(_build_signing_input(kind, body))).encode()


def open_card(kind: str, card: bytes) -> tuple[PeerId, bytes]:
    """Verify a signed document of the given `kind`, such as "task" or "revocation", and return the
    signer's peer id and the content.

    Raises BadSignature, or another WireError if the document is malformed.
    """
    signed = decode(Signed, card)
    try:
        key, signer = _parse_signer(signed.key)
        key.verify(signed.signature, _build_signing_input(kind, signed.body))
    except BadKey, InvalidSignature:
        raise BadSignature(f"not a {kind} signed by its author") from None
    return signer, signed.body


@lru_cache(256)
def _parse_signer(raw_key: bytes) -> tuple[Ed25519PublicKey, PeerId]:
    """Return a signer's public key and peer id. They are cached, because each member signs many
    documents. Raises BadKey.
    """
    key = public_key(raw_key)
    return key, peer_id(key)


def card_id(card: bytes) -> bytes:
    """Return a signed document's id, the SHA-256 hash of its content, without verifying the
    signature.

    For a task definition this is the task id. Raises WireError if the document is malformed.
    """
    return hashlib.sha256(decode(Signed, card).body).digest()


def _build_signing_input(kind: str, body: bytes) -> bytes:
    return b"chinwag/1 " + kind.encode() + b"\0" + body
