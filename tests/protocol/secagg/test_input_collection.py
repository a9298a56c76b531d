"""Tests that direct and block-wise collection of masked inputs give every member the same
aggregate.
"""

from __future__ import annotations

from itertools import pairwise

import numpy as np
import pytest

from protocol.membership.identity import PeerId
from protocol.messages import Share
from protocol.secagg import masking
from protocol.secagg.cohort import Cohort
from protocol.secagg.input_collection import (
    MAX_DIRECT_BYTES,
    MaskedInputCollector,
    plan_block_requests,
    plan_direct_requests,
)
from protocol.tensors import chunks, digest

pytestmark = pytest.mark.slow_file

TASK, POINT = b"t" * 32, bytes(32)


def make_member_ids(count):
    return tuple(PeerId(bytes([k + 1]) * 32) for k in range(count))


def start_collectors(members, size, **effects):
    """Start a round for each member, with an input of `size` values equal to the member's index."""
    roster = Cohort(1, members[0], members)
    found = {}
    for index, me in enumerate(members):
        secrets = {
            other: bytes(a ^ b for a, b in zip(me, other, strict=True))
            for other in members
            if other != me
        }
        found[me] = MaskedInputCollector(me, roster, roster.digest(TASK), secrets, 0.0)
        found[me].start_round("statistics", 0, POINT, np.full(size, index), 0.0, **effects)
    return found


def serve_requests(runs):
    """Serve all COLLECT requests and return the number of responses that each member received."""
    waiting, answers = [], dict.fromkeys(runs, 0)
    for me, run in runs.items():
        waiting += [
            (me, effect) for effect in run.request_missing(TASK, get_link_id, make_byte_source(me))
        ]
    while waiting:
        me, effect = waiting.pop(0)
        other = next(peer for peer in runs if peer[0] == effect.link)
        state = runs[other].get_partial_sum(
            [*runs[other].masked_inputs][-1], effect.message.block or 0
        )
        if state is None:
            waiting.append((me, effect))
            continue
        xid = effect.message.xid
        assert runs[me].receive_share(Share(xid=xid, size=len(state), digest=digest(state))) is None
        assert [runs[me].receive_chunk(xid, piece[16:], 0.0) for piece in chunks(xid, state)][
            -1
        ] is None
        answers[me] += 1
    return answers


def get_link_id(peer):
    return peer[0]


def make_byte_source(me):
    drawn = iter(range(1000))
    return lambda size: me[:1] + next(drawn).to_bytes(size - 1, "big")


@pytest.mark.parametrize("count", [3, 4, 5, 8, 13, 32])
def test_block_collection_needs_logarithmic_responses(count):
    runs = start_collectors(make_member_ids(count), MAX_DIRECT_BYTES // 8, may_ask_blocks=True)
    answers = serve_requests(runs)
    assert max(answers.values()) == (count - 1).bit_length()
    for run in runs.values():
        assert run.is_complete
        assert np.array_equal(
            run.aggregate, np.full(MAX_DIRECT_BYTES // 8, count * (count - 1) // 2)
        )


@pytest.mark.parametrize(("size", "may_ask_blocks"), [(3, True), (MAX_DIRECT_BYTES // 8, False)])
def test_small_inputs_or_missing_support_use_direct_requests(size, may_ask_blocks):
    runs = start_collectors(make_member_ids(5), size, may_ask_blocks=may_ask_blocks)
    assert set(serve_requests(runs).values()) == {4}
    assert all(np.array_equal(run.aggregate, np.full(size, 10)) for run in runs.values())


@pytest.mark.parametrize("count", range(3, 34))
def test_blocks_partition_other_members(count):
    members = make_member_ids(count)
    for me in members:
        for pieces in (plan_direct_requests(members, me), plan_block_requests(members, me)):
            assert sorted(member for piece in pieces for member in piece.members) == [
                m for m in members if m != me
            ]
        assert all(a.power < b.power for a, b in pairwise(plan_block_requests(members, me)))


def test_any_connected_member_can_supply_block():
    members = make_member_ids(8)
    run = start_collectors(members, MAX_DIRECT_BYTES, may_ask_blocks=True)[members[0]]
    effects = run.request_missing(
        TASK, lambda peer: None if peer in members[4:7] else peer[0], make_byte_source(members[0])
    )
    assert [(effect.link, effect.message.block) for effect in effects] == [
        (2, None),
        (3, 1),
        (8, 2),
    ]


def test_partial_sum_stays_masked():
    runs = start_collectors(make_member_ids(4), MAX_DIRECT_BYTES // 8, may_ask_blocks=True)
    serve_requests(runs)
    state = runs[make_member_ids(4)[0]].get_partial_sum(
        [*runs[make_member_ids(4)[0]].masked_inputs][-1], 1
    )
    assert masking.unmask_aggregate([state]) is None
