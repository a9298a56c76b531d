"""Stateful property test of two connection endpoints over a network that truncates, delays, splits
and injects bytes.
"""

from __future__ import annotations

import os

import pytest
from hypothesis import settings
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from hypothesis.strategies import binary, booleans, floats, integers, sampled_from

from protocol.connection import (
    Closed,
    Connection,
    ConnectionEvent,
    ConnectionState,
    HelloReceived,
    MessageReceived,
)
from protocol.frames import encode_frame, message_frame
from protocol.messages import (
    CHUNK_TYPE,
    MESSAGES,
    Close,
    CloseCode,
    Done,
    Hello,
    Join,
    Joined,
    Message,
    Ping,
    Renew,
    Resolve,
)

from .connections import HELLO, INPUT_CLOSE_CODES, MAX_BUFFERED_BYTES
from .oracle import CLOSED_BY_REMOTE, STAYS_OPEN, Role, predict_close

pytestmark = pytest.mark.slow_file

SAMPLE_MESSAGES = (Done(xid=b"d" * 16), Resolve(xid=b"r" * 16, task=b"t" * 32), Renew())
JOIN_REQUEST = Join(token=b"t" * 16, name="n", key=b"k" * 32, proof=b"p" * 64)
JOINED = Joined(root=b"r", inviter=b"i", leaf=b"l")
MAX_STREAM_BYTES = 200_000


class Endpoint:
    """One connection endpoint, with its undelivered output, received bytes and emitted events."""

    def __init__(self, role: Role, hello: Hello | None) -> None:
        self.role = role
        is_member = role in (Role.LISTENER, Role.DIALER)
        self.connection = Connection(
            role in (Role.LISTENER, Role.INVITER), hello, is_member=is_member
        )
        self.outgoing = b""
        self.received = b""
        self.events: list[ConnectionEvent] = []
        self.sent_messages: list[Message] = []
        """The messages that this endpoint sent, in order."""

    @property
    def closed(self) -> Closed | None:
        return next((e for e in self.events if isinstance(e, Closed)), None)

    def take(self, events: list[ConnectionEvent], sent: bytes) -> None:
        assert self.closed is None or not events, "no event may follow Closed"
        self.events += events
        self.outgoing += sent


