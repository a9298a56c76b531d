"""One aiomqtt connection over a socket that is already open.

aiomqtt would open the socket in the loop's executor, where an unresponsive broker delays shutdown,
and it cannot pin a certificate. This module opens the socket itself, and contains every use of the
internals of aiomqtt 2 and of paho, whose WebSocket client it shares.
"""

from __future__ import annotations

import asyncio
import logging
import math
import socket
import ssl
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from hashlib import sha256
from typing import Any, Final, NamedTuple

import aiomqtt
from paho.mqtt.client import WebsocketConnectionError, _WebsocketWrapper

from ..home.mqtt_settings import BrokerSettings
from ..text.user_messages import UserMessage
from .web_proxy import find_proxy, open_tunnel

KEEPALIVE_S: Final = 30
"""MQTT keepalive interval in seconds. The broker drops a silent connection after 1.5 intervals,
and this client after at most two.
"""

CONNECT_TIMEOUT_S: Final = 5.0
"""Seconds to wait for the TCP connection, and again for the TLS handshake."""

DISCONNECT_TIMEOUT_S: Final = 0.1
"""Seconds to wait until DISCONNECT is written. It takes longer only if the broker has stopped
reading.
"""

MAX_INFLIGHT: Final = 32
"""Maximum unacknowledged messages, at most 6 MiB. Senders wait when the limit is reached."""

# `MqttClient.error` reports failures to the owner, so the library's own log would only repeat them.
_SILENT_LOG: Final = logging.Logger(__name__, logging.CRITICAL)


class _MaskingWebSocket(_WebsocketWrapper):
    """A WebSocket client that masks every frame, as RFC 6455 section 5.1 requires. paho sends Pong
    and Close frames unmasked, and a strict server then ends the connection.
    """

    def _create_frame(self, opcode: int, data: bytearray, do_masking: int = 1) -> bytearray:
        return super()._create_frame(opcode, data)


class BrokerSocket(NamedTuple):
    """A connected socket, and the stream that carries MQTT on it: the socket itself or a
    WebSocket.
    """

    socket: socket.socket
    stream: socket.socket | _WebsocketWrapper


class MqttSession(aiomqtt.Client):
    """An aiomqtt client that passes messages to `deliver` as they are read, because a full aiomqtt
    queue would drop them.
    """

    def __init__(
        self,
        settings: BrokerSettings,
        sock: BrokerSocket,
        client_id: str,
        will: tuple[str, bytes] | None,
        deliver: Callable[[str, bytes], None],
        *,
        ignores_retained: bool = False,
    ) -> None:
        super().__init__(
            *settings.address,
            username=settings.user,
            password=settings.password,
            identifier=client_id,
            clean_session=True,
            will=aiomqtt.Will(*will, qos=1, retain=True) if will is not None else None,
            keepalive=KEEPALIVE_S,
            timeout=math.inf,
            max_inflight_messages=MAX_INFLIGHT,
            logger=_SILENT_LOG,
        )
        self._socket = sock.socket
        self.local_host = str(sock.socket.getsockname()[0])
        self._deliver = deliver
        self._ignores_retained = ignores_retained
        self._client._create_socket = lambda: sock.stream  # type: ignore[method-assign]

    async def wait_closed(self) -> None:
        """Wait until the connection is lost."""
        await asyncio.wait([self._disconnected])

    async def close(self) -> None:
        """Send DISCONNECT if possible, and close the socket."""
        try:
            if self._client.is_connected():
                self._client.disconnect()
                await asyncio.wait([self._disconnected], timeout=DISCONNECT_TIMEOUT_S)
        finally:
            self._client._sock_close()
            self._socket.close()
            self._disconnected.cancel()

    def _on_message(self, client: Any, userdata: Any, message: Any) -> None:
        self._note_traffic()
        # The broker sets this flag only on a stored message that it replays to a new subscription.
        if message.retain and self._ignores_retained:
            return
        self._deliver(message.topic, message.payload)

    def _on_disconnect(self, *arguments: Any, **options: Any) -> None:
        if not self._connected.done():  # aiomqtt would go on waiting for CONNACK.
            self._connected.set_exception(
                aiomqtt.MqttError(
                    "it hung up; is it a broker, and is TLS right (mqtts://, mqtt:// or wss://)?"
                )
            )
        if not self._disconnected.done():
            self._disconnected.set_result(None)

    def _on_publish(self, *arguments: Any, **options: Any) -> None:
        # Most brokers leave Nagle's algorithm on, so a delayed ACK stalls them. Linux resets this
        # option, so it is set repeatedly.
        if sys.platform == "linux":
            with suppress(OSError):
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        self._note_traffic()
        super()._on_publish(*arguments, **options)

    def _note_traffic(self) -> None:
        """Count a packet from the broker as the answer to a pending PINGREQ.

        On a slow link the real answer can wait behind data for longer than paho allows.
        """
        self._client._ping_t = 0.0


async def open_socket(settings: BrokerSettings) -> BrokerSocket:
    """Return a socket connected to an MQTT broker, whose certificate is verified if TLS is used.

    The blocking connect runs in a daemon thread, so an unresponsive broker cannot delay process
    exit.
    """
    result: Future[BrokerSocket] = Future()
    result.set_running_or_notify_cancel()

    def connect() -> None:
        try:
            result.set_result(_connect_blocking(settings))
        except Exception as error:  # The caller would otherwise wait forever.
            result.set_exception(error)

    threading.Thread(target=connect, name="broker", daemon=True).start()
    return await asyncio.wrap_future(result)


def _connect_blocking(settings: BrokerSettings) -> BrokerSocket:
    sock = _connect_socket(settings)
    path = settings.websocket_path
    if path is None:
        return BrokerSocket(sock, sock)
    host, port = settings.address
    try:
        return BrokerSocket(
            sock,
            _MaskingWebSocket(sock, f"[{host}]" if ":" in host else host, port, True, path, None),
        )
    except WebsocketConnectionError, IndexError:
        sock.close()
        raise ValueError(
            UserMessage(f"it offers no WebSocket at {path}", cause="websocket")
        ) from None
    except OSError:
        sock.close()
        raise


def _connect_socket(settings: BrokerSettings) -> socket.socket:
    context = _create_tls_context(settings)
    proxy = find_proxy(settings)
    if proxy is None:
        sock = socket.create_connection(settings.address, CONNECT_TIMEOUT_S)
    else:
        sock = open_tunnel(proxy, settings.address, CONNECT_TIMEOUT_S)
    # Nagle's algorithm can delay each small message by 40 ms.
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if context is None:
        return sock
    secured = context.wrap_socket(sock, server_hostname=settings.address[0])
    if (
        settings.pin is not None
        and sha256(secured.getpeercert(True) or b"").hexdigest() != settings.pin
    ):
        secured.close()
        raise ValueError(
            UserMessage(
                "its certificate is not trusted (it is not the pinned one)", cause="certificate pin"
            )
        )
    return secured


def _create_tls_context(settings: BrokerSettings) -> ssl.SSLContext | None:
    if settings.pin is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # The pin is checked instead.
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return context
    if not settings.uses_tls:
        return None
    context = ssl.create_default_context(cafile=settings.authority)
    # Python demands extensions that certificates made by mosquitto-tls(7) lack. The chain, the
    # dates and the host name are verified without this flag too.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if settings.certificate is not None:
        context.load_cert_chain(settings.certificate, settings.key)
    return context
