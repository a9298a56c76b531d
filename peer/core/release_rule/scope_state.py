"""The differencing protection state of one task or study: the data that this device can contribute, and its permission to do so."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from msgspec.structs import astuple

from protocol.identity import PeerId
from protocol.release_rule.plans import Decision, Plan, Terms
from protocol.release_rule.statements import MAX_LISTED, Offer, Request, Version, get_owner
from protocol.release_rule.waivers import WaiverGraph
from protocol.secagg.attendance import LEAVING, Carry

from ..egress import Consent
from .ledger import Dataset, DatasetTable, ScopeRecord
from .row_choice import RowChoice, choose_rows

SETTLE_S: Final = 0.5
"""Seconds for which a request must be stable before it is sent, so that a statement in flight causes no needless waiver."""

REMEMBERED_PERMITS: Final = 4


@dataclass(frozen=True, slots=True)
class Permit:
    """Permission to contribute a data snapshot (`view`) to one secure aggregation that has passed the differencing attack check.

    `digest` identifies the planned aggregation and must be the same on all `members`.
    """

    digest: bytes
    members: tuple[PeerId, ...]
    view: str
    version: Version | None
    protected: tuple[PeerId, ...]
    anchors: tuple[PeerId, ...]
    role: str
    generation: int
    revision: int | None
    """The dataset's revision if the permit puts a new snapshot into a version, and otherwise None."""
    carry: Carry | None = None

    @property
    def contributors(self) -> tuple[PeerId, ...]:
        """The devices whose rows the aggregate holds: the members of the session that stay, and the absent devices that it carries."""
        if self.carry is None:
            return self.members
        return tuple(sorted(self.carry.absent.union(self.members) - self.carry.leaving))


