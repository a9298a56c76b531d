"""The network client for joining: it dials the inviter without a certificate and drives
`protocol.membership.joining.Joiner`.

The known addresses are tried first, then the devices that mDNS finds, then any brokers. A refusal
is final only if it comes from the inviter, because another device may have taken over one of its
addresses.
"""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, aclosing
from dataclasses import replace
from typing import Final, Protocol

from protocol.light_dataclasses import dataclass
from protocol.membership.identity import BadCertificate, Identity, MemberCertificate, PeerId
from protocol.membership.joining import BadLink, Invite, Joiner, RecoveryJoiner, read_link
from protocol.membership.membership_rules import MemberRegister
from protocol.membership.peer_records import BadAddress, format_address, parse_address
from protocol.messages import CloseCode

from ..core.events import Address
from ..home.mqtt_settings import BrokerSettings, brokers_from_invite
from ..text.clock_sync_advice import clock_sync_command
from ..text.errors import ControlError, Exit
from ..text.formatting import format_sentence
from ..text.user_messages import UserMessage
from .concurrent_dials import dial_concurrently
from .connection_errors import MTU_ADVICE, STALLED_HANDSHAKE, describe_connection_error
from .forwarded_join import open_stream_to_inviter
from .tls import ALPN, create_join_context
from .transport_backends import connect

DIAL_S: Final = 5.0
"""Connection timeout per address in seconds, excluding the TLS handshake."""

HANDSHAKE_S: Final = 5.0

ANSWER_S: Final = 10.0
"""Seconds to wait for the certificates after the handshake. Signing and persisting them takes tens
of milliseconds.
"""

PATIENCE_S: Final = 30.0
RETRY_PAUSE_S: Final = 0.5
"""Seconds for which an interrupted request is repeated, and the pause between two attempts."""

MAX_HANG_UPS: Final = 2
"""The hang-ups that count as interruptions. An inviter without an open invite hangs up too."""

PASSING_CLOSE_CODES: Final = (CloseCode.TIMEOUT, CloseCode.SHUTDOWN)

READ_BYTES: Final = 16 * 1024
"""Bytes per socket read. JOINED has about 2 KiB."""

RelayConnector = Callable[
    [BrokerSettings, PeerId, float], AbstractAsyncContextManager[socket.socket]
]
"""A function that opens a byte stream through a broker, given the broker, the inviter's id and a
timeout in seconds.
"""

JoinerFactory = Callable[[bytes], Joiner]
"""A function that starts the join handshake, given the certificate that the listener presented."""


class Unconfirmed(ControlError):
    """Raised while the owner of `inviter` has yet to confirm the new device `peer`."""

    def __init__(self, inviter: bytes, peer: bytes) -> None:
        sentence = "The inviter's owner has yet to confirm this device."
        super().__init__(sentence, "on the inviter: chinwag admit", Exit.REFUSED)
        self.inviter = inviter
        self.peer = peer


class Locator(Protocol):
    """A source of addresses at which the inviter may be (`peer/discovery/inviter_locator.py`)."""

    def list_known(self, link_addresses: Sequence[str]) -> list[Address]:
        """Return the addresses to try first, given those of the link."""

    async def search(self) -> list[Address]:
        """Return the addresses to try if none of the known ones leads to the inviter."""


@dataclass(frozen=True, slots=True)
class UnauthenticatedLink:
    """A TLS connection without a client certificate. `certificate` is the DER certificate that the
    server presented.
    """

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    certificate: bytes

    def abort(self) -> None:
        self.writer.transport.abort()


async def connect_unauthenticated(address: Address) -> UnauthenticatedLink:
    """Open a TLS connection without a client certificate. The caller must check the server against
    the invite. Raises OSError.
    """
    sock, _ = await connect(address, DIAL_S)
    return await _start_tls(sock)


