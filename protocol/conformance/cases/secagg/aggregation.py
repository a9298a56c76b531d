"""Cases for masked inputs, their collection and the resulting aggregate (SPEC 5.9.7 to 5.9.12)."""

from __future__ import annotations

from typing import Final

import numpy as np
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from protocol.cards.tasks import Column, Target
from protocol.messages import Collect
from protocol.secagg import masking
from protocol.secagg.groups import GROUPS

from ...case import Level, case
from ...fixtures import ROWS
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..exchange_fixtures import POLL_S, check_arrays_close
from ..exchange_fixtures import ROWS as OURS
from ..task_fixtures import OWNER, run_owner_action
from .cohort_fixtures import (
    DECISION_S,
    MEMBERS,
    RESULT,
    SCALING,
    CohortMember,
    ScriptedCohort,
    accept_secagg_task,
    announce_members,
    await_ready_offer,
    compute_statistics,
    connect_member,
    connect_secagg,
    fetch_aggregate,
    make_fresh_cohort,
    plan_cohort,
    start_new_task,
    wait_for_aggregate,
)

ZEROS: Final = bytes(32)
"""A low-order X25519 public key, which yields no usable shared secret."""


# Masked inputs.


def _add_position_case(where: str, lower: int) -> None:
    """Register a conformance case that checks that pairwise masks cancel when `lower` participants
    have smaller peer ids than the tested peer.
    """

    def run(t: Trial) -> None:
        fixture, found = accept_secagg_task(t), list[CohortMember]()
        while len(found) < MEMBERS - 1:
            me = t.kit.new_member()
            if (me.peer < t.kit.target.peer) == (len(found) < lower):
                found.append(connect_member(t, me))
        cohort = plan_cohort(t, fixture, found).start_statistics()
        cohort.check_input(compute_statistics(ROWS))
        cohort.abort()

    case(
        "5.9.8",
        f"masks cancel and the input is correct when the target has the {where} peer id",
        profile=OWNER,
    )(run)


_add_position_case("lowest", 0)
_add_position_case("third", 2)
_add_position_case("highest", 3)


@case("5.9.8", "a shared secret keeps its leading zero byte", profile=OWNER)
def secret_with_leading_zero(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t)).open()
    theirs = cohort.expect_entry().key
    # A program that holds the secret as an integer loses either end, depending on its byte order.
    for member, position in zip(cohort.members[1:], (0, -1), strict=True):
        peer = member.me.peer
        while (masking.derive_shared_secret(cohort.secrets[peer], theirs) or ZEROS)[position]:
            cohort.secrets[peer] = X25519PrivateKey.from_private_bytes(t.kit.xid() + t.kit.xid())
    cohort.start_statistics()
    cohort.check_input(compute_statistics(ROWS))
    cohort.abort()


@case("5.9.8", "the input is withheld if a member has a low-order key", profile=OWNER)
def low_order_key(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t), MEMBERS).open()
    cohort.send_entries(cohort.members[-1:], key=ZEROS)
    cohort.send_entries(cohort.members[:-1])
    cohort.expect_no_contribution()


# Collection.


@case(
    "5.9.10",
    "every COLLECT, including repeated and late ones, gets the same masked input",
    profile=OWNER,
)
def consistent_masked_input(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t)).start()
    found = {cohort.collect(participant) for participant in (*cohort.members, cohort.members[0])}
    cohort.abort()
    if len({*found, cohort.collect(cohort.members[1])}) > 1:
        raise Failed("the target sent two different masked inputs for one aggregation")


def collect_early(t: Trial) -> tuple[ScriptedCohort, bytes]:
    """Request the tested peer's masked input before all members have joined a secure aggregation
    session.

    Return the session and the request id.
    """
    cohort = make_fresh_cohort(t, accept_secagg_task(t)).open()
    return cohort, cohort.send_collect(cohort.members[0])


