"""Byte streams over an MQTT broker, exposed as sockets.

Each stream is a socket pair. TLS runs on one end, and this module bridges the other end to
encrypted broker messages.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, NamedTuple

from protocol.relay.stream import (
    SEGMENT_BYTES,
    Envelope,
    EnvelopeType,
    SlidingWindow,
    read_envelope,
)
from protocol.relay.topics import NONCE_BYTES, BadMessage, TopicNamespace

from .mqtt_client import MqttClient

log = logging.getLogger(__name__)

MAX_STREAMS: Final = 96
"""Maximum concurrent streams: the limit of 64 links plus 32 unauthenticated handshakes
(`peer/links/handshake_limits.py`).
"""

MAX_SEEN_STREAM_IDS: Final = 4096
"""Number of accepted stream ids to remember, so that duplicated or replayed OPEN messages are
ignored.
"""

STREAM_BYTES: Final = 16


class StreamIds:
    """The ids of the open and recently accepted byte streams tunnelled over MQTT, used to ignore
    duplicate connection requests.

    All broker connections share one instance, because two addresses may lead to the same broker.
    """

    def __init__(self) -> None:
        self.open: set[bytes] = set()
        self.accepted: OrderedDict[bytes, None] = OrderedDict()


class _Route(NamedTuple):
    """The id of a stream, and the broker and mailboxes through which it runs."""

    broker: MqttClient
    stream_id: bytes
    namespace: TopicNamespace
    local_mailbox: bytes
    remote_mailbox: bytes

    def send_control(self, kind: EnvelopeType, number: int = 0) -> None:
        envelope = Envelope(kind, self.stream_id, number, self.local_mailbox)
        send_control_message(self.broker, self.namespace, self.remote_mailbox, envelope)


class StreamMultiplexer:
    """A multiplexer that tunnels byte streams to other devices over one MQTT broker connection.

    The `accepted` callback is called for each incoming stream.
    """

    def __init__(
        self,
        broker: MqttClient,
        accepted: Callable[[socket.socket, TopicNamespace, bytes], None],
        names: StreamIds | None = None,
    ) -> None:
        self._broker, self._accepted = broker, accepted
        self._streams: dict[bytes, _Stream] = {}
        self._names = names or StreamIds()

    def __len__(self) -> int:
        return len(self._streams)

    async def connect(
        self, namespace: TopicNamespace, local_mailbox: bytes, remote_mailbox: bytes
    ) -> socket.socket:
        """Open a byte stream to another device through the MQTT broker, and return its local
        socket.

        The mailbox arguments identify the two devices' inbox topics. Raises OSError. The caller
        must apply a timeout.
        """
        if len(self._streams) >= MAX_STREAMS:
            raise OSError("too many connections through the broker")
        stream_id = secrets.token_bytes(STREAM_BYTES)
        route = _Route(self._broker, stream_id, namespace, local_mailbox, remote_mailbox)
        stream, sock = self._add(route)
        try:
            route.send_control(EnvelopeType.OPEN)
            await stream.answered
        except BaseException:
            stream.close(EnvelopeType.GONE)
            sock.close()
            raise
        return sock

    def handle_message(
        self, namespace: TopicNamespace, local_mailbox: bytes, sealed: bytes
    ) -> None:
        """Decrypt an MQTT message addressed to this device and pass it to its byte stream.

        Messages that fail authentication are ignored.
        """
        try:
            envelope = read_envelope(namespace.open(namespace.inbox(local_mailbox), sealed))
        except BadMessage:
            return
        stream = self._streams.get(envelope.stream)
        route = _Route(self._broker, envelope.stream, namespace, local_mailbox, envelope.sender)
        if stream is not None and stream.route == route:
            stream.handle_envelope(envelope)
        elif envelope.stream in self._names.open:
            return
        elif envelope.kind == EnvelopeType.OPEN and envelope.stream not in self._names.accepted:
            self._accept(route)
        elif envelope.kind == EnvelopeType.PIECE:
            route.send_control(EnvelopeType.GONE)

    def close(self) -> None:
        """Reset all streams, after a broker disconnect or at shutdown."""
        for stream in list(self._streams.values()):
            stream.close(EnvelopeType.GONE)

    def _accept(self, route: _Route) -> None:
        self._names.accepted[route.stream_id] = None
        if len(self._names.accepted) > MAX_SEEN_STREAM_IDS:
            self._names.accepted.popitem(last=False)
        if len(self._streams) >= MAX_STREAMS:
            route.send_control(EnvelopeType.GONE)
            return
        stream, sock = self._add(route)
        stream.answered.set_result(None)
        route.send_control(EnvelopeType.TAKEN)
        self._accepted(sock, route.namespace, route.remote_mailbox)

    def _add(self, route: _Route) -> tuple[_Stream, socket.socket]:
        ours, theirs = socket.socketpair()
        for end in (ours, theirs):
            end.setblocking(False)
        stream = _Stream(route, ours, lambda: self._forget(route.stream_id))
        self._streams[route.stream_id] = stream
        self._names.open.add(route.stream_id)
        return stream, theirs

    def _forget(self, stream_id: bytes) -> None:
        self._streams.pop(stream_id, None)
        self._names.open.discard(stream_id)


def send_control_message(
    broker: MqttClient, namespace: TopicNamespace, remote_mailbox: bytes, envelope: Envelope
) -> None:
    """Encrypt a stream control message, such as an acknowledgement or a reset, and publish it to
    the other device's MQTT inbox topic.
    """
    topic = namespace.inbox(remote_mailbox)
    broker.publish(
        topic, namespace.seal(topic, envelope.encode(), secrets.token_bytes(NONCE_BYTES))
    )


class _Stream:
    """One byte stream tunnelled through an MQTT broker, which copies data between a local socket
    and another device.
    """

    def __init__(self, route: _Route, sock: socket.socket, on_close: Callable[[], object]) -> None:
        self.route = route
        self._socket = sock
        self._ended = on_close
        self._loop = asyncio.get_running_loop()
        self.answered: asyncio.Future[None] = self._loop.create_future()
        """Completes when the remote peer accepts the stream, and fails if the stream closes
        first.
        """
        self._window = SlidingWindow()
        self._can_send = asyncio.Event()
        self._can_send.set()
        self._ready: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._timer: asyncio.TimerHandle | None = None
        self._is_open = True
        self._has_ended = False
        """True once END and all earlier segments have arrived, even if they are unread. A later
        GONE is ignored.
        """
        self._tasks = [
            self._loop.create_task(work)
            for work in (self._reset_on_error(self._send()), self._reset_on_error(self._read()))
        ]

    def handle_envelope(self, envelope: Envelope) -> None:
        now = self._loop.time()
        try:
            match envelope.kind:
                case EnvelopeType.TAKEN:
                    if not self.answered.done():
                        self.answered.set_result(None)
                    self._window.receive_ack(envelope.number, now)
                    if self._window.can_send:
                        self._can_send.set()
                case EnvelopeType.PIECE | EnvelopeType.END:
                    for segment in self._window.receive_segment(
                        envelope.number,
                        envelope.piece if envelope.kind == EnvelopeType.PIECE else None,
                        now,
                    ):
                        self._ready.put_nowait(segment)
                        self._has_ended |= segment is None
                    self._restart_gap_timer()
                case EnvelopeType.GONE if not self._has_ended:
                    self.close(None)
        except BadMessage:
            self.close(EnvelopeType.GONE)

    def close(self, last: EnvelopeType | None) -> None:
        """Close this tunnelled stream. `last` is the type of a final control message to send to the
        other device, or None to send none.
        """
        if not self._is_open:
            return
        self._is_open = False
        if last is not None:
            self.route.send_control(last)
        if not self.answered.done():
            self.answered.set_exception(ConnectionRefusedError())
            # Mark the exception as retrieved, because the waiter may have been cancelled.
            self.answered.exception()
        if self._timer is not None:
            self._timer.cancel()
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        for task in self._tasks:
            task.cancel()
        self._tasks.append(self._loop.create_task(self._close_socket_after(tuple(self._tasks))))
        self._ended()

    async def _close_socket_after(self, tasks: tuple[asyncio.Task[None], ...]) -> None:
        """Wait for the asyncio tasks that use the socket, then close it.

        Closing it earlier could leave them using a reassigned descriptor.
        """
        await asyncio.wait(tasks)
        self._socket.close()

    async def _reset_on_error(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except Exception as error:
            if not isinstance(error, OSError):
                log.exception("a relayed connection failed")
            self.close(EnvelopeType.GONE)

    async def _send(self) -> None:
        """Forward socket data to the broker until EOF, then close the stream. TLS does not
        half-close, so no reply is awaited.
        """
        await asyncio.wait([self.answered])
        route = self.route
        topic = route.namespace.inbox(route.remote_mailbox)
        while data := await self._loop.sock_recv(self._socket, SEGMENT_BYTES):
            number = self._window.send(self._loop.time())
            envelope = Envelope(
                EnvelopeType.PIECE, route.stream_id, number, route.local_mailbox, data
            )
            sealed = route.namespace.seal(
                topic, envelope.encode(), secrets.token_bytes(NONCE_BYTES)
            )
            await route.broker.publish_throttled(topic, sealed)
            if not self._window.can_send:
                self._can_send.clear()
                await self._can_send.wait()
        route.send_control(EnvelopeType.END, self._window.send(self._loop.time()))
        self.close(None)

    async def _read(self) -> None:
        """Copy the data segments received over MQTT to the local socket, and acknowledge them to
        the sender as they are consumed.
        """
        while (segment := await self._ready.get()) is not None:
            await self._loop.sock_sendall(self._socket, segment)
            if (number := self._window.mark_consumed()) is not None:
                self.route.send_control(EnvelopeType.TAKEN, number)
        self._socket.shutdown(socket.SHUT_WR)

    def _restart_gap_timer(self) -> None:
        """Restart the timeout that aborts this tunnelled stream if a gap in the received data
        segments is not filled.
        """
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if (at := self._window.gap_deadline) is not None:
            self._timer = self._loop.call_at(at, self.close, EnvelopeType.GONE)
