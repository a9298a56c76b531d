"""Tests that HELLO can gain capabilities without growing, and that refused frames are reported."""

import msgpack
import pytest

from peer.core import events as ev
from peer.core.notifications import FrameRefused
from peer.core.tasks.lifecycle import TaskLifecycle
from protocol import capabilities
from protocol.capabilities import NAMED_CAPABILITIES, pack_capabilities, unpack_capabilities
from protocol.frames import message_frame
from protocol.messages import Close, CloseCode, Hello, decode_message
from tests.hostile.peers import Peer, kit


@pytest.fixture
def later(monkeypatch):
    """Fill every remaining bit with a capability."""
    names = list(capabilities.FLAGGED_CAPABILITIES)
    names += [f"later-{bit}" for bit in range(len(names), 104)]
    monkeypatch.setattr(capabilities, "FLAGGED_CAPABILITIES", tuple(names))
    return tuple(names)


def list_refusals(peer, frame_type, payload):
    data = bytes([frame_type]) + len(payload).to_bytes(3) + payload
    actions = peer.node.handle(ev.Received(1, data), peer.now)
    return [action.reason for action in actions if isinstance(action, FrameRefused)]


def test_all_capabilities_fit_into_thirty_entries(later):
    entries = pack_capabilities(NAMED_CAPABILITIES + later)
    received = decode_message(Hello.TYPE, kit().hello(capabilities=entries).encode())
    assert len(received.capabilities) == 30
    assert unpack_capabilities(received.capabilities) == NAMED_CAPABILITIES + later


def test_first_flag_is_the_least_significant_bit(later):
    assert pack_capabilities(["sums", later[0], later[5]]) == ("sums", "flags-21")


def test_capability_without_a_bit_cannot_be_advertised():
    with pytest.raises(ValueError, match="teleport"):
        pack_capabilities(["teleport"])


def test_unknown_bits_and_malformed_flags_advertise_nothing():
    assert unpack_capabilities([f"flags-{1 << 103:x}", "flags--1", "flags-"]) == (
        "flags--1",
        "flags-",
    )


def test_link_knows_the_flagged_capabilities(later):
    names = NAMED_CAPABILITIES + later
    peer = Peer()
    peer.connect(1, "ada")
    peer.receive(1, message_frame(kit().hello(capabilities=pack_capabilities(names))))
    (link,) = peer.node._links
    assert link.hello.capabilities == names


def test_refused_greeting_is_reported_with_its_field():
    peer = Peer()
    peer.connect(1, "ada")
    fields = msgpack.unpackb(kit().hello().encode())
    fields["capabilities"] = [f"feature-{number}" for number in range(33)]
    (reason,) = list_refusals(peer, Hello.TYPE, msgpack.packb(fields))
    assert "capabilities" in reason


def test_malformed_optional_message_is_reported_once():
    peer = Peer()
    peer.connect(1, "ada")
    peer.receive(1, message_frame(kit().hello()))
    (reason,) = list_refusals(peer, 0x82, msgpack.packb({}))
    assert "0x82" in reason
    assert list_refusals(peer, 0x82, msgpack.packb({})) == []


def greet(*names):
    peer = Peer()
    peer.connect(1, "ada")
    peer.receive(1, message_frame(kit().hello(capabilities=pack_capabilities(names))))
    return peer


def describe_member(peer):
    (member,) = peer.node.extensions.get(TaskLifecycle).versions.describe()
    return member


EVERYTHING = (*NAMED_CAPABILITIES, *capabilities.FLAGGED_CAPABILITIES)


def test_member_with_every_capability_lacks_nothing():
    peer = greet(*EVERYTHING)
    (link,) = peer.node._links
    assert link.hello.capabilities == EVERYTHING
    assert describe_member(peer)["lacks"] == []


@pytest.mark.parametrize("family", capabilities.FAMILIES, ids=lambda family: family.name)
def test_part_of_a_family_counts_as_none_of_it(family):
    for omitted in (*family.capabilities, *family.shared):
        peer = greet(*(name for name in EVERYTHING if name != omitted))
        (link,) = peer.node._links
        assert not any(map(link.supports, family.capabilities))
        assert link.supports("releases")
        assert family.name in describe_member(peer)["lacks"]


def test_member_without_later_cards_is_refused_and_named():
    peer = greet("inviter")
    assert [close.code for close in peer.get_sent(1, Close)] == [CloseCode.VERSION]
    assert len(describe_member(peer)["lacks"]) == len(capabilities.FAMILIES)
