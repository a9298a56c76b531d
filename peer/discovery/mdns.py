"""Service announcement and browsing with mDNS and DNS-SD (RFC 6762, RFC 6763), using zeroconf.

Results are only dialing hints. mDNS is unauthenticated, so names, tags and goodbyes can be forged.
A forgery costs one failed TLS handshake, and all state is bounded against floods.

Each start uses a new random 32-character instance name. It reveals nothing about the device, and a
restarted daemon is never confused with its stale record. Collisions are negligible, so the three
probes of RFC 6762 section 8.1 are skipped, which saves 1.2 s at startup. The TXT record holds `v`
(protocol versions), `n` (an opaque network tag) and `i` (the instance name, to detect mixed-up
records).

Queries request multicast responses, never unicast (QU). Daemons on one computer share UDP port
5353, so a unicast response would reach only one, and the others would wait a second for the next
query. Multicast responses also save other peers from querying.

zeroconf's own browser reports a service once and then only every 75 minutes. This module keeps
querying, so that a neighbour is offered again after a partition or a failed dial. A peer that
overhears responses skips its query, which leaves about one query per minute per network. Queries in
the first minute use known-answer suppression (RFC 6762 section 7.1).
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Protocol

from zeroconf import DNSQuestionType, Error, Zeroconf
from zeroconf.asyncio import AsyncServiceInfo

from ..background_loops import start_loop
from .discovered_peers import (
    SERVICE,
    Candidates,
    generate_instance_name,
    is_matching_txt,
    write_txt,
)
from .interfaces import (
    InterfaceChoice,
    InterfaceSetting,
    IPNetwork,
    check_multicast_join,
    choose_interfaces,
    find_unknown_interfaces,
    list_advertised_addresses,
    list_local_addresses,
    list_multicast_sources,
    networks_of,
    rank_dial_addresses,
    read_interfaces,
)
from .multicast import Multicast

if TYPE_CHECKING:
    from ..core.events import Address

log = logging.getLogger(__name__)

MAX_LOOKUPS = 16
"""Maximum concurrent port and address lookups. They are needed only for responders that omit these
records from their answer.
"""

LOOKUP_MS = 3000
"""Timeout of a port and address lookup in milliseconds, long enough for one retransmission."""

FIRST_QUERY_DELAY_S = (0.02, 0.12)
"""Range of the random delay before the first query, which desynchronizes computers that start
together (RFC 6762 section 5.2).
"""

INITIAL_QUERY_INTERVALS_S = (1.0, 2.0, 4.0, 8.0, 16.0, 30.0)
"""Seconds between the initial queries. The interval about doubles (RFC 6762 section 5.2)."""

QUERY_INTERVAL_S = (45.0, 75.0)
"""Range of the random interval between later queries.

This deliberately departs from RFC 6762 section 5.2, which requires the interval to go on doubling
up to an hour. The whole network shares these queries, and a healed partition must be noticed
sooner.
"""

POLL_S = 2.0
"""Seconds between interface polls, which take 0.2 ms. zeroconf does not monitor interfaces, and no
portable notification exists.
"""

SETTLE_S = 1.0
"""Seconds for which addresses must be stable after a change. Switching from cable to Wi-Fi gives
three sets within a second.
"""

ANNOUNCE_GAP_S = 10.0
"""Minimum seconds between announcements, so that a flapping interface does not flood the
network.
"""

BROWSE_DURATION_S = 1.5
"""Duration of a single search. Neighbours respond within 0.6 s, and a lost query is repeated after
1 s.
"""

NO_INTERFACE = (
    "No network interface is up, so no neighbour can be found; it is tried again every few seconds."
)


class AddressCallback(Protocol):
    """A function that receives a neighbour's best address, followed by its other addresses."""

    def __call__(self, address: Address, /, *fallbacks: Address) -> None: ...


