"""The daemon's view of the registered datasets: what uses them, and the settings that they pass on
to new tasks and studies.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import field, replace
from pathlib import Path
from typing import Any, ClassVar, Protocol, TypedDict

import msgspec

from protocol.light_dataclasses import dataclass
from protocol.studies.queries import DATE_UNIT
from protocol.studies.study_definition import StudyCard
from protocol.vertical import VERTICAL

from ..core.events import Event, ExtensionCommand, MergeBudgets, RowsChanged, TaskId
from ..core.jobs import Job, JobResult
from ..core.node import Node
from ..core.privacy_budgets import PrivacyBudgets
from ..core.studies.coordinator import Studies
from ..core.tasks.activity import ActivityKind
from ..core.tasks.owner_decision import OwnerDecision
from ..core.vertical.coordinator import VerticalCoordinator
from ..core.vertical.stored_state import TableSettings
from ..home.config import Home, TaskTable
from ..home.dataset_mappings import (
    SavedMapping,
    WantedColumn,
    list_entries,
    remember_mapping,
)
from ..home.datasets import (
    FEEDS_FOLDER,
    FRAMES_FOLDER,
    Dataset,
    DatasetRegistry,
    StoredEncoding,
    delete_reading,
    find_by_reference,
    find_by_source,
    find_successor,
    identify_location,
    is_feed_table,
    is_frame,
    merge_budgets,
)
from ..home.migrations.step_2_dataset_settings import adopt_earlier_settings
from ..home.uploads import is_upload
from ..home.withheld_columns import drop_columns, list_local_names, list_unread
from ..learning.measurement_units import find_column_unit, unit_key
from ..tabular.io.source_spec import Source
from ..tabular.mapping.column_names import match_ignoring_case
from ..text.errors import ControlError, Exit
from ..worker.requests import AddDataset, InspectSource, RegisterSources
from .changed_answers import follow_answers, omit_overrides
from .data_sources import DataSources


class RunFileJob(Protocol):
    """A function that runs a job in the trainer. It raises ControlError if the job fails."""

    async def __call__[R: JobResult](self, job: Job[R]) -> R: ...


class UseFields(TypedDict):
    """A task or study that reads a dataset, with the columns that it renames, as JSON values."""

    id: str
    name: str
    kind: str
    map: dict[str, str]


class DatasetFields(TypedDict):
    """An entry of `chinwag data list`."""

    id: str
    name: str
    source: str
    label: str
    columns: Sequence[str]
    is_default: bool
    is_copy: bool
    is_fed: bool
    is_frame: bool
    map: Mapping[str, str]
    withheld: Sequence[str]
    split_by: str | None
    split_time: str | None
    budget: str
    shares_budget_with: str | None
    used_by: list[UseFields]


class AdditionFields(TypedDict):
    """The result of `chinwag data add`."""

    dataset: DatasetFields
    rows: int | None
    notes: list[str]


@dataclass(frozen=True, slots=True)
class DatasetUse:
    """An accepted activity, with the source and mapping by which it reads its rows. Each kind of
    activity has a subclass.
    """

    kind: ClassVar[ActivityKind]
    noun: ClassVar[str] = "task"
    leave_command: ClassVar[str] = "chinwag leave"

    id: str
    name: str
    source: str
    mapping: Mapping[str, str] = field(default_factory=dict)
    columns: Sequence[str] = ()
    reads_copy: bool = False
    """True if the activity has its own copy of `source`, which may therefore be deleted."""
    sample_weight: str | None = None
    """The local column by which the rows are weighted."""

    def format_mapping_command(self, reference: str, entries: Sequence[str]) -> str:
        """Return the command that adds entries to the activity's mapping."""
        # A name that begins with a hyphen would be read as an option.
        separator = ["--"] if any(entry.startswith("-") for entry in entries) else []
        return f"chinwag data map {reference} {shlex.join([*separator, *entries])}"


class TaskUse(DatasetUse):
    kind = "task"


