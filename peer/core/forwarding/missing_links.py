"""Pairs of running members that have no connection, not even through others.

Every component sees such a pair only indirectly, for example as a device that is offline or has not
accepted. This module finds the pair in the neighbours' reports, and names it as the cause instead.

A device that is merely switched off has no connection to anybody, so it is in no pair. If it
was the only forwarder for other members, it is named as the cause of their absence.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import combinations
from typing import Final

from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId

from ...status.waits import Remedy, RemedyKind, Wait, WaitCause
from ..connections import TARGET_LINKS
from ..overlay.connection_table import Links
from ..overlay.neighbour import Neighbour, is_unresponsive
from ..overlay.partial_view import View
from .reachability import describe_reachability

LINK_SYMPTOMS: Final = frozenset(
    {
        WaitCause.APPROVAL,
        WaitCause.DISAGREEMENT,
        WaitCause.NO_ENTRY,
        WaitCause.START,
        WaitCause.QUORUM,
        WaitCause.GROUP_QUORUM,
        WaitCause.INTERRUPTED,
        WaitCause.OFFLINE,
        WaitCause.ABSENT,
        WaitCause.ABSENT_AND_PAUSED,
        WaitCause.ABSENT_TOTAL,
        WaitCause.WAIVING,
        WaitCause.FAILED,
        WaitCause.FORMING,
        WaitCause.FEW_PEERS,
        WaitCause.ALONE,
        WaitCause.LEFT_OUT,
        WaitCause.ROUND,
        WaitCause.PARTY_OFFLINE,
        WaitCause.SITE_SLOW,
        WaitCause.SITE_LOADING,
        WaitCause.SITE_OFFLINE,
    }
)
"""The waits that a missing link can cause. The others concern this device's own data or consent."""

SHORTAGES: Final = frozenset(
    {
        WaitCause.QUORUM,
        WaitCause.GROUP_QUORUM,
        WaitCause.FEW_PEERS,
        WaitCause.ALONE,
    }
)
"""The waits for more devices, which do not name the missing ones."""


@dataclass(frozen=True, slots=True)
class MissingLink:
    """Two running members without a connection.

    Attributes
    ----------
    ends
        The two members. If this device is one of them, it comes first.
    witnesses
        The members that are connected to both.
    declining
        The witnesses that have forwarding turned off, or paused on a metered network.
    outdated
        The ends or witnesses whose release lacks forwarding, and whose update would help.
    """

    ends: tuple[PeerId, PeerId]
    witnesses: tuple[PeerId, ...]
    declining: tuple[PeerId, ...]
    outdated: tuple[PeerId, ...]


@dataclass(frozen=True, slots=True)
class LostForwarder:
    """A member that cannot forward now, and the members to which no other way is known."""

    forwarder: PeerId
    cut_off: tuple[PeerId, ...]


