"""Member discovery through MQTT brokers, and the transport backend for relayed links.

Every device publishes its signed peer record as a retained message in the current day's topic
namespace. Other members first dial the record's direct addresses and fall back to the broker if no
link results. A relay address has the form ("relay://PEER_ID", 0).
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from protocol.membership.certificates import DAY_S
from protocol.membership.identity import Identity, PeerId
from protocol.membership.peer_records import PeerRecord, open_record, parse_address
from protocol.relay.topics import (
    NONCE_BYTES,
    BadMessage,
    TopicNamespace,
    derive_join_namespace,
    derive_member_namespace,
)
from protocol.wire import WireError

from ..background_loops import start_loop
from ..core.events import Address
from ..home.mqtt_settings import BrokerSettings
from .mqtt_client import MqttClient
from .stream_multiplexer import StreamIds, StreamMultiplexer

log = logging.getLogger(__name__)

KIND: Final = "relay"

POLL_INTERVAL_S: Final = 1.0

DIRECT_FIRST_S: Final = 3.0
"""Seconds to wait for a direct link before trying the relay. Dialing and the handshake take a
second on slow Wi-Fi.
"""

FIRST_WAIT_S: Final = 10.0
LONGEST_WAIT_S: Final = 600.0
"""Bounds in seconds of the backoff between dials to one member. The record of a vanished member can
remain for a day.
"""

ECHO_EVERY_S: Final = 30.0
ECHO_WITHIN_S: Final = 20.0
"""Interval and timeout in seconds of the echo that a device sends to itself to detect a broker that
silently drops messages. Other traffic extends the timeout, because the echo may be queued behind
it. One segment takes 6 s at 250 kbit/s.
"""

ECHO: Final = b"echo"

MAX_MEMBERS: Final = 512
"""Maximum tracked members, equal to the capacity of the peer view
(`peer/core/overlay/partial_view.py`).
"""

MAX_WAITING: Final = 32
"""Maximum incoming streams waiting to be accepted."""


@dataclass(slots=True)
class _Member:
    card: bytes
    record: PeerRecord
    namespace: TopicNamespace
    offer_at: float
    wait: float = FIRST_WAIT_S
    is_new: bool = True


@dataclass(slots=True)
class _BrokerSession:
    """This device's connection, streams and subscriptions at one broker."""

    broker: MqttClient
    pipes: StreamMultiplexer
    namespaces: dict[str, tuple[TopicNamespace, bytes]] = field(default_factory=dict)
    """The subscribed namespaces by name, each with this device's mailbox."""
    members: dict[PeerId, _Member] = field(default_factory=dict)
    published: tuple[TopicNamespace, bytes] | None = None
    """The namespace and contents of this device's currently published record."""
    echo_at: float = 0.0
    """The monotonic time at which the last echo was sent."""
    is_echo_due: bool = False
    will_topic: str | None = None
    """The presence topic that the broker clears if this device crashes."""
    will_keeper: asyncio.Task[None] | None = None
    """The task of a second connection, which holds the will once the day has changed."""