class StudyUse(DatasetUse):
    kind = "study"
    noun = "study"
    leave_command = "chinwag study leave"

    def format_mapping_command(self, reference: str, entries: Sequence[str]) -> str:
        options = shlex.join(f"--map={entry}" for entry in entries)
        return f"chinwag study accept {reference} {options}"


class VerticalUse(DatasetUse):
    kind = "vertical"


class DatasetCatalog:
    """Connects the dataset registry with the running node. All methods raise ControlError."""

    def __init__(
        self,
        home: Home,
        sources: DataSources,
        get_node: Callable[[], Node],
        run_job: RunFileJob,
        submit: Callable[[Event], Awaitable[Any]],
    ) -> None:
        self.registry = DatasetRegistry(home.path)
        self._home = home
        self._sources = sources
        self._get_node = get_node
        self._run_job = run_job
        self._submit = submit

    # Listing

    def list_uses(self) -> list[DatasetUse]:
        """Return everything that currently reads local rows. The script of a custom model reads its
        data itself.
        """
        return [*self._list_task_uses(), *self._list_study_uses(), *self._list_vertical_uses()]

    def _list_task_uses(self) -> list[TaskUse]:
        node = self._get_node()
        built_in = node.built_in_tasks
        uses = []
        for task in node.tasks():
            task_id = TaskId(bytes.fromhex(task["id"]))
            if task["decision"] != OwnerDecision.ACCEPTED or task_id not in built_in:
                continue
            table = self._sources.table(task_id, task["name"])
            if table.source:
                columns = [column.name for column in list_task_columns(task)]
                use = TaskUse(task["id"], task["name"], table.source, table.map, columns)
                uses.append(replace(use, sample_weight=table.sample_weight))
        return uses

    def _list_study_uses(self) -> list[StudyUse]:
        uses = []
        for member in self._get_node().extensions.get(Studies).members.values():
            enrolment = member.log.record.enrolment
            if enrolment is None:
                continue
            card = member.log.card
            source = self.registry.follow(enrolment.dataset_id, enrolment.source)
            columns = [column.name for column in card.columns]
            uses.append(
                StudyUse(member.log.id.hex(), card.name, source, enrolment.mapping, columns)
            )
        return uses

    def _list_vertical_uses(self) -> list[VerticalUse]:
        uses = []
        for vertical in self._get_node().extensions.get(VerticalCoordinator).tasks.values():
            if vertical.decision != OwnerDecision.ACCEPTED:
                continue
            use = VerticalUse(vertical.id.hex(), vertical.card.name, vertical.table.source)
            if vertical.table.original and self.registry.find(vertical.table.original) is not None:
                use = replace(use, source=vertical.table.original, reads_copy=True)
            uses.append(use)
        return uses

    def describe(self) -> list[DatasetFields]:
        """Return the current datasets as JSON values."""
        return describe_datasets(
            self._home, self.registry.load(), self._sources.load_defaults().source, self.list_uses()
        )

    def require(self, reference: str) -> Dataset:
        """Return the dataset with this name or id."""
        dataset = self.registry.get(reference)
        if dataset is None:
            raise ControlError(
                f"There is no dataset {reference[:64]!r}.", "chinwag data list", Exit.USAGE
            )
        return dataset

    def list_needed_files(self) -> set[Path]:
        """Return the files that must be kept although config.toml may not name them: those of
        studies and of added datasets.
        """
        sources = [use.source for use in self._list_study_uses()]
        sources += [
            table.source
            for table in self._get_node().extensions.get(VerticalCoordinator).list_tables()
        ]
        sources += [dataset.source for dataset in self.registry.list_current() if dataset.is_kept]
        return {Source.parse(source).path for source in sources}

    # Settings that tasks and studies share

    async def inspect(self, source: str, *, selects_columns: bool = False) -> Dataset | None:
        """Return the dataset of a source, or the one that its registration would create. Return
        None if the file cannot be read.

        Work that `selects_columns` without naming them must not overlook a withheld one that the
        file has gained, so the header is then read again.
        """
        if selects_columns and self.registry.load_withheld().names and self.registry.find(source):
            await self.register([source])
        dataset = self.registry.find(source)
        if dataset is not None:
            return dataset
        try:
            result = await self._run_job(InspectSource(source))
        except ControlError:
            return None
        return msgspec.convert(result.dataset, Dataset)

    def withhold(self, source: str, names: Sequence[str]) -> None:
        """Withhold the columns of a source that stand for these of a card, on the whole device."""
        dataset = self.registry.find(source)
        local_names = [local for name in names for local in list_local_names(dataset, name)]
        self.registry.change_withheld(added=local_names)

    async def adopt_frame(self, source: str, parent: Dataset) -> None:
        """Make the rows that an estimator has stored count as part of another dataset, so that both
        spend one privacy budget.
        """
        if self.registry.find(source) is None:
            await self.register([source])
        with self.registry.edit() as datasets:
            frame = find_by_source(datasets, source)
            if frame is None or frame.parent == parent.id:
                return
            frame.parent = parent.id
            budget = next(dataset.budget for dataset in datasets if dataset.id == parent.id)
            merge_budgets(datasets, kept=budget, merged=frame.budget)
        await self.synchronize()

    def complete_split(self, table: TaskTable) -> TaskTable:
        """Return the data settings of an offered task, completed with its dataset's split."""
        dataset = self.registry.find(table.source) if table.source else None
        if dataset is None or table.split_by or table.split_time:
            return table
        return msgspec.structs.replace(
            table, split_by=dataset.split_by, split_time=dataset.split_time
        )

    def remember_mapping(
        self,
        source: str,
        mapping: Mapping[str, str],
        columns: Sequence[WantedColumn],
        work_id: str = "",
    ) -> None:
        """Save the mapping of a task or study with these columns in its dataset."""
        with self.registry.edit() as datasets:
            dataset = find_by_source([each for each in datasets if not each.is_removed], source)
            if dataset is not None:
                self._remember(dataset, mapping, columns, work_id)

    def _remember(
        self,
        dataset: Dataset,
        mapping: Mapping[str, str],
        columns: Sequence[WantedColumn],
        work_id: str,
    ) -> None:
        uses = [use for use in self.list_uses() if find_by_source([dataset], use.source)]
        others = [use.mapping for use in uses if use.id != work_id]
        entries = omit_overrides(mapping, columns, dataset.mapping, others)
        _remember_for_columns(dataset, entries, columns)

    def remember_table(self, before: TaskTable, table: TaskTable, task: Mapping[str, Any]) -> None:
        """Save the changes from a task's previous data settings in its dataset."""
        is_unchanged = all(
            getattr(before, name) == getattr(table, name)
            for name in ("source", "map", "split_by", "split_time")
        )
        if not table.source or is_unchanged:
            return
        if before.source == table.source:
            deleted = dict.fromkeys(before.map.keys() - table.map.keys(), "")
        else:
            deleted = {}
        with self.registry.edit() as datasets:
            dataset = find_by_source(
                [each for each in datasets if not each.is_removed], table.source
            )
            if dataset is not None:
                self._remember(dataset, deleted | table.map, list_task_columns(task), task["id"])
                dataset.split_by = table.split_by
                dataset.split_time = table.split_time

    # Changes

    async def register(self, sources: Sequence[str], *, adopt_layout: bool = False) -> None:
        """Register sources in the trainer. Those that cannot be read are skipped."""
        await self._run_job(RegisterSources(list(sources), adopt_layout))

    async def add(
        self, source: str, name: str | None, *, replace: bool, mapping: Mapping[str, str]
    ) -> AdditionFields:
        """Add or repoint a dataset, and return its description, its number of rows and notes."""
        await self.synchronize()
        before = self.describe()
        result = await self._run_job(AddDataset(source, name, replace, dict(mapping)))
        await self.synchronize()
        described = next(dataset for dataset in self.describe() if dataset["id"] == result.id)
        earlier_uses = [
            use for dataset in before if dataset["id"] == result.id for use in dataset["used_by"]
        ]
        answers = {"encoding", "codepage", "files", "totals"}
        is_answer = not answers.isdisjoint(Source.parse(source).layout)
        is_repair = replace or is_answer
        for study in self._list_study_uses() if is_answer else ():
            if any(use["id"] == study.id for use in earlier_uses):
                await self._remap_study(study, study.mapping)  # Its refresh may be waiting.
        for task_use in self._list_task_uses() if is_repair else ():
            if any(use["id"] == task_use.id for use in earlier_uses):
                # Otherwise the status would ask for this repair until the next polls.
                await self._submit(RowsChanged(TaskId(bytes.fromhex(task_use.id))))
        notes = [
            f"The task {use['name']} stays with the previous file."
            for use in earlier_uses
            if use not in described["used_by"]
        ]
        return {"dataset": described, "rows": result.rows, "notes": result.notes + notes}

    async def keep(self, source: str | None) -> None:
        """Mark the dataset of a source as wanted, so that its stored upload is not deleted while
        nothing uses it.
        """
        await self.synchronize()
        with self.registry.edit() as datasets:
            dataset = find_by_source(datasets, source) if source else None
            if dataset is not None:
                dataset.is_kept = True

    def require_unused(self, dataset: Dataset) -> None:
        """Raise ControlError if any work still reads a dataset."""
        for use in self.list_uses():
            if find_by_source([dataset], use.source) and not use.reads_copy:
                command = f"{use.leave_command} {use.id[:16]}"
                raise ControlError(
                    f"The {use.noun} {use.name} still reads {dataset.name}.", command, Exit.REFUSED
                )

    def remove(self, reference: str) -> None:
        """Remove a dataset that nothing uses from the list, and forget its settings. Its privacy
        budget stays.
        """
        dataset = self.require(reference)
        self.require_unused(dataset)
        self._sources.forget_dataset(lambda source: find_by_source([dataset], source) is not None)
        self._mark_removed(lambda other: other.id == dataset.id)

    def drop_deleted_uploads(self) -> None:
        """Remove the datasets whose stored upload no longer exists."""
        self._mark_removed(
            lambda dataset: (
                is_upload(self._home.path, dataset.source)
                and not Source.parse(dataset.source).path.exists()
            )
        )

    def _mark_removed(self, is_selected: Callable[[Dataset], bool]) -> None:
        with self.registry.edit() as datasets:
            for dataset in filter(is_selected, datasets):
                dataset.is_removed = True
                dataset.is_kept = False
                dataset.mapping = SavedMapping()
                dataset.headers = {}  # A supposed header may be a person's row.
                dataset.encoding = StoredEncoding()  # Its checksums may be those of names.
                delete_reading(self._home.path, dataset)
                dataset.split_by = None
                dataset.split_time = None

    # Migration

    async def synchronize(self) -> None:
        """Register the files in use that the registry lacks, and merge the budgets that belong to
        one dataset.

        This also migrates the home folder of an earlier release. It only adds to the registry, and
        the budgets are merged in one transaction, so it can be repeated after an interruption at
        any point.
        """
        await self.move_vertical_tables()
        default = self._sources.load_defaults().source
        sources = [*([default] if default else []), *(use.source for use in self.list_uses())]
        sources += self._list_forgotten_copies()
        current = self.registry.list_current()
        unknown = [
            source for source in dict.fromkeys(sources) if find_by_source(current, source) is None
        ]
        if unknown:
            await self.register(unknown)
        adopt_earlier_settings(self.registry, self.list_uses, self._get_node().budgets)
        self.registry.change_withheld()  # This copies the names to every dataset.
        aliases = find_budget_aliases(self.registry.load(), self._get_node().budgets)
        if aliases:
            await self._submit(MergeBudgets(aliases))
        for dataset in self.registry.list_current():
            if dataset.changed_answers:
                await self._follow_answers(dataset)

    async def _remap_study(self, study: StudyUse, mapping: Mapping[str, str]) -> None:
        arguments = {"study": bytes.fromhex(study.id), "mapping": dict(mapping)}
        await self._submit(ExtensionCommand(Studies.name, "remap", arguments))

    async def _follow_answers(self, dataset: Dataset) -> None:
        """Copy a dataset's changed answers into the mappings of the work that reads it. This can
        be repeated after an interruption.
        """
        changes = dataset.changed_answers
        node = self._get_node()
        cards = {task["id"]: task for task in node.tasks()}
        for use in self._list_task_uses():
            mapping = follow_answers(use.mapping, list_task_columns(cards[use.id]), changes)
            if find_by_source([dataset], use.source) and mapping != use.mapping:
                task = TaskId(bytes.fromhex(use.id))
                before = self._sources.table(task, use.name)
                table = msgspec.structs.replace(before, map=mapping)
                self._sources.save_table(task, use.name, before, table, is_name_taken=False)
                await self._submit(RowsChanged(task))
        for study in self._list_study_uses():
            log = node.extensions.get(Studies).members[bytes.fromhex(study.id)].log
            mapping = follow_answers(study.mapping, list_study_columns(log.card), changes)
            if find_by_source([dataset], study.source) and mapping != study.mapping:
                await self._remap_study(study, mapping)
        for vertical in node.extensions.get(VerticalCoordinator).list_tables():
            columns = [WantedColumn(name, True) for name in vertical.numeric_columns]
            mapping = follow_answers(vertical.map, columns, changes)
            is_reader = find_by_source([dataset], vertical.original or vertical.source)
            if is_reader and mapping != vertical.map:
                await self._change_vertical_table(vertical, map=mapping)
        with self.registry.edit() as datasets:
            latest = find_by_reference(datasets, dataset.id)
            if latest is not None and latest.changed_answers[: len(changes)] == changes:
                del latest.changed_answers[: len(changes)]

    def _list_forgotten_copies(self) -> list[str]:
        """Return the tables in the home folder that no current dataset reads. They are listed
        again, so that the owner can delete them.
        """
        home = self._home.path
        tables = [*home.glob(f"{FRAMES_FOLDER}/*.csv"), *home.glob(f"{FEEDS_FOLDER}/*/*.csv")]
        datasets = self.registry.load()
        # A file that was never registered belongs to an acceptance or a feed that is starting.
        former = {path for dataset in datasets for path, _ in dataset.former_locations}
        former |= {identify_location(each.source)[0] for each in datasets if each.is_removed}
        current = {identify_location(each.source)[0] for each in datasets if not each.is_removed}
        sources = [str(path) for path in tables if os.path.abspath(path) in former - current]
        return [each for each in sources if is_frame(home, each) or is_feed_table(home, each)]

    async def move_vertical_tables(self) -> None:
        """Point vertical offers and tasks at the current file of their dataset, which may have
        changed while the daemon was stopped.
        """
        current = self.registry.list_current()
        for table in self._get_node().extensions.get(VerticalCoordinator).list_tables():
            dataset = find_successor(current, table.original or table.source)
            if dataset is not None:
                await self._change_vertical_table(table, source=dataset.source, original="")

    async def _change_vertical_table(self, table: TableSettings, **changes: object) -> None:
        arguments = {"old": table, "new": msgspec.structs.replace(table, **changes)}
        await self._submit(ExtensionCommand(VERTICAL, "replace", arguments))


