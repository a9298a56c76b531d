"""Planning of aggregates in a task whose devices come and go (SPEC 20). This module performs no
I/O.

`planner.py` plans among the devices that are ready. This module prepares its inputs and reviews its
decision, so that a device that is switched off stays in the model:

- For a model fitted from one sum, an absent device is presented as ready with the snapshot that
  stands in the latest total. The planner therefore lists it in the version and protects it like any
  other member. A device that leaves meanwhile subtracts its own snapshot.
- For any other model, a plan that omits an absent contributor is withheld for a bounded time.
"""

from __future__ import annotations

import copy
from collections.abc import Set
from dataclasses import replace

from ..membership.identity import PeerId
from ..secagg.attendance import AbsenceTerms, Attendance, Carry, StandingSnapshot
from ..secagg.groups import are_in_group, is_in_group
from .origins import Offers, OffersByScope, holds_snapshot
from .planner import ReleasePlanner
from .plans import ACTIVE, Absences, Cause, Decision, Terms, find_latest
from .statements import Offer, Status
from .waivers import WaiverGraph


def plan_aggregate(
    terms: Terms, offers: OffersByScope, graph: WaiverGraph, absences: Absences, now: float
) -> Decision:
    """Decide which secure aggregation of a task or study may run now. `offers` holds the offers for
    all scopes.
    """
    if terms.absence is None:
        return ReleasePlanner(terms, offers[terms.scope], graph, absences).decide(now)
    if terms.absence.is_surplus:
        return Decision()
    away = terms.absence.away
    if away:
        # A device that is away is presented as one that was ready when it was switched off.
        graph = _without_connections(graph, away)
        restated = dict(offers[terms.scope])
        for peer in away:
            restated[peer] = replace(restated[peer], status=Status.READY, is_current=None)
        offers = {**offers, terms.scope: restated}
    return _AbsencePlanner(terms, terms.absence, offers, graph, absences, now).decide()


def plan_without(
    excluded: Set[PeerId],
    terms: Terms,
    offers: OffersByScope,
    graph: WaiverGraph,
    absences: Absences,
    now: float,
) -> Decision | None:
    """Decide as if the devices `excluded` were switched off. Return None if the others could then
    neither go on nor wait them out.
    """
    reduced = _without_connections(graph, excluded)
    expected = tuple(peer for peer in terms.expected if peer not in excluded)
    decision = plan_aggregate(replace(terms, expected=expected), offers, reduced, absences, now)
    if decision.cause in (None, Cause.ABSENT):
        return decision
    return None


def _without_connections(graph: WaiverGraph, peers: Set[PeerId]) -> WaiverGraph:
    reduced = copy.copy(graph)
    reduced.online = graph.online - peers
    return reduced


def rank_devices(offers: Offers, group: str) -> list[PeerId]:
    """Return the active devices of a group in the order in which they get a place in its next
    cohort.

    If they exceed the size of a cohort, no device can stay connected to all of them. The order must
    therefore not depend on who is connected to whom. It favours the contributors of the latest
    aggregate, and then the lowest ids.
    """
    in_group = {peer: offer for peer, offer in offers.items() if is_in_group(group, peer)}
    included = set(find_latest(in_group.values())[1])
    active = [peer for peer, offer in in_group.items() if offer.status in ACTIVE]
    return sorted(active, key=lambda peer: (peer not in included, peer))


