"""Test resource limits, bans and readmission of hostile members against an in-memory node."""

from __future__ import annotations

import tracemalloc
from dataclasses import replace

import pytest

from peer.core import events as ev
from peer.core.events import Persist, Seconds
from peer.core.node import HOUSEKEEPING_S, MAX_ANSWERED, MAX_TASKS
from peer.core.overlay.connection_table import KEPT_INBOUND_LINKS, KEPT_LINKS
from peer.core.overlay.reputation import (
    BAN_THRESHOLD,
    MEMBERS_OFFENCE,
    MESSAGES_BURST,
    MESSAGES_PER_S,
    MIN_BAN_S,
    RECORDS_BURST,
    RENEWALS_BURST,
    RESULTS_BURST,
)
from peer.core.persisted_records import KeepCertificate, KeepRecord
from protocol.exchange import MAX_STRAY_BYTES
from protocol.frames import encode_frame, message_frame
from protocol.messages import (
    CHUNK_TYPE,
    Close,
    CloseCode,
    Fetch,
    Hello,
    Join,
    Message,
    Ping,
    Propose,
    Records,
    Refuse,
    Renew,
    Renewed,
    TaskCard,
)
from protocol.signed_envelopes import sign_card
from tests.fuzz.node import kit, member, record

from .peers import Peer, make_close

MEBIBYTE = 1024 * 1024
GARBAGE = bytes([0x7E]) + b"\0\0\1x"


@pytest.fixture
def peer() -> Peer:
    return Peer()


def proposal(number: int) -> Propose:
    return Propose(
        xid=number.to_bytes(16, "big"),
        task=number.to_bytes(32, "big"),
        part="weights",
        epoch=1,
        starter=member("ada").peer,
        schema=bytes(32),
        encoding="f64",
        weight=1,
        size=2**40,
        digest=bytes(32),
    )


@pytest.mark.slow
def test_proposals_for_unknown_tasks_do_not_leak_memory(peer: Peer) -> None:
    peer.accept_member(1, "ada")
    tracemalloc.start()
    try:
        for batch in range(40):
            peer.now += 1.0
            peer.receive(1, b"".join(message_frame(proposal(batch * 500 + k)) for k in range(500)))
            peer.sent_messages.clear()
            peer.xids[1].clear()
            if batch == 0:
                before = tracemalloc.get_traced_memory()[0]
        assert len(peer.get_sent(1, Close)) == 0
        assert tracemalloc.get_traced_memory()[0] - before < MEBIBYTE
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("message", [Ping(), proposal(1)])
def test_message_flood_causes_temporary_ban(peer: Peer, message: Message) -> None:
    peer.accept_member(1, "ada")
    peer.now += 1.0
    peer.receive(1, message_frame(message) * int(MESSAGES_BURST))
    assert 1 in peer.open
    peer.receive(1, message_frame(message) * int(MESSAGES_BURST))
    assert peer.get_last_sent(1) == make_close(CloseCode.LIMIT)
    assert 1 not in peer.open
    peer.accept_member(2, "ada")
    assert peer.get_last_sent(2) == make_close(CloseCode.LIMIT)
    peer.accept_member(3, "bob")
    assert 3 in peer.open
    peer.now += MIN_BAN_S
    peer.accept_member(4, "ada")
    assert 4 in peer.open


def test_member_below_rate_limit_stays_connected(peer: Peer) -> None:
    peer.accept_member(1, "ada")
    for k in range(100):
        peer.now += 0.1
        peer.receive(1, message_frame(proposal(k)) * int(0.09 * MESSAGES_PER_S))
    assert 1 in peer.open


