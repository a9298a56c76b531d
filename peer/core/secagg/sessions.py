"""Integration of secure aggregation sessions with a peer's tasks.

`protocol/secagg/session.py` decides who aggregates and when. This module supplies the inputs,
translates effects into actions and turns aggregates into results. State is always persisted before
the corresponding message is sent.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, assert_never

from protocol.exchange import Refusal, SendMessage, SendPayload, Subject
from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.release_rule.plans import Role
from protocol.release_rule.statements import Status
from protocol.secagg.cohort import Cohort
from protocol.secagg.groups import ROOT_GROUP
from protocol.secagg.masking import FixedPointVector, hash_arrays
from protocol.secagg.session import (
    SUMS,
    AggregateReady,
    CohortReady,
    Effect,
    SecureAggregation,
    SessionAborted,
)
from protocol.tensors import BadTensor

from ...consent.grants import DenialReason
from ...learning.local_statistics import StateRefused
from ...learning.secagg.multi_step_algorithm import Step, StepFailed
from ...status.waits import Progress, Remedy, RemedyKind, Wait, WaitCause
from ..events import Action, LinkId, Persist, Seconds, Send, TaskId, Trained, merge_persists
from ..jobs import TrainSecurely
from ..notifications import SumAborted, SumAdded, SumEntered, TaskChanged
from ..overlay.connection_table import Link
from ..persisted_records import Saved
from ..protocol_extension import NodeContext
from ..release_rule.task_adapter import NO_LEDGER_STATUS, LedgerTasks, get_scope_status
from ..tasks.owner_decision import OwnerDecision
from ..tasks.participation import EPOCH_SLACK_S, Participation
from ..tasks.reporting.status_fields import TaskStatus
from ..tasks.result_fetches import CATCH_UP_FETCHES
from .differential_privacy import NoisyTasks, lacks_finished_model
from .groups.group_run_status import describe_group_runs, refine_group_wait
from .session_frames import choose_link, encode_sends, has_capability
from .session_terms import SessionTerms
from .statistics import SecureEvaluation, SecureStatistics
from .trainer_jobs import Failed, Finished
from .training_run import Roster, TaskRun

if TYPE_CHECKING:
    from ..release_rule.coordinator import LedgerCoordinator
    from .groups.group_run_schedule import RunSchedule
    from .groups.group_runs import GroupRuns

UNFINISHED_AFTER_S: Final = 20.0
"""Seconds after an interruption until the model so far is served. A device that merely restarts is
back by then.
"""

DISPUTED_RETRY_S: Final = 60.0
"""Seconds between sessions that keep failing here although other members complete them, as they do
if this device refuses the total.

