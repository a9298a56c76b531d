"""Tests for mDNS discovery on loopback. `tests/lan` covers networks with several hosts."""

from __future__ import annotations

import asyncio
import ipaddress
import secrets
import socket
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from zeroconf import DNSIncoming, DNSOutgoing, DNSPointer, DNSQuestion
from zeroconf.asyncio import AsyncServiceInfo

import peer.discovery.mdns as discovery
from peer.discovery import multicast
from peer.discovery.discovered_peers import SERVICE, generate_instance_name, write_txt
from peer.discovery.interfaces import MULTICAST_GROUP, Interface
from peer.discovery.mdns import NO_INTERFACE, Discovery
from peer.discovery.multicast import GOODBYE_S, Multicast

pytestmark = pytest.mark.slow_file

LOOPBACK = ["127.0.0.1"]
TIMEOUT_S = 60.0


def fail_on_discovery(address: tuple[str, int]) -> None:
    raise AssertionError(f"{address} was found")


async def wait_until(condition: Callable[[], bool]) -> None:
    """Poll until the condition holds. Background tasks and the kernel provide no event to await."""
    async with asyncio.timeout(TIMEOUT_S):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


def run(work: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(work())  # type: ignore[arg-type]


@pytest.fixture
def tag() -> str:
    """Return a unique network tag, because other tests may use the same loopback interface
    concurrently.
    """
    return secrets.token_hex(8)


def test_daemons_discover_each_other_until_goodbye(tag: str) -> None:
    async def work() -> None:
        found: dict[str, list[tuple[str, int]]] = {"a": [], "b": []}
        a = Discovery(tag, 1001, found["a"].append, LOOPBACK)
        b = Discovery(tag, 1002, found["b"].append, LOOPBACK)
        await a.start()
        await b.start()
        assert a.disabled_reason is None
        assert a.addresses() == ("127.0.0.1",)
        await wait_until(lambda: found == {"a": [("127.0.0.1", 1002)], "b": [("127.0.0.1", 1001)]})
        assert a.candidates() == (("127.0.0.1", 1002),)
        await b.stop()
        await wait_until(lambda: a.candidates() == ())
        await a.stop()

    run(work)


def test_all_addresses_of_a_neighbour_are_delivered(tag: str) -> None:
    """No socket is opened, because the announcement is handed over directly."""
    found = []
    instance = generate_instance_name()
    info = AsyncServiceInfo(
        SERVICE,
        f"{instance}.{SERVICE}",
        port=1002,
        properties=write_txt(tag, instance),
        parsed_addresses=["127.0.0.2", "127.0.0.3"],
    )

    async def work() -> None:
        browser = Discovery(tag, None, lambda *addresses: found.append(addresses), LOOPBACK)
        browser._choices = browser._poll_interfaces()
        browser._offer(instance, info)

    run(work)
    [addresses] = found
    assert sorted(addresses) == [("127.0.0.2", 1002), ("127.0.0.3", 1002)]


def test_stop_is_prompt_and_leaves_no_tasks(tag: str) -> None:
    async def work() -> None:
        a = Discovery(tag, 1001, fail_on_discovery, LOOPBACK)
        await a.start()
        async with asyncio.timeout(GOODBYE_S):
            await a.stop()
        assert asyncio.all_tasks() == {asyncio.current_task()}
        await a.stop()

    run(work)


def test_discovery_without_port_browses_only(tag: str) -> None:
    async def work() -> None:
        found: list[tuple[str, int]] = []
        a = Discovery(tag, 1001, fail_on_discovery, LOOPBACK)
        browser = Discovery(tag, None, found.append, LOOPBACK)
        await a.start()
        await browser.start()
        await wait_until(lambda: found == [("127.0.0.1", 1001)])
        await browser.stop()
        await a.stop()

    run(work)


def test_other_networks_are_ignored(tag: str) -> None:
    async def work() -> None:
        found: list[tuple[str, int]] = []
        a = Discovery(tag, 1001, found.append, LOOPBACK)
        stranger = Discovery(tag[::-1], 1002, fail_on_discovery, LOOPBACK)
        friend = Discovery(tag, 1003, found.append, LOOPBACK)
        for each in (a, stranger, friend):
            await each.start()
        await wait_until(lambda: set(found) == {("127.0.0.1", 1001), ("127.0.0.1", 1003)})
        for each in (a, stranger, friend):
            await each.stop()

    run(work)


def test_missing_interface_disables_discovery_with_reason(
    tag: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def work() -> None:
        a = Discovery(tag, 1001, fail_on_discovery, ["eth77"])
        await a.start()
        assert a.disabled_reason == NO_INTERFACE
        assert a.addresses() == ()
        await a.stop()

    run(work)
    assert caplog.messages == [
        "The configuration names the interface eth77, which this device does not have.",
        NO_INTERFACE,
    ]


def test_discovery_recovers_when_port_5353_becomes_available(
    tag: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    real = multicast.AsyncZeroconf
    refusals = [PermissionError(13, "Permission denied")] * 3

    def refusing(places: list[str]) -> Any:
        if refusals:
            raise refusals.pop()
        return real(places)

    monkeypatch.setattr(multicast, "AsyncZeroconf", refusing)
    monkeypatch.setattr(discovery, "POLL_S", 0.02)

    async def work() -> None:
        a = Discovery(tag, 1001, fail_on_discovery, LOOPBACK)
        await a.start()
        assert a.disabled_reason is not None
        assert a.disabled_reason.startswith("UDP port 5353 cannot be used (Permission denied)")
        assert a.addresses() == ("127.0.0.1",)
        await wait_until(lambda: a.disabled_reason is None)
        await a.stop()

    run(work)
    assert len(caplog.messages) == 1  # The failure is logged once despite the retries.


def test_address_change_is_announced_once_stable(tag: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def interface(name: str, *networks: str) -> Interface:
        return Interface(
            name, name, 1, tuple(ipaddress.ip_interface(network) for network in networks)
        )

    ours = interface("lo", "127.0.0.1/8")
    monkeypatch.setattr(
        discovery, "read_interfaces", lambda: [ours, interface("other", "127.0.0.9/8")]
    )
    monkeypatch.setattr(discovery, "POLL_S", 0.01)
    monkeypatch.setattr(discovery, "SETTLE_S", 0.3)
    # As in production, this outlasts the three initial announcements.
    monkeypatch.setattr(discovery, "ANNOUNCE_GAP_S", 0.6)

    async def work() -> None:
        nonlocal ours
        changes: list[tuple[str, ...]] = []
        found: list[tuple[str, int]] = []
        a = Discovery(
            tag, 1001, fail_on_discovery, ["lo"], on_change=lambda _: changes.append(a.addresses())
        )
        browser = Discovery(tag, None, lambda best, *_: found.append(best), ["other"])
        await browser.start()
        await a.start()
        await wait_until(lambda: found == [("127.0.0.1", 1001)])
        ours = interface("lo", "127.0.0.1/8", "127.0.0.2/8")
        await asyncio.sleep(0.1)  # This address is polled but disappears before it is stable.
        ours = interface("lo", "127.0.0.3/8")
        await wait_until(lambda: found == [("127.0.0.1", 1001), ("127.0.0.3", 1001)])
        assert changes == [("127.0.0.3",)]
        assert browser.candidates() == (("127.0.0.3", 1001),)
        await browser.stop()
        await a.stop()

    run(work)


def test_neighbour_is_reoffered_on_new_response(tag: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(discovery, "INITIAL_QUERY_INTERVALS_S", (0.3,))
    monkeypatch.setattr(discovery, "QUERY_INTERVAL_S", (0.3, 0.4))
    monkeypatch.setattr("peer.discovery.discovered_peers.OFFER_INTERVAL_S", 0.5)

    async def work() -> None:
        found: list[tuple[str, int]] = []
        a = Discovery(tag, 1001, found.append, LOOPBACK)
        b = Discovery(tag, 1002, lambda address: None, LOOPBACK)
        await a.start()
        await b.start()
        await wait_until(lambda: len(found) >= 3)
        assert set(found) == {("127.0.0.1", 1002)}
        await b.stop()
        await a.stop()

    run(work)


def test_overheard_responses_suppress_query(tag: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(discovery, "INITIAL_QUERY_INTERVALS_S", (0.1, 0.1))
    monkeypatch.setattr(discovery, "QUERY_INTERVAL_S", (0.1, 0.1))

    async def work() -> None:
        a = Discovery(tag, 1001, lambda address: None, LOOPBACK)
        queries: list[tuple[bool, float]] = []
        monkeypatch.setattr(
            a,
            "_query",
            lambda with_known_answers: queries.append((with_known_answers, a._last_round_at)),
        )
        await a.start()
        await wait_until(lambda: len(queries) == 4)
        # With no candidates, no query is suppressed.
        assert [with_known for with_known, _ in queries] == [True, True, False, False]
        turn, count = a._last_round_at, len(queries)
        a._candidates.observe("somebody", ("127.0.0.1", 1002), turn + 1e-6)
        await wait_until(lambda: len(queries) > count)
        assert queries[count][1] > turn  # One round passed without a query.
        await a.stop()

    run(work)


def test_partial_response_triggers_multicast_lookup(
    tag: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A unicast response would reach only one of the daemons that share UDP port 5353."""
    # Other daemons also query on loopback.
    ours = f"127.77.{secrets.randbelow(256)}.{1 + secrets.randbelow(254)}"
    monkeypatch.setattr(
        discovery,
        "read_interfaces",
        lambda: [Interface("lo", "lo", 1, (ipaddress.ip_interface(f"{ours}/8"),))],
    )
    instance = generate_instance_name()
    questions: list[DNSQuestion] = []

    async def work() -> None:
        a = Discovery(tag, None, fail_on_discovery, ["lo"])
        await a.start()
        with closing(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as other:
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            other.bind(("", 5353))
            other.setsockopt(
                socket.IPPROTO_IP,
                socket.IP_ADD_MEMBERSHIP,
                socket.inet_aton(MULTICAST_GROUP) + socket.inet_aton("127.0.0.1"),
            )
            other.setsockopt(
                socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton("127.0.0.1")
            )
            other.setblocking(False)
            half = DNSOutgoing(0x8400)
            half.add_answer_at_time(DNSPointer(SERVICE, 12, 1, 4500, f"{instance}.{SERVICE}"), 0)
            other.sendto(half.packets()[0], (MULTICAST_GROUP, 5353))
            async with asyncio.timeout(TIMEOUT_S):
                while not questions:
                    packet, (sender, _) = await asyncio.get_running_loop().sock_recvfrom(
                        other, 9000
                    )
                    if sender == ours:
                        questions.extend(
                            question
                            for question in DNSIncoming(packet).questions
                            if instance in question.name
                        )
        await a.stop()

    run(work)
    assert not any(question.unicast for question in questions)


def test_address_families_use_separate_sockets(monkeypatch: pytest.MonkeyPatch) -> None:
    opened = []

    def refusing(places: list[str]) -> Any:
        opened.append(places)
        raise OSError("refused")

    monkeypatch.setattr(multicast, "AsyncZeroconf", refusing)
    with pytest.raises(OSError, match="refused"):
        Multicast(["10.0.0.1", "fe80::1%2", "10.1.0.1", "fe80::1%3"], lambda *_: None)
    assert opened == [["10.0.0.1", "10.1.0.1"], [2, 3]]


@pytest.mark.parametrize("outcome", [True, False, OSError], ids=["answer", "timeout", "error"])
def test_finished_lookup_frees_its_slot(tag, monkeypatch, outcome):
    n_slots = discovery.MAX_LOOKUPS
    info = Mock(port=None)
    info.load_from_cache.return_value = False
    info.async_request = AsyncMock(side_effect=[outcome] * 2 * n_slots)
    monkeypatch.setattr(discovery, "AsyncServiceInfo", lambda *_: info)

    async def work() -> None:
        browser = Discovery(tag, None, fail_on_discovery, LOOPBACK)
        for n_bursts in (1, 2):
            for _ in range(n_slots + 1):
                browser._on_instance(Mock(), generate_instance_name(), True)
            await wait_until(lambda: not browser._tasks)
            assert info.async_request.await_count == n_bursts * n_slots

    run(work)


@pytest.fixture
def move_to(monkeypatch):
    """Provide a function that sets the only address of this device."""
    monkeypatch.setattr(discovery, "POLL_S", 0.01)
    monkeypatch.setattr(discovery, "SETTLE_S", 0.01)

    def set_address(address):
        interface = Interface("lo", "lo", 1, (ipaddress.ip_interface(f"{address}/8"),))
        monkeypatch.setattr(discovery, "read_interfaces", lambda: [interface])

    set_address("127.0.0.1")
    return set_address


def test_delayed_announcement_uses_the_current_address(tag, monkeypatch, move_to):
    monkeypatch.setattr(discovery, "ANNOUNCE_GAP_S", 2 * TIMEOUT_S)
    update = AsyncMock(return_value=[])
    monkeypatch.setattr(Multicast, "update", update)

    async def work() -> None:
        a = Discovery(tag, 1001, fail_on_discovery, ["lo"])
        await a.start()
        move_to("127.0.0.2")
        await wait_until(lambda: a.addresses() == ("127.0.0.2",))
        move_to("127.0.0.3")
        await wait_until(lambda: a.addresses() == ("127.0.0.3",))
        monkeypatch.setattr(discovery, "ANNOUNCE_GAP_S", 0.0)
        await wait_until(lambda: update.called)
        await a.stop()

    run(work)
    assert [call.args[0] for call in update.call_args_list] == [["127.0.0.3"]]


def test_change_is_reported_and_announced_despite_errors(tag, monkeypatch, move_to):
    monkeypatch.setattr(discovery, "ANNOUNCE_GAP_S", 0.0)
    monkeypatch.setattr("peer.background_loops.FIRST_DELAY_S", 0.01)
    update = AsyncMock(side_effect=[KeyError, []])
    monkeypatch.setattr(Multicast, "update", update)
    on_change = Mock(side_effect=[KeyError, None])

    async def work() -> None:
        a = Discovery(tag, 1001, fail_on_discovery, ["lo"], on_change)
        await a.start()
        move_to("127.0.0.2")
        await wait_until(lambda: update.call_count == 2)
        await a.stop()

    run(work)
    assert on_change.call_count == 2


def test_vanished_ipv6_address_is_an_ordinary_failure():
    async def work() -> None:
        with pytest.raises(OSError, match="9999"):
            Multicast(["fe80::dead:beef%9999"], lambda *_: None)

    run(work)
