"""Semi-honest private set intersection by Diffie-Hellman on the x-coordinates of P-256 (SPEC 15.4).

A partner with key b publishes the token b·H(y) of each of its identifiers. The lead sends a·H(x),
receives ab·H(x) and removes its own key a. It thus obtains the token of x, which it can look up,
while the partner learns nothing about x.

The lead refers to rows by token, so it can cache a partner's tokens, and a reference stays valid
when the partner's file grows.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from hashlib import sha256
from typing import Final

from cryptography.hazmat.primitives.asymmetric import ec

from protocol.wire import WireError

from .protocol_generators import split_items

CURVE: Final = ec.SECP256R1()
POINT_BYTES: Final = 32
TOKEN_BYTES: Final = 16
SESSION_BYTES: Final = 16

PAGE_SIZE: Final = 2048
"""Identifiers per request or worker job. They take a fraction of a second, so other jobs are not
held up.
"""


class BlindingKey:
    """A secret elliptic curve scalar that blinds identifiers in private set intersection. It exists
    only in memory.

    `session` is a random salt, used by both parties, for hashing identifiers to the curve.
    """

    def __init__(self, session: bytes | None = None) -> None:
        self.session = session or secrets.token_bytes(SESSION_BYTES)
        self._key = ec.generate_private_key(CURVE)

    def blind(self, identifier: str) -> bytes:
        """Hash an identifier to a curve point, multiply it by the secret key, and return the
        encoded point.

        The running time depends on the identifier, so send results only in bulk to avoid a timing
        leak.
        """
        for counter in range(256):
            try:
                message = b"chinwag/1 psi\0" + self.session + bytes([counter]) + identifier.encode()
                return _multiply(self._key, sha256(message).digest())
            except WireError:
                continue
        raise AssertionError("half of all hashes are on the curve")

    def reblind(self, points: bytes) -> bytes:
        """Multiply another party's blinded curve points by this party's secret key, for private set
        intersection.

        Return the doubly blinded points. Raises WireError if any point is invalid.
        """
        return b"".join(_multiply(self._key, point) for point in split_items(points, POINT_BYTES))

    def unblind(self, points: bytes) -> list[bytes]:
        """Remove this party's blinding from doubly blinded curve points. Raises WireError if any
        point is invalid.

        Return the points truncated to tokens that can be compared with the other party's blinded
        identifiers.
        """
        inverse = ec.derive_private_key(
            pow(self._key.private_numbers().private_value, -1, CURVE.group_order), CURVE
        )
        return [
            _multiply(inverse, point)[:TOKEN_BYTES] for point in split_items(points, POINT_BYTES)
        ]


def _multiply(key: ec.EllipticCurvePrivateKey, x: bytes) -> bytes:
    try:
        return key.exchange(
            ec.ECDH(), ec.EllipticCurvePublicKey.from_encoded_point(CURVE, b"\x02" + x)
        )
    except ValueError:
        raise WireError("a point is not on the curve") from None


def hash_intersection(identifiers: Iterable[str]) -> bytes:
    """Return a digest with which two parties confirm that they have the same set of identifiers."""
    return sha256(
        b"".join(sorted(sha256(identifier.encode()).digest() for identifier in identifiers))
    ).digest()
