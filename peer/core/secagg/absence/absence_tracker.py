"""The local inputs with which one task's planner treats absent and surplus devices
(`protocol/release_rule/absence_planner.py`).
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from protocol.membership.identity import PeerId
from protocol.release_rule.absence_planner import rank_devices
from protocol.release_rule.plans import ACTIVE, Cause, Decision
from protocol.release_rule.statements import Status
from protocol.secagg.attendance import (
    AWAY_DEVICES,
    DEFAULT_WAIT_FOR_ABSENT_S,
    MAX_UPDATES_WITHOUT_RESTORED,
    RESTORED_DEVICES,
    AbsenceTerms,
    Attendance,
    Carry,
    Wait,
)
from protocol.secagg.session import Effect, SecureAggregation

from ...overlay.neighbour import is_unresponsive
from ...persisted_records import HoldState
from ...tasks.owner_decision import OwnerDecision
from ...tasks.participation import Participation
from ..statistics import SecureStatistics
from .snapshot_subtraction import SnapshotSubtraction

if TYPE_CHECKING:
    from ...release_rule.coordinator import LedgerCoordinator

RANKING_INTERVAL_S: Final = 0.5
"""Seconds for which the choice of a cohort's candidates is cached, because the planner's inputs are
rebuilt after every event.
"""

MESH_SIZE: Final = 24
"""Number of devices up to which everybody is connected to everybody anyway, so that no link needs
special care.
"""


class AbsenceTracker:
    """Times the wait of one task's pending update, and chooses the devices that its next cohort can
    hold.
    """

    def __init__(
        self, ledger: LedgerCoordinator, participation: Participation, part: SecureStatistics
    ) -> None:
        self._ledger = ledger
        self._participation = participation
        self._task = participation.task
        self._scope = participation.task_id
        self._part = part
        self._surplus: frozenset[PeerId] = frozenset()
        self._ranked_at = -math.inf
        self._ranked_group = part.group
        self.partners: frozenset[PeerId] = frozenset()
        """The candidates for the next cohort, if this device is one of them and the task is large.
        Their links must stay open.
        """
        self.can_subtract = False
        """True while this device has left the task and offers to subtract its snapshot from the
        carried total.
        """
        self.subtraction: SnapshotSubtraction | None = None
        """The latest session in which it has done so. It outlives the session, because slower
        members still ask for its input.
        """
        self._older_peers: dict[str, set[PeerId]] = {}
        """The connected peers that lack each capability."""
        self._link_changes = -1

    @property
    def wait_s(self) -> int:
        """The seconds for which an update waits for absent devices."""
        if self._task.wait_for_absent is not None:
            return self._task.wait_for_absent
        return DEFAULT_WAIT_FOR_ABSENT_S

    def _is_supported(self, capability: str) -> bool:
        """Return False if a connected participant lacks a capability, and would therefore reach
        another plan.
        """
        links = self._ledger.context.links
        if self._link_changes != links.changes:
            self._link_changes = links.changes
            self._older_peers = {}
        if capability not in self._older_peers:
            older = [link for link in links.get_established() if not link.supports(capability)]
            self._older_peers[capability] = {link.peer for link in older if link.peer is not None}
        offers = self._ledger.state.offers.get(self._scope, {})
        return not any(
            peer in offers and offers[peer].status in ACTIVE
            for peer in self._older_peers[capability]
        )

    def find_restore_deadline(self, peer: PeerId) -> float | None:
        """Return the time until which a restored device is carried, or None if its wait has not
        begun or cannot end.
        """
        offer = self._ledger.state.offers[self._scope][peer]
        wait = offer.attendance.wait if offer.attendance is not None else None
        state = self._ledger.state.scopes.get(self._scope)
        if wait is None or state is None or not self._is_supported(RESTORED_DEVICES):
            return None
        if (
            state.terms.policy.hides_device_totals
            and state.latest >= wait.after + MAX_UPDATES_WITHOUT_RESTORED
        ):
            return 0.0
        return wait.since + self.wait_s

    def _list_overdue(self, now: float) -> frozenset[PeerId]:
        if not self._task.carries_totals:
            return frozenset()
        offers = self._ledger.state.offers.get(self._scope, {})
        waiting = [
            peer
            for peer, offer in offers.items()
            if offer.attendance is not None and offer.attendance.wait is not None
        ]
        deadlines = {peer: self.find_restore_deadline(peer) for peer in waiting}
        return frozenset(
            peer for peer, deadline in deadlines.items() if deadline is not None and now >= deadline
        )

    def get_wait(self) -> Wait | None:
        """Return the wait of the pending update, or None if it has not begun."""
        state = self._ledger.state.scopes.get(self._scope)
        wait = self._part.attendance.current.wait
        if state is None or wait is None or wait.after != state.latest:
            return None
        return wait

    def build_terms(self, max_members: int, now: float, *, is_ready: bool) -> AbsenceTerms:
        """Return the planner's inputs for the current time."""
        if not is_ready:
            self.partners = frozenset()
        elif now >= self._ranked_at + RANKING_INTERVAL_S or self._ranked_group != self._part.group:
            self._rank(max_members, now)
        if self._participation.decision == OwnerDecision.LEFT and self._task.carries_totals:
            number, members = self._ledger.state.get_latest(self._scope)
            if self._ledger.context.me in members:
                self._part.carried_through = number
        self.can_subtract = self._is_able_to_subtract()
        if not self.can_subtract:
            self.subtraction = None
        wait = self.get_wait()
        wait_s = self.wait_s
        is_wait_over = not wait_s or (wait is not None and now >= wait.since + wait_s)
        return AbsenceTerms(
            attendance=self._build_attendance(wait if wait_s else None),
            carries_totals=self._task.carries_totals,
            is_waiting=wait is not None and not is_wait_over and self._has_absent_contributor(),
            is_wait_over=is_wait_over,
            overdue=self._list_overdue(now),
            surplus=self._surplus,
            is_surplus=self._ledger.context.me in self._surplus,
            away=self.find_away_devices(),
            is_away=self._participation.sharing.is_away,
            is_suspended=self._participation.sharing.is_suspended,
        )

    def find_away_devices(self) -> frozenset[PeerId]:
        """Return the other devices that may not share for now, and therefore count as switched
        off.
        """
        offers = self._ledger.state.offers.get(self._scope, {})
        away = frozenset(peer for peer, offer in offers.items() if offer.is_away)
        if not away or not self._is_supported(AWAY_DEVICES):
            return frozenset()
        return away - {self._ledger.context.me}

    def _build_attendance(self, wait: Wait | None) -> Attendance | None:
        """Return this device's part of its offer."""
        if self._task.wait_for_absent is None:
            # Such a task carries no total, so it needs this part only during a wait.
            return None if wait is None else Attendance((), (), (), wait)
        if self.can_subtract:
            return replace(self._part.attendance.current, can_subtract=True)
        return self._part.attendance.current

    def _is_able_to_subtract(self) -> bool:
        """Return True if this device has left the task, still has its snapshots and may send a last
        masked input.

        A task with several groups is excluded, because its members no longer count this device when
        they form their groups.
        """
        if (
            self._participation.decision != OwnerDecision.LEFT
            or not self._task.carries_totals
            or self._part.has_groups
        ):
            return False
        has_snapshots = bool(self._part.attendance.current.kept)
        return has_snapshots and self._ledger.context.gate.is_unrestricted(self._scope)

    def start_subtraction(self, sums: SecureAggregation, carry: Carry, now: float) -> list[Effect]:
        """Begin to subtract this device's snapshot in the session that has just been agreed."""
        self.subtraction = SnapshotSubtraction(self._ledger, sums, self._participation, carry)
        return self.subtraction.start(now)

    def _has_absent_contributor(self) -> bool:
        """Return True if an update now would lose the rows of a device that is switched off."""
        if self._task.carries_totals:
            return self._ledger.state.scopes[self._scope].decision.cause == Cause.ABSENT
        return bool(self.list_absent_contributors())

    def list_absent_contributors(self) -> list[PeerId]:
        """Return the devices in the latest aggregate that are offline, but have neither left nor
        been revoked.
        """
        _, members = self._ledger.state.get_latest(self._scope)
        offers = self._ledger.state.offers.get(self._scope, {})
        active = {peer for peer, offer in offers.items() if offer.status in ACTIVE}
        absent = (active - self._ledger.state.graph.online) | self.find_away_devices()
        return [
            peer
            for peer in members
            if peer in absent and peer not in self._ledger.state.absences.revoked
        ]

    def update_wait(self, now: float) -> list[HoldState]:
        """Begin the wait when an update first lacks absent devices, and adopt the earliest
        beginning that any member reports.
        """
        state = self._ledger.state.scopes[self._scope]
        decision = state.decision
        wait = self.get_wait()
        if self._ledger.context.me in decision.restored:
            # This wait outlasts the updates that carry this device, and ends when it contributes
            # again.
            return self._continue_wait(
                self._part.attendance.current.wait or Wait(state.latest, int(now))
            )
        # Another task may use every fresh batch before this one plans with it. The update is
        # overdue all the same.
        is_passed_over = (
            decision.can_use_fresh_rows and state.is_passed_over and self._has_absent_contributor()
        )
        if decision.cause == Cause.ABSENT or is_passed_over:
            return self._continue_wait(wait or Wait(state.latest, int(now)))
        if wait is not None and decision == Decision() and state.status == Status.READY:
            # No update is due any more, so the next one gets its full wait.
            return self._part.attendance.set_wait(None)
        return []

    def _continue_wait(self, wait: Wait) -> list[HoldState]:
        since = wait.since
        for offer in self._ledger.state.offers[self._scope].values():
            reported = offer.attendance.wait if offer.attendance is not None else None
            if reported is not None and reported.after >= wait.after:
                since = min(since, reported.since)
        return self._part.attendance.set_wait(Wait(wait.after, since))

    def end_wait(self) -> list[HoldState]:
        """End the wait on the owner's request. Return the records to persist, or [] if no update is
        waiting.
        """
        state = self._ledger.state.scopes.get(self._scope)
        if state is None or (self.get_wait() is None and not state.decision.restored):
            return []
        return self._part.attendance.set_wait(Wait(state.latest, 0))

    def _rank(self, max_members: int, now: float) -> None:
        offers = self._ledger.state.offers.get(self._scope, {})
        if len(offers) <= min(MESH_SIZE, max_members):
            return
        self._ranked_at = now
        self._ranked_group = self._part.group
        reachable = [
            peer for peer in rank_devices(offers, self._part.group) if self._is_reachable(peer)
        ]
        self._surplus = frozenset(reachable[max_members:])
        me = self._ledger.context.me
        self.partners = (
            frozenset() if me in self._surplus else frozenset(reachable[:max_members]) - {me}
        )

    def _is_reachable(self, peer: PeerId) -> bool:
        context = self._ledger.context
        if peer == context.me:
            return True
        neighbour = context.view.neighbours.get(peer)
        return neighbour is not None and (bool(neighbour.links) or not is_unresponsive(neighbour))
