"""The links between members, as known from this device's connections and its neighbours' reports.

Reports travel only while a member lacks a connection, so a complete graph has none.
"""

from __future__ import annotations

from collections.abc import Mapping

from protocol.forwarding.messages import FORWARDING
from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId

from ..overlay.connection_table import Links


@dataclass(frozen=True, slots=True)
class NeighbourReport:
    """A member's own report. It reaches its `neighbours` directly or through a broker."""

    neighbours: frozenset[PeerId]
    is_forwarding: bool


@dataclass(frozen=True, slots=True)
class Reachability:
    """A snapshot of the network's connections.

    Attributes
    ----------
    routes
        The forwarders to each connected member, nearest first. They are empty for a direct
        connection and for one through a broker.
    reports
        The current reports of connected members.
    unsupported
        The members whose release can neither forward nor be reached through others.
    """

    routes: Mapping[PeerId, tuple[PeerId, ...]]
    reports: Mapping[PeerId, NeighbourReport]
    unsupported: frozenset[PeerId]

    def find_witnesses(self, peer: PeerId) -> list[PeerId]:
        """Return the connected members that report a connection of their own to `peer`."""
        return [member for member, report in self.reports.items() if peer in report.neighbours]


def describe_reachability(me: PeerId, links: Links) -> Reachability:
    """Collect the routes and reports of all established connections."""
    routes: dict[PeerId, tuple[PeerId, ...]] = {}
    reports: dict[PeerId, NeighbourReport] = {}
    unsupported: set[PeerId] = set()
    for link in links.get_established():
        assert link.peer is not None
        if link.peer not in routes or not link.is_forwarded:
            routes[link.peer] = link.forwarders
        if not link.supports(FORWARDING):
            unsupported.add(link.peer)
        if link.report.peers is not None:
            others = frozenset(map(PeerId, link.report.others or ()))
            neighbours = frozenset(map(PeerId, link.report.peers)) | others
            reports[link.peer] = NeighbourReport(neighbours, link.report.is_forwarding)
            unsupported |= others
    return Reachability(routes, reports, frozenset(unsupported - {me}))
