"""The import into the ledger of the contributions that release 0.2.0 has stored (SPEC 10.5).

That release kept only a digest of each cohort's members. They are recovered by hashing subsets of
the known members, which needs no message and so works while the others are offline.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations
from typing import Final

from protocol.membership.identity import PeerId
from protocol.messages import MAX_MEMBERS
from protocol.release_rule.statements import Version
from protocol.secagg.cohort import member_set_digest
from protocol.secagg.masking import hash_arrays

from ..events import Action, TaskId, Train, Trained
from ..jobs import RowsOpened
from ..persisted_records import Saved
from .jobs import LoadLegacyRows
from .ledger_state import LedgerState

MAX_SEARCHED_MEMBERS: Final = 14
"""Maximum number of known members whose subsets are hashed to recover a cohort from its digest.
That takes about 30 ms.
"""


class HistoryImport:
    """Adds stored contributions to the ledger. No rows are compared before it has finished."""

    def __init__(self, ledger: LedgerState, saved: Saved) -> None:
        self._ledger = ledger
        self._tasks = ledger.context.table.supported
        self._me = ledger.context.me
        self._pending = {
            task: entries
            for task, entries in saved.shown.items()
            if task in self._tasks
            and not self._tasks[task].task.uses_ledger
            and not self._is_in_ledger(task, entries[0].roster)
        }
        self._has_started = False

    @property
    def is_finished(self) -> bool:
        return not self._pending

    def start(self) -> list[Action]:
        """Return a job that loads the rows of each affected task, unless that has been done."""
        if self._has_started:
            return []
        self._has_started = True
        return [Train(task, LoadLegacyRows()) for task in self._pending]

    def import_history(self, opened: Trained) -> None:
        """Add a task's stored contributions to its dataset's ledger.

        `opened` is the result of loading the task's current rows, which are assumed to be the
        contributed ones.
        """
        task = opened.task
        entries = self._pending.pop(task)
        view = opened.result.view if isinstance(opened.result, RowsOpened) else None
        if not view:
            return
        context = self._ledger.context
        rows = hash_arrays({"marks": opened.arrays["marks"]})
        known = sorted({*context.view.neighbours, *context.membership.certificates} - {self._me})
        partners = context.view.list_participants(task)
        searched = known if len(known) <= MAX_SEARCHED_MEMBERS else []
        subsets: list[Sequence[PeerId]] = [partners]
        for size in range(2, len(searched) + 1):
            subsets += combinations(searched, size)
        by_digest = {member_set_digest([self._me, *subset]): subset for subset in subsets}
        for entry in sorted(
            {entries[0], *{entry.company: entry for entry in entries}.values()}, key=entries.index
        ):
            members = tuple(sorted([self._me, *by_digest.get(entry.company, known)][:MAX_MEMBERS]))
            version = Version(task, 0, self._tasks[task].task.quorum, members, b"", entry.roster)
            self._ledger.datasets.add_release(
                task, view, version, is_repeatable=entry.company in by_digest and entry.rows == rows
            )

    def _is_in_ledger(self, task: TaskId, cohort: bytes) -> bool:
        dataset = self._ledger.datasets.by_scope.get(task)
        return dataset is not None and any(
            version.cohort == cohort for version in dataset.versions.values()
        )
