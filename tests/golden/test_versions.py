"""Test version negotiation, additive capabilities and unknown frame types against a hypothetical
protocol version 2.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from protocol.backward_compat import LATER_CARDS
from protocol.connection import Closed, Connection, HelloReceived, MessageReceived
from protocol.frames import encode_frame, message_frame
from protocol.messages import Close, CloseCode, Hello, Ping, Resolve

from .peers import HELLO, Peer, build_fixture
from .replayed import decode_stream

NEWER = replace(HELLO, versions=(1, 2), capabilities=("inviter", "of-a-later-version"))
NEWER_ONLY = replace(HELLO, versions=(2,))
RESOLVE = Resolve(xid=b"x" * 16, task=b"t" * 32)


def run_handshake(listener: Hello, dialer: Hello) -> tuple[list[object], list[object]]:
    """Run a handshake with these HELLO messages and return the listener's and the dialer's
    events.
    """
    local, remote = Connection(True, listener), Connection(False, dialer)
    greeting = local.start(0.0)
    remote.start(0.0)
    at_dialer, answer = remote.receive(greeting, 0.0)
    at_listener, last = local.receive(answer, 0.0)
    more, _ = remote.receive(last, 0.0)
    return list(at_listener), [*at_dialer, *more]


@pytest.mark.parametrize(
    ("listener", "dialer"),
    [(HELLO, NEWER), (NEWER, HELLO), (NEWER, NEWER), (NEWER_ONLY, NEWER), (NEWER, NEWER_ONLY)],
)
def test_handshake_succeeds_with_common_version(listener: Hello, dialer: Hello) -> None:
    assert run_handshake(listener, dialer) == ([HelloReceived(dialer)], [HelloReceived(listener)])


@pytest.mark.parametrize(("listener", "dialer"), [(HELLO, NEWER_ONLY), (NEWER_ONLY, HELLO)])
def test_no_common_version_closes_with_version_code(listener: Hello, dialer: Hello) -> None:
    at_listener, at_dialer = run_handshake(listener, dialer)
    ends = [event for event in [*at_listener, *at_dialer] if isinstance(event, Closed)]
    assert {event.code for event in ends} == {CloseCode.VERSION}


def test_node_interoperates_with_newer_peer() -> None:
    peer = Peer(build_fixture())
    peer.connect(1, "old")
    hello = replace(NEWER, capabilities=(*NEWER.capabilities, LATER_CARDS))
    peer.receive(1, message_frame(hello))
    assert peer.is_open[1]
    sent = peer.receive(
        1,
        encode_frame(0x80, b"new")
        + message_frame(Ping())
        + encode_frame(0xFF, b"")
        + message_frame(RESOLVE),
    )
    assert [type(m).__name__ for m in decode_stream(sent)] == ["Pong", "Aborted"]


@pytest.mark.parametrize("number", [0x80, 0x9A, 0xFF])
def test_unknown_optional_frame_is_skipped(number: int) -> None:
    local = Connection(True, HELLO)
    local.start(0.0)
    events, sent = local.receive(
        message_frame(NEWER) + encode_frame(number, b"x" * 1000) + message_frame(RESOLVE), 0.0
    )
    assert events == [HelloReceived(NEWER), MessageReceived(RESOLVE)]
    assert sent == b""


@pytest.mark.parametrize("number", [0x08, 0x1A, 0x7F])
def test_unknown_mandatory_frame_closes_connection(number: int) -> None:
    local = Connection(True, HELLO)
    local.start(0.0)
    events, sent = local.receive(message_frame(NEWER) + bytes([number]) + b"\0\0\1x", 0.0)
    assert isinstance(events[-1], Closed)
    assert events[-1].code == CloseCode.UNKNOWN_TYPE
    assert decode_stream(sent) == [Close(code=int(CloseCode.UNKNOWN_TYPE))]
