"""The wait between a deletion of rows and the fresh fit that removes them (SPEC 7.7.3 and 7.9.8).

A fresh fit lacks every device that is away. The device that deleted rows therefore asks for it only
when an epoch that began after the deletion has reached as many devices as the model holds. Open
connections would not prove that, because one can look open for a minute after its other end was
switched off. The wait is local, so other peers need not know of it, and go on learning their rows.

Rows that return were not deleted, as after an export that was slow to rewrite the file. The wait is
therefore cancelled if the table has every row that the model has learned.

A departure starts a fresh fit without any wait, and every fresh fit removes the deleted rows too.
A device that was restored from a backup needs a fresh fit as well, and waits in the same way.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass, replace
from typing import Final, Protocol

import numpy as np

from protocol.exchange import Epoch
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.stored_statistics import MAX_CONTRIBUTORS
from protocol.tensors import Arrays

from ....learning.secagg.row_fingerprints import (
    END_ROWS,
    HELD_OUT_ROWS,
    TRAINING_ROWS,
    list_missing_rows,
)
from ....learning.stats.sufficient_statistics import Floats
from ...gossip.state.statistics import StatisticsPart
from ...model_state import TaskContext
from ...persisted_records import HoldState
from .removed_rows import RowChange

STORAGE_NAME: Final = "removal wait"
RESTORE_STORAGE_NAME: Final = "restore wait"
EARLIER_STORAGE_NAME: Final = "earlier rows wait"

ABSENT_ROWS: Final = "absent"
"""The name of the stored array with the evidence that a wait can be cancelled."""

ROLLING_INTERVAL_S: Final = 86_400.0
"""Minimum seconds from a fresh fit to one that a rolling log asks for. It leaves two days of the
longest wait for finding all devices present.
"""


class Refittable(Protocol):
    """A model that keeps the influence of a row until it is fitted afresh."""

    @property
    def fit_number(self) -> int:
        """A number that changes with every fresh fit."""

    @property
    def n_contributors(self) -> int:
        """The number of devices whose rows the model holds."""

    def request_refit(self) -> None:
        """Have the model fitted afresh. Repeating the request has no effect."""


@dataclass(frozen=True, slots=True)
class RemovalProgress:
    """A device's record of the last fresh fit, and of the rows that it has deleted since."""

    fit_number: int
    refitted_at: float | None = None
    refitted_ends: tuple[float, ...] = ()
    """The fingerprints of the table's first and last row at that time."""
    not_before: float = 0.0
    deadline: float | None = None
    """The time at which the wait ends in any case, or None if no rows wait for their removal."""


