"""The transport through which conformance tests reach the tested peer over an MQTT broker
(SPEC 3.10).
"""

from __future__ import annotations

import secrets
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from queue import Empty, Queue
from typing import Final
from urllib.parse import urlsplit

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion

from protocol.membership.certificates import DAY_S
from protocol.membership.identity import Identity, PeerId
from protocol.relay.stream import (
    SEGMENT_BYTES,
    Envelope,
    EnvelopeType,
    SlidingWindow,
    read_envelope,
)
from protocol.relay.topics import (
    MAILBOX_BYTES,
    NONCE_BYTES,
    BadMessage,
    TopicNamespace,
    derive_member_namespace,
)

from .case import NotRun
from .peer_test_harness import ByteStream
from .transports import CONNECT_S, READ_BYTES, describe_error, make_tls_context
from .verdicts import Hung, Unclean

PORTS: Final = {"mqtt": 1883, "mqtts": 8883}

NAME_BYTES: Final = 16


@dataclass(frozen=True, slots=True)
class BrokerConnector:
    """A connector that reaches the implementation under test through the MQTT broker at `url`."""

    url: str
    network: bytes
    target: PeerId

    def namespace(self, days: int = 0) -> TopicNamespace:
        """Return the network's MQTT topic prefix and encryption key, which change daily, for the
        day `days` after today.
        """
        return derive_member_namespace(self.network, int(time.time()) // DAY_S + days)

    @contextmanager
    def open_mailbox(self, room: TopicNamespace | None = None) -> Iterator[Mailbox]:
        """Yield an MQTT client subscribed to a new inbox topic under the prefix `room` (by default,
        today's).

        Raises NotRun if the broker is unreachable.
        """
        mailbox = self._create_mailbox(room or self.namespace())
        try:
            mailbox.subscribe()
            yield mailbox
        finally:
            mailbox.close()

    def open(self, identity: Identity | None) -> ByteStream:
        """Open a stream through the MQTT broker to the peer under test, and return it after the TLS
        handshake.
        """
        box = self._create_mailbox(self.namespace())
        box.subscribe()
        stream = RelayedTlsStream(box, make_tls_context(identity))
        stream.handshake()
        return stream

    def _create_mailbox(self, room: TopicNamespace) -> Mailbox:
        url = urlsplit(self.url)
        client = mqtt.Client(CallbackAPIVersion.VERSION2)
        if url.username:
            client.username_pw_set(url.username, url.password)
        if url.scheme == "mqtts":
            context = ssl.create_default_context()
            # Python would refuse the certificates that mosquitto-tls(7) describes.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            client.tls_set_context(context)
        try:
            client.connect(url.hostname or "", url.port or PORTS.get(url.scheme, PORTS["mqtt"]))
        except (OSError, ValueError) as error:
            raise NotRun(
                f"The broker {self.url} cannot be reached: {describe_error(error)}.",
                "start the broker, then run the command again",
            ) from None
        return Mailbox(room, secrets.token_bytes(MAILBOX_BYTES), room.mailbox(self.target), client)


@dataclass(slots=True)
class Mailbox:
    """An MQTT client that receives on its own inbox topic and publishes to that of the peer under
    test.
    """

    room: TopicNamespace
    own: bytes
    other: bytes
    client: mqtt.Client
    received: Queue[Envelope] = field(default_factory=Queue)
    records: Queue[bytes] = field(default_factory=Queue)
    """Payloads received on the target's presence topic."""
    last_post: mqtt.MQTTMessageInfo | None = None

    def subscribe(self) -> None:
        subscribed: Queue[object] = Queue()
        self.client.on_subscribe = lambda client, data, mid, reasons, more: subscribed.put(None)
        self.client.on_message = lambda client, data, message: self._on_message(
            message.topic, bytes(message.payload)
        )
        self.client.subscribe([(self.room.inbox(self.own), 1), (self.room.presence(self.other), 1)])
        self.client.loop_start()
        try:
            subscribed.get(timeout=CONNECT_S)
        except Empty:
            raise NotRun(
                "The broker did not confirm the kit's subscription.",
                "let its user read and write chinwag/#",
            ) from None

    def _on_message(self, topic: str, message: bytes) -> None:
        try:
            envelope = self.room.open(topic, message)
            if topic == self.room.inbox(self.own):
                self.received.put(read_envelope(envelope))
            else:
                self.records.put(envelope)
        except BadMessage:
            pass

    def close(self) -> None:
        """Disconnect once the broker has acknowledged every message.

        If a stream's last message were lost, the target would keep the connection and propose
        exchanges on it during later cases.
        """
        if self.last_post is not None and self.last_post.rc == mqtt.MQTT_ERR_SUCCESS:
            self.last_post.wait_for_publish(CONNECT_S)
        self.client.disconnect()
        self.client.loop_stop()

    def send_envelope(self, kind: int, stream: bytes, number: int = 0, piece: bytes = b"") -> None:
        """Encrypt a well-formed relay stream message and publish it to the peer under test."""
        topic = self.room.inbox(self.other)
        self.post(
            self.room.seal(
                topic,
                Envelope(kind, stream, number, self.own, piece).encode(),
                secrets.token_bytes(NONCE_BYTES),
            )
        )

    def post(self, message: bytes) -> None:
        """Publish raw bytes to the MQTT inbox topic of the peer under test."""
        self.last_post = self.client.publish(self.room.inbox(self.other), message, qos=1)

    def receive(self, timeout_s: float) -> Envelope | None:
        """Return the next relay stream message received from the MQTT broker, or None on
        timeout.
        """
        try:
            return self.received.get(timeout=max(timeout_s, 0.0))
        except Empty:
            return None

    def receive_matching(
        self, timeout_s: float, wanted: Callable[[Envelope], bool]
    ) -> Envelope | None:
        """Return the next relay stream message that satisfies `wanted`, discarding others, or None
        on timeout.
        """
        deadline = time.monotonic() + timeout_s
        while (envelope := self.receive(deadline - time.monotonic())) is not None:
            if wanted(envelope):
                return envelope
        return None

    def open_stream(self, timeout_s: float) -> bytes | None:
        """Request a new relayed stream and return its id, or None if the peer under test does not
        accept it in time.
        """
        name = secrets.token_bytes(NAME_BYTES)
        self.send_envelope(EnvelopeType.OPEN, name)
        answer = self.receive_matching(
            timeout_s,
            lambda envelope: (envelope.kind, envelope.stream) == (EnvelopeType.TAKEN, name),
        )
        return None if answer is None else name


class RelayedTlsStream:
    """A TLS connection to the tested peer, tunnelled through MQTT. Disable `sends_acks` to test the
    peer's flow control.
    """

    def __init__(self, box: Mailbox, tls: ssl.SSLContext, *, sends_acks: bool = True) -> None:
        self.box, self.sends_acks = box, sends_acks
        self.seen = 0
        """Number of data segments received."""
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = tls.wrap_bio(self._in, self._out)
        self._pieces = SlidingWindow()
        self._is_over = False
        stream_id = box.open_stream(CONNECT_S)
        if stream_id is None:
            box.close()
            raise Unclean("the target did not accept a stream at the broker")
        self.name = stream_id

    def hello(self) -> bytes:
        """Return the TLS ClientHello without sending it, so that a test can choose how to split it
        into relay messages.
        """
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            pass
        return self._out.read()

    def skip_segments(self, count: int) -> None:
        """Advance the relayed stream's outgoing sequence number by `count`, to account for messages
        that a test published itself.
        """
        for _ in range(count):
            self._pieces.send(time.monotonic())

    def handshake(self) -> None:
        """Complete the TLS handshake. Raises Unclean if it fails or times out."""
        deadline = time.monotonic() + CONNECT_S
        while True:
            try:
                self._tls.do_handshake()
                self._flush()
                return
            except ssl.SSLWantReadError:
                self._flush()
            except ssl.SSLError as error:
                raise Unclean(f"the TLS handshake failed: {describe_error(error)}") from None
            if not self._process_next(deadline - time.monotonic()):
                raise Unclean("the TLS handshake timed out")

    def send(self, data: bytes) -> None:
        if self._is_over:
            raise ConnectionResetError
        self._tls.write(data)
        self._flush()

    def receive(self, timeout_s: float) -> bytes | None:
        deadline = time.monotonic() + timeout_s
        while True:
            try:
                return self._tls.read(READ_BYTES)
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLError:
                return b""
            if self._is_over:
                return b""
            if not self._process_next(deadline - time.monotonic()):
                return None

    def close(self) -> None:
        self.box.send_envelope(EnvelopeType.GONE, self.name)
        self.box.close()

    def _flush(self) -> None:
        while data := self._out.read(SEGMENT_BYTES):
            deadline = time.monotonic() + CONNECT_S
            while not self._pieces.can_send:
                if not self._process_next(deadline - time.monotonic()):
                    raise Hung("the target does not acknowledge segments")
            self.box.send_envelope(
                EnvelopeType.PIECE, self.name, self._pieces.send(time.monotonic()), data
            )

    def _process_next(self, timeout_s: float) -> bool:
        """Wait for the relayed stream's next message (data, acknowledgement or close) and process
        it. Return False on timeout.
        """
        envelope = self.box.receive_matching(
            timeout_s, lambda envelope: envelope.stream == self.name
        )
        if envelope is None:
            return False
        now = time.monotonic()
        if envelope.kind == EnvelopeType.TAKEN:
            self._pieces.receive_ack(envelope.number, now)
        elif envelope.kind in (EnvelopeType.PIECE, EnvelopeType.END):
            self.seen += envelope.kind == EnvelopeType.PIECE
            for piece in self._pieces.receive_segment(
                envelope.number,
                envelope.piece if envelope.kind == EnvelopeType.PIECE else None,
                now,
            ):
                if piece is None:
                    self._is_over = True
                    continue
                self._in.write(piece)
                if (number := self._pieces.mark_consumed()) is not None and self.sends_acks:
                    self.box.send_envelope(EnvelopeType.TAKEN, self.name, number)
        elif envelope.kind == EnvelopeType.GONE:
            self._is_over = True
        return True