async def _start_tls(sock: socket.socket) -> UnauthenticatedLink:
    reader, writer = await asyncio.open_connection(
        sock=sock,
        ssl=create_join_context(),
        server_hostname="",
        ssl_handshake_timeout=HANDSHAKE_S,
        ssl_shutdown_timeout=1.0,
    )
    tls = writer.get_extra_info("ssl_object")
    certificate = tls.getpeercert(True)
    if tls.selected_alpn_protocol() != ALPN or certificate is None:
        writer.transport.abort()
        raise ConnectionAbortedError("it speaks another protocol")
    return UnauthenticatedLink(reader, writer, certificate)


def parse_link(link: str, command: str) -> Invite:
    """Parse a link for `command`, which is "join" or "recover". Raises ControlError if it is
    damaged or meant for the other command.
    """
    try:
        invite = read_link(link)
    except BadLink as error:
        remedy = UserMessage("repeat the command with the whole link", "paste the whole link")
        raise ControlError(format_sentence(str(error)), remedy, Exit.USAGE) from None
    if invite.is_recovery and command != "recover":
        message = UserMessage(
            "This is a recovery link, for devices that are members already.", cause="recovery-link"
        )
        raise ControlError(message, "chinwag recover LINK", Exit.USAGE)
    if not invite.is_recovery and command == "recover":
        remedy = UserMessage(
            "chinwag recover, on the new founder, prints the link",
            "on the new founder, choose “Recover the network” under Devices",
        )
        raise ControlError(
            "This is an invite for a new device, not a recovery link.", remedy, Exit.USAGE
        )
    return invite


def parse_inviter_addresses(texts: Sequence[str], invite: Invite) -> tuple[Address, ...]:
    """Parse the addresses that the owner gives for the inviter. The port defaults to the link's.
    Raises ControlError.
    """
    port = parse_address(invite.addresses[0])[1]
    try:
        return tuple(parse_address(text.strip(), port) for text in texts)
    except BadAddress as error:
        message = f"The inviting device's address is invalid: {error}."
        raise ControlError(message, None, Exit.USAGE) from None


async def join(
    link: str,
    name: str,
    brokers: Sequence[BrokerSettings] = (),
    wall: Callable[[], float] = time.time,
    *,
    connect_relay: RelayConnector | None = None,
    own_id: bytes | None = None,
    locator: Locator | None = None,
    secret: bytes | None = None,
    expires: float | None = None,
) -> Identity:
    """Join a network with an invite link and return the new identity.

    After `Unconfirmed`, repeat the call with the same 64 random bytes as `secret`. The request is
    then good until `expires`, instead of the end of the invite.

    If the inviter cannot be reached directly, `connect_relay` is used to try `brokers` and then any
    broker named in the link. Without `connect_relay`, only direct addresses are tried, and without
    `locator` only those of the link. Raises ControlError with a suggested remedy.
    """
    invite = parse_link(link, "join")
    if invite.inviter == own_id:
        raise ControlError(
            "This device created that invite.",
            UserMessage(
                "on the other device: chinwag join LINK", "use the link on the other device"
            ),
            Exit.USAGE,
        )
    seeds = secret or os.urandom(64)
    if expires is not None:
        invite = replace(invite, expires=int(expires))

    def make_joiner(listener: bytes) -> Joiner:
        return Joiner(invite, listener, name, seeds[:32], seeds[32:], wall())

    return await _try_endpoints(invite, make_joiner, brokers, wall, connect_relay, locator)


async def rejoin(
    invite: Invite,
    name: str,
    member: Identity,
    register: MemberRegister,
    brokers: Sequence[BrokerSettings],
    connect_relay: RelayConnector,
    locator: Locator | None = None,
) -> Identity:
    """Follow a recovery link and return the identity of the same peer under the new root. Raises
    ControlError.
    """

    def make_joiner(listener: bytes) -> Joiner:
        return RecoveryJoiner(invite, listener, name, member, register, time.time())

    return await _try_endpoints(invite, make_joiner, brokers, time.time, connect_relay, locator)


