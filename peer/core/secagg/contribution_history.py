"""History of this device's contributions to secure aggregation, used to prevent differencing
attacks.

The difference between two aggregates reveals whatever changed. Data therefore counts as fresh only
if it was never contributed, and the previous statistics are reused until enough rows have changed.
The history survives leaving and erasing a task.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any, Final

from protocol.exchange import Epoch
from protocol.secagg.cohort import Cohort, ReleaseBasis, member_set_digest
from protocol.tensors import Arrays

from ...learning.secagg.row_fingerprints import count_changed_rows, hash_fingerprints
from ..events import TaskId
from ..persisted_records import HoldState, KeepShown

CONTRIBUTION_PART: Final = "shown"
"""Storage name of the most recently contributed statistics."""

CACHED_PROPERTIES: Final = ("number", "last", "is_again", "elsewhere")
"""Properties cached because they scan the history on every event. A frequently written file
produces thousands of entries.
"""

NEITHER: Final = bytes(64)
"""ENTRY marker for data that is neither fresh nor the last contribution, such as a dataset reverted
to an earlier version.
"""


class ContributionHistory:
    """Records which data this device has contributed to a task's secure aggregates, in order to
    prevent differencing attacks.

    At least `min_changed_rows` rows must change before the dataset counts as new data.
    """

    def __init__(
        self,
        task: TaskId,
        min_changed_rows: int,
        entries: Iterable[KeepShown],
        last_input: HoldState | None,
    ) -> None:
        self._task, self._min_changed_rows = task, min_changed_rows
        self._entries = list(entries)
        self._last_input = last_input
        self._rows = b""
        self.own: Arrays | None = None
        """Statistics to contribute next, with their row fingerprints and file version."""
        self.is_outdated = False
        """True if `own` lacks changes that are too small to count."""

    @property
    def entries(self) -> Sequence[KeepShown]:
        return self._entries

    def update_statistics(self, own: Arrays) -> None:
        """Use the local statistics `own` as the next secure aggregation input.

        If too few rows have changed, the previous input is kept, because the difference between the
        two sums would expose those rows.
        """
        self.is_outdated = False
        if self._last_input is not None and self._min_changed_rows:
            changed = count_changed_rows(self._last_input.arrays["marks"], own["marks"])
            if changed < self._min_changed_rows:
                own, self.is_outdated = self._last_input.arrays, changed > 0
        self.own = own
        self._rows = hash_fingerprints(own)
        self.invalidate_cache()

    def invalidate_cache(self) -> None:
        """Clear cached properties after the dataset or contribution history changes."""
        for name in CACHED_PROPERTIES:
            self.__dict__.pop(name, None)

    def record_contribution(self, roster: Cohort, basis: ReleaseBasis) -> tuple[Any, ...]:
        """Record that the local statistics are entering a secure aggregation, and return the
        records to persist before sending them.
        """
        assert self.own is not None
        epoch = Epoch(roster.number, roster.starter)
        self._last_input = HoldState(self._task, CONTRIBUTION_PART, epoch, dict(self.own), {})
        is_of_new = basis is ReleaseBasis.NEW and self.last is None
        entry = KeepShown(
            self._task,
            epoch,
            self._rows,
            member_set_digest(roster.members),
            roster.digest(self._task),
            is_of_new,
        )
        self._entries.append(entry)
        self.invalidate_cache()
        return self._last_input, entry

    def mark_aggregated(self) -> tuple[KeepShown, ...]:
        """Mark this device's latest secure aggregation input as successfully summed, and return any
        record to persist.
        """
        if not self._entries or not self._entries[-1].is_of_new:
            return ()
        self._entries.append(replace(self._entries[-1], is_of_new=False))
        self.invalidate_cache()
        return (self._entries[-1],)

    @property
    def epoch(self) -> Epoch | None:
        """The id of this device's last secure aggregation session, or None if there is none or the
        local data has changed since.
        """
        if self._entries and self._entries[-1].rows == self._rows:
            return self._entries[-1].epoch
        return None

    @cached_property
    def number(self) -> int:
        """The highest sequence number of any secure aggregation to which this device contributed,
        or 0 if there is none.
        """
        return max((entry.epoch.number for entry in self._entries), default=0)

    @cached_property
    def last(self) -> bytes | None:
        """The hashes that identify the last secure aggregation of the local rows, or None if the
        rows are new.

        It is the sentinel `NEITHER` if they may have been used in an older aggregation, as after
        reverting the data file.
        """
        if self.epoch is not None:
            return self._entries[-1].company + self._entries[-1].roster
        is_known = any(entry.rows == self._rows for entry in self._entries)
        # Without the last contribution, the number of changed rows is unknown.
        return NEITHER if is_known or (self._entries and self._last_input is None) else None

    def follow(self, leading: ContributionHistory) -> bytes:
        """Return the hashes that identify the last secure aggregation in `leading`, the history of
        another task on the same data file.

        Return the sentinel `NEITHER` if that task has not aggregated the file's current contents.
        """
        is_same = leading.epoch is not None and self.own is not None and leading.own is not None
        if is_same and self.own["version"] == leading.own["version"]:  # type: ignore[index]
            return leading.last or NEITHER
        return NEITHER

    @cached_property
    def is_again(self) -> bool:
        """True if contributing the current rows would be a retry: they were sent once, as new data,
        but the aggregate never arrived.
        """
        entries = [entry for entry in self._entries if entry.rows == self._rows]
        return len(entries) == 1 and entries[0].is_of_new

    @cached_property
    def elsewhere(self) -> Collection[bytes]:
        """The session hashes and member list hashes of past secure aggregations in which the local
        dataset differed from the current one.
        """
        return frozenset(
            digest
            for entry in self._entries
            if entry.rows != self._rows
            for digest in (entry.company, entry.roster)
        )
