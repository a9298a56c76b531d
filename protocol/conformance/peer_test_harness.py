"""The API with which a conformance case connects to the tested peer, sends messages and checks the
replies.

`Wire` decodes frames with the reference decoder and skips unsolicited messages such as records and
pings, so that each case tests only its own clause. Anything unexpected raises a `Verdict` that
describes what was received.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from types import UnionType
from typing import Any, Final, Protocol

from protocol.backward_compat import LATER_CARDS
from protocol.capabilities import add_families
from protocol.cards.task_notices import Notices
from protocol.device_counts import DeviceHashes
from protocol.forwarding.messages import Neighbours
from protocol.frames import FrameError, FrameReader, encode_frame, message_frame
from protocol.membership.identity import Identity
from protocol.messages import (
    CHUNK_TYPE,
    EXTENSION_MESSAGES,
    MESSAGES,
    OPTIONAL,
    Close,
    CloseCode,
    Entry,
    Fetch,
    Hello,
    Message,
    Ping,
    Pong,
    Propose,
    Records,
    Refuse,
    Renew,
    Resolve,
    Revocation,
    TaskCard,
    Total,
    Witness,
    decode_message,
)
from protocol.record_offers import RecordOffer
from protocol.release_rule.statements import Statements
from protocol.secagg.group_run_messages import RunCall, RunOutcome
from protocol.stored_statistics import StatisticsIndex
from protocol.tensors import chunks
from protocol.training_runs import TRAINING_RUNS, TrainingState
from protocol.wire import WireError

from ..capabilities import pack_capabilities, unpack_capabilities
from .fixtures import Kit
from .frame_trace import FrameTrace, TracedConnection
from .specification_text import describe_close_code
from .verdicts import Failed, Hung, InvalidFrame, Unclean, Unimplemented, WrongCode

UNSOLICITED: Final = (
    DeviceHashes,
    Entry,
    Neighbours,
    Notices,
    Ping,
    RecordOffer,
    Records,
    Renew,
    Resolve,
    Revocation,
    RunCall,
    RunOutcome,
    Statements,
    StatisticsIndex,
    TaskCard,
    Total,
    TrainingState,
    Witness,
)
"""Messages that a target may send at any time."""

MAX_BYTEWISE_S: Final = 3.0
"""Time after which bytes follow each other without a pause. On a busy computer the pauses would
outlast a handshake (SPEC 3.5.1).
"""


class ByteStream(Protocol):
    """An ordered stream of bytes to the tested peer."""

    def send(self, data: bytes) -> None:
        """Send bytes. Raises OSError if the tested peer has disconnected."""

    def receive(self, timeout_s: float) -> bytes | None:
        """Return the received bytes, b"" if the tested peer has disconnected, or None on
        timeout.
        """

    def close(self) -> None: ...


class Connector(Protocol):
    """Interface for establishing connections with the tested peer."""

    def open(self, identity: Identity | None) -> ByteStream:
        """Connect as the given member, or unauthenticated if `identity` is None. Raises Unclean on
        failure.
        """


class Clock(Protocol):
    """A function that returns the current time in seconds."""

    def __call__(self) -> float: ...


@dataclass(frozen=True, slots=True)
class Chunk:
    """A chunk of the bulk transfer with id `xid`, received from the tested peer."""

    xid: bytes
    data: bytes


@dataclass(slots=True)
class Trial:
    """The context through which one conformance test connects to the tested peer.

    `timeout_s` limits the wait for each response, and `clock` returns monotonic seconds.
    """

    kit: Kit
    connector: Connector
    clock: Clock
    timeout_s: float
    wall: Clock
    """Clock that returns Unix time, for validating certificates and records."""
    invite_lock: AbstractContextManager[Any]
    """Lock held while a case depends on whether an invite is open."""
    wires: list[Wire] = field(default_factory=list)
    borrowed: list[Identity] = field(default_factory=list)
    trace: FrameTrace | None = None
    seed: int = 1
    """The seed of a generated history, and of the generated tables."""
    is_strict: bool = False
    """True if a violated SHOULD is a failure."""
    is_required: bool = False
    """True if a level requires the case, so that refusing its owner's actions is a failure."""

    def fresh_seed(self) -> str:
        """Return the seed of a table that no other case uses."""
        return f"{self.seed} {self.kit.fresh_name()}"

    def dial(self, identity: Identity | None) -> Wire:
        """Open a connection without exchanging any messages."""
        return self.attach(self.connector.open(identity))

    def await_hello(self, identity: Identity | None) -> Wire:
        """Open a connection and receive the tested peer's HELLO, without answering it."""
        wire = self.dial(identity)
        wire.expect(Hello)
        return wire

    def attach(self, link: ByteStream) -> Wire:
        """Return a framed connection over an open stream. It is closed when the case ends."""
        wire = Wire(link, self.clock, self.timeout_s)
        if self.trace is not None:
            wire.trace = self.trace.add_connection()
        self.wires.append(wire)
        return wire

    def borrow_member(self) -> Identity:
        """Take a simulated member's identity from the shared pool. It is returned when this
        conformance case ends.
        """
        self.borrowed.append(self.kit.borrow_member())
        return self.borrowed[-1]

    def handshake(
        self, identity: Identity | None = None, needs: Collection[str] = (), **hello: Any
    ) -> Wire:
        """Connect to the tested peer as `identity` (by default, any simulated member), complete the
        handshake and return the connection.

        `needs` lists the optional protocol features that the test requires, each of which stands
        for its family. Raises Unimplemented if the tested peer lacks one.
        """
        needs = add_families(needs)
        wire = self.dial(identity or self.borrow_member())
        if missing := set(needs) - set(unpack_capabilities(wire.expect(Hello).capabilities)):
            raise Unimplemented(f"the target does not advertise {' and '.join(sorted(missing))}")
        # Any simulated member may have to exchange weights, which needs training runs.
        capabilities = pack_capabilities((LATER_CARDS, *sorted({TRAINING_RUNS, *needs})))
        wire.send_messages(self.kit.hello(**{"capabilities": capabilities, **hello}))
        return wire

    @property
    def has_ended_cleanly(self) -> bool:
        """True if the tested peer closed at least one connection with the expected code."""
        return any(wire.is_closed for wire in self.wires)

    def end(self) -> None:
        """Close all connections and return the borrowed members. The trial remains usable."""
        while self.wires:
            self.wires.pop().link.close()
        while self.borrowed:
            self.kit.release_member(self.borrowed.pop(0))


