"""Cases for the revocations, records and task cards that a member keeps across a restart (SPEC 4.5,
4.6, 6.5, 6.6, 7.2.1).
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from protocol.membership.identity import Identity
from protocol.messages import Revocation
from protocol.signed_envelopes import card_id

from ...case import Level
from ...live_network import wait_until
from ...peer_test_harness import Trial
from ...targets import find_free_port, find_second_host
from ...verdicts import Failed, Unimplemented, Verdict
from ..data_changes_and_leaving import check_not_contributing, make_statistics_exchange
from ..discovery import expect_reachable
from ..dissemination import (
    check_card_forwarded,
    check_card_ignored,
    connect_observer,
    expect_all_forwarded,
    expect_forwarded,
    expect_not_forwarded,
    revoke_by_inviter,
    revoke_by_root,
    send_revocations,
)
from ..exchange_fixtures import READY_S
from ..peer_records import receive_target_record
from ..revocation import collect_revocations, expect_admitted, expect_revoked
from ..task_fixtures import offer_task
from ..tls import require_tcp
from .fixtures import restart_case, restart_target

N_REVOCATIONS: Final = 70
"""Number of revocations in a large set. It exceeds the likely sizes of a cache or a page."""

N_NEW_TASKS: Final = 16
"""Number of task cards that prompt a peer to sign records faster than its clock advances."""


def revoke_and_restart(t: Trial, card: bytes) -> None:
    """Send a revocation, and kill the target as soon as it has forwarded it (SPEC 4.5.1)."""
    observer = connect_observer(t)
    t.handshake().send_messages(Revocation(card=card))
    expect_forwarded(observer, card)
    restart_target(t)


def check_still_revoked(t: Trial, member: Identity) -> None:
    try:
        expect_revoked(t, member)
    except Verdict as verdict:
        raise Failed(f"after the restart, a revoked peer is not refused: {verdict}") from None


@restart_case("4.5.1", "after a restart: a revocation that was just forwarded is still in force")
def newest_revocation_survives(t: Trial) -> None:
    member = t.kit.new_member()
    revoke_and_restart(t, revoke_by_root(t, member.peer))
    check_still_revoked(t, member)


@restart_case(
    "6.6.4", "after two restarts: the revocations of the root and of inviters are all in force"
)
def revocation_set_survives(t: Trial) -> None:
    expected = collect_revocations(t)
    members = [t.kit.new_member() for _ in range(N_REVOCATIONS)]
    cards = [revoke_by_root(t, member.peer) for member in members]
    revoked_inviter = t.kit.inviter(t.kit.fresh_name())
    cards.append(revoke_by_root(t, revoked_inviter.peer))
    send_revocations(t, *cards)
    inviter = t.kit.inviter(t.kit.fresh_name())
    invited = t.kit.issue_member(inviter)
    cards.append(revoke_by_inviter(inviter, invited))
    revoke_and_restart(t, cards[-1])

    # A peer may compact its storage when it starts, so only a second restart shows the result.
    latecomer = t.kit.new_member()
    cards.append(revoke_by_root(t, latecomer.peer))
    revoke_and_restart(t, cards[-1])
    for card in cards:
        expected.add(card)
    if collect_revocations(t).digest() != expected.digest():
        raise Failed("after the restarts, the target does not hold all its revocations")

    # Only a few members dial, because a peer may limit the rate of refused connections.
    for member in (members[0], t.kit.issue_member(revoked_inviter), invited, latecomer):
        check_still_revoked(t, member)
    expect_admitted(t, inviter)


@restart_case("6.6.6", "after a restart: replaced and void revocations have not come back")
def dropped_revocations_stay_dropped(t: Trial) -> None:
    subject = t.kit.new_member().peer
    rivals = [revoke_by_root(t, subject, at) for at in range(2)]
    rivals.sort(key=card_id, reverse=True)
    inviter = t.kit.inviter(t.kit.fresh_name())
    void = revoke_by_inviter(inviter, t.kit.issue_member(inviter))
    send_revocations(t, void, revoke_by_root(t, inviter.peer), *rivals)
    before = collect_revocations(t).digest()
    restart_target(t)
    if collect_revocations(t).digest() != before:
        raise Failed("the restart has changed the target's set of revocations")


@restart_case("6.6.9", "after a restart: a revoked peer's record is neither sent nor accepted")
def revoked_record_stays_forgotten(t: Trial) -> None:
    member = t.kit.new_member()
    record = t.kit.record(member)
    check_card_forwarded(t, "record", record)
    revoke_and_restart(t, revoke_by_root(t, member.peer))
    expect_not_forwarded(t.handshake(), record)
    check_card_ignored(t, "record", t.kit.record(member, sequence=2))


@restart_case("6.5.3", "after a restart: the target's record does not reuse a sequence")
def sequence_survives(t: Trial) -> None:
    for _ in range(N_NEW_TASKS):
        offer_task(t)
    before = receive_target_record(t.handshake(), t)
    restart_target(t)
    after = receive_target_record(t.handshake(), t)
    if after != before and after.sequence <= before.sequence:
        raise Failed(f"a record with sequence {after.sequence} follows one with {before.sequence}")


@restart_case("4.6.1", "after a restart: a task card is still forwarded", level=Level.SHOULD)
def task_card_survives(t: Trial) -> None:
    cards = [t.kit.make_task()[1] for _ in range(3)]
    for card in cards:
        check_card_forwarded(t, "task", card)
    # Unlike a revocation, a task card may be forwarded before it is stored.
    t.handshake().pause(1.0)
    restart_target(t)
    expect_all_forwarded(t.handshake(), cards)


@restart_case("7.2.1", "after a restart: a task that the owner has not accepted is still refused")
def offered_task_stays_unaccepted(t: Trial) -> None:
    fixture = offer_task(t)
    restart_target(t)
    check_not_contributing(fixture, make_statistics_exchange(fixture))


@restart_case(
    "6.5.6",
    "after a restart at another port: a newer record gives the new address",
    level=Level.SHOULD,
)
def record_follows_a_move(t: Trial) -> None:
    check_record_after_move(t, require_tcp(t).host)


@restart_case(
    "6.5.6",
    "after a restart at another host: a newer record gives the new address",
    level=Level.SHOULD,
)
def record_follows_a_new_host(t: Trial) -> None:
    check_record_after_move(t, find_second_host())


def check_record_after_move(t: Trial, host: str) -> None:
    if t.kit.move is None:
        raise Unimplemented("only `conformance check` can restart the target at another address")
    before = receive_target_record(t.handshake(), t)
    home = require_tcp(t)
    port = find_free_port()
    moved = replace(t, connector=replace(home, host=host, port=port))

    def check_record() -> None:
        t.end()
        after = receive_target_record(moved.handshake(), t)
        if before.addresses:  # A peer that only dials lists none.
            expect_reachable(moved, after.addresses, "the target's record")
            if after.sequence <= before.sequence:
                raise Failed(f"the sequence {after.sequence} does not exceed {before.sequence}")

    try:
        t.kit.move(host, port)
        wait_until(check_record, "a record of the new address", READY_S)
    finally:
        t.kit.move(home.host, home.port)
