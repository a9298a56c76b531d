"""The choice of the file, column mapping and test split with which this device takes part in a
task.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

import msgspec

from ..consent.consent_changes import ConsentChange, ConsentRecord, change_consent
from ..core.events import TaskId
from ..core.node import Node
from ..core.tasks.owner_decision import OwnerDecision
from ..home.config import TaskTable
from ..tabular.io.source_spec import Source
from .data_sources import DataSources, has_chosen_split
from .dataset_catalog import DatasetCatalog, list_task_columns


class TaskTables:
    """The data settings of each task, completed from the task's state and the dataset's
    defaults.
    """

    def __init__(
        self, sources: DataSources, datasets: DatasetCatalog, get_node: Callable[[], Node]
    ) -> None:
        self._sources = sources
        self._datasets = datasets
        self._get_node = get_node

    def resolve(
        self,
        task: TaskId,
        name: str,
        source: str | None = None,
        mapping: Mapping[str, str] | None = None,
        test: str | None = None,
        holdout: float | None = None,
        *,
        may_end_holdout: bool = False,
    ) -> TaskTable:
        """Return a task's configured data file, column mapping and test split, overridden by the
        given arguments. Nothing is saved. A withheld column stays so unless `mapping` names it.

        With `may_end_holdout`, a device that joins a task with validation by site holds out no
        rows, unless its owner has chosen a split. Validation can score only rows that the site
        contributes, because the release rule covers no others. Pass it only together with the
        owner's consent: earlier revisions of the task share these settings.
        """
        source = source and self._datasets.registry.resolve(source)
        test = test and self._datasets.registry.resolve(test)
        table = self._sources.table(task, name)
        known = next((each for each in self._get_node().tasks() if each["id"] == task.hex()), None)
        # A new task may find the settings of an unrelated one of the same name.
        if known is not None and (
            known["decision"] != OwnerDecision.OFFERED or known["former_ids"]
        ):
            names = [column.name for column in list_task_columns(known)]
            columns = self._datasets.registry.list_unmapped(table.source, table.map, names)
            change = ConsentChange(mapping=mapping, columns=columns)
            mapping = change_consent(ConsentRecord(mapping=table.map), change, time.time()).mapping
        table = self._sources.apply_overrides(table, source, mapping, test, holdout)
        if known is None or known["decision"] == OwnerDecision.ACCEPTED:
            return table
        card = self._get_node().built_in_tasks.get(task)
        is_validated = card is not None and card.is_validated
        if may_end_holdout and is_validated and not has_chosen_split(table):
            table = msgspec.structs.replace(table, holdout=0.0)
        if known["decision"] == OwnerDecision.OFFERED:
            table = self._sources.adopt_dataset_split(self._datasets.complete_table(table, known))
        return table

    def has_joined_validation(self, task: TaskId, name: str) -> bool:
        """Return True if a task would inherit this device's data settings from an earlier one that
        was validated by site.

        Tasks are matched by name, because a revision can arrive before the notice that links it to
        its predecessor.
        """
        if not self._sources.has_table(task, name):
            return False
        return any(
            card.name == name and card.is_validated
            for other, card in self._get_node().built_in_tasks.items()
            if other != task
        )

    def list_other_files(self) -> dict[str, str]:
        """Return the data file names of the accepted tasks that do not use the default file, keyed
        by task id.
        """
        own = self._sources.load_defaults().source
        accepted = {
            task["id"]: task["name"]
            for task in self._get_node().tasks()
            if task["decision"] == OwnerDecision.ACCEPTED
        }
        sources = {
            task: self._sources.table(TaskId(bytes.fromhex(task)), name).source
            for task, name in accepted.items()
        }
        return {
            task: Source.parse(source).label
            for task, source in sources.items()
            if source not in (None, own)
        }

    def save(self, task: TaskId, name: str, table: TaskTable) -> None:
        """Save a task's data file, column mapping and prediction settings to config.toml."""
        others = [
            t
            for t in self._get_node().tasks()
            if t["name"] == name
            and task.hex() not in (t["id"], *t["former_ids"])
            and t["decision"] == OwnerDecision.ACCEPTED
        ]
        before = self._sources.table(task, name)
        self._sources.save_table(task, name, table, is_name_taken=bool(others))
        for known in self._get_node().tasks():
            if known["id"] == task.hex():
                self._datasets.remember_table(before, table, known)