class ScopeState:
    """Tracks, for one task or study, how the local rows differ from those already aggregated and whether it may aggregate again."""

    def __init__(self, me: PeerId, terms: Terms, datasets: DatasetTable) -> None:
        self._me, self.terms, self._datasets = me, terms, datasets
        self.status, self.view = "loading", ""
        self.consent = Consent(terms.scope, terms.name, None)
        self.disclosed_flags: tuple[object, ...] | None = None
        """The `Offer.data_change_fields` that last passed the egress gate."""
        self.report: Mapping[str, Any] = {}
        """The result of the last `ledger.compare` job."""
        self.error: str | None = None
        self.failure: str | None = None
        """The reason why the last session was aborted, if it was."""
        self.retry_at = math.inf
        self.compared: tuple[str, int] | None = None
        self.comparing: tuple[str, int] | None = None
        self.is_reloading = False
        """True while a task reads its rows again in order to train on all of them."""
        self.latest = 0
        """The number of the latest aggregate that any member has completed."""
        self.decision = Decision()
        self.decided_at = 0.0
        self.request: Request | None = None
        self.permit: Permit | None = None
        self.running: Permit | None = None
        self.issued: dict[bytes, Permit] = {}
        """Recent permits by digest. Another member may have started on one just as this device withdrew it."""
        self._offer: tuple[object, Offer] | None = None
        self.basis: object = None
        """The inputs of `decision`, which is recomputed only if they change."""

    @property
    def dataset(self) -> Dataset:
        return self._datasets.get(self.terms.scope)

    @property
    def record(self) -> ScopeRecord:
        return self._datasets.get_record(self.terms.scope)

    @property
    def is_compared(self) -> bool:
        return self.terms.is_exempt or self.compared == (self.view, self.dataset.revision)

    @property
    def is_current(self) -> bool:
        """True if this device's last completed aggregate holds its current rows."""
        if self.terms.is_exempt:
            return self.record.number > 0
        is_same_view = self.compared is not None and self.compared[0] == self.view
        return bool(self.view) and (self.record.view == self.view or (is_same_view and self.record.view in self.report.get("equal", ())))

    @property
    def choice(self) -> RowChoice:
        """The rows that this device offers, according to the last comparison of its current rows."""
        if self.terms.is_exempt or self.compared is None or self.compared[0] != self.view:
            return RowChoice(self.view)
        return choose_rows(self.terms, self.dataset, self.record, self.view, self.report)

    @property
    def asks_owner(self) -> bool:
        """True if the per-site rule needs the owner's approval. The request of a study outlasts the refresh that raised it."""
        is_active = self.status == "ready" or (self.status == "frozen" and self.terms.noun == "study" and self.is_compared)
        return is_active and self.choice.asks_owner

    @property
    def is_site_correction(self) -> bool:
        """True if the current rows may be released only because the owner has approved an exception to the per-site rule."""
        choice = self.choice
        return choice.is_local and choice.view == self.view and self.report["site"]["view"] != self.view

    def get_offer(self, graph: WaiverGraph) -> Offer:
        """Return the statement of what this device can contribute to the task's next aggregate. The result is cached."""
        basis = (
            graph,
            self.status,
            self.view,
            self.compared,
            self.error,
            self.dataset.revision,
            self.dataset.policy,
            self.running,
            self.request,
            astuple(self.record),
            self.terms.absence,
            self.dataset.carried,
        )
        if self._offer is None or self._offer[0] != basis:
            attendance = self.terms.absence.attendance if self.terms.absence is not None else None
            self._offer = basis, replace(self._make_offer(graph), attendance=attendance)
        return self._offer[1]

    def _make_offer(self, graph: WaiverGraph) -> Offer:
        record, report = self.record, self.report
        head = self.terms.scope, self._get_offer_status(), record.number, record.members
        if head[1] != "ready" or self.terms.is_exempt:
            return Offer(*head, permit=self.running.digest if self.running else None, request=self.request)
        choice = self.choice
        if choice.view is None:
            # Others do not wait for a device that has left, and do not rebuild their model for one that is paused.
            status = "paused" if self._me in record.members else "left"
            request = Request((), (self._me + self.dataset.id,), (), ())
            return Offer(self.terms.scope, status, record.number, record.members, request=request)
        # After a correction, a retry could put this device in another subset than before.
        altered = (r for r in self.dataset.releases if not r.is_repeatable or (r.is_correction and self.terms.sums_subsets))
        inexact = {release.version.id for release in altered if release.version is not None}
        unchanged, copies, correctable = ([v for v in report[key] if v not in inexact] for key in ("unchanged", "copies", "correctable"))
        is_current = self.is_current
        if choice.view != self.view:  # The device stands by its earlier rows, so the others have nothing to wait for.
            is_current = record.view == choice.view
            unchanged += [key for key in copies if report["copies"][key] == choice.view]
            copies = [key for key in copies if key not in unchanged]
            correctable = []
        unchanged += sorted(v.id for v in graph.get_versions(self._me + self.dataset.id) if self._may_adopt(v))
        is_approved = record.waiver_since is not None or record.correctable_view == self.view
        return Offer(
            *head,
            is_current=is_current or None,
            is_fresh=report["is_fresh"] or None,
            unchanged=tuple(unchanged[:MAX_LISTED]) or None,
            copies=tuple(copies) or None,
            correctable=tuple(correctable) or None,
            may_correct=self.terms.updates == "immediate" or is_approved or None,
            request=self.request,
        )

    def _get_offer_status(self) -> str:
        if self.status != "ready":
            return self.status
        return "running" if self.running else "loading" if not self.is_compared else "paused" if self.error else "ready"

    def _may_adopt(self, version: Version) -> bool:
        """Return True if this device can still add its rows to a secure aggregation that was interrupted before it contributed."""
        if version.id in self.dataset.carried:
            return False
        record = self.dataset.record
        can_be_fresh = self.report["is_fresh"] and record.stage == "protected"
        return version.cohort is None and version.number > record.highest and (can_be_fresh or self._me not in version.fresh_members)

    def set_decision(self, decision: Decision, now: float) -> None:
        if decision != self.decision:
            self.decision, self.decided_at = decision, now

    @property
    def wanted_request(self) -> Request | None:
        """The approvals that the decision lacks, except that rows which were only added here wait without asking the owner."""
        request = self.decision.request
        if request is None or not self.choice.waiting_rows:
            return request
        return replace(request, corrections=tuple(input_ for input_ in request.corrections if get_owner(input_) != self._me))

    def update_request(self, now: float) -> float:
        """Update the privacy approvals that this device requests from device owners, debouncing changes by `SETTLE_S` seconds.

        Return the time at which to call again, or infinity if no change is pending.
        """
        wanted, is_urgent = self.wanted_request, not self.terms.is_batched and self.decision.cause == "waiving"
        if self.decision.cause == "loading":
            wanted = replace(self.request, activate=()) if self.request is not None and self.request.activate else self.request
        elif wanted not in (None, self.request) and now < self.decided_at + SETTLE_S and not is_urgent:
            return self.decided_at + SETTLE_S
        self.request = wanted
        return math.inf

    def make_permit(self, plan: Plan, previous: int, graph: WaiverGraph) -> Permit | None:
        """Build this device's permission to contribute to the secure aggregation in `plan`, or return None if it takes no part.

        `previous` is the sequence number of the latest completed aggregate.
        """
        role, version, dataset = plan.roles.get(self._me), plan.version, self.dataset
        absent = plan.carry.absent if plan.carry is not None else frozenset()
        leaving = plan.carry.leaving if plan.carry is not None else frozenset()
        members = tuple(sorted(leaving.union(plan.roles) - absent))
        if self._me in leaving:
            return Permit(plan.digest(self.terms.scope, previous), members, "", None, (), (), LEAVING, dataset.generation, None, plan.carry)
        if role is None or self._me in absent or any(get_owner(input_) in plan.roles for input_ in dataset.record.abandoned):
            return None
        view, is_binding = self.view, False
        if version is not None and role != "waived":
            if role != "correction":
                view = self.report["unchanged"].get(version.id) or self.report["copies"].get(version.id, view)
            is_binding = role == "correction" or version.id not in dataset.versions
        elif self.choice.is_local:
            if self.choice.view is None:
                return None
            # Two scopes must not both count the same rows as new.
            view = self.choice.view
            is_binding = all(release.view != view for release in dataset.releases)
        protected = tuple(peer for peer, other in plan.roles.items() if other != "waived")
        anchors = tuple(sorted(set(map(get_owner, graph.get_anchors(version))) & set(protected))) if version is not None else ()
        digest, revision = plan.digest(self.terms.scope, previous), dataset.revision if is_binding else None

        return Permit(digest, members, view, version, protected, anchors, role, dataset.generation, revision, plan.carry)

    def issue(self, permit: Permit | None) -> None:
        self.permit = permit
        if permit is not None:
            self.issued = dict(list(self.issued.items())[1 - REMEMBERED_PERMITS :]) | {permit.digest: permit}

    def find_valid_permit(self, digest: bytes | None) -> Permit | None:
        """Look up a permission to join a secure aggregation by its digest.

        Return None if it is unknown, or if the dataset's aggregation history has since changed in a way that invalidates it.
        """
        permit, dataset = self.issued.get(digest or b""), self.dataset
        is_valid = permit is not None and permit.generation == dataset.generation and permit.revision in (None, dataset.revision)
        return permit if is_valid else None
