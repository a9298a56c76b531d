"""Lifecycle of one task on this peer: consent, data loading, and the scheduling of training,
averaging and evaluation.

A peer contributes nothing, and reports why, if the task is not accepted, has ended, or needs more
rows than it has. A listener is a peer that only predicts with its neighbours' results. This module
sends and logs nothing itself; it returns actions to the node.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from random import Random
from typing import Any, Final

from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.result_download import Fetched
from protocol.tensors import Arrays

from ...consent.grants import DenialReason
from ...learning.local_statistics import StateRefused, validate
from ...learning.training.shared_scaling import has_new_target_unit
from ..events import Action, Notify, Persist, TaskId, Train, Trained
from ..gossip.state.evaluation import EvaluationPart
from ..gossip.state.gossip_average import EPOCH_S
from ..gossip.state.iterative_statistics import IterativeStatistics
from ..gossip.state.weights import WeightsPart
from ..jobs import JobFailed, LoadRows, RowsOpened, ScoreModel
from ..model_state import Part, TaskContext
from ..notifications import (
    EpochBegan,
    ResultPublished,
    TaskFailed,
    TaskOpened,
)
from ..persisted_records import Saved, StoreValue
from .consent_text import has_exact_unlearning
from .epoch_schedule import EpochSchedule
from .own_class_history import OwnClassHistory
from .removal_wait import RESTORE_STORAGE_NAME, RemovalWait
from .removed_rows import RemovedRowDetector, drop_row_fingerprints
from .result_fetches import ResultFetches
from .score_history import HISTORY_PART
from .score_tracker import ScoreTracker
from .state_factory import create_parts
from .summary import describe
from .task_faults import stops_on_fault
from .unlearning_status import UnlearningTracker

LOCAL_MODEL_AFTER_S: Final = 10.0
"""Seconds after which a device serves its local model while a secure task has no joint one. Fitting
it sooner would delay that one.
"""


EPOCH_SLACK_S: Final = 86_400
"""Clock skew, in seconds, allowed when bounding epoch numbers.

