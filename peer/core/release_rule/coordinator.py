"""The ledger extension, which tells tasks and studies when, with whom and with which rows they may aggregate (SPEC 10).

A client reports its state with `update` and runs a session when `get_permit` returns a permit. It calls `commit` before its first masked
input leaves, and `complete` or `abort` afterwards. Every change to the ledger is persisted before it is announced.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Collection, Iterable
from typing import Any, Final, Protocol

from protocol.identity import PeerId
from protocol.release_rule.absence_planner import plan_aggregate
from protocol.release_rule.plans import ACTIVE, UNPLANNED, Decision, Terms
from protocol.release_rule.statements import Account, Offer, Statement, Version, get_owner
from protocol.secagg.attendance import LEAVING
from protocol.tasks import PER_SITE

from ...consent.audit_log import AuditEntry
from ..egress import Consent
from ..events import Action, ExtensionCommand, Notify, Persist, Seconds, TaskId, Train, Trained
from ..persisted_records import Saved
from ..protocol_extension import NodeContext
from . import owner_approvals
from .blocking_reasons import LedgerReporter
from .carried_versions import list_carried, record_carried_versions
from .ledger import Dataset
from .ledger_state import LedgerState
from .owner_approvals import PendingApproval
from .restored_backups import recover_releases
from .scope_state import Permit, ScopeState

RESERVATION_S: Final = 20.0
"""Seconds for which one scope has the sole right to put a new snapshot of a dataset into a version."""

RETRY_S: Final = 30.0
"""Seconds after which a failed comparison of rows is repeated."""

GATE_RETRY_S: Final = 1.0
"""Seconds after which an offer that the egress gate denied is checked again."""

RENOUNCE_AFTER_S: Final = 10.0
"""Seconds for which a version that this device has not entered can be retried before the device may renounce it."""

RENOUNCE_IN_GROUPS_AFTER_S: Final = 45.0
"""Seconds before a device may renounce a version in a run over groups, which allows its members 40 s to complete key agreement."""


class HistoryMigration(Protocol):
    """Imports the contributions that release 0.2.0 recorded. No rows are compared before it has finished."""

    @property
    def is_migrated(self) -> bool: ...

    def start_migration(self) -> list[Action]: ...

    def import_history(self, opened: Trained) -> list[Action]: ...


class LedgerCoordinator(LedgerState):
    """Prevents differencing attacks by deciding which secure aggregates this device's rows may enter.

    It shares the device's release history with other members and issues a `Permit` for each safe aggregate. A `scope` is the id of a task
    or study, and a `view` identifies a snapshot of the rows as that task reads them.
    """

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        self._due = math.inf
        self._now = Seconds(0.0)
        self._conditions: object = None
        self._wanted: set[PeerId] = set()
        self._first_seen: dict[bytes, float] = {}
        self._announced: dict[bytes, tuple[str | None, int]] = {}
        self._asked_to_correct: set[bytes] = set()
        self._reporter = LedgerReporter(self)

    def attach_migration(self, migration: HistoryMigration) -> None:
        """Set the component that imports the history of release 0.2.0. Call this before the first event."""
        self._migration = migration

    # Interface for tasks and studies

    def update(self, terms: Terms, status: str, view: str | None, consent: Consent | None = None) -> ScopeState:
        """Store the inputs of a task's or study's differencing attack check, and return the object that tracks that check.

        `terms` holds the aggregation rules, `status` is this device's readiness (such as "ready"), and `view` is the data snapshot's id.
        """
        if terms.scope not in self.scopes:
            self.scopes[terms.scope], self.is_dirty = ScopeState(self.context.me, terms, self.datasets), True
        state = self.scopes[terms.scope]
        state.consent = consent or state.consent
        if (state.terms, state.status, state.view) != (terms, status, view or ""):
            if state.is_reloading and (state.status, state.view) != (status, view or ""):
                state.is_reloading = False
                state.comparing = None
            if (state.status, state.view) != (status, view or ""):
                state.permit, state.issued = None, {}
            state.terms, state.status, state.view, self.is_dirty = terms, status, view or "", True
        return state

    def get_permit(self, scope: bytes) -> Permit | None:
        """Return this device's permission to join the next secure aggregation of the task or study `scope`, or None if it must wait."""
        return self.scopes[scope].permit if scope in self.scopes else None

    def commit(self, scope: bytes, digest: bytes) -> list[Action] | None:
        """Record that local rows are about to enter a secure aggregate, so that later aggregates cannot expose them by differencing.

        `digest` identifies the permission from `get_permit`. Return the actions to run before sending any data, or None if that
        permission is no longer valid.
        """
        state = self.scopes[scope]
        if (permit := state.find_valid_permit(digest)) is None:
            return None
        version = permit.version if permit.role != "waived" else None
        if not state.terms.is_exempt and permit.role != LEAVING:
            is_correction = permit.role == "correction" or (version is None and permit.view == state.view and state.is_site_correction)
            self.datasets.add_release(scope, permit.view, version, is_correction=is_correction)
        state.running, state.permit, state.issued = permit, None, {}
        return self._refresh(self._now)

    def complete(self, scope: bytes, number: int) -> None:
        """Record that a task's or study's running aggregation, with session number `number`, has succeeded."""
        state = self.scopes[scope]
        if (permit := state.running) is not None:
            state.record.number, state.record.members, state.record.view = number, permit.contributors, permit.view
        self.abort(scope)

    def abort(self, scope: bytes, reason: str | None = None) -> None:
        """Mark a task's or study's secure aggregation as no longer running. Rows already contributed still count as disclosed."""
        state = self.scopes[scope]
        state.running, state.failure, self.is_dirty = None, reason, True

    def record_unplanned(self, scope: bytes, view: str, version: Version, *, is_repeatable: bool) -> list[Action]:
        """Add a contribution made under the rules of Chinwag 0.2.0 to the dataset's aggregation history.

        `view` is the id of a data snapshot, and `is_repeatable` is true if that snapshot holds exactly the contributed rows.
        """
        self.datasets.add_release(scope, view, version, is_repeatable=is_repeatable)
        return self._refresh(self._now)

    def may_omit(self, scope: bytes, peers: Iterable[bytes]) -> bool:
        """Return True if an aggregate may be repeated without `peers`, because all have waived differencing protection."""
        return self.graph.resolve_all(peer + scope for peer in peers) <= self.graph.effective

    def describe(self, scope: bytes, now: Seconds) -> dict[str, Any]:
        """Return why a task or study is blocked, any approval request and its contributors, as JSON values."""
        return self._reporter.describe(scope, now)

    # Owner commands

    def approve_in_advance(self, scope: bytes, now: Seconds, *, is_eager: bool = False) -> list[Action]:
        """Record the owner's advance consent to a task's next aggregate, even if it exposes local data to a differencing attack.

        The protection is normally dropped only when necessary. With `is_eager`, it is dropped in any case.
        """
        record = self.datasets.get_record(scope)
        record.waiver_since, record.is_eager = self.get_latest(scope)[0], is_eager
        return self._log_approval(scope, "waiver", b"a" + self.datasets.get(scope).id, now)

    def approve(self, scope: bytes, now: Seconds, *, is_per_site: bool = False) -> list[Action]:
        """Record that the device's owner accepts the differencing risk that is blocking a task's or study's next secure aggregation.

        With `is_per_site`, a waiver moves the dataset to the per-site rule instead of exposing every edit.
        """
        scope = self.find_requester(scope)
        pending = self.find_approval(scope)
        if pending is None or pending.kind is None:
            return [Notify("command.refused", {"reason": "nothing is waiting for this device's approval"})]
        subject = b"o" + scope
        if pending.is_correction:
            self.datasets.get_record(scope).correctable_view = self.scopes[scope].view
        for own, lost in sorted(pending.lost):
            self.datasets.get(own[32:]).record.abandoned.append(lost)
            subject = b"a" + own[32:]
        for own in sorted(pending.waivers):
            dataset = self.datasets.get(own[32:])
            dataset.record.waivers[scope] = self.get_latest(scope)[0]
            dataset.set_local_rule(is_per_site=is_per_site, has_immediate_scope=dataset.has_immediate_scope)
            subject = b"a" + own[32:]
        return self._log_approval(scope, PER_SITE if is_per_site and pending.waivers else pending.kind, subject, now)

    def find_approval(self, scope: bytes) -> PendingApproval | None:
        """Return what the owner can approve for a scope: a pending request, or else the early release of rows that wait for more."""
        pending = self.pending.get(scope)
        if pending is not None and pending.kind is not None:
            return pending
        state = self.scopes.get(scope)
        if state is None or state.status == "left" or not state.choice.waiting_rows or state.choice.change is None:
            return None
        return PendingApproval(is_correction=True, change=state.choice.change)

    def delete_copies(self, scope: bytes) -> list[Action]:
        """Return the job that deletes the stored copies of a task's or study's data file. The hashes of released rows remain."""
        if (dataset := self.datasets.by_scope.get(scope)) is None:
            return []
        dataset.revision, dataset.generation, self.is_dirty = dataset.revision + 1, dataset.generation + 1, True
        dataset.record.has_copy = False
        for state in (self.scopes[key] for key in dataset.record.scopes if key in self.scopes):
            state.report = {**state.report, "has_current_copy": False}
        return [Train(TaskId(scope), "ledger.delete", {}, {"scopes": list(dataset.record.scopes)})]

    def _log_approval(self, scope: bytes, kind: str, subject: bytes, now: Seconds) -> list[Action]:
        actions, name = self._refresh(now), self._reporter.get_name(scope)
        card = self.encode_declared(subject)
        entry = AuditEntry(now, scope, name, f"{kind} approval", None, "", len(card), hashlib.sha256(card).digest())
        self.context.gate.log_disclosure(entry)
        return [*actions, Notify("approval.given", {"task": name, "kind": kind})]

    # Extension handlers

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        """Answer the waiver request of the task or study `scope` by moving its dataset to the per-site rule."""
        assert command.verb == PER_SITE, command.verb
        return self.approve(command.arguments["scope"], now, is_per_site=True)

    def on_own_statement(self, statement: Statement, now: Seconds) -> list[Action]:
        offer = statement.offer
        if offer is not None and offer.status != "left" and offer.scope not in self.scopes:
            # The backup predates the acceptance of this scope. Unless the offer is withdrawn, the others wait for this device for ever.
            self.is_dirty |= self.declare(Offer(offer.scope, "left", 0, ()))
        if not recover_releases(self.datasets, statement):
            return []
        return [*self._refresh(now), Notify("identity.restored", {})]

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        if result.job == "ledger.open":
            self.is_dirty = True
            return self._migration.import_history(result)
        if result.job == "ledger.compare":
            state = self.scopes[result.task]
            if related := result.facts.get("related"):
                self.datasets.merge([*related, result.task])
            else:
                state.report, state.error, state.compared = result.facts, result.error, state.comparing
                state.dataset.record.has_copy = bool(result.facts.get("has_copy", state.dataset.record.has_copy))
                self.datasets.forget_releases(state.dataset, result.facts.get("forgettable", ()))
            state.comparing, state.retry_at, self.is_dirty = None, now + RETRY_S if result.error else math.inf, True
            if result.facts.get("must_reload"):
                state.compared = None
                state.comparing = state.view, state.dataset.revision  # The rows are about to change, so they are not compared again.
                state.is_reloading = True
                return [Train(result.task, "open")]
        return []

    def advance(self, now: Seconds) -> list[Action]:
        self._now = now
        if not (self.datasets.all or self.offers or self.scopes):
            return []
        conditions = len(self.context.membership.revocations), self.context.gate.paused_since
        is_due = self.is_dirty or now >= self._due or conditions != self._conditions
        self._conditions = conditions
        return (self._refresh(now) if is_due else []) + self.save_if_due(now)

    def next_deadline(self) -> float | None:
        return self._now if self.is_dirty and self.scopes else self._due

    @property
    def wanted(self) -> Collection[PeerId]:
        return self._wanted

    # Applying the rule

    def _refresh(self, now: Seconds) -> list[Action]:
        """Re-evaluate which secure aggregations are safe from differencing attacks, and return the resulting writes, messages and jobs."""
        self.is_dirty = False
        self.absences, self._due = self.get_absences(now)
        before = [state.permit for state in self.scopes.values()]
        planned = [state for _, state in sorted(self.scopes.items()) if state.status != UNPLANNED]
        has_changed = True
        while has_changed:
            for dataset in dict.fromkeys([*(state.dataset for state in planned), *(d for d in self.datasets.all if d.is_used)]):
                self._update_account(dataset, now)
            has_changed = sum(self._decide(state, now) for state in planned) > 0
        self._issue_permits(planned, now)
        if before != [state.permit for state in self.scopes.values()]:
            self._due = now  # Clients that have already run for this event must see the new permit.
        self._wanted = {peer for state in planned for peer in self._list_needed(state)} - self.graph.online - self.absences.revoked
        writes = self.datasets.take_writes()
        statements = self.publish(now, self._release_account)
        return [*([Persist(tuple(writes))] if writes else []), *statements, *self._request_comparisons(now), *self._find_approvals()]

    def _list_needed(self, state: ScopeState) -> Iterable[PeerId]:
        """Return the devices to connect to for a task's or study's next aggregate."""
        terms = state.terms
        if state.decision.cause != "start" or terms.noun != "task" or len(terms.expected) <= terms.max_members:
            return state.decision.peers
        # No device can stay connected to that many, so dialling those that have yet to accept would only evict other connections.
        accepted = {partner.peer for partner in self.context.view.partners(terms.scope)}
        return accepted.intersection(state.decision.peers)

    def _release_account(self, account: Account, now: Seconds) -> bool:
        """Return True if a dataset's aggregation history may be announced now, and log any new disclosure in the audit log."""
        dataset, states = self.datasets.get(account.scopes[0]), (self.scopes[key] for key in reversed(account.scopes) if key in self.scopes)
        consent = next((state.consent for state in states), Consent(dataset.id, self._reporter.get_name(dataset.id), None))
        has_new_facts = not account.row_facts <= dataset.disclosed
        if is_allowed := self.context.gate.release_ledger_account(consent, account.encode(), now, has_new_facts=has_new_facts):
            dataset.disclosed = account.row_facts
        return is_allowed

    def _update_account(self, dataset: Dataset, now: Seconds) -> None:
        """Bring a dataset's aggregation history and differencing protection status up to date, and queue their summary for broadcast."""
        me, record = self.context.me, dataset.record
        own, states = me + dataset.id, [self.scopes[scope] for scope in record.scopes if scope in self.scopes]
        # A study is frozen between its refreshes, whereas a frozen task has ended.
        policies = {s.terms.updates for s in states if s.status != "left" and (s.status != "frozen" or s.terms.noun == "study")}
        dataset.set_local_rule(is_per_site=record.is_per_site or PER_SITE in policies, has_immediate_scope="immediate" in policies)
        self._expire_approvals(dataset)
        self._resolve_interrupted(dataset, now)
        is_approved = bool(record.waivers) or any(scope.waiver_since is not None for scope in record.scopes.values())
        is_approved |= any(not state.terms.is_batched and (state.status == "ready" or state.record.number > 0) for state in states)
        requests = (request for offers in self.offers.values() for request in owner_approvals.list_requests(me, offers, self.graph))
        is_eager = any(state.record.is_eager and state.is_compared for state in states)
        is_needed = is_approved and (is_eager or any(own in self.graph.resolve_all(request.activate) for request in requests))
        while dataset.basis != (basis := (self.graph, dataset.revision, dataset.encode(), is_approved, is_needed)):
            dataset.basis = basis
            self.declare(dataset.make_account(me, owner_approvals.list_acknowledgements(dataset, own, self.graph), is_approved=is_approved))
            owner_approvals.advance_waiver(dataset, own, self.graph, is_needed=is_needed)
            owner_approvals.reconcile_returns(dataset, own, self.graph)

    def _expire_approvals(self, dataset: Dataset) -> None:
        """Discard the owner's approvals to expose a dataset to differencing attacks once the aggregations that needed them have run."""
        for scope, record in dataset.record.scopes.items():
            if record.waiver_since is not None and not record.is_eager and self._is_settled(scope, record.waiver_since):
                record.waiver_since = None
        dataset.record.waivers = {scope: since for scope, since in dataset.record.waivers.items() if not self._is_settled(scope, since)}

    def _is_settled(self, scope: bytes, since: int) -> bool:
        """Return True if the owner's approval of a privacy risk can expire, because the aggregation that needed it has completed.

        `since` is the sequence number of the task's latest aggregate at the time of the approval.
        """
        me, state, (number, members) = self.context.me, self.scopes.get(scope), self.get_latest(scope)
        if number <= since or any(me in map(get_owner, o.request.waivers) for o in self.offers[scope].values() if o.request is not None):
            return False
        return me not in members if state is None or state.status == "left" else state.is_current and state.record.number == number

    def _resolve_interrupted(self, dataset: Dataset, now: Seconds) -> None:
        """Cancel interrupted secure aggregations, so that the rows sent to them count as undisclosed again.

        A cancellation takes effect once enough members have promised never to send their missing inputs.
        """
        graph, record = self.graph, dataset.record
        dataset.carried = record_carried_versions(self, dataset)
        for version in graph.get_versions(self.context.me + dataset.id):
            if version.id in dataset.carried:
                continue
            if version.id in dataset.versions or version.id in record.renounced or version.cohort is not None:
                continue
            if version.number <= record.forgotten_through:
                continue  # The device may have entered it, so it cannot promise that it never did.
            if now < (due := self._first_seen.setdefault(version.id, now) + self._get_renounce_delay(version)):
                self._due = min(self._due, due)
                continue
            carried = list_carried(self, version)
            accounts = [graph.accounts[m] for m in graph.get_members(version) if m in graph.accounts and get_owner(m) not in carried]
            if sum(version not in account.versions for account in accounts) >= version.quorum - 1:
                record.renounced.append(version.id)
                record.highest, dataset.generation = max(record.highest, version.number), dataset.generation + 1
        renounced = {key for account in graph.accounts.values() for key in account.renounced or () if key in dataset.versions}
        if void := [dataset.versions[key] for key in renounced if graph.is_void(dataset.versions[key])]:
            self.datasets.remove_releases(dataset, [release for release in dataset.releases if release.version in void])
            dataset.generation += 1

    def _get_renounce_delay(self, version: Version) -> float:
        """Return the seconds for which this device must remain able to enter a version that other members have entered."""
        state = self.scopes.get(version.scope)
        known = self.context.table.supported.get(TaskId(version.scope))
        if state is not None and state.terms.group and known is not None and known.task.has_group_runs:
            return RENOUNCE_IN_GROUPS_AFTER_S
        return RENOUNCE_AFTER_S

    def _decide(self, state: ScopeState, now: Seconds) -> bool:
        """Decide whether a task's next aggregate is safe from differencing attacks, and store the outcome in `state.decision`.

        Return True if this changes the privacy approvals that this device requests from the devices' owners.
        """
        terms, request = state.terms, state.request
        self._declare_offer(state, now)
        offers = self.offers[terms.scope]
        if state.basis != (basis := (self.graph, terms, self.absences, now < terms.start_by, *offers.values())):
            state.basis, state.latest = basis, self.get_latest(terms.scope)[0]
            is_planned = state.status != "frozen"
            state.set_decision(plan_aggregate(terms, self.offers, self.graph, self.absences, now) if is_planned else Decision(), now)
        if state.status in ACTIVE:
            self._due = min(self._due, state.update_request(now), terms.start_by if now < terms.start_by else math.inf)
        else:
            state.request = None
        return state.request != request and self._declare_offer(state, now)

    def _declare_offer(self, state: ScopeState, now: Seconds) -> bool:
        """Queue an announcement of what this device can contribute to a task's next aggregate. Return True if the announcement changed.

        If the owner's consent terms forbid revealing whether the local rows have changed, the device announces itself as "paused".
        """
        offer = state.get_offer(self.graph)
        is_sitting_out = state.status == "ready" and state.is_compared and state.choice.view is None
        flags = (*offer.data_change_fields, is_sitting_out)
        if (offer.status == "ready" or is_sitting_out) and not state.terms.is_exempt and flags != state.disclosed_flags:
            if self.context.gate.release_ledger_offer(state.consent, offer.encode(), now):
                state.disclosed_flags = flags
            else:
                offer = Offer(offer.scope, "paused", offer.number, offer.members, attendance=offer.attendance)
                self._due = min(self._due, now + GATE_RETRY_S)
        return self.declare(offer)

    def _issue_permits(self, states: list[ScopeState], now: Seconds) -> None:
        """Authorize this device to join each secure aggregation that was found safe from differencing attacks.

        Only one task or study at a time may contribute a dataset's new rows.
        """
        reserved: set[Dataset] = set()
        for state in states:
            scope, plan = state.terms.scope, state.decision.plan
            permit = state.make_permit(plan, state.latest, self.graph) if plan is not None else None
            if permit is not None and permit.revision is not None:
                if state.dataset in reserved:
                    permit = None
                elif now < state.decided_at + RESERVATION_S:
                    reserved.add(state.dataset)
                    self._due = min(self._due, state.decided_at + RESERVATION_S)
            begun = (state.find_valid_permit(offer.permit) for peer, offer in self.offers[scope].items() if peer in self.graph.online)
            state.issue(next(filter(None, begun), permit))

    def _request_comparisons(self, now: Seconds) -> list[Action]:
        """Return worker jobs that check how each task's or study's rows differ from those in earlier aggregates, if unknown."""
        if not self._migration.is_migrated and any(state.status == "ready" for state in self.scopes.values()):
            return self._migration.start_migration()
        jobs: list[Action] = []
        for scope, state in self.scopes.items():
            self._due = min(self._due, state.retry_at if now < state.retry_at else math.inf)
            is_due = not state.is_compared or now >= state.retry_at
            if state.view and state.status in ("ready", UNPLANNED) and is_due and state.comparing is None:
                state.comparing = state.view, state.dataset.revision
                permits = [p for other in self.scopes.values() for p in (other.running, *other.issued.values()) if p is not None]
                settings = {
                    "view": state.view,
                    "min_rows": state.terms.min_rows,
                    "scopes": list(state.dataset.record.scopes),
                    "releases": [release.describe(self.context.me) for release in state.dataset.releases],
                    "in_use": [*(p.view for p in permits), *(s.view for s in self.scopes.values() if s.status in ("ready", UNPLANNED))],
                    "idle": {key: s.compared[0] for key, s in self.scopes.items() if s.status in ("left", "frozen") and s.compared},
                    "retired": [key for key, s in self.scopes.items() if s.status == "left"],
                    "is_per_site": state.dataset.wants_local_rule,
                }
                jobs.append(Train(TaskId(scope), "ledger.compare", {}, settings))
        return jobs

    def _find_approvals(self) -> list[Action]:
        """Recompute which aggregations are waiting for this device's owner to accept a privacy risk, and notify the owner of new ones."""
        notices: list[Action] = []
        correcting = set()
        for scope, offers in self.offers.items():
            pending = self.pending[scope] = owner_approvals.find_pending_approval(self.context.me, offers, self.graph, self.absences.lost)
            state = self.scopes.get(scope)
            if state is not None:
                pending.is_correction |= state.asks_owner
                pending.change = state.choice.change
                if pending.kind == "correction" or (state.status == "ready" and not state.is_compared):
                    correcting.add(state.dataset.id)
            if pending.kind == "correction" and state is not None:
                # One approval serves every task and study on the dataset, so the owner is asked once.
                is_new = state.dataset.id not in self._asked_to_correct
                self._asked_to_correct.add(state.dataset.id)
            else:
                key = pending.kind, self.get_latest(scope)[0]
                is_new = pending.kind is not None and self._announced.get(scope) != key
                if is_new:
                    self._announced[scope] = key
            if is_new:
                facts = {"task": self._reporter.get_name(scope), "kind": pending.kind, "exposes": self._reporter.describe_exposure(pending)}
                notices.append(Notify("approval.requested", facts))
        self._asked_to_correct &= correcting
        return notices
