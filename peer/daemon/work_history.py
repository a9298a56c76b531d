"""The owner's decisions by the name of the work, kept in step with the core.

The core holds the decision and the terms of each id. This module copies them to the record of the
name, which outlives the id. `peer/operations/acceptance/` starts from that record.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any, get_args

from msgspec.structs import replace

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass

from ..consent.exposure import measure_exposure
from ..core.events import TaskId
from ..core.node import Node
from ..core.studies.coordinator import Studies
from ..core.studies.stored_state import TAKING_PART, StudyLog
from ..core.tasks.owner_decision import OwnerDecision
from ..home.config import Home
from ..home.dataset_mappings import WantedColumn
from ..home.datasets import Dataset
from ..home.declined_tasks import DeclinedRequests
from ..home.standing_grants import list_readable_grants, separate_ends
from ..home.withheld_columns import list_local_names, list_unread, list_withheld_by
from ..home.work_records import (
    WorkKind,
    WorkRecord,
    WorkRecords,
    load_work_records,
    save_work_records,
)
from ..text.errors import ControlError, Exit
from .data_sources import DataSources
from .dataset_catalog import DatasetCatalog, list_study_columns, list_task_columns

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Work:
    """The newest revision of a task, or a study, with the owner's decision on it.

    `ids` holds the hexadecimal ids of all its revisions. `task` is the card of a task with a
    built-in model, and `study` the log of a study.
    """

    kind: WorkKind
    id: TaskId
    original_id: str
    ids: tuple[str, ...]
    name: str
    decision: str
    columns: Sequence[WantedColumn]
    task: Task | None = None
    study: StudyLog | None = None

    @property
    def is_accepted(self) -> bool:
        return self.decision in TAKING_PART

    @property
    def is_custom(self) -> bool:
        return self.task is None and self.study is None

    @property
    def column_names(self) -> list[str]:
        return [column.name for column in self.columns]


class WorkHistory:
    """Reads and writes the records of the names of tasks and studies."""

    def __init__(
        self,
        home: Home,
        sources: DataSources,
        datasets: DatasetCatalog,
        declined: DeclinedRequests,
        get_node: Callable[[], Node],
    ) -> None:
        self._home = home
        self._sources = sources
        self._datasets = datasets
        self._declined = declined
        self._get_node = get_node
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    def get_lock(self, work_id: bytes) -> asyncio.Lock:
        """Return the lock under which the owner's acceptances of one name follow each other, so
        that each starts from the result of the last. Raises ControlError.
        """
        return self._locks[self.find_work(work_id).name]

    def list_work(self) -> list[Work]:
        """Return the tasks from the oldest to the newest, followed by the studies."""
        node = self._get_node()
        cards = node.built_in_tasks
        summaries = sorted(node.tasks(), key=lambda summary: summary["created"])
        logs = [member.log for member in node.extensions.get(Studies).members.values()]
        logs.sort(key=lambda each: not each.record.is_closed)
        tasks = [_describe_task(summary, cards) for summary in summaries]
        return [*tasks, *map(_describe_study, logs)]

    def find_work(self, work_id: bytes) -> Work:
        """Return the work that has this id, or had it before a revision. Raises ControlError."""
        for work in self.list_work():
            if work_id.hex() in work.ids:
                return work
        raise ControlError("The request no longer exists.", "chinwag inbox", Exit.REFUSED)

    def find_named_record(self, kind: WorkKind, name: str) -> WorkRecord:
        """Return the last decision under a name. Raises ControlError."""
        return self._follow_core().get(kind, {}).get(name, WorkRecord())

    def find_record(self, work: Work) -> WorkRecord:
        """Return the record from which an acceptance of some work starts. Raises ControlError.

        That is the record of its name, unless the work is in force beside a later namesake.
        """
        record = self.find_named_record(work.kind, work.name)
        if work.is_accepted and record.id not in work.ids:
            record = self._copy_acceptance(work, WorkRecord())
        elif work.is_accepted:
            record = replace(record, is_left=False, declined_id="")
        if work.study is not None:
            source = record.source and self._datasets.registry.follow(record.dataset, record.source)
            return replace(record, source=source)
        # config.toml holds a task's file and mapping, and the owner may edit it.
        table = self._sources.find_table(TaskId(bytes.fromhex(record.id) or work.id), work.name)
        if table is None or not (table.source or table.map):
            return record
        source = table.source or self._sources.load_defaults().source
        return replace(record, source=source, mapping=table.map)

    def is_refused(self, record: WorkRecord) -> bool:
        """Return True if the owner's last decision under a name was to leave or to decline."""
        return record.is_left or record.declined_id in self._declined.tasks

    def note_acceptance(
        self, work_id: bytes, withheld: Sequence[str], shared: Sequence[str]
    ) -> None:
        """Make accepted work the last one of its name. `withheld` and `shared` are the fields of
        its `DataChoice`. Raises ControlError.
        """
        work = self.find_work(work_id)
        record = self._copy_acceptance(work, WorkRecord())
        absent = [name for name in record.absent if name not in withheld]
        self._store(work, replace(record, absent=absent, shared=list(shared)))

    def note_permission(self, work_id: bytes) -> None:
        """Let the Python API accept the present revision of a task. Raises ControlError."""
        work = self.find_work(work_id)
        record = self.find_named_record(work.kind, work.name)
        self._store(work, replace(record, permitted_id=work.original_id))

    def note_refusal(self, work_id: bytes) -> None:
        """Record that the owner has left or declined some work. A failure is only logged, because
        nothing may keep an owner from leaving.
        """
        try:
            work = self.find_work(work_id)
            record = self.find_named_record(work.kind, work.name)
            self._store(work, self._copy_refusal(work, replace(record, permitted_id="")))
        except ControlError as error:
            log.error("the decision was not recorded: %s", error.sentence)

    def synchronize(self) -> None:
        """Bring the records up to date with the core. A failure is only logged."""
        try:
            self._follow_core()
        except ControlError as error:
            log.error("the decisions were not recorded: %s", error.sentence)

    def _store(self, work: Work, record: WorkRecord) -> None:
        records = load_work_records(self._home.path)
        records.setdefault(work.kind, {})[work.name] = record
        save_work_records(self._home.path, records)

    def _follow_core(self) -> WorkRecords:
        """Return the records, after copying the present state of the work that each refers to.

        A name without a record gets that of its latest decided work, which migrates a home folder
        from before these records.
        """
        stored = load_work_records(self._home.path)
        records = {kind: dict(stored.get(kind, {})) for kind in get_args(WorkKind)}
        decided = []
        for work in self.list_work():
            record = records[work.kind].get(work.name, WorkRecord())
            is_new = work.name not in stored.get(work.kind, {})
            if not is_new and record.id not in work.ids:
                continue
            if work.is_accepted or (is_new and self._was_accepted(work)):
                record = self._copy_acceptance(work, record)
                decided.append((work, record))
            if not work.is_accepted:
                record = self._copy_refusal(work, record)
            if record != WorkRecord():
                records[work.kind][work.name] = record
        self._collect_withheld(decided)
        if not stored:
            self._adopt_refused_names(records)
        if any(records[kind] != stored.get(kind, {}) for kind in records):
            save_work_records(self._home.path, records)
        return records

    def _was_accepted(self, work: Work) -> bool:
        """Return True if the owner has accepted some work before leaving it, or before its
        revision.
        """
        if work.study is not None:
            return work.study.record.former_enrolment is not None
        is_new = work.decision == OwnerDecision.OFFERED and len(set(work.ids)) == 1
        has_terms = self._get_node().get_terms(work.id) != WorkRecord().grant
        return not is_new and (has_terms or self._sources.has_table(work.id, work.name))

    def _copy_acceptance(self, work: Work, record: WorkRecord) -> WorkRecord:
        """Return a record with the terms, the file and the mapping of accepted work."""
        is_same_work = record.id in work.ids
        if work.study is not None:
            stored = work.study.record
            enrolment = stored.enrolment or stored.former_enrolment
            if enrolment is None:
                return record  # A closed study has dropped it.
            record = replace(
                record,
                terms=enrolment.grant.to_json(),
                is_reviewed=enrolment.is_reviewed,
                source=enrolment.source,
                dataset=enrolment.dataset_id,
                mapping=enrolment.mapping,
            )
        else:
            grant = separate_ends(self._get_node().get_terms(work.id), self._home.path)
            record = replace(record, terms=grant.to_json())
        if work.task is not None:
            table = self._sources.table(work.id, work.name)
            record = replace(record, source=table.source, mapping=table.map)
        if work.task is not None and work.is_accepted:
            record = replace(record, exposure=measure_exposure(work.task))
        if is_same_work:
            return replace(record, id=work.id.hex())
        dataset = self._datasets.registry.find(record.source) if record.source else None
        unread = list_unread(record.mapping, work.column_names, dataset)
        absent = [name for name in unread if dataset and not _is_withheld(dataset, name)]
        return replace(record, id=work.id.hex(), is_left=False, absent=absent, shared=[])

    def _copy_refusal(self, work: Work, record: WorkRecord) -> WorkRecord:
        if work.decision == OwnerDecision.LEFT:
            return replace(record, is_left=True)
        if work.original_id in self._declined.tasks:
            return replace(record, declined_id=work.original_id)
        return record

    def _adopt_refused_names(self, records: WorkRecords) -> None:
        """Take over, once, the refusals that standing grants have stored by name."""
        running = {work.name for work in self.list_work() if work.is_accepted}
        for grant in list_readable_grants(self._home.path):
            for name in set(grant.refused_names) - running:
                for named in records.values():
                    named[name] = replace(named.get(name, WorkRecord()), is_left=True)

    def _collect_withheld(self, decided: Sequence[tuple[Work, WorkRecord]]) -> None:
        """Withhold, once for each dataset, the columns that its stored work does not read."""
        registry = self._datasets.registry
        if all(dataset.has_collected_withheld for dataset in registry.load()):
            return
        readers = [(work, record, registry.find(record.source or "")) for work, record in decided]
        with registry.edit() as datasets:
            for dataset in datasets:
                if dataset.has_collected_withheld:
                    continue
                # The saved mapping still has the entries of work that has ended.
                aliases = dataset.mapping.aliases
                dataset.withheld += list_withheld_by(aliases, aliases, dataset)
                for work, record, read in readers:
                    if read is not None and read.id == dataset.id:
                        names = work.column_names
                        dataset.withheld += list_withheld_by(record.mapping, names, dataset)
                dataset.has_collected_withheld = True


def _is_withheld(dataset: Dataset, name: str) -> bool:
    """Return True if an entry that leaves a card's column unread keeps a column of the dataset."""
    local_names = list_local_names(dataset, name)
    if not dataset.has_collected_withheld:
        return bool(local_names)
    return not set(local_names).isdisjoint(dataset.withheld)


def _describe_task(summary: Mapping[str, Any], cards: Mapping[TaskId, Task]) -> Work:
    task_id = TaskId(bytes.fromhex(summary["id"]))
    return Work(
        kind="task",
        id=task_id,
        original_id=summary["original_id"],
        ids=(summary["id"], summary["original_id"], *summary["former_ids"]),
        name=summary["name"],
        decision=summary["decision"],
        columns=list_task_columns(summary),
        task=cards.get(task_id),
    )


def _describe_study(study: StudyLog) -> Work:
    return Work(
        kind="study",
        id=study.id,
        original_id=study.id.hex(),
        ids=(study.id.hex(),),
        name=study.card.name,
        decision=study.record.decision,
        columns=list_study_columns(study.card),
        study=study,
    )
