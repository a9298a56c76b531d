"""Tests for the transport over loopback sockets: authentication, delivery, limits and shutdown."""

from __future__ import annotations

import asyncio
import gc
import hashlib
import socket
import ssl
import struct
import tempfile
import time
from asyncio.sslproto import SSLProtocol
from collections.abc import Callable, Coroutine
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

import peer.links.transport as transport_module
from peer.core.events import Connected, DialFailed, Disconnected, Event, LinkId, Received
from peer.links.stream import Limits
from peer.links.tcp import open_listeners, parse_sockaddr
from peer.links.tls import create_client_context, create_join_context, create_server_context
from peer.links.transport import MAX_CONNECT_ATTEMPTS, Transport
from protocol.membership.certificates import _issue
from protocol.membership.identity import Identity, found_network, issue_leaf, key_from_seed

pytestmark = pytest.mark.slow_file

NOW = int(time.time())
FOUNDER = found_network(b"r" * 32, b"a" * 32, b"p" * 32, NOW)
OTHER = found_network(b"R" * 32, b"A" * 32, b"P" * 32, NOW)
MIB = 1024 * 1024
HOST = "127.0.0.1"


def member(seed: bytes, of: Identity = FOUNDER, now: int = NOW, days: int = 90) -> Identity:
    assert of.authority_key is not None
    assert of.authority is not None
    key = key_from_seed(seed * 32)
    return Identity(
        key,
        of.root,
        of.authority,
        issue_leaf(of.authority_key, of.authority, key.public_key(), now, days),
    )


MEMBER = member(b"m")


class TransportHarness:
    """A transport together with the events it has delivered."""

    def __init__(self, identity: Identity, limits: Limits | None = None) -> None:
        self.events: list[Event] = []
        self.transport = Transport(identity, self._deliver, limits)
        self.port = 0
        self.react: Callable[[Event], None] = lambda event: None

    def _deliver(self, event: Event) -> None:
        self.events.append(event)
        self.react(event)

    def of[E: Event](self, kind: type[E]) -> list[E]:
        return [event for event in self.events if isinstance(event, kind)]

    def bytes_of(self, link: LinkId) -> bytes:
        return b"".join(event.data for event in self.of(Received) if event.link == link)

    async def until[E: Event](self, kind: type[E], count: int = 1) -> E:
        await eventually(lambda: len(self.of(kind)) >= count)
        return self.of(kind)[count - 1]


async def eventually(condition: Callable[[], bool], seconds: float = 60.0) -> None:
    async with asyncio.timeout(seconds):
        while not condition():  # noqa: ASYNC110 (sockets provide no event to await)
            await asyncio.sleep(0.005)


@asynccontextmanager
async def open_transports(*identities: Identity, limits: Limits | None = None) -> Any:
    """Yield one transport per identity, with the first one listening, and close them on exit."""
    created = [TransportHarness(identity, limits) for identity in identities]
    created[0].port = await created[0].transport.listen(HOST, 0)
    try:
        yield created
    finally:
        for side in created:
            await side.transport.close()


async def connect_pair(
    listener: TransportHarness, dialler: TransportHarness
) -> tuple[LinkId, LinkId]:
    """Connect two transports and return the listener's and the dialer's link ids."""
    inbound, outbound = len(listener.of(Connected)) + 1, len(dialler.of(Connected)) + 1
    dialler.transport.dial((HOST, listener.port), None)
    return (await listener.until(Connected, inbound)).link, (
        await dialler.until(Connected, outbound)
    ).link


