"""Test a hostile member's influence on a peer's view and outbound connections."""

from __future__ import annotations

import hashlib

import pytest

from peer.core import events as ev
from peer.core.events import Dial, Seconds
from peer.core.node import MAX_DIALS
from peer.core.overlay.partial_view import MAX_NEIGHBOURS
from protocol.frames import message_frame
from protocol.membership.identity import key_from_seed
from protocol.membership.peer_records import PeerRecord, sign_record
from protocol.messages import CloseCode, Records

from .peers import Peer, make_close

VICTIM_ADDRESSES = ("192.0.2.1:25", "192.0.2.2:80", "192.0.2.3:443", "192.0.2.4:22")


def make_fake_record(number: int, addresses: tuple[str, ...], now: float) -> bytes:
    """Sign a record for a nonexistent peer, which anyone can do with a new key."""
    key = key_from_seed(hashlib.sha256(f"made up {number}".encode()).digest())
    return sign_record(
        PeerRecord(sequence=1, name="x", addresses=addresses, tasks=(), expires=int(now) + 86_400),
        key,
    )


@pytest.mark.slow
def test_dials_to_third_party_addresses_are_rate_limited() -> None:
    """A thousand records that name one victim cause no amplification: concurrent dials are bounded
    and each address backs off.
    """
    peer = Peer()
    peer.accept_member(1, "ada")
    for k in range(1000):
        peer.receive(
            1, message_frame(Records(cards=(make_fake_record(k, VICTIM_ADDRESSES, peer.now),)))
        )
    dials: list[float] = []
    pending: list[Dial] = []
    end = peer.now + 600
    while peer.now < end:
        peer.now += 0.5
        for dial in pending:
            actions = peer.node.handle(
                ev.DialFailed(dial.address, "nobody there"), Seconds(peer.now)
            )
            dials += [peer.now for a in actions if isinstance(a, Dial)]
        pending = [a for a in peer.node.handle(ev.Tick(), Seconds(peer.now)) if isinstance(a, Dial)]
        assert len(pending) <= MAX_DIALS
        dials += [peer.now for _ in pending]
    assert len({d.address for d in pending}) == len(pending), (
        "one address is dialled once at a time"
    )
    last_minute = [at for at in dials if at > end - 60]
    assert len(last_minute) <= 60 * 2 * MAX_DIALS


@pytest.mark.slow
def test_fake_peers_neither_evict_nor_block_real_peers() -> None:
    peer = Peer()
    peer.accept_member(1, "ada")
    peer.accept_member(2, "bob")
    for k in range(3 * MAX_NEIGHBOURS):
        peer.now += 0.02
        peer.receive(1, message_frame(Records(cards=(make_fake_record(k, (), peer.now),))))
    names = [
        found["name"] for found in peer.node.peers(Seconds(peer.now)) if found["state"] == "live"
    ]
    assert len(names) == 2
    assert len(peer.node.peers(Seconds(peer.now))) <= MAX_NEIGHBOURS
    peer.accept_member(3, "carol")
    assert 3 in peer.open
    assert len([f for f in peer.node.peers(Seconds(peer.now)) if f["state"] == "live"]) == 3


def test_duplicate_connection_is_closed() -> None:
    peer = Peer()
    peer.accept_member(1, "ada")
    peer.accept_member(2, "ada")
    assert len(peer.open) == 1
    [gone] = {1, 2} - peer.open
    assert peer.get_last_sent(gone) == make_close(CloseCode.DUPLICATE_CONNECTION)
