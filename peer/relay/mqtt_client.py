"""A reconnecting asyncio client for MQTT 3.1.1, the version that all brokers support.

aiomqtt needs a selector event loop. On Windows the daemon needs a proactor loop for its trainer
subprocess, so aiomqtt runs on a second loop in a thread there.

The dependency stays at aiomqtt 2, because version 3 drops MQTT 3.1.1.
"""

from __future__ import annotations

import asyncio
import hmac
import secrets
import ssl
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Container, Coroutine, Iterable, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, Final

import aiomqtt

from protocol.relay.stream import MAX_MESSAGE_BYTES

from ..home.mqtt_settings import BrokerSettings
from ..links.connection_errors import describe_connection_error
from ..text.user_messages import UserMessage, get_error_message
from .mqtt_session import MAX_INFLIGHT, MqttSession, open_socket
from .running_clients import running_clients
from .send_window import SendWindow
from .web_proxy import ProxyError

NEEDS_SELECTOR_THREAD: Final = sys.platform == "win32"

CONNACK_TIMEOUT_S: Final = 10.0
"""Seconds to wait for CONNACK after the socket has connected."""

FIRST_WAIT_S: Final = 1.0
LONGEST_WAIT_S: Final = 60.0
"""Bounds in seconds of the exponential backoff between connection attempts."""

STABLE_CONNECTION_S: Final = 5.0
"""Seconds that a connection must last to reset the backoff. Two copies of one device share their
client ids, and would otherwise displace each other every second.
"""

CLIENT_ID_LENGTH: Final = 23
"""Every broker must accept a client id of up to this many letters and digits (MQTT-3.1.3-5)."""

FINAL_PUBACK_TIMEOUT_S: Final = 0.8
"""Seconds to wait for the last PUBACK before disconnecting. This is below the daemon's shutdown
timeout per component.
"""

MAX_UNREAD: Final = 128
"""Maximum messages from the selector thread that wait for the main loop, at most 24 MiB. Reading
pauses at this limit.
"""

FIRST_FAILURE_CODE: Final = 0x80
"""The lowest reason code with which a broker refuses a subscription."""

LOGIN_REFUSALS: Final = ("Not authorized", "Bad user name or password")
"""The names of the reason codes with which a broker refuses credentials."""

CERTIFICATE_CAUSES: Final = {
    9: "certificate dates",  # X509_V_ERR_CERT_NOT_YET_VALID
    10: "certificate dates",  # X509_V_ERR_CERT_HAS_EXPIRED
    62: "certificate name",  # X509_V_ERR_HOSTNAME_MISMATCH
    64: "certificate name",  # X509_V_ERR_IP_ADDRESS_MISMATCH
}
"""The causes of OpenSSL's verification errors that trusting an authority would not repair."""

CERTIFICATE_REMEDIES: Final = {
    "certificate dates": "check this device's clock, or renew the broker's certificates",
    "certificate name": (
        "use the host name in the broker's certificate, or add this one to its subjectAltName"
    ),
    "certificate pin": "check the address, or ask the broker's owner for its current settings",
}


