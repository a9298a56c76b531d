"""The decision to fit a task's model afresh, so that it loses deleted or edited rows.

    policy           model                                   after a deletion
    RefitPolicy      fitted from sums                        new sums
    IterativeRefit   k-means and open clusters               step 0, after a `RemovalWait`
    WeightsRefit     `robust` weights                        a new epoch of the scaling
    GossipRunRefit   weights that gossip trains in runs      a new run, after a `RemovalWait`

A departure needs none of this, because it begins a fresh fit at once.
"""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from protocol.tensors import Arrays

from ....learning.secagg.row_fingerprints import TRAINING_ROWS
from ....learning.training.shared_scaling import has_new_target_unit
from ....status.waits import WaitCause
from ...gossip.state.iterative_statistics import IterativeStatistics
from ...gossip.state.sleepers import MIN_ANCHORED_EXCHANGES
from ...gossip.state.statistics import StatisticsPart
from ...gossip.state.weights import WeightsPart
from ...model_state import TaskContext
from ...persisted_records import Record
from ..epoch_schedule import EpochSchedule
from .earlier_rows import EarlierModel
from .removal_wait import RESTORE_STORAGE_NAME, RemovalProgress, RemovalWait
from .removed_rows import RemovedRowDetector, RowChange


class RefitWait(NamedTuple):
    """The reason why a fresh fit has not begun, and the time at which that reason ends."""

    cause: WaitCause
    deadline: float | None
    suspends_training: bool = False


class RefitPolicy:
    """The policy of a model that is fitted from sums, and the interface of all policies.

    Such a model loses a row with its sums. Only the `earlier` model of a revision can keep one.
    """

    def __init__(
        self, context: TaskContext, statistics: StatisticsPart, earlier: EarlierModel
    ) -> None:
        self._statistics = statistics
        self._earlier = earlier
        self._detector = RemovedRowDetector(context)

    @property
    def is_in_training_run(self) -> bool:
        """True if this peer trains weights independently of the epochs of the statistics."""
        return False

    @property
    def removal(self) -> RemovalProgress | None:
        """The state of the wait after a deletion, if the model needs a fresh fit to lose rows."""
        return None

    @property
    def holds_deleted_rows(self) -> bool:
        """True if an open task's model holds rows that this device has deleted or edited."""
        return self.removal is not None and self.removal.deadline is not None

    @property
    def is_pending(self) -> bool:
        """True from a departure or a request until the model of an open task has been replaced."""
        return self._statistics.holds_departed

    def on_rows_loaded(self, loaded: Arrays, now: float, *, has_ended: bool) -> list[Record]:
        """Arrange a fresh fit if the table has lost rows, or if its target has another unit. Return
        the records to persist.
        """
        if TRAINING_ROWS not in loaded or not self._earlier.is_served:
            return []
        return self._follow_rows(loaded, self._detector.compare(loaded), now)

    def _follow_rows(self, loaded: Arrays, change: RowChange, now: float) -> list[Record]:
        return [
            *self._detector.remember(loaded),
            *self._earlier.on_rows_loaded(loaded, change, now),
        ]

    def on_restored(self, now: float) -> None:
        """Note that this device was cloned or restored from a backup."""

    def on_run_forgotten(self, now: float) -> None:
        """Note that a restored device has contributed to a run of which it remembers nothing."""

    def take_over(self, earlier: RefitPolicy) -> list[Record]:
        """Continue the wait of a revision whose weights are carried. Return what to persist."""
        return []

    def advance(self, now: float) -> list[Record]:
        """Request the fresh fit if it is due, and return the records to persist."""
        return []

    def needs_epoch(self, now: float) -> bool:
        """Return True if only a new epoch can tell a wait which devices are present."""
        return False

    def list_waits(self, now: float) -> list[RefitWait]:
        """Return the reasons why a fresh fit has not begun."""
        return []

    def end_waits(self, now: float) -> list[Record]:
        """Go on without absent devices, or train a stalled model afresh. Return the records to
        persist, which are none if nothing was waiting.
        """
        return []

    def erase(self) -> None:
        """Forget the rows and the waits. The model must have been erased before."""
        self._detector.erase()


