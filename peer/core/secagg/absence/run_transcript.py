"""The totals of a task's unfinished run, from which a later session resumes (SPEC 20.4).

The totals exist only in memory. A device persists only since when its rows and partners have been
the same, which tells the others whether their totals still apply after it restarts.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Final

from protocol.exchange import Epoch
from protocol.secagg.cohort import Cohort
from protocol.secagg.masking import FixedPointVector

from ....learning.secagg.resumption import (
    BEGAN,
    MAX_TRANSCRIPT_WORDS,
    TOTALS,
    join_totals,
    split_totals,
)
from ....learning.secagg.training_plan import ResumePoint
from ...events import TaskId
from ...persisted_records import HoldState

INPUTS_PART: Final = "run inputs"
"""Storage name of the hash of the last run's members and rows. Its epoch is that of the first
session with these inputs.
"""


class RunTranscript:
    """Collects the totals of one task's run until it finishes."""

    def __init__(self, task: TaskId, states: Mapping[str, HoldState]) -> None:
        self._task = task
        self._inputs = states.get(INPUTS_PART)
        self._totals: list[FixedPointVector] = []
        self._words = 0
        self._began = 0

    def __len__(self) -> int:
        return len(self._totals)

    def enter(self, cohort: Cohort, view: str) -> list[HoldState]:
        """Note that a session uses the rows with the id `view`, and return the records to persist
        before contributing.
        """
        key = hashlib.sha256(b"".join(cohort.members) + view.encode()).hexdigest()
        if self._inputs is not None and self._inputs.facts["key"] == key:
            return []
        self.clear()
        self._inputs = HoldState(
            self._task, INPUTS_PART, Epoch(cohort.number, cohort.starter), {}, {"key": key}
        )
        return [self._inputs]

    def get_resume_point(self) -> ResumePoint:
        """Return this device's claim for `resumption.resume`. Call `enter` first."""
        assert self._inputs is not None
        return ResumePoint(self._inputs.epoch.number, self._began)

    def get_arrays(self) -> dict[str, FixedPointVector]:
        """Return the totals as the input of a trainer job."""
        return {TOTALS: join_totals(self._totals)}

    def restart(self, cohort: Cohort, replayed: Mapping[str, FixedPointVector]) -> None:
        """Replace the totals with those that the members have agreed to replay, which may be
        none.
        """
        self.clear()
        self._began = int(replayed[BEGAN][0]) or cohort.number
        for total in split_totals(replayed[TOTALS]):
            self.append(total)

    def append(self, total: FixedPointVector) -> None:
        """Add the total of the next step, unless the transcript has reached its size limit."""
        self._words += 1 + len(total)
        if self._words <= MAX_TRANSCRIPT_WORDS:
            self._totals.append(total)

    def clear(self) -> None:
        self._totals = []
        self._words = 0
        self._began = 0
