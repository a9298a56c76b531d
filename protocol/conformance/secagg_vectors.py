"""Test vectors for a three-member secure aggregation: messages, secrets, masked inputs and the
aggregate (SPEC 5.9).
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

import numpy as np
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from protocol.frames import message_frame
from protocol.membership.identity import PeerId
from protocol.messages import Collect, Entry, Share
from protocol.secagg import masking
from protocol.secagg.cohort import Cohort, derive_round_id, member_set_digest
from protocol.tensors import Arrays, Manifest, TensorSpec, digest

from .fixtures import Kit
from .vector_records import (
    PointVector,
    SumMember,
    SumPair,
    SumVector,
)

ARRAYS: Final = Manifest(
    (TensorSpec("rows", ()), TensorSpec("sums", (2,)), TensorSpec("squares", (2,)))
)
"""The aggregated arrays of a `standard-scaling` task with two columns."""

INPUTS: Final = (
    {"rows": 3.0, "sums": [1.5, -0.25], "squares": [1.0, 0.125]},
    {"rows": 20.0, "sums": [-7.1, 0.3], "squares": [9.9, 0.01]},
    {"rows": 1.0, "sums": [1.0, -1.0], "squares": [1.0, 1.0]},
)
"""The members' unmasked inputs, ordered by peer id."""

MAX_ROWS: Final = 1000

INITIAL_STATES: Final[tuple[Arrays, ...]] = (
    {},
    {"step": np.array(3.0), "centres": np.array([[0.5, -0.0], [8.0, 1e-300]])},
)
"""Example initial states of an aggregation step."""


def iter_point_vectors() -> Iterator[PointVector]:
    """Yield test vectors that pair the model parameters at the start of a secure aggregation round
    with their expected hash.
    """
    for arrays in INITIAL_STATES:
        yield PointVector(arrays, masking.hash_arrays(arrays))


def iter_aggregation_vectors(kit: Kit) -> Iterator[SumVector]:
    """Yield the test vector for one secure aggregation among three peers, including their masked
    inputs and the expected sum.
    """
    peers = tuple(sorted([kit.founder.peer, kit.target.peer, kit.peer("guest").peer]))
    keys = {
        peer: X25519PrivateKey.from_private_bytes(bytes([k]) * 32)
        for k, peer in enumerate(peers, 1)
    }
    public = {peer: key.public_key().public_bytes_raw() for peer, key in keys.items()}
    roster, point = Cohort(812, peers[1], peers), masking.hash_arrays({})
    cohort_digest = roster.digest(kit.task_id)
    n_bits = masking.fractional_bits("statistics", len(peers), MAX_ROWS)
    aggregation_id = derive_round_id(cohort_digest, "statistics", 0, point)

    def secret(one: PeerId, other: PeerId) -> bytes:
        found = masking.derive_shared_secret(keys[one], public[other])
        assert found is not None
        return found

    members, masked_input = [], []
    for peer, state in zip(peers, INPUTS, strict=True):
        held = {name: np.array(value) for name, value in state.items()}
        numbers = masking.quantize(ARRAYS, held, n_bits)
        masked_input.append(
            masking.mask_input(
                numbers,
                aggregation_id,
                peer,
                {other: secret(peer, other) for other in peers if other != peer},
            )
        )
        entry = Entry(
            task=kit.task_id,
            number=roster.number,
            starter=roster.starter,
            members=peers,
            key=public[peer],
        )
        share = Share(xid=b"x" * 16, size=len(masked_input[-1]), digest=digest(masked_input[-1]))
        members.append(
            SumMember(
                peer=peer,
                seed=keys[peer].private_bytes_raw(),
                entry=message_frame(entry),
                share=message_frame(share),
                held=held,
                numbers=_bytes(numbers),
                shown=masked_input[-1],
            )
        )
    total = masking.unmask_aggregate(masked_input)
    assert total is not None
    empty = np.zeros(0, dtype=np.int64)
    pairs = [
        SumPair(
            low=a,
            high=b,
            secret=secret(a, b),
            mask=masking.mask_input(empty, aggregation_id, a, {b: secret(a, b)}),
        )
        for a, b in combinations(peers, 2)
    ]
    request = Collect(
        xid=b"x" * 16,
        task=kit.task_id,
        roster=cohort_digest,
        part="statistics",
        step=0,
        point=point,
    )
    yield SumVector(
        task=kit.task_id,
        number=roster.number,
        starter=roster.starter,
        cohort=cohort_digest,
        company=member_set_digest(peers),
        part="statistics",
        step=0,
        point=point,
        id=aggregation_id,
        collect=message_frame(request),
        max_rows=MAX_ROWS,
        places=n_bits,
        pairs=pairs,
        members=members,
        total=_bytes(total),
        mean=masking.dequantize_mean(ARRAYS, total, n_bits, len(peers)),
    )


def _bytes(numbers: masking.FixedPointVector) -> bytes:
    """Encode integers in their little-endian wire format, because JSON cannot represent all 64-bit
    values.
    """
    return numbers.astype("<i8").tobytes()
