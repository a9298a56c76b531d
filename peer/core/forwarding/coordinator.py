"""The protocol extension that reports neighbours, admits streams and dials missing members.

A forwarded connection reaches the rest of the core as any other does: the transport runs TLS on the
stream and reports `Connected`. Forwarded connections never carry streams themselves, so a stream is
encrypted twice however long its path is.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from typing import ClassVar, Final, Literal

from protocol.forwarding.addresses import format_route
from protocol.forwarding.messages import (
    FORWARDING,
    JOINER,
    MAX_PATH_LENGTH,
    NO_REPORT,
    Neighbours,
    StreamClose,
    StreamMessage,
    StreamOpen,
)
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId
from protocol.messages import Message

from ..events import Action, AllowJoins, Dial, LinkId, Seconds, ToStreamEnd
from ..overlay.connection_table import Link
from ..overlay.membership import INVITER
from ..overlay.reputation import RateLimit
from ..persisted_records import Saved
from ..protocol_extension import Extension, NodeContext
from .last_routes import LastRoutes
from .reachability import Reachability, describe_reachability
from .route_search import Graph, RouteSearch, find_route
from .route_speeds import RouteSpeeds
from .stream_switch import LOCAL, Output, StreamSwitch

MIN_REVIEW_GAP_S: Final = 0.1
"""Minimum seconds between reviews, so that a burst of new connections causes one report."""

MAX_REVIEW_GAP_S: Final = 1.0
"""Seconds after which any event causes a review. No timer is set for this."""

HANDSHAKES_PER_S: Final = 8.0
HANDSHAKES_BURST: Final = 64.0
"""Rate limit on the streams that end at this device, per neighbour. Each costs a TLS handshake."""

ForwardingState = Literal["on", "off", "metered"]


@dataclass(frozen=True, slots=True)
class ForwardingStatus:
    """The work that this device does for other members. `forwarded_bytes` counts from its start."""

    state: ForwardingState
    n_streams: int
    forwarded_bytes: int


class Forwarding(Extension):
    """Forwards streams for other members, and reaches missing members through them."""

    name: ClassVar[str] = FORWARDING
    messages: ClassVar[tuple[type[Message], ...]] = (Neighbours,)

    def __init__(
        self, context: NodeContext, saved: Saved, get_wanted: Callable[[], set[PeerId]]
    ) -> None:
        super().__init__(context, saved)
        self.is_enabled = context.config.forwards
        """False if the owner has turned off forwarding for others."""
        self.searches_routes = context.config.searches_routes
        """False in a simulation whose graph prescribes the gossip partners."""
        self._get_wanted = get_wanted
        """Returns the members that any protocol of this device is waiting for."""
        self.switch = StreamSwitch()
        self._search = RouteSearch(context)
        self._speeds = RouteSpeeds(context.me)
        self._last_routes = LastRoutes(context.view, saved)
        self._renewal_links: set[LinkId] = set()
        """The open connections through which this device has tried to reach an inviter."""
        self._n_renewal_dials = 0
        self._sent_reports: dict[LinkId, Neighbours] = {}
        self._handshakes = RateLimit(HANDSHAKES_PER_S, HANDSHAKES_BURST)
        self._admits_joiners = False
        self._inputs: tuple[object, ...] = ()
        """The values whose change calls for a review."""
        self._is_stale = False
        self._reviewed_at = -math.inf

    # Queries

    @property
    def state(self) -> ForwardingState:
        if not self.is_enabled:
            return "off"
        gate = self.context.gate
        if gate.conditions.is_metered is False:
            return "on"
        # As in the egress gate, a network of unknown cost counts as metered.
        grants = [gate.grant(task) for task in self.context.table.list_runnable()]
        if any(grant is not None and grant.not_metered for grant in grants):
            return "metered"
        return "on"

    @property
    def status(self) -> ForwardingStatus:
        switch = self.switch
        return ForwardingStatus(self.state, switch.count_forwarded(), switch.forwarded_bytes)

    @property
    def reachability(self) -> Reachability:
        return describe_reachability(self.context.me, self.context.links)

    @property
    def pinned(self) -> Collection[PeerId]:
        links = [self.links[port] for port in self.switch.list_ports() if port in self.links]
        return {link.peer for link in links if link.peer is not None}

    def forwards_renewals(self) -> bool:
        """Return True if a member with an expired certificate could reach an inviter from here."""
        return self.state == "on" and bool(self._list_inviters())

    def list_cut_off(self, leaving: Collection[PeerId]) -> list[PeerId]:
        """Return the members to which no route would be known without the members `leaving`."""
        graph = self._build_graph().neighbours
        remaining = {peer: graph[peer] for peer in graph if peer not in leaving}
        return [
            peer
            for peer, neighbour in self.context.view.neighbours.items()
            if peer not in leaving
            and any(forwarder in leaving for forwarder in neighbour.last_route)
            and find_route(remaining, self.context.me, peer, {}) is None
        ]

    # Streams

    def on_stream_message(self, link: Link, message: StreamMessage, now: Seconds) -> list[Action]:
        """Handle a stream message from a neighbour, or from a device that is joining."""
        if not isinstance(message, StreamOpen):
            return self._send_all(self.switch.receive(link.id, message, now))
        if link.certificate is None:
            return self._send_all(self._open_one(link, message, self._list_inviting(), now))
        if link.serves_renewal and link.certificate.not_after <= now:
            return self._send_all(self._open_one(link, message, self._list_inviters(), now))
        if link.id not in self.links:
            return []
        return self._send_all(self._open_for_member(link, message, now))

    def on_local_message(self, message: StreamMessage, now: Seconds) -> list[Action]:
        """Handle a message from this device's own end of a stream."""
        if not isinstance(message, StreamOpen):
            return self._send_all(self.switch.receive(LOCAL, message, now))
        hop = self._find_hop(message.path[1]) or self._find_renewal_hop(message.path[1])
        if hop is None:
            return [ToStreamEnd(StreamClose(message.stream))]
        return self._send_all(self.switch.open(LOCAL, hop.id, message, now))

    def _open_for_member(self, link: Link, message: StreamOpen, now: Seconds) -> list[Output]:
        assert link.peer is not None
        refusal = [Output(link.id, StreamClose(message.stream))]
        path = message.path
        if link.is_forwarded or self.context.me not in path[1:]:
            return refusal
        position = path.index(self.context.me)
        if path[position - 1] != link.peer:
            return refusal
        if position == len(path) - 1:
            if not self._handshakes.spend(link.peer, 1, now):
                return refusal
            return self.switch.open(link.id, LOCAL, message, now)
        hop = self._find_hop(path[position + 1])
        if hop is None or self.state != "on":
            return refusal
        return self.switch.open(link.id, hop.id, message, now)

    def _open_one(
        self, link: Link, message: StreamOpen, inviters: list[Link], now: Seconds
    ) -> list[Output]:
        """Open one stream from a client without a valid certificate to one of `inviters`."""
        refusal = [Output(link.id, StreamClose(message.stream))]
        if link.is_forwarded or link.id in self.switch.list_ports() or self.state != "on":
            return refusal
        inviter = message.path[-1]
        inviting = [other for other in inviters if other.peer == inviter]
        if not inviting:
            return refusal
        path = (link.peer or JOINER, self.context.me, *inviting[0].forwarders, inviter)
        hop = self._find_hop(path[2])
        if hop is None or len(path) > MAX_PATH_LENGTH or len(set(path)) < len(path):
            return refusal
        return self.switch.open(link.id, hop.id, StreamOpen(message.stream, path), now)

    def _list_inviting(self) -> list[Link]:
        return [link for link in self.links.values() if link.report.is_inviting]

    def _list_inviters(self) -> list[Link]:
        return [link for link in self.links.values() if link.supports(INVITER)]

    def _find_renewal_hop(self, peer: bytes) -> Link | None:
        links = [link for link in self.context.links if link.id in self._renewal_links]
        return next((link for link in reversed(links) if link.peer == peer), None)

    def _find_hop(self, peer: bytes) -> Link | None:
        """Return the connection on which streams travel to a neighbour, preferring a direct one."""
        links = self.context.links.get_established(PeerId(peer))
        usable = [link for link in links if link.id in self.links and not link.is_forwarded]
        return min(usable, key=lambda link: (link.is_relayed, -link.id), default=None)

    def _send_all(self, outputs: list[Output]) -> list[Action]:
        actions: list[Action] = []
        for port, message in outputs:
            if port is None:
                actions.append(ToStreamEnd(message))
            elif (link := self.context.links.get(port)) is not None:
                actions.append(self.send(link, message))
        return actions

    # Reports and routes

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert isinstance(message, Neighbours)
        link.report = message
        self._is_stale = True
        return []

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        self._sent_reports.pop(link.id, None)
        return []

    def on_dial_failed(self) -> None:
        """Note that a forwarded dial has failed, so that another route is tried."""
        self._is_stale = True

    def advance(self, now: Seconds) -> list[Action]:
        context = self.context
        inputs = (
            context.links.changes,
            len(context.view.neighbours),
            context.view.dials_under_way,
            context.gate.conditions.is_metered,
            self._is_inviting,
        )
        actions: list[Action] = []
        if inputs != self._inputs:
            self._inputs = inputs
            self._is_stale = True
            actions += self._send_all(self.switch.close_lost(context.links))
        if now >= min(self._get_review_time(), self._reviewed_at + MAX_REVIEW_GAP_S):
            actions += self._review(now)
        return actions

    def next_deadline(self) -> float | None:
        due = self._get_review_time()
        return due if due < math.inf else None

    def _get_review_time(self) -> float:
        earliest = self._reviewed_at + MIN_REVIEW_GAP_S
        return earliest if self._is_stale else max(earliest, self._search.due)

    @property
    def _is_inviting(self) -> bool:
        return self.context.membership.invites.make_join_window().until is not None

    def _review(self, now: Seconds) -> list[Action]:
        """Apply the owner's terms, dial the missing members and send the reports that changed."""
        self._reviewed_at = now
        self._is_stale = False
        is_forwarding = self.state == "on"
        actions: list[Action] = []
        if not is_forwarding:
            actions += self._send_all(self.switch.close_forwarded())
        admits_joiners = is_forwarding and bool(self._list_inviting())
        if admits_joiners != self._admits_joiners:
            self._admits_joiners = admits_joiners
            until = Seconds(math.inf) if admits_joiners else None
            actions.append(AllowJoins(until, is_for_others=True))
        actions += self._last_routes.update(self.context.links)
        if self.context.membership.has_expired(now):
            actions += self._dial_inviters()
        if self.searches_routes:
            graph = self._build_graph()
            streams = self.switch.list_destinations()
            actions += self._search.update(graph, self._get_wanted(), streams, now)
            actions += self._replace_slow_routes(graph, now)
        return actions + self._send_reports(is_forwarding=is_forwarding)

    def _dial_inviters(self) -> list[Dial]:
        """Dial an inviter through each new neighbour, to renew this device's expired certificate.

        Every second attempt goes to its issuer. The others go to the remaining members in turn,
        since any of them may have become an inviter. The neighbour refuses those that are none.
        """
        issuer = self.context.membership.identity.certificate.invited_by
        links = [link for link in self.context.links if link.serves_renewal]
        dials = []
        for link in links:
            assert link.peer is not None
            if link.id in self._renewal_links:
                continue
            others = sorted(self.context.view.neighbours.keys() - {issuer, link.peer})
            turn, is_odd = divmod(self._n_renewal_dials, 2)
            inviter = others[turn % len(others)] if is_odd and others else issuer
            self._n_renewal_dials += 1
            if inviter != link.peer:
                dials.append(Dial(format_route(inviter, [link.peer]), inviter))
        self._renewal_links = {link.id for link in links}
        return dials

    def _replace_slow_routes(self, graph: Graph, now: Seconds) -> list[Dial]:
        """Dial members on a faster route. The newer connection then replaces the older one."""
        dials = []
        for path, bytes_per_s in self.switch.take_speeds().items():
            peer = PeerId(path[-1])
            current = tuple(map(PeerId, path[1:-1]))
            link = self.link_to(peer)
            if link is None or link.forwarders != current:
                continue
            self._speeds.record(peer, current, bytes_per_s, now)
            route = self._speeds.choose(graph.neighbours, peer, current, now)
            if route is not None:
                dials.append(Dial(format_route(peer, route), peer))
        return dials

    def _build_graph(self) -> Graph:
        own: list[PeerId] = []
        graph = Graph({self.context.me: own}, set())
        for link in self.links.values():
            assert link.peer is not None
            if not link.is_forwarded:
                own.append(link.peer)
            if link.report.is_forwarding and link.report.peers is not None:
                graph.neighbours[link.peer] = [PeerId(peer) for peer in link.report.peers]
                graph.gateways.update(map(PeerId, link.report.gateways or ()))
        return graph

    def _send_reports(self, *, is_forwarding: bool) -> list[Action]:
        # A device with forwarded connections goes on searching, so that it knows a second route
        # when the first one fails.
        has_forwarded = any(link.is_forwarded for link in self.links.values())
        is_searching = self._search.is_searching or has_forwarded
        brief = Neighbours(is_searching=False, is_forwarding=False, is_inviting=self._is_inviting)
        full = None
        actions = []
        for link in self.links.values():
            report = brief
            if is_searching or link.report.is_searching:
                full = full or self._build_report(is_searching, is_forwarding)
                report = full
            if report != self._sent_reports.get(link.id, NO_REPORT):
                self._sent_reports[link.id] = report
                actions.append(self.send(link, report))
        return actions

    def _build_report(self, is_searching: bool, is_forwarding: bool) -> Neighbours:
        links = self.context.links
        peers: set[PeerId] = set()
        others: set[PeerId] = set()
        for link in links.get_established():
            assert link.peer is not None
            if link.is_forwarded or links.is_guest(link):
                continue
            if link.id in self.links:
                peers.add(link.peer)
            else:
                others.add(link.peer)
        return Neighbours(
            is_searching=is_searching,
            is_forwarding=is_forwarding,
            is_inviting=self._is_inviting,
            peers=tuple(sorted(peers)),
            others=tuple(sorted(others)),
            gateways=self._list_gateways(peers),
        )

    def _list_gateways(self, peers: set[PeerId]) -> tuple[PeerId, ...]:
        """Return the neighbours that forward to a member to which this device could not."""
        near = {self.context.me, *peers}
        neighbours = self._build_graph().neighbours
        return tuple(
            peer for peer in sorted(peers) if not near.issuperset(neighbours.get(peer, ()))
        )
