"""Tests of members whose verification words the owner has not yet confirmed."""

from __future__ import annotations

from peer.core import events as ev
from peer.core.persisted_records import KeepGuest
from tests.peer.core.test_egress import count_sent_bytes
from tests.peer.core.test_node import Group


def test_inviter_shares_state_only_after_confirmation() -> None:
    group = Group(3, boot=0)
    host, friend, guest = group.hosts
    host.disk.commit((KeepGuest(guest.peer, "newcomer", host.now()),))
    for each in group.hosts:
        group.start(each)
    group.run(40.0)
    pairs = set(count_sent_bytes(group))
    assert (friend.number, guest.number) in pairs
    assert (host.number, guest.number) not in pairs
    told = group.tell(host, ev.ConfirmMember(guest.peer, is_same=True))
    # The guest has joined the task through its friend, and repeats that only on a new connection.
    assert [event["kind"] for event in told] == ["guest.welcome", "peer.disconnected"]
    assert host.disk.guests == {}
    group.run(60.0, until=lambda: (host.number, guest.number) in count_sent_bytes(group))
    assert (host.number, guest.number) in count_sent_bytes(group)


def test_rejected_member_is_revoked_everywhere() -> None:
    group = Group(3, boot=0)
    host, friend, guest = group.hosts
    host.disk.commit((KeepGuest(guest.peer, "newcomer", host.now()),))
    for each in group.hosts:
        group.start(each)
    group.run(10.0)
    group.tell(host, ev.ConfirmMember(guest.peer, is_same=False))
    group.run(5.0)
    assert host.disk.guests == {}
    assert friend.node is not None
    assert {peer["id"]: peer["state"] for peer in friend.node.peers(friend.now())}[
        guest.peer.hex()
    ] == "revoked"
    assert [
        event["kind"] for event in group.tell(host, ev.ConfirmMember(guest.peer, is_same=True))
    ] == ["command.refused"]


def test_inviter_sends_tasks_only_after_confirmation() -> None:
    group = Group(2, boot=0)
    host, guest = group.hosts
    host.disk.commit((KeepGuest(guest.peer, "newcomer", host.now()),))
    group.start(host)
    guest.boot()
    guest.feed(ev.Candidate(host.address))
    group.run(10.0)
    assert host.node is not None
    assert host.node.status(host.now())["live_peers"] == 1
    assert guest.disk.tasks == {}
    group.tell(host, ev.ConfirmMember(guest.peer, is_same=True))
    group.run(5.0)
    assert set(guest.disk.tasks) == {group.task}
