"""The state of one task or study under the release rule: the rows that this device offers, and the
permits that it holds.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from msgspec.structs import astuple

from protocol.membership.identity import PeerId
from protocol.release_rule.comparison import Comparison
from protocol.release_rule.log_progress import REGULAR_VERSIONS, LogProgress
from protocol.release_rule.plans import (
    ACTIVE,
    Cause,
    Decision,
    Permit,
    Plan,
    Role,
    Terms,
    find_latest,
)
from protocol.release_rule.statements import (
    MAX_LISTED,
    Offer,
    Request,
    Stage,
    Status,
    Version,
    get_owner,
)
from protocol.release_rule.waivers import WaiverGraph

from ..egress import Consent
from .ledger import DatasetLedger, DatasetTable, ScopeRecord
from .row_choice import RowChoice, choose_rows
from .stalled_sessions import StallTracker

SETTLE_S: Final = 0.5
"""Seconds for which a request must be stable before it is sent, so that a statement in flight
causes no needless waiver.
"""

REMEMBERED_PERMITS: Final = 4
"""Number of recent permits that stay usable. Another member may have started on one just as this
device withdrew it.
"""


class ComparisonKey(NamedTuple):
    """The rows and the revision of the ledger for which a comparison holds."""

    view: str
    revision: int


class Turn(NamedTuple):
    """The task for which a scope leaves the dataset's fresh rows, and the time until which it
    does.
    """

    name: str
    until: float


class ScopeState:
    """Turns the comparison of a scope's rows into this device's offer, and the planner's decision
    into a permit.
    """

    def __init__(self, me: PeerId, terms: Terms, datasets: DatasetTable) -> None:
        self._me = me
        self.terms = terms
        self.datasets = datasets
        self.status = Status.LOADING
        self.view = ""
        self.consent = Consent(terms.scope, terms.name, None)
        self.disclosed_flags: tuple[object, ...] | None = None
        """The `Offer.data_change_fields` that last passed the egress gate."""
        self.comparison = Comparison()
        self.progress: LogProgress | None = None
        """How the file has moved on since the scope's last release, if it behaves like a log."""
        self.compared: ComparisonKey | None = None
        self.comparing: ComparisonKey | None = None
        self.has_current_copy = False
        self.error: str | None = None
        """The reason why the last comparison failed, if it did."""
        self.advice: str | None = None
        self.retry_at = math.inf
        self.failure: str | None = None
        """The reason why the last session was aborted, if it was."""
        self.refusal: str | None = None
        """The reason why the check refused the last permit, if it did."""
        self.is_reloading = False
        """True while a task reads its rows again in order to train on all of them."""
        self.is_reading = False
        """True while a task reads appended rows, for which the next aggregate should wait."""
        self.latest = 0
        """The number of the latest aggregate that any member has completed."""
        self.decision = Decision()
        self.stall = StallTracker()
        self.decided_at = 0.0
        self.basis: object = None
        """The inputs of `decision`, which is recomputed only if they change."""
        self.request: Request | None = None
        self.waits_for_rows = False
        """True if the decision lacks approvals, but this device does not ask for them because the
        next rows will do.
        """
        self.lacks_no_rows = False
        """True if an update is due only because a contributor lacks the latest total."""
        self.turn: Turn | None = None
        self.held_since: tuple[int, float] | None = None
        """The number of the last planned version that had to wait for its turn, and the time at
        which it began to.
        """
        self.permit: Permit | None = None
        self.running: Permit | None = None
        self.issued: dict[bytes, Permit] = {}
        """The recent permits, by digest."""
        self._offer: tuple[object, Offer] | None = None

    @property
    def dataset(self) -> DatasetLedger:
        return self.datasets.get(self.terms.scope)

    @property
    def record(self) -> ScopeRecord:
        return self.datasets.get_record(self.terms.scope)

    @property
    def is_compared(self) -> bool:
        return self.terms.is_exempt or self.compared == (self.view, self.dataset.revision)

    @property
    def has_compared_view(self) -> bool:
        """True if the last comparison was of the current rows, although the ledger may have changed
        since.
        """
        return self.compared is not None and self.compared.view == self.view

    @property
    def is_current(self) -> bool:
        """True if this device's last completed aggregate holds its current rows."""
        if self.terms.is_exempt:
            return self.record.number > 0
        if not self.view:
            return False
        return self.record.view == self.view or (
            self.has_compared_view and self.record.view in self.comparison.equal
        )

    @property
    def is_unchanged_since_restore(self) -> bool:
        """True if the rows are, as far as this device can tell, those of an aggregate that it has
        forgotten through a restore from a backup.
        """
        is_behind = self.record.recovered_number > self.record.number
        return is_behind and self.record.restored_view == self.view

    @property
    def choice(self) -> RowChoice:
        """The rows that this device offers, according to the last comparison of its current
        rows.
        """
        if self.terms.is_exempt or not self.has_compared_view:
            return RowChoice(self.view)
        return choose_rows(
            self.terms, self.dataset, self.record, self.view, self.comparison, self._logged_rows
        )

    @property
    def _logged_rows(self) -> int:
        """The number of rows that a task's log has gained, or 0 if the file has changed otherwise.
        A study never waits for a log.
        """
        if (
            self.terms.is_study
            or self.progress is None
            or not self.progress.is_routine(self.dataset.record.highest)
        ):
            return 0
        return self.progress.added

    @property
    def is_passed_over(self) -> bool:
        """True if the scope hides device totals, and has released nothing in the newest version of
        its dataset.
        """
        numbers = [
            (release.scope, release.version.number)
            for release in self.dataset.releases
            if release.version is not None
        ]
        if not numbers or self.terms.is_exempt or not self.terms.policy.hides_device_totals:
            return False
        return (self.terms.scope, max(number for _, number in numbers)) not in numbers

    @property
    def reserved_version(self) -> bytes | None:
        """The id of the running session's version if the scope has reserved it, or else None."""
        version = None if self.running is None else self.running.version
        return version.id if version is not None and version.id in self.record.reserved else None

    @property
    def asks_owner(self) -> bool:
        """True if the per-site policy needs the owner's approval. The request of a study outlasts
        the refresh that raised it.
        """
        is_between_refreshes = (
            self.status == Status.FROZEN and self.terms.is_study and self.is_compared
        )
        return (self.status == Status.READY or is_between_refreshes) and self.choice.asks_owner

    @property
    def is_entering_version(self) -> bool:
        """True if the running or planned aggregate takes the current rows into a new version."""
        if self.running is not None:
            return self.running.view == self.view
        plan = self.decision.plan
        return plan is not None and plan.roles.get(self._me) == Role.NEW

    @property
    def will_ask_owner(self) -> bool:
        """True if deleted or edited rows need the owner's approval, unless a new version hides
        them first.
        """
        if not self.record.has_lost_rows or self.status != Status.READY or self._logged_rows:
            return False
        is_protected = self.dataset.policy.hides_device_totals
        is_approved = self.terms.policy.reveals_edits or self.record.approves_correction(self.view)
        return is_protected and not is_approved

    # Offers

    def get_offer(self, graph: WaiverGraph) -> Offer:
        """Return the statement of what this device can contribute to the next aggregate. The result
        is cached.
        """
        basis = (
            graph,
            self.status,
            self.view,
            self.compared,
            self.is_reading,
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
            offer = self._make_offer(graph)
            if self.terms.absence is not None:
                offer = replace(offer, attendance=self.terms.absence.attendance)
            self._offer = (basis, offer)
        return self._offer[1]

    def preview_approved_offer(self, graph: WaiverGraph) -> Offer:
        """Return the offer that this device would make if its owner approved the current rows."""
        offer = self._describe_rows(self.get_offer(graph), self.view, graph)
        return replace(offer, may_correct=True)

    @property
    def is_away(self) -> bool:
        """True while this device may not share for the scope, but keeps its rows in it."""
        return self.terms.absence is not None and self.terms.absence.is_away

    def _make_offer(self, graph: WaiverGraph) -> Offer:
        record = self.record
        offer = Offer(
            self.terms.scope,
            self._get_offer_status(),
            record.number,
            record.members,
            request=self.request,
        )
        if self.running is not None:
            return replace(offer, permit=self.running.digest)
        if offer.status == Status.PAUSED and self.is_away:
            return replace(offer, is_current=True)  # See `Offer.is_away`.
        if offer.status == Status.LEFT and self.terms.absence and self.terms.absence.is_suspended:
            return replace(offer, is_current=True)  # See `Offer.is_suspended`.
        if offer.status != Status.READY or self.terms.is_exempt:
            return offer
        view = self.choice.view
        if view is not None:
            return self._describe_rows(offer, view, graph)
        # Others do not wait for a device that has left, and do not rebuild their model for one that
        # is paused.
        status = Status.PAUSED if self._me in record.members else Status.LEFT
        return replace(
            offer, status=status, request=Request((), (self._me + self.dataset.id,), (), ())
        )

    def _get_offer_status(self) -> Status:
        if self.status != Status.READY:
            return self.status
        if self.running is not None:
            return Status.RUNNING
        if self.is_reading or not self.is_compared:
            return Status.LOADING
        if self.error:
            return Status.PAUSED
        return Status.READY

    def _describe_rows(self, offer: Offer, view: str, graph: WaiverGraph) -> Offer:
        """Add to a ready offer how the chosen rows `view` relate to the dataset's versions."""
        comparison = self.comparison
        inexact = self.dataset.list_closed(self.terms)
        if self.terms.sums_subsets:
            # A retry could put this device in another subset than before.
            inexact |= self.dataset.list_corrected()
        unchanged = [key for key in comparison.unchanged if key not in inexact]
        copies = [key for key in comparison.copies if key not in inexact]
        correctable = [key for key in comparison.correctable if key not in inexact]
        is_current = self.is_current
        if view != self.view:
            # The device stands by its earlier rows, so the others have nothing to wait for.
            is_current = self.record.view == view
            unchanged += [key for key in copies if comparison.copies[key] == view]
            copies = [key for key in copies if key not in unchanged]
            correctable = []
        unchanged += sorted(
            version.id
            for version in graph.get_versions(self._me + self.dataset.id)
            if self._may_adopt(version)
        )
        return replace(
            offer,
            is_current=is_current or None,
            is_fresh=comparison.is_fresh or None,
            unchanged=tuple(unchanged[:MAX_LISTED]) or None,
            copies=tuple(copies) or None,
            correctable=tuple(correctable) or None,
            may_correct=self.terms.policy.reveals_edits
            or self.record.approves_correction(self.view)
            or None,
        )

    def _may_adopt(self, version: Version) -> bool:
        """Return True if this device can still enter a version that was interrupted before it
        contributed (SPEC 10.2.5).
        """
        record = self.dataset.record
        if (
            version.id in self.dataset.carried
            or version.cohort is not None
            or version.number <= record.highest
        ):
            return False
        can_be_fresh = self.comparison.is_fresh and record.stage == Stage.PROTECTED
        return can_be_fresh or self._me not in version.fresh_members

    # Decisions and requests

    def set_decision(self, decision: Decision, now: float) -> None:
        if decision != self.decision:
            self.decision = decision
            self.decided_at = now

    def review_rows(self, offers: Mapping[PeerId, Offer]) -> None:
        """Find out from the members' offers whether an update would add or remove any known row."""
        if self.record.restored_view == "":
            self.record.restored_view = self.view
        number, members = find_latest(offers.values())
        active = {peer for peer, offer in offers.items() if offer.status in ACTIVE}
        behind = {peer for peer in active if offers[peer].number < number}
        # A quorum may have made a total of its own during a partition, with rows that ours lacks.
        has_stragglers = 0 < len(behind) < self.terms.quorum and active == set(members)
        # A contributor that is behind asks for the update itself if its rows have changed.
        is_settled = all(offers[peer].is_current for peer in active - behind - {self._me})
        is_current = self.is_current or self.is_unchanged_since_restore
        self.lacks_no_rows = has_stragglers and is_current and is_settled

    def can_wait_for_rows(self, graph: WaiverGraph) -> bool:
        """Return True if a task lacks approvals only through routine, such as a partition, a sleep
        or a log that has moved on.

        A departure or an edit must take effect even if no row ever follows, and an owner who has
        approved wants the update now. A pause may end at any moment, so it justifies no waiver.
        """
        decision = self.decision
        if decision.cause != Cause.APPROVAL or decision.is_removal or self.terms.is_study:
            return False
        if self.terms.scope in self.dataset.record.waivers or self.record.approves_correction(
            self.view
        ):
            return False
        if self.lacks_no_rows:
            return True
        if decision.is_pause:
            has_edits = not (self.is_current or self.choice.waiting_rows or self._logged_rows)
            return self.status != Status.READY or not has_edits or self.choice.change is None
        if (
            not decision.can_use_fresh_rows
            or self.terms.sums_subsets
            or self.status != Status.READY
        ):
            return False
        if self.record.number > 0 or self.progress is not None:
            return self.is_current or self._logged_rows > 0
        # A newcomer has no history of its own, so it goes by that of the other members.
        numbers = [
            version.number
            for version in graph.versions.values()
            if version.scope == self.terms.scope
        ]
        return max(numbers, default=0) >= REGULAR_VERSIONS

    @property
    def wanted_request(self) -> Request | None:
        """The approvals that the decision lacks, except those that this device's next rows will
        make unnecessary.
        """
        request = self.decision.request
        if request is None or not (self.waits_for_rows or self.choice.waiting_rows):
            return request
        if self.waits_for_rows:
            request = replace(request, waivers=(), lost=())
        return replace(
            request,
            corrections=tuple(
                input_ for input_ in request.corrections if get_owner(input_) != self._me
            ),
        )

    def update_request(self, now: float) -> float:
        """Publish the wanted request once it has been stable for `SETTLE_S`. Return the time at
        which to call again.
        """
        if self.decision.cause == Cause.LOADING:
            # The request stays visible while a device reloads its rows, but no waiver may begin for
            # a plan that is outdated.
            if self.request is not None and self.request.activate:
                self.request = replace(self.request, activate=())
            return math.inf
        wanted = self.wanted_request
        # The owners of a per-site or immediate scope have approved their waivers by accepting it.
        is_urgent = (
            self.decision.cause == Cause.WAIVING and not self.terms.policy.hides_device_totals
        )
        settled_at = self.decided_at + SETTLE_S
        if wanted not in (None, self.request) and now < settled_at and not is_urgent:
            return settled_at
        self.request = wanted
        return math.inf

    # Permits

    def make_permit(self, plan: Plan, previous: int) -> Permit | None:
        """Choose this device's rows for a plan, or return None if it takes no part. `previous`
        numbers the latest aggregate.
        """
        dataset = self.dataset
        if self._me not in plan.members:
            return None
        digest = plan.digest(self.terms.scope, previous)
        role = plan.roles.get(self._me)
        if role is None:
            return Permit(self._me, plan, previous, digest, "", dataset.generation, None)
        if any(get_owner(input_) in plan.roles for input_ in dataset.record.abandoned):
            # A device that was given up must first record that its earlier rows are exposed.
            return None

        view = self.view
        releases_new_rows = False
        if plan.version is not None and role != Role.WAIVED:
            key = plan.version.id
            if role != Role.CORRECTION:
                view = self.comparison.unchanged.get(key) or self.comparison.copies.get(key, view)
            if key not in dataset.versions and self.choice.is_local:
                # The per-site policy applies from the moment at which the waiver begins.
                view = self.choice.view or view
            releases_new_rows = role == Role.CORRECTION or key not in dataset.versions
        elif self.choice.is_local:
            if self.choice.view is None:
                return None
            view = self.choice.view
            releases_new_rows = all(release.view != view for release in dataset.releases)
        # Two scopes must not both count the same rows as new, so any other release withdraws such a
        # permit.
        revision = dataset.revision if releases_new_rows else None
        return Permit(self._me, plan, previous, digest, view, dataset.generation, revision)

    def issue(self, permit: Permit | None) -> None:
        self.permit = permit
        if permit is not None:
            recent = list(self.issued.items())[1 - REMEMBERED_PERMITS :]
            self.issued = dict(recent) | {permit.digest: permit}

    def withdraw_permits(self) -> None:
        self.permit = None
        self.issued = {}

    def find_valid_permit(self, digest: bytes | None) -> Permit | None:
        """Return the permit with this digest, or None if it is unknown or a change to the ledger
        has withdrawn it.
        """
        permit = self.issued.get(digest or b"")
        if permit is None or permit.generation != self.dataset.generation:
            return None
        if permit.revision not in (None, self.dataset.revision):
            return None
        return permit