class _AbsencePlanner:
    """Makes one decision for one task."""

    def __init__(
        self,
        terms: Terms,
        local: AbsenceTerms,
        offers: OffersByScope,
        graph: WaiverGraph,
        absences: Absences,
        now: float,
    ):
        self._local = local
        self._all_offers = offers
        self._graph = graph
        self._absences = absences
        self._now = now
        # The planner must not wait for surplus devices, because dialling them would evict the links
        # that the cohort needs.
        self._offers = {
            peer: offer for peer, offer in offers[terms.scope].items() if peer not in local.surplus
        }
        self._terms = replace(
            terms, expected=tuple(peer for peer in terms.expected if peer not in local.surplus)
        )
        self._group = {
            peer: offer
            for peer, offer in self._offers.items()
            if is_in_group(terms.group, peer) and peer not in absences.revoked
        }
        self._latest, self._included = find_latest(self._group.values())
        if any(
            offer.attendance is not None and offer.attendance.has_started
            for offer in self._group.values()
        ):
            # The first run has begun, so a member that disappears in the middle of it is not
            # awaited for another day.
            self._terms = replace(self._terms, expected=())

    def decide(self) -> Decision:
        if self._local.carries_totals:
            return self._decide_with_carry()
        decision = self._plan_among(self._offers)
        if (
            decision.plan is None
            or self._local.is_wait_over
            or self._has_departures(self._included)
        ):
            return decision
        omitted = [
            peer
            for peer in self._included
            if peer not in decision.plan.roles and self._is_switched_off(peer)
        ]
        if omitted:
            return Decision(cause=Cause.ABSENT, peers=tuple(omitted))
        return decision

    def _plan_among(self, offers: Offers, carried: frozenset[PeerId] = frozenset()) -> Decision:
        decision = ReleasePlanner(self._terms, offers, self._graph, self._absences, carried).decide(
            self._now
        )
        if decision.cause != Cause.START:
            return decision
        # If the same rows already bind the task to an offline device, `task start` would only swap
        # one wait for another.
        started = ReleasePlanner(
            replace(self._terms, expected=()), offers, self._graph, self._absences, carried
        ).decide(self._now)
        if started.cause == Cause.OFFLINE and started.earlier:
            return started
        return decision

    def _is_switched_off(self, peer: PeerId) -> bool:
        """Return True if a device is offline but meant to contribute when it was last heard."""
        offer = self._offers.get(peer)
        if peer in self._graph.online or offer is None or offer.status not in ACTIVE:
            return False
        return self._graph.resolve(peer + self._terms.scope) not in self._graph.abandoned

    def _has_departures(self, peers: tuple[PeerId, ...]) -> bool:
        """Return True if one of the devices has left, was revoked or now belongs to another group.
        Removing it never waits.
        """
        if not are_in_group(self._terms.group, peers) or not self._absences.revoked.isdisjoint(
            peers
        ):
            return True
        return any(
            peer in self._offers and self._offers[peer].status == Status.LEFT for peer in peers
        )

    # Carried totals

    def _decide_with_carry(self) -> Decision:
        total, holders = self._choose_total()
        if not total:
            return self._plan_among(self._offers)
        offers = self._relate_offers(total)
        offline = self._find_offline(total)
        if not offline:
            # With everybody present, starting from zero gives the same total and also renews the
            # scaling.
            return self._plan_among(offers)
        # A restored device cannot subtract its snapshot, so its new rows need a total from zero,
        # which loses the offline devices. It is therefore carried like them, until its wait is over
        # and it has rows to add.
        restored = self._find_restored(total)
        overdue = restored & self._local.overdue
        decision = self._decide_on_update(total, holders, offers, offline | restored)
        if decision.cause == Cause.OFFLINE and not restored.isdisjoint(decision.peers):
            # The others are too few for an update without the restored devices.
            if overdue:
                decision = self._plan_among(offers)
            else:
                decision = Decision(cause=Cause.ABSENT, peers=tuple(sorted(offline)))
        elif any(offers[peer].is_fresh or self._terms.policy.reveals_edits for peer in overdue):
            decision = self._plan_among(offers)
        return replace(decision, restored=tuple(sorted(restored)))

    def _decide_on_update(
        self,
        total: tuple[StandingSnapshot, ...],
        holders: list[PeerId],
        offers: Offers,
        absent: frozenset[PeerId],
    ) -> Decision:
        """Decide on an update of `total` that carries the devices `absent`."""
        listed = tuple(snapshot.peer for snapshot in total)
        leaving = self._find_leaving(total)
        staying = tuple(peer for peer in listed if peer not in leaving)
        if self._has_departures(staying):
            return self._plan_among(offers)
        stand_ins = {
            snapshot.peer: self._make_stand_in(snapshot, listed)
            for snapshot in total
            if snapshot.peer in absent
        }
        decision = self._plan_among({**offers, **stand_ins}, absent)
        present = {
            peer
            for peer, offer in self._group.items()
            if offer.status == Status.READY and peer in self._graph.online
        }
        if (
            decision.cause == Cause.APPROVAL
            and len((present | leaving) - absent) < self._terms.quorum
        ):
            # No approval would give the session enough members.
            return Decision(cause=Cause.OFFLINE, peers=tuple(sorted(absent)))
        plan = decision.plan
        if plan is None:
            return decision
        omitted = [peer for peer in staying if peer not in plan.roles]
        if omitted:
            return self._decide_without(omitted, offers, absent)

        cohort = leaving.union(plan.roles).difference(absent)
        if len(cohort) < self._terms.quorum:
            return Decision(cause=Cause.OFFLINE, peers=tuple(sorted(absent)))
        present_holders = cohort.intersection(holders)
        if present_holders and len(cohort) <= self._terms.max_members:
            carry = Carry(total, min(present_holders), absent, leaving)
            return replace(decision, plan=replace(plan, carry=carry))
        if leaving:
            # The removal of a device does not wait for the holders.
            return self._plan_among(offers)
        return Decision(cause=Cause.ABSENT, peers=tuple(holders))

    def _decide_without(
        self, omitted: list[PeerId], offers: Offers, absent: frozenset[PeerId]
    ) -> Decision:
        """Decide on an update that omits listed devices which have not left, and therefore starts
        from zero.

        A paused device sends nothing, so its snapshot can be neither replaced nor subtracted.
        Starting from zero would lose the absent devices too, so the update first waits for the
        pause to end.
        """
        decision = self._plan_among(offers)
        is_paused = any(self._offers[peer].status == Status.PAUSED for peer in omitted)
        if (
            decision.plan is None
            or not is_paused
            or self._local.is_wait_over
            or self._has_departures(self._included)
        ):
            return decision
        return Decision(cause=Cause.ABSENT, peers=tuple(sorted(absent)))

    def _find_leaving(self, total: tuple[StandingSnapshot, ...]) -> frozenset[PeerId]:
        """Return the listed devices that have left, and are online and able to subtract their
        snapshots.
        """
        leaving = set()
        for snapshot in total:
            offer = self._group.get(snapshot.peer)
            if (
                offer is None
                or offer.status != Status.LEFT
                or snapshot.peer not in self._graph.online
            ):
                continue
            attendance = _get_attendance(offer)
            if attendance.can_subtract and snapshot.session in attendance.kept:
                leaving.add(snapshot.peer)
        return frozenset(leaving)

    def _choose_total(self) -> tuple[tuple[StandingSnapshot, ...], list[PeerId]]:
        """Return the total to update and the devices that hold it.

        This is the newest total that any device reports. Once the wait for its holders is over, it
        is the newest that is online.
        """
        ranks = {}
        for peer, offer in self._group.items():
            if offer.attendance is not None and offer.attendance.total:
                sessions = [snapshot.peer + snapshot.session for snapshot in offer.attendance.total]
                ranks[peer] = (offer.number, sessions)
        if self._local.is_wait_over:
            ranks = {peer: rank for peer, rank in ranks.items() if peer in self._graph.online}
        if not ranks:
            return (), []
        newest = max(ranks.values())
        holders = sorted(peer for peer, rank in ranks.items() if rank == newest)
        return _get_attendance(self._group[holders[0]]).total, holders

    def _relate_offers(self, total: tuple[StandingSnapshot, ...]) -> dict[PeerId, Offer]:
        """Restate the offers relative to `total`. A device that slept through its update is current
        if its snapshot was carried.
        """
        sessions = {snapshot.peer: snapshot.session for snapshot in total}
        related = dict(self._offers)
        for peer, offer in self._group.items():
            own = _get_attendance(offer).find_snapshot(peer)
            is_current = None
            if own is not None and own.session == sessions.get(peer):
                is_current = offer.is_current
            related[peer] = replace(
                offer, number=self._latest, members=tuple(sessions), is_current=is_current
            )
        return related

    def _find_offline(self, total: tuple[StandingSnapshot, ...]) -> frozenset[PeerId]:
        """Return the listed devices that are switched off, or of which no offer is known."""
        listed = [snapshot.peer for snapshot in total]
        return frozenset(
            peer for peer in listed if peer not in self._offers or self._is_switched_off(peer)
        )

    def _find_restored(self, total: tuple[StandingSnapshot, ...]) -> frozenset[PeerId]:
        """Return the listed devices that are online and ready, but no longer have their
        snapshots.
        """
        restored = set()
        for snapshot in total:
            offer = self._offers.get(snapshot.peer)
            if (
                offer is None
                or offer.status != Status.READY
                or self._is_switched_off(snapshot.peer)
            ):
                continue
            if snapshot.session not in _get_attendance(offer).kept:
                restored.add(snapshot.peer)
        return frozenset(restored)

    def _make_stand_in(self, snapshot: StandingSnapshot, listed: tuple[PeerId, ...]) -> Offer:
        """Return the offer that a carried device would make if its rows were still those of its
        standing snapshot.
        """
        input_ = self._graph.resolve(snapshot.peer + self._terms.scope)
        versions = self._graph.get_versions(input_)
        unchanged = [
            version.id
            for version in versions
            if holds_snapshot(version, snapshot, self._all_offers, self._graph)
        ]
        return Offer(
            self._terms.scope,
            Status.READY,
            self._latest,
            listed,
            is_current=True,
            unchanged=tuple(unchanged),
        )


def _get_attendance(offer: Offer) -> Attendance:
    return offer.attendance or Attendance((), (), ())