def find_budget_aliases(datasets: Sequence[Dataset], budgets: PrivacyBudgets) -> dict[str, str]:
    """Return the merges of budgets that the registry has recorded and the core has not yet made, as
    {merged id: kept id}.
    """
    aliases = {}
    for dataset in datasets:
        for key in (dataset.id, *filter(budgets.has_record, dataset.origins)):
            if budgets.resolve(key) != budgets.resolve(dataset.budget):
                aliases[key] = dataset.budget
    return aliases


def _remember_for_columns(
    dataset: Dataset, mapping: Mapping[str, str], columns: Sequence[WantedColumn]
) -> None:
    card_units = {column.name: column.unit for column in columns}
    # A dataset that was not registered when the mapping was completed has not had its names matched
    # yet.
    matches = match_ignoring_case(card_units, dataset.columns, mapping)
    # An entry that withholds a column must not replace the alias by which that column is found.
    unread = list_unread(mapping, card_units, dataset)
    withheld = [name for name in unread if list_local_names(dataset, name)]
    entries = drop_columns({**mapping, **matches}, withheld)
    remember_mapping(dataset.mapping, entries, card_units, card_units)


def _describe_column(
    name: str, is_numeric: bool, values: Sequence[str], unit: str | None
) -> WantedColumn:
    return WantedColumn(
        name, is_numeric, values, unit_key(find_column_unit(name, unit)) if is_numeric else ""
    )