@case("5.9.10", "two early COLLECTs are both answered, the second with SHARE", profile=OWNER)
def deferred_collect(t: Trial) -> None:
    cohort, first = collect_early(t)
    second = cohort.send_collect(cohort.members[0])
    cohort.members[0].wire.expect_alive()  # Wait until both requests have been processed.
    cohort.start().receive_masked_input(cohort.members[0], second)
    cohort.expect_reply(cohort.members[0], first)
    cohort.abort()


@case("5.9.10", "an early COLLECT is refused when its cohort is superseded", profile=OWNER)
def superseded_collect(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t)).open()
    # This member sends no ENTRY, so the target cannot refuse it for another permit.
    silent = cohort.members[1]
    xid = cohort.send_collect(silent)
    silent.wire.expect_alive()
    later = cohort.next().open()
    cohort.expect_refusal(silent, xid)
    later.start().abort()


@case("5.9.10", "COLLECT for a step after the last is refused", profile=OWNER)
def collect_after_last_step(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t)).start_statistics()
    xid = cohort.send_collect(cohort.members[0], step=2)
    cohort.send_inputs()
    cohort.expect_refusal(cohort.members[0], xid)


@case("5.9.10", "COLLECT from outside the cohort is refused", profile=OWNER)
def collect_from_outsider(t: Trial) -> None:
    cohort, other = make_fresh_cohort(t, accept_secagg_task(t)).start(), connect_member(t)
    cohort.expect_refusal(other, cohort.send_collect(other))
    cohort.abort()


@case("5.9.10", "COLLECT for an unknown cohort or task is refused", profile=OWNER)
def collect_unknown_cohort(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t), 2)
    for changes in ({"roster": ZEROS}, {"task": ZEROS}):
        cohort.expect_refusal(cohort.members[0], cohort.send_collect(cohort.members[0], **changes))


@case("5.9.13", "COLLECT of a block returns the sum of its masked inputs", profile=OWNER)
def block_sum_served(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t), MEMBERS - 1, GROUPS).start_statistics()
    xid = cohort.send_collect(cohort.members[0], block=1)
    cohort.send_inputs()
    block_sum = cohort.receive_masked_input(cohort.members[0], xid)
    own_input = cohort.collect(cohort.members[0])
    peers = cohort.roster.members
    neighbour = peers[peers.index(t.kit.target.peer) ^ 1]
    partner = next(member for member in cohort.members if member.me.peer == neighbour)
    if block_sum != masking.sum_masked_inputs([own_input, cohort.mask_input(partner)]):
        raise Failed("the target sent a wrong block sum")


@case("5.9.13", "the target collects large inputs in blocks", profile=OWNER, level=Level.SHOULD)
def block_collection(t: Trial) -> None:
    names = [f"c{k}" for k in range(160)]
    columns = tuple(Column(name, False, None, -1.0, 1.0) for name in names)
    rows = [(k / 8,) * (len(names) + 1) for k in range(4)]
    fixture = accept_secagg_task(t, rows, columns=columns)
    cohort = make_fresh_cohort(t, fixture, MEMBERS - 1, GROUPS).start().sum_rows()
    cohort.set_inputs(compute_statistics(rows))
    asked: dict[int, tuple[CohortMember, Collect]] = {}
    deadline = t.clock() + t.timeout_s
    while len(asked) < 2 and t.clock() < deadline:
        for participant in cohort.members:
            participant.wire.pause(POLL_S)
            asked |= {
                message.block or 0: (participant, message)
                for message in participant.wire.inbox
                if isinstance(message, Collect)
            }
    if sorted(asked) != [0, 1]:
        raise Failed(
            f"the target asks for blocks of {' and '.join(str(2**power) for power in sorted(asked))}"
        )
    for power, (participant, message) in asked.items():
        place = cohort.roster.members.index(participant.me.peer) >> power
        block = [
            other
            for other in cohort.members
            if cohort.roster.members.index(other.me.peer) >> power == place
        ]
        cohort.send_input(
            participant, message.xid, masking.sum_masked_inputs(map(cohort.mask_input, block))
        )
    xid = cohort.send_collect(cohort.members[0], block=2)
    block_sum = cohort.receive_masked_input(cohort.members[0], xid)
    if masking.unmask_aggregate([block_sum]) is None:
        raise Failed("the masks of the full block do not cancel")