def run(work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    asyncio.run(work())


def is_cut_off(reader: asyncio.StreamReader) -> bool:
    """Return True if the remote side has closed or reset the connection."""
    return reader.at_eof() or reader.exception() is not None


def make_client_context(key: Ed25519PrivateKey, *chain: bytes) -> ssl.SSLContext:
    """Create a client context that presents this chain and does not verify the server."""
    context = create_join_context()
    pems = [x509.load_der_x509_certificate(der).public_bytes(Encoding.PEM) for der in chain]
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "chain.pem"
        file.write_bytes(
            key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + b"".join(pems)
        )
        context.load_cert_chain(file)
    return context


async def send_and_read(port: int, context: ssl.SSLContext | None, payload: bytes = b"") -> bytes:
    """Connect, send the payload and return all bytes received before the connection closes."""
    try:
        reader, writer = await asyncio.open_connection(
            HOST, port, ssl=context, server_hostname="" if context else None
        )
        writer.write(payload)
        async with asyncio.timeout(10):
            received = await reader.read()
        writer.close()
        return received
    except OSError:
        return b""


async def assert_still_serving(listener: TransportHarness) -> bool:
    """Check that a new member can still connect to the listener and send data."""
    friend = TransportHarness(member(b"f"))
    try:
        inbound, outbound = await connect_pair(listener, friend)
        friend.transport.send(outbound, b"well?")
        await eventually(lambda: listener.bytes_of(inbound) == b"well?")
        return True
    finally:
        await friend.transport.close()


# Links between members


def test_members_authenticate_and_exchange_data() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            dialler.transport.dial((HOST, listener.port), FOUNDER.peer)
            inbound, outbound = await listener.until(Connected), await dialler.until(Connected)
            assert inbound.certificate == MEMBER.certificate
            assert outbound.certificate == FOUNDER.certificate
            assert (inbound.dialled, outbound.dialled) == (None, (HOST, listener.port))
            assert inbound.remote[0] == HOST
            listener.transport.send(inbound.link, b"hello")
            dialler.transport.send(outbound.link, b"good day")
            assert (await dialler.until(Received)).data == b"hello"
            assert (await listener.until(Received)).data == b"good day"
            dialler.transport.disconnect(outbound.link)
            assert (await listener.until(Disconnected)).link == inbound.link
            await dialler.until(Disconnected)

    run(work)


def test_both_ip_families_share_one_port() -> None:
    async def work() -> None:
        listener, dialler = TransportHarness(FOUNDER), TransportHarness(MEMBER)
        port = await listener.transport.listen(None, 0)
        families = [HOST, "::1"] if socket.has_ipv6 and has_loopback_6() else [HOST]
        for host in [*families, "localhost"]:
            dialler.transport.dial((host, port), FOUNDER.peer)
        await dialler.until(Connected, len(families) + 1)
        assert not dialler.of(DialFailed)
        for side in (listener, dialler):
            await side.transport.close()

    run(work)


def has_loopback_6() -> bool:
    with socket.socket(socket.AF_INET6) as sock:
        try:
            sock.bind(("::1", 0))
        except OSError:
            return False
    return True


def test_large_transfers_arrive_intact_in_both_directions() -> None:
    async def work() -> None:
        payload = b"".join(
            hashlib.sha256(i.to_bytes(4, "big")).digest() for i in range(8 * MIB // 32)
        )
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            inbound, outbound = await connect_pair(listener, dialler)
            for at in range(0, len(payload), 300_000):
                listener.transport.send(inbound, payload[at : at + 300_000])
            dialler.transport.send(outbound, payload)
            await eventually(
                lambda: (
                    sum(len(e.data) for side in (listener, dialler) for e in side.of(Received))
                    == 2 * len(payload)
                )
            )
            assert listener.bytes_of(inbound) == payload
            assert dialler.bytes_of(outbound) == payload

    run(work)


def test_disconnect_flushes_queued_data() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            inbound, outbound = await connect_pair(listener, dialler)
            listener.transport.send(inbound, b"x" * (6 * MIB))
            listener.transport.send(inbound, b"the end")
            listener.transport.disconnect(inbound)
            listener.transport.send(inbound, b"too late")
            await dialler.until(Disconnected)
            received = dialler.bytes_of(outbound)
            assert len(received) == 6 * MIB + 7
            assert received.endswith(b"the end")

    run(work)


def test_disconnect_stops_receiving_and_is_reported_once() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            inbound, outbound = await connect_pair(listener, dialler)
            dialler.react = lambda event: (
                dialler.transport.send(outbound, b"more") if isinstance(event, Received) else None
            )
            listener.transport.send(inbound, b"go on")
            listener.transport.disconnect(inbound)
            await listener.until(Disconnected)
            await dialler.until(Disconnected)
            listener.transport.disconnect(inbound)
            listener.transport.send(inbound, b"anybody?")
            await asyncio.sleep(0.05)
            assert not listener.of(Received)
            assert len(listener.of(Disconnected)) == len(dialler.of(Disconnected)) == 1

    run(work)


def test_link_can_be_closed_from_event_callback() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            listener.react = lambda event: (
                listener.transport.disconnect(event.link) if isinstance(event, Connected) else None
            )
            dialler.transport.dial((HOST, listener.port), None)
            await listener.until(Disconnected)
            await dialler.until(Disconnected)

    run(work)


# Dialing


def test_dial_fails_when_unexpected_peer_answers() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            dialler.transport.dial((HOST, listener.port), OTHER.peer)
            failed = await dialler.until(DialFailed)
            assert "another peer" in failed.reason
            assert failed.address == (HOST, listener.port)
            assert dialler.events == [failed]
            assert await assert_still_serving(listener)
            assert len(listener.of(Connected)) == 1

    run(work)


def test_invalid_dial_reports_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (_, dialler):
            unused = free_port()
            cases = {
                (HOST, unused): "nothing listens",
                ("no-such-host.invalid", 8786): "could not be resolved",
                ("x" * 80, 8786): "invalid host name",
                ("a..b", 8786): "invalid host name",
                ("fe80::1%nosuch0", 8786): "",
                (HOST, 70_000): "",
            }
            for address in cases:
                dialler.transport.dial(address, None)
            await dialler.until(DialFailed, len(cases))
            for failed in dialler.of(DialFailed):
                assert cases[failed.address] in failed.reason

    run(work)


def free_port() -> int:
    with socket.socket() as sock:
        sock.bind((HOST, 0))
        return int(sock.getsockname()[1])


def test_dial_times_out_without_handshake(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport_module, "HANDSHAKE_S", 0.2)

    async def work() -> None:
        silent = socket.create_server((HOST, 0))
        dialler = TransportHarness(MEMBER)
        dialler.transport.dial((HOST, silent.getsockname()[1]), None)
        assert "too long" in (await dialler.until(DialFailed)).reason
        silent.close()
        await dialler.transport.close()

    run(work)


def test_excess_dials_fail_asynchronously() -> None:
    async def work() -> None:
        dialler, unused = TransportHarness(MEMBER), free_port()
        for _ in range(MAX_CONNECT_ATTEMPTS + 3):
            dialler.transport.dial((HOST, unused), None)
        assert dialler.events == []
        await dialler.until(DialFailed, MAX_CONNECT_ATTEMPTS + 3)
        assert sum("too many" in e.reason for e in dialler.of(DialFailed)) == 3
        await dialler.transport.close()

    run(work)


# Non-members


def leaf_issued_by_a_leaf() -> ssl.SSLContext:
    key = key_from_seed(b"z" * 32)
    return make_client_context(
        key, issue_leaf(MEMBER.key, MEMBER.leaf, key.public_key(), NOW), MEMBER.leaf, MEMBER.inviter
    )


def expired() -> Identity:
    return member(b"e", now=NOW - 400 * 86_400, days=1)


OUTSIDERS: dict[str, Callable[[], ssl.SSLContext]] = {
    "a member of another network": lambda: make_client_context(
        OTHER.key, OTHER.leaf, OTHER.inviter
    ),
    "a member without its inviter's certificate": lambda: make_client_context(
        MEMBER.key, MEMBER.leaf
    ),
    "an expired member": lambda: make_client_context(
        expired().key, expired().leaf, expired().inviter
    ),
    "a leaf issued by a leaf": leaf_issued_by_a_leaf,
    "an authority as a leaf": lambda: make_client_context(authority_key(), FOUNDER.inviter),
    "nobody": create_join_context,
}


def authority_key() -> Ed25519PrivateKey:
    assert FOUNDER.authority_key is not None
    return FOUNDER.authority_key


@pytest.mark.parametrize(
    ("who", "is_door_open"),
    [*((who, False) for who in OUTSIDERS), *((who, True) for who in list(OUTSIDERS)[:-1])],
)
def test_nonmember_gets_no_data_and_causes_no_event(who: str, is_door_open: bool) -> None:
    async def work() -> None:
        async with open_transports(FOUNDER) as (listener,):
            listener.transport.set_join_allowed(is_door_open)
            listener.react = lambda event: (
                listener.transport.send(event.link, b"secret")
                if isinstance(event, Connected)
                else None
            )
            assert await send_and_read(listener.port, OUTSIDERS[who](), b"let me in") == b""
            assert listener.events == []
            listener.react = lambda event: None
            assert await assert_still_serving(listener)

    run(work)


def under_authority(begin_s: int, end_s: int) -> ssl.SSLContext:
    """Return the context of a valid leaf whose authority is in force for other times than usual."""
    usual = x509.load_der_x509_certificate(FOUNDER.inviter)
    key = authority_key().public_key()
    root_key = key_from_seed(b"r" * 32)
    authority = _issue(usual.subject, key, usual.issuer, root_key, NOW + begin_s, NOW + end_s, 0)
    return make_client_context(MEMBER.key, MEMBER.leaf, authority)


@pytest.mark.parametrize("listening", ["inviter", "member"])
def test_listener_refuses_a_future_leaf_and_an_authority_that_is_not_in_force(listening) -> None:
    async def work() -> None:
        early = member(b"e", now=NOW + 86_400)
        refused = [
            make_client_context(early.key, early.leaf, early.inviter),
            under_authority(-7200, -3600),
            under_authority(3600, 7200),
        ]
        identity = FOUNDER if listening == "inviter" else member(b"l")
        async with open_transports(identity) as (listener,):
            listener.react = lambda event: (
                listener.transport.close(event.link) if isinstance(event, Connected) else None
            )
            for context in refused:
                assert await send_and_read(listener.port, context, b"let me in") == b""
                assert listener.events == []
            await send_and_read(listener.port, under_authority(-3600, 3600))
            await listener.until(Connected)

    run(work)


def test_dialer_rejects_foreign_and_expired_certificates() -> None:
    async def work() -> None:
        for identity, why in (
            (OTHER, "not a member of this network"),
            (expired(), "is the clock right?"),
        ):
            async with open_transports(identity, MEMBER) as (listener, dialler):
                dialler.transport.dial((HOST, listener.port), None)
                assert why in (await dialler.until(DialFailed)).reason
                assert listener.events == []

    run(work)


def test_certificate_reaches_the_core_only_while_it_can_be_renewed() -> None:
    async def work() -> None:
        late = member(b"e", now=NOW - 100 * 86_400)
        for identity in (FOUNDER, MEMBER):
            async with open_transports(identity, late) as (listener, dialler):
                dialler.transport.dial((HOST, listener.port), None)
                shown = (await listener.until(Connected)).certificate
                assert shown is not None
                assert shown.der == late.leaf
        lapsed = member(b"e", now=NOW - 500 * 86_400)
        async with open_transports(MEMBER, lapsed) as (listener, dialler):
            dialler.transport.dial((HOST, listener.port), None)
            await dialler.until(Disconnected)
            assert listener.events == []

    run(work)


def test_unauthenticated_client_is_accepted_only_while_joining_is_allowed() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER) as (listener,):
            listener.react = lambda event: (
                listener.transport.send(event.link, b"hello")
                if isinstance(event, Connected)
                else None
            )
            assert await send_and_read(listener.port, create_join_context()) == b""
            listener.transport.set_join_allowed(True)
            reader, writer = await asyncio.open_connection(
                HOST, listener.port, ssl=create_join_context(), server_hostname=""
            )
            assert await reader.readexactly(5) == b"hello"
            assert (await listener.until(Connected)).certificate is None
            assert await assert_still_serving(listener)
            listener.transport.set_join_allowed(False)
            assert await send_and_read(listener.port, create_join_context()) == b""
            writer.write(b"I am still here")
            await eventually(lambda: listener.bytes_of(LinkId(1)) == b"I am still here")
            writer.close()
            await listener.until(Disconnected)

    run(work)


def tls_1_2() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    return context


def other_alpn() -> ssl.SSLContext:
    context = make_client_context(MEMBER.key, MEMBER.leaf, MEMBER.inviter)
    context.set_alpn_protocols(["h2"])
    return context


def no_alpn() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


@pytest.mark.parametrize("context", [tls_1_2, other_alpn, no_alpn])
def test_wrong_tls_version_or_alpn_is_rejected(context: Callable[[], ssl.SSLContext]) -> None:
    async def work() -> None:
        async with open_transports(FOUNDER) as (listener,):
            listener.transport.set_join_allowed(True)
            assert await send_and_read(listener.port, context(), b"hello") == b""
            assert listener.events == []
            assert await assert_still_serving(listener)

    run(work)


def test_session_resumption_is_disabled() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER) as (listener,):
            context = make_client_context(MEMBER.key, MEMBER.leaf, MEMBER.inviter)
            listener.react = lambda event: (
                listener.transport.send(event.link, b"hello")
                if isinstance(event, Connected)
                else None
            )
            reader, writer = await asyncio.open_connection(
                HOST, listener.port, ssl=context, server_hostname=""
            )
            assert await reader.readexactly(5) == b"hello"
            assert not writer.get_extra_info("ssl_object").session.has_ticket
            writer.close()

    run(work)


