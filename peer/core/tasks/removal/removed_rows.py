"""Detection of rows that were deleted or edited after a model had learned from them.

A model that is fitted from sums loses a row when the sums change. One that gossip trains step by
step keeps its influence, so it has to be trained afresh. Appending or reordering rows must not
cause that, because a fresh start loses what absent devices have taught. Nor does a changed label in
a gradient-trained task: the row is still there, and further training learns its new label.
The exception is a target whose unit has changed, which the weights cannot follow.

Rows are compared by their hashes. A count would miss a deletion that comes with an addition, and a
hash of the whole file would change with a mere reordering. The hashes cover fifteen significant
digits, because a spreadsheet drops the others when it saves the same rows again.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np

from protocol.exchange import Epoch
from protocol.tensors import Arrays

from ....learning.secagg.row_fingerprints import (
    COLUMN_HEADS,
    END_ROWS,
    EXACT_PREFIX,
    HELD_OUT_ROWS,
    TRAINING_ROWS,
    UNLABELLED_ROWS,
    has_same_counts,
    list_missing_rows,
)
from ....learning.stats.sufficient_statistics import Floats
from ...model_state import TaskContext
from ...persisted_records import HoldState

STORAGE_NAME: Final = "training rows"

FINGERPRINT_VERSION: Final = 2
"""The version of the stored fingerprints. Those without one are hashes of unrounded values."""


@dataclass(frozen=True, slots=True)
class RowChange:
    """The difference between two consecutive reads of a table."""

    has_lost_rows: bool
    may_roll: bool
    """False if the rows are known to have been edited in place."""
    learned: Floats | None
    """The fingerprints of the first read's training rows, if they are of the current version."""


class RemovedRowDetector:
    """Compares each read of a task's table with the fingerprints of the previous one.

    The fingerprints are stored, so that a deletion is also noticed after a restart.
    """

    def __init__(self, context: TaskContext) -> None:
        self._task_id = context.task_id
        self._epoch = Epoch(0, context.me)
        self._follows_labels = "weights" in context.task.parts
        saved = context.states.get(STORAGE_NAME)
        self._known: Arrays = saved.arrays if saved else {}
        self._prefix = EXACT_PREFIX if saved and "version" not in saved.facts else ""
        """The prefix of the loaded fingerprints that can be compared with the known ones."""

    def compare(self, loaded: Arrays) -> RowChange:
        """Return the difference between the last read and the table that was `loaded`."""
        has_lost_rows = self.has_lost_rows(loaded)
        may_roll = has_lost_rows and not self.keeps_first_rows(loaded)
        learned = None if self._prefix else self._known.get(TRAINING_ROWS)
        return RowChange(has_lost_rows, may_roll, learned)

    def has_lost_rows(self, loaded: Arrays) -> bool:
        """Return True if an earlier training row is no longer in the table that was `loaded`."""
        if not self._known or TRAINING_ROWS not in loaded:
            return False
        # The counts must be equal, because a new row with the same features could otherwise hide a
        # deletion.
        unlabelled = self._known.get(UNLABELLED_ROWS)
        loaded_unlabelled = loaded[self._prefix + UNLABELLED_ROWS]
        if unlabelled is not None and has_same_counts(unlabelled, loaded_unlabelled):
            return False
        return self.measure_edits(loaded) > 0.0

    def measure_edits(self, loaded: Arrays) -> float:
        """Return the share of the earlier training rows that `loaded` lacks or labels otherwise."""
        if not self._known or TRAINING_ROWS not in loaded:
            return 0.0
        training = self._known[TRAINING_ROWS]
        # A row that a new split holds out has not been deleted.
        parts = [loaded[self._prefix + name] for name in (TRAINING_ROWS, HELD_OUT_ROWS)]
        return len(list_missing_rows(training, *parts)) / max(len(training), 1)

    def keeps_first_rows(self, loaded: Arrays) -> bool:
        """Return True if some column of the table that was `loaded` still begins as before. Its
        rows were then edited in place, and have not moved as those of a rolling log do.
        """
        known = self._known.get(COLUMN_HEADS, ())
        return bool(np.isin(known, loaded.get(self._prefix + COLUMN_HEADS, ())).any())

    def remember(self, loaded: Arrays) -> list[HoldState]:
        """Keep the fingerprints of the table that was `loaded`, and return the records to
        persist.
        """
        if TRAINING_ROWS not in loaded:
            return []
        arrays = {TRAINING_ROWS: loaded[TRAINING_ROWS], COLUMN_HEADS: loaded[COLUMN_HEADS]}
        if self._follows_labels:
            arrays[UNLABELLED_ROWS] = loaded[UNLABELLED_ROWS]
        is_same = all(np.array_equal(self._known.get(name, ()), arrays[name]) for name in arrays)
        if is_same and not self._prefix:
            return []
        self._known = arrays
        self._prefix = ""
        facts = {"version": FINGERPRINT_VERSION}
        return [HoldState(self._task_id, STORAGE_NAME, self._epoch, arrays, facts)]

    def erase(self) -> None:
        self._known = {}


def drop_row_fingerprints(loaded: Arrays) -> Arrays:
    """Return the arrays of a loaded table without the fingerprints, which must never be shared."""
    private = (TRAINING_ROWS, HELD_OUT_ROWS, UNLABELLED_ROWS, END_ROWS, COLUMN_HEADS)
    return {
        name: array
        for name, array in loaded.items()
        if name.removeprefix(EXACT_PREFIX) not in private
    }
