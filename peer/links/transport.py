"""Management of a peer's TLS connections (links) on behalf of the sans-I/O state machine in
`peer.core`.

    dial   -> byte stream -> TLS -> expected peer?  yes: Connected, Received*, Disconnected;
        no: DialFailed
    accept -> admission   -> TLS -> member?         yes: Connected, Received*, Disconnected;
        no: closed without data or event

The transport does not interpret the bytes. It builds on `transport_backends.py` for byte streams,
`handshake_limits.py` for handshake limits, `tls.py` for authentication and `stream.py` for
buffering.

In TLS 1.3 the dialer finishes its handshake before the listener has verified it, so a rejected
dialer sees Connected and then Disconnected. It has disclosed no application data by then, because
the listener sends first.
"""

from __future__ import annotations

import asyncio
import itertools
import socket
import time
from collections import Counter
from collections.abc import Callable, Container, Coroutine
from functools import partial
from typing import Any, Final

from protocol.membership.identity import BadCertificate, Identity, PeerId, format_short_id
from protocol.messages import MAX_PAYLOAD_BYTES

from ..background_loops import start_loop
from ..core.events import Address, Connected, DialFailed, Disconnected, Event, LinkId, Received
from ..core.node import MAX_LINKS
from .connection_errors import classify_handshake_error, clear_traceback, describe_connection_error
from .handshake_limits import Admission, HandshakeSlot
from .stream import Limits, TlsLink
from .tcp import parse_sockaddr
from .tls import (
    allow_unauthenticated,
    create_client_context,
    create_server_context,
    get_peer_certificate,
)
from .transport_backends import Carrier, Listener, carrier_of, connect, get_scheme

HIGH_LINK_COUNT: Final = 40
"""Link count from which a member's handshake is charged like a failed one. The core accepts this
many inbound links.
"""

MAX_CONNECT_ATTEMPTS: Final = 32
"""Maximum concurrent connection attempts, because each name lookup occupies a thread. Further dials
fail immediately.
"""

DIAL_S: Final = 5.0
"""Timeout in seconds for name resolution and connecting. A peer responds in milliseconds, or a
second if its Wi-Fi was asleep.
"""

HANDSHAKE_S: Final = 5.0
"""Timeout in seconds for the entire TLS handshake, regardless of progress. A handshake takes 2 ms
on a LAN.
"""

ACCEPT_PAUSE_S: Final = 0.5
"""Seconds to wait after a failed accept, such as when file descriptors run out, to avoid a busy
loop.
"""

MAX_QUEUED_BYTES: Final = 2 * MAX_PAYLOAD_BYTES
"""Maximum bytes queued on all links together, equal to two states of the maximum size.

Above it the link with the longest queue is dropped, so that members that never read cannot each
fill a queue.
"""

CLOSE_S: Final = 2.0
"""Seconds allowed for flushing queued messages at shutdown."""

AddressFilter = Callable[[str], bool]
"""A predicate of a local IP address, which has its zone if it is link-local."""