# Malformed input and floods


@pytest.mark.parametrize(
    "garbage",
    [
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"\x00" * 100_000,
        bytes(range(256)) * 400,
        b"\x16\x03\x01\x40\x00" + b"\x01\x00\x3f\xfc" + b"\xff" * 16_380,
        b"\x16\x03\x01\x00\x05hello",
        b"\x15\x03\x03\x00\x02\x02\x28",
        b"",
    ],
)
def test_listener_survives_garbage_without_events(
    garbage: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport_module, "HANDSHAKE_S", 0.3)

    async def work() -> None:
        errors: list[Any] = []
        asyncio.get_running_loop().set_exception_handler(
            lambda loop, context: errors.append(context)
        )
        async with open_transports(FOUNDER) as (listener,):
            await asyncio.gather(*(send_and_read(listener.port, None, garbage) for _ in range(8)))
            assert listener.events == []
            assert await assert_still_serving(listener)
        assert errors == []

    run(work)


def test_slow_handshake_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transport_module, "HANDSHAKE_S", 0.3)

    async def work() -> None:
        async with open_transports(FOUNDER) as (listener,):
            reader, writer = await asyncio.open_connection(HOST, listener.port)
            # Sending all of this would take 20 s.
            for byte in b"\x16\x03\x01\x02\x00\x01" + bytes(1000):
                writer.write(bytes((byte,)))
                await asyncio.sleep(0.02)
                if is_cut_off(reader):
                    break
            assert is_cut_off(reader)
            assert listener.events == []
            writer.close()

    run(work)


