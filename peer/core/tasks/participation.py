"""Lifecycle of one task on this peer: consent, data loading, and the scheduling of training,
averaging and evaluation.

A peer contributes nothing, and reports why, if the task is not accepted, has ended, or needs more
rows than it has. A listener is a peer that only predicts with its neighbours' results. This module
sends and logs nothing itself; it returns actions to the node.
"""

from __future__ import annotations

import math
from functools import cached_property
from random import Random
from typing import Any, Final

from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.result_download import Fetched
from protocol.tensors import Arrays

from ...consent.grants import DenialReason
from ...learning.local_statistics import StateRefused, validate
from ...learning.secagg.row_fingerprints import hash_statistics
from ...learning.stats.sufficient_statistics import has_several_peers
from ..events import Action, Notify, Persist, TaskId, Trained
from ..gossip.state.gossip_average import EPOCH_S
from ..gossip.state.stored_statistics import StoredStatistics
from ..gossip.state.weights import WeightsPart
from ..jobs import JobFailed, LoadRows, RowsOpened, ScoreModel
from ..model_state import Part, TaskContext
from ..model_state.base import flatten_parts
from ..notifications import (
    EpochBegan,
    ResultPublished,
    TaskFailed,
    TaskOpened,
)
from ..persisted_records import Saved, StoredRecord, StoreValue
from .epoch_schedule import EpochSchedule
from .local_rows import LocalRows
from .own_class_history import OwnClassHistory
from .owner_decision import OwnerDecision
from .removal.earlier_rows import EarlierModel
from .removal.refit_policy import choose_refit_policy
from .removal.removed_rows import drop_row_fingerprints
from .removal.unlearning_status import UnlearningTracker
from .reporting.consent_text import has_exact_unlearning
from .reporting.summary import describe
from .result_fetches import ResultFetches
from .scores.score_history import HISTORY_PART
from .scores.score_jobs import ScoreJobs
from .scores.score_tracker import ScoreTracker
from .serving.contributor_wait import ContributorWait, WaitState
from .serving.served_versions import ServedVersions
from .sharing_state import SharingState
from .state_factory import create_parts
from .task_faults import stops_on_fault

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

    `sharing` holds the owner's decision, `rows` the outcome of reading the data, and `refit` the
    policy of fresh fits. Other modules assign only to the counters of exchanges and bytes.
    """

    def __init__(
        self,
        me: PeerId,
        task_id: TaskId,
        card: bytes,
        task: Task,
        decision: OwnerDecision,
        period_s: float | None,
        random: Random,
        saved: Saved,
    ):
        self.task_id = task_id
        self.card = card
        self.task = task
        self.sharing = SharingState(decision, task.ends, task.lacks_update_policy)
        self.rows = LocalRows(task_id, task)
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
        self.own_classes = OwnClassHistory(context)
        self.epochs = EpochSchedule(self.statistics, random)
        self.earlier_model = EarlierModel(context, self.statistics)
        self.refit = choose_refit_policy(
            context, self.statistics, self.gossip_weights, self.earlier_model, self.epochs
        )
        self.contributor_wait = ContributorWait(context)
        self._by_precedence = sorted(self.parts.values(), key=lambda part: part.precedence)
        self.fetches = ResultFetches(
            context, self.statistics, self.unlearning, self.sharing, self.rows, self.refit
        )
        if decision is OwnerDecision.LEFT:
            # Repeat the withdrawal so that local data is not counted twice after rejoining.
            self._withdraw()
            self.unlearning.start_tracking()
        self.scoring = ScoreTracker(
            task_id, task, saved.scores.get(task_id, ()), results.get(HISTORY_PART)
        )
        self.versions = ServedVersions(context, self.gossip_weights, self.scoring)
        self.score_jobs = ScoreJobs(
            context, self.statistics, self._model, self.scoring, self.versions
        )
        self.exchanges = self.scoring.past[-1].exchanges if self.scoring.past else 0
        self.bytes_sent = self.bytes_received = 0
        self._fault_notice: Notify | None = None
        self.unreadable: frozenset[PeerId] = frozenset()
        """The participants that have announced that their data file is unusable."""
        self.is_alone = True
        self._unshared_since = math.inf
        """The time at which this device was first ready for a secure task that has no joint
        model.
        """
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

    # Owner commands

    def accept(self) -> list[Action]:
        self.sharing.decision = OwnerDecision.ACCEPTED
        self.rows.clear_problem()
        self.is_erased = False
        self.unlearning.stop_tracking()
        return self.request_data_load()

    def request_data_load(self) -> list[Action]:
        """Return the action that loads the local dataset in the worker process, or [] if it is
        loading or the task may not share data.
        """
        return self.rows.begin_read() if self.sharing.is_allowed else []

    def leave(self, now: float, *, erase: bool) -> None:
        self.sharing.decision = OwnerDecision.LEFT
        self._withdraw()
        self.unlearning.start_tracking()
        self.fetches.due = now
        if erase:
            self.erase()

    def erase(self) -> None:
        """Forget the task's model, scores and all other state."""
        self.own_classes.erase()
        for part in self.parts.values():
            part.erase()
        self.refit.erase()
        self.earlier_model.wait.erase()
        self.contributor_wait.change(WaitState())
        self.scoring.forget()
        self.versions.erase()
        self.is_erased = True

    def end_waits(self, now: float) -> list[StoredRecord]:
        """Go on without absent devices. Return the records to persist, if anything was waiting."""
        records: list[StoredRecord] = [*self.contributor_wait.end()]
        if self.earlier_model.is_served and (ended := self.earlier_model.wait.end(now)):
            return [*records, *ended]
        return [*records, *self.refit.end_waits(now)]

    def remember_sharing(self) -> list[StoreValue]:
        """Return the records that keep `has_shared` when the task's state is erased."""
        if not self.has_shared:
            return []
        self._had_shared = True
        return [StoreValue(SHARED_REVISIONS, self.task_id.hex(), b"\x01")]

    def retire(self) -> None:
        """Stop contributing to a task whose definition has been replaced by a newer revision. Its
        last model remains usable.
        """
        self.sharing.decision = OwnerDecision.OFFERED
        self.is_erased = False  # A model may have been carried over to it.
        self._withdraw()

    def suspend(self, reason: DenialReason) -> None:
        """Stop sharing, because the owner's consent terms currently forbid it.

        A device that is only away keeps its place in an open task. In a secure task, its offer
        tells the others whether to keep its rows.
        """
        self.sharing.denial = reason
        if not reason.means_away or self.task.has_private_sums:
            self._withdraw()

    def resume(self) -> list[Action]:
        self.sharing.denial = None
        return self.request_data_load()

    def stop(self, error: Exception) -> None:
        """Stop contributing because of a fault in this task, until its data is loaded again."""
        self._withdraw()
        self.rows.discard()
        self.fetches.await_neighbour()
        exception = type(error).__name__
        problem = f"This task has stopped because of a fault: {error} ({exception})."
        advice = "check its data, then chinwag stop and chinwag start"
        self.rows.fail(problem, advice)
        self._fault_notice = TaskFailed(self.task.name, problem, advice, exception)

    def _withdraw(self) -> None:
        self.epochs.cancel()
        if self.statistics.is_taking_part:
            self.unlearning.record_withdrawal(
                self.statistics.number, has_exchanged=self.statistics.has_contributed
            )
        for part in self.parts.values():
            part.withdraw()

    # Notices of other members

    def apply_notices(
        self,
        *,
        is_closed: bool,
        is_started: bool,
        excused: frozenset[PeerId],
        unreadable: frozenset[PeerId],
    ) -> None:
        """Adopt what the members' signed notices say about this task."""
        self.sharing.is_closed = is_closed
        self.is_started = is_started
        self.excused = excused
        self.unreadable = unreadable

    def note_clusters(self, others: tuple[TaskId, ...]) -> None:
        self.other_clusters = others

    # Participation state

    @property
    def decision(self) -> OwnerDecision:
        return self.sharing.decision

    @property
    def denial(self) -> DenialReason | None:
        return self.sharing.denial

    @property
    def is_closed(self) -> bool:
        return self.sharing.is_closed

    @property
    def original_id(self) -> TaskId:
        """The id that the task had when it was created, before members added categories or split it
        into clusters.
        """
        return TaskId(self.task.amends or self.task_id)

    def is_announced(self, now: float) -> bool:
        """Return True if this device's record names the task.

        That outlasts the end date. A device whose clock is slow would otherwise take the end for
        the departure of all others, and replace the joint model by its own.
        """
        return self.would_contribute and not self._is_past(now)

    def _is_past(self, now: float) -> bool:
        has_expired = self.task.ends is not None and now >= self.task.ends + EPOCH_SLACK_S
        return self.is_closed or has_expired

    def is_over(self, now: float) -> bool:
        return self.decision is OwnerDecision.LEFT or self._is_past(now)

    def is_starting(self, now: float) -> bool:
        """Return True if the task has been accepted, and its rows are still being read."""
        return self.sharing.is_allowed and self.rows.is_reading and not self._is_past(now)

    def has_withdrawn(self, now: float) -> bool:
        """Return True if the others must learn from the record that this device has departed."""
        return self.has_shared and not (self.would_contribute or self._is_past(now))

    @property
    def has_shared(self) -> bool:
        """True if this device has exchanged its sums, or signed them as stored statistics."""
        return self._had_shared or self.exchanges > 0 or self.statistics.has_own_card

    @property
    def follows_signed_withdrawals(self) -> bool:
        """True if the model is computed from stored statistics, which a withdrawal or a revocation
        changes even after the end of the task.
        """
        # A device that restarts during a pause does not combine the cards again.
        uses_cards = isinstance(self.statistics, StoredStatistics) and self.statistics.uses_cards
        return uses_cards and has_exact_unlearning(self.task)

    @property
    def would_contribute(self) -> bool:
        """True if the task is accepted, sharing is allowed and this device has enough training rows
        to contribute.

        It stays true while the dataset reloads after a restart, or neighbours would assume that the
        device had left. In an open task, it also does while the device is away, and the stored
        statistics stand in while the file cannot be used. A secure task falls back on its snapshot
        instead.
        """
        if self.decision is OwnerDecision.ACCEPTED and self.sharing.is_away:
            return self.statistics.is_taking_part and not self.task.has_private_sums
        if not self.sharing.is_allowed:
            return False
        awaits_file = self.rows.file_problem is not None and not self.task.has_private_sums
        is_resuming = (
            self.rows.opened is None
            and (self.rows.problem is None or awaits_file)
            and self.statistics.is_taking_part
        )
        return is_resuming or self.rows.are_enough

    def is_contributing(self, partners: int, now: float) -> bool:
        return (
            self.would_contribute
            and not self.sharing.is_away
            and not self.sharing.has_ended(now)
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
    def apply_exchange(
        self, part: str, delta: Arrays, took_s: float, now: float
    ) -> list[StoredRecord]:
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

    def _announce_epoch(self, epoch: Epoch, records: list[StoredRecord]) -> list[Action]:
        return [
            Persist(tuple(records)),
            EpochBegan(self.task.name, epoch=epoch.number, by=epoch.starter.hex()),
        ]

    def on_departure(self, now: float) -> None:
        """Begin to remove the rows of a participant that has left, paused or been revoked."""
        if self.sharing.has_ended(now):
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
        self.refit.on_restored(now)

    def is_epoch_due(self, partners: int, now: float, *, is_cut_off: bool) -> bool:
        """Return True if averaging should restart now. It never does while this device is away, or
        once the task has ended.
        """
        if self.sharing.has_ended(now):
            self.epochs.cancel()
            return False
        # An epoch without a partner would count as the departure of all others from this revision.
        awaits_partner = partners == 0 and self.earlier_model.is_served
        is_cut_off |= awaits_partner and not self.statistics.needs_epoch
        return not self.sharing.is_away and self.epochs.is_due(partners, now, is_cut_off=is_cut_off)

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
        is_wanted = self.sharing.is_allowed
        if not isinstance(event.job, ScoreModel):
            self.note_activity(now)
        match event.job:
            case LoadRows():
                self.rows.end_read()
                return self._on_data_loaded(event, now) if is_wanted else []
            case ScoreModel() if is_wanted:
                return self.score_jobs.on_scored(event, self.exchanges, self.rows.opened, now)
            case ScoreModel():
                self.scoring.end()
                return []
        if is_wanted and isinstance(event.result, JobFailed):
            self.rows.fail(event.result.error, event.result.next)
        arrays = event.arrays if is_wanted and event.error is None else None
        records = [
            record
            for part in self.parts.values()
            if part.job is type(event.job)
            for record in part.on_job_done(arrays, now)
        ]
        return [Persist(tuple(records))] if records else []

    def _on_data_loaded(self, event: Trained, now: float) -> list[Action]:
        result = event.result
        if isinstance(result, JobFailed):
            return self.rows.note_failed_read(result)
        assert isinstance(result, RowsOpened)
        notices = self.rows.note_file_state(result)
        is_in_use = self.rows.problem is None and self.statistics.is_taking_part
        if result.file_problem is not None and is_in_use and self.rows.view == result.view:
            return notices  # The rows that stand in for the file are those in use.
        return self._adopt_rows(result, event.arrays, now) + notices

    def _adopt_rows(self, opened: RowsOpened, arrays: Arrays, now: float) -> list[Action]:
        self.rows.adopt(opened)
        self.scoring.is_due = True
        self.versions.history.index.scores.clear()
        notice = TaskOpened(self.task.name, opened)
        if not self.rows.are_enough:
            self._withdraw()
            return [notice]
        rows = opened.train_rows
        records: list[StoredRecord] = [*self.own_classes.remember(opened.train_classes)]
        if self.gossip_weights is not None:
            # Gossip weights each device's model by its rows, which count with their sample weights.
            rows = max(round(float(arrays["rows"])), 1)
        records += self.refit.on_rows_loaded(arrays, now, has_ended=self.sharing.has_ended(now))
        own = drop_row_fingerprints(arrays)
        if not self._keeps_lone_model(opened, now):
            for part in self.parts.values():
                records += part.on_data_loaded(own, rows, now)
        return [Persist(tuple(records)), notice] if records else [notice]

    def count_final_lone_rows(self, now: float) -> float | None:
        """Return the weighted number of rows in the model, or None unless the task has ended with a
        model of this device alone.
        """
        result = self.statistics.result
        if not self.sharing.has_ended(now) or result is None or "rows" not in result.arrays:
            return None
        if has_several_peers(result.facts["peers"]):
            return None
        return float(result.arrays["rows"])

    def _keeps_lone_model(self, opened: RowsOpened, now: float) -> bool:
        """Return True if the file's first rows still give the final model of this device alone.

        Appended rows must not replace that model, but deleted rows must leave it. A count of the
        rows would miss a deletion that comes with an addition.
        """
        result = self.statistics.result
        if result is None or self.count_final_lone_rows(now) is None:
            return False
        # An average that has followed a changing file differs from the input by rounding. The
        # result of an iterative model has no input of the same form.
        candidates = (result.arrays, self.statistics.own or {})
        return opened.first_rows_hash in [hash_statistics(arrays) for arrays in candidates]

    # Scheduling

    def advance(
        self, partners: int, now: float, *, is_alone: bool, awaits_partners: bool = False
    ) -> list[Action]:
        """Update the task's model from the current network average, and return any training and
        evaluation jobs that are due.

        `awaits_partners` is True if weights in a shared scaling must not be trained alone.
        """
        self.is_alone = is_alone
        self._has_ended = self.sharing.has_ended(now)
        actions = self._start_due_work(partners, now, awaits_partners)
        actions += self.versions.delete_outdated(now)
        if self._fault_notice is not None:
            actions.append(self._fault_notice)
            self._fault_notice = None
        return actions

    @stops_on_fault
    def _start_due_work(self, partners: int, now: float, awaits_partners: bool) -> list[Action]:
        if not self.sharing.is_allowed or not self.rows.are_usable:
            return []
        records: list[StoredRecord] = []
        # A task that has ended trains no more, so a fresh fit would remove nothing.
        if not self._has_ended:
            records += self.refit.advance(now)
        if not self._has_ended and self.epochs.restart_at is None and self._needs_epoch(now):
            # Another peer's epoch cancels the request even if it does not start from step 0.
            self.epochs.request(now)
        actions = self._publish(partners, now) if self.statistics.is_taking_part else []
        for part in self.parts.values():
            records += part.synchronize(now)
        records += self.versions.keep(now)
        if records:
            actions.append(Persist(tuple(records)))
        has_shared_scaling = self._model.scale is not None
        has_partners = partners > 0 or (awaits_partners and has_shared_scaling)
        if not self._has_ended:
            actions += [
                job
                for part in self.parts.values()
                if (job := part.next_job(has_partners=has_partners)) is not None
            ]
        is_in_run = self.refit.is_in_training_run
        return actions + self.score_jobs.begin_due(now, is_in_training_run=is_in_run)

    def _needs_epoch(self, now: float) -> bool:
        if self.refit.needs_epoch(now):
            return True
        if self.score_jobs.needs_epoch and not self.statistics.stored:
            return True
        if self.gossip_weights is not None and self.gossip_weights.sleepers.needs_epoch:
            return True
        return self.statistics.needs_epoch

    def _publish(self, partners: int, now: float) -> list[Action]:
        part = self.statistics
        is_joint = part.result is not None and has_several_peers(part.result.facts["peers"])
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

    def due_part(self, now: float) -> Part | None:
        """Return the highest-priority component of the task's state (such as statistics or weights)
        that is due for averaging, or None.
        """
        for part in self._by_precedence:
            if part.wants_exchange and part.rounds.due <= now:
                return part
        return None

    def next_deadline(self, partners: int) -> float | None:
        if self.decision is OwnerDecision.LEFT and self.unlearning.is_polling:
            return self.fetches.due or None
        if not self.sharing.is_allowed:
            return None
        waits = [part.rounds.due for part in self.parts.values() if part.wants_exchange]
        begins_epochs = self.statistics.begins_epochs and not self._has_ended
        if self.statistics.is_taking_part and begins_epochs and partners:
            waits.append(self.statistics.began + EPOCH_S)
        if self.score_jobs.is_wanted and self.rows.are_usable:
            waits.append(self.scoring.not_before)
        rest_at = None
        if self.gossip_weights is not None and self.rows.are_usable:
            rest_at = self.gossip_weights.rule.rest_at
        waits += [w for w in (self.epochs.restart_at, self.fetches.due, rest_at) if w]
        return min(waits, default=None)

    # Fetching results

    @stops_on_fault
    def on_fetched(self, fetched: Fetched, now: float) -> list[Action]:
        """Validate and adopt statistics or weights downloaded from a neighbour."""
        epoch = fetched.epoch
        objection = self.check_state(fetched.subject.part, fetched.arrays, 1)
        if objection is not None or not self.is_plausible_epoch(epoch, now):
            return []
        if fetched.group is not None:
            if self.decision is not OwnerDecision.ACCEPTED:
                return []
            return self.fetches.adopt_group_total(fetched.group, epoch, fetched.arrays)
        if self.decision is OwnerDecision.LEFT:
            return self.fetches.observe_unlearning(epoch)
        return self.fetches.adopt(fetched, now, is_listening=not self.rows.are_enough)

    # Status

    def get_model_arrays(self) -> Arrays | None:
        """Return the served model's arrays for a prediction job, or None if there is no model
        yet.
        """
        if (kept := self.versions.served) is not None:
            return self.versions.history.get_result(kept).arrays
        model = self._model.get_model_arrays()
        return flatten_parts(model) if model is not None else None

    def describe(self) -> dict[str, Any]:
        """Return the task definition, and whether the owner has accepted or left the task, as JSON
        values.
        """
        # The caller completes the form.
        form = dict(self._description["form"])
        return self._description | {"form": form, "decision": self.decision.value}

    @cached_property
    def _description(self) -> dict[str, Any]:
        """The card in words. Each request that names a task, such as a prediction, lists them."""
        return describe(self.task_id, self.task)
