"""The decision to fit a task's model afresh, so that it loses deleted or edited rows.

    policy           model                                   after a deletion
    RefitPolicy      fitted from sums, or `robust` weights   new sums, or a new epoch of the scaling
    IterativeRefit   k-means and open clusters               step 0, after a `RemovalWait`
    GossipRunRefit   weights that gossip trains in runs      a new run, after a `RemovalWait`

A departure needs none of this, because it begins a fresh fit at once.
"""

from __future__ import annotations

from dataclasses import replace

from protocol.tensors import Arrays

from ...learning.secagg.row_fingerprints import TRAINING_ROWS
from ...learning.training.shared_scaling import has_new_target_unit
from ..gossip.state.iterative_statistics import IterativeStatistics
from ..gossip.state.statistics import StatisticsPart
from ..gossip.state.weights import WeightsPart
from ..model_state import TaskContext
from ..persisted_records import Record
from .earlier_rows import EarlierModel
from .epoch_schedule import EpochSchedule
from .removal_wait import RESTORE_STORAGE_NAME, RemovalWait, RowChange
from .removed_rows import RemovedRowDetector


class RefitPolicy:
    """The policy of a model that is never fitted afresh, and the base of the other two."""

    def __init__(
        self,
        context: TaskContext,
        statistics: StatisticsPart,
        weights: WeightsPart | None,
        epochs: EpochSchedule,
    ) -> None:
        self._statistics = statistics
        self._weights = weights
        self._epochs = epochs
        self._detector = RemovedRowDetector(context)
        self.removal_wait: RemovalWait | None = None
        """The wait after a deletion of rows, if the model has to be fitted afresh to lose them."""
        self.restore_wait: RemovalWait | None = None
        """The wait after a restore from a backup, which has lost a run's control variate."""
        self.earlier_model = EarlierModel(context, statistics)

    @property
    def _waits(self) -> list[RemovalWait]:
        return [wait for wait in (self.removal_wait, self.restore_wait) if wait]

    @property
    def is_in_training_run(self) -> bool:
        """True if this peer trains weights independently of the epochs of the statistics."""
        return False

    @property
    def holds_deleted_rows(self) -> bool:
        """True if an open task's model holds rows that this device has deleted or edited."""
        return self.removal_wait is not None and self.removal_wait.holds_deleted_rows

    @property
    def is_pending(self) -> bool:
        """True from a departure or a request until the model of an open task has been replaced."""
        if self._weights is not None:
            return self._weights.served.awaits_run
        return self._statistics.holds_departed

    def on_rows_loaded(self, loaded: Arrays, now: float, *, has_ended: bool) -> list[Record]:
        """Arrange a fresh fit if the table has lost rows, or if its target has another unit. Return
        the records to persist.
        """
        is_trained = self._weights is not None or self.removal_wait is not None
        if TRAINING_ROWS not in loaded or not (is_trained or self.earlier_model.is_served):
            return []
        detector = self._detector
        own = self._statistics.own
        records: list[Record] = []
        is_rescaled = False
        if self._weights is not None:
            edits = detector.measure_edits(loaded)
            # Corrected labels may leave all statistics as they were.
            if edits and not has_ended:
                records += self._weights.resume_training(edits, now)
            is_rescaled = own is not None and has_new_target_unit(own, loaded, edits)
        has_lost_rows = detector.has_lost_rows(loaded)
        is_corrected = detector.keeps_first_rows(loaded) or not has_lost_rows
        change = RowChange(has_lost_rows or is_rescaled, not is_corrected, detector.training_rows)
        records += detector.remember(loaded)
        if self.earlier_model.is_served:
            at_once = replace(change, may_roll=False)
            records += self.earlier_model.wait.on_rows_loaded(loaded, at_once, now)
        return records + self._arrange_refit(loaded, change, now)

    def _arrange_refit(self, loaded: Arrays, change: RowChange, now: float) -> list[Record]:
        if self.earlier_model.is_served:
            return []  # This revision has exchanged nothing, and a lone epoch would desert it.
        if self.removal_wait is not None:
            return [*self.removal_wait.on_rows_loaded(loaded, change, now)]
        if change.has_lost_rows and not change.may_roll:
            self._epochs.request(now)  # Without runs, only a new epoch renews the scaling.
        return []

    def on_restored(self, now: float) -> None:
        """Note that this device was cloned or restored from a backup."""
        if self.restore_wait is not None and self.is_in_training_run:
            self.restore_wait.begin(now)

    def advance(self, now: float) -> list[Record]:
        """Request the fresh fit if it is due, and return the records to persist."""
        return [record for wait in self._waits for record in wait.advance(now)]

    def needs_epoch(self, now: float) -> bool:
        """Return True if only a new epoch can tell a wait which devices are present."""
        return any(wait.needs_epoch(now) for wait in self._waits)

    def end_waits(self, now: float) -> list[Record]:
        """Go on without absent devices, or train a stalled model afresh. Return the records to
        persist, which are none if nothing was waiting.
        """
        if self.earlier_model.is_served and (ended := self.earlier_model.wait.end(now)):
            return [*ended]
        return [record for wait in self._waits for record in wait.end(now)]

    def erase(self) -> None:
        """Forget the rows and the waits. The model must have been erased before."""
        self._detector.erase()
        for wait in (*self._waits, self.earlier_model.wait):
            wait.erase()