A network starts at most one epoch per second after task creation. Without this bound, a Byzantine
peer could trap all peers in an epoch that has no successor.
"""

SHARED_REVISIONS: Final = "shared-revisions"
"""Store namespace of the erased revisions in which this device had shared, keyed by the task id."""


class Participation:
    """This peer's state in one federated learning task, including its schedule for training,
    averaging and evaluation.

    `decision` is the device owner's response to the task: "offered" (none yet), "accepted" or
    "left".
    """

    def __init__(
        self,
        me: PeerId,
        task_id: TaskId,
        card: bytes,
        task: Task,
        decision: str,
        period_s: float | None,
        random: Random,
        saved: Saved,
    ):
        self.task_id = task_id
        self.card = card
        self.task = task
        self.decision = decision
        states = {part: state for (t, part), state in saved.states.items() if t == task_id}
        results = {part: r for (t, part), r in saved.results.items() if t == task_id}
        self.parts: dict[str, Part] = {}
        context = TaskContext(
            me, task_id, task, states, results, self.parts, saved.shown.get(task_id, ())
        )
        self.statistics = create_parts(context, period_s, random)
        """The statistics part, which every task has. It determines participation and defines the
        task's epochs.
        """
        self.statistics.restore_erased_epoch(saved)
        weights = self.parts.get("weights")
        self.gossip_weights = weights if isinstance(weights, WeightsPart) else None
        """The weights part, if the model is trained by gossip SGD."""
        self._model = next(part for part in reversed(self.parts.values()) if part.makes_model)
        self.unlearning = UnlearningTracker(is_exact=has_exact_unlearning(task))
        self._removed_rows = RemovedRowDetector(context)
        self.own_classes = OwnClassHistory(context)
        self.removal_wait: RemovalWait | None = None
        """The wait after a deletion of rows, if the model has to be fitted afresh to lose them."""
        self.restore_wait: RemovalWait | None = None
        """The wait after a restore from a backup, which has lost a run's control variate."""
        if isinstance(self.statistics, IterativeStatistics):
            self.removal_wait = RemovalWait(context, self.statistics, self.statistics)
        elif self.gossip_weights is not None and self.gossip_weights.has_runs:
            served = self.gossip_weights.served
            self.removal_wait = RemovalWait(context, served, self.statistics)
            self.restore_wait = RemovalWait(context, served, self.statistics, RESTORE_STORAGE_NAME)
        self.refit_waits = [wait for wait in (self.removal_wait, self.restore_wait) if wait]
        self.epochs = EpochSchedule(self.statistics, random)
        self._by_precedence = sorted(self.parts.values(), key=lambda part: part.precedence)
        self.fetches = ResultFetches(context, self.statistics, self.unlearning)
        if decision == "left":
            # Repeat the withdrawal so that local data is not counted twice after rejoining.
            self._withdraw()
            self.unlearning.start_tracking()
        self.scoring = ScoreTracker(
            task_id, task, saved.scores.get(task_id, ()), results.get(HISTORY_PART)
        )
        self.exchanges = self.scoring.past[-1].exchanges if self.scoring.past else 0
        self.bytes_sent = self.bytes_received = 0
        self.opened: RowsOpened | None = None
        """The description of this device's rows, once the trainer has read them."""
        self.problem: str | None = None
        self.problem_next: str | None = None
        self._fault_notice: Notify | None = None
        self.file_problem: str | None = None
        """The reason why the last read could not use the data file. Unless `problem` is set too,
        earlier rows stand in for it.
        """
        self.unreadable: frozenset[PeerId] = frozenset()
        """The participants that have announced such a problem."""
        self._is_opening = False
        self.is_alone = True
        self._unshared_since = math.inf
        """The time at which this device was first ready for a secure task that has no joint
        model.
        """
        self.denial: DenialReason | None = None
        """Reason why all disclosures for this task are currently denied, if they are."""
        self.is_started = False
        """True if the author has told the task to start without the devices that it still
        expects.
        """
        self.excused: frozenset[PeerId] = frozenset()
        """Expected devices that have declined, cannot contribute, were revoked or belong to another
        cluster.
        """
        self.other_clusters: tuple[TaskId, ...] = ()
        """The ids under which the other declared clusters, and the devices without a cluster, run
        this task.
        """
        self._had_shared = task_id.hex() in saved.values.get(SHARED_REVISIONS, {})
        self.is_erased = not (states or results)
        """True if nothing that is derived from anybody's rows can be stored for this task."""
        self.active_at = -math.inf
        """The time of the last exchange, job or news that can have moved the model."""
        self.n_departures = 0
        """The number of departures that this device has heard of since it started."""
        self._has_ended = False
        self.is_closed = False
        """True if the author has closed the task or a revision has superseded it."""

    # Owner commands

    def accept(self) -> list[Action]:
        self.decision, self.problem = "accepted", None
        self.is_erased = False
        self.unlearning.stop_tracking()
        return self.request_data_load()

    def request_data_load(self) -> list[Action]:
        """Return the action that loads the local dataset in the worker process, or [] if it is
        loading or the task may not share data.
        """
        if not self.may_share or self._is_opening:
            return []
        self._is_opening = True
        return [Train(self.task_id, LoadRows())]

    def leave(self, now: float, *, erase: bool) -> None:
        self.decision = "left"
        self._withdraw()
        self.unlearning.start_tracking()
        self.fetches.due = now
        if erase:
            self.erase()

    def erase(self) -> None:
        """Forget the task's model, scores and all other state."""
        self._removed_rows.erase()
        self.own_classes.erase()
        for part in self.parts.values():
            part.erase()
        for wait in self.refit_waits:
            wait.erase()
        self.scoring.forget()
        self.is_erased = True

    def remember_sharing(self) -> list[StoreValue]:
        """Return the records that keep `has_shared` when the task's state is erased."""
        if not self.has_shared:
            return []
        self._had_shared = True
        return [StoreValue(SHARED_REVISIONS, self.task_id.hex(), b"\x01")]

    def end_waits(self, now: float) -> list[Any]:
        """Go on without absent devices, or train a stalled model afresh. Return the records to
        persist, which are none if nothing was waiting.
        """
        records = [record for wait in self.refit_waits for record in wait.end(now)]
        weights = self.gossip_weights
        if records or weights is None:
            return records
        if self.is_in_training_run and weights.state.is_stalled:
            weights.served.request_refit()
            return [weights.state.make_run_record()]
        return weights.stop_waiting() if weights.served.awaited else []

    def retire(self) -> None:
        """Stop contributing to a task whose definition has been replaced by a newer revision. Its
        last model remains usable.
        """
        self.decision = "offered"
        self.is_erased = False  # A model may have been carried over to it.
        self._withdraw()

    def suspend(self, reason: DenialReason) -> None:
        """Stop sharing, because the owner's consent terms currently forbid it.

        A device that is only away keeps its place in an open task. In a secure task, its offer
        tells the others whether to keep its rows.
        """
        self.denial = reason
        if not reason.means_away or self.task.has_private_sums:
            self._withdraw()

    def resume(self) -> list[Action]:
        self.denial = None
        return self.request_data_load()

    def stop(self, error: Exception) -> None:
        """Stop contributing because of a fault in this task, until its data is loaded again."""
        self._withdraw()
        self.opened = None
        self.fetches.due = 0.0
        exception = type(error).__name__
        self.problem = f"This task has stopped because of a fault: {error} ({exception})."
        self.problem_next = "check its data, then chinwag stop and chinwag start"
        self._fault_notice = TaskFailed(self.task.name, self.problem, self.problem_next, exception)

    def _withdraw(self) -> None:
        self.epochs.cancel()
        if self.statistics.is_taking_part:
            self.unlearning.record_withdrawal(
                self.statistics.number, has_exchanged=self.statistics.has_contributed
            )
        for part in self.parts.values():
            part.withdraw()

    # Participation state

    @property
    def original_id(self) -> TaskId:
        """The id that the task had when it was created, before members added categories or split it
        into clusters.
        """
        return TaskId(self.task.amends or self.task_id)

    def has_ended(self, now: float) -> bool:
        return self.is_closed or (self.task.ends is not None and now >= self.task.ends)

    def is_announced(self, now: float) -> bool:
        """Return True if this device's record names the task.

        That outlasts the end date. A device whose clock is slow would otherwise take the end for
        the departure of all others, and replace the joint model by its own.
        """
        is_over = self.task.ends is not None and now >= self.task.ends + EPOCH_SLACK_S
        return self.would_contribute and not self.is_closed and not is_over

    @property
    def may_share(self) -> bool:
        """True if the owner has accepted the task, and its terms do not forbid all sharing now."""
        return self.decision == "accepted" and self.denial is None

    @property
    def has_shared(self) -> bool:
        """True if this device has exchanged its sums, or signed them as stored statistics."""
        return self._had_shared or self.exchanges > 0 or self.statistics.has_own_card

    @property
    def follows_signed_withdrawals(self) -> bool:
        """True if the model is computed from stored statistics, which a withdrawal or a revocation
        changes even after the end of the task.
        """
        return bool(self.statistics.stored) and has_exact_unlearning(self.task)

    @property
    def is_away(self) -> bool:
        """True while a term that ends by itself, such as the sharing hours, forbids sharing."""
        return self.denial is not None and self.denial.means_away

    @property
    def is_suspended(self) -> bool:
        """True while a pause or an expired grant forbids sharing, which withdraws the rows."""
        return self.denial is not None and not self.denial.means_away

    @property
    def is_in_training_run(self) -> bool:
        """True if this peer trains weights independently of the epochs of the statistics."""
        weights = self.gossip_weights
        if weights is None:
            return False
        return weights.state.run.revision > 0 and not weights.state.run.follows_epochs

    @property
    def is_reading(self) -> bool:
        return self._is_opening

    @property
    def holds_deleted_rows(self) -> bool:
        """True if an open task's model holds rows that this device has deleted or edited."""
        return self.removal_wait is not None and self.removal_wait.holds_deleted_rows

    @property
    def awaits_refit(self) -> bool:
        """True from a departure or a request until the model of an open task has been replaced."""
        if self.gossip_weights is not None:
            return self.gossip_weights.served.awaits_run
        return self.statistics.holds_departed

    @property
    def needs_score_epoch(self) -> bool:
        """True if the joint score holds sums of a discarded run, which only a new epoch removes."""
        evaluation = self.parts.get("evaluation")
        return isinstance(evaluation, EvaluationPart) and evaluation.needs_epoch

    @property
    def n_train_rows(self) -> int:
        return 0 if self.opened is None else self.opened.train_rows

    @property
    def origin(self) -> str | None:
        """The id of the privacy budget of this device's rows, once they are read."""
        return None if self.opened is None else self.opened.origin

    @property
    def view(self) -> str | None:
        """The id of this device's rows in their snapshot, if one is stored."""
        return None if self.opened is None else self.opened.view

    @property
    def has_rows(self) -> bool:
        if self.task.epsilon is not None:
            # A device without rows adds noise like any other. Staying out would show that no row
            # meets the task's filter.
            return self.opened is not None
        return self.n_train_rows >= self.task.thresholds.min_rows

    @property
    def would_contribute(self) -> bool:
        """True if the task is accepted, sharing is allowed and this device has enough training rows
        to contribute.

        It stays true while the dataset reloads after a restart, or neighbours would assume that the
        device had left. In an open task, it also does while the device is away, and the stored
        statistics stand in while the file cannot be used. A secure task falls back on its snapshot
        instead.
        """
        if self.decision == "accepted" and self.is_away:
            return self.statistics.is_taking_part and not self.task.has_private_sums
        if not self.may_share:
            return False
        awaits_file = self.file_problem is not None and not self.task.has_private_sums
        is_resuming = (
            self.opened is None
            and (self.problem is None or awaits_file)
            and self.statistics.is_taking_part
        )
        return is_resuming or self.has_rows

    def is_contributing(self, partners: int, now: float) -> bool:
        return (
            self.would_contribute
            and not self.is_away
            and not self.has_ended(now)
            and partners + 1 >= self.task.thresholds.min_peers
        )

    # Validation

    def check_state(self, part: str, arrays: Arrays, weight: int) -> str | None:
        """Return the reason for rejecting statistics or model weights received from a neighbour, or
        None if they are valid.
        """
        try:
            validate(self.task, part, arrays)
        except StateRefused as error:
            return str(error)
        return self.parts[part].check_weight(weight)

    def is_plausible_epoch(self, epoch: Epoch, now: float) -> bool:
        return epoch.number <= max(now - self.task.created, 0) + EPOCH_SLACK_S

    # Events

    def note_activity(self, now: float) -> None:
        self.active_at = now

    @stops_on_fault
    def apply_exchange(self, part: str, delta: Arrays, took_s: float, now: float) -> list[Any]:
        """Apply a pairwise averaging update to the state named `part`, such as "weights".

        Return the records to persist before any further message is sent.
        """
        self.exchanges += 1
        if self.parts[part].has_work:
            self.note_activity(now)
        return self.parts[part].apply_exchange(delta, took_s, now)

    def enter(self, epoch: Epoch, now: float) -> list[Action]:
        """Start a new averaging period (epoch), resetting the task's running average to this
        device's own statistics.
        """
        self.epochs.on_entered()
        self.note_activity(now)
        return self._announce_epoch(epoch, self.statistics.enter(epoch, now))

    def restart(self, part: Part, epoch: Epoch, own: Arrays, now: float) -> list[Action]:
        """Reset a running network average (`part`) to this device's local values `own`, starting
        the averaging period `epoch`.
        """
        records = part.restart(epoch, own, now)
        if part is not self.statistics:
            return [Persist(tuple(records))] if records else []
        self.epochs.on_entered()
        return self._announce_epoch(epoch, records)

    def _announce_epoch(self, epoch: Epoch, records: list[Any]) -> list[Action]:
        return [
            Persist(tuple(records)),
            EpochBegan(self.task.name, epoch=epoch.number, by=epoch.starter.hex()),
        ]

    def on_departure(self, now: float) -> None:
        """Begin to remove the rows of a participant that has left, paused or been revoked."""
        if self.has_ended(now):
            return
        self.n_departures += 1
        self.statistics.note_departure()
        self.note_activity(now)
        self.epochs.request(now)

    def request_own_epoch(self, now: float) -> None:
        """Schedule a restart of gossip averaging after detecting that this device was cloned or
        restored from a backup.

        Without a restart, its data could be missing from the average or counted twice.
        """
        self.epochs.request_own(now)
        if self.restore_wait is not None and self.is_in_training_run:
            self.restore_wait.begin(now)

    def is_epoch_due(self, partners: int, now: float, *, is_cut_off: bool) -> bool:
        """Return True if averaging should restart now. It never does while this device is away, or
        once the task has ended.
        """
        if self.has_ended(now):
            self.epochs.cancel()
            return False
        return not self.is_away and self.epochs.is_due(partners, now, is_cut_off=is_cut_off)

    def on_partner_seen(self, now: float, *, is_new: bool) -> None:
        """Schedule an early averaging exchange if a task participant is new or has reconnected
        after an outage (`is_new`).

        The two sides of a network partition may have converged to different averages.
        """
        if is_new and self.statistics.is_taking_part:
            self.note_activity(now)
            self.statistics.rounds.start(now)
            self.fetches.schedule_catch_up(0)
            if self.gossip_weights is not None:
                self.gossip_weights.state.request_check(now)

    @stops_on_fault
    def on_job_done(self, event: Trained, now: float) -> list[Action]:
        """Apply the result of a background job that loaded data, trained or evaluated the model.

        The result is discarded if the task was left or paused meanwhile, since its state may have
        been erased.
        """
        is_wanted = self.may_share
        if not isinstance(event.job, ScoreModel):
            self.note_activity(now)
        match event.job:
            case LoadRows():
                self._is_opening = False
                return self._on_data_loaded(event, now) if is_wanted else []
            case ScoreModel():
                return self._on_scored(event, now, is_wanted=is_wanted)
        if is_wanted and isinstance(event.result, JobFailed):
            self.problem = event.result.error
            self.problem_next = event.result.next
        arrays = event.arrays if is_wanted and event.error is None else None
        records = [
            record
            for part in self.parts.values()
            if part.job is type(event.job)
            for record in part.on_job_done(arrays, now)
        ]
        return [Persist(tuple(records))] if records else []

    def _on_data_loaded(self, event: Trained, now: float) -> list[Action]:
        # A file that cannot be used is read again from time to time, which must not repeat the same
        # notification.
        result = event.result
        if isinstance(result, JobFailed):
            is_known = self.problem == result.error
            self.file_problem = result.error
            self.problem = result.error
            self.problem_next = result.next
            return [] if is_known else [TaskFailed(self.task.name, result.error, result.next)]
        assert isinstance(result, RowsOpened)
        earlier_problem = self.file_problem
        self.file_problem = result.file_problem
        self.problem_next = result.file_advice
        is_unchanged = (
            self.problem is None and self.statistics.is_taking_part and self.view == result.view
        )
        if self.file_problem is None:
            return self._adopt_rows(result, event.arrays, now)
        actions = [] if is_unchanged else self._adopt_rows(result, event.arrays, now)
        if earlier_problem is None:
            actions.append(TaskFailed(self.task.name, self.file_problem, result.file_advice))
        return actions

    def _adopt_rows(self, opened: RowsOpened, arrays: Arrays, now: float) -> list[Action]:
        self.problem = None
        self.opened = opened
        self.scoring.is_due = True
        notice = TaskOpened(self.task.name, opened)
        if not self.has_rows:
            self._withdraw()
            return [notice]
        rows = opened.train_rows
        records: list[Any] = self.own_classes.remember(opened.train_classes)
        if self.gossip_weights is not None:
            # Gossip weights each device's model by its rows, which count with their sample weights.
            rows = max(round(float(arrays["rows"])), 1)
            # Corrected labels may leave all statistics as they were.
            if not self.has_ended(now) and (edits := self._removed_rows.measure_edits(arrays)):
                records += self.gossip_weights.resume_training(edits, now)
        records += self._note_removed_rows(arrays, now)
        own = drop_row_fingerprints(arrays)
        for part in self.parts.values():
            records += part.on_data_loaded(own, rows, now)
        return [Persist(tuple(records)), notice] if records else [notice]

    def _note_removed_rows(self, arrays: Arrays, now: float) -> list[Any]:
        """Arrange a fresh fit if the table has lost rows, or if its target has another unit. Return
        the records to persist.
        """
        detector = self._removed_rows
        own = self.statistics.own
        is_rescaled = False
        if self.gossip_weights is not None and own is not None:
            is_rescaled = has_new_target_unit(own, arrays, detector.measure_edits(arrays))
        has_lost_rows = detector.has_lost_rows(arrays)
        is_corrected = detector.keeps_first_rows(arrays) or not has_lost_rows
        has_lost_rows |= is_rescaled
        records: list[Any] = [*detector.remember(arrays)]
        if self.removal_wait is None:
            if has_lost_rows and is_corrected:
                self.epochs.request(now)  # Without runs, only a new epoch renews the scaling.
            return records
        weights = self.gossip_weights
        if has_lost_rows and weights is not None and weights.served.is_local:
            # No other device has these weights, so no run needs to be agreed on.
            weights.begin_run(weights.state.run.number)
            records.append(weights.state.make_run_record())
            has_lost_rows = False
        return records + self.removal_wait.on_rows_loaded(
            arrays, now, has_lost_rows=has_lost_rows, may_roll=not is_corrected
        )

    def _on_scored(self, event: Trained, now: float, *, is_wanted: bool) -> list[Action]:
        if not is_wanted:
            self.scoring.end()
            return []
        actions = self.scoring.on_scored(event, self.exchanges, self.opened, now)
        if (scores := self.scoring.take_evaluation()) is not None:
            for part in self.parts.values():
                part.on_scored(*scores)
        return actions

    # Scheduling

    def advance(
        self, partners: int, now: float, *, is_alone: bool, awaits_partners: bool = False
    ) -> list[Action]:
        """Update the task's model from the current network average, and return any training and
        evaluation jobs that are due.

        `awaits_partners` is True if weights in a shared scaling must not be trained alone.
        """
        self.is_alone = is_alone
        self._has_ended = self.has_ended(now)
        actions = self._start_due_work(partners, now, awaits_partners)
        if self._fault_notice is not None:
            actions.append(self._fault_notice)
            self._fault_notice = None
        return actions

    @stops_on_fault
    def _start_due_work(self, partners: int, now: float, awaits_partners: bool) -> list[Action]:
        if not self.may_share or self.opened is None or self.problem:
            return []
        records: list[Any] = []
        # A task that has ended trains no more, so a fresh fit would remove nothing.
        if not self._has_ended:
            for wait in self.refit_waits:
                records += wait.advance(now)
        if not self._has_ended and self.epochs.restart_at is None and self._needs_epoch(now):
            # Another peer's epoch cancels the request even if it does not start from step 0.
            self.epochs.request(now)
        actions = self._publish(partners, now) if self.statistics.is_taking_part else []
        for part in self.parts.values():
            records += part.synchronize(now)
        if records:
            actions.append(Persist(tuple(records)))
        has_shared_scaling = self._model.scale is not None
        has_partners = partners > 0 or (awaits_partners and has_shared_scaling)
        if not self.has_ended(now):
            actions += [
                job
                for part in self.parts.values()
                if (job := part.next_job(has_partners=has_partners)) is not None
            ]
        return actions + self._score(now)

    def _needs_epoch(self, now: float) -> bool:
        if any(wait.needs_epoch(now) for wait in self.refit_waits):
            return True
        if self.needs_score_epoch and not self.statistics.stored:
            return True
        return self.statistics.needs_epoch

    def _publish(self, partners: int, now: float) -> list[Action]:
        part = self.statistics
        is_joint = part.result is not None and part.result.facts["peers"] > 1.5
        if self._has_ended and (is_joint or part.exchanges_in_epoch > 0):
            return []
        # The delay of a requested epoch also lets the notice of a task's end arrive, which a
        # waking device may receive just after the records that no longer name the task.
        is_lone = partners == 0 and self.is_alone and self.epochs.restart_at is None
        if self.task.has_private_sums and not part.is_shared:
            self._unshared_since = min(self._unshared_since, now)
            is_lone = is_lone or now >= self._unshared_since + LOCAL_MODEL_AFTER_S
        if is_lone and part.exchanges_in_epoch == 0:
            result = part.publish(is_alone=True)
        elif part.exchanges_in_epoch > 0 and (
            part.rounds.is_settled or now >= self.scoring.not_before
        ):
            result = part.publish(is_alone=False)
        else:
            return []
        if result is None:
            return []
        notice = ResultPublished(
            self.task.name, result.epoch.number, result.facts["peers"], result.facts["is_settled"]
        )
        return [Persist((result,)), notice]

    @property
    def _is_score_wanted(self) -> bool:
        return self.statistics.result is not None and self.scoring.is_wanted

    def _score(self, now: float) -> list[Action]:
        """Request a scoring job if the current model has changed since it was last scored."""
        weights = self.gossip_weights
        if weights is not None and weights.served.is_resting and self.statistics.has_new_model:
            self.statistics.has_new_model = False  # The hourly epoch must not start the trainer.
            self._reuse_scores()
        for part in self.parts.values():
            if part.has_new_model:
                part.has_new_model, self.scoring.is_due = False, True
        if not self._is_score_wanted or now < self.scoring.not_before:
            return []
        model = self._model.get_current_model()
        if model is None:
            self.scoring.defer(now)
            return []
        epoch = model.epoch if "evaluation" in self.parts else None
        self.scoring.begin(now, epoch)
        arrays = _flatten_parts(model.arrays)
        is_evaluated = epoch is not None and self.statistics.is_taking_part
        result = self._model.result
        is_settled = result is not None and bool(result.facts["is_settled"])
        is_explained = is_settled and (self.is_in_training_run or self.scoring.may_explain(now))
        job = ScoreModel(is_evaluated, is_explained=is_explained)
        published: list[Action] = [Persist(model.records)] if model.records else []
        return [*published, Train(self.task_id, job, arrays)]

    def _reuse_scores(self) -> None:
        """Carry the shared scores of a resting model into the epoch of the new statistics."""
        evaluation = self.parts.get("evaluation")
        model = self.statistics.get_current_model()
        if not isinstance(evaluation, EvaluationPart) or model is None or model.epoch is None:
            return
        evaluation.reuse_scores(model.epoch)
        # A job that is under way reports for the old epoch.
        self.scoring.is_due |= self.scoring.is_under_way or evaluation.own is None

    def due_part(self, now: float) -> Part | None:
        """Return the highest-priority component of the task's state (such as statistics or weights)
        that is due for averaging, or None.
        """
        for part in self._by_precedence:
            if part.wants_exchange and part.rounds.due <= now:
                return part
        return None

    def next_deadline(self, partners: int) -> float | None:
        if self.decision == "left" and self.unlearning.is_polling:
            return self.fetches.due or None
        if not self.may_share:
            return None
        waits = [part.rounds.due for part in self.parts.values() if part.wants_exchange]
        begins_epochs = self.statistics.begins_epochs and not self._has_ended
        if self.statistics.is_taking_part and begins_epochs and partners:
            waits.append(self.statistics.began + EPOCH_S)
        if self._is_score_wanted and self.opened is not None and not self.problem:
            waits.append(self.scoring.not_before)
        rest_at = None
        if self.gossip_weights is not None and self.opened is not None and not self.problem:
            rest_at = self.gossip_weights.rule.rest_at
        waits += [w for w in (self.epochs.restart_at, self.fetches.due, rest_at) if w]
        return min(waits, default=None)

    # Fetching results

    def wants_to_fetch(self, now: float) -> bool:
        """Return True if this peer should ask a neighbour for the task's current result now."""
        if self.decision == "left":
            return self.unlearning.is_polling and now >= self.fetches.due
        if not self.may_share or self.opened is None:
            return False
        has_own_result = self.has_rows and (self.statistics.is_shared or self.is_in_training_run)
        return self.fetches.is_wanted(now, has_own_result=has_own_result)

    def plan_fetches(self, now: float) -> list[str]:
        """Schedule the next download, and return the names of the parts to download now."""
        if self.decision == "left":
            return self.fetches.plan_poll(now)
        return self.fetches.plan(now, has_rows=self.has_rows)

    @stops_on_fault
    def on_fetched(self, fetched: Fetched, now: float) -> list[Action]:
        """Validate and adopt statistics or weights downloaded from a neighbour."""
        epoch = fetched.epoch
        objection = self.check_state(fetched.subject.part, fetched.arrays, 1)
        if objection is not None or not self.is_plausible_epoch(epoch, now):
            return []
        if fetched.group is not None:
            if self.decision != "accepted":
                return []
            return self.fetches.adopt_group_total(fetched.group, epoch, fetched.arrays)
        if self.decision == "left":
            return self.fetches.observe_unlearning(epoch)
        return self.fetches.adopt(fetched, now, is_listening=not self.has_rows)

    # Status

    def get_model_arrays(self) -> Arrays | None:
        """Return the current model's arrays for a prediction job, or None if there is no model
        yet.
        """
        model = self._model.get_model_arrays()
        return _flatten_parts(model) if model is not None else None

    def describe(self) -> dict[str, Any]:
        """Return the task definition, and whether the owner has accepted or left the task, as JSON
        values.
        """
        return describe(self.task_id, self.task) | {"decision": self.decision}


def _flatten_parts(model: Mapping[str, Arrays]) -> Arrays:
    """Flatten a model's nested arrays into one dictionary with keys such as "statistics/<array
    name>".
    """
    return {
        f"{part}/{name}": array for part, arrays in model.items() for name, array in arrays.items()
    }