class MqttClient:
    """A connection to one MQTT broker.

    Assign `on_message(topic, payload)`, `on_connect()` and `on_disconnect()` to receive callbacks
    on the event loop. `will` returns the topic and payload that the broker retains if this client
    disconnects unexpectedly. With `ignores_retained`, only messages that are published after
    subscribing are delivered.

    A client with a will needs an `id_secret` that survives restarts; see `derive_client_id`. The
    default is random, so a probe never displaces a connection of the daemon.
    """

    def __init__(
        self,
        settings: BrokerSettings,
        will: Callable[[], tuple[str, bytes] | None] = lambda: None,
        *,
        id_secret: bytes | None = None,
        ignores_retained: bool = False,
    ) -> None:
        self.settings = settings
        self.error: str | None = None
        """A user-facing description of a failed connection or a refused subscription. A new
        connection resets it to None.
        """
        self.is_connected = False
        self.progress_at = 0.0
        """The monotonic time at which a message last arrived or stream data was acknowledged."""
        self.on_message: Callable[[str, bytes], None] = lambda topic, message: None
        self.on_connect: Callable[[], None] = lambda: None
        self.on_disconnect: Callable[[], None] = lambda: None
        self.will_topic: str | None = None
        """The topic of the current connection's will."""
        self._will = will
        self._id_secret = id_secret or secrets.token_bytes(32)
        self._ignores_retained = ignores_retained
        self._loop = asyncio.get_running_loop()
        self._io_loop = _start_selector_thread() if NEEDS_SELECTOR_THREAD else self._loop
        self._session: MqttSession | None = None
        self._requests: set[asyncio.Future[bool]] = set()
        self._ended: asyncio.Future[None]
        self._window = SendWindow(MAX_INFLIGHT)
        self._unread = threading.Semaphore(MAX_UNREAD)

    async def run(self) -> None:
        """Maintain the connection until cancelled, reconnecting with jittered exponential
        backoff.
        """
        wait = FIRST_WAIT_S
        running_clients.add(self)
        try:
            while True:
                if await self.connect():
                    connected_at = time.monotonic()
                    await self.wait_closed()
                    if time.monotonic() - connected_at > STABLE_CONNECTION_S:
                        wait = FIRST_WAIT_S
                await asyncio.sleep(wait * (0.5 + secrets.randbelow(1000) / 2000))
                wait = min(2 * wait, LONGEST_WAIT_S)
        finally:
            running_clients.discard(self)
            self.is_connected = False
            await self.close()

    async def connect(self) -> bool:
        """Make one connection attempt and return True on success. On failure, `error` holds the
        reason.
        """
        will = self._will()
        self.will_topic = will[0] if will is not None else None
        try:
            self._session = await self._spawn(self._open_session(will))
        except (OSError, ValueError, aiomqtt.MqttError) as error:
            self.error = _describe_failure(error)
            return False
        self._ended = self._spawn(self._session.wait_closed())
        self.error = None
        self.is_connected = True
        self.on_connect()
        return True

    async def wait_closed(self) -> None:
        """Wait until the connection is lost or the task is cancelled, then call `on_disconnect` and
        close the client.
        """
        try:
            await asyncio.wait([self._ended])
            self.error = "the connection was lost"
        finally:
            self.is_connected = False
            self.on_disconnect()
            await self.close()

    async def close(self) -> None:
        """Disconnect, after waiting briefly for the broker to acknowledge the last messages."""
        session, self._session = self._session, None
        if session is None:
            return
        try:
            if self._requests and not self._ended.done():
                # Closing a socket with an unread PUBACK resets the connection and discards unsent
                # data.
                await asyncio.wait(self._requests, timeout=FINAL_PUBACK_TIMEOUT_S)
        finally:
            for request in tuple(self._requests):
                request.cancel()
            await self._spawn(session.close())

    def force_reconnect(self) -> None:
        """End an unresponsive connection so that `run` reconnects."""
        if self.is_connected:
            self._ended.cancel()

    def is_connected_from(self, hosts: Container[str]) -> bool:
        """Return True if the connection's local address is one of `hosts`."""
        return self._session is not None and self._session.local_host in hosts

    def subscribe(self, topics: Iterable[str]) -> None:
        """Subscribe with QoS 1 without waiting. If the broker refuses a topic, `error` names it."""
        subscriptions = [(topic, 1) for topic in topics]

        async def send(session: MqttSession) -> None:
            # aiomqtt returns a refusal as a reason code instead of raising an error.
            codes: Sequence[Any] = await session.subscribe(subscriptions)
            for (topic, _), code in zip(subscriptions, codes, strict=False):
                number = code if isinstance(code, int) else code.value
                if number >= FIRST_FAILURE_CODE:
                    self.error = UserMessage(
                        f"it refuses the subscription to {topic}", cause="subscription"
                    )
                    raise aiomqtt.MqttError(self.error)

        self._request(send)

    def unsubscribe(self, topics: Iterable[str]) -> None:
        names = list(topics)
        self._request(lambda session: session.unsubscribe(names))

    def publish(self, topic: str, message: bytes, *, retain: bool = False) -> None:
        """Publish with QoS 1 without waiting. If `retain` is set, the broker also delivers the
        message to future subscribers.
        """
        self._request(lambda session: session.publish(topic, message, qos=1, retain=retain))

    async def publish_throttled(self, topic: str, message: bytes) -> None:
        """Publish with QoS 1, first waiting until the send window has room."""
        await self._window.acquire(len(message))
        sent_at = time.monotonic()

        def release(request: asyncio.Future[bool]) -> None:
            self.progress_at = time.monotonic()
            self._window.release(len(message), self.progress_at - sent_at)

        request = self._request(lambda session: session.publish(topic, message, qos=1))
        request.add_done_callback(release)

    async def flush(self) -> bool:
        """Wait for the outstanding requests, and return True if the broker acknowledged them
        all.
        """
        return all(
            result is True
            for result in await asyncio.gather(*self._requests, return_exceptions=True)
        )

    def _request(self, send: Callable[[MqttSession], Awaitable[object]]) -> asyncio.Future[bool]:
        """Schedule an MQTT operation, `send`, on the current connection, and return a future that
        is True if the broker acknowledges it.

        Operations are sent in the order of the calls.
        """

        async def run(session: MqttSession | None) -> bool:
            with suppress(aiomqtt.MqttError):
                if session is not None:
                    await send(session)
                    return True
            return False

        request = self._spawn(run(self._session))
        self._requests.add(request)
        request.add_done_callback(self._requests.discard)
        return request

    def _spawn[T](self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        """Run a coroutine on the event loop that does the MQTT I/O, which may be in another thread,
        and return a future for its result.
        """
        if self._io_loop is self._loop:
            return self._loop.create_task(coroutine)
        return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(coroutine, self._io_loop))

    async def _open_session(self, will: tuple[str, bytes] | None) -> MqttSession:
        sock = await open_socket(self.settings)
        session = MqttSession(
            self.settings,
            sock,
            derive_client_id(self._id_secret, self.settings.url, self.will_topic or ""),
            will,
            self._forward_message,
            ignores_retained=self._ignores_retained,
        )
        try:
            async with asyncio.timeout(CONNACK_TIMEOUT_S):
                return await session.__aenter__()
        except BaseException:
            await session.close()
            raise

    def _forward_message(self, topic: str, message: bytes) -> None:
        """Schedule the handling of a received MQTT message on the application's event loop,
        dropping it if it is too large.
        """
        if len(message) > MAX_MESSAGE_BYTES or self._loop.is_closed():
            return
        if self._io_loop is self._loop:
            self._loop.call_soon(self._handle_message, topic, message)
        else:
            self._unread.acquire()
            self._loop.call_soon_threadsafe(self._handle_message, topic, message)

    def _handle_message(self, topic: str, message: bytes) -> None:
        if self._io_loop is not self._loop:
            self._unread.release()
        self.progress_at = time.monotonic()
        if self.is_connected:
            self.on_message(topic, message)