class IterativeRefit(RefitPolicy):
    """Returns an iterative model to step 0."""

    def __init__(
        self, context: TaskContext, statistics: IterativeStatistics, epochs: EpochSchedule
    ) -> None:
        super().__init__(context, statistics, None, epochs)
        self.removal_wait = RemovalWait(context, statistics, statistics)


class GossipRunRefit(RefitPolicy):
    """Has gossip-trained weights begin a new run."""

    _weights: WeightsPart
    removal_wait: RemovalWait

    def __init__(
        self,
        context: TaskContext,
        statistics: StatisticsPart,
        weights: WeightsPart,
        epochs: EpochSchedule,
    ) -> None:
        super().__init__(context, statistics, weights, epochs)
        self.removal_wait = RemovalWait(context, weights.served, statistics)
        self.restore_wait = RemovalWait(context, weights.served, statistics, RESTORE_STORAGE_NAME)

    @property
    def is_in_training_run(self) -> bool:
        run = self._weights.state.run
        return run.revision > 0 and not run.follows_epochs

    def _arrange_refit(self, loaded: Arrays, change: RowChange, now: float) -> list[Record]:
        weights = self._weights
        records: list[Record] = []
        if change.has_lost_rows and weights.served.is_local:
            # No other device has these weights, so no run needs to be agreed on.
            weights.begin_run(weights.state.run.number)
            records.append(weights.state.make_run_record())
            change = replace(change, has_lost_rows=False)
        return [*records, *self.removal_wait.on_rows_loaded(loaded, change, now)]

    def end_waits(self, now: float) -> list[Record]:
        weights = self._weights
        if records := super().end_waits(now):
            return records
        if self.is_in_training_run and weights.state.is_stalled:
            weights.served.request_refit()
            return [weights.state.make_run_record()]
        return weights.stop_waiting() if weights.served.awaited else []


def choose_refit_policy(
    context: TaskContext,
    statistics: StatisticsPart,
    weights: WeightsPart | None,
    epochs: EpochSchedule,
) -> RefitPolicy:
    """Return the policy for the way in which a task's model is trained."""
    if isinstance(statistics, IterativeStatistics):
        return IterativeRefit(context, statistics, epochs)
    if weights is not None and weights.has_runs:
        return GossipRunRefit(context, statistics, weights, epochs)
    return RefitPolicy(context, statistics, weights, epochs)
