"""The extension that tells tasks and studies when, with whom and with which rows they may aggregate
(SPEC 10).

A client reports its state with `update` and forms a session when `get_permit` returns a permit. It
calls `commit` before its first masked input leaves, and `complete` or `abort` afterwards. Every
change to the ledger is persisted before it is announced. A single write both reserves a device's
rows for a session and records their release, which saves a flush and a round trip.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.release_rule.absence_planner import plan_aggregate, plan_without
from protocol.release_rule.check import ReleaseRefused, may_omit
from protocol.release_rule.comparison import Comparison
from protocol.release_rule.plans import ACTIVE, Cause, Decision, Permit, Terms
from protocol.release_rule.policies import PER_SITE
from protocol.release_rule.statements import (
    Account,
    Offer,
    Statement,
    Statements,
    Status,
    get_scope,
)
from protocol.secagg.session_state import Holdouts

from ...status.waits import Remedy, RemedyKind, Wait
from ..egress import Consent, build_broadcast_entry
from ..events import Action, ExtensionCommand, Persist, Seconds, TaskId, Train, Trained
from ..jobs import JobFailed, LoadRows
from ..notifications import ApprovalGiven, CommandRejected
from ..overlay.connection_table import Link
from ..persisted_records import Saved
from ..protocol_extension import Extension, NodeContext
from ..tasks.owner_decision import OwnerDecision
from ..tasks.reporting.status_fields import LedgerStatus
from . import accounts
from .approval_notices import ApprovalNotices
from .blocking_reasons import LedgerReporter
from .checked_release import check_and_record
from .class_revisions import find_successors
from .history_import import HistoryImport
from .interrupted_versions import InterruptedVersions
from .jobs import CompareRows, DeleteCopies, LoadLegacyRows, RelatedScopes, RowsCompared
from .ledger import DatasetLedger
from .ledger_state import LedgerState
from .ledger_waits import WaitFinder
from .open_revisions import OpenRevisionGuard
from .owner_approvals import ApprovalKind, PendingApproval, find_pending_approval
from .restored_backups import recover_releases
from .scope_state import ComparisonKey, ScopeState
from .task_turns import update_turn

DELETE_UNUSED_COPIES: Final = "delete-unused-copies"

RESERVATION_S: Final = 20.0
"""Seconds for which one scope has the sole right to put a new snapshot of a dataset into a
version.
"""

RETRY_S: Final = 30.0
"""Seconds after which a failed comparison of rows is repeated."""

GATE_RETRY_S: Final = 1.0
"""Seconds after which an offer that the egress gate denied is checked again."""

REFUSED: Final = "the release rule refused the input"
"""The beginning of the reason with which a session is aborted if the check refuses it."""


class LedgerCoordinator(Extension):
    """Runs the planner for each task and study, issues its permits, and commits them through the
    check.

    A `scope` is the id of a task or study, and a `view` identifies the rows that it reads from one
    snapshot of the data.
    """

    name = "ledger"
    messages = (Statements,)
    jobs = (CompareRows, DeleteCopies, LoadLegacyRows)

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        self.state = LedgerState(self, saved)
        self._due = math.inf
        self._now = Seconds(0.0)
        self._conditions: object = None
        self._wanted: set[PeerId] = set()
        self.studies_with_data: set[bytes] = set()
        """The studies to which this device contributes rows. Their members keep this up to date."""
        self._history_import = HistoryImport(self.state, saved)
        self._reporter = LedgerReporter(self.state)
        self._notices = ApprovalNotices(self.state)
        self._interrupted = InterruptedVersions(self.state)
        self.open_revisions = OpenRevisionGuard(self.state)
        context.gate.is_held = self.open_revisions.is_held

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        return self.state.statements.on_link_up(link, now)

    def on_link_down(self, link: Link, now: Seconds) -> list[Action]:
        return self.state.statements.on_link_down(link, now)

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert isinstance(message, Statements)
        return self.state.statements.receive(link, message, now, self.on_own_statement)

    # Interface for tasks and studies

    def update(
        self, terms: Terms, status: Status, view: str | None, consent: Consent | None = None
    ) -> ScopeState:
        """Store a scope's terms, this device's readiness and its current rows. Return the scope's
        state.
        """
        if terms.scope not in self.state.scopes:
            self.state.scopes[terms.scope] = ScopeState(self.context.me, terms, self.state.datasets)
            self.state.is_dirty = True
        state = self.state.scopes[terms.scope]
        state.consent = consent or state.consent
        if state.terms != terms:
            state.terms = terms
            self.state.is_dirty = True
        view = view or ""
        if state.status != status or state.view != view:
            if state.is_reloading:
                state.is_reloading = False
                state.comparing = None
            state.withdraw_permits()
            state.status = status
            state.view = view
            self.state.is_dirty = True
        return state

    def get_permit(self, scope: bytes) -> Permit | None:
        """Return the permit for a scope's next aggregate, or None if this device must wait."""
        if scope not in self.state.scopes:
            return None
        return self.state.scopes[scope].permit

    def commit(
        self, scope: bytes, digest: bytes, session: Collection[bytes], *, announce: bool = True
    ) -> list[Action] | None:
        """Check and record this device's contribution to a session among the devices `session`,
        under the permit `digest`.

        Return the actions that must finish before any masked input leaves. Return None if nothing
        may be sent, because the permit was withdrawn or the check refused it.

        With `announce=False`, the statements wait for the next call of `advance`, which must
        precede the input too. A client whose terms change with the commit thereby sends one offer
        instead of two.
        """
        state = self.state.scopes[scope]
        state.refusal = None
        permit = state.find_valid_permit(digest)
        if permit is None:
            return None
        if permit.version is not None and permit.version.id in state.dataset.carried:
            # The others entered the version first. Until they report its origins, this device
            # cannot tell whether they carried it.
            return None
        try:
            check_and_record(state, permit, session, self.state.graph, self.state.offers)
        except ReleaseRefused as refusal:
            state.refusal = f"{REFUSED}, because {refusal}"
            return None
        state.running = permit
        state.withdraw_permits()
        # A member that never returns cannot send its statements again, and without them its
        # snapshot could not be carried.
        saved = self.state.statements.save_statements(self._now)
        return [*saved, *self._refresh(self._now, announce=announce)]

    def get_refusal(self, scope: bytes) -> str | None:
        """Return the reason why the check refused a scope's last permit, or None if it did not."""
        if scope not in self.state.scopes:
            return None
        return self.state.scopes[scope].refusal

    def complete(self, scope: bytes, number: int, *, is_left_out: bool = False) -> None:
        """Record that a scope's running session has produced the aggregate with this number.

        Unless this device has added only zeros (`is_left_out`), other scopes may now repeat the
        version.
        """
        state = self.state.scopes[scope]
        if state.running is not None:
            state.record.number = number
            state.record.members = state.running.contributors
            state.record.view = state.running.view
            state.record.is_left_out = is_left_out
        if state.reserved_version is not None and not is_left_out:
            state.record.reserved = tuple(
                key for key in state.record.reserved if key != state.reserved_version
            )
            state.dataset.revision += 1  # The other scopes' offers are outdated.
        self.abort(scope)

    def abort(self, scope: bytes, reason: str | None = None) -> None:
        """Mark a scope's session as no longer running. Rows that were committed to it still count
        as released.
        """
        state = self.state.scopes[scope]
        state.running = None
        state.failure = reason
        self.state.is_dirty = True

    def may_omit(self, scope: bytes, peers: Iterable[bytes]) -> bool:
        """Return True if a study may ask a further question of its frozen rows without `peers`."""
        return may_omit(scope, peers, self.state.graph)

    def describe(self, scope: bytes, now: Seconds) -> LedgerStatus:
        """Return why a task or study is blocked, any approval request and its contributors, as JSON
        values.
        """
        return self._reporter.describe(scope, now)

    def find_wait(self, scope: bytes, now: Seconds) -> Wait | None:
        """Return why a scope's next aggregate cannot run, or None if nothing holds it up."""
        return self._reporter.find_wait(scope, now)

    def find_waiting_rows(self, scope: bytes, now: Seconds) -> Wait | None:
        """Return the wait of the rows that this device has added, or None if none wait."""
        state = self.state.scopes.get(scope)
        if state is None:
            return None
        wait = WaitFinder(self.state, state, now).explain_waiting_rows()
        if wait is None:
            return None
        return self.offer_approval(scope, wait, now)

    def offer_approval(self, scope: bytes, wait: Wait, now: Seconds) -> Wait:
        """Add the approval that the owner can give instead of waiting for rows, if there is one,
        with its price and anything else that the update would need.
        """
        pending = self.find_approval(scope)
        if pending is None:
            return wait
        price = self._reporter.describe_exposure(pending)
        wait = wait._replace(action=Remedy(RemedyKind.APPROVE), detail=price.removesuffix("."))
        return WaitFinder(self.state, self.state.scopes[scope], now).add_further_needs(wait)

    def note_holdouts(self, scope: bytes, holdouts: Holdouts | None, now: Seconds) -> None:
        """Record the members that keep a scope's permitted session from starting, or None if there
        are none.
        """
        stall = self.state.scopes[scope].stall
        stall.observe(holdouts, now)
        self._wake_at(stall.deadline, now)

    # Owner commands

    def approve_in_advance(
        self, scope: bytes, now: Seconds, *, is_eager: bool = False
    ) -> list[Action]:
        """Record that the owner accepts whatever a scope's next aggregate exposes.

        The waiver normally begins only if that aggregate needs it. With `is_eager`, it begins in
        any case.
        """
        record = self.state.datasets.get_record(scope)
        record.waiver_since, _ = self.state.get_latest(scope)
        record.is_eager = is_eager
        return self._log_approval(
            scope, ApprovalKind.WAIVER.value, b"a" + self.state.datasets.get(scope).id, now
        )

    def approve(self, scope: bytes, now: Seconds, *, is_per_site: bool = False) -> list[Action]:
        """Record that the owner accepts the risks that block a scope's next aggregate.

        With `is_per_site`, a waiver moves the dataset to the per-site policy instead of exposing
        every edit.
        """
        scope = self.state.find_requester(scope)
        pending = self.find_approval(scope)
        if pending is None or pending.kind is None:
            return [CommandRejected("nothing is waiting for this device's approval")]
        # The audit log holds the hash of the statement that announces the approval.
        subject = b"o" + scope
        if pending.is_correction:
            self.state.datasets.get_record(scope).correctable_view = self.state.scopes[scope].view
        for own, lost in sorted(pending.lost):
            self.state.datasets.get(get_scope(own)).record.abandoned.append(lost)
            subject = b"a" + get_scope(own)
        for own in sorted(pending.waivers):
            dataset = self.state.datasets.get(get_scope(own))
            dataset.record.waivers[scope], _ = self.state.get_latest(scope)
            dataset.set_local_rule(
                is_per_site=is_per_site, has_immediate_scope=dataset.has_immediate_scope
            )
            subject = b"a" + get_scope(own)
        if is_per_site and pending.waivers:
            return self._log_approval(scope, PER_SITE.name, subject, now)
        return self._log_approval(scope, pending.kind.value, subject, now)

    def find_approval(self, scope: bytes) -> PendingApproval | None:
        """Return what the owner can approve for a scope: a pending request, or else whatever would
        end a wait for more rows or let the others go on by gossip.
        """
        pending = self.state.pending.get(scope) or self.open_revisions.find_approval(scope)
        if pending is not None and pending.kind is not None:
            return pending
        state = self.state.scopes.get(scope)
        if state is None or state.status == Status.LEFT:
            return None
        if state.waits_for_rows and state.decision.request is not None:
            optional = find_pending_approval(
                self.context.me,
                [state.decision.request],
                self.state.offers[scope],
                self.state.graph,
                self.state.absences.lost,
            )
            if optional.kind is not None:
                optional.change = state.choice.change
                return optional
        return self.find_early_release(scope)

    def find_early_release(self, scope: bytes) -> PendingApproval | None:
        """Return the approval that would release a scope's waiting rows, or None if none wait."""
        state = self.state.scopes.get(scope)
        if state is None or not state.choice.waiting_rows or state.choice.change is None:
            return None
        return PendingApproval(is_correction=True, change=state.choice.change)

    def _release_early(self, scope: bytes, now: Seconds) -> list[Action]:
        """Approve only the waiting rows, and leave any request for a waiver unanswered."""
        if self.find_early_release(scope) is None:
            return [CommandRejected("nothing is waiting for this device's approval")]
        state = self.state.scopes[scope]
        state.record.correctable_view = state.view
        return self._log_approval(scope, ApprovalKind.CORRECTION.value, b"o" + scope, now)

    def delete_unused_copies(self, scope: bytes) -> list[Action]:
        """Delete the stored copies of a scope's data file, unless the device still takes part in a
        task or study of its dataset.
        """
        readers = self.studies_with_data | {
            task
            for task, participation in self.context.table.supported.items()
            if participation.decision == OwnerDecision.ACCEPTED
        }
        dataset = self.state.datasets.by_scope.get(scope)
        if dataset is None or not readers.isdisjoint(dataset.record.scopes):
            return []
        return self.delete_copies(scope, spared=sorted(readers))

    def delete_copies(self, scope: bytes, spared: Sequence[bytes] = ()) -> list[Action]:
        """Return the job that deletes the stored copies of a scope's data file, except those that
        the `spared` scopes read. The hashes of released rows remain.
        """
        dataset = self.state.datasets.by_scope.get(scope)
        if dataset is None:
            return []
        # Comparisons and permits may name the copies.
        dataset.revision += 1
        dataset.generation += 1
        dataset.record.has_copy = False
        for state in self.state.list_scopes(dataset):
            state.has_current_copy = False
        self.state.is_dirty = True
        return [Train(TaskId(scope), DeleteCopies(list(dataset.record.scopes), spared))]

    def _log_approval(self, scope: bytes, kind: str, subject: bytes, now: Seconds) -> list[Action]:
        actions = self._refresh(now)
        name = self._reporter.get_name(scope)
        card = self.state.statements.encode_declared(subject)
        entry = build_broadcast_entry(scope, name, f"{kind} approval", card, now)
        self.context.gate.log_disclosure(entry)
        return [*actions, ApprovalGiven(name, kind)]

    # Extension handlers

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        """Answer a scope's request for a waiver by moving its dataset to the per-site policy, or
        else release only its waiting rows. `DELETE_UNUSED_COPIES` concerns all datasets.
        """
        if command.verb == DELETE_UNUSED_COPIES:
            datasets = self.state.datasets.all
            return [action for each in datasets for action in self.delete_unused_copies(each.id)]
        if command.verb == ApprovalKind.CORRECTION:
            return self._release_early(command.arguments["scope"], now)
        assert command.verb == PER_SITE.name, command.verb
        return self.approve(command.arguments["scope"], now, is_per_site=True)

    def on_own_statement(self, statement: Statement, now: Seconds) -> list[Action]:
        offer = statement.offer
        if (
            offer is not None
            and offer.status != Status.LEFT
            and offer.scope not in self.state.scopes
        ):
            # The backup predates the acceptance of this scope. Unless the offer is withdrawn, the
            # others wait for this device for ever.
            self.state.is_dirty |= self.state.statements.declare(
                Offer(offer.scope, Status.LEFT, 0, ())
            )
        if not recover_releases(self.state.datasets, statement):
            return []
        noted = self.context.membership.note_restore(now)
        return [*self._refresh(now), *noted]

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        if isinstance(result.job, LoadLegacyRows):
            self._history_import.import_history(result)
            return self._refresh(now)
        if isinstance(result.job, CompareRows):
            self.state.is_dirty = True
            return self._store_comparison(self.state.scopes[result.task], result, now)
        return []

    def advance(self, now: Seconds) -> list[Action]:
        self._now = now
        if not (self.state.datasets.all or self.state.offers or self.state.scopes):
            return []
        actions: list[Action] = []
        conditions = (len(self.context.membership.revocations), self.context.gate.paused_since)
        if self.state.is_dirty or now >= self._due or conditions != self._conditions:
            self._conditions = conditions
            actions += self._refresh(now)
        if self.open_revisions.release_agreed():
            actions += self._refresh(now)
        return actions + self.state.statements.save_if_due(now)

    def next_deadline(self) -> float | None:
        if self.state.is_dirty and self.state.scopes:
            return self._now
        return self._due

    @property
    def wanted(self) -> Collection[PeerId]:
        """The devices that a plan needs, and those whose offers it lacks.

        Beyond `TARGET_LINKS`, nothing else would connect all devices that fit one sum.
        """
        wanted = set(self._wanted)
        for scope, state in self.state.scopes.items():
            partners = self.context.view.partners(scope)
            if state.status in ACTIVE and len(partners) < state.terms.max_members:
                wanted |= {partner.peer for partner in partners} - self.state.offers[scope].keys()
        return wanted

    # Planning

    def _refresh(self, now: Seconds, *, announce: bool = True) -> list[Action]:
        """Plan all scopes again, and return the resulting writes, statements, jobs and notices."""
        self.state.is_dirty = False
        self.state.absences, self._due = self.state.statements.get_absences(now)
        before = [state.permit for state in self.state.scopes.values()]
        planned = [state for _, state in sorted(self.state.scopes.items())]

        # A request can begin a waiver, which changes an account and thereby the decisions.
        has_changed = True
        while has_changed:
            self._update_accounts(planned, now)
            has_changed = False
            for state in planned:
                has_changed |= self._decide(state, now)

        self._issue_permits(planned, now)
        if before != [state.permit for state in self.state.scopes.values()]:
            self._due = now  # Clients that have already run for this event must see the new permit.
        needed = {peer for state in planned for peer in self._list_needed(state)}
        self._wanted = needed - self.state.graph.online - self.state.absences.revoked

        # The writes come first, so that no statement or masked input is ever ahead of the stored
        # ledger.
        actions: list[Action] = []
        writes = self.state.datasets.take_writes()
        if writes:
            actions.append(Persist(tuple(writes)))
        if announce:
            actions += self.state.statements.publish(now, self._release_account)
        else:
            self.state.is_dirty = True
        actions += self._request_comparisons(now)
        return actions + self._notices.update()

    def _wake_at(self, at: float, now: float) -> None:
        """Plan again at the time `at`, unless it has passed."""
        if now < at:
            self._due = min(self._due, at)

    def _update_accounts(self, planned: list[ScopeState], now: Seconds) -> None:
        datasets = [state.dataset for state in planned]
        datasets += [dataset for dataset in self.state.datasets.all if dataset.is_used]
        for dataset in dict.fromkeys(datasets):
            accounts.apply_policies(self.state, dataset)
            accounts.expire_approvals(self.state, dataset)
            self._wake_at(self._interrupted.resolve(dataset, now), now)
            accounts.update_account(self.state, dataset)

    def _decide(self, state: ScopeState, now: Seconds) -> bool:
        """Run the planner for a scope. Return True if this changes the request in this device's
        offer.
        """
        terms = state.terms
        self._declare_offer(state, now)
        state.stall.advance(self.state.graph.online, now)
        self._wake_at(state.stall.deadline, now)
        excluded = state.stall.excluded
        is_early = (now < terms.start_by, now < terms.wake_by)
        basis = (
            self.state.graph,
            terms,
            self.state.absences,
            is_early,
            excluded,
            *self.state.offers[terms.scope].values(),
        )
        if state.basis != basis:
            state.basis = basis
            state.latest, _ = self.state.get_latest(terms.scope)
            inputs = (terms, self.state.offers, self.state.graph, self.state.absences, now)
            decision = Decision()
            if state.status != Status.FROZEN:
                decision = plan_aggregate(*inputs)
            if excluded and decision.plan is not None:
                decision = plan_without(excluded, *inputs) or decision
            state.set_decision(decision, now)

        state.review_rows(self.state.offers[terms.scope])
        state.waits_for_rows = state.can_wait_for_rows(self.state.graph)
        previous_request = state.request
        if state.status in ACTIVE:
            self._wake_at(state.update_request(now), now)
            self._wake_at(terms.start_by, now)
            self._wake_at(terms.wake_by, now)
        else:
            state.request = None
        return state.request != previous_request and self._declare_offer(state, now)

    def _issue_permits(self, states: list[ScopeState], now: Seconds) -> None:
        """Turn each scope's plan into a permit. Only one scope at a time gets a permit for a
        dataset's new rows.
        """
        reserved: set[DatasetLedger] = set()
        for state in states:
            permit = None
            update_turn(self.state, state, now)
            if state.turn is not None:
                self._wake_at(state.turn.until, now)
            elif state.decision.plan is not None:
                permit = state.make_permit(state.decision.plan, state.latest)
            if permit is not None and permit.revision is not None:
                if state.dataset in reserved:
                    permit = None
                elif now < state.decided_at + RESERVATION_S:
                    reserved.add(state.dataset)
                    self._wake_at(state.decided_at + RESERVATION_S, now)
            state.issue(self._find_begun_permit(state) or permit)

    def _find_begun_permit(self, state: ScopeState) -> Permit | None:
        """Return a permit of this device under which another member has already committed its
        rows.
        """
        for peer, offer in self.state.offers[state.terms.scope].items():
            permit = state.find_valid_permit(offer.permit)
            if permit is not None and peer in self.state.graph.online:
                return permit
        return None

    def _list_needed(self, state: ScopeState) -> Iterable[PeerId]:
        """Return the devices to connect to for a scope's next aggregate."""
        terms = state.terms
        if (
            state.decision.cause != Cause.START
            or terms.is_study
            or len(terms.expected) <= terms.max_members
        ):
            return state.decision.peers
        # No device can stay connected to that many, so dialling those that have yet to accept would
        # only evict other connections.
        accepted = {partner.peer for partner in self.context.view.partners(terms.scope)}
        return accepted.intersection(state.decision.peers)

    # Statements, which pass the egress gate because they tell whether rows have changed

    def _release_account(self, account: Account, now: Seconds) -> bool:
        """Return True if an account may be announced now, and log any new disclosure."""
        dataset = self.state.datasets.get(account.scopes[0])
        states = self.state.list_scopes(dataset)
        is_needed = any(state.status in ACTIVE for state in states)
        if not is_needed and any(state.is_away for state in states):
            # The others treat this device as switched off, so the account can wait for its return.
            return False
        consent = Consent(dataset.id, self._reporter.get_name(dataset.id), None)
        for scope in account.scopes:
            if scope in self.state.scopes:
                consent = self.state.scopes[scope].consent  # The newest scope's consent applies.
        has_new_facts = not account.row_facts <= dataset.disclosed
        if not self.context.gate.release_ledger_account(
            consent, account.encode(), now, has_new_facts=has_new_facts
        ):
            return False
        dataset.disclosed = account.row_facts
        return True

    def _declare_offer(self, state: ScopeState, now: Seconds) -> bool:
        """Queue a scope's offer, and return True if it has changed. If the gate denies the offer,
        the device offers to be paused.
        """
        offer = state.get_offer(self.state.graph)
        is_sitting_out = (
            state.status == Status.READY and state.is_compared and state.choice.view is None
        )
        describes_rows = (
            offer.status == Status.READY or is_sitting_out
        ) and not state.terms.is_exempt
        flags = (*offer.data_change_fields, is_sitting_out)
        if describes_rows and flags != state.disclosed_flags:
            if self.context.gate.release_ledger_offer(state.consent, offer.encode(), now):
                state.disclosed_flags = flags
            else:
                offer = Offer(
                    offer.scope,
                    Status.PAUSED,
                    offer.number,
                    offer.members,
                    attendance=offer.attendance,
                )
                self._wake_at(now + GATE_RETRY_S, now)
        return self.state.statements.declare(offer)

    # Comparisons of rows

    def _request_comparisons(self, now: Seconds) -> list[Action]:
        """Return a trainer job for each scope whose rows have not been compared with the present
        ledger.
        """
        if not self._history_import.is_finished and any(
            state.status == Status.READY for state in self.state.scopes.values()
        ):
            return self._history_import.start()
        jobs: list[Action] = []
        for scope, state in self.state.scopes.items():
            self._wake_at(state.retry_at, now)
            is_due = not state.is_compared or now >= state.retry_at
            if state.view and state.status == Status.READY and is_due and state.comparing is None:
                state.comparing = ComparisonKey(state.view, state.dataset.revision)
                jobs.append(Train(TaskId(scope), self._build_comparison(state, state.view)))
        return jobs

    def _build_comparison(self, state: ScopeState, view: str) -> CompareRows:
        """Return the job that compares a view. It also deletes unused copies, so it must know
        the views of all scopes.
        """
        in_use: list[str | None] = []
        idle = {}
        for scope, other in self.state.scopes.items():
            in_use += [
                permit.view
                for permit in (other.running, *other.issued.values())
                if permit is not None
            ]
            if other.status == Status.READY:
                in_use.append(other.view)
            elif other.status in (Status.LEFT, Status.FROZEN) and other.compared is not None:
                idle[scope] = other.compared.view
        left = [scope for scope, other in self.state.scopes.items() if other.status == Status.LEFT]
        lineage = self.context.table.lineage
        replaced = [scope for scope in state.dataset.record.scopes if lineage.is_superseded(scope)]
        successors = find_successors(self.context.table, replaced)
        return CompareRows(
            view=view,
            min_rows=state.terms.min_rows,
            is_per_site=state.dataset.wants_local_rule,
            scopes=list(state.dataset.record.scopes),
            releases=[release.describe(self.context.me) for release in state.dataset.releases],
            in_use=in_use,
            idle=idle,
            retired=[*left, *replaced],
            replaced=replaced,
            successors=successors,
            approvers=state.dataset.list_approvers(state.terms.scope, successors),
        )

    def _store_comparison(self, state: ScopeState, event: Trained, now: Seconds) -> list[Action]:
        result = event.result
        if isinstance(result, RelatedScopes):
            # Other scopes read the same rows. The comparison is repeated against the merged ledger.
            self.state.datasets.merge([*result.scopes, event.task])
        else:
            state.error = event.error
            state.advice = result.next if isinstance(result, JobFailed) else None
            if not isinstance(result, RowsCompared):
                # A failed job gives a comparison that permits nothing.
                has_copy = state.dataset.record.has_copy
                result = RowsCompared(
                    comparison=Comparison(),
                    has_copy=has_copy,
                    has_current_copy=False,
                    has_lost_rows=state.record.has_lost_rows,
                )
            state.comparison = result.comparison
            state.progress = result.progress
            state.compared = state.comparing
            state.has_current_copy = result.has_current_copy
            state.dataset.record.has_copy = result.has_copy
            state.record.has_lost_rows = result.has_lost_rows
            assert isinstance(event.job, CompareRows)
            state.dataset.inherit_approval(event.task, event.job.view, result.former_views)
            self.state.datasets.forget_releases(state.dataset, result.forgettable)
        state.comparing = None
        state.retry_at = now + RETRY_S if event.error else math.inf
        if not isinstance(result, RowsCompared) or not result.must_reload:
            return []
        state.compared = None
        # The rows are about to change, so no job is requested.
        state.comparing = ComparisonKey(state.view, state.dataset.revision)
        state.is_reloading = True
        return [Train(event.task, LoadRows())]