async def _try_endpoints(
    invite: Invite,
    make_joiner: JoinerFactory,
    brokers: Sequence[BrokerSettings],
    wall: Callable[[], float],
    connect_relay: RelayConnector | None,
    locator: Locator | None,
) -> Identity:
    """Ask the inviter for membership, and repeat that while its link comes and goes.

    Every attempt has the same key, so the inviter answers a repeated request without using up the
    invite again. Raises ControlError.
    """
    attempt = _JoinAttempt(invite, make_joiner, wall)
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            return await _try_once(invite, attempt, brokers, connect_relay, locator)
        except ControlError as error:
            is_interrupted = error.exit == Exit.UNREACHABLE and attempt.has_reached_inviter
            if not is_interrupted or time.monotonic() > deadline:
                raise
        await asyncio.sleep(RETRY_PAUSE_S)


async def _try_once(
    invite: Invite,
    attempt: _JoinAttempt,
    brokers: Sequence[BrokerSettings],
    connect_relay: RelayConnector | None,
    locator: Locator | None,
) -> Identity:
    attempt.broker_urls.clear()
    if locator is None:
        known = [parse_address(text) for text in invite.addresses]
    else:
        known = locator.list_known(invite.addresses)
    identity = await attempt.try_addresses(known)
    if identity is None and locator is not None:
        discovered = [address for address in await locator.search() if address not in known]
        identity = await attempt.try_addresses(discovered)
    if identity is None and connect_relay is not None:
        identity = await attempt.try_brokers(
            [*brokers, *brokers_from_invite(invite)], connect_relay
        )
    if identity is not None:
        return identity
    # The discovered devices are not named, because most of them are not the inviter.
    endpoints = [*map(format_address, known), *attempt.broker_urls]
    raise _build_unreachable_error(invite, {text: attempt.failures[text] for text in endpoints})


class _JoinAttempt:
    """The requests for membership that are made with one link.

    The `try_` methods return the new identity, or None if the inviter was not reached. They raise
    ControlError if the inviter refuses.
    """

    def __init__(
        self, invite: Invite, make_joiner: JoinerFactory, wall: Callable[[], float]
    ) -> None:
        self._inviter = PeerId(invite.inviter)
        self._create_joiner = make_joiner
        self._wall = wall
        self._n_hang_ups = 0
        self.has_reached_inviter = False
        self.failures: dict[str, str] = {}
        """The reason for each failure, by address or broker URL."""
        self.broker_urls: list[str] = []

    async def try_addresses(self, addresses: Sequence[Address]) -> Identity | None:
        """Dial the addresses concurrently, but send the token on one connection at a time."""
        dials = dial_concurrently(addresses, connect_unauthenticated, UnauthenticatedLink.abort)
        async with aclosing(dials):
            async for address, dial in dials:
                identity = await self._settle(format_address(address), self._join_at_address(dial))
                if identity is not None:
                    return identity
        return None

    async def try_brokers(
        self, brokers: Sequence[BrokerSettings], connect_relay: RelayConnector
    ) -> Identity | None:
        """Try the brokers in order."""
        for broker in brokers:
            self.broker_urls.append(broker.url)
            identity = await self._settle(broker.url, self._join_at_broker(broker, connect_relay))
            if identity is not None:
                return identity
        return None

    def _make_joiner(self, listener: bytes) -> Joiner:
        joiner = self._create_joiner(listener)
        self.has_reached_inviter |= joiner.is_inviter
        return joiner

    async def _join_at_address(self, dial: Awaitable[UnauthenticatedLink]) -> Joiner:
        link = await dial
        if _is_other_device(link, self._inviter):
            # A member that is connected to the inviter forwards a second, inner connection.
            async with open_stream_to_inviter(link.reader, link.writer, self._inviter) as sock:
                return await self._join_through(sock)
        return await _request_membership(link, self._make_joiner, self._wall)

    async def _join_at_broker(
        self, broker: BrokerSettings, connect_relay: RelayConnector
    ) -> Joiner:
        async with connect_relay(broker, self._inviter, DIAL_S) as sock:
            return await self._join_through(sock)

    async def _join_through(self, sock: socket.socket) -> Joiner:
        return await _request_membership(await _start_tls(sock), self._make_joiner, self._wall)

    async def _settle(self, endpoint: str, request: Awaitable[Joiner]) -> Identity | None:
        """Await a request for membership, and record the reason if it fails."""
        try:
            joiner = await request
        except (OSError, UnicodeError) as error:
            self.failures[endpoint] = describe_connection_error(error)
            return None
        if joiner.identity is not None:
            return joiner.identity
        self._n_hang_ups += joiner.has_lost_connection
        may_pass = joiner.has_lost_connection and self._n_hang_ups <= MAX_HANG_UPS
        may_pass |= joiner.is_inviter_busy or joiner.code in PASSING_CLOSE_CODES
        if joiner.is_inviter and not may_pass:
            raise _build_refusal_error(joiner)
        self.failures[endpoint] = str(joiner.error)
        return None


