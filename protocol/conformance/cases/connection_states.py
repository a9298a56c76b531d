"""Cases for the connection state machine, timeouts and closing (SPEC 3.4, 3.5, 3.7, 3.8)."""

from __future__ import annotations

from protocol.frames import message_frame
from protocol.messages import CHUNK_TYPE, Close, CloseCode, Hello, Join, Joined, Message, Ping, Pong

from ..case import Level, add_case, case
from ..fixtures import Kit
from ..peer_test_harness import Trial
from ..verdicts import Failed, Hung
from .framing import frame_header
from .sample_messages import sample_messages

GREETING_S, IDLE_S, DEAD_S = 10.0, 15.0, 45.0
"""The timeouts of SPEC 3.5, in seconds."""

SLACK_S = 5.0
"""Tolerance for targets that check their timers only periodically."""


def _add_before_hello_case(kind: type[Message]) -> None:
    def run(t: Trial) -> None:
        wire = t.await_hello(t.kit.new_member())
        wire.expect_rejection(sample_messages(t.kit)[kind], CloseCode.BAD_STATE)

    add_case("3.4.1", f"{kind.__name__} before HELLO", run)


for _kind in sample_messages(Kit(1_800_000_000, b"names")):
    if _kind not in (Hello, Close):
        _add_before_hello_case(_kind)


def _add_member_case(kind: type[Message]) -> None:
    def run(t: Trial) -> None:
        t.handshake().expect_rejection(sample_messages(t.kit)[kind], CloseCode.BAD_STATE)

    add_case("3.4.1", f"{kind.__name__} from a member", run)


for _kind in (Join, Joined):
    _add_member_case(_kind)


@case("3.4.1", "a chunk before HELLO")
def chunk_before_hello(t: Trial) -> None:
    wire = t.await_hello(t.kit.new_member())
    wire.send(frame_header(CHUNK_TYPE, 17) + bytes(17))
    wire.expect_close(CloseCode.BAD_STATE)


@case("3.5.1", "a member that never sends HELLO times out", is_slow=True)
def hello_timeout(t: Trial) -> None:
    wire = t.await_hello(t.kit.new_member())
    began = t.clock()
    wire.expect_close(CloseCode.TIMEOUT, timeout_s=GREETING_S + SLACK_S)
    if t.clock() - began < GREETING_S - 1.0:
        raise Failed(f"the target gave up after {t.clock() - began:.1f} s")


@case("3.5.2", "PING is answered promptly")
def ping_answered(t: Trial) -> None:
    wire = t.handshake()
    wire.send_messages(Ping())
    wire.expect(Pong)


@case("3.5.2", "an unsolicited PONG is ignored")
def unsolicited_pong(t: Trial) -> None:
    t.handshake().deliver(Pong(), Pong(), Pong())


@case("3.5.3", "an idle member receives PING", level=Level.SHOULD, is_slow=True)
def idle_ping(t: Trial) -> None:
    wire = t.handshake()
    wire.expect_any(Ping, "PING", IDLE_S + SLACK_S)


@case("3.5.4", "a member that is silent for 45 s times out", is_slow=True)
def idle_timeout(t: Trial) -> None:
    wire = t.handshake()
    wire.expect_close(CloseCode.TIMEOUT, timeout_s=DEAD_S + SLACK_S)


@case("3.5.4", "occasional bytes keep a connection alive", is_slow=True)
def slow_sender(t: Trial) -> None:
    wire = t.handshake()
    began, piece = t.clock(), frame_header(0x80, 8) + bytes(8)
    for count, byte in enumerate(piece[:6], 1):
        wire.send(bytes([byte]))
        # Incoming messages, such as gossiped records, must not delay the next byte.
        while (left := began + count * DEAD_S / 4 - t.clock()) > 0:
            try:
                message = wire.next(left)
            except Hung:
                break
            if message is None:
                raise Failed("the target disconnected")
            if isinstance(message, Close):
                raise Failed(f"the target closed after {t.clock() - began:.0f} s")
    wire.send(piece[6:])
    wire.expect_alive()


@case("3.7.1", "a connection with the target's own identity is closed")
def self_connection(t: Trial) -> None:
    t.dial(t.kit.target).expect_close(CloseCode.SELF_CONNECT)


@case("3.8.1", "several errors produce exactly one CLOSE")
def single_close(t: Trial) -> None:
    wire = t.handshake()
    wire.send(frame_header(0x7F, 1) + b"x" + message_frame(Ping()) * 3 + frame_header(0x00, 0))
    wire.expect_close(CloseCode.UNKNOWN_TYPE)


@case("3.8.2", "nothing is sent in reply to CLOSE or a later PING")
def no_reply_to_close(t: Trial) -> None:
    wire = t.handshake()
    wire.expect_alive()
    wire.send_messages(Close(code=0), Ping())
    while (message := wire.next()) is not None:
        if isinstance(message, Close | Pong):
            raise Failed(f"the target answered with {type(message).__name__}")


@case("3.8.3", "a frame that is both oversized and of an unknown type")
def two_frame_errors(t: Trial) -> None:
    wire = t.handshake()
    wire.send(frame_header(0x7F, 2**24 - 1))
    wire.expect_close(CloseCode.UNKNOWN_TYPE, CloseCode.FRAME_TOO_LARGE)


@case("3.8.3", "CLOSE with an unknown code")
def unknown_code(t: Trial) -> None:
    wire = t.handshake()
    wire.expect_alive()
    wire.send_messages(Close(code=200))
    while (message := wire.next()) is not None:
        if isinstance(message, Close):
            raise Failed("the target answered with CLOSE")