class TwoEnds(RuleBasedStateMachine):
    """A Hypothesis state machine that drives a listener and a dialer. The invariants must hold
    after any sequence of rules.
    """

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        self.is_hostile = False
        self.closed_locally: set[int] = set()

    @initialize(is_member=booleans(), versions=sampled_from([(1,), (1, 2), (2,)]))
    def begin(self, is_member: bool, versions: tuple[int, ...]) -> None:
        theirs = Hello(
            versions=versions,
            agent="t",
            capabilities=("later",),
            revocations=bytes(32),
            tasks=bytes(32),
        )
        self.versions = versions
        listener = Endpoint(Role.LISTENER if is_member else Role.INVITER, HELLO)
        dialer = Endpoint(Role.DIALER, theirs) if is_member else Endpoint(Role.JOINER, None)
        self.pair = (listener, dialer)
        for end in self.pair:
            end.outgoing += end.connection.start(self.now)

    @rule(which=integers(0, 1), size=integers(1, 400))
    def deliver(self, which: int, size: int) -> None:
        """Deliver up to `size` pending bytes to the other endpoint."""
        sender, end = self.pair[which], self.pair[1 - which]
        chunk, sender.outgoing = sender.outgoing[:size], sender.outgoing[size:]
        self._receive(end, chunk)

    @rule(which=integers(0, 1), message=sampled_from(SAMPLE_MESSAGES))
    def send(self, which: int, message: Message) -> None:
        end = self.pair[which]
        if end.connection.state in (ConnectionState.OPEN, ConnectionState.CLOSED):
            sent = end.connection.send(message)
            assert bool(sent) == (end.connection.state is ConnectionState.OPEN)
            end.outgoing += sent
            end.sent_messages += [message] if sent else []

    @rule(which=integers(0, 1), data=binary(min_size=1, max_size=300))
    def send_chunk(self, which: int, data: bytes) -> None:
        end = self.pair[which]
        if end.connection.state is ConnectionState.OPEN:
            end.outgoing += encode_frame(CHUNK_TYPE, b"x" * 16 + data)

    @precondition(lambda self: self.pair[0].connection.state is ConnectionState.ADMITTING)
    @rule()
    def admit(self) -> None:
        self.pair[0].outgoing += self.pair[0].connection.send(JOINED)
        self.pair[0].outgoing += self.pair[0].connection.close(CloseCode.NORMAL)
        self.closed_locally.add(0)

    @rule(which=integers(0, 1), code=sampled_from(CloseCode))
    def hang_up(self, which: int, code: CloseCode) -> None:
        end = self.pair[which]
        if end.connection.state is ConnectionState.CLOSED:
            assert end.connection.close(code) == b""
            return
        sent = end.connection.close(code)
        assert bool(sent) == (
            which == 0 or any(isinstance(e, HelloReceived) for e in end.events)
        ), "a dialer must not send before it receives HELLO"
        end.outgoing += sent
        self.closed_locally.add(which)

    @rule(seconds=floats(0.0, 50.0))
    def wait(self, seconds: float) -> None:
        self.now += seconds
        for end in self.pair:
            before = end.connection.next_deadline()
            events, sent = end.connection.tick(self.now)
            assert self.now >= before or (events, sent) == ([], b"")
            assert all(isinstance(e, Closed) and e.code == CloseCode.TIMEOUT for e in events)
            end.take(events, sent)

    @rule(which=integers(0, 1), data=binary(min_size=1, max_size=40))
    def add_bytes(self, which: int, data: bytes) -> None:
        """Inject arbitrary bytes into an endpoint's input."""
        self.is_hostile = True
        self._receive(self.pair[which], data)

    @rule(
        which=integers(0, 1),
        kind=sampled_from([*MESSAGES, CHUNK_TYPE, 0x7E, 0x80, 0xFF]),
        size=sampled_from([0, 1, 17, 65_536, 65_537, 2**24 - 1]),
    )
    def add_header(self, which: int, kind: int, size: int) -> None:
        self.is_hostile = True
        self._receive(
            self.pair[which], bytes([kind]) + size.to_bytes(3, "big") + bytes(min(size, 70_000))
        )

    @rule(
        which=integers(0, 1),
        message=sampled_from(
            [HELLO, JOIN_REQUEST, JOINED, Ping(), *SAMPLE_MESSAGES, Close(code=0), Close(code=99)]
        ),
    )
    def add_message(self, which: int, message: Message) -> None:
        self.is_hostile = True
        self._receive(self.pair[which], message_frame(message))

    @rule(which=integers(0, 1), keep=integers(0, 100))
    def lose(self, which: int, keep: int) -> None:
        """Drop all but the first `keep` bytes in flight from one endpoint."""
        self.pair[which].outgoing = self.pair[which].outgoing[:keep]
        self.is_hostile = True  # Any later bytes arrive at the wrong offset.

    def _receive(self, end: Endpoint, data: bytes) -> None:
        if len(end.received) > MAX_STREAM_BYTES:
            return
        if end.connection.state is ConnectionState.CLOSED:
            assert end.connection.receive(data, self.now) == ([], b"")
            return
        end.received += data
        events, sent = end.connection.receive(data, self.now)
        end.take(events, sent)
        if (
            end.role is Role.JOINER
            and end.connection.state is ConnectionState.JOINING
            and any(isinstance(e, HelloReceived) for e in events)
        ):
            end.outgoing += end.connection.send(JOIN_REQUEST)

    @invariant()
    def close_codes_match_oracle(self) -> None:
        if not hasattr(self, "pair"):
            return
        for which, end in enumerate(self.pair):
            closed, is_over = end.closed, end.connection.state is ConnectionState.CLOSED
            assert is_over == (closed is not None or which in self.closed_locally)
            assert end.connection._reader.pending_bytes <= MAX_BUFFERED_BYTES
            if closed is None or closed.code == CloseCode.TIMEOUT:
                continue
            if not closed.by_us:
                assert self._verdict(end) == CLOSED_BY_REMOTE
            else:
                assert closed.code in INPUT_CLOSE_CODES
                assert self._verdict(end) == closed.code

    @invariant()
    def honest_network_delivers_in_order(self) -> None:
        if not hasattr(self, "pair") or self.is_hostile:
            return
        for which, end in enumerate(self.pair):
            received = [
                e.message
                for e in end.events
                if isinstance(e, MessageReceived) and not isinstance(e.message, Join | Joined)
            ]
            assert received == self.pair[1 - which].sent_messages[: len(received)]
            closed = end.closed
            if closed is not None and closed.by_us and closed.code != CloseCode.TIMEOUT:
                assert closed.code == CloseCode.VERSION, (
                    "honest endpoints never violate the protocol"
                )
                assert 1 not in self.versions

    def _verdict(self, end: Endpoint) -> object:
        verdict = predict_close(
            end.role, end.received, versions=self.versions if end.role is Role.DIALER else (1,)
        )
        assert verdict != STAYS_OPEN
        return verdict


TestTwoEnds = TwoEnds.TestCase
TestTwoEnds.settings = settings(
    max_examples=2000 if os.environ.get("HYPOTHESIS_PROFILE") == "long" else 100,
    stateful_step_count=40,
    deadline=None,
)