def _is_other_device(link: UnauthenticatedLink, inviter: PeerId) -> bool:
    """Return True if a Chinwag device other than the inviter has answered."""
    try:
        return MemberCertificate.from_der(link.certificate).peer != inviter
    except BadCertificate:
        return False


async def _request_membership(
    link: UnauthenticatedLink, make_joiner: JoinerFactory, wall: Callable[[], float]
) -> Joiner:
    joiner = make_joiner(link.certificate)
    try:
        async with asyncio.timeout(ANSWER_S):
            while joiner.identity is None and joiner.error is None:
                if data := await link.reader.read(READ_BYTES):
                    link.writer.write(joiner.receive(data, wall()))
                    await link.writer.drain()
                else:
                    joiner.connection_lost()
    except ssl.SSLError, ConnectionResetError, BrokenPipeError:
        # A listener with no open invite rejects the connection in TLS, after the client's side of
        # the handshake has finished.
        joiner.connection_lost()
    except TimeoutError:
        link.writer.write(joiner.time_out())
        raise
    finally:
        link.writer.close()
    return joiner


def _build_unreachable_error(invite: Invite, failures: Mapping[str, str]) -> ControlError:
    reasons = "; ".join(f"{endpoint}: {reason}" for endpoint, reason in failures.items())
    reasons = reasons or "this device has no address on its link"
    sentence = f"The inviting device could not be reached ({reasons})."
    if STALLED_HANDSHAKE in failures.values():
        return ControlError(sentence, MTU_ADVICE, Exit.UNREACHABLE)
    if invite.is_recovery:
        return ControlError(sentence, "chinwag doctor, on both devices", Exit.UNREACHABLE)
    sentence += (
        " If its firewall admits no connections, let a device on this side invite it instead."
    )
    remedy = UserMessage(
        "chinwag doctor, on both devices; to try another address of it or of a member: "
        "--at HOST:PORT; if no member can be reached: chinwag relay --help",
        "check that it is on, or enter another address of it or of a member",
    )
    return ControlError(sentence, remedy, Exit.UNREACHABLE)


def _build_refusal_error(joiner: Joiner) -> ControlError:
    if joiner.code == CloseCode.UNCONFIRMED:
        return Unconfirmed(joiner.inviter, joiner.peer)
    sentence = format_sentence(joiner.error or "")
    if joiner.code == CloseCode.VERSION:
        return ControlError(
            sentence, "install the newer version of Chinwag on the other device", Exit.VERSION
        )
    if joiner.is_clock_wrong:
        return ControlError(
            sentence,
            f"{clock_sync_command()}; then join again, with a new invite if this one is used",
            Exit.REFUSED,
        )
    if isinstance(joiner, RecoveryJoiner):
        remedy = UserMessage(
            "chinwag recover, on a member that was not revoked, prints a new link",
            "on a member that was not revoked, choose “Recover the network” under Devices",
        )
        return ControlError(sentence, remedy, Exit.REFUSED)
    remedy = UserMessage(
        "chinwag invite, on the device that is a member already",
        "on the device that is a member already, choose “Add a device” under Devices",
    )
    return ControlError(sentence, remedy, Exit.REFUSED)