class Discovery:
    """Announces this daemon over mDNS and reports the addresses of other members.

    If UDP port 5353 or the network is unavailable, `disabled_reason` explains why and startup is
    retried at every interface poll. No exception is raised, because a daemon can run with static
    addresses alone.

    Parameters
    ----------
    tag
        Network tag. Daemons with a different tag are ignored. None browses all networks.
    port
        TCP port to announce, or None to browse only.
    deliver
        Called on the event loop with the addresses of each neighbour, and again whenever it is
        rediscovered.
    interfaces
        "auto", or a sequence of interface names and IP addresses.
    on_change
        Called with the new choice of interfaces when any local address changes.
    """

    def __init__(
        self,
        tag: str | None,
        port: int | None,
        deliver: AddressCallback,
        interfaces: InterfaceSetting = "auto",
        on_change: Callable[[Sequence[InterfaceChoice]], None] | None = None,
    ) -> None:
        self.instance = generate_instance_name()
        self.disabled_reason: str | None = "Discovery has not been started."
        self._tag = tag
        self._port = port
        self._deliver = deliver
        self._wanted = interfaces
        self._on_change = on_change
        self._candidates = Candidates()
        self._choices: Sequence[InterfaceChoice] = ()
        self._reported: Sequence[InterfaceChoice] = ()
        """The choices that the caller knows. They lag behind if `on_change` has failed."""
        self._multicast: Multicast | None = None
        self._announced_indexes: list[int] = []
        self._is_announcement_due = True
        self._announced = float("-inf")
        self._last_round_at = 0.0
        self._tasks: set[asyncio.Task[None]] = set()
        self._query_task: asyncio.Task[None] | None = None
        self._lookups: set[str] = set()

    async def start(self) -> None:
        """Announce the service, start querying and monitor the interfaces."""
        self._choices = self._poll_interfaces()
        self._reported = self._choices
        for name in find_unknown_interfaces(
            [choice.interface for choice in self._choices], self._wanted
        ):
            log.warning(
                "The configuration names the interface %s, which this device does not have.", name
            )
        await self._start_multicast()
        self._tasks.add(start_loop("mDNS interfaces", self._watch))

    async def stop(self) -> None:
        """Send mDNS goodbyes and stop all background tasks. This takes about 0.25 s."""
        for task in [*self._tasks]:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self.disabled_reason = "Discovery has been stopped."
        await self._close()

    @property
    def choices(self) -> Sequence[InterfaceChoice]:
        """The current choice of interfaces."""
        return self._choices

    def addresses(self) -> tuple[str, ...]:
        """Return up to eight local addresses to advertise, IPv4 first."""
        return list_advertised_addresses(self._choices)

    def candidates(self) -> tuple[Address, ...]:
        """Return the addresses of discovered neighbours, least recently seen first."""
        return self._candidates.addresses

    # Announcing and interface monitoring

    async def _start_multicast(self) -> None:
        sources = self._list_sources()
        if not sources:
            self._report_disabled(NO_INTERFACE)
            return
        try:
            self._multicast = Multicast(sources, self._on_instance)
        except OSError as error:
            self._report_disabled(
                f"UDP port 5353 cannot be used ({error.strerror or error}), so neighbours on this network cannot be found; "
                "static addresses and invites work, and it is tried again every few seconds."
            )
            return
        self.disabled_reason = None
        try:
            for announcing in await self._multicast.start(self._describe):
                self._spawn(announcing)
        except (Error, OSError) as error:
            await self._close()
            self._report_disabled(
                f"mDNS could not be started, so neighbours cannot be found ({error}); static addresses work."
            )
            return
        self._finish_announcement()

    def _finish_announcement(self) -> None:
        self._announced = asyncio.get_running_loop().time()
        self._announced_indexes = _list_indexes(self._choices)
        self._is_announcement_due = False
        self._restart_queries()

    async def _close(self) -> None:
        self._announced_indexes = []
        multicast, self._multicast = self._multicast, None
        if multicast is not None:
            await multicast.close()

    def _report_disabled(self, reason: str) -> None:
        if reason != self.disabled_reason:
            log.warning(reason)
        self.disabled_reason = reason

    def _list_sources(self) -> list[str]:
        """Return the usable multicast source addresses. An interface that refuses multicast would
        prevent zeroconf from starting.
        """
        return [
            source
            for source in list_multicast_sources(self._choices)
            if ":" in source or check_multicast_join(source) is None
        ]

    @property
    def _describe(self) -> Callable[[], AsyncServiceInfo] | None:
        return self._build_service_info if self._port is not None else None

    def _build_service_info(self) -> AsyncServiceInfo:
        assert self._tag is not None, "only a member of a network announces itself"
        addresses = [str(network.ip) for network in networks_of(self._choices)]
        return AsyncServiceInfo(
            SERVICE,
            f"{self.instance}.{SERVICE}",
            port=self._port,
            properties=write_txt(self._tag, self.instance),
            server=f"{self.instance}.local.",
            parsed_addresses=addresses,
        )

    def _poll_interfaces(self) -> Sequence[InterfaceChoice]:
        try:
            return choose_interfaces(read_interfaces(), self._wanted)
        except OSError:
            return self._choices

    async def _watch(self) -> None:
        """Keep the responder on the current interfaces.

        Addresses can vanish during any wait, so they are read again before each use. An
        announcement that is too early or fails stays due for a later poll.
        """
        while True:
            await asyncio.sleep(POLL_S)
            await self._adopt_when_stable()
            now = asyncio.get_running_loop().time()
            if self._multicast is None:
                await self._start_multicast()
            elif not self._is_announcement_due:
                await self._multicast.retry_unbound_addresses()
            elif now >= self._announced + ANNOUNCE_GAP_S and not await self._update_multicast():
                await self._close()
                await self._adopt_when_stable()
                await self._start_multicast()

    async def _adopt_when_stable(self) -> None:
        """Read the interfaces. If they have changed, wait until they are stable and report them."""
        choices = self._poll_interfaces()
        if not _has_changed(self._reported, choices):
            return
        # Containers may come and go without pause, so only the interfaces in use must settle.
        while True:
            # Even a link that comes back unchanged may have missed its neighbours' announcements.
            if _snapshot_interfaces(choices) != _snapshot_interfaces(self._choices):
                self._is_announcement_due = True
            await asyncio.sleep(SETTLE_S)
            previous = choices
            choices = self._poll_interfaces()
            if _snapshot_interfaces(previous) == _snapshot_interfaces(choices):
                break
        self._choices = choices
        if self._on_change is not None:
            self._on_change(choices)
        self._reported = choices

    async def _update_multicast(self) -> bool:
        """Move the running responder to new addresses of the same interfaces, which needs no
        goodbye. Return False if it must be restarted instead.
        """
        if self._announced_indexes != _list_indexes(self._choices):
            return False
        sources = self._list_sources()
        if self._multicast is None or not self._multicast.can_update(sources):
            return False
        try:
            for announcing in await self._multicast.update(sources, self._describe):
                self._spawn(announcing)
        except Error, OSError, RuntimeError:
            return False
        self._finish_announcement()
        return True

    # Browsing

    def _restart_queries(self) -> None:
        if self._query_task is not None:
            self._query_task.cancel()
        self._query_task = self._spawn(start_loop("mDNS queries", self._query_periodically))

    async def _query_periodically(self) -> None:
        await asyncio.sleep(random.uniform(*FIRST_QUERY_DELAY_S))
        for gap in INITIAL_QUERY_INTERVALS_S:
            self._query(with_known_answers=True)
            await asyncio.sleep(gap)
        while True:
            # Skip the query if at least half of the known peers have answered one since the last
            # round.
            if (
                self._candidates.count_seen_since(self._last_round_at) * 2 < len(self._candidates)
                or not self._candidates
            ):
                self._query(with_known_answers=False)
            self._last_round_at = asyncio.get_running_loop().time()
            await asyncio.sleep(random.uniform(*QUERY_INTERVAL_S))

    def _query(self, with_known_answers: bool) -> None:
        if self._multicast is not None:
            self._multicast.query(with_known_answers)

    def _on_instance(self, zeroconf: Zeroconf, instance: str, is_present: bool) -> None:
        if not is_present:
            self._candidates.forget(instance)
        elif instance != self.instance:
            info = AsyncServiceInfo(SERVICE, f"{instance}.{SERVICE}")
            if info.load_from_cache(zeroconf):
                self._offer(instance, info)
            elif instance not in self._lookups and len(self._lookups) < MAX_LOOKUPS:
                self._lookups.add(instance)
                self._spawn(self._look_up(instance, info, zeroconf))

    async def _look_up(self, instance: str, info: AsyncServiceInfo, zeroconf: Zeroconf) -> None:
        try:
            if await info.async_request(zeroconf, LOOKUP_MS, DNSQuestionType.QM):
                self._offer(instance, info)
        finally:
            self._lookups.discard(instance)

    def _offer(self, instance: str, info: AsyncServiceInfo) -> None:
        if not info.port or not is_matching_txt(info.text or b"", self._tag, instance):
            return
        hosts = rank_dial_addresses(info.parsed_scoped_addresses(), self._choices)
        addresses = [(host, info.port) for host in hosts]
        now = asyncio.get_running_loop().time()
        if addresses and self._candidates.observe(instance, addresses[0], now):
            self._deliver(*addresses)

    # Background tasks

    def _spawn(self, work: Awaitable[None]) -> asyncio.Task[None]:
        task = asyncio.ensure_future(work)
        assert isinstance(task, asyncio.Task)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            log.error("Discovery: %s", task.exception(), exc_info=task.exception())