def list_study_columns(card: StudyCard) -> list[WantedColumn]:
    """Return the columns that a study reads."""
    columns = [
        _describe_column(
            each.name, each.is_numeric and not each.is_date, each.levels or (), each.unit
        )
        for each in card.columns
    ]
    if card.person:
        columns.append(WantedColumn(card.person, False))
    return columns


def list_task_columns(task: Mapping[str, Any]) -> list[WantedColumn]:
    """Return the source columns and targets of a task, given its description in `GET /tasks`."""
    values: dict[str, list[str]] = {}
    numeric = set()
    units = {}
    for column in task.get("columns") or ():
        name = column.get("source") or column["name"]
        values.setdefault(name, []).extend(column.get("texts") or ())
        if not column.get("source"):
            numeric.add(name)
            units[name] = column.get("unit")
    if task.get("target"):
        values[task["target"]] = list(task.get("classes") or ())
        if not task.get("classes"):
            numeric.add(task["target"])
    for name in task.get("extra_targets") or ():
        values.setdefault(name, [])
    definitions = task.get("definitions") or {"columns": (), "variables": ()}
    for column in definitions["columns"]:
        values.setdefault(column["name"], []).extend(column["levels"] or ())
        if column["is_numeric"] and column["unit"] != DATE_UNIT:
            numeric.add(column["name"])
            units[column["name"]] = column["unit"]
    for variable in definitions["variables"]:
        values.pop(variable["name"], None)
    return [
        _describe_column(name, name in numeric, listed, units.get(name))
        for name, listed in values.items()
    ]


