"""The reason why the release rule holds up the next aggregate of a task or study."""

from __future__ import annotations

import math
from collections.abc import Set
from typing import Final

from protocol.membership.identity import PeerId
from protocol.release_rule.absence_planner import plan_aggregate
from protocol.release_rule.plans import ACTIVE, Cause, Role
from protocol.release_rule.statements import Status, get_owner
from protocol.secagg.groups import is_in_group
from protocol.secagg.session import REFUSED_BY_POLICY

from ...status.waits import Progress, Remedy, RemedyKind, Wait, WaitCause
from ..events import TaskId
from .exposure_text import describe_change
from .ledger_state import LedgerState
from .scope_state import ScopeState

PATIENCE_S: Final = 10.0
"""Seconds for which loading rows or agreeing on an aggregate may take before the scope is reported
as blocked.
"""


class WaitFinder:
    """Translates the state of one scope and the planner's decision into a wait."""

    def __init__(self, ledger: LedgerState, state: ScopeState, now: float) -> None:
        self._ledger = ledger
        self._context = ledger.context
        self._name = ledger.context.view.list_names
        self._state = state
        self._terms = state.terms
        self._decision = state.decision
        self._offers = ledger.offers.get(state.terms.scope, {})
        self._participation = ledger.context.table.supported.get(TaskId(state.terms.scope))
        self._now = now

    def find(self) -> Wait | None:
        """Return why the scope cannot aggregate, or None if its model is current or about to be."""
        state = self._state
        if state.error:
            action = Remedy(RemedyKind.REPAIR, argument=state.advice) if state.advice else None
            return Wait(
                WaitCause.STORAGE, self._name([self._context.me]), action=action, detail=state.error
            )
        if state.asks_owner:
            return self._await_own_approval()
        if state.turn is not None:
            return Wait(WaitCause.TURN, deadline=state.turn.until, detail=state.turn.name)
        is_requested = self._ledger.is_waiver_requested(self._terms.scope)
        if state.waits_for_rows and state.lacks_no_rows and not is_requested:
            # An approval would change no model, so none is suggested.
            wait = self._add_batch(Wait(WaitCause.AFTER_RESTORE))._replace(lacking=())
            return wait if state.is_unchanged_since_restore else None
        if self._is_waiting_for_rows():
            wait = self._add_batch(Wait(WaitCause.NEW_ROWS))
            return wait._replace(devices=wait.lacking)

        match self._decision.cause:
            case Cause.APPROVAL:
                return self._await_others_approval()
            case Cause.START:
                return self._await_start()
            case Cause.QUORUM:
                return self._await_corrections() or self._await_resumption() or self._await_quorum()
            case Cause.OFFLINE:
                return self._await_corrections() or self._await_return()
            case Cause.ABSENT:
                names = self._name(self._decision.peers)
                return Wait(WaitCause.ABSENT, names, action=Remedy(RemedyKind.START_WITHOUT))
            case Cause.LOADING | Cause.WAIVING | None:
                return self._find_slow_step()

    def explain_waiting_rows(self) -> Wait | None:
        """Return the wait of this device's added rows, with the rows that would release them.
        Return None if none wait, or if the next aggregate takes them in.
        """
        choice = self._state.choice
        if not choice.waiting_rows or self._state.is_entering_version:
            return None
        progress = Progress(choice.waiting_rows)
        wait = Wait(WaitCause.FEW_NEW_ROWS, progress=progress, needs_refresh=self._terms.is_study)
        if choice.is_local:
            return wait._replace(n_rows=self._terms.min_rows, n_devices=1)
        if len(self._list_protected()) < self._terms.quorum:
            return wait
        wait = self._add_batch(wait)
        return wait._replace(devices=wait.lacking)

    def add_further_needs(self, wait: Wait) -> Wait:
        """Add the approvals and the devices that the update would still lack after this device's
        owner has approved it.
        """
        if self._state.status != Status.READY:
            return wait
        me = self._context.me
        graph = self._ledger.graph
        offers = {**self._offers, me: self._state.preview_approved_offer(graph)}
        all_offers = {**self._ledger.offers, self._terms.scope: offers}
        decision = plan_aggregate(self._terms, all_offers, graph, self._ledger.absences, self._now)
        plan = decision.plan
        if plan is not None and plan.roles.get(me, Role.COPY) != Role.COPY:
            return wait  # These rows go in, even if those of another device keep waiting.
        names = self._name(set(decision.peers) - {me})
        if decision.cause == Cause.APPROVAL:
            return wait._replace(others=names)
        if decision.cause in (Cause.OFFLINE, Cause.ABSENT):
            return wait._replace(offline=names)
        return wait

    def _list_active(self) -> set[PeerId]:
        """Return the devices that take part in the aggregates of this device's group."""
        statuses = set(ACTIVE)
        if self._terms.is_study:
            statuses.add(Status.FROZEN)  # This is the status of a site between two refreshes.
        active = {
            peer
            for peer, offer in self._offers.items()
            if offer.status in statuses and is_in_group(self._terms.group, peer)
        }
        return active - self._ledger.absences.revoked

    def _list_protected(self) -> set[PeerId]:
        """Return the devices whose new rows can hide others, because they have not waived."""
        graph = self._ledger.graph
        scope = self._terms.scope
        return {
            peer for peer in self._list_active() if graph.resolve(peer + scope) not in graph.begun
        }

    def _is_waiting_for_rows(self) -> bool:
        """Return True if only waivers or fresh rows would allow the update, and no member asks for
        the waivers.
        """
        request = self._decision.request
        if (
            not self._state.waits_for_rows
            or request is None
            or not (request.waivers or request.lost)
        ):
            return False
        return not self._ledger.is_waiver_requested(self._terms.scope)

    def _find_slow_step(self) -> Wait | None:
        """Return the step that normally takes a moment, but has not finished."""
        decision = self._decision
        if self._now < self._state.decided_at + PATIENCE_S:
            return None
        if decision.cause == Cause.LOADING:
            loading = [
                peer for peer in decision.peers if self._offers[peer].status == Status.LOADING
            ]
            if not loading:
                return None
            return Wait(WaitCause.LOADING, self._name(loading))
        if decision.cause == Cause.WAIVING:
            return Wait(
                WaitCause.WAIVING, self._name(decision.peers), action=Remedy(RemedyKind.CHECK_PEERS)
            )
        if decision.plan is None:
            return None

        others = self._name(peer for peer in decision.plan.roles if peer != self._context.me)
        holdouts = self._state.stall.holdouts
        failure = self._state.failure
        if holdouts is not None and holdouts.dissenting:
            names = self._name(holdouts.dissenting)
            action = Remedy(RemedyKind.DIAGNOSE, names)
            silent = self._name(holdouts.silent)
            return Wait(WaitCause.DISAGREEMENT, names, action=action, others=silent)
        if failure == REFUSED_BY_POLICY:
            action = Remedy(RemedyKind.CHECK_GRANTS, self._name(decision.plan.members))
            return Wait(WaitCause.FAILED, others, action=action, detail=failure)
        if holdouts is not None:
            names = self._name(holdouts.members)
            return Wait(WaitCause.NO_ENTRY, names, action=Remedy(RemedyKind.CHECK_STATUS, names))
        if failure:
            return Wait(
                WaitCause.FAILED, others, action=Remedy(RemedyKind.DIAGNOSE), detail=failure
            )
        return Wait(WaitCause.FORMING, others)

    # Approvals

    def _asks_itself(self, peer: PeerId) -> bool:
        """Return True if a device's offer says that its own owner is asked to approve a
        correction.
        """
        request = self._offers[peer].request
        return request is not None and peer in map(get_owner, request.corrections)

    def _await_own_approval(self) -> Wait:
        choice = self._state.choice
        if choice.change is None:
            return self._await_approval([self._context.me])
        names = self._name([self._context.me])
        return Wait(
            WaitCause.OWN_CORRECTION,
            names,
            detail=describe_change(choice.change),
            is_kept=choice.view is not None,
        )

    def _await_others_approval(self) -> Wait | None:
        state = self._state
        request = self._decision.request
        asked = set(self._decision.peers)
        if request is not None and not request.lost:
            # A device whose added rows wait for more does not ask its owner.
            asked -= {
                peer for peer in map(get_owner, request.corrections) if not self._asks_itself(peer)
            }
        is_settled = state.status != Status.READY or state.request == state.wanted_request
        if not is_settled or not asked:
            return None
        return self._await_approval(list(asked))

    def _await_approval(self, peers: list[PeerId]) -> Wait:
        names = self._name(peers)
        wait = Wait(WaitCause.APPROVAL, names, action=Remedy(RemedyKind.APPROVE, names))
        if self._decision.can_use_fresh_rows:
            return self._add_batch(wait)
        return wait

    def _await_corrections(self) -> Wait | None:
        """Return the wait for online devices that sit out until their owners approve, or None if
        there are none.
        """
        inactive = [
            peer
            for peer, offer in self._offers.items()
            if offer.status in (Status.LEFT, Status.PAUSED)
        ]
        sitting_out = set(filter(self._asks_itself, inactive))
        if not sitting_out or not sitting_out <= self._ledger.graph.online:
            return None
        names = self._name(sitting_out)
        return Wait(WaitCause.CORRECTIONS, names, action=Remedy(RemedyKind.APPROVE, names))

    # Missing devices

    def _await_resumption(self) -> Wait | None:
        """Return the wait for paused devices, or None if they would not complete the quorum."""
        paused = [peer for peer, offer in self._offers.items() if offer.is_suspended]
        if not paused or len(paused) + len(self._decision.peers) < self._terms.floor:
            return None
        names = self._name(paused)
        return Wait(WaitCause.PEER_PAUSED, names, action=Remedy(RemedyKind.RESUME, names))

    def _await_quorum(self) -> Wait:
        terms = self._terms
        participation = self._participation
        number, _ = self._ledger.get_latest(terms.scope)
        progress = Progress(len(self._decision.peers), terms.floor)
        wait = Wait(
            WaitCause.QUORUM,
            self._name(self._decision.peers),
            progress=progress,
            is_kept=number > 0,
        )
        if not terms.is_study and terms.min_rows > 1:
            wait = wait._replace(n_rows=terms.min_rows)
        if participation is not None and participation.task.cluster:
            cluster = participation.task.cluster
            return wait._replace(
                cluster=cluster, action=Remedy(RemedyKind.ACCEPT_IN_CLUSTER, None, cluster)
            )
        if participation is not None and participation.other_clusters:
            return wait._replace(cluster="", action=Remedy(RemedyKind.ACCEPT_IN_CLUSTER))
        return wait._replace(action=Remedy(RemedyKind.ACCEPT, None))

    def _await_return(self) -> Wait:
        peers = set(self._decision.peers)
        names = self._name(peers)
        offline = peers - self._ledger.graph.online
        if not offline:
            # A device without a stored snapshot offers to be paused, but resuming would not help
            # it.
            if self._participation is not None and peers <= set(self._participation.unreadable):
                return Wait(
                    WaitCause.UNREADABLE, names, action=Remedy(RemedyKind.CHECK_STATUS, names)
                )
            return Wait(WaitCause.PEER_PAUSED, names, action=Remedy(RemedyKind.RESUME, names))
        offline -= self._ledger.absences.revoked
        if not offline:
            return self._await_removal(names)
        awaited = self._name(offline)
        # A device that is connected but takes no part in the ledger lacks secure aggregation.
        outdated = self._name(filter(self._context.view.is_linked, offline))
        if outdated:
            action = Remedy(RemedyKind.UPDATE, outdated)
            return Wait(WaitCause.OUTDATED, names, action=action, offline=awaited)
        action = Remedy(RemedyKind.START_DAEMON, awaited)
        wait = Wait(WaitCause.OFFLINE, names, action=action, offline=awaited)
        if self._decision.can_use_fresh_rows:
            return self._add_batch(wait, without=offline)
        return wait._replace(is_kept=True)

    def _await_removal(self, revoked: list[str]) -> Wait:
        if self._decision.can_use_fresh_rows:
            return self._add_batch(Wait(WaitCause.REVOKED, revoked))
        waived = self._list_active() - self._list_protected()
        return Wait(WaitCause.REVOKED_AFTER_WAIVER, revoked, others=self._name(waived))

    def _await_start(self) -> Wait:
        peers = set(self._decision.peers)
        online = self._ledger.graph.online
        accepted = peers & self._offers.keys()
        # An absent device first has to return, and its consent may then be there already.
        accepted |= {peer for peer in peers if self._is_absent(peer)}
        wait = Wait(
            WaitCause.START,
            self._name(peers),
            others=self._name(peers - accepted),
            offline=self._name(accepted - online),
            paused=self._name(accepted & online),
        )
        deadline = max(self._terms.get_start_deadline(is_online=peer in online) for peer in peers)
        ready = [
            peer
            for peer, offer in self._offers.items()
            if offer.status == Status.READY and peer not in accepted
        ]
        # Without a quorum, the wait outlasts the deadline.
        if math.isfinite(deadline) and len(ready) >= self._terms.floor:
            wait = wait._replace(deadline=deadline)
        return wait._replace(action=self._choose_start_remedy(wait, len(ready)))

    def _is_absent(self, peer: PeerId) -> bool:
        view = self._context.view
        if self._context.table.lineage.list_former(TaskId(self._terms.scope)):
            return peer != self._context.me and not view.is_linked(peer)
        return peer in view.neighbours and view.neighbours[peer].is_lost

    def _choose_start_remedy(self, wait: Wait, n_ready: int) -> Remedy:
        task = self._participation.task if self._participation is not None else None
        if n_ready >= self._terms.floor:
            if task is None or task.author == self._context.me:
                return Remedy(RemedyKind.START_WITHOUT)
            return Remedy(RemedyKind.START_WITHOUT, self._name([PeerId(task.author)]))
        if wait.others and task is not None and task.cluster:
            return Remedy(RemedyKind.ACCEPT_IN_CLUSTER, wait.others)
        if wait.others:
            return Remedy(RemedyKind.ACCEPT, wait.others)
        if wait.offline:
            return Remedy(RemedyKind.START_DAEMON, wait.offline)
        return Remedy(RemedyKind.RESUME, wait.paused)

    def _add_batch(self, wait: Wait, without: Set[PeerId] = frozenset()) -> Wait:
        """Add the numbers of fresh rows and devices that would start a new version, and the devices
        that still lack such rows. The version would leave out the devices in `without`.
        """
        terms = self._terms
        candidates = self._list_protected() - without
        lacking = {peer for peer in candidates if not self._offers[peer].is_fresh}
        wait = wait._replace(n_rows=terms.min_rows, lacking=self._name(lacking))
        if not terms.sums_subsets:
            wait = wait._replace(n_devices=terms.quorum)
        if self._participation is None:
            return wait
        # A device whose file is unusable still offers its earlier rows, but gains no new ones.
        unreadable = lacking & self._participation.unreadable
        if terms.sums_subsets or len(candidates - unreadable) < terms.quorum:
            wait = wait._replace(unreadable=self._name(unreadable))
        return wait._replace(cluster=self._participation.task.cluster)