@case(
    "5.9.9",
    "a session that a crash has aborted is not joined again",
    profile=OWNER,
    is_last=True,
)
def crash_aborts_session(t: Trial) -> None:
    cohort = start_new_task(t)
    run_owner_action(t, "restart")
    for participant in cohort.members:
        participant.wire = connect_secagg(t, participant.me)
    await_ready_offer(t, cohort.fixture, cohort.members[0].wire)
    cohort.send_entries()
    cohort.expect_refusal(cohort.members[0], cohort.send_collect(cohort.members[0]))


# Aggregates.


@case(
    "5.9.11",
    "the aggregate is served as a per-peer mean under the cohort's number and starter",
    profile=OWNER,
)
def aggregate_served(t: Trial) -> None:
    cohort = make_fresh_cohort(t, accept_secagg_task(t)).start_statistics()
    cohort.send_inputs()
    found = wait_for_aggregate(t, cohort.fixture, cohort.roster)
    check_arrays_close(found, cohort.compute_result(), "the result")
    for participant in cohort.members:
        participant.wire.link.close()
    t.handshake().pause(DECISION_S)
    found = wait_for_aggregate(t, cohort.fixture, cohort.roster)
    check_arrays_close(found, cohort.compute_result(), "the result without the members")


@case(
    "5.9.11",
    "an aggregate whose masks do not cancel is discarded, and the previous one is kept",
    profile=OWNER,
)
def nonzero_check_words(t: Trial) -> None:
    before = make_fresh_cohort(t, accept_secagg_task(t)).start_statistics()
    before.send_inputs()
    wait_for_aggregate(t, before.fixture, before.roster)
    cohort = before.next().start_statistics()
    cohort.send_inputs(lambda masked_input: masked_input[:-1] + bytes([masked_input[-1] ^ 1]))
    cohort.next().start().abort()  # This ensures that the target has finished the previous session.
    wait_for_aggregate(t, cohort.fixture, before.roster)


@case("5.9.11", "an inconsistent aggregate is discarded", profile=OWNER)
def inconsistent_aggregate(t: Trial) -> None:
    rows = [(a, b, "oak") for a, b, _ in ROWS]
    fixture = accept_secagg_task(t, rows, model="lda", target=Target("y", ("oak", "ash")))
    cohort = make_fresh_cohort(t, fixture).start_statistics()
    cohort.set_inputs(
        {
            "rows": np.array(3.0),
            "counts": np.array([1.0, 1.0]),
            "sums": np.zeros((2, 2)),
            "second": np.zeros(3),
        }
    )
    cohort.send_inputs()
    cohort.next().start().abort()
    if fetch_aggregate(t, cohort.fixture) is not None:
        raise Failed("the target serves an aggregate whose row count exceeds its class counts")


@case("5.9.12", "a gossip exchange is refused in a secure aggregation task", profile=OWNER)
def gossip_refused(t: Trial) -> None:
    fixture = accept_secagg_task(t)
    announce_members(t, fixture)
    fixture.make_exchange(
        fixture.part_spec(arrays=RESULT),
        compute_statistics(OURS) | {"starter": np.array(1.0), "moments": SCALING},
    ).expect_refusal("policy")


@case("5.7.2", "local statistics are not served before the first aggregate", profile=OWNER)
def local_statistics_withheld(t: Trial) -> None:
    cohort = start_new_task(t).abort()
    if fetch_aggregate(t, cohort.fixture) is not None:
        raise Failed("the target serves its local statistics as a result")
