"""The `statistics` part for iterative models such as k-means and open clusters, with one epoch per
iteration.

Local statistics depend on the iteration's shared parameters (`centres`). To enter an epoch, a peer
fetches them from a neighbour and has the trainer recompute its statistics. Once the average
converges, the epoch's starter begins the next iteration.

The parameters remember the rows from which they were computed: the centre of an empty cluster never
moves. A departure or a deletion of rows therefore restarts from step 0, and so does a device that
enters late (`entry_wait.py`). Any other epoch keeps the parameters. While a device is absent, the
model in use is the last one that held its rows. After an entry, it stays until the fit has ended.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass, replace
from random import Random
from typing import Any, Final

import numpy as np

from protocol.exchange import Epoch, Refusal
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.stored_statistics import MAX_CONTRIBUTORS
from protocol.tensors import Array, Arrays

from ....learning.models import kind_of
from ....learning.stats.sufficient_statistics import estimate_peer_count
from ...events import Train
from ...jobs import ComputeStatistics
from ...model_state.base import Part, Snapshot, TaskContext
from ...persisted_records import HoldState, KeepResult
from ..rounds import Rounds
from .entry_wait import EntryWait
from .sgd_replica import select_prefix
from .statistics import StatisticsPart

PROGRESS_STORAGE_NAME: Final = "iteration"


@dataclass(frozen=True, slots=True)
class IterationProgress:
    """A peer's record of removed rows and absent devices."""

    needs_refit: bool = False
    """True if the parameters may derive from rows that were removed since."""
    unbroken_since: int = 0
    """The number of the epoch since which this peer has entered every epoch, and none at step 0
    except for a new device. An earlier result may hold removed rows.
    """
    waiting_since: float | None = None
    """The beginning of the first epoch that has lacked a device of the model in use."""
    n_refits: int = 0
    """The number of times that this peer has returned to step 0."""


class IterationParametersPart(Part):
    """Holds the model parameters, such as k-means centroids, that all peers use in the current
    iteration.

    They derive from the previous iteration's converged average. Peers download them from a
    neighbour instead of averaging them.
    """

    name = "centres"

    def _create_rounds(self, period_s: float | None, random: Random) -> Rounds:
        return self.statistics.rounds

    @property
    def statistics(self) -> IterativeStatistics:
        """The component that averages the statistics computed with the current iteration's model
        parameters.
        """
        part = self._context.parts["statistics"]
        assert isinstance(part, IterativeStatistics)
        return part

    @property
    def epoch(self) -> Epoch | None:
        return self.statistics.epoch

    @property
    def published(self) -> KeepResult | None:
        epoch, parameters = self.statistics.epoch, self.statistics.parameters
        if parameters is not None and epoch is not None:
            return KeepResult(self._task_id, self.name, epoch, parameters, {})
        return None

    def on_fetched(
        self, epoch: Epoch, arrays: Arrays, now: float, *, is_listening: bool
    ) -> list[Any]:
        self.statistics.receive_parameters(epoch, arrays)
        return []

    def snapshot(self) -> Snapshot | Refusal:
        return Refusal("policy")


