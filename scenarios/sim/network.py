"""A simulated network of TCP-like ordered byte streams with latency, packet loss and partitions.

A live stream never reorders or drops data. A lost packet causes a retransmission delay, and
repeated losses break the connection. A broken connection is often half-open, and data in flight may
arrive long after a replacement link has been established.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, Final

from peer.core import events as ev
from peer.core.events import Address, LinkId
from protocol.forwarding.addresses import is_forwarded
from protocol.forwarding.messages import StreamMessage
from protocol.membership.identity import PeerId

from .event_queue import EventQueue
from .forwarded_links import ForwardedLinks
from .inputs_and_results import NetworkConditions
from .link_model import MIN_LATENCY_S, LinkModel, TrafficMeter

if TYPE_CHECKING:
    from .host import SimulatedHost

DIAL_TIMEOUT_S: Final = 5.0
"""The time after which an unanswered connection attempt fails."""

HANDSHAKE_TRIPS: Final = 3
"""The number of one-way trips in the TCP and TLS handshakes."""

MAX_HALF_OPEN_S: Final = 40.0
"""The maximum time for which an idle endpoint remains unaware that its link is broken."""

MAX_LATE_DELIVERY_S: Final = 20.0
"""The maximum extra delay of data that was in flight when its link broke."""


@dataclass(slots=True)
class SimulatedLink:
    """The state of one simulated TCP connection.

    Each two-element field has the connecting host's value first and the accepting host's second.
    """

    id: LinkId
    ends: tuple[int, int]
    is_open: list[bool] = field(default_factory=lambda: [False, False])
    arrival: list[float] = field(default_factory=lambda: [0.0, 0.0])
    sent_until: list[float] = field(default_factory=lambda: [0.0, 0.0])
    is_dead: list[bool] = field(default_factory=lambda: [False, False])
    late_until: list[float] = field(default_factory=lambda: [0.0, 0.0])
    held: list[list[bytes | None]] = field(default_factory=lambda: [[], []])
    is_relayed: bool = False

    def end(self, host: int) -> int:
        return 0 if self.ends[0] == host else 1


@dataclass(slots=True, eq=False)
class Barrier:
    """A filter that blocks traffic from `sources` to all other hosts.

    `is_both` also blocks the reverse direction, and `is_total` also blocks traffic among the
    sources.
    """

    sources: frozenset[int]
    is_both: bool = False
    is_total: bool = False

    def stops(self, source: int, target: int) -> bool:
        if source in self.sources:
            return self.is_total or target not in self.sources
        return self.is_both and target in self.sources


def make_relay_address(host: SimulatedHost) -> Address:
    """Return the address at which `host` is reachable through the relay broker."""
    return f"relay://{host.peer.hex()}", 0


class SimulatedNetwork:
    """The network that connects simulated hosts, delivers their data and counts the bytes they
    transfer.
    """

    def __init__(
        self,
        conditions: NetworkConditions,
        queue: EventQueue,
        random: Random,
        hosts: Sequence[SimulatedHost],
    ) -> None:
        self._queue, self._random, self._hosts = queue, random, hosts
        self.links: dict[LinkId, SimulatedLink] = {}
        self._links_by_host: list[dict[LinkId, SimulatedLink]] = [{} for _ in hosts]
        self.barriers: list[Barrier] = []
        self._meter = TrafficMeter(queue, len(hosts))
        self.bytes_sent = self._meter.bytes_sent
        self.bytes_received = [0] * len(hosts)
        self._hosts_by_address: dict[Address, SimulatedHost] = {
            address: h for h in hosts for address in (h.address, make_relay_address(h))
        }
        self.elsewhere: frozenset[int] = frozenset()
        """Hosts on a second network."""
        self.has_broker = True
        self.blocked_dials = set(conditions.blocked_dials)
        self._next = 1
        self._forwarded = ForwardedLinks(queue, hosts, self._allocate_link_id)
        self._reach: list[frozenset[int]] | None = None
        if conditions.topology is not None:
            near: list[set[int]] = [set() for _ in hosts]
            for a, b in conditions.topology:
                near[a].add(b)
                near[b].add(a)
            self._reach = [frozenset(n) for n in near]
        self.model = LinkModel(conditions, random)

    def list_reachable(self, host: int) -> list[int]:
        """Return the sorted hosts that `host` can reach directly or through the relay broker,
        ignoring injected partitions.
        """
        if self._reach is None:
            candidates = [h.number for h in self._hosts if h.number != host]
        else:
            candidates = sorted(self._reach[host])
        return [
            other
            for other in candidates
            if self.has_broker or self._are_on_same_network(host, other)
        ]

    def list_local(self, host: int) -> list[int]:
        """Return the indices of the hosts that `host` can reach directly on its local network,
        without the relay server.
        """
        return [
            other for other in self.list_reachable(host) if self._are_on_same_network(host, other)
        ]

    def _are_on_same_network(self, host: int, other: int) -> bool:
        """Return True if both hosts are on the same local network."""
        return (host in self.elsewhere) == (other in self.elsewhere)

    def is_stopped(self, source: int, target: int) -> bool:
        return any(b.stops(source, target) for b in self.barriers)

    def open_ends(self, host: int) -> set[LinkId]:
        """Return the ids of the links that are open at this host's end."""
        direct = {k.id for k in self._links_of(host) if k.is_open[k.end(host)]}
        return direct | self._forwarded.list_open(host)

    def neighbours(self, host: int) -> list[int]:
        """Return the hosts connected to `host` by a link that is open at both ends."""
        return sorted({k.ends[1 - k.end(host)] for k in self._links_of(host) if all(k.is_open)})

    # Operations requested by hosts

    def dial(self, host: SimulatedHost, address: Address, expected: PeerId | None) -> None:
        if is_forwarded(address[0]):
            self._forwarded.dial(host, address, expected)
            return
        other = self._hosts_by_address.get(address)
        if other is not None and (host.number, other.number) in self.blocked_dials:
            self._fail(host, address, "no answer", DIAL_TIMEOUT_S)
            return
        has_route = other is not None and (
            self._reach is None or other.number in self._reach[host.number] or other is host
        )
        if has_route and other is not None:
            if ev.is_relayed(address[0]):
                has_route = self.has_broker
            else:
                has_route = self._are_on_same_network(host.number, other.number)
        if other is None or not has_route:
            self._fail(host, address, "no route", MIN_LATENCY_S)
        elif self.is_stopped(host.number, other.number) or self.is_stopped(
            other.number, host.number
        ):
            self._fail(host, address, "no answer", DIAL_TIMEOUT_S)
        elif not other.is_up:
            is_off = other.is_silent
            self._fail(
                host,
                address,
                "no answer" if is_off else "refused",
                DIAL_TIMEOUT_S if is_off else 2 * self._delay(host, other),
            )
        else:
            trips = HANDSHAKE_TRIPS * self._delay(host, other)
            self._queue.after(
                trips,
                self._complete_handshake,
                (host, other, address, expected, host.boots, other.boots),
            )

    def send(self, link_id: LinkId, source: int, data: bytes) -> None:
        if link_id in self._forwarded:
            self._forwarded.send(link_id, data)
            return
        link = self.links.get(link_id)
        if link is None or not link.is_open[link.end(source)]:
            return
        self._transmit(link, link.end(source), data)

    def close(self, link_id: LinkId, source: int) -> None:
        """Close one end of a link. The other end is notified after all earlier data has arrived."""
        if link_id in self._forwarded:
            self._forwarded.close(link_id)
            return
        link = self.links.get(link_id)
        if link is not None and link.is_open[link.end(source)]:
            link.is_open[link.end(source)] = False
            self._transmit(link, link.end(source), None)

    def to_stream_end(self, host: SimulatedHost, message: StreamMessage) -> None:
        self._forwarded.deliver(host, message)

    # Fault injection

    def power_off(self, host: int, *, is_silent: bool) -> None:
        """Close all links of a host. Unless `is_silent`, notify the other ends, as the kernel does
        when only the daemon is killed.
        """
        self._forwarded.power_off(host)
        for link in self._links_of(host):
            end = link.end(host)
            link.is_open[end] = False
            if is_silent:
                link.is_dead[end] = True
            else:
                self._transmit(link, end, None)

    def reset_stale_links(self, host: int) -> None:
        """Reset the half-open links that remain from before `host` rebooted."""
        for link in self._links_of(host):
            if not link.is_open[link.end(host)]:
                self._queue.after(
                    2 * MIN_LATENCY_S + self._random.random(),
                    self._notify_closed,
                    (link, 1 - link.end(host), "reset"),
                )

    def break_links(self, hosts: Sequence[int], share: float) -> None:
        """Break each connection of `hosts` with probability `share`. One endpoint sees the failure
        at once, and the other after a delay.
        """
        for link in [
            k
            for k in self.links.values()
            if (k.ends[0] in hosts or k.ends[1] in hosts) and all(k.is_open)
        ]:
            if self._random.random() < share:
                self._break(link)

    def split_networks(self, elsewhere: frozenset[int]) -> None:
        """Split the hosts into two LANs, with those in `elsewhere` on the second, and break all
        direct connections between the LANs.
        """
        self.elsewhere = elsewhere
        for link in [
            k
            for k in self.links.values()
            if all(k.is_open) and not k.is_relayed and not self._are_on_same_network(*k.ends)
        ]:
            self._break(link)

    def switch_broker(self, *, is_on: bool) -> None:
        """Turn the simulated relay server on or off. Turning it off breaks all connections that
        pass through it.
        """
        self.has_broker = is_on
        for link in [
            k for k in self.links.values() if all(k.is_open) and k.is_relayed and not is_on
        ]:
            self._break(link)

    def raise_barrier(self, barrier: Barrier) -> None:
        self.barriers.append(barrier)

    def lift_barrier(self, barrier: Barrier) -> None:
        """End an injected network blockage and deliver the data that it held back, in order."""
        self.barriers.remove(barrier)
        for link in list(self.links.values()):
            for direction in (0, 1):
                if link.held[direction] and not self.is_stopped(
                    link.ends[direction], link.ends[1 - direction]
                ):
                    waiting, link.held[direction] = link.held[direction], []
                    for data in waiting:
                        self._transmit(link, direction, data)

    # Stream delivery

    def _complete_handshake(
        self,
        host: SimulatedHost,
        other: SimulatedHost,
        address: Address,
        expected: PeerId | None,
        boots: int,
        other_boots: int,
    ) -> None:
        if not host.is_up or host.boots != boots:
            return
        if (
            not other.is_up
            or other.boots != other_boots
            or self.is_stopped(host.number, other.number)
        ):
            host.feed(ev.DialFailed(address, "no answer"))
            return
        if expected is not None and other.peer != expected:
            host.feed(ev.DialFailed(address, "another peer answers there", is_other_peer=True))
            return
        is_relayed = ev.is_relayed(address[0])
        if not (
            self.has_broker if is_relayed else self._are_on_same_network(host.number, other.number)
        ):
            host.feed(ev.DialFailed(address, "no answer"))
            return
        ends = (host.number, other.number)
        link = SimulatedLink(self._allocate_link_id(), ends, [True, True], is_relayed=is_relayed)
        if host is other:
            host.feed(ev.Connected(link.id, other.certificate, address, address))
            return
        self.links[link.id] = self._links_by_host[host.number][link.id] = self._links_by_host[
            other.number
        ][link.id] = link
        certificate = host.certificate
        host.feed(ev.Connected(link.id, other.certificate, address, address))
        other.feed(
            ev.Connected(
                link.id, certificate, None, make_relay_address(host) if is_relayed else host.address
            )
        )

    def _allocate_link_id(self) -> LinkId:
        self._next += 1
        return LinkId(self._next - 1)

    def _fail(self, host: SimulatedHost, address: Address, reason: str, after_s: float) -> None:
        self._queue.after(after_s, host.feed_if, (host.boots, ev.DialFailed(address, reason)))

    def _transmit(self, link: SimulatedLink, direction: int, data: bytes | None) -> None:
        """Schedule the delivery of `data`, or of end-of-stream if it is None, applying bandwidth,
        loss and latency.
        """
        if link.is_dead[direction]:
            return
        source, target = link.ends[direction], link.ends[1 - direction]
        if link.held[direction] or (self.barriers and self.is_stopped(source, target)):
            link.held[direction].append(data)
            return
        departure = self._queue.now
        if data is not None:
            departure = self.model.reserve_bandwidth(
                source, target, len(data), self._queue.now, link.sent_until[direction]
            )
            link.sent_until[direction] = departure
            self._meter.count(source, len(data), departure)
        wait = self.model.draw_retransmission_delay(len(data or b""))
        if wait is None:
            self._break(link)
            return
        hops = 2 if link.is_relayed else 1
        at = max(
            departure + hops * self._delay(self._hosts[source], self._hosts[target]) + wait,
            link.arrival[direction],
        )
        link.arrival[direction] = at
        self._queue.at(at, self._arrive, (link, direction, data))

    def _arrive(self, link: SimulatedLink, direction: int, data: bytes | None) -> None:
        if link.late_until[direction] > self._queue.now:
            self._queue.at(link.late_until[direction], self._arrive, (link, direction, data))
            return
        if data is None:
            self._notify_closed(link, 1 - direction, "closed by the other side")
        elif link.is_open[1 - direction]:
            self.bytes_received[link.ends[1 - direction]] += len(data)
            self._hosts[link.ends[1 - direction]].feed(ev.Received(link.id, data))
        elif link.is_open[direction]:
            self._notify_closed(link, direction, "reset")

    def _notify_closed(self, link: SimulatedLink, end: int, reason: str) -> None:
        """Notify one end that its link has closed, and discard the link once both ends are
        closed.
        """
        if link.is_open[end]:
            link.is_open[end] = False
            self._hosts[link.ends[end]].feed(ev.Disconnected(link.id, reason))
        if not any(link.is_open):
            for links in (self.links, *(self._links_by_host[end] for end in link.ends)):
                links.pop(link.id, None)

    def _break(self, link: SimulatedLink) -> None:
        first = self._random.randrange(2)
        link.is_dead = [True, True]
        link.late_until[first] = (
            self._queue.now
            + MAX_LATE_DELIVERY_S * self._random.random() * self._random.randrange(2)
        )
        self._queue.after(MIN_LATENCY_S, self._notify_closed, (link, first, "connection lost"))
        later = MAX_HALF_OPEN_S * self._random.random()
        self._queue.after(
            max(later, link.late_until[first] - self._queue.now) + MIN_LATENCY_S,
            self._notify_closed,
            (link, 1 - first, "connection lost"),
        )

    def _links_of(self, host: int) -> list[SimulatedLink]:
        return list(self._links_by_host[host].values())

    def _delay(self, a: SimulatedHost, b: SimulatedHost) -> float:
        return self.model.draw_latency(a.number, b.number)