class RelayCarrier:
    """A transport backend that discovers peers at MQTT brokers and tunnels connections to and from
    them through those brokers.

    `record()` returns this device's signed address advertisement, `on_discovered(address)` receives
    addresses to dial, and `is_linked(peer)` returns True if the peer is already connected.
    """

    port = 0

    def __init__(
        self,
        identity: Identity,
        record: Callable[[], bytes],
        on_discovered: Callable[[Address], None],
        is_linked: Callable[[PeerId], bool],
        wall: Callable[[], float] = time.time,
    ) -> None:
        self._me, self._network = identity.peer, identity.network
        self._id_secret = identity.key.private_bytes_raw()
        self._record = record
        self._on_discovered = on_discovered
        self._is_linked = is_linked
        self._wall = wall
        self._sessions: list[_BrokerSession] = []
        self._incoming: asyncio.Queue[tuple[socket.socket, Address]] = asyncio.Queue(MAX_WAITING)
        self._tasks: list[asyncio.Task[None]] = []

    def start(self, brokers: Sequence[BrokerSettings]) -> None:
        """Start the background tasks that maintain the broker connections and discover members."""
        names = StreamIds()
        for settings in brokers:
            broker = MqttClient(settings, self._make_will, id_secret=self._id_secret)
            session = _BrokerSession(broker, StreamMultiplexer(broker, self._on_stream, names))
            broker.on_connect = lambda p=session: self._on_connect(p)  # type: ignore[misc]
            broker.on_disconnect = session.pipes.close
            broker.on_message = lambda topic, message, p=session: self._on_message(
                p, topic, message
            )  # type: ignore[misc]
            self._sessions.append(session)
            self._tasks.append(start_loop(f"broker {settings.url}", broker.run))
        self._tasks.append(start_loop("relay", self._poll))

    async def stop(self) -> None:
        """Close all relayed connections, withdraw this device's announcement from the MQTT brokers
        and disconnect from them.
        """
        for session in self._sessions:
            session.pipes.close()
            if session.published is not None and session.broker.is_connected:
                self._withdraw(session, session.published[0])
        keepers = [session.will_keeper for session in self._sessions if session.will_keeper]
        for task in (*self._tasks, *keepers):
            task.cancel()
        await asyncio.gather(*self._tasks, *keepers, return_exceptions=True)

    def status(self) -> list[dict[str, Any]]:
        """Return the connection state, member count and link count of each broker, for display."""
        return [
            {
                "url": session.broker.settings.url,
                "is_connected": session.broker.is_connected,
                "trouble": session.broker.error,
                "members": len(session.members),
                "links": len(session.pipes),
            }
            for session in self._sessions
        ]

    # Carrier and Listener interfaces

    async def listen(self, host: str | None, port: int) -> Sequence[RelayCarrier]:
        return [self]

    async def accept(self) -> tuple[socket.socket, Address]:
        return await self._incoming.get()

    def close(self) -> None:
        """Do nothing. The Listener interface requires this method, but `stop` closes the broker
        connections.
        """

    async def connect(self, address: Address, timeout_s: float) -> tuple[socket.socket, Address]:
        """Open a relayed byte stream to the member at a "relay://" address. Raises OSError."""
        peer = PeerId(bytes.fromhex(address[0].removeprefix(f"{KIND}://")))
        if (session := self._find_session(peer)) is None:
            raise OSError("the peer is not connected to the broker")
        namespace = session.members[peer].namespace
        return await session.pipes.connect(
            namespace, namespace.mailbox(self._me), namespace.mailbox(peer)
        ), address

    def _find_session(self, peer: PeerId) -> _BrokerSession | None:
        """Return the connected broker that has the newest announcement of `peer`, or None if no
        such broker lists it.
        """
        sessions = (
            session
            for session in self._sessions
            if session.broker.is_connected and peer in session.members
        )
        return max(
            sessions, key=lambda session: session.members[peer].record.sequence, default=None
        )

    def _on_stream(self, sock: socket.socket, namespace: TopicNamespace, mailbox: bytes) -> None:
        members = (peer for session in self._sessions for peer in session.members)
        peer = next(
            (peer.hex() for peer in members if namespace.mailbox(peer) == mailbox), mailbox.hex()
        )
        try:
            self._incoming.put_nowait((sock, (f"{KIND}://{peer}", 0)))
        except asyncio.QueueFull:
            sock.close()

    # Presence

    def _current_namespace(self) -> TopicNamespace:
        return derive_member_namespace(self._network, int(self._wall()) // DAY_S)

    def _make_will(self) -> tuple[str, bytes]:
        """Return the message that clears this device's record in today's namespace."""
        today = self._current_namespace()
        return today.presence(today.mailbox(self._me)), b""

    def _withdraw(self, session: _BrokerSession, namespace: TopicNamespace) -> None:
        session.broker.publish(namespace.presence(namespace.mailbox(self._me)), b"", retain=True)

    def _renew_will(self, session: _BrokerSession) -> None:
        """Make sure that a crash clears today's record.

        MQTT fixes the will at CONNECT, but the presence topic changes daily. Reconnecting would
        break all relayed links at midnight, so a second, idle connection holds the new will. The
        next main connection inherits its client id with the will, and so replaces it.
        """
        will = self._make_will()
        if will[0] == session.will_topic:
            return
        session.will_topic = will[0]
        if session.will_keeper is not None:
            session.will_keeper.cancel()
        if will[0] == session.broker.will_topic:
            return  # The clock was set back to the day of the main connection.
        keeper = MqttClient(session.broker.settings, lambda: will, id_secret=self._id_secret)
        session.will_keeper = start_loop(f"will at {keeper.settings.url}", keeper.run)

    def _on_connect(self, session: _BrokerSession) -> None:
        """Renew this device's subscriptions and announcement after connecting to an MQTT broker,
        which may have lost them.
        """
        session.namespaces, session.published, session.is_echo_due = {}, None, False
        session.echo_at = time.monotonic()
        session.will_topic = session.broker.will_topic
        if session.will_keeper is not None:
            session.will_keeper.cancel()
        # A broker that was down when this device left has kept the record without running the will.
        yesterday = derive_member_namespace(self._network, int(self._wall()) // DAY_S - 1)
        self._withdraw(session, yesterday)
        self._refresh_presence(session)

    def _refresh_presence(self, session: _BrokerSession) -> None:
        """Announce this device at an MQTT broker with its encrypted peer record, and update its
        subscriptions.

        A network's topic prefix changes daily. To tolerate clock skew, the device subscribes under
        the prefixes of yesterday, today and tomorrow. It also subscribes to the topic on which
        invited devices contact it.
        """
        day = int(self._wall()) // DAY_S
        namespaces = {
            namespace.name: namespace
            for namespace in (derive_member_namespace(self._network, day + k) for k in (-1, 0, 1))
        }
        topics: list[str] = []
        for name in namespaces.keys() - session.namespaces.keys():
            local_mailbox = namespaces[name].mailbox(self._me)
            session.namespaces[name] = namespaces[name], local_mailbox
            topics += [namespaces[name].presence(), namespaces[name].inbox(local_mailbox)]
        join_namespace = derive_join_namespace(self._me)
        if join_namespace.name not in session.namespaces:
            local_mailbox = join_namespace.mailbox(self._me)
            session.namespaces[join_namespace.name] = join_namespace, local_mailbox
            topics.append(join_namespace.inbox(local_mailbox))
        if topics:
            session.broker.subscribe(topics)
        for name in session.namespaces.keys() - namespaces.keys() - {join_namespace.name}:
            namespace, local_mailbox = session.namespaces.pop(name)
            session.broker.unsubscribe([namespace.presence(), namespace.inbox(local_mailbox)])
        today, card = self._current_namespace(), self._record()
        if card and session.published != (today, card):
            if session.published is not None and session.published[0] != today:
                self._withdraw(session, session.published[0])
            topic = today.presence(today.mailbox(self._me))
            session.broker.publish(
                topic, today.seal(topic, card, secrets.token_bytes(NONCE_BYTES)), retain=True
            )
            session.published = today, card

    def _on_message(self, session: _BrokerSession, topic: str, message: bytes) -> None:
        _, name, mailbox_hex, *rest = topic.split("/")
        if name not in session.namespaces:
            return
        namespace, local_mailbox = session.namespaces[name]
        if topic == session.will_topic and not message and session.published is not None:
            # The will of another connection has cleared the record. The next poll publishes it.
            session.published = (session.published[0], b"")
        elif not rest:
            self._handle_presence(session, namespace, topic, mailbox_hex, message)
        elif mailbox_hex == local_mailbox.hex() and message == ECHO:
            session.is_echo_due = False
        elif mailbox_hex == local_mailbox.hex():
            session.pipes.handle_message(namespace, local_mailbox, message)

    def _handle_presence(
        self,
        session: _BrokerSession,
        namespace: TopicNamespace,
        topic: str,
        mailbox_hex: str,
        message: bytes,
    ) -> None:
        """Update the list of peers reachable through an MQTT broker from a peer's announcement. An
        empty message removes the peer.
        """
        if not message:
            gone = [
                peer
                for peer, member in session.members.items()
                if member.namespace == namespace and namespace.mailbox(peer).hex() == mailbox_hex
            ]
            for peer in gone:
                del session.members[peer]
            return
        try:
            card = namespace.open(topic, message)
            peer, record = open_record(card)
        except BadMessage, WireError:
            return
        known = session.members.get(peer)
        now = self._wall()
        if (
            peer == self._me
            or namespace.mailbox(peer).hex() != mailbox_hex
            or record.expires < now
            or (known is not None and known.card == card)
        ):
            return
        if known is not None and known.record.sequence > record.sequence:
            return
        if known is None and len(session.members) >= MAX_MEMBERS:
            return
        if known is not None and known.record.addresses == record.addresses:
            # Keep the current dial schedule.
            known.card, known.record, known.namespace = card, record, namespace
        else:
            session.members[peer] = _Member(card, record, namespace, now)

    # Dial scheduling

    async def _poll(self) -> None:
        while True:
            now = self._wall()
            for session in self._sessions:
                if session.broker.is_connected:
                    self._renew_will(session)
                    self._refresh_presence(session)
                    self._check_echo(session, time.monotonic())
                for peer, member in list(session.members.items()):
                    if now >= member.offer_at:
                        self._offer(peer, member, now)
            await asyncio.sleep(POLL_INTERVAL_S)

    def _offer(self, peer: PeerId, member: _Member, now: float) -> None:
        """Request a connection to a peer found at an MQTT broker, unless one exists.

        The peer's direct addresses are tried first. Later calls try the broker, with exponential
        backoff.
        """
        if self._is_linked(peer):
            member.offer_at, member.wait, member.is_new = now + FIRST_WAIT_S, FIRST_WAIT_S, False
        elif member.is_new:
            for text in member.record.addresses:
                with suppress(WireError):
                    self._on_discovered(parse_address(text))
            member.offer_at, member.is_new = now + DIRECT_FIRST_S, False
        else:
            self._on_discovered((f"{KIND}://{peer.hex()}", 0))
            member.offer_at, member.wait = now + member.wait, min(2 * member.wait, LONGEST_WAIT_S)

    def _check_echo(self, session: _BrokerSession, now: float) -> None:
        silence_s = now - max(session.echo_at, session.broker.progress_at)
        if session.is_echo_due and silence_s > ECHO_WITHIN_S:
            log.warning(
                "%s accepts messages but does not deliver them; reconnecting",
                session.broker.settings.url,
            )
            session.broker.force_reconnect()
        elif not session.is_echo_due and now - session.echo_at > ECHO_EVERY_S:
            namespace = self._current_namespace()
            session.is_echo_due, session.echo_at = True, now
            session.broker.publish(namespace.inbox(namespace.mailbox(self._me)), ECHO)
