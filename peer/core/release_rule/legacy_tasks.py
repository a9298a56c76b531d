"""The local inputs to the policy of release 0.2.0 (SPEC 5.9.5), and the migration of its history
into the ledger (SPEC 10.5).

Old member lists are recovered by hashing subsets of the known members. That needs no message, so it
also works while the others are offline or run 0.2.0.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import TYPE_CHECKING, Final

import msgspec

from protocol.membership.identity import PeerId
from protocol.messages import MAX_MEMBERS
from protocol.release_rule.legacy_policy import LEGACY
from protocol.release_rule.plans import Terms
from protocol.release_rule.statements import Stage, Status, Version
from protocol.secagg.cohort import ParticipantState, WaiverHistory, member_set_digest
from protocol.secagg.masking import hash_arrays
from protocol.secagg.session import CohortReady

from ..events import Action, Persist, TaskId, Train, Trained
from ..jobs import RowsOpened
from ..persisted_records import Saved, StoreValue
from ..secagg.contribution_history import NEITHER
from ..secagg.statistics import SecureStatistics
from ..tasks.owner_decision import OwnerDecision
from ..tasks.participation import Participation
from .jobs import LoadLegacyRows

if TYPE_CHECKING:
    from .coordinator import LedgerCoordinator

NAMESPACE: Final = "waiver-history"

MAX_SEARCHED_MEMBERS: Final = 14
"""Maximum number of known members whose subsets are hashed to recover a cohort from its digest.
That takes about 30 ms.
"""


class LegacyTasks:
    """Supplies the history that `LegacyPolicy` needs, and records the contributions that it allows
    in the ledger.
    """

    def __init__(
        self, ledger: LedgerCoordinator, tasks: Mapping[TaskId, Participation], saved: Saved
    ) -> None:
        self._ledger = ledger
        self._tasks = tasks
        self._me = ledger.context.me
        self._histories = {
            TaskId(bytes.fromhex(key)): msgspec.msgpack.decode(value, type=WaiverHistory)
            for key, value in saved.values.get(NAMESPACE, {}).items()
        }
        self._unmigrated = {
            task: entries
            for task, entries in saved.shown.items()
            if task in tasks
            and not tasks[task].task.uses_ledger
            and not self._is_in_ledger(task, entries[0].roster)
        }
        self._is_migration_started = False

    # Sessions

    def build_state(
        self,
        participation: Participation,
        part: SecureStatistics,
        members: tuple[PeerId, ...],
        floor: int,
        highest: int,
    ) -> ParticipantState:
        task = participation.task
        history = part.contributions
        leading = self._find_leading_task(participation, part)
        view = participation.rows.view
        if view:
            terms = Terms(
                participation.task_id,
                task.name,
                task.quorum,
                floor,
                task.thresholds.min_rows,
                LEGACY,
            )
            self._ledger.update(terms, Status.UNPLANNED, view)
        return ParticipantState(
            members=members,
            least=floor,
            colluders=task.colluders,
            highest=highest,
            known=part.number,
            last=self.get_last_contribution(participation, part),
            is_owed=not part.is_aggregated,
            at_once=part.has_waiver and not self.shares_protected_rows(participation),
            elsewhere=history.elsewhere,
            is_again=history.is_again and leading is None,
            is_second=leading is not None,
            heard=part.group_totals.highest_number,
            group=part.group,
            waivers=tuple(
                self._get_history(*sibling)
                for sibling in self._list_overlapping(participation, part)
            ),
        )

    def get_last_contribution(
        self, participation: Participation, part: SecureStatistics
    ) -> bytes | None:
        """Return the hashes that identify the last secure aggregation to include this task's local
        rows, or None if the rows are new.

        Aggregations by other tasks on the same data file count too.
        """
        leading = self._find_leading_task(participation, part)
        if leading is None:
            last = part.contributions.last
        else:
            last = part.contributions.follow(leading.contributions)
        state = self._ledger.state.scopes.get(participation.task_id)
        if last is not None or state is None:
            return last
        datasets = self._ledger.state.datasets.all
        if all(v.cohort for dataset in datasets for v in dataset.versions.values()):
            return None
        is_fresh = state.is_compared and (
            state.comparison.is_fresh or not self.shares_protected_rows(participation)
        )
        return None if is_fresh else NEITHER

    def shares_protected_rows(self, participation: Participation) -> bool:
        """Return True if a task in the 0.2.0 format reads rows that the release rule protects for a
        newer task or study.
        """
        dataset = self._ledger.state.datasets.by_scope.get(participation.task_id)
        return (
            dataset is not None
            and dataset.record.stage != Stage.WAIVED
            and any(v.cohort is None for v in dataset.versions.values())
        )

    def commit(
        self, participation: Participation, part: SecureStatistics, agreed: CohortReady
    ) -> list[Action] | None:
        """Return the actions that record this device's contribution to a secure aggregation in a
        task of the 0.2.0 format.

        Return None if the members agreed to it based on outdated information about whether the
        local rows are new.
        """
        if agreed.is_new != (self.get_last_contribution(participation, part) is None):
            return None
        task = participation.task_id
        cohort = agreed.roster
        leading = self._find_leading_task(participation, part)
        self._histories[task] = self._get_history(task, part).add(
            cohort.members, agreed.fresh, agreed.exposed
        )
        revealed = leading.contributions.mark_aggregated() if leading is not None else ()
        record = StoreValue(NAMESPACE, task.hex(), msgspec.msgpack.encode(self._histories[task]))
        actions: list[Action] = [Persist((*revealed, record))]
        if view := participation.rows.view:
            version = Version(
                task, 0, participation.task.quorum, cohort.members, b"", cohort.digest(task)
            )
            actions += self._ledger.record_unplanned(
                task, view, version, is_repeatable=not part.contributions.is_outdated
            )
        return actions

    def _get_history(self, task: TaskId, part: SecureStatistics) -> WaiverHistory:
        """Return a task's past aggregation cohorts, and the members who agreed that their data may
        be exposed.

        If none is stored, it is reconstructed from the task's past contributions.
        """
        if task not in self._histories:
            entries = part.contributions.entries
            is_always_fresh = {entry.epoch for entry in entries} == {
                entry.epoch for entry in entries if entry.is_of_new
            }
            unlisted = tuple(sorted({entry.company for entry in entries}))
            self._histories[task] = WaiverHistory(
                unlisted=unlisted, was_always_fresh=is_always_fresh
            )
        return self._histories[task]

    def _list_overlapping(
        self, participation: Participation, part: SecureStatistics
    ) -> list[tuple[TaskId, SecureStatistics]]:
        """Return the given task and all other secure tasks in the 0.2.0 format that read any of the
        same columns of the same file.
        """
        origin = participation.rows.origin
        overlapping = [(participation.task_id, part)]
        for other in self._tasks.values():
            if (
                other is participation
                or not isinstance(other.statistics, SecureStatistics)
                or other.task.uses_ledger
            ):
                continue
            if (
                origin is not None
                and other.rows.origin == origin
                and part.reads & other.statistics.reads
            ):
                overlapping.append((other.task_id, other.statistics))
        return overlapping

    def _find_leading_task(
        self, participation: Participation, part: SecureStatistics
    ) -> SecureStatistics | None:
        """Among the tasks that share a data file, find the one that must aggregate new rows first.

        Return its `SecureStatistics`, or None if it is the given task. The fixed order prevents the
        same rows from counting as new twice.
        """
        accepted = [
            item
            for item in self._list_overlapping(participation, part)
            if self._tasks[item[0]].decision == OwnerDecision.ACCEPTED
        ]
        first = min(
            accepted,
            key=lambda item: (not item[1].contributions.number, item[0]),
            default=(None, part),
        )[1]
        return first if first is not part else None

    # Migration

    @property
    def is_migrated(self) -> bool:
        """True if all contributions made under Chinwag 0.2.0 have been imported into the
        per-dataset aggregation history.
        """
        return not self._unmigrated

    def start_migration(self) -> list[Action]:
        """Start importing the aggregation history of Chinwag 0.2.0, by returning a job that loads
        the data of each affected task.
        """
        if self._is_migration_started:
            return []
        self._is_migration_started = True
        return [Train(task, LoadLegacyRows()) for task in self._unmigrated]

    def import_history(self, opened: Trained) -> list[Action]:
        """Add a task's contributions under Chinwag 0.2.0 to its dataset's aggregation history.

        `opened` is the result of loading the task's current rows, which are assumed to be the
        contributed ones.
        """
        task = opened.task
        entries = self._unmigrated.pop(task)
        view = opened.result.view if isinstance(opened.result, RowsOpened) else None
        if not view:
            return []
        context = self._ledger.context
        rows = hash_arrays({"marks": opened.arrays["marks"]})
        known = sorted({*context.view.neighbours, *context.membership.certificates} - {self._me})
        partners = context.view.list_participants(task)
        searched = known if len(known) <= MAX_SEARCHED_MEMBERS else []
        subsets: list[Sequence[PeerId]] = [partners]
        for size in range(2, len(searched) + 1):
            subsets += combinations(searched, size)
        by_digest = {member_set_digest([self._me, *subset]): subset for subset in subsets}
        actions: list[Action] = []
        for entry in sorted(
            {entries[0], *{entry.company: entry for entry in entries}.values()}, key=entries.index
        ):
            members = tuple(sorted([self._me, *by_digest.get(entry.company, known)][:MAX_MEMBERS]))
            version = Version(task, 0, self._tasks[task].task.quorum, members, b"", entry.roster)
            actions += self._ledger.record_unplanned(
                task, view, version, is_repeatable=entry.company in by_digest and entry.rows == rows
            )
        return actions

    def _is_in_ledger(self, task: TaskId, cohort: bytes) -> bool:
        dataset = self._ledger.state.datasets.by_scope.get(task)
        return dataset is not None and any(
            version.cohort == cohort for version in dataset.versions.values()
        )