class LinkDiagnosis:
    """Finds the missing links in a snapshot of the network's connections.

    `is_forwarding` tells whether this device forwards for others.
    """

    def __init__(self, me: PeerId, view: View, links: Links, *, is_forwarding: bool = True) -> None:
        reachability = describe_reachability(me, links)
        self._me = me
        self._view = view
        self._reachability = reachability
        self._declining = {
            peer for peer, report in reachability.reports.items() if not report.is_forwarding
        }
        self._declining -= reachability.unsupported
        if not is_forwarding:
            self._declining.add(me)
        self._non_forwarders = self._declining | reachability.unsupported
        # The members of a larger network connect only on demand, so most pairs have no link.
        self._expects_all_links = len(view.neighbours) <= TARGET_LINKS

    def list_missing(self) -> list[MissingLink]:
        """Return the missing links, beginning with this device's own."""
        missing = list(self._find_own())
        if self._expects_all_links and self._reachability.reports:
            missing += self._find_others()
        return missing

    def list_lost_forwarders(self) -> list[LostForwarder]:
        """Return the forwarders whose absence or release explains why members are not connected."""
        reachability = self._reachability
        cut_off: dict[PeerId, list[PeerId]] = {}
        for peer, neighbour in self._view.neighbours.items():
            if peer in reachability.routes or reachability.find_witnesses(peer):
                continue
            forwarder = self._find_lost_forwarder(neighbour)
            if forwarder is not None:
                cut_off.setdefault(forwarder, []).append(peer)
        return [LostForwarder(forwarder, tuple(peers)) for forwarder, peers in cut_off.items()]

    def _find_lost_forwarder(self, neighbour: Neighbour) -> PeerId | None:
        routes = self._reachability.routes
        outdated = self._reachability.unsupported & routes.keys()
        for forwarder in neighbour.last_route:
            if forwarder not in routes or forwarder in outdated:
                return forwarder
        # A release without forwarding reports no connections, but it passes on members' records.
        is_never_met = neighbour.silent_since is None and not neighbour.is_lost
        if is_never_met and neighbour.last_error and self._expects_all_links:
            return min(outdated, default=None)
        return None

    def make_forwarder_wait(self, lost: LostForwarder) -> Wait:
        """Describe a lost forwarder as a wait, with the action that restores the connections."""
        cut_off = self._view.list_names(lost.cut_off)
        names = self._view.list_names([lost.forwarder])
        neighbour = self._view.neighbours.get(lost.forwarder)
        if neighbour is None:
            detail = "is no longer a member"
            action = Remedy(RemedyKind.CONNECT, cut_off)
        elif lost.forwarder in self._reachability.routes:
            version = (neighbour.agent or "").partition("/")[2]
            detail = f"needs a newer Chinwag than {version or 'its own'} to forward"
            action = Remedy(RemedyKind.UPDATE, names)
        else:
            detail = "is not connected now"
            action = Remedy(RemedyKind.START_DAEMON, names)
        return Wait(WaitCause.NO_FORWARDER, cut_off, action=action, others=names, detail=detail)

    def explain(self, wait: Wait | None, members: Collection[PeerId] = ()) -> Wait | None:
        """Return the missing link that causes a wait, or else the wait itself.

        A link counts if each end is this device, one of `members` or a device that the wait names.
        """
        if wait is None or wait.cause not in LINK_SYMPTOMS:
            return wait
        named = {*wait.devices, *wait.offline, *wait.others}

        def is_involved(peer: PeerId) -> bool:
            return peer == self._me or peer in members or self._view.name(peer) in named

        for link in self.list_missing():
            if all(map(is_involved, link.ends)):
                return self.make_wait(link)._replace(can_skip=wait.can_skip)
        for lost in self.list_lost_forwarders():
            # A wait for particular devices may have nothing to do with the members behind it.
            is_missed = wait.cause in SHORTAGES and any(map(is_involved, lost.cut_off))
            if is_missed or named.intersection(self._view.list_names(lost.cut_off)):
                return self.make_forwarder_wait(lost)._replace(can_skip=wait.can_skip)
        return wait

    def make_wait(self, link: MissingLink) -> Wait:
        """Describe a missing link as a wait, with the action that restores it."""
        ends = self._view.list_names(link.ends)
        declining = self._view.list_names(link.declining)
        outdated = self._view.list_names(link.outdated)
        if declining:
            action = Remedy(RemedyKind.FORWARD, declining[:1])
        elif outdated:
            action = Remedy(RemedyKind.UPDATE, outdated)
        else:
            action = Remedy(RemedyKind.DIAGNOSE, ends)
        return Wait(
            WaitCause.NO_LINK,
            ends,
            action=action,
            others=self._view.list_names(link.witnesses),
            paused=declining,
            offline=outdated,
        )

    def _find_own(self) -> Iterator[MissingLink]:
        reported = {
            peer for report in self._reachability.reports.values() for peer in report.neighbours
        }
        for peer in sorted(reported & self._view.neighbours.keys()):
            neighbour = self._view.neighbours[peer]
            is_untried = bool(neighbour.dialable_addresses) and not neighbour.dialling.failures
            if peer in self._reachability.routes or is_untried:
                continue
            link = self._make_link(self._me, peer, self._reachability.find_witnesses(peer))
            has_obstacle = bool(link.declining or link.outdated)
            # Without an obstacle, a forwarded connection is normally about to open.
            if has_obstacle or (self._expects_all_links and is_unresponsive(neighbour)):
                yield link

    def _find_others(self) -> Iterator[MissingLink]:
        graph = self._build_graph()
        reports = self._reachability.reports
        for first, second in combinations(sorted(self._reachability.routes), 2):
            is_reported = first in reports or second in reports
            if is_reported and not self._has_route(graph, first, second):
                witnesses = sorted(graph[first] & graph[second]) or [self._me]
                yield self._make_link(first, second, witnesses)

    def _build_graph(self) -> dict[PeerId, set[PeerId]]:
        """Return the links that need no forwarder, as far as this device knows them."""
        routes = self._reachability.routes
        reports = self._reachability.reports
        pairs = [(self._me, peer) for peer, forwarders in routes.items() if not forwarders]
        pairs += [(peer, other) for peer in reports for other in reports[peer].neighbours]
        # A member that lacks a link reports, so two that are both silent are connected.
        pairs += combinations(routes.keys() - reports.keys(), 2)
        graph: dict[PeerId, set[PeerId]] = {peer: set() for peer in routes}
        for first, second in pairs:
            graph.setdefault(first, set()).add(second)
            graph.setdefault(second, set()).add(first)
        return graph

    def _has_route(self, graph: dict[PeerId, set[PeerId]], first: PeerId, second: PeerId) -> bool:
        if second in graph[first]:
            return True
        if self._reachability.unsupported & {first, second}:
            return False
        visited = {first}
        frontier = [first]
        while frontier:
            neighbours = graph[frontier.pop()] - visited
            visited |= neighbours
            frontier += neighbours - self._non_forwarders
        return second in visited

    def _make_link(self, first: PeerId, second: PeerId, witnesses: list[PeerId]) -> MissingLink:
        unsupported = self._reachability.unsupported
        declining: list[PeerId] = []
        outdated = [peer for peer in (first, second) if peer in unsupported]
        if not outdated and self._non_forwarders.issuperset(witnesses):
            declining = [peer for peer in witnesses if peer in self._declining]
            outdated = [peer for peer in witnesses if peer in unsupported]
        return MissingLink((first, second), tuple(witnesses), tuple(declining), tuple(outdated))
