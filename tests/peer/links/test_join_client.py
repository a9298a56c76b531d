"""End-to-end tests for joining a network through a listening transport on loopback."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from peer.core.events import Connected, Disconnected, Event, LinkId, Received
from peer.home.mqtt_settings import parse_broker_url
from peer.links.join_client import MAX_HANG_UPS, join, parse_inviter_addresses
from peer.links.transport import Transport
from peer.links.transport_backends import connect
from peer.text.clock_sync_advice import clock_sync_command
from peer.text.errors import ControlError, Exit
from protocol.connection import Connection, MessageReceived
from protocol.membership.identity import Identity, found_network
from protocol.membership.joining import Invite, JoinRefused, admit, invite_link, read_link
from protocol.messages import CloseCode, Hello, Join

NOW = int(time.time())
FOUNDER = found_network(b"r" * 32, b"a" * 32, b"p" * 32, NOW)
OTHER = found_network(b"R" * 32, b"A" * 32, b"P" * 32, NOW)
HELLO = Hello((1,), "chinwag/1", (), bytes(32), bytes(32))
HOST = "127.0.0.1"
TOKEN = b"t" * 16


class Inviter:
    """A minimal inviter that sends HELLO, admits clients with a valid token and disconnects."""

    def __init__(
        self,
        identity: Identity = FOUNDER,
        tokens: tuple[bytes, ...] = (TOKEN,),
        may_invite: bool = False,
    ) -> None:
        self.identity, self.tokens, self.may_invite = identity, set(tokens), may_invite
        self.members: list[bytes] = []
        self.names: list[str] = []
        self.events: list[Event] = []
        self._links: dict[LinkId, Connection] = {}
        self.transport = Transport(identity, self._take)

    async def open(self) -> int:
        self.transport.set_join_allowed(True)
        return await self.transport.listen(HOST, 0)

    def _take(self, event: Event) -> None:
        self.events.append(event)
        match event:
            case Connected(link, certificate):
                if certificate is not None:
                    self.members.append(certificate.peer)
                self._links[link] = connection = Connection(
                    True, HELLO, is_member=certificate is not None
                )
                self.transport.send(link, connection.start(time.time()))
            case Received(link, data):
                events, answer = self._links[link].receive(data, time.time())
                self.transport.send(link, answer)
                for found in events:
                    if isinstance(found, MessageReceived) and isinstance(found.message, Join):
                        self._admit(link, found.message)
            case _:
                pass

    def _admit(self, link: LinkId, request: Join) -> None:
        connection = self._links[link]
        try:
            if request.token not in self.tokens:
                raise JoinRefused("unknown token")
            joined = admit(self.identity, request, self.may_invite, time.time())
        except JoinRefused:
            self.transport.send(link, connection.close(CloseCode.INVITE_REFUSED))
        else:
            self.tokens.discard(request.token)
            self.names.append(request.name)
            self.transport.send(link, connection.send(joined) + connection.close(CloseCode.NORMAL))
        self.transport.disconnect(link)


def make_invite_link(
    port: int,
    *more: str,
    inviter: bytes = FOUNDER.peer,
    token: bytes = TOKEN,
    expires: int = NOW + 86_400,
) -> str:
    return invite_link(Invite((*more, f"{HOST}:{port}"), inviter, token, expires))


def run(work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    asyncio.run(work())


def free_port() -> int:
    with socket.socket() as sock:
        sock.bind((HOST, 0))
        return int(sock.getsockname()[1])


def test_invite_link_is_single_use() -> None:
    async def work() -> None:
        inviter = Inviter()
        port = await inviter.open()
        link = make_invite_link(port)
        identity = await join(link, "cellar")
        assert identity.network == FOUNDER.network
        assert identity.certificate.invited_by == FOUNDER.peer
        assert not identity.may_invite
        assert inviter.names == ["cellar"]
        with pytest.raises(ControlError, match="used already") as refused:
            await join(link, "attic")
        assert refused.value.exit == Exit.REFUSED

        events: list[Event] = []
        joined = Transport(identity, events.append)
        joined.dial((HOST, port), FOUNDER.peer)
        async with asyncio.timeout(60):
            while identity.peer not in inviter.members:  # noqa: ASYNC110 (no event to await)
                await asyncio.sleep(0.005)
        await joined.close()
        await inviter.transport.close()

    run(work)


@pytest.mark.parametrize("n_losses", [1, MAX_HANG_UPS + 1])
def test_interrupted_request_is_repeated_with_the_same_key(n_losses, monkeypatch):
    monkeypatch.setattr("peer.links.join_client.RETRY_PAUSE_S", 0.0)
    keys = []

    class FlakyInviter(Inviter):
        def _admit(self, link, request):
            keys.append(request.key)
            if len(keys) <= n_losses:
                self.transport.disconnect(link)
            else:
                super()._admit(link, request)

    async def work():
        inviter = FlakyInviter()
        link = make_invite_link(await inviter.open())
        if n_losses > MAX_HANG_UPS:
            with pytest.raises(ControlError, match="hung up"):
                await join(link, "pi")
        else:
            await join(link, "pi")
            assert inviter.names == ["pi"]
        await inviter.transport.close()

    run(work)
    assert len(keys) == min(n_losses, MAX_HANG_UPS) + 1
    assert len(set(keys)) == 1


def test_delegated_inviter_can_admit_members() -> None:
    async def work() -> None:
        founder = Inviter(may_invite=True)
        second = Inviter(await join(make_invite_link(await founder.open()), "second"))
        assert second.identity.may_invite
        third = await join(
            make_invite_link(await second.open(), inviter=second.identity.peer), "third"
        )
        assert third.network == FOUNDER.network
        assert third.certificate.invited_by == second.identity.peer
        for side in (founder, second):
            await side.transport.close()

    run(work)


def test_invite_addresses_are_tried_in_order() -> None:
    async def work() -> None:
        inviter, squatter = Inviter(), Inviter(OTHER)
        other_port = await squatter.open()
        link = make_invite_link(
            await inviter.open(), f"{HOST}:{free_port()}", f"{HOST}:{other_port}"
        )
        assert (await join(link, "cellar")).network == FOUNDER.network
        assert squatter.tokens == {TOKEN}
        assert not [event for event in squatter.events if isinstance(event, Received)]
        for side in (inviter, squatter):
            await side.transport.close()

    run(work)


@pytest.mark.parametrize(
    ("token", "expires", "says"),
    [(b"u" * 16, NOW + 86_400, "used already"), (TOKEN, NOW - 5, "expired")],
    ids=["unknown", "expired"],
)
def test_unknown_or_expired_invite_is_refused_with_reason(
    token: bytes, expires: int, says: str
) -> None:
    async def work() -> None:
        inviter = Inviter()
        with pytest.raises(ControlError, match=says) as refused:
            await join(
                make_invite_link(await inviter.open(), token=token, expires=expires), "cellar"
            )
        assert refused.value.exit == Exit.REFUSED
        assert refused.value.next is not None
        assert inviter.names == []
        await inviter.transport.close()

    run(work)


def test_slow_clock_is_reported_without_consuming_invite() -> None:
    async def work() -> None:
        inviter = Inviter()
        link = make_invite_link(await inviter.open())
        with pytest.raises(ControlError, match="clock is behind") as refused:
            await join(link, "cellar", wall=lambda: NOW - 7 * 86_400)
        assert clock_sync_command() in str(refused.value.next)
        assert (await join(link, "cellar")).network == FOUNDER.network
        await inviter.transport.close()

    run(work)


def test_join_fails_when_no_invite_is_open() -> None:
    async def work() -> None:
        inviter = Inviter()
        link = make_invite_link(await inviter.open())
        inviter.transport.set_join_allowed(False)
        with pytest.raises(ControlError, match="used already"):
            await join(link, "cellar")
        assert inviter.events == []
        await inviter.transport.close()

    run(work)


def test_unreachable_inviter_reports_error_per_address() -> None:
    async def work() -> None:
        async def banner(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.write(b"SSH-2.0-whatever\r\n")
            writer.close()

        server = await asyncio.start_server(banner, HOST, 0)
        ssh = server.sockets[0].getsockname()[1]
        with pytest.raises(ControlError, match="nothing listens") as failed:
            await join(make_invite_link(free_port(), f"{HOST}:{ssh}"), "cellar")
        assert "TLS" in str(failed.value)
        assert failed.value.exit == Exit.UNREACHABLE
        server.close()

    run(work)


def test_mistyped_link_opens_no_connection() -> None:
    async def work() -> None:
        inviter = Inviter()
        link = make_invite_link(await inviter.open())
        with pytest.raises(ControlError, match="once more") as failed:
            await join(link[:-1], "cellar")
        assert failed.value.exit == Exit.USAGE
        assert inviter.events == []
        await inviter.transport.close()

    run(work)


def test_inviter_sees_joiner_connect_and_disconnect() -> None:
    async def work() -> None:
        inviter = Inviter()
        await join(make_invite_link(await inviter.open()), "cellar")
        await inviter.transport.close()
        assert isinstance(inviter.events[0], Connected)
        assert isinstance(inviter.events[-1], Disconnected)

    run(work)


def test_join_falls_back_to_relay_connector() -> None:
    async def work() -> None:
        inviter, broker = Inviter(), parse_broker_url(f"mqtt://{HOST}:{free_port()}")
        port = await inviter.open()

        @asynccontextmanager
        async def connect_relay(settings: object, peer: bytes, timeout_s: float) -> Any:
            assert (settings, peer) == (broker, FOUNDER.peer)
            sock, _ = await connect((HOST, port), timeout_s)
            yield sock

        identity = await join(
            make_invite_link(free_port()), "cellar", (broker,), connect_relay=connect_relay
        )
        assert identity.network == FOUNDER.network
        await inviter.transport.close()

    run(work)


def test_inviter_that_has_moved_is_found_by_the_search():
    async def work():
        inviter = Inviter()
        stranger = Inviter(OTHER)
        announced = [(HOST, await stranger.open()), (HOST, await inviter.open())]
        locator = Mock(list_known=lambda texts: [(HOST, free_port())])
        locator.search = AsyncMock(return_value=announced)
        identity = await join(make_invite_link(free_port()), "cellar", locator=locator)
        assert identity.network == FOUNDER.network
        assert stranger.tokens == {TOKEN}
        await inviter.transport.close()
        await stranger.transport.close()

    run(work)


def test_silent_address_does_not_hold_up_the_next(monkeypatch):
    monkeypatch.setattr("peer.links.join_client.HANDSHAKE_S", 3600.0)

    async def work():
        inviter = Inviter()
        with socket.create_server((HOST, 0)) as silent:
            link = make_invite_link(await inviter.open(), f"{HOST}:{silent.getsockname()[1]}")
            identity = await asyncio.wait_for(join(link, "cellar"), 60)
        assert identity.network == FOUNDER.network
        await inviter.transport.close()

    run(work)


def test_owners_address_takes_the_port_of_the_link():
    invite = read_link(make_invite_link(9000))
    addresses = parse_inviter_addresses(["NAS.example", " 10.0.0.1:80", "fd00::1"], invite)
    assert addresses == (("nas.example", 9000), ("10.0.0.1", 80), ("fd00::1", 9000))
    for text in ("", "http://nas", "nas:0", "nas:99999"):
        with pytest.raises(ControlError) as refused:
            parse_inviter_addresses([text], invite)
        assert refused.value.exit == Exit.USAGE
