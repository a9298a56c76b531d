"""Cases for the MQTT relay transport (SPEC 3.10). Other modules cover the messages carried in its
streams.
"""

from __future__ import annotations

from functools import partial
from queue import Empty
from typing import Final

from protocol.membership.peer_records import open_record
from protocol.messages import Hello, Ping, Pong
from protocol.relay.stream import MAX_GAP_TIMEOUT_S, WINDOW, Envelope, EnvelopeType
from protocol.relay.topics import NONCE_BYTES, TopicNamespace
from protocol.wire import WireError

from ..broker import BrokerConnector, RelayedTlsStream
from ..case import Role, case
from ..peer_test_harness import Trial, Wire
from ..transports import make_tls_context
from ..verdicts import Failed, Hung, Unimplemented

RELAY: Final = "relay"

UNKNOWN_KIND: Final = 9

PINGS: Final = 3 * WINDOW
"""Number of PINGs sent to overflow the window. Each reply occupies one segment."""

PING_INTERVAL_S: Final = 0.05
"""Interval between PINGs, long enough to keep their replies in separate segments."""

QUIET_S: Final = 1.0
"""Time to wait before concluding that the target ignored a message."""


relay_case = partial(case, profile=RELAY, role=Role.RELAYED)


def require_broker(t: Trial) -> BrokerConnector:
    if not isinstance(t.connector, BrokerConnector):
        raise Unimplemented("the target is not reached through a broker")
    return t.connector


@relay_case("3.10.4", "the target publishes its record in today's topic namespace")
def presence_record(t: Trial) -> None:
    broker = require_broker(t)
    with broker.open_mailbox() as box:
        try:
            peer, _ = open_record(box.records.get(timeout=t.timeout_s))
        except Empty:
            raise Failed("the target's presence topic has no readable message") from None
        except WireError as error:
            raise Failed(f"the target's presence message is not a record: {error}") from None
    if peer != broker.target:
        raise Failed("the record there is another peer's")


@relay_case("3.10.4", "the target accepts streams in yesterday's and tomorrow's namespaces")
def clock_skew(t: Trial) -> None:
    broker = require_broker(t)
    for days, when in ((-1, "yesterday"), (1, "tomorrow")):
        with broker.open_mailbox(broker.namespace(days)) as box:
            if box.open_stream(t.timeout_s) is None:
                raise Hung(f"the target does not listen in the topic namespace of {when}")


@relay_case("3.10.3", "messages with a wrong key, tag or topic are ignored")
def unauthenticated_messages(t: Trial) -> None:
    with require_broker(t).open_mailbox() as box:
        name, topic = t.kit.xid(), box.room.inbox(box.other)
        plain = Envelope(EnvelopeType.OPEN, name, 0, box.own).encode()
        valid = box.room.seal(topic, plain, t.kit.xid()[:NONCE_BYTES])
        wrong_topic = box.room.seal(box.room.inbox(box.own), plain, bytes(NONCE_BYTES))
        wrong_key = TopicNamespace(bytes(32)).seal(topic, plain, bytes(NONCE_BYTES))
        for message in (
            b"",
            valid[:-1],
            bytes([valid[0] ^ 1]) + valid[1:],
            wrong_topic,
            wrong_key,
            bytes(NONCE_BYTES) + plain + bytes(16),
        ):
            box.post(message)
        if box.receive_matching(QUIET_S, lambda envelope: envelope.stream == name) is not None:
            raise Failed("the target answers a message that it must ignore")
        box.post(valid)
        if box.receive_matching(t.timeout_s, lambda envelope: envelope.stream == name) is None:
            raise Hung("the target does not answer the right one either")


@relay_case("3.10.6", "an unknown message kind within a stream is ignored")
def unknown_kind(t: Trial) -> None:
    with require_broker(t).open_mailbox() as box:
        stream = RelayedTlsStream(box, make_tls_context(t.borrow_member()))
        for number in (0, 1, 2**64 - 1):
            box.send_envelope(UNKNOWN_KIND, stream.name, number, b"of a later version")
        stream.handshake()
        Wire(stream, t.clock, t.timeout_s).expect(Hello)


@relay_case("3.10.7", "duplicated segments in reverse order")
def reordered_segments(t: Trial) -> None:
    with require_broker(t).open_mailbox() as box:
        stream = RelayedTlsStream(box, make_tls_context(t.borrow_member()))
        hello = stream.hello()
        size = 1 + len(hello) // (WINDOW // 2)  # The segments must fit into the target's window.
        segments = [hello[k : k + size] for k in range(0, len(hello), size)]
        for number, piece in reversed(list(enumerate(segments))):
            for _ in range(2):
                box.send_envelope(EnvelopeType.PIECE, stream.name, number, piece)
        stream.skip_segments(len(segments))
        stream.handshake()
        Wire(stream, t.clock, t.timeout_s).expect(Hello)


@relay_case("3.10.7", "a reused stream id is not accepted")
def reused_stream_id(t: Trial) -> None:
    with require_broker(t).open_mailbox() as box:
        name = box.open_stream(t.timeout_s)
        if name is None:
            raise Hung("the target did not accept a stream")
        box.send_envelope(EnvelopeType.GONE, name)
        box.send_envelope(EnvelopeType.OPEN, name)
        answer = box.receive_matching(QUIET_S, lambda message: message.kind == EnvelopeType.TAKEN)
        if answer is not None:
            raise Failed("the target opens it once more")


@relay_case("3.10.7", "a stream whose first segment is lost is abandoned", is_slow=True)
def lost_segment(t: Trial) -> None:
    with require_broker(t).open_mailbox() as box:
        if (name := box.open_stream(t.timeout_s)) is None:
            raise Hung("the target did not accept a stream")
        box.send_envelope(EnvelopeType.PIECE, name, 1, b"?")
        answer = box.receive_matching(
            MAX_GAP_TIMEOUT_S + t.timeout_s,
            lambda message: (message.kind, message.stream) == (EnvelopeType.GONE, name),
        )
        if answer is None:
            raise Hung("the target waits for ever")


@relay_case("3.10.8", "the target respects the window when nothing is acknowledged")
def send_window(t: Trial) -> None:
    with require_broker(t).open_mailbox() as box:
        stream = RelayedTlsStream(box, make_tls_context(t.borrow_member()), sends_acks=False)
        stream.handshake()
        wire = Wire(stream, t.clock, t.timeout_s)
        wire.expect(Hello)
        wire.send_messages(t.kit.hello())
        for _ in range(PINGS):
            wire.send_messages(Ping())
            wire.pause(PING_INTERVAL_S)
        wire.pause(QUIET_S)
        if stream.seen > WINDOW:
            raise Failed(f"{stream.seen} unacknowledged segments are in flight")


@relay_case("3.10.8", "four small segments are acknowledged")
def timely_acknowledgement(t: Trial) -> None:
    with require_broker(t).open_mailbox() as box:
        stream = RelayedTlsStream(box, make_tls_context(t.borrow_member()))
        hello = stream.hello()
        for number in range(4):
            box.send_envelope(EnvelopeType.PIECE, stream.name, number, hello[number : number + 1])
        answer = box.receive_matching(
            t.timeout_s,
            lambda message: message.kind == EnvelopeType.TAKEN and message.number == 4,
        )
        if answer is None:
            raise Hung("the target did not acknowledge four segments")


@relay_case("3.10.9", "HELLO and PING work through the relay")
def relayed_handshake(t: Trial) -> None:
    wire = t.handshake()
    wire.send_messages(Ping())
    wire.expect(Pong)