def _describe_use(use: DatasetUse) -> UseFields:
    renamed = {name: use.mapping[name] for name in use.columns if use.mapping.get(name)}
    return {"id": use.id, "name": use.name, "kind": use.kind, "map": renamed}


def describe_datasets(
    home: Home, datasets: Sequence[Dataset], default: str | None, uses: Sequence[DatasetUse]
) -> list[DatasetFields]:
    """Return the current datasets among `datasets` as JSON values. `default` is the device's
    default source.
    """
    current = [dataset for dataset in datasets if not dataset.is_removed]
    default_dataset = find_by_source(current, default) if default else None
    readers = [(find_by_source(current, use.source), use) for use in uses]
    withheld = DatasetRegistry(home.path).load_withheld()
    described: list[DatasetFields] = []
    for dataset in current:
        sharing = find_by_reference(current, dataset.budget)
        budget_owner = sharing.name if sharing is not None and sharing is not dataset else None
        described.append(
            {
                "id": dataset.id,
                "name": dataset.name,
                "source": dataset.source,
                "label": Source.parse(dataset.source).label,
                "columns": dataset.columns,
                "is_default": dataset is default_dataset,
                "is_copy": is_upload(home.path, dataset.source),
                "is_frame": is_frame(home.path, dataset.source),
                "is_fed": is_feed_table(home.path, dataset.source),
                "map": list_entries(dataset.mapping),
                "withheld": withheld.select(dataset.columns),
                "split_by": dataset.split_by,
                "split_time": dataset.split_time,
                "budget": dataset.budget,
                "shares_budget_with": budget_owner,
                "used_by": [_describe_use(use) for read, use in readers if read is dataset],
            }
        )
    return described
