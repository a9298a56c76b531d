"""The connection state machine: handshake, version negotiation, keepalive, limits and closing
(SPEC 3).

The listener sends first. In TLS 1.3 the dialer finishes its handshake before the listener has
verified its certificate, so the dialer sends nothing until it receives the listener's HELLO. It
then replies with HELLO, which opens the connection. While an invite is open, an unauthenticated
client also receives HELLO. It replies with a single JOIN and receives JOINED or CLOSE.

This module performs no I/O and takes the time as an argument. Incoming data never raises an
exception: a protocol error produces one CLOSE with the matching code, and all later data is
ignored. Behaviour does not depend on how the stream is segmented.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from enum import Enum, auto
from typing import Final

from .forwarding.messages import STREAM_MESSAGES
from .frames import (
    FIRST_OPTIONAL_TYPE,
    XID_BYTES,
    Frame,
    FrameError,
    FrameReader,
    FrameTooLarge,
    OverBudget,
    UnknownType,
    message_frame,
)
from .light_dataclasses import dataclass
from .messages import (
    CHUNK_TYPE,
    MESSAGES,
    VERSION,
    Close,
    CloseCode,
    Hello,
    Join,
    Joined,
    Message,
    Ping,
    Pong,
    decode_message,
    is_known_optional,
)
from .wire import WireError

GREETING_S: Final = 10.0
"""Timeout in seconds for every state except OPEN. A phone on poor Wi-Fi needs 2 s for HELLO;
Syncthing allows 20 s.
"""

IDLE_S: Final = 15.0
"""Seconds without an incoming message before PING is sent.

Chunks do not reset this timer: the receiver of a long transfer must keep pinging, because the
sender receives nothing else and its own PING is queued behind the chunks.
"""

DEAD_S: Final = 45.0
"""Seconds without incoming data before the connection is closed. This allows for two unanswered
pings and one more interval.
"""

MAX_EARLY_BYTES: Final = 16 * 1024
"""Maximum bytes accepted before the handshake completes. HELLO has 150 to 1,300 bytes and JOIN
about 300.
"""


class ConnectionState(Enum):
    """The stage of a connection's handshake, which determines the messages that may be sent and
    received.
    """

    SILENT = auto()
    """The dialer is waiting for the listener's HELLO and must not send."""
    WAITING = auto()
    """The listener has sent HELLO and is waiting for the member's HELLO."""
    OPEN = auto()
    """Both sides have sent HELLO."""
    DOOR = auto()
    """The listener has sent HELLO to an unauthenticated client and is waiting for JOIN."""
    ADMITTING = auto()
    """The listener has received JOIN and must reply with JOINED or CLOSE."""
    SEEKING = auto()
    """The unauthenticated dialer is waiting for the listener's HELLO and must not send."""
    JOINING = auto()
    """The unauthenticated dialer has received HELLO. It sends JOIN and waits for JOINED."""
    JOINED = auto()
    """The unauthenticated dialer has received its certificates and may only send CLOSE."""
    CLOSED = auto()


MEMBER_MESSAGES: Final = tuple(m for m in MESSAGES.values() if m not in (Hello, Join, Joined))

TRANSITIONS: Final[Mapping[tuple[ConnectionState, type[Message]], ConnectionState]] = {
    (ConnectionState.SILENT, Hello): ConnectionState.OPEN,
    (ConnectionState.WAITING, Hello): ConnectionState.OPEN,
    **{(ConnectionState.OPEN, message): ConnectionState.OPEN for message in MEMBER_MESSAGES},
    (ConnectionState.DOOR, Join): ConnectionState.ADMITTING,
    (ConnectionState.SEEKING, Hello): ConnectionState.JOINING,
    (ConnectionState.JOINING, Joined): ConnectionState.JOINED,
    **{(state, Close): ConnectionState.CLOSED for state in ConnectionState},
}
"""Next state by (state, incoming message type). Any other combination closes the connection with
BAD_STATE.
"""

MAY_SEND: Final[Mapping[ConnectionState, tuple[type[Message], ...]]] = {
    ConnectionState.OPEN: MEMBER_MESSAGES,
    ConnectionState.ADMITTING: (Joined,),
    ConnectionState.JOINING: (Join,),
}
"""Message types that `Connection.send` accepts in each state. HELLO, PING and PONG are automatic,
and `close` sends CLOSE.
"""

STREAM_TYPES: Final = frozenset(message.TYPE for message in STREAM_MESSAGES)

RECEIVE_ONLY_STATES: Final = (ConnectionState.SILENT, ConnectionState.SEEKING)
"""States in which nothing may be sent, not even CLOSE."""

HANDSHAKE_STATES: Final = (
    ConnectionState.SILENT,
    ConnectionState.WAITING,
    ConnectionState.DOOR,
    ConnectionState.ADMITTING,
    ConnectionState.SEEKING,
)
"""States in which MAX_EARLY_BYTES applies, because the remote side is unauthenticated or has not
sent HELLO.
"""