class RemovalWait:
    """Decides when a model is fitted afresh after this device has deleted or edited rows."""

    def __init__(
        self,
        context: TaskContext,
        model: Refittable,
        statistics: StatisticsPart,
        name: str = STORAGE_NAME,
    ) -> None:
        self._name = name
        self._task_id = context.task_id
        self._epoch = Epoch(0, context.me)
        self._model = model
        self._statistics = statistics
        self._ends: tuple[float, ...] = ()
        saved = context.states.get(name)
        self.progress = RemovalProgress(model.fit_number)
        self._absent: Floats | None = None
        """The fingerprints of the rows that the model has learned, and that are no training rows
        now. It is None if no return of rows can cancel the wait.
        """
        if saved is not None:
            self.progress = RemovalProgress(**saved.facts)
            self._absent = saved.arrays.get(ABSENT_ROWS)
        self._saved_progress = self.progress
        self._saved_absent = self._absent

    def on_rows_loaded(self, loaded: Arrays, change: RowChange, now: float) -> list[HoldState]:
        """Begin the wait if rows were lost, or cancel it if all are back. Return the records to
        persist.
        """
        self._note_refit(now)
        self._ends = tuple(loaded[END_ROWS].tolist())
        if change.has_lost_rows and not self.holds_deleted_rows:
            self._absent = np.empty(0)
        if change.has_lost_rows:
            self.begin(now, self._choose_earliest_time(now) if change.may_roll else now)
        self._follow_absent_rows(loaded, change.learned, now)
        return self._save_progress()

    def _follow_absent_rows(self, loaded: Arrays, learned: Floats | None, now: float) -> None:
        if self._absent is None or learned is None or not self.is_waiting(now):
            self._absent = None
            return
        # Training may go on during the wait, so rows that arrive and vanish meanwhile count too.
        learned = np.concatenate([self._absent, learned])
        self._absent = list_missing_rows(learned, loaded[TRAINING_ROWS])
        if not len(list_missing_rows(self._absent, loaded[HELD_OUT_ROWS])):
            self.progress = replace(self.progress, not_before=0.0, deadline=None)
            self._absent = None

    def begin(self, now: float, not_before: float | None = None) -> None:
        """Ask for a fresh fit, which `advance` stores. An earlier request keeps its deadline."""
        self._note_refit(now)
        earliest = now if not_before is None else not_before
        if self.progress.deadline is None:
            deadline = now + DEFAULT_WAIT_FOR_ABSENT_S
            self.progress = replace(self.progress, not_before=earliest, deadline=deadline)
        elif earliest < self.progress.not_before:
            self.progress = replace(self.progress, not_before=earliest)

    def take_over(self, earlier: RemovalProgress) -> list[HoldState]:
        """Continue the wait of a revision whose model is still served. Return what to persist."""
        self.progress = replace(earlier, fit_number=self._model.fit_number)
        self._absent = None
        return self._save_progress()

    def _choose_earliest_time(self, now: float) -> float:
        """Return `now`, unless the table rolls: it has another first and another last row than at
        the last fresh fit.
        """
        refitted_at = self.progress.refitted_at
        earlier_ends = self.progress.refitted_ends
        if refitted_at is None or not earlier_ends:
            return now
        if any(end == earlier for end, earlier in zip(self._ends, earlier_ends, strict=True)):
            return now
        return max(now, refitted_at + ROLLING_INTERVAL_S)

    @property
    def holds_deleted_rows(self) -> bool:
        """True from a deletion until the fresh fit has begun."""
        return self.progress.deadline is not None

    def is_waiting(self, now: float) -> bool:
        """Return True while deleted rows are in the model, and no fresh fit has been requested."""
        return self.progress.deadline is not None and now < self.progress.deadline

    def needs_epoch(self, now: float) -> bool:
        """Return True if the running epoch is too old to tell which devices are present."""
        return self.is_waiting(now) and self._statistics.began < self.progress.not_before <= now

    def end(self, now: float) -> list[HoldState]:
        """Stop waiting, and return the records to persist."""
        if not self.is_waiting(now):
            return []
        self.progress = replace(self.progress, deadline=now)
        return self._save_progress()

    def advance(self, now: float) -> list[HoldState]:
        """Request the fresh fit if it is due, and return the records to persist."""
        self._note_refit(now)
        if self.is_waiting(now) and now >= self.progress.not_before and not self._lacks_a_device():
            self.progress = replace(self.progress, deadline=now)
        if self.progress.deadline is not None and now >= self.progress.deadline:
            # The deadline stays until the fit has begun, so that a crash cannot lose the request.
            self._model.request_refit()
        return self._save_progress()

    @property
    def minds_absences(self) -> bool:
        """False in a large network, where somebody is always absent and matters little."""
        return 1 < self._model.n_contributors <= MAX_CONTRIBUTORS

    def _lacks_a_device(self) -> bool:
        if not self.minds_absences:
            return False
        if self._statistics.began < self.progress.not_before:
            return True
        return self._statistics.count_present() < self._model.n_contributors

    def _note_refit(self, now: float) -> None:
        if self._model.fit_number != self.progress.fit_number:
            self.progress = RemovalProgress(self._model.fit_number, now, self._ends)
            self._absent = None

    def _save_progress(self) -> list[HoldState]:
        if self.progress is self._saved_progress and self._absent is self._saved_absent:
            return []
        self._saved_progress = self.progress
        self._saved_absent = self._absent
        arrays = {} if self._absent is None else {ABSENT_ROWS: self._absent}
        return [HoldState(self._task_id, self._name, self._epoch, arrays, asdict(self.progress))]

    def erase(self) -> None:
        self.progress = RemovalProgress(self._model.fit_number)
        self._saved_progress = self.progress
        self._absent = None
        self._saved_absent = None