Each completed session changes the permit, which resets the usual backoff.
"""


class SecAggCoordinator:
    """Runs secure aggregation for a peer's training tasks: it joins sessions, submits local inputs
    and stores the resulting models.
    """

    def __init__(self, context: NodeContext) -> None:
        self._me = context.me
        self._tasks = context.table.supported
        self._links = context.links
        self._view = context.view
        self._gate = context.gate
        random = context.random
        self._noisy_tasks = NoisyTasks(context.gate.budgets, random.randbytes)
        self._sums = SecureAggregation(
            context.me, self, lambda size: random.getrandbits(8 * size).to_bytes(size, "big")
        )
        self._now = Seconds(0.0)
        self._runs: dict[TaskId, TaskRun] = {}
        self._interrupted_at: dict[TaskId, float] = {}
        """The time at which each task's last run was aborted, until its unfinished model is
        requested or another run begins.
        """
        self._failed_at: dict[TaskId, float] = {}
        """The time at which each task's algorithm last failed, or -inf if that was its first
        failure since a success.
        """
        self.grouping = context.grouping
        self._wanted: tuple[tuple[int, list[Cohort]], set[PeerId]] = (-1, []), set()
        """Cache of unconnected cohort members, keyed by the link change counter and the joined
        cohorts.
        """

    def attach_ledger(self, ledger: LedgerCoordinator, saved: Saved) -> None:
        """Set the ledger, which applies the release rule. Call this before the first event."""
        self.ledger, self._ledger_tasks = ledger, LedgerTasks(ledger, self._tasks)
        self.terms = SessionTerms(ledger.context, ledger.state, saved)

    def attach_group_runs(self, group_runs: GroupRuns) -> None:
        """Set the component that adds the totals of several groups. Call this before the first
        event.
        """
        self._group_runs = group_runs

    # Interface for runs over groups

    def start_in_groups(self, task: TaskId, roster: Roster) -> list[Action]:
        """Start or restart the algorithm of a task's running session, together with the other
        groups in `roster`.
        """
        records, job = self._runs[task].start_in_groups(roster, self._gate.budgets.get_spent(task))
        return [Persist(records), job] if records else [job]

    def use_total(self, task: TaskId, total: FixedPointVector, now: Seconds) -> list[Action]:
        """Pass the total of all devices to a task's next training step or, if it holds evaluation
        scores, store it.
        """
        participation = self._tasks[task]
        run = self._runs[task]
        scores = participation.parts.get("evaluation")
        if not run.is_scoring or not isinstance(scores, SecureEvaluation):
            return [run.resume(total)]
        try:
            records = run.store_scores(scores, total)
        except StateRefused as error:
            return self.abort(task, str(error), now)
        return self._publish(participation, run, scores.name, records, now)

    def abort(self, task: TaskId, reason: str, now: Seconds) -> list[Action]:
        """Abort a task's running session, if there is one."""
        return self._apply_effects(self._sums.abort(task, reason, now), now)

    # Interface for the exchange coordinator

    def receive(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert link.peer is not None
        self._now = now
        return self._apply_effects(self._sums.receive(link.id, link.peer, message, now), now)

    def receive_chunk(self, link: Link, xid: bytes, piece: bytes, now: Seconds) -> list[Action]:
        self._now = now
        if (task := self._sums.find_request_task(xid)) is not None:
            self._tasks[TaskId(task)].bytes_received += len(piece)
        return self._apply_effects(self._sums.receive_chunk(link.id, xid, piece, now), now)

    def on_hello(self, link: Link, now: Seconds) -> list[Action]:
        assert link.peer is not None
        self._now = now
        if supports_secagg(link):
            return self._apply_effects(self._sums.peer_connected(link.id, link.peer, now), now)
        return []

    def link_lost(self, link: LinkId, now: Seconds) -> list[Action]:
        return self._apply_effects(self._sums.link_lost(link, now), now)

    def tick(self, now: Seconds) -> list[Action]:
        self._now, self.grouping.refresh_at = now, math.inf
        return self._apply_effects(self._sums.tick(now), now)

    def next_deadline(self) -> float | None:
        due, look_at = self._sums.next_deadline(), self.grouping.refresh_at
        return min(due, look_at) if due is not None else look_at

    @property
    def wanted(self) -> set[PeerId]:
        """The peers that this device needs for secure aggregation but is not connected to."""
        if self._wanted[0] != (basis := (self._links.changes, self._sums.joined_cohorts)):
            members = {member for cohort in basis[1] for member in cohort.members}
            others = members - {self._me}
            self._wanted = basis, {peer for peer in others if self.link_to(peer) is None}
        unlinked = self._ledger_tasks.partners.difference(self._links.peers)
        return self._wanted[1] | self.grouping.unlinked | unlinked

    def needs_link(self, peer: PeerId) -> bool:
        """Return True if a peer belongs to a running or future cohort of this device, so that its
        connection must not be evicted.
        """
        if self.grouping.is_group_member(peer) or peer in self._ledger_tasks.partners:
            return True
        return any(
            peer in run.cohort.members
            for task in self._runs
            if (run := self.get_run(task)) is not None
        )

    def advance(self, participation: Participation, now: Seconds) -> list[Action]:
        """Report this device's state in a task to the secure aggregation protocol, and submit any
        input that is ready.
        """
        if not isinstance(part := participation.statistics, SecureStatistics):
            return []
        if not participation.task.uses_ledger:
            return self._ledger_tasks.delete_unused_copies(participation)
        self._now = now
        actions = self._advance_session(participation, part, now)
        is_idle = not self._is_in_session(participation)
        if is_idle and (records := self.terms.take_writes(participation, now)):
            actions.append(Persist(tuple(records)))
        return actions + self._ledger_tasks.delete_unused_copies(participation)

    def find_absence(self, participation: Participation, now: Seconds) -> DenialReason | None:
        """Return the term that keeps this device out of a secure task's next session, or None."""
        if not participation.task.has_private_sums or participation.sharing.has_ended(now):
            return None
        is_in_session = self._is_in_session(participation)
        return self.terms.find_absence(participation, now, is_in_session=is_in_session)

    def _is_in_session(self, participation: Participation) -> bool:
        return self._sums.get_running_cohort(participation.task_id) is not None

    def _must_sit_out(self, participation: Participation, now: Seconds) -> bool:
        """Return True if the owner's terms forbid the next session, although the device does not
        count as away yet.
        """
        if self._is_in_session(participation):
            return False
        return self.terms.find_denial(participation, now) is not None

    def get_run(self, task: TaskId) -> TaskRun | None:
        """Return the task's training run, or None if it has no running secure aggregation
        session.
        """
        run = self._runs.get(task)
        return (
            run if run is not None and run.cohort == self._sums.get_running_cohort(task) else None
        )

    def on_step_computed(self, event: Trained, now: Seconds) -> list[Action]:
        """Submit a training step's local vector to secure aggregation, or publish the model if
        training has finished.
        """
        self._now, task = now, event.task
        is_unfinished = isinstance(event.job, TrainSecurely) and event.job.plan.is_interrupted
        if is_unfinished or (run := self.get_run(task)) is None:
            return self._store_unfinished(event, now)
        if (output := run.read(event)) is None:
            return []
        participation = self._tasks[task]
        charges: tuple[Any, ...] = ()
        if participation.task.epsilon is not None and isinstance(output, Step):
            output, charges = self._noisy_tasks.add_noise(participation, run, output)
            if not run.is_grouped:
                # Another member may have this total, and may have paid for the next sum already.
                self._sums.set_timeout(task, self._noisy_tasks.choose_timeout(participation, run))
        elif participation.task.epsilon is not None and isinstance(output, Failed):
            self._noisy_tasks.failures[task] = output.reason
        if isinstance(output, Failed):
            self._failed_at[task] = now if task in self._failed_at else -math.inf
            return participation.on_job_done(event, now) + self.abort(task, output.reason, now)
        part = participation.statistics
        assert isinstance(part, SecureStatistics)
        if isinstance(output, Step):
            retained = (*charges, *run.retain(output, self.ledger.state.offers.get(task, {})))
            effects = self._sums.contribute(
                task, output.part, run.assign_number(output), output.point, output.values, now
            )
            return [
                *([Persist(retained)] if retained else []),
                *self._apply_effects(effects, now),
            ]
        part.is_aggregating = False
        self._failed_at.pop(task, None)
        self._noisy_tasks.furthest_runs.pop(task, None)
        name, records = run.store(output, now)
        self.ledger.complete(
            task, run.cohort.number, is_left_out="local/is_left_out" in output.arrays
        )
        self._gate.budgets.release(task)
        # The offer that announces the new aggregate must describe the new total, which is stored in
        # the same transaction.
        self._report(participation, part, now)
        actions = [Persist(tuple(records)), *self.ledger.advance(now)]
        return merge_persists(actions + self._publish(participation, run, name, [], now))

    def _store_unfinished(self, event: Trained, now: Seconds) -> list[Action]:
        """Adopt the model that the trainer has built from an interrupted run, unless a finished one
        has arrived meanwhile.
        """
        run = self._noisy_tasks.furthest_runs.get(event.task) or self._runs.get(event.task)
        if (
            run is None
            or not run.is_finishing_early
            or not isinstance(output := run.read(event), Finished)
        ):
            return []
        participation = self._tasks[event.task]
        if participation.decision != OwnerDecision.ACCEPTED or not lacks_finished_model(
            participation
        ):
            return []
        _, records = run.store(output, now, is_unfinished=True)
        return [Persist(tuple(records)), TaskChanged(event.task.hex())]

    def end_wait(self, task: TaskId) -> list[Action]:
        """Let a task's pending update go on without absent devices. Return [] if no update is
        waiting for any.
        """
        participation = self._tasks.get(task)
        if participation is None or not participation.task.uses_ledger:
            return []
        records = self._ledger_tasks.get_tracker(participation).end_wait()
        schedule = self.get_schedule(participation)
        if schedule is not None and schedule.force_update(has_waited=bool(records)):
            return [Persist(tuple(records)), TaskChanged(task.hex())]
        return [Persist(tuple(records))] if records else []

    def leave(self, task: TaskId, now: Seconds) -> list[Action]:
        """Allow the other devices to recompute a task's aggregate without this device, although the
        difference may reveal its data.
        """
        if self.ledger.state.is_included(task):
            return self.approve_in_advance(task, now)
        return []

    def approve_in_advance(self, task: TaskId, now: Seconds) -> list[Action]:
        """Record the owner's consent to expose this device's rows to differencing if the task's
        next aggregate requires it.
        """
        card = self._tasks[task].task if task in self._tasks else None
        if card is not None and card.uses_ledger and card.epsilon is None:
            return self.ledger.approve_in_advance(task, now)
        return []

    def describe(
        self, participation: Participation, status: TaskStatus, now: Seconds
    ) -> TaskStatus:
        """Return a task's status, completed with the state of its secure aggregation."""
        status = {**status, **NO_LEDGER_STATUS}
        if participation.task.has_private_sums:
            status["warning"] = self._ledger_tasks.warn_about_open_tasks(participation)
        if participation.task.uses_ledger:
            status |= self._ledger_tasks.describe(participation, status, now)
            schedule = self.get_schedule(participation)
            if schedule is not None:
                status |= describe_group_runs(self.ledger.context, schedule)
            return status
        return status | {"snapshot": self.ledger.describe(participation.task_id, now)["snapshot"]}

    def list_waits(
        self, participation: Participation, now: Seconds, *, is_running: bool, needs_approval: bool
    ) -> list[Wait | None]:
        """Return the waits that secure aggregation causes. `is_running` is True if nothing on this
        device stops the task.
        """
        if not participation.task.uses_ledger:
            return []
        waits = [_find_training_wait(participation, self.get_run(participation.task_id))]
        block = None
        if participation.denial is None:  # Otherwise the owner's own terms are the reason to show.
            block = self._ledger_tasks.find_block(participation, now)
        schedule = self.get_schedule(participation)
        if needs_approval:
            waits.append(Wait(WaitCause.OWN_APPROVAL, action=Remedy(RemedyKind.APPROVE)))
        elif schedule is not None and is_running:
            block = refine_group_wait(block, self.ledger, schedule, now)
        if not participation.sharing.has_ended(now):
            has_session = self.get_run(participation.task_id) is not None
            is_idle = not has_session and lacks_finished_model(participation)
            waits.append(self._noisy_tasks.find_block(participation, is_idle=is_idle))
        if offline := self._view.list_names(self._list_awaited(participation)):
            action = Remedy(RemedyKind.START_DAEMON, offline)
            block = Wait(WaitCause.OFFLINE, offline, action=action, offline=offline)
        return [*waits, block, *self._ledger_tasks.list_routine_waits(participation, now)]

    # Callbacks for protocol.secagg.session.AggregationContext

    def link_to(self, peer: PeerId) -> int | None:
        return choose_link(self._links, peer, SUMS)

    def support_partial_sums(self, peers: Collection[PeerId]) -> bool:
        return all(self.grouping.supports_groups(peer) for peer in peers)

    def check_egress(self, subject: Subject, peer: PeerId, shown: bytes) -> Refusal | None:
        participation = self._tasks[TaskId(subject.task)]
        number = participation.statistics.number
        is_subtraction = self._ledger_tasks.get_tracker(participation).subtraction is not None
        refusal = self._gate.release_masked_input(
            participation,
            subject.part,
            number,
            peer,
            shown,
            self._now,
            is_subtraction=is_subtraction,
        )
        if refusal is None:
            self.terms.record_sending(participation, self._now)
        return refusal

    # Internals

    def _advance_session(
        self, participation: Participation, part: SecureStatistics, now: Seconds
    ) -> list[Action]:
        """Start or join a task's secure aggregation if the release rule permits it, or abort it on
        withdrawal.
        """
        if (
            participation.decision == OwnerDecision.OFFERED
            and participation.task_id not in self.ledger.state.scopes
        ):
            return []
        task = participation.task_id
        status = self._report(participation, part, now)
        tracker = self._ledger_tasks.get_tracker(participation)
        may_continue = status == Status.READY or tracker.subtraction is not None
        actions = [] if may_continue else self.abort(task, "this device withdrew", now)
        actions += self._end_needless_wait(participation, now)
        actions += self.ledger.advance(now)
        if records := tracker.update_wait(now):
            actions.append(Persist(tuple(records)))
        if status == Status.READY or (
            participation.sharing.is_allowed and task in self._noisy_tasks.furthest_runs
        ):
            actions += self._request_unfinished(participation, part, now)
        state = self._ledger_tasks.build_state(
            participation, part, _get_highest_number(participation, now)
        )
        must_wait = self._is_disputed(task, now) or self._must_sit_out(participation, now)
        if state is not None and must_wait:
            state = replace(state, permit=None)
        if (
            state is not None
            and state.permit is not None
            and not self._may_form_session(participation, now)
        ):
            state = replace(state, permit=None)
        actions += self._apply_effects(self._sums.update_participant(task, state, now), now)
        if self.get_schedule(participation) is None:
            # A run over groups has its own deadline for a group that does not form.
            self.ledger.note_holdouts(task, self._sums.find_holdouts(task), now)
        return actions + self._submit_scores(participation, part, now)

    def _end_needless_wait(self, participation: Participation, now: Seconds) -> list[Action]:
        """Abort a private session that waits for a revoked member, or whose model has arrived from
        a member that completed the last sum.
        """
        has_model = not lacks_finished_model(participation)
        if has_model:
            self._noisy_tasks.failures.pop(participation.task_id, None)
        for member in self._list_awaited(participation):
            if has_model or self.ledger.context.membership.is_barred(member):
                return self.abort(participation.task_id, "member lost", now)
        return []

    def _list_awaited(self, participation: Participation) -> list[PeerId]:
        """Return the disconnected members for which a private task's session stays open."""
        run = self.get_run(participation.task_id)
        if run is None or run.is_grouped or participation.task.epsilon is None:
            return []
        others = [member for member in run.cohort.members if member != self._me]
        return [member for member in others if self.link_to(member) is None]

    def get_schedule(self, participation: Participation) -> RunSchedule | None:
        """Return the state of a task's runs over groups, or None unless the task is large enough to
        need them.
        """
        part = participation.statistics
        if not isinstance(part, SecureStatistics) or part.group == ROOT_GROUP:
            return None
        return self._group_runs.get_schedule(participation.task_id)

    def _is_disputed(self, task: TaskId, now: Seconds) -> bool:
        """Return True while a task pauses because it keeps failing on sessions that other members
        complete.
        """
        if now >= self._failed_at.get(task, -math.inf) + DISPUTED_RETRY_S:
            return False
        latest, _ = self.ledger.state.get_latest(task)
        return latest >= self._runs[task].cohort.number

    def _may_form_session(self, participation: Participation, now: Seconds) -> bool:
        """Return False while a permitted session must wait for other groups, or for it to become
        clear whether there are any.
        """
        schedule = self._group_runs.get_schedule(participation.task_id)
        if schedule is None or self.get_run(participation.task_id) is not None:
            return True
        if self.get_schedule(participation) is None:
            return now >= schedule.readiness.settled_at and not schedule.is_final
        return schedule.may_form_session(now)

    def _report(self, participation: Participation, part: SecureStatistics, now: Seconds) -> Status:
        """Pass a task's current state to the ledger, and return this device's readiness."""
        task = participation.task
        status = get_scope_status(participation, now)
        if self._ledger_tasks.has_changed_cluster(participation):
            status = Status.LEFT
        if status == Status.PAUSED and self._ledger_tasks.must_withdraw(participation):
            status = Status.LEFT
        if status == Status.READY and self._noisy_tasks.find_block(participation) is not None:
            status = Status.PAUSED
        if status == Status.READY and (task.may_have_groups or task.has_group_runs):
            self.grouping.members(participation, part, now)  # This assigns the group.
        max_members = self.grouping.max_cohort_size
        absence = self._ledger_tasks.get_tracker(participation).build_terms(
            max_members, now, is_ready=status == Status.READY
        )
        is_called = False
        schedule = self.get_schedule(participation)
        if schedule is not None:
            is_called = schedule.needs_rows
            # The starter of a run decides for all groups whether it may omit absent devices.
            absence = replace(
                absence, carries_totals=False, is_wait_over=absence.is_wait_over or is_called
            )
        floor = self._get_floor(participation, part)
        self._ledger_tasks.report(
            participation, part, floor, max_members, status, absence, is_called=is_called
        )
        return status

    def _request_unfinished(
        self, participation: Participation, part: SecureStatistics, now: Seconds
    ) -> list[Action]:
        """Return the job that builds a model from an interrupted run, if the run cannot resume and
        there is no finished model.
        """
        task = participation.task_id
        if task not in self._interrupted_at:
            return []
        is_recent = now < self._interrupted_at[task] + UNFINISHED_AFTER_S
        may_go_on = is_recent or self.ledger.get_permit(task) is not None
        if may_go_on and task not in self._noisy_tasks.failures:
            return []
        del self._interrupted_at[task]
        run = self._noisy_tasks.furthest_runs.get(task) or self._runs.get(task)
        if run is None or not len(run.transcript) or not lacks_finished_model(participation):
            return []
        # An attempt that began after a restart of the daemon may have got less far.
        stored_steps = 0 if part.result is None else part.result.facts.get("unfinished_after", 0)
        if participation.task.epsilon is not None and len(run.transcript) <= stored_steps:
            return []
        return [run.finish_early()]

    def _get_floor(self, participation: Participation, part: SecureStatistics) -> int:
        """Return the minimum number of devices required in this device's secure aggregation group
        for a task.
        """
        task = participation.task
        if (
            part.group
            and len(self._view.partners(participation.task_id)) + 1 >= task.thresholds.min_peers
        ):
            return task.quorum
        return max(task.thresholds.min_peers, task.quorum)

    def _apply_effects(self, effects: Sequence[Effect], now: Seconds) -> list[Action]:
        """Convert the secure aggregation protocol's output into sends, database writes and worker
        jobs, preserving their order.
        """
        actions: list[Action] = []
        for effect in effects:
            match effect:
                case SendMessage() | SendPayload():
                    actions += self._send(effect)
                case CohortReady():
                    actions += self._contribute(effect, now)
                case AggregateReady():
                    actions += self._on_aggregate(effect, now)
                case SessionAborted(task, cohort, reason):
                    self._interrupted_at[TaskId(task)] = now
                    run = self._runs.get(TaskId(task))
                    if run is not None and self._tasks[TaskId(task)].task.epsilon is not None:
                        self._noisy_tasks.record_interruption(TaskId(task), run)
                    self._gate.budgets.release(task)
                    if task in self.ledger.state.scopes:
                        self.ledger.abort(task, reason)
                    self._tasks[TaskId(task)].fetches.schedule_catch_up(0)
                    name = self._tasks[TaskId(task)].task.name
                    actions.append(SumAborted(name, cohort.number, reason))
                case _:
                    assert_never(effect)
        return actions

    def _send(self, effect: SendMessage | SendPayload) -> list[Send]:
        sends = encode_sends(self._links, effect, self._sums.get_input_size)
        participation = self._tasks.get(TaskId(effect.subject.task))
        if participation is not None:
            participation.bytes_sent += sum(len(send.data) for send in sends)
        return sends

    def _contribute(self, agreed: CohortReady, now: Seconds) -> list[Action]:
        """Start training once the members of a secure aggregation are agreed, after recording the
        contribution on disk.
        """
        participation = self._tasks[TaskId(agreed.task)]
        part, cohort = participation.statistics, agreed.roster
        assert isinstance(part, SecureStatistics)
        admission = self.terms.begin(participation, cohort.members, now)
        if isinstance(admission, DenialReason):
            return self.abort(participation.task_id, "this device withdrew", now)
        actions = self.ledger.commit(agreed.task, agreed.permit, cohort.members, announce=False)
        permit = self.ledger.state.scopes[agreed.task].running
        if (
            actions is not None
            and permit is not None
            and permit.role == Role.LEAVING
            and permit.carry is not None
        ):
            actions += self.ledger.advance(now)
            effects = self._ledger_tasks.get_tracker(participation).start_subtraction(
                self._sums, permit.carry, now
            )
            return [*actions, *self._apply_effects(effects, now)]
        if actions is None or permit is None or part.contributions.own is None:
            reason = self.ledger.get_refusal(agreed.task) or "its rows changed"
            return [*(actions or ()), *self.abort(participation.task_id, reason, now)]
        is_new = permit.role == Role.NEW
        notice = SumEntered(participation.task.name, cohort.number, len(cohort.members), is_new)
        run = self._runs[participation.task_id] = TaskRun(
            self._me,
            participation,
            cohort,
            permit,
            self._gate.budgets.get_spent(agreed.task),
            may_sit_out=self.ledger.state.scopes[agreed.task].reserved_version is not None,
        )
        self._interrupted_at.pop(participation.task_id, None)
        contribution = Persist((part.begin_contribution(cohort),))
        attendance = Persist((*run.enter(self.ledger.state.offers), *admission))
        actions = merge_persists([*actions, contribution, attendance, notice])
        # One offer announces both the commit and the attendance that the run has just recorded.
        self._report(participation, part, now)
        actions += self.ledger.advance(now)
        if not run.can_carry():
            return actions + self.abort(
                participation.task_id, "its copy of the total is missing", now
            )
        if run.is_grouped:
            return actions  # The run's starter gives the order to start.
        return [*actions, run.start()]

    def _on_aggregate(self, added: AggregateReady, now: Seconds) -> list[Action]:
        """Use a completed secure sum, unless the totals of other groups must be added first."""
        task = TaskId(added.task)
        self._tasks[task].exchanges += 1
        subtraction = self._ledger_tasks.get_tracker(self._tasks[task]).subtraction
        if subtraction is not None:
            return self._apply_effects(subtraction.resume(added.total, now), now)
        if self._runs[task].hold_group_total(added):
            return []
        return self.use_total(task, added.total, now)

    def _publish(
        self,
        participation: Participation,
        run: TaskRun,
        part: str,
        records: list[Any],
        now: Seconds,
    ) -> list[Action]:
        """Persist a securely aggregated result and notify the user.

        The aggregation session ends unless model evaluation is still to come.
        """
        participation.fetches.schedule_catch_up(CATCH_UP_FETCHES)
        devices = run.remaining_devices if run.is_grouped else len(run.list_contributors())
        notice = SumAdded(participation.task.name, part, run.epoch.number, devices)
        actions: list[Action] = [Persist(tuple(records)), notice]
        if part != "evaluation" and "evaluation" in participation.parts:
            return actions
        run.is_complete = True
        return merge_persists(
            [*actions, *self._apply_effects(self._sums.finish(participation.task_id, now), now)]
        )

    def _submit_scores(
        self, participation: Participation, part: SecureStatistics, now: Seconds
    ) -> list[Action]:
        """Submit this device's held-out scores of the newly trained model to secure aggregation, if
        they are ready.
        """
        task = participation.task_id
        scores = participation.parts.get("evaluation")
        result = part.result
        if (
            not isinstance(scores, SecureEvaluation)
            or part.is_aggregating
            or (run := self.get_run(task)) is None
        ):
            return []
        if (
            result is None
            or result.epoch != run.epoch
            or (own := scores.take_scores(result)) is None
        ):
            return []
        try:
            values = scores.encode_scores(own)
        except (BadTensor, StepFailed) as error:
            return self.abort(task, str(error), now)
        run.is_scoring = True
        return self._apply_effects(
            self._sums.contribute(task, scores.name, 0, hash_arrays(scores.given), values, now), now
        )


def _get_highest_number(participation: Participation, now: Seconds) -> int:
    """Return the upper limit on aggregation sequence numbers accepted from peers. It grows by one
    per second of the task's age.
    """
    return int(max(now - participation.task.created, 0) + EPOCH_SLACK_S)


def supports_secagg(link: Link) -> bool:
    """Return True if the remote peer advertises support for secure aggregation."""
    return has_capability(link, SUMS)


def _find_training_wait(participation: Participation, run: TaskRun | None) -> Wait | None:
    """Return the progress of a task's secure training, or None if none is under way."""
    part = participation.statistics
    if (
        run is None
        or not run.has_total
        or not isinstance(part, SecureStatistics)
        or not part.is_aggregating
    ):
        return None
    progress = Progress(run.progress["sums"])
    if "round" in run.progress:
        progress = Progress(run.progress["round"], run.progress["rounds"])
    return Wait(WaitCause.TRAINING, progress=progress, n_devices=run.remaining_devices)