class IterativeRefit(RefitPolicy):
    """Returns an iterative model to step 0."""

    _statistics: IterativeStatistics

    def __init__(
        self, context: TaskContext, statistics: IterativeStatistics, earlier: EarlierModel
    ) -> None:
        super().__init__(context, statistics, earlier)
        self._removal = RemovalWait(context, statistics, statistics)

    @property
    def removal(self) -> RemovalProgress:
        return self._removal.progress

    def on_rows_loaded(self, loaded: Arrays, now: float, *, has_ended: bool) -> list[Record]:
        if TRAINING_ROWS not in loaded:
            return []
        change = self._detector.compare(loaded)
        records = self._follow_rows(loaded, change, now)
        # A revision for which an earlier model answers has exchanged nothing yet.
        if not self._earlier.is_served:
            records += self._removal.on_rows_loaded(loaded, change, now)
        return records

    def advance(self, now: float) -> list[Record]:
        return [*self._removal.advance(now)]

    def needs_epoch(self, now: float) -> bool:
        return self._removal.needs_epoch(now)

    def list_waits(self, now: float) -> list[RefitWait]:
        waits = _describe_removal(self._removal, now)
        deadline = self._statistics.entry_wait.deadline
        if deadline is not None:
            waits.append(RefitWait(WaitCause.NEW_DEVICE, deadline))
        return waits

    def end_waits(self, now: float) -> list[Record]:
        return [*self._removal.end(now), *self._statistics.entry_wait.end()]

    def erase(self) -> None:
        super().erase()
        self._removal.erase()


class WeightsRefit(RefitPolicy):
    """Has gossip-trained weights learn edited rows. Without runs, deleted ones only fade."""

    def __init__(
        self,
        context: TaskContext,
        weights: WeightsPart,
        earlier: EarlierModel,
        epochs: EpochSchedule,
    ) -> None:
        super().__init__(context, weights.state.statistics, earlier)
        self._weights = weights
        self._epochs = epochs

    @property
    def is_pending(self) -> bool:
        return self._weights.served.awaits_run

    def on_rows_loaded(self, loaded: Arrays, now: float, *, has_ended: bool) -> list[Record]:
        if TRAINING_ROWS not in loaded:
            return []
        records: list[Record] = []
        edits = self._detector.measure_edits(loaded)
        # Corrected labels may leave all statistics as they were.
        if edits and not has_ended:
            records += self._weights.resume_training(edits, now)
        change = self._detector.compare(loaded)
        own = self._statistics.own
        if own is not None and has_new_target_unit(own, loaded, edits):
            change = replace(change, has_lost_rows=True)
        records += self._follow_rows(loaded, change, now)
        return records + self._arrange_refit(loaded, change, now)

    def _arrange_refit(self, loaded: Arrays, change: RowChange, now: float) -> list[Record]:
        # A lone epoch would desert a revision for which an earlier model answers.
        if change.has_lost_rows and not (change.may_roll or self._earlier.is_served):
            self._epochs.request(now)  # Without runs, only a new epoch renews the scaling.
        return []