class IterativeStatistics(StatisticsPart):
    """Gossip-averaged statistics of an iterative model such as k-means, recomputed from the local
    data in every iteration.
    """

    job = ComputeStatistics

    def __init__(self, context: TaskContext, period_s: float | None, random: Random) -> None:
        super().__init__(context, period_s, random)
        self.alone: Arrays | None = None
        """Final statistics from fitting on local data only."""
        self._pending_parameters: tuple[Epoch, Arrays] | None = None
        self._ready: tuple[Epoch, Arrays] | None = None
        self._job: tuple[Epoch | None, Arrays] | None = None
        self._initial: Arrays | None = None
        """Local statistics of step 0, or None until the rows have been loaded."""
        self._is_recount_due = False
        self._checked: tuple[KeepResult, bool] | None = None
        """The last result for which `is_finished` has computed the next step, and its answer."""
        saved = context.states.get(PROGRESS_STORAGE_NAME)
        self._progress = IterationProgress(**saved.facts) if saved else IterationProgress()
        self._saved_progress = self._progress
        self.entry_wait = EntryWait(context)

    @property
    def parameters(self) -> dict[str, Array] | None:
        """The model parameters, such as k-means centroids, of the current iteration, or None if
        there are no local statistics yet.
        """
        names = [
            spec.name for spec in self._context.parts[IterationParametersPart.name].manifest.tensors
        ]
        return None if self.own is None else {name: self.own[name] for name in names}

    @property
    def is_finished(self) -> bool:
        if self.result is None:
            return True
        if not super().is_finished:
            return False
        if self._checked is None or self._checked[0] is not self.result:
            following = kind_of(self._task).next_step(self._task, self.result.arrays)
            self._checked = self.result, following is None
        return self._checked[1]

    @property
    def has_work(self) -> bool:
        has_job = any(
            each is not None for each in (self._pending_parameters, self._job, self._ready)
        )
        has_job |= self.entry_wait.kept is not None and not self._has_converged()
        return has_job or self._is_recount_due or super().has_work or not self.is_finished

    # Epochs

    def on_data_loaded(self, own: Arrays, rows: int, now: float) -> list[Any]:
        self.alone = select_prefix(own, "alone/")
        own = {name: a for name, a in own.items() if not name.startswith("alone/")}
        self._has_new_input |= self._initial is not None and not _are_equal(own, self._initial)
        self._initial = own
        if self.own is None or float(self.own["step"]) == float(own["step"]):
            return self.set_local_input(own, now)
        self._is_recount_due = True
        return []

    def get_prerequisite(self, epoch: Epoch) -> str | None:
        """Return the name under which to download the model parameters of iteration `epoch`, or
        None if this peer can compute them.
        """
        return None if epoch == self.next_epoch() else IterationParametersPart.name

    def enter(self, epoch: Epoch, now: float) -> list[Any]:
        """Restart averaging and return the records to persist.

        The epoch starts from step 0 if rows were removed or a device has entered. Otherwise it
        keeps the model parameters and resets the iteration count.
        """
        assert self.own is not None
        if self._awaits_step_0 and self._initial is not None:
            return self.restart(epoch, self._initial, now)
        return self.restart(epoch, {**self.own, "step": np.minimum(self.own["step"], 1.0)}, now)

    def restart(self, epoch: Epoch, own: Arrays, now: float) -> list[Any]:
        """Start averaging the local statistics `own`, which were computed for a new iteration, and
        return the records to persist.
        """
        if float(own["step"]) == 0.0:
            self._begin_fit(epoch)
        elif epoch.number > self._epoch.number + 1:
            self._progress = replace(self._progress, unbroken_since=epoch.number)
        self.own = dict(own)
        return [*super().enter(epoch, now), self._make_input_record(), *self.save_progress()]

    def _begin_fit(self, epoch: Epoch) -> None:
        wait = self.entry_wait
        # Several peers may begin the same fit at once, and the highest epoch then prevails.
        is_rival = epoch.number == self._epoch.number and self._is_at_step_0
        if not (is_rival and self.is_taking_part):
            wait.begin_fit()
        progress = self._progress
        is_refit = self.needs_refit or (self.own is not None and not self._is_at_step_0)
        # The others may keep their models through a fit for an entry, so it does not count as a
        # removal. A `RemovalWait` then goes on, and asks for another fit.
        n_refits = progress.n_refits + int(is_refit and not wait.is_fit_for_entry)
        is_unbroken = wait.kept is not None and epoch.number <= self._epoch.number + 1
        since = progress.unbroken_since if is_unbroken else epoch.number
        self._progress = IterationProgress(unbroken_since=since, n_refits=n_refits)

    def withdraw(self) -> None:
        super().withdraw()
        self._pending_parameters = self._ready = self._job = None
        self._is_recount_due = False
        self.entry_wait.release_model()
        self.entry_wait.begin_fit()

    def get_publishable_arrays(self, *, is_alone: bool) -> Arrays | None:
        """Return the statistics to build the model from: the running average, or the result of a
        purely local fit if there are no peers. Return None if the model in use should stay.
        """
        if is_alone and self.mixed is not None:
            if self.alone is None:
                return None  # An ended task does not adopt its rows again after a restart.
            return {**self.alone, "starter": self.mixed["starter"]}
        if self.needs_refit or self._awaits_absent_device() or self._awaits_new_fit():
            return None
        return self.mixed

    def erase(self) -> None:
        super().erase()
        self._initial = None
        self.alone = None

    def receive_parameters(self, epoch: Epoch, parameters: Arrays) -> None:
        """Store the model parameters of a later iteration, received from a neighbour, for
        recomputing the local statistics.
        """
        if (
            self.is_taking_part
            and epoch > self._epoch
            and (self._pending_parameters is None or epoch > self._pending_parameters[0])
        ):
            self._pending_parameters = epoch, parameters

    # Removed rows and absent devices

    @property
    def needs_refit(self) -> bool:
        """True if the next epoch that this peer begins must start from step 0."""
        return self._progress.needs_refit

    @property
    def fit_number(self) -> int:
        return self._progress.n_refits

    @property
    def n_contributors(self) -> int:
        """The number of devices in the model in use."""
        return 1 if self.result is None else round(self.result.facts["peers"])

    def request_refit(self) -> None:
        """Note that rows were removed, so that the current parameters must not be used further."""
        if self.is_taking_part:
            self._progress = replace(self._progress, needs_refit=True)
            self.entry_wait.release_model()

    def note_departure(self) -> None:
        self.request_refit()

    @property
    def _is_at_step_0(self) -> bool:
        return self.own is not None and float(self.own["step"]) == 0.0

    @property
    def _awaits_step_0(self) -> bool:
        return self.needs_refit or self.entry_wait.is_due

    @property
    def needs_epoch(self) -> bool:
        entry = self.entry_wait.entry
        # Only an epoch that began after an entry shows which devices are present.
        return self._awaits_step_0 or (entry is not None and entry.epoch == self._epoch)

    @property
    def holds_departed(self) -> bool:
        is_older = (
            self.result is not None and self.result.epoch.number < self._progress.unbroken_since
        )
        return self.needs_refit or is_older

    def _awaits_absent_device(self) -> bool:
        """Return True while the running average lacks a device of the model in use, for a bounded
        time.
        """
        if not self._lacks_a_device():
            self._progress = replace(self._progress, waiting_since=None)
            return False
        since = self._progress.waiting_since
        if since is None:
            since = self.began
            self._progress = replace(self._progress, waiting_since=since)
        if self.began < since + DEFAULT_WAIT_FOR_ABSENT_S:
            return True
        if self.rounds.is_settled:
            self.entry_wait.note_fitted(self.devices)
            self.entry_wait.release_model()
        return False

    def _awaits_new_fit(self) -> bool:
        """Return True from the entry of a device until the fresh fit has converged."""
        wait = self.entry_wait
        is_refitting = wait.kept is not None and wait.entry is None
        if is_refitting and self._has_converged():
            wait.release_model()
        return wait.kept is not None

    def _has_converged(self) -> bool:
        if self.mixed is None or not self.rounds.is_settled:
            return False
        return kind_of(self._task).next_step(self._task, self.mixed) is None

    def apply_exchange(self, delta: Arrays, took_s: float, now: float) -> list[Any]:
        records = super().apply_exchange(delta, took_s, now)
        wait = self.entry_wait
        if self._is_at_step_0:
            wait.note_fitted(self.devices)
        elif wait.entry is None and wait.has_entrant(self.devices):
            keeps_model = self.is_shared and self.is_finished and not self.holds_departed
            wait.begin(self._epoch, now, keeps_model=keeps_model)
        elif wait.entry is not None and wait.entry.epoch != self._epoch:
            wait.review(self.devices, self.n_known_devices, now)
        return [*records, *wait.take_records()]

    def _lacks_a_device(self) -> bool:
        result = self.result
        if result is None or self.mixed is None or not self.is_shared:
            return False
        n_devices: int = round(result.facts["peers"])
        # In a larger network somebody is always absent, so its model would never change.
        if result.epoch.number < self._progress.unbroken_since or n_devices > MAX_CONTRIBUTORS:
            return False
        if self.rounds.is_settled:
            kept = self.entry_wait.kept
            is_lacking = round(estimate_peer_count(self.mixed) or 1.0) < n_devices
            # A newcomer can make up the number.
            is_lacking |= kept is not None and not self.devices.covers(kept)
        else:
            # The number of devices is not known yet, so an earlier wait goes on.
            is_lacking = self._progress.waiting_since is not None
        # The model of an unfinished iteration is not worth keeping.
        return is_lacking and kind_of(self._task).next_step(self._task, result.arrays) is None

    def synchronize(self, now: float) -> list[Any]:
        return [*self.save_progress(), *self.entry_wait.take_records()]

    def save_progress(self) -> list[Any]:
        """Return the record of the progress to persist, if it has changed."""
        if self._progress == self._saved_progress:
            return []
        self._saved_progress = self._progress
        facts = asdict(self._progress)
        return [HoldState(self._task_id, PROGRESS_STORAGE_NAME, self._epoch, {}, facts)]

    # Trainer jobs

    def next_job(self, *, has_partners: bool) -> Train | None:
        """Return a job that recomputes the local statistics if the model parameters or the data
        have changed, or None.
        """
        parameters = self.parameters
        if self._job is not None or parameters is None or self.mixed is None:
            return None
        if self._pending_parameters is not None:
            epoch, theirs = self._pending_parameters
            self._pending_parameters = None
            if epoch > self._epoch:
                self._job = epoch, theirs
        elif self._is_recount_due:
            self._is_recount_due = False
            self._job = None, parameters
        elif (
            has_partners
            and not self._awaits_step_0
            and self._epoch.starter == self._me
            and self.rounds.is_settled
            and self.exchanges_in_epoch
        ):
            after = kind_of(self._task).next_step(self._task, self.mixed)
            if after is not None:
                self._job = self.next_epoch(), after
        if self._job is None:
            return None
        return Train(self._task_id, ComputeStatistics(), self._job[1])

    def on_job_done(self, arrays: Arrays | None, now: float) -> list[Any]:
        if self._job is None:
            return []
        (epoch, parameters), self._job = self._job, None
        if arrays is None or self.own is None:
            return []
        if epoch is not None:
            self._ready = epoch, arrays
        elif not _are_equal(parameters, self.own):
            self._is_recount_due = True
        elif not self.exchanges_in_epoch:
            return self.set_local_input(arrays, now)
        elif not _are_equal(arrays, self.own):
            # Added to the running average, the change would count too much if a device is absent.
            self._ready = self.next_epoch(), arrays
        return []

    def take_ready(self) -> tuple[Epoch, Arrays] | None:
        """Remove and return the recomputed local statistics with their iteration's identifier, or
        None if they are absent or outdated.
        """
        ready, self._ready = self._ready, None
        return (
            ready if ready is not None and self.is_taking_part and ready[0] > self._epoch else None
        )


def _are_equal(arrays: Arrays, others: Arrays) -> bool:
    """Return True if each of `arrays` equals the array of the same name in `others`."""
    return all(np.array_equal(array, others[name]) for name, array in arrays.items())