def test_idle_connection_flood_does_not_block_members() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER) as (listener,):
            clients = [await asyncio.open_connection(HOST, listener.port) for _ in range(100)]
            await eventually(lambda: sum(is_cut_off(reader) for reader, _ in clients) >= 68)
            assert await assert_still_serving(listener)
            for _, writer in clients:
                writer.close()

    run(work)


def test_listener_survives_reset_flood() -> None:
    async def work() -> None:
        errors: list[Any] = []
        asyncio.get_running_loop().set_exception_handler(
            lambda loop, context: errors.append(context)
        )
        async with open_transports(FOUNDER) as (listener,):
            for i in range(150):
                sock = socket.create_connection((HOST, listener.port))
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                if i % 2:
                    sock.send(b"\x16\x03\x01")
                sock.close()
                await asyncio.sleep(0)
            assert await assert_still_serving(listener)
        assert errors == []

    run(work)


def test_closed_connections_are_freed_without_garbage_collection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each connection holds 0.3 MiB, so a flood could exhaust memory between garbage
    collections.
    """
    monkeypatch.setattr(transport_module, "HANDSHAKE_S", 0.2)

    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            begun = len(list_live_tls_objects())
            clients = [await asyncio.open_connection(HOST, listener.port) for _ in range(50)]
            await asyncio.gather(
                send_and_read(listener.port, None, b"GET /"),
                send_and_read(listener.port, create_join_context()),
            )
            (await asyncio.open_connection(HOST, listener.port))[1].close()
            _, outbound = await connect_pair(listener, dialler)
            dialler.transport.disconnect(outbound)
            dialler.transport.dial((HOST, listener.port), OTHER.peer)
            await dialler.until(DialFailed)
            await listener.until(Disconnected)
            await asyncio.gather(*(reader.read() for reader, _ in clients), return_exceptions=True)
            for _, writer in clients:
                writer.close()
            await eventually(lambda: len(list_live_tls_objects()) == begun)

    gc.collect()
    gc.disable()
    try:
        run(work)
    finally:
        gc.enable()


def list_live_tls_objects() -> list[object]:
    return [thing for thing in gc.get_objects() if isinstance(thing, SSLProtocol)]


# Slow readers


async def connect_without_reading(
    port: int, identity: Identity
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect as a member with reading paused."""
    reader, writer = await asyncio.open_connection(
        HOST,
        port,
        ssl=make_client_context(identity.key, identity.leaf, identity.inviter),
        server_hostname="",
        limit=1024,
    )
    writer.transport.pause_reading()
    return reader, writer