def test_unsolicited_chunks_are_limited(peer: Peer) -> None:
    chunk = encode_frame(CHUNK_TYPE, bytes(16) + bytes(MAX_STRAY_BYTES // 4))
    peer.accept_member(1, "ada")
    peer.receive(1, chunk * 4)
    assert 1 in peer.open
    peer.receive(1, chunk)
    assert peer.get_last_sent(1) == make_close(CloseCode.LIMIT)


def test_banned_member_can_still_be_dialed(peer: Peer) -> None:
    offences = int(BAN_THRESHOLD / MEMBERS_OFFENCE)
    for k in range(offences):
        peer.accept_member(10 + k, "ada")
        peer.receive(10 + k, GARBAGE)
        assert peer.get_last_sent(10 + k) == make_close(CloseCode.UNKNOWN_TYPE)
    peer.accept_member(30, "ada")
    assert 30 not in peer.open
    assert peer.node.reputation.refused["banned"] == 1
    assert peer.node.reputation.refused["unknown type"] == offences
    peer.dial_member(31, "ada")
    assert 31 in peer.open


def test_ban_spares_other_members_at_same_address(peer: Peer) -> None:
    for k in range(3 * int(BAN_THRESHOLD)):
        peer.accept_member(10 + k, "ada")
        peer.receive(10 + k, GARBAGE)
        peer.connect(100 + k, None)
        peer.receive(100 + k, GARBAGE)
    peer.accept_member(200, "bob")
    assert 200 in peer.open


def test_invite_guesses_are_limited(peer: Peer) -> None:
    guess = message_frame(Join(token=b"g" * 16, name="g", key=b"k" * 32, proof=b"p" * 64))
    for k in range(20):
        peer.connect(k + 1, None)
        peer.receive(k + 1, guess)
    assert [
        peer.get_last_sent(k + 1) == make_close(CloseCode.INVITE_REFUSED) for k in range(20)
    ] == [k < BAN_THRESHOLD for k in range(20)]
    assert peer.node.reputation.refused["invite refused"] == BAN_THRESHOLD
    assert (
        peer.node.reputation.refused["limit"]
        == peer.node.reputation.refused["banned"]
        == 20 - BAN_THRESHOLD
    )


def test_record_updates_are_rate_limited(peer: Peer) -> None:
    peer.accept_member(1, "ada")
    for k in range(100):
        peer.receive(1, message_frame(Records(cards=(record("bob", 100 + k),))))
    peer.now += HOUSEKEEPING_S
    peer.dispatch(ev.Tick())
    assert peer.node.reputation.refused["records of one peer"] == 100 - RECORDS_BURST
    assert 1 in peer.open


def test_newest_record_beyond_the_rate_limit_is_applied_later(peer: Peer) -> None:
    peer.accept_member(1, "ada")
    cards = [record("bob", 100 + k) for k in range(30)]
    for card in (*cards, cards[-2]):
        peer.receive(1, message_frame(Records(cards=(card,))))
    for _ in range(4):
        peer.now += HOUSEKEEPING_S
        peer.dispatch(ev.Tick())
    stored = [r for r in peer.durable if isinstance(r, KeepRecord)]
    assert stored[-1] == KeepRecord(member("bob").peer, cards[-1])


def test_peer_records_are_persisted_in_one_batch(peer: Peer) -> None:
    peer.now += HOUSEKEEPING_S
    peer.dispatch(ev.Tick())
    peer.durable.clear()
    for k in range(20):
        peer.accept_member(k + 1, f"number {k}")
    assert not [r for r in peer.durable if isinstance(r, KeepRecord | KeepCertificate)]
    actions = peer.node.handle(ev.Tick(), Seconds(peer.now + HOUSEKEEPING_S))
    [persisted] = [
        a
        for a in actions
        if isinstance(a, Persist) and any(isinstance(r, KeepRecord) for r in a.records)
    ]
    assert len(persisted.records) == 40


def test_renewals_and_fetches_are_rate_limited(peer: Peer) -> None:
    peer.accept_member(1, "ada")
    for k in range(50):
        peer.receive(
            1,
            message_frame(Renew())
            + message_frame(Fetch(xid=k.to_bytes(16, "big"), task=peer.task, part="statistics")),
        )
    assert len(peer.get_sent(1, Renewed)) == RENEWALS_BURST
    reasons = [
        message.reason for message in peer.get_sent(1, Refuse) if isinstance(message, Refuse)
    ]
    assert reasons == ["nothing-yet"] * int(RESULTS_BURST) + ["busy"] * (50 - int(RESULTS_BURST))


@pytest.mark.slow
def test_task_card_count_is_bounded(peer: Peer) -> None:
    peer.accept_member(1, "ada")
    key, body = member("ada").key, kit().task
    for k in range(MAX_TASKS + 50):
        task = replace(body, name=f"task {k}", author=member("ada").peer)
        peer.receive(1, message_frame(TaskCard(card=sign_card("task", task.encode(), key))))
    assert len(peer.node.tasks()) == MAX_TASKS


@pytest.mark.slow
def test_inviter_accepts_joiner_after_299_members(peer: Peer) -> None:
    for k in range(299):
        peer.accept_member(1000 + k, f"device {k}")
    peer.connect(1, None)
    assert [type(message) for message in peer.get_sent(1, Hello, Close)] == [Hello]


def test_idle_inbound_links_neither_fill_slots_nor_evict_active_partner(peer: Peer) -> None:
    peer.accept_member(1, "honest")
    peer.node._view.neighbours[member("honest").peer].exchanges = 5
    for k in range(MAX_ANSWERED + 10):
        peer.accept_member(10 + k, f"crowd {k}")
    assert len(peer.open) == KEPT_INBOUND_LINKS
    peer.dial_member(99, "dialled")
    assert 99 in peer.open
    for k in range(KEPT_LINKS - KEPT_INBOUND_LINKS + 4):
        peer.dial_member(100 + k, f"dialled {k}")
        peer.greet(100 + k, f"dialled {k}")
    assert len(peer.open) == KEPT_LINKS
    assert 1 in peer.open
