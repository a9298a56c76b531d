"""The notices that tell an owner about new requests for approval, once per request."""

from __future__ import annotations

from dataclasses import replace

from protocol.release_rule.plans import Cause
from protocol.release_rule.statements import Request, Status

from ..events import Action
from ..notifications import ApprovalRequested
from .blocking_reasons import LedgerReporter
from .ledger_state import LedgerState
from .owner_approvals import ApprovalKind, PendingApproval, find_pending_approval, list_requests
from .scope_state import ScopeState


class ApprovalNotices:
    """Keeps `LedgerState.pending` up to date, and remembers which requests the owner has been told
    about.
    """

    def __init__(self, ledger: LedgerState) -> None:
        self._ledger = ledger
        self._reporter = LedgerReporter(ledger)
        self._announced: dict[bytes, tuple[ApprovalKind | None, int]] = {}
        self._asked_to_correct: set[bytes] = set()
        self._shared_requests: dict[bytes, Request] = {}

    def update(self) -> list[Action]:
        """Find the requests that wait for this device's owner, and return a notice for each new
        one.
        """
        ledger = self._ledger
        notices: list[Action] = []
        correcting = set()
        for scope, offers in ledger.offers.items():
            state = ledger.scopes.get(scope)
            requests = list_requests(ledger.context.me, offers, ledger.graph)
            self._update_shared_request(scope, state)
            if scope in self._shared_requests:
                requests.append(self._shared_requests[scope])
            pending = find_pending_approval(
                ledger.context.me, requests, offers, ledger.graph, ledger.absences.lost
            )
            ledger.pending[scope] = pending
            if state is not None:
                pending.is_correction |= state.asks_owner
                pending.change = state.choice.change
                # A request that is only being recomputed must not be announced again.
                is_comparing = state.status == Status.READY and not state.is_compared
                if pending.kind == ApprovalKind.CORRECTION or is_comparing:
                    correcting.add(state.dataset.id)
            if pending.kind is not None and self._mark_announced(scope, pending):
                exposes = self._reporter.describe_exposure(pending)
                name = self._reporter.get_name(scope)
                notices.append(ApprovalRequested(name, pending.kind.value, exposes))
        self._asked_to_correct &= correcting
        return notices

    def _update_shared_request(self, scope: bytes, state: ScopeState | None) -> None:
        """Take up the request of a member that cannot wait, because its waiver needs the approval
        of everybody whom it would expose.
        """
        previous = self._shared_requests.pop(scope, None)
        if state is None or not self._ledger.is_waiver_requested(scope):
            return
        if state.waits_for_rows and state.decision.request is not None:
            self._shared_requests[scope] = replace(state.decision.request, corrections=())
        elif previous is not None and state.decision.cause == Cause.LOADING:
            # There is no plan while a member reloads its rows. The request stays visible, as this
            # device's own would.
            self._shared_requests[scope] = previous

    def _mark_announced(self, scope: bytes, pending: PendingApproval) -> bool:
        """Remember a request, and return True if it is new."""
        state = self._ledger.scopes.get(scope)
        if pending.kind == ApprovalKind.CORRECTION and state is not None:
            # One approval serves every task and study on the dataset, so the owner is asked once.
            is_new = state.dataset.id not in self._asked_to_correct
            self._asked_to_correct.add(state.dataset.id)
            return is_new
        number, _ = self._ledger.get_latest(scope)
        is_new = self._announced.get(scope) != (pending.kind, number)
        self._announced[scope] = (pending.kind, number)
        return is_new
