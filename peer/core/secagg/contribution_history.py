"""The sessions of secure aggregation to which this device has contributed in one task.

The history tells whether an aggregate holds the current rows, and keeps a restarted device from
joining a session twice. It survives leaving and erasing the task.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from protocol.exchange import Epoch
from protocol.secagg.cohort import Cohort, member_set_digest
from protocol.tensors import Arrays

from ...learning.secagg.row_fingerprints import hash_fingerprints
from ..events import TaskId
from ..persisted_records import KeepShown


class ContributionHistory:
    """Records which rows this device has contributed to each of a task's sessions."""

    def __init__(self, task: TaskId, entries: Iterable[KeepShown]) -> None:
        self._task = task
        self._entries = list(entries)
        self._rows = b""
        self.own: Arrays | None = None
        """The local statistics, with their row fingerprints."""
        self.number = max((entry.epoch.number for entry in self._entries), default=0)
        """The highest number of a session to which this device has contributed, or 0."""

    @property
    def entries(self) -> Sequence[KeepShown]:
        return self._entries

    def update_statistics(self, own: Arrays) -> None:
        self.own = own
        self._rows = hash_fingerprints(own)

    def record_contribution(self, cohort: Cohort) -> KeepShown:
        """Note that the current rows enter a session, and return the record to persist first."""
        epoch = Epoch(cohort.number, cohort.starter)
        members = member_set_digest(cohort.members)
        entry = KeepShown(self._task, epoch, self._rows, members, cohort.digest(self._task))
        self._entries.append(entry)
        self.number = max(self.number, cohort.number)
        return entry

    @property
    def epoch(self) -> Epoch | None:
        """The id of this device's last session, or None if there is none or the rows have changed
        since.
        """
        if self._entries and self._entries[-1].rows == self._rows:
            return self._entries[-1].epoch
        return None