@dataclass(frozen=True, slots=True)
class HelloReceived:
    """Event: the remote peer sent a HELLO with a supported protocol version."""

    hello: Hello


@dataclass(frozen=True, slots=True)
class MessageReceived:
    """Event: the remote peer sent a message for the application to handle."""

    message: Message


@dataclass(frozen=True, slots=True)
class ChunkReceived:
    """Event: the remote peer sent the next chunk of the bulk transfer with id `xid`."""

    xid: bytes
    data: bytes


@dataclass(frozen=True, slots=True)
class Closed:
    """Event: the connection has closed. `by_us` is True after a protocol violation or timeout, and
    `reason` is for logging.
    """

    code: int
    by_us: bool
    reason: str


ConnectionEvent = HelloReceived | MessageReceived | ChunkReceived | Closed


class ProtocolViolation(Exception):
    """The remote peer violated the connection protocol. `code` is the close code to send."""

    def __init__(self, code: CloseCode, reason: str) -> None:
        super().__init__(reason)
        self.code = code


class Connection:
    """The sans-I/O state machine for one end of a connection.

    `hello` is the local HELLO, or None for a client that is joining. `is_member` is False if the
    dialer has no certificate.
    """

    def __init__(self, is_listener: bool, hello: Hello | None, *, is_member: bool = True) -> None:
        assert hello is not None or not (is_listener or is_member)
        self._hello = hello
        self._versions = hello.versions if hello is not None else (VERSION,)
        self._is_listener = is_listener
        self._reader = FrameReader()
        self._reader.budget = MAX_EARLY_BYTES
        self._last_data_at = self._last_message_at = self._last_ping_at = (
            self._state_entered_at
        ) = -math.inf
        self._skipped_types: set[int] = set()
        self._skip_reasons: list[str] = []
        initial_states = {
            (True, True): ConnectionState.WAITING,
            (True, False): ConnectionState.DOOR,
            (False, True): ConnectionState.SILENT,
            (False, False): ConnectionState.SEEKING,
        }
        self.state = initial_states[is_listener, is_member]

    def start(self, now: float) -> bytes:
        """Start the connection's timers and return the first bytes to send: HELLO on the accepting
        side, and nothing on the dialing side.
        """
        self._last_data_at = self._last_message_at = self._last_ping_at = self._state_entered_at = (
            now
        )
        return message_frame(self._hello) if self._is_listener and self._hello is not None else b""

    def receive(self, data: bytes | memoryview, now: float) -> tuple[list[ConnectionEvent], bytes]:
        """Parse bytes received from the remote peer, and return (events, reply bytes).

        The caller must send the reply before acting on the events.
        """
        if self.state is ConnectionState.CLOSED:
            return [], b""
        self._last_data_at = now
        events: list[ConnectionEvent] = []
        answers: list[bytes] = []
        try:
            for frame in self._reader.receive(data):
                event, answer = self._handle_frame(frame, now)
                if event is not None:
                    events.append(event)
                answers.append(answer)
                if isinstance(event, Closed):
                    break
        except (WireError, FrameError, ProtocolViolation) as error:
            code = _close_code_for(error)
            events.append(Closed(code, True, f"{type(error).__name__}: {error}"))
            answers.append(self.close(code))
        return events, b"".join(answers)

    def take_skip_reasons(self) -> list[str]:
        """Return why optional messages were skipped since the last call. Each message type is
        reported once per connection.
        """
        reasons = self._skip_reasons
        self._skip_reasons = []
        return reasons

    @property
    def missing_bytes(self) -> int:
        """The number of bytes that the current frame still lacks, or 0 if its header has not
        arrived.
        """
        return self._reader.missing_bytes

    def is_fragment(self, data: bytes) -> bool:
        """Return True if receiving `data` would only extend an incomplete frame."""
        return len(data) < self._reader.missing_bytes

    def send(self, message: Message) -> bytes:
        """Return the frame for a message, asserting that the current state allows it.

        A closed connection returns no bytes, because the caller may not have processed the Closed
        event yet.
        """
        if self.state is ConnectionState.CLOSED:
            return b""
        is_optional = self._allows_optional(message.TYPE)
        # One read can hold a stream's messages and then JOIN. The former are answered afterwards.
        is_optional |= self.state is ConnectionState.ADMITTING and message.TYPE in STREAM_TYPES
        assert is_optional or isinstance(message, MAY_SEND.get(self.state, ())), (
            f"{type(message).__name__} in state {self.state.name}"
        )
        return message_frame(message)

    def close(self, code: CloseCode) -> bytes:
        """Close the connection and return the CLOSE frame, or no bytes if it is already closed or
        may not send yet.
        """
        if self.state is ConnectionState.CLOSED:
            return b""
        may_send = self.state not in RECEIVE_ONLY_STATES
        self.state = ConnectionState.CLOSED
        return message_frame(Close(code=int(code))) if may_send else b""

    def tick(self, now: float) -> tuple[list[ConnectionEvent], bytes]:
        """Send PING on an idle connection, or close a connection that has timed out."""
        if now < self.next_deadline():
            return [], b""
        if self.state is ConnectionState.OPEN and now < self._last_data_at + DEAD_S:
            self._last_ping_at = now
            return [], message_frame(Ping())
        reason = (
            "silent for too long" if self.state is ConnectionState.OPEN else "handshake timed out"
        )
        return [Closed(CloseCode.TIMEOUT, True, reason)], self.close(CloseCode.TIMEOUT)

    def next_deadline(self) -> float:
        """Return the time at which `tick` is next due, or infinity if the connection is closed."""
        if self.state is ConnectionState.CLOSED:
            return math.inf
        if self.state is not ConnectionState.OPEN:
            return self._state_entered_at + GREETING_S
        return min(
            max(self._last_message_at, self._last_ping_at) + IDLE_S, self._last_data_at + DEAD_S
        )

    def _handle_frame(self, frame: Frame, now: float) -> tuple[ConnectionEvent | None, bytes]:
        if frame.type == CHUNK_TYPE:
            return self._parse_chunk(frame.payload), b""
        if frame.type >= FIRST_OPTIONAL_TYPE:
            return self._decode_optional(frame), b""
        self._last_message_at = now
        kind = MESSAGES[frame.type]
        after = TRANSITIONS.get((self.state, kind))
        if after is None:
            raise ProtocolViolation(
                CloseCode.BAD_STATE, f"{kind.__name__} in state {self.state.name}"
            )
        message = decode_message(frame.type, frame.payload)
        if isinstance(message, Hello) and not set(self._versions) & set(message.versions):
            # The dialer has received HELLO, so it may now send CLOSE.
            self.state = ConnectionState.WAITING
            raise ProtocolViolation(
                CloseCode.VERSION,
                f"the other side speaks {message.versions}, this one {self._versions}",
            )
        before = self.state
        if after is not before:
            self._enter(after, now)
        match message:
            case Hello():
                if before is ConnectionState.SILENT and self._hello is not None:
                    return HelloReceived(message), message_frame(self._hello)
                return HelloReceived(message), b""
            case Close(code):
                return Closed(code, False, describe_close(code)), b""
            case Ping():
                return None, message_frame(Pong())
            case Pong():
                return None, b""
        return MessageReceived(message), b""

    def _parse_chunk(self, payload: bytes) -> ChunkReceived:
        if self.state is not ConnectionState.OPEN:
            raise ProtocolViolation(CloseCode.BAD_STATE, f"a chunk in state {self.state.name}")
        if len(payload) <= XID_BYTES:
            raise ProtocolViolation(CloseCode.PROTOCOL, "a chunk has no data")
        return ChunkReceived(payload[:XID_BYTES], payload[XID_BYTES:])

    def _decode_optional(self, frame: Frame) -> MessageReceived | None:
        """Decode a frame of an optional message type (0x80 and above) into an event.

        Return None if it is unknown or malformed, or the state does not allow it.
        """
        if not self._allows_optional(frame.type):
            return None
        try:
            return MessageReceived(decode_message(frame.type, frame.payload))
        except WireError as error:
            if frame.type not in self._skipped_types:
                self._skipped_types.add(frame.type)
                self._skip_reasons.append(
                    f"the optional message {frame.type:#x} is malformed and was skipped: {error}"
                )
            return None

    def _allows_optional(self, frame_type: int) -> bool:
        """Return True for a known optional type on an open connection. A joining device may also
        use a stream to its inviter, within the limits of the handshake (SPEC 23.4).
        """
        if self.state is ConnectionState.DOOR:
            return frame_type in STREAM_TYPES
        return self.state is ConnectionState.OPEN and is_known_optional(frame_type)

    def _enter(self, state: ConnectionState, now: float) -> None:
        self.state, self._state_entered_at = state, now
        if state not in HANDSHAKE_STATES:
            self._reader.budget = None


def close_name(code: int) -> str:
    """Return a readable name for a close code, or "code N" if the code is unknown."""
    if code in {c.value for c in CloseCode}:
        return CloseCode(code).name.lower().replace("_", " ")
    return f"code {code}"


def _close_code_for(error: Exception) -> CloseCode:
    match error:
        case ProtocolViolation():
            return error.code
        case FrameTooLarge():
            return CloseCode.FRAME_TOO_LARGE
        case UnknownType():
            return CloseCode.UNKNOWN_TYPE
        case OverBudget():
            return CloseCode.LIMIT
    return CloseCode.PROTOCOL


def describe_close(code: int) -> str:
    """Return the reason that is recorded for a connection which the other side has closed."""
    return f"the other side closed: {close_name(code)}"