def test_stalled_reader_is_dropped_without_affecting_others() -> None:
    async def work() -> None:
        limits = Limits(stall_s=0.3, slowest_bytes_per_s=10.0 * MIB)
        async with open_transports(FOUNDER, MEMBER, limits=limits) as (listener, dialler):
            _, writer = await connect_without_reading(listener.port, member(b"d"))
            stuck = (await listener.until(Connected)).link
            listener.transport.send(stuck, bytes(48 * MIB))
            inbound, outbound = await connect_pair(listener, dialler)
            listener.transport.send(inbound, b"x" * MIB)
            await eventually(lambda: len(dialler.bytes_of(outbound)) == MIB)
            dropped = await listener.until(Disconnected)
            assert dropped.link == stuck
            assert "read nothing" in dropped.reason
            assert await assert_still_serving(listener)
            writer.close()

    run(work)


def test_slow_but_steady_reader_is_kept() -> None:
    async def work() -> None:
        limits = Limits(stall_s=2.0, slowest_bytes_per_s=10.0 * MIB)
        async with open_transports(FOUNDER, limits=limits) as (listener,):
            reader, writer = await connect_without_reading(listener.port, MEMBER)
            writer.transport.get_extra_info("socket").setsockopt(
                socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * 1024
            )
            link = (await listener.until(Connected)).link
            listener.transport.send(link, bytes(24 * MIB))
            writer.transport.resume_reading()
            taken = 0
            begun = asyncio.get_running_loop().time()
            while taken < 24 * MIB:
                data = await reader.read(64 * 1024)
                assert data, "dropped"
                taken += len(data)
                await asyncio.sleep(0.006)
            assert asyncio.get_running_loop().time() - begun > limits.stall_s
            assert not listener.of(Disconnected)
            writer.close()

    run(work)


