"""An mDNS endpoint that combines one zeroconf instance per address family.

On macOS an IPv6 socket cannot join an IPv4 group, so a dual-stack zeroconf instance receives only
IPv6. Separate instances are used on every platform, so that all platforms run the same tested code.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence

from zeroconf import (  # type: ignore[attr-defined]  # The DNS classes are missing from zeroconf's __all__ but kept for compatibility.
    DNSOutgoing,
    DNSPointer,
    DNSQuestion,
    RecordUpdate,
    RecordUpdateListener,
    Zeroconf,
    current_time_millis,
)
from zeroconf.asyncio import AsyncServiceInfo, AsyncZeroconf

from .discovered_peers import SERVICE, parse_instance_name

GOODBYE_S = 1.0
"""Shutdown timeout in seconds. Sending three goodbye packets takes 0.25 s."""

PTR, INTERNET = 12, 1

InstanceCallback = Callable[[Zeroconf, str, bool], None]
"""A callback that takes the receiving Zeroconf, the instance name, and True for an announcement or
False for a goodbye.
"""


class _InstanceListener(RecordUpdateListener):
    """A zeroconf listener that calls back when a peer's mDNS service appears or disappears.

    zeroconf reports a record before caching it, so the callbacks are deferred until the whole
    packet has been cached.
    """

    def __init__(self, on_instance: InstanceCallback) -> None:
        super().__init__()
        self._on_instance = on_instance
        self._pending: dict[str, bool] = {}
        self._zeroconf: Zeroconf | None = None

    def async_update_records(self, zc: Zeroconf, now: float, records: list[RecordUpdate]) -> None:
        self._zeroconf = zc
        for update in records:
            record = update.new
            if isinstance(record, DNSPointer) and record.name.lower() == SERVICE:
                instance = parse_instance_name(record.alias)
                if instance is not None:
                    self._pending[instance] = not record.is_expired(now)

    def async_update_records_complete(self) -> None:
        pending, self._pending = self._pending, {}
        for instance, is_present in pending.items():
            assert self._zeroconf is not None
            self._on_instance(self._zeroconf, instance, is_present)


class Multicast:
    """An mDNS endpoint that announces this peer and queries for others from the given local IP
    addresses.

    One working address family is enough, because containers often have unusable IPv6. Construction
    raises OSError if neither works.
    """

    def __init__(self, addresses: Sequence[str], on_instance: InstanceCallback) -> None:
        if logging.getLogger("zeroconf").level in (logging.NOTSET, logging.WARNING):
            # zeroconf logs a warning with a traceback whenever a cable is unplugged. Discovery
            # reports the relevant failures itself.
            logging.getLogger("zeroconf").setLevel(logging.ERROR)
        self._open: list[tuple[AsyncZeroconf, list[str]]] = []
        errors = []
        for family in _split_by_family(addresses):
            try:
                zeroconf = AsyncZeroconf(_name_interfaces(family))
            except OSError as error:
                errors.append(error)
                continue
            except RuntimeError as error:
                # zeroconf raises this for an IPv6 address that has just vanished.
                errors.append(OSError(str(error)))
                continue
            # Register before the first await. A record cached before that would count as a known
            # answer and go unreported for a minute.
            zeroconf.zeroconf.async_add_listener(_InstanceListener(on_instance), None)
            self._open.append((zeroconf, family))
        if not self._open:
            raise errors[0]

    async def start(self, describe: Callable[[], AsyncServiceInfo] | None) -> list[Awaitable[None]]:
        """Wait until the mDNS sockets are ready, then advertise the service record built by the
        optional `describe` callback.

        Return awaitables that complete once the service has been announced three times.
        """
        announcing = []
        for zeroconf, _ in self._open:
            await zeroconf.zeroconf.async_wait_for_start()
            if describe is not None:
                # `cooperating_responders` disables probing, which random instance names do not
                # need.
                announcing.append(
                    await zeroconf.async_register_service(describe(), cooperating_responders=True)
                )
        return announcing

    def can_update(self, addresses: Sequence[str]) -> bool:
        """Return True if `addresses` are of exactly the address families that are open."""
        wanted = [":" in family[0] for family in _split_by_family(addresses)]
        return wanted == [":" in family[0] for _, family in self._open]

    async def update(
        self, addresses: Sequence[str], describe: Callable[[], AsyncServiceInfo] | None
    ) -> list[Awaitable[None]]:
        """Rebind to new local addresses and announce the service again, as `start` does."""
        announcing = []
        for (zeroconf, family), updated in zip(
            self._open, _split_by_family(addresses), strict=True
        ):
            family[:] = updated
            # The service is updated first, because rebinding announces whatever is registered.
            if describe is not None:
                announcing.append(await zeroconf.async_update_service(describe()))
            await zeroconf.async_update_interfaces(_name_interfaces(family))
        return announcing

    async def retry_unbound_addresses(self) -> None:
        """Retry addresses that could not be bound yet. IPv6 duplicate address detection delays a
        new address by 1 to 2 s.
        """
        for zeroconf, addresses in self._open:
            if len(zeroconf.zeroconf.engine.senders) < len(addresses):
                await zeroconf.async_update_interfaces(_name_interfaces(addresses))

    def query(self, with_known_answers: bool) -> None:
        """Send a multicast query for Chinwag instances, optionally with known-answer
        suppression.
        """
        for zeroconf, _ in self._open:
            question = DNSOutgoing(0)
            question.add_question(DNSQuestion(SERVICE, PTR, INTERNET))
            if with_known_answers:
                now = current_time_millis()
                for record in zeroconf.zeroconf.cache.get_all_by_details(SERVICE, PTR, INTERNET):
                    if not record.is_stale(now):
                        question.add_answer_at_time(record, now)
            zeroconf.zeroconf.async_send(question)

    async def close(self) -> None:
        """Send goodbye packets and close the sockets within GOODBYE_S seconds."""
        await asyncio.gather(*(_close(zeroconf) for zeroconf, _ in self._open))


def _split_by_family(addresses: Sequence[str]) -> list[list[str]]:
    """Return the IPv4 and the IPv6 addresses, omitting a family that has none."""
    ipv4 = [address for address in addresses if ":" not in address]
    ipv6 = [address for address in addresses if ":" in address]
    return [family for family in (ipv4, ipv6) if family]


def _name_interfaces(addresses: Sequence[str]) -> list[str | int]:
    """Replace each address that has a zone by that index. zeroconf ignores the zone, and would take
    the first interface with the address.
    """
    return [int(each.partition("%")[2]) if "%" in each else each for each in addresses]


async def _close(zeroconf: AsyncZeroconf) -> None:
    try:
        async with asyncio.timeout(GOODBYE_S):
            await zeroconf.async_close()
    except TimeoutError:
        zeroconf.zeroconf.engine.close()