@dataclass(slots=True)
class Wire:
    """A framed connection to the tested peer. `inbox` holds messages that were received but not yet
    consumed.
    """

    link: ByteStream
    clock: Clock
    timeout_s: float
    inbox: list[Message | Chunk] = field(default_factory=list)
    is_over: bool = False
    is_closed: bool = False
    """True if the target closed the connection with the expected code."""
    reader: FrameReader = field(default_factory=FrameReader)
    trace: TracedConnection | None = None
    payload_bytes: int = 0
    """The size of all payloads that the kit has sent."""

    def describe_close(self, code: int) -> str:
        """Say why the tested peer has closed the connection."""
        text = f"the target closed with {describe_close_code(code)}"
        if code == CloseCode.LIMIT and self.payload_bytes:
            text += f" after {self.payload_bytes:,} bytes in chunks; those of an agreed transfer do not count towards the limit of SPEC 5.6.6"
        return text

    def send(self, data: bytes) -> None:
        """Send raw bytes to the tested peer. A lost connection is not raised here, but reported by
        the next attempt to receive.
        """
        if self.trace is not None:
            self.trace.record("kit", data)
        try:
            self.link.send(data)
        except OSError:
            self.is_over = True

    def send_messages(self, *messages: Message) -> None:
        self.send(b"".join(message_frame(m) for m in messages))

    def send_payload(self, xid: bytes, payload: bytes) -> None:
        """Send a payload in chunks for the transfer `xid`."""
        self.payload_bytes += len(payload)
        for piece in chunks(xid, payload):
            self.send(encode_frame(CHUNK_TYPE, piece))

    def send_bytewise(self, data: bytes, pause_s: float = 0.01) -> None:
        """Send data one byte at a time, pausing so that each byte is delivered separately."""
        deadline = self.clock() + MAX_BYTEWISE_S
        for byte in data:
            self.send(bytes([byte]))
            if self.clock() < deadline:
                self.pause(pause_s)

    def pause(self, seconds: float) -> None:
        """Wait for the given time, queueing any messages that arrive."""
        deadline = self.clock() + seconds
        while (left := deadline - self.clock()) > 0:
            if data := self.link.receive(left):
                self._decode(data)
            elif data == b"":
                return

    def next(
        self, timeout_s: float | None = None, what: str = "any message"
    ) -> Message | Chunk | None:
        """Return the next message, or None on disconnect. Raises Hung on timeout and Failed for an
        invalid frame.
        """
        deadline = self.clock() + (self.timeout_s if timeout_s is None else timeout_s)
        while not self.inbox:
            left = deadline - self.clock()
            data = self.link.receive(max(left, 0.0)) if left > 0 else None
            if data is None:
                raise Hung(f"timed out waiting for {what}")
            if data == b"":
                self.is_over = True
                return None
            self._decode(data)
        return self.inbox.pop(0)

    def _decode(self, data: bytes) -> None:
        if self.trace is not None:
            self.trace.record("target", data)
        try:
            for frame in self.reader.receive(data):
                if frame.type == CHUNK_TYPE:
                    self.inbox.append(Chunk(frame.payload[:16], frame.payload[16:]))
                elif (
                    frame.type in MESSAGES
                    or frame.type in OPTIONAL
                    or frame.type in EXTENSION_MESSAGES
                ):
                    self.inbox.append(decode_message(frame.type, frame.payload))
        except (FrameError, WireError) as error:
            raise InvalidFrame(f"the target sent an invalid frame: {error}") from None

    def expect_matching(
        self, wanted: Callable[[Message | Chunk], bool], what: str, timeout_s: float | None = None
    ) -> Any:
        """Return the next message that satisfies `wanted`, answering PING and FETCH and skipping
        unsolicited messages.
        """
        deadline = self.clock() + (self.timeout_s if timeout_s is None else timeout_s)
        while True:
            message = self.next(max(deadline - self.clock(), 0.0), what)
            match message:
                case None:
                    raise Unclean(f"the target disconnected instead of {what}")
                case _ if wanted(message):
                    return message
                case Close(code):
                    raise WrongCode(f"instead of {what}, {self.describe_close(code)}")
                case Ping():
                    self.send_messages(Pong())
                case Fetch(xid):
                    self.send_messages(Refuse(xid=xid, reason="nothing-yet", retry_ms=2000))
                case _ if isinstance(message, UNSOLICITED):
                    pass
                case _:
                    raise Failed(f"the target sent {type(message).__name__} instead of {what}")

    def expect_any(self, kinds: type | UnionType, what: str, timeout_s: float | None = None) -> Any:
        """Return the next message of one of the given types."""
        return self.expect_matching(lambda message: isinstance(message, kinds), what, timeout_s)

    def expect[M: Message](self, kind: type[M], timeout_s: float | None = None, **fields: Any) -> M:
        """Expect a message with the given type and field values, and return it."""
        found: M = self.expect_any(kind, kind.__name__, timeout_s)
        for name, value in fields.items():
            if getattr(found, name) != value:
                raise Failed(f"{kind.__name__}.{name} is {getattr(found, name)!r}, not {value!r}")
        return found

    def receive_payload(self, xid: bytes, size: int) -> bytes:
        """Receive and reassemble a chunked payload of `size` bytes for the exchange `xid`."""
        buffer = b""
        while len(buffer) < size:
            chunk: Chunk = self.expect_any(Chunk, f"a chunk after {len(buffer)} of {size} bytes")
            if chunk.xid != xid:
                raise Failed("a chunk of another xid came in between")
            if not chunk.data:
                raise Failed("an empty chunk")
            buffer += chunk.data
        if len(buffer) > size:
            raise Failed(f"{len(buffer)} bytes came, {size} were announced")
        return buffer

    def expect_close(self, *codes: CloseCode, timeout_s: float | None = None) -> None:
        """Check that the tested peer sends CLOSE with one of `codes` and then disconnects without
        sending more.
        """
        wanted = " or ".join(c.name for c in codes)
        deadline = self.clock() + (self.timeout_s if timeout_s is None else timeout_s)
        while True:
            message = self.next(max(deadline - self.clock(), 0.0), f"CLOSE {wanted}")
            if isinstance(message, Close):
                break
            if message is None:
                raise Unclean("the target disconnected without CLOSE")
            if not isinstance(message, (*UNSOLICITED, Fetch)):
                raise Failed(f"the target sent {type(message).__name__} instead of CLOSE")
        if message.code not in [int(c) for c in codes]:
            raise WrongCode(f"{self.describe_close(message.code)}; expected {wanted}")
        after = self.next(
            max(deadline - self.clock(), self.timeout_s), "the end of the connection after CLOSE"
        )
        if after is not None:
            raise Failed(f"the target sent {type(after).__name__} after CLOSE")
        self.is_closed = True

    def expect_rejection(self, data: Message | bytes, code: CloseCode) -> None:
        """Send a message or raw bytes, and check that the tested peer closes with `code`."""
        self.send(data if isinstance(data, bytes) else message_frame(data))
        self.expect_close(code)

    def expect_disconnect(self, timeout_s: float | None = None) -> None:
        """Check that the tested peer disconnects without sending anything."""
        message = self.next(timeout_s, "the end of the connection")
        if message is not None:
            raise Failed(f"the target sent {type(message).__name__}")

    def expect_alive(self) -> None:
        """Check that the connection is alive by sending PING and expecting PONG.

        The tested peer may propose an exchange first, but only one per connection (SPEC 5.1.1).
        That PROPOSE stays in the inbox, so a case judges it as if it had followed the PONG.
        """
        self.send_messages(Ping())
        answer = self.expect_any(Pong | Propose, "Pong")
        if isinstance(answer, Propose):
            self.expect(Pong)
            self.inbox.insert(0, answer)

    def deliver(self, *messages: Message) -> None:
        """Send messages, and check that the tested peer has read them and stays connected."""
        self.send_messages(*messages)
        self.expect_alive()

    def check_malformed_are_skipped(self, *kinds: type[Message]) -> None:
        """Send malformed messages of each optional type, and check that the connection survives."""
        for kind in kinds:
            frames = [encode_frame(kind.TYPE, payload) for payload in (b"", b"\xc1", b"\x80")]
            self.send(b"".join(frames))
        self.expect_alive()

    def expect_silence(self, seconds: float, kinds: Sequence[type[Message]] = ()) -> None:
        """Check that the tested peer sends no message of the given types for `seconds`, or none at
        all if `kinds` is empty.
        """
        deadline = self.clock() + seconds
        while (left := deadline - self.clock()) > 0:
            try:
                message = self.next(left)
            except Hung:
                return
            if message is None:
                raise Unclean("the target disconnected")
            if isinstance(message, Close):
                raise WrongCode(self.describe_close(message.code))
            if not kinds or isinstance(message, tuple(kinds)):
                raise Failed(f"the target sent {type(message).__name__}")