def test_queue_overflow_drops_link() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER, limits=Limits(queue_bytes=MIB)) as (
            listener,
            dialler,
        ):
            inbound, _ = await connect_pair(listener, dialler)
            for _ in range(40):
                listener.transport.send(inbound, bytes(256 * 1024))
            assert "too slowly" in (await listener.until(Disconnected)).reason

    run(work)


def test_disconnect_times_out_for_stalled_reader() -> None:
    async def work() -> None:
        limits = Limits(linger_s=0.3, slowest_bytes_per_s=1000.0 * MIB)
        async with open_transports(FOUNDER, limits=limits) as (listener,):
            _, writer = await connect_without_reading(listener.port, MEMBER)
            link = (await listener.until(Connected)).link
            listener.transport.send(link, bytes(32 * MIB))
            listener.transport.disconnect(link)
            await listener.until(Disconnected)
            writer.close()

    run(work)


def test_paused_link_receives_nothing_until_resumed() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            inbound, outbound = await connect_pair(listener, dialler)
            listener.transport.set_reading_paused(inbound, True)
            dialler.transport.send(outbound, bytes(16 * MIB))
            other = await connect_pair(listener, dialler)
            dialler.transport.send(other[1], b"more")
            await eventually(lambda: listener.bytes_of(other[0]) == b"more")
            assert not listener.bytes_of(inbound)
            listener.transport.set_reading_paused(inbound, False)
            await eventually(lambda: len(listener.bytes_of(inbound)) == 16 * MIB)

    run(work)


def test_tcp_nodelay_is_set_on_both_ends() -> None:
    """Without TCP_NODELAY, each small message waits 40 ms for the previous one to be
    acknowledged.
    """

    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            await connect_pair(listener, dialler)
            for side in (listener, dialler):
                [link] = side.transport._links.values()
                assert link._transport is not None
                assert link._transport.get_extra_info("socket").getsockopt(
                    socket.IPPROTO_TCP, socket.TCP_NODELAY
                )

    run(work)


# Errors, certificate renewal and shutdown


