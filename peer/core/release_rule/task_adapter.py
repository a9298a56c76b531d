"""The adapter that subjects training tasks to the release rule."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from protocol.membership.identity import PeerId
from protocol.release_rule.plans import ACTIVE, Terms
from protocol.release_rule.policies import BATCHED, POLICIES
from protocol.release_rule.statements import Status
from protocol.secagg.attendance import AbsenceTerms
from protocol.secagg.cohort import ParticipantState

from ...status.waits import BLOCKED_CAUSES, Remedy, RemedyKind, Wait, WaitCause
from ..events import Action, Seconds, TaskId
from ..secagg.absence.absence_tracker import AbsenceTracker
from ..secagg.absence.absence_waits import refine_absence_wait
from ..secagg.absence.model_coverage import CoverageReporter
from ..secagg.statistics import SecureStatistics
from ..tasks.owner_decision import OwnerDecision
from ..tasks.participation import Participation
from ..tasks.reporting.status_fields import TaskStatus

if TYPE_CHECKING:
    from .coordinator import LedgerCoordinator

STALE_BOUND_S: Final = 3600
"""Seconds by which an idle task's bound on cohort numbers may lag. The bound allows for a day of
clock skew.
"""

LEFT_OUT_NOTICE: Final = "This device receives the models, but its rows are left out of them, so that the others keep a target that it lacks."

NO_LEDGER_STATUS: Final[TaskStatus] = {
    "blocked": None,
    "approval": None,
    "contributors": None,
    "is_included": None,
    "is_current": None,
    "snapshot": None,
    "warning": None,
    "coverage": None,
}
"""The status fields that are None for a task outside the release rule."""


class LedgerTasks:
    """Reports the state of training tasks to the ledger, and turns its permits into the inputs of
    their sessions.
    """

    def __init__(self, ledger: LedgerCoordinator, tasks: Mapping[TaskId, Participation]) -> None:
        self._ledger, self._tasks = ledger, tasks
        self._states: dict[TaskId, ParticipantState] = {}
        self._accepted: set[TaskId] = set()
        self._announced: dict[TaskId, int] = {}
        self._trackers: dict[TaskId, AbsenceTracker] = {}

    def get_tracker(self, participation: Participation) -> AbsenceTracker:
        """Return the object that tracks a task's absent devices."""
        if participation.task_id not in self._trackers:
            assert isinstance(participation.statistics, SecureStatistics)
            self._trackers[participation.task_id] = AbsenceTracker(
                self._ledger, participation, participation.statistics
            )
        return self._trackers[participation.task_id]

    @property
    def partners(self) -> set[PeerId]:
        """The devices with which this one will form the next cohort of any large task."""
        partners: set[PeerId] = set()
        for tracker in self._trackers.values():
            partners |= tracker.partners
        return partners

    def report(
        self,
        participation: Participation,
        part: SecureStatistics,
        floor: int,
        max_members: int,
        status: Status,
        absence: AbsenceTerms,
        *,
        is_called: bool = False,
    ) -> None:
        """Pass a task's thresholds, status and consent to the ledger, and schedule a download of
        any newer model.

        `floor` and `max_members` are the minimum and maximum number of devices in an aggregate.
        `is_called` is True if a run over groups needs this group's rows. Its starter has already
        waited for the expected devices.
        """
        task = participation.task
        scope = participation.task_id
        expected = (
            () if participation.is_started or is_called else self._list_expected(participation)
        )
        terms = Terms(
            scope,
            task.name,
            task.quorum,
            floor,
            task.thresholds.min_rows,
            policy=POLICIES[task.updates or BATCHED.name],
            expected=expected,
            start_by=task.start_deadline if expected else 0.0,
            group=part.group,
            max_members=max_members,
            is_exempt=task.epsilon is not None,
            absence=absence,
            sums_subsets=task.has_submodels,
            is_called=is_called,
            wake_by=task.wake_deadline if expected else 0.0,
            may_sit_out=participation.rows.opened is not None
            and participation.rows.opened.lacks_target,
        )
        consent = self._ledger.context.gate.get_consent(participation)
        state = self._ledger.update(terms, status, participation.rows.view, consent)
        if (
            state.latest > max(self._announced.get(scope, 0), state.record.number)
            and state.running is None
        ):
            self._announced[scope] = state.latest
            participation.fetches.schedule_catch_up(0)

    def _list_expected(self, participation: Participation) -> tuple[bytes, ...]:
        """Return the ids of the devices that a task must wait for before its first secure
        aggregation.
        """
        offers = (
            item
            for scope in participation.other_clusters
            for item in self._ledger.state.offers.get(scope, {}).items()
        )
        excused = participation.excused.union(
            peer for peer, offer in offers if offer.status in ACTIVE
        )
        return tuple(peer for peer in participation.task.expected or () if peer not in excused)

    def has_changed_cluster(self, participation: Participation) -> bool:
        """Return True if this device left a task because its owner moved it to another cluster of
        devices, which trains separately.
        """
        return (
            participation.decision == OwnerDecision.LEFT
            and self._ledger.context.table.lineage.is_superseded(participation.task_id)
        )

    def must_withdraw(self, participation: Participation) -> bool:
        """Return True while the model holds this device's rows despite a pause or an expired grant.

        The device then offers to have left. Otherwise it is only paused, so that a first aggregate
        still waits for it. A model with noise is trained once, so nothing can leave it.
        """
        if not participation.sharing.is_suspended or participation.task.epsilon is not None:
            return False
        return self._ledger.state.is_included(participation.task_id)

    def build_state(
        self, participation: Participation, part: SecureStatistics, highest: int
    ) -> ParticipantState | None:
        """Build the state, including the member list, with which this device joins a task's next
        secure aggregation.

        Return None if the device is not ready. `highest` is the largest session number to accept
        from peers.
        """
        task = participation.task
        scope = participation.task_id
        state = self._ledger.state.scopes[scope]
        if state.status != Status.READY and not self.get_tracker(participation).can_subtract:
            return None
        permit = state.running or state.permit
        previous = self._states.get(scope)
        if previous is None:
            previous = ParticipantState((self._ledger.context.me,), task.quorum, highest=0, known=0)
        heard = max(min(state.latest, highest - 1), part.group_totals.highest_number)
        if (
            permit is None
            and previous.permit is None
            and previous.known == part.number
            and previous.highest > highest - STALE_BOUND_S
        ):
            return previous
        members = previous.members
        digest = None
        if permit is not None:
            members = permit.members
            digest = permit.digest
        self._states[scope] = replace(
            previous,
            members=members,
            highest=highest,
            known=part.number,
            heard=heard,
            group=part.group,
            permit=digest,
        )
        return self._states[scope]

    def describe(
        self, participation: Participation, status: TaskStatus, now: Seconds
    ) -> TaskStatus:
        """Return the status fields that list a task's contributors and any request for approval."""
        report = self._ledger.describe(participation.task_id, now)
        coverage = CoverageReporter(
            self._ledger, participation, self.get_tracker(participation), now
        )
        status = {**report, **coverage.describe(status)}
        state = self._ledger.state.scopes.get(participation.task_id)
        if state is not None and state.record.is_left_out and report["is_included"]:
            status["notice"] = LEFT_OUT_NOTICE
        return status

    def find_block(self, participation: Participation, now: Seconds) -> Wait | None:
        """Return why a task's next aggregate cannot run, or None if nothing holds it up."""
        wait = self._ledger.find_wait(participation.task_id, now)
        wait = refine_absence_wait(
            wait, self._ledger.state, participation, self.get_tracker(participation), now
        )
        if wait is not None and wait.cause == WaitCause.NEW_ROWS:
            return self._ledger.offer_approval(participation.task_id, wait, now)
        if wait is None or BLOCKED_CAUSES.get(wait.cause) not in ("offline", "absent"):
            return wait
        state = self._ledger.state.scopes[participation.task_id]
        return wait._replace(precedes_approval=state.will_ask_owner)

    def list_routine_waits(self, participation: Participation, now: Seconds) -> list[Wait]:
        """Return the reasons why rows are missing from the model of a running task."""
        state = self._ledger.state.scopes.get(participation.task_id)
        if state is None:
            return []
        context = self._ledger.context
        part = participation.statistics
        _, members = self._ledger.state.get_latest(participation.task_id)
        waits = []
        waiting_rows = self._ledger.find_waiting_rows(participation.task_id, now)
        if waiting_rows is not None:
            waits.append(waiting_rows)
        if context.me not in members and len(members) >= state.terms.max_members:
            waits.append(Wait(WaitCause.COHORT_FULL, n_devices=state.terms.max_members))
        if isinstance(part, SecureStatistics) and part.is_aggregated and not part.is_counted:
            waits.append(Wait(WaitCause.OTHER_SUMS))
        if state.stall.excluded:
            names = context.view.list_names(state.stall.excluded)
            action = Remedy(RemedyKind.DIAGNOSE, names)
            waits.append(Wait(WaitCause.LEFT_OUT, names, state.stall.retry_at, action=action))
        return waits

    def delete_unused_copies(self, participation: Participation) -> list[Action]:
        """Delete the stored snapshots of a dataset when the device's owner leaves the last task
        or study that reads it.
        """
        task = participation.task_id
        if participation.decision != OwnerDecision.LEFT or task not in self._accepted:
            if participation.decision == OwnerDecision.ACCEPTED:
                self._accepted.add(task)
            return []
        self._accepted.remove(task)
        if self.has_changed_cluster(participation):
            return []
        return self._ledger.delete_unused_copies(task)

    def warn_about_open_tasks(self, participation: Participation) -> str | None:
        """Return a privacy warning if a task without secure aggregation reads the same data file as
        this task, or else None.
        """
        origin = participation.rows.origin
        if participation.decision != OwnerDecision.ACCEPTED or origin is None:
            return None
        accepted = (
            other
            for other in self._tasks.values()
            if other.decision == OwnerDecision.ACCEPTED and not other.task.has_private_sums
        )
        names = sorted(other.task.name for other in accepted if other.rows.origin == origin)
        dataset = self._ledger.state.datasets.by_scope.get(participation.task_id)
        if (
            dataset is not None
            and dataset.record.is_per_site
            and (names or dataset.has_immediate_scope)
        ):
            other = (
                f"the open task {names[0]}" if names else "a task or study with immediate updates"
            )
            return f"The same rows are in {other}, which reveals every edit, so per-site updates no longer hide single edits."
        if not names:
            return None
        return (
            f"The same rows are in the open task {names[0]}. Its members can subtract them from this task's totals, "
            "so this device no longer helps to hide the others."
        )


def get_scope_status(participation: Participation, now: Seconds) -> Status:
    """Return this device's readiness to aggregate for a task."""
    if participation.sharing.has_ended(now):
        return Status.FROZEN
    if participation.decision != OwnerDecision.ACCEPTED:
        return Status.LEFT
    if participation.denial is not None or participation.rows.problem:
        return Status.PAUSED
    if participation.rows.opened is not None and not participation.rows.are_enough:
        return Status.LEFT
    if participation.rows.opened is not None and participation.statistics.is_taking_part:
        return Status.READY
    return Status.LOADING