class GossipRunRefit(WeightsRefit):
    """Has gossip-trained weights begin a new run."""

    def __init__(
        self,
        context: TaskContext,
        weights: WeightsPart,
        earlier: EarlierModel,
        epochs: EpochSchedule,
    ) -> None:
        super().__init__(context, weights, earlier, epochs)
        self._removal = RemovalWait(context, weights.served, self._statistics)
        self._restore = RemovalWait(context, weights.served, self._statistics, RESTORE_STORAGE_NAME)
        """The wait after a restore from a backup, which has lost the run's control variate."""

    @property
    def is_in_training_run(self) -> bool:
        run = self._weights.state.run
        return run.revision > 0 and not run.follows_epochs

    @property
    def removal(self) -> RemovalProgress:
        return self._removal.progress

    def _arrange_refit(self, loaded: Arrays, change: RowChange, now: float) -> list[Record]:
        weights = self._weights
        records: list[Record] = []
        if change.has_lost_rows and weights.served.is_local:
            # No other device has these weights, so no run needs to be agreed on.
            weights.begin_run(weights.state.run.number)
            records.append(weights.state.make_run_record())
            change = replace(change, has_lost_rows=False)
        return [*records, *self._removal.on_rows_loaded(loaded, change, now)]

    def on_restored(self, now: float) -> None:
        if self.is_in_training_run:
            self._restore.begin(now)

    def on_run_forgotten(self, now: float) -> None:
        self._restore.begin(now)

    def take_over(self, earlier: RefitPolicy) -> list[Record]:
        assert earlier.removal is not None
        return [*self._removal.take_over(earlier.removal)]

    def advance(self, now: float) -> list[Record]:
        records: list[Record] = [*self._removal.advance(now), *self._restore.advance(now)]
        return records + self._weights.suspend_updates(now, is_suspended=self._awaits_sleeper(now))

    def _awaits_sleeper(self, now: float) -> bool:
        """Return True if steps on the changed rows could cost the run an absent contributor.

        Nobody can correct those steps on that device's rows, which the wait is meant to keep.
        """
        weights = self._weights
        has_learned = self.is_in_training_run and weights.state.age >= MIN_ANCHORED_EXCHANGES
        if not (has_learned and self._removal.is_waiting(now) and self._removal.minds_absences):
            return False
        if weights.sleepers.lacks_contributor:
            return True
        # An absence shows only after some seconds. A rolling log cannot stop for each new row, and
        # a run that lacks the awaited devices has nothing of theirs to lose.
        return now >= self.removal.not_before and not weights.served.awaited

    def needs_epoch(self, now: float) -> bool:
        return self._removal.needs_epoch(now) or self._restore.needs_epoch(now)

    def list_waits(self, now: float) -> list[RefitWait]:
        waits = _describe_removal(self._removal, now)
        if self._awaits_sleeper(now):
            waits = [RefitWait(WaitCause.REMOVAL, self.removal.deadline, suspends_training=True)]
        if self._restore.is_waiting(now):
            waits.append(RefitWait(WaitCause.RESTORED_RUN, self._restore.progress.deadline))
        return waits

    def end_waits(self, now: float) -> list[Record]:
        weights = self._weights
        if ended := [*self._removal.end(now), *self._restore.end(now)]:
            return [*ended]
        if self.is_in_training_run and weights.state.is_stalled:
            weights.served.request_refit()
            return [weights.state.make_run_record()]
        return weights.stop_waiting() if weights.served.awaited else []

    def erase(self) -> None:
        super().erase()
        self._removal.erase()
        self._restore.erase()


def _describe_removal(wait: RemovalWait, now: float) -> list[RefitWait]:
    if not wait.is_waiting(now):
        return []
    if now < wait.progress.not_before:
        return [RefitWait(WaitCause.ROLLING_LOG, wait.progress.not_before)]
    return [RefitWait(WaitCause.REMOVAL, wait.progress.deadline)]


def choose_refit_policy(
    context: TaskContext,
    statistics: StatisticsPart,
    weights: WeightsPart | None,
    earlier: EarlierModel,
    epochs: EpochSchedule,
) -> RefitPolicy:
    """Return the policy for the way in which a task's model is trained."""
    if isinstance(statistics, IterativeStatistics):
        return IterativeRefit(context, statistics, earlier)
    if weights is None:
        return RefitPolicy(context, statistics, earlier)
    policy = GossipRunRefit if weights.has_runs else WeightsRefit
    return policy(context, weights, earlier, epochs)