def test_callback_error_closes_only_its_link() -> None:
    async def work() -> None:
        errors: list[Any] = []
        asyncio.get_running_loop().set_exception_handler(
            lambda loop, context: errors.append(context["exception"])
        )
        async with open_transports(FOUNDER, MEMBER, member(b"n")) as (listener, one, two):
            here_1, there_1 = await connect_pair(listener, one)
            here_2, there_2 = await connect_pair(listener, two)

            def fail(event: Event) -> None:
                if isinstance(event, Received) and event.link == here_1:
                    raise ZeroDivisionError

            listener.react = fail
            one.transport.send(there_1, b"boom")
            await listener.until(Disconnected)
            two.transport.send(there_2, b"unharmed")
            await eventually(lambda: listener.bytes_of(here_2) == b"unharmed")
            assert [e.link for e in listener.of(Disconnected)] == [here_1]
            assert await assert_still_serving(listener)
        assert [type(fault) for fault in errors] == [ZeroDivisionError]

    run(work)


def test_replaced_identity_applies_to_new_handshakes_only() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            inbound, outbound = await connect_pair(listener, dialler)
            renewed = replace(MEMBER, leaf=member(b"m", now=NOW + 60).leaf)
            dialler.transport.replace_identity(renewed)
            await connect_pair(listener, dialler)
            certificates = [event.certificate for event in listener.of(Connected)]
            assert certificates == [MEMBER.certificate, renewed.certificate]
            listener.transport.set_join_allowed(True)
            listener.transport.replace_identity(FOUNDER)
            (
                await asyncio.open_connection(
                    HOST, listener.port, ssl=create_join_context(), server_hostname=""
                )
            )[1].close()
            assert (await listener.until(Connected, 3)).certificate is None
            dialler.transport.send(outbound, b"the old link is still good")
            await eventually(lambda: bool(listener.bytes_of(inbound)))

    run(work)


def test_contexts_require_tls_1_3_and_strict_certificates() -> None:
    for context in (create_server_context(FOUNDER), create_client_context(FOUNDER)):
        assert context.minimum_version == context.maximum_version == ssl.TLSVersion.TLSv1_3
        assert context.verify_flags & ssl.VERIFY_X509_STRICT
        assert context.verify_mode == ssl.CERT_REQUIRED


def test_temporary_key_file_is_encrypted_and_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    seen: list[tuple[int, bytes]] = []
    load = ssl.SSLContext.load_cert_chain

    def spy(self: ssl.SSLContext, file: str, *rest: Any, **more: Any) -> None:
        seen.append((Path(file).stat().st_mode & 0o777, Path(file).read_bytes()))
        load(self, file, *rest, **more)

    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", spy)

    async def work() -> None:
        Transport(FOUNDER, lambda event: None)

    run(work)
    assert list(tmp_path.iterdir()) == []
    assert seen
    for mode, content in seen:
        assert mode == 0o600 or not hasattr(socket, "AF_UNIX")
        assert b"ENCRYPTED PRIVATE KEY" in content


def test_close_flushes_frees_port_and_stops_tasks() -> None:
    async def work() -> None:
        async with open_transports(FOUNDER, MEMBER) as (listener, dialler):
            inbound, outbound = await connect_pair(listener, dialler)
            silent = await asyncio.open_connection(HOST, listener.port)
            listener.transport.send(inbound, b"goodbye")
            await listener.transport.close()
            await dialler.until(Disconnected)
            assert dialler.bytes_of(outbound) == b"goodbye"
            assert [e.link for e in listener.of(Disconnected)] == [inbound]
            with pytest.raises(OSError):  # noqa: PT011 (refused or reset, depending on the system)
                socket.create_connection((HOST, listener.port), 1).recv(1)
            silent[1].close()
        assert [t for t in asyncio.all_tasks() if t is not asyncio.current_task()] == []

    run(work)
    gc.collect()


def test_listening_on_used_port_fails() -> None:
    first = open_listeners(None, 0)
    port = first[0].getsockname()[1]
    assert {listener.getsockname()[1] for listener in first} == {port}
    with pytest.raises(OSError, match=r"(?i)in use|Only one usage"):
        open_listeners(None, port)
    for listener in first:
        listener.close()


def test_link_local_address_keeps_zone() -> None:
    assert parse_sockaddr(("fe80::1", 8786, 0, 3)) == ("fe80::1%3", 8786)
    assert parse_sockaddr(("fe80::1%eth0", 8786, 0, 3)) == ("fe80::1%eth0", 8786)
    assert parse_sockaddr(("fd00::1", 8786, 0, 0)) == ("fd00::1", 8786)
    assert parse_sockaddr(("10.0.0.1", 8786)) == ("10.0.0.1", 8786)
