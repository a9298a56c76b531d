"""Pairwise additive masking for secure aggregation (SPEC 5.9).

Each pair of cohort members derives a mask from ephemeral keys with X25519, HKDF-SHA256 and
ChaCha20. The peer with the lower id adds the mask to its fixed-point input, and the other peer
subtracts it:

    masked_i = input_i + sum(mask_ij for j > i) - sum(mask_ji for j < i)    (mod 2^64)

All masks cancel only in the sum over the entire cohort. There is no dropout recovery.

Every member learns that sum, and who contributed. Subtracting its own input gives it the sum of the
others, so all members but one can together compute the input of the last. Two sums over nearly the
same rows also reveal their difference, which the release rule (SPEC 10) prevents unless the exposed
owners consent.

Zero check words are appended to each input before masking. If they are nonzero in the aggregate,
the masks did not match and the aggregate is discarded. They do not authenticate the input, so a
member can still contribute false values.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from numpy.typing import NDArray

from ..membership.identity import PeerId
from ..tensors import Arrays, BadTensor, Manifest

FixedPointVector = NDArray[np.int64]

CHECK_WORDS: Final = 4
"""Number of 64-bit zero words appended to each input. Random data passes the check with probability
2^-256.
"""

WORD_DTYPE: Final = np.dtype("<u8")
"""Wire format of a masked value: an unsigned little-endian 64-bit integer."""

MAX_ROW_CONTRIBUTION: Final[Mapping[str, int]] = {"statistics": 4, "evaluation": 4, "slopes": 4096}
"""Upper bound on one row's contribution to any value, by part name. Each bound is a power of
two.
"""


class FixedPointOverflow(BadTensor):
    """A value exceeds the range of the fixed-point encoding."""


def fractional_bits(part: str, peers: int, max_rows: int) -> int:
    """Return the highest fixed-point precision, in fractional bits, at which a sum over `peers`
    peers with `max_rows` rows each stays within 2^62.

    `part` names the summed quantity, such as "statistics", which determines the largest
    contribution of one row.
    """
    return 62 - (MAX_ROW_CONTRIBUTION[part].bit_length() - 1) - (peers * max_rows - 1).bit_length()


def quantize(manifest: Manifest, arrays: Arrays, n_fractional_bits: int) -> FixedPointVector:
    """Flatten arrays in manifest order and round them to fixed-point integers.

    The result is an int64 vector of shape (n_values,), scaled by 2^n_fractional_bits. Raises
    FixedPointOverflow if a scaled value is not finite or its magnitude is 2^62 or more.
    """
    values = (
        np.concatenate([np.ravel(arrays[spec.name]) for spec in manifest.tensors])
        * 2.0**n_fractional_bits
    )
    if not float(np.abs(values).max()) < 2.0**62:
        raise FixedPointOverflow(
            "a sum over this device's rows exceeds the task's fixed-point range"
        )
    return np.asarray(np.rint(values), dtype=np.int64)


def dequantize_mean(
    manifest: Manifest, total: FixedPointVector, n_fractional_bits: int, peers: int
) -> dict[str, NDArray[np.float64]]:
    """Convert a fixed-point aggregate over `peers` inputs to their mean, as float64 arrays with the
    manifest's shapes.
    """
    values = total / (2.0**n_fractional_bits * peers)
    return {
        spec.name: values[start:end].reshape(spec.shape) for spec, start, end in manifest.pieces
    }


def hash_arrays(arrays: Arrays) -> bytes:
    """Hash named arrays with SHA-256, so that peers can verify that they start a round from the
    same iterate.

    The mapping may be empty. Negative zero hashes like positive zero.
    """
    hasher = hashlib.sha256(b"chinwag point\0")
    for name in sorted(arrays):
        hasher.update(name.encode() + b"\0" + np.asarray(arrays[name] + 0.0, dtype="<f8").tobytes())
    return hasher.digest()


NO_POINT: Final = hash_arrays({})
"""The digest that stands in for the iterate of a round that has none."""


def derive_shared_secret(private_key: X25519PrivateKey, public_key: bytes) -> bytes | None:
    """Return the X25519 shared secret, or None if the public key is malformed or of low order."""
    try:
        return private_key.exchange(X25519PublicKey.from_public_bytes(public_key))
    except ValueError:
        return None


@dataclass(frozen=True, slots=True)
class PairwiseKeys:
    """The X25519 secrets from which this peer derives its pairwise masks, one for each other
    participant in a secure aggregation session.
    """

    me: PeerId
    secrets: Mapping[PeerId, bytes] = field(repr=False)

    def derive_key(self, other: PeerId, label: bytes) -> bytes:
        """Derive a 32-byte key that only this peer and `other` know. Each purpose needs its own
        label.
        """
        return derive_mask_key(self.secrets[other], label, min(self.me, other), max(self.me, other))


def mask_input(
    values: FixedPointVector, sum_id: bytes, me: PeerId, secrets: Mapping[PeerId, bytes]
) -> bytes:
    """Add this peer's pairwise masks to a fixed-point vector for secure aggregation, and return the
    bytes to send.

    Zeros are appended first, so that the sum shows whether the masks cancelled. `sum_id` identifies
    the round and must not be reused with a different input. `secrets` maps every other participant
    to the X25519 secret shared with it.
    """
    masked_inputs: NDArray[Any] = np.concatenate(
        [values, np.zeros(CHECK_WORDS, dtype=np.int64)]
    ).view(np.uint64)
    for other, secret in secrets.items():
        mask = _derive_mask(secret, sum_id, min(me, other), max(me, other), len(masked_inputs))
        masked_inputs = masked_inputs + mask if me < other else masked_inputs - mask
    return bytes(masked_inputs.astype(WORD_DTYPE, copy=False).data)


def derive_mask_key(secret: bytes, sum_id: bytes, low: PeerId, high: PeerId) -> bytes:
    """Derive the ChaCha20 key of a pair's mask for one round.

    The key is bound to both peer ids, because a member that copied another's public key could
    otherwise make two masks cancel. It is also bound to the round, so that no mask is used twice
    and the ChaCha20 nonce can be constant.
    """
    return HKDF(hashes.SHA256(), 32, salt=sum_id, info=b"chinwag mask\0" + low + high).derive(
        secret
    )


def _derive_mask(
    secret: bytes, sum_id: bytes, low: PeerId, high: PeerId, count: int
) -> NDArray[Any]:
    """Expand a pair's shared secret into a mask of `count` 64-bit words."""
    key = derive_mask_key(secret, sum_id, low, high)
    stream = (
        Cipher(algorithms.ChaCha20(key, bytes(16)), None)
        .encryptor()
        .update(bytes(WORD_DTYPE.itemsize * count))
    )
    return np.frombuffer(stream, WORD_DTYPE)


def sum_masked_inputs(masked_inputs: Iterable[bytes]) -> bytes:
    """Return the element-wise sum modulo 2^64 of serialized masked vectors. The result stays masked
    unless it covers all participants.
    """
    return bytes(_modular_sum(masked_inputs).astype(WORD_DTYPE, copy=False).data)


def _modular_sum(masked_inputs: Iterable[bytes]) -> NDArray[np.uint64]:
    total = np.zeros((), dtype=np.uint64)
    for masked_input in masked_inputs:
        total = total + np.frombuffer(masked_input, WORD_DTYPE)
    return total.astype(np.uint64, copy=False)


def unmask_aggregate(masked_inputs: Iterable[bytes]) -> FixedPointVector | None:
    """Add up all participants' masked vectors and return the unmasked fixed-point sum, or None if
    the masks did not cancel.
    """
    total = _modular_sum(masked_inputs).view(np.int64)
    return None if total[-CHECK_WORDS:].any() else total[:-CHECK_WORDS]