class Transport:
    """The manager of a peer's TLS connections, which reports connects, received data and
    disconnects to the callback `deliver`.

    `deliver` runs on the event loop and is never called from within `dial`, `send` or `disconnect`.
    Every dial produces one Connected or DialFailed. Every Connected is followed by exactly one
    Disconnected, with Received events only in between and none after `disconnect`.
    """

    def __init__(
        self, identity: Identity, deliver: Callable[[Event], None], limits: Limits | None = None
    ) -> None:
        self._deliver = deliver
        self._limits = limits or Limits()
        self._numbers = itertools.count(1)
        self._links: dict[LinkId, TlsLink] = {}
        self._listeners: list[Listener] = []
        self._own_carriers: dict[str, Carrier] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._dials = 0
        self._admission = Admission()
        self.refused: Counter[str] = self._admission.refused
        """Counts of the connections that the transport rejected or dropped on its own, by
        reason.
        """
        self._is_join_allowed = self._is_closed = False
        self._is_empty = asyncio.Event()
        # All links can share one receive buffer, because each read is copied out before the next
        # begins.
        self._buffer = memoryview(bytearray(self._limits.slice_bytes))
        self.is_banned: Callable[[PeerId], bool] = lambda peer: False
        """Predicate for temporarily banned members. Their handshakes are rejected and charged as
        failures.
        """
        self.replace_identity(identity)

    def replace_identity(self, identity: Identity) -> None:
        """Use a new key and certificate chain for future TLS handshakes. Open connections are not
        affected.
        """
        self._listening = create_server_context(identity)
        self._dialling = create_client_context(identity)
        allow_unauthenticated(self._listening, self._is_join_allowed)

    def set_join_allowed(self, is_open: bool) -> None:
        """Allow or forbid clients without a certificate, which connect to redeem an invite. TLS
        handshakes in progress continue.
        """
        self._is_join_allowed = is_open
        allow_unauthenticated(self._listening, is_open)

    # Listening

    async def listen(self, host: str | None, port: int, admits: AddressFilter | None = None) -> int:
        """Start accepting connections at an address and return the bound port. Raises OSError.

        `host` is a host name, None for all IPv4 and IPv6 interfaces, or "scheme://rest". Port 0
        selects a free port. Call the method repeatedly to listen at several addresses. A
        connection is closed unread unless `admits` is true of the local address that it reached.
        """
        opened = await carrier_of(host).listen(host, port)
        self._listeners += opened
        for listener in opened:
            self._start_accepting(listener, admits)
        return opened[0].port

    async def add_carrier(self, kind: str, carrier: Carrier) -> None:
        """Register a transport backend, such as the MQTT relay, for the address scheme `kind`, and
        accept connections through it.
        """
        self._own_carriers[kind] = carrier
        for listener in await carrier.listen(None, 0):
            self._listeners.append(listener)
            self._start_accepting(listener)

    def _start_accepting(self, listener: Listener, admits: AddressFilter | None = None) -> None:
        self._tasks.add(start_loop("incoming connections", partial(self._accept, listener, admits)))

    async def _accept(self, listener: Listener, admits: AddressFilter | None) -> None:
        while True:
            try:
                sock, remote = await listener.accept()
            except OSError:
                await asyncio.sleep(ACCEPT_PAUSE_S)
                continue
            if admits is None or admits(parse_sockaddr(sock.getsockname())[0]):
                self._admit(sock, remote)
            else:
                self.refused["unlisted interface"] += 1
                sock.close()
            # Yield to other links, because accept never suspends while the backlog is full.
            await asyncio.sleep(0)

    def _admit(self, sock: socket.socket, remote: Address) -> None:
        slot = self._admission.acquire(remote[0], asyncio.get_running_loop().time())
        if slot is None:
            sock.close()
            return
        task = self._spawn(self._accept_handshake(sock, remote, slot))
        slot.evict = task.cancel

    async def _accept_handshake(
        self, sock: socket.socket, remote: Address, slot: HandshakeSlot
    ) -> None:
        """Run the server side of a TLS handshake on an incoming connection. A failure is only
        recorded in the rejection counters.
        """
        link = TlsLink(self, self._limits, self._buffer, remote)
        link.slot = slot
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: link,
                sock,
                ssl=self._listening,
                ssl_handshake_timeout=HANDSHAKE_S,
                ssl_shutdown_timeout=self._limits.linger_s,
            )
        except OSError as error:
            self.refused[classify_handshake_error(error)] += 1
            clear_traceback(error)
        finally:
            if link.number is None:
                self._admission.release(slot)

    # Dialing

    def dial(self, address: Address, expected: PeerId | None) -> None:
        """Start connecting to an address. If `expected` is given, the dial fails when a different
        peer answers.
        """
        if self._is_closed:
            return
        if self._dials >= MAX_CONNECT_ATTEMPTS:
            asyncio.get_running_loop().call_soon(
                self._deliver, DialFailed(address, "too many dials at once")
            )
            return
        self._dials += 1
        self._spawn(self._dial(address, expected))

    async def _dial(self, address: Address, expected: PeerId | None) -> None:
        link = TlsLink(self, self._limits, self._buffer, address, address, expected)
        try:
            sock, link.remote = await connect(
                address, DIAL_S, self._own_carriers.get(get_scheme(address[0]))
            )
            await asyncio.get_running_loop().create_connection(
                lambda: link,
                sock=sock,
                ssl=self._dialling,
                # Send no SNI, which would reveal the intended peer to observers.
                server_hostname="",
                ssl_handshake_timeout=HANDSHAKE_S,
                ssl_shutdown_timeout=self._limits.linger_s,
            )
            reason = link.refusal
        except (OSError, UnicodeError, OverflowError) as error:
            reason = describe_connection_error(error)
            clear_traceback(error)
        finally:
            self._dials -= 1
        if reason is not None:
            self._deliver(DialFailed(address, reason, link.is_other_peer))

    # Established links

    def send(self, link: LinkId, data: bytes) -> None:
        """Queue bytes on a link without blocking. A link whose remote peer reads too slowly is
        dropped.
        """
        if link in self._links:
            self._links[link].send(data)
            if sum(k.queued_bytes for k in self._links.values()) > MAX_QUEUED_BYTES:
                longest = max(self._links.values(), key=lambda k: k.queued_bytes)
                longest.drop("the send queues are full, and this link has the longest")

    def disconnect(self, link: LinkId) -> None:
        """Close a link after its queued data has been sent."""
        if link in self._links:
            self._links[link].close()

    def drop_links_from(self, hosts: Container[str]) -> None:
        """Abort the links whose local address is one of `hosts`, which this device has lost."""
        for link in list(self._links.values()):
            if link.local_host in hosts:
                link.drop("this device's address has changed")

    def set_reading_paused(self, link: LinkId, is_paused: bool) -> None:
        """Pause or resume reading from a link, so that the event consumer can apply
        backpressure.
        """
        if link in self._links:
            self._links[link].set_reading_paused(is_paused)

    def on_connected(self, link: TlsLink, transport: asyncio.Transport) -> str | None:
        """Register a link after its TLS handshake and return None, or return the reason for
        rejecting it.
        """
        try:
            certificate = get_peer_certificate(transport.get_extra_info("ssl_object"), time.time())
        except BadCertificate as error:
            self.refused["no member"] += 1
            return str(error)
        if certificate is None and not self._is_join_allowed:
            self.refused["no member"] += 1
            return "no invite is open"
        if certificate is not None and link.expected not in (None, certificate.peer):
            link.is_other_peer = True
            return f"another peer answers there: {format_short_id(certificate.peer)}"
        if certificate is not None and link.dialled is None and self.is_banned(certificate.peer):
            return "the peer is temporarily banned"
        if len(self._links) >= MAX_LINKS or self._is_closed:
            self.refused["no room"] += 1
            return f"there are {MAX_LINKS} links already"
        if link.slot is not None:
            if certificate is None:
                link.slot.evict = lambda: link.drop("evicted to free a handshake slot")
            elif len(self._links) >= HIGH_LINK_COUNT:
                # The core is at capacity, so give no refund. This rate-limits repeated attempts.
                self._admission.release(link.slot)
            else:
                self._admission.release_and_refund(link.slot, asyncio.get_running_loop().time())
        link.number = LinkId(next(self._numbers))
        self._links[link.number] = link
        self._deliver(Connected(link.number, certificate, link.dialled, link.remote))
        return None

    def on_data(self, link: TlsLink, data: bytes) -> None:
        assert link.number is not None
        self._deliver(Received(link.number, data))

    def is_crowded(self) -> bool:
        return len(self._links) > HIGH_LINK_COUNT // 2

    def on_disconnected(self, link: TlsLink, reason: str) -> None:
        assert link.number is not None
        del self._links[link.number]
        self.refused["took too little"] += link.is_slow_reader
        if link.slot is not None:
            self._admission.release(link.slot)
        if self._is_closed and not self._links:
            self._is_empty.set()
        self._deliver(Disconnected(link.number, reason))

    # Shutdown

    async def close(self) -> None:
        """Stop listening and dialing, flush queued data for up to CLOSE_S seconds, and close all
        links.
        """
        self._is_closed = True
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for listener in self._listeners:
            listener.close()
        for end in (TlsLink.close, TlsLink.drop):
            for link in list(self._links.values()):
                end(link, "this peer is stopping")
            try:
                async with asyncio.timeout(CLOSE_S if self._links else 0):
                    await self._is_empty.wait()
            except TimeoutError:
                pass

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        """Remove a finished task and report its exception, if any. An exception indicates a bug but
        does not affect other links.
        """
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            asyncio.get_running_loop().call_exception_handler(
                {"message": "a connection failed", "exception": error, "task": task}
            )
