"""Whether this device's aggregation group can join a run over groups, as its leader reports it
(SPEC 5.11).
"""

from __future__ import annotations

import math
from typing import Final

from protocol.membership.identity import PeerId
from protocol.release_rule.plans import OFFLINE_GRACE_S, Cause
from protocol.release_rule.statements import Status
from protocol.secagg.group_run_messages import READY, UNABLE, URGENT
from protocol.secagg.groups import is_in_group

from ...overlay.neighbour import is_unresponsive
from ...protocol_extension import NodeContext
from ...release_rule.coordinator import LedgerCoordinator
from ...tasks.participation import Participation
from ..statistics import SecureStatistics

SETTLE_S: Final = 2.0
"""Seconds for which no device may have joined a large task before it trains.

The first sums bind their members to each other, and a device that misses them must wait for others
to join with it.
"""

TRANSIENT_CAUSES: Final = (Cause.LOADING, Cause.WAIVING)
"""The reasons for which a group waits that end by themselves within seconds."""


class GroupReadiness:
    """Derives the state of this device's group in one task from the ledger and the known
    participants.
    """

    def __init__(
        self,
        context: NodeContext,
        ledger: LedgerCoordinator,
        participation: Participation,
        part: SecureStatistics,
    ) -> None:
        self._context = context
        self._participation = participation
        self._part = part
        self._task = participation.task_id
        self._ledger = ledger
        self._partner_count = 0
        self._unheard_since: dict[PeerId, float] = {}
        self.settled_at = -math.inf
        """The time from which the participants count as stable, unless another one joins."""

    def observe_participants(self, now: float) -> None:
        view = self._context.view
        count = len(view.partners(self._task, with_lost=True))
        is_large = len(view.neighbours) >= self._context.grouping.max_cohort_size
        if count > self._partner_count and is_large:
            self.settled_at = now + SETTLE_S
        self._partner_count = count

    def list_participants(self) -> list[PeerId]:
        """Return the other participants that are not known to be offline."""
        partners = self._context.view.partners(self._task)
        return [
            partner.peer for partner in partners if partner.links or not is_unresponsive(partner)
        ]

    def is_leader(self) -> bool:
        """Return True if this device speaks for its group: it has the lowest id in the planned
        cohort, or else among those online.
        """
        state = self._ledger.state.scopes.get(self._task)
        if state is None or state.status != Status.READY:
            return False
        if state.decision.plan is not None:
            return min(state.decision.plan.roles) == self._context.me
        online = self._ledger.state.graph.online
        lower = (
            peer
            for peer, offer in self._ledger.state.offers.get(self._task, {}).items()
            if peer < self._context.me and offer.status == Status.READY
        )
        return not any(peer in online and is_in_group(self._part.group, peer) for peer in lower)

    def get_state(self, now: float) -> str | None:
        """Return READY, URGENT or UNABLE, or None if the answer will be known shortly."""
        state = self._ledger.state.scopes[self._task]
        if now < self.settled_at or not self._is_assembled(now):
            return None
        if state.permit is not None:
            return URGENT if self._has_departure() else READY
        decision = state.decision
        is_in_grace = (
            decision.cause == Cause.OFFLINE
            and not self._ledger.state.absences.awaited.isdisjoint(decision.peers)
        )
        if decision.plan is not None or decision.cause in TRANSIENT_CAUSES or is_in_grace:
            return None
        return UNABLE

    def list_awaited(self, now: float) -> list[PeerId]:
        """Return the devices of any group for whose answer the task's first run waits."""
        task = self._participation.task
        if self._part.is_shared or self._participation.is_started or now >= task.start_deadline:
            return []
        answered = set(self._context.view.list_participants(self._task))
        answered |= {self._context.me, *self._participation.excused}
        awaited = [PeerId(peer) for peer in task.expected or () if peer not in answered]
        if now >= task.wake_deadline:
            return [peer for peer in awaited if peer in self._ledger.state.graph.online]
        return awaited

    def _is_assembled(self, now: float) -> bool:
        """Return True if every participant in the group is connected and has made an offer, or has
        had its time to do so.
        """
        offers = self._ledger.state.offers.get(self._task, {})
        online = self._ledger.state.graph.online
        unheard = [
            peer for peer in self.list_participants() if peer not in online or peer not in offers
        ]
        members = [peer for peer in unheard if is_in_group(self._part.group, peer)]
        self._unheard_since = {peer: self._unheard_since.get(peer, now) for peer in members}
        return all(now >= since + OFFLINE_GRACE_S for since in self._unheard_since.values())

    def _has_departure(self) -> bool:
        """Return True if a device in the group's latest aggregate has left the task or was
        revoked.
        """
        offers = self._ledger.state.offers.get(self._task, {})
        _, members = self._ledger.state.get_latest(self._task)
        left = {peer for peer, offer in offers.items() if offer.status == Status.LEFT}
        return not left.union(self._ledger.state.absences.revoked).isdisjoint(members)