async def browse(tag: str | None, interfaces: InterfaceSetting) -> list[tuple[Address, ...]]:
    """Search once, and return the ranked addresses of each daemon that has this network tag."""
    found: dict[Address, tuple[Address, ...]] = {}

    def collect(address: Address, *fallbacks: Address) -> None:
        found[address] = (address, *fallbacks)

    discovery = Discovery(tag, None, collect, interfaces)
    await discovery.start()
    try:
        await asyncio.sleep(BROWSE_DURATION_S)
    finally:
        await discovery.stop()
    return list(found.values())


def _has_changed(before: Sequence[InterfaceChoice], after: Sequence[InterfaceChoice]) -> bool:
    if list_local_addresses(before) != list_local_addresses(after):
        return True
    return _snapshot_interfaces(before) != _snapshot_interfaces(after)


def _list_indexes(choices: Sequence[InterfaceChoice]) -> list[int]:
    return [index for index, _ in _snapshot_interfaces(choices)]


def _snapshot_interfaces(
    choices: Sequence[InterfaceChoice],
) -> list[tuple[int, tuple[IPNetwork, ...]]]:
    """Return the index and networks of each selected interface, for detecting changes.

    The index matters because a reattached adapter has the same addresses under a new index. It has
    lost its multicast memberships, and packets sent through the old index are dropped.
    """
    return [(choice.interface.index, choice.networks) for choice in choices if choice.is_used]