def derive_client_id(secret: bytes, url: str, will_topic: str) -> str:
    """Return the client id of a device's connection that has a will on `will_topic`.

    A broker ends an older connection with the same id before it accepts the new one (MQTT-3.1.4-2),
    so the old will cannot overwrite newer messages. The id changes with the topic, and therefore
    links no connections that the topic does not link already. Without `secret`, another client
    cannot compute it. The URL separates two connections to one broker under different names.
    """
    message = f"chinwag mqtt client id\0{url}\0{will_topic}".encode()
    digest = hmac.digest(secret, message, "sha256")
    return f"chinwag{digest.hex()}"[:CLIENT_ID_LENGTH]


@cache
def _start_selector_thread() -> asyncio.AbstractEventLoop:
    """Return the background event loop that runs MQTT I/O on Windows, starting its thread on first
    use.
    """
    loop = asyncio.SelectorEventLoop()
    threading.Thread(target=loop.run_forever, name="mqtt", daemon=True).start()
    return loop


def _describe_failure(error: Exception) -> str:
    if isinstance(error, aiomqtt.MqttCodeError):
        if str(error.rc) in LOGIN_REFUSALS:
            return UserMessage("it refuses this user and password", cause="login")
        return f"it refuses: {error.rc}"
    if isinstance(error, ssl.SSLCertVerificationError):
        reason = error.verify_message.rstrip(".")
        cause = CERTIFICATE_CAUSES.get(error.verify_code, "certificate")
        return UserMessage(f"its certificate is not trusted ({reason})", cause=cause)
    if isinstance(error, ProxyError):
        return UserMessage(str(error), cause="proxy")
    message = get_error_message(error)
    if isinstance(message, UserMessage):
        return message
    return describe_connection_error(error)
