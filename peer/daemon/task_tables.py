"""The storage of the file, column mapping and test split with which this device takes part in a
task.
"""

from __future__ import annotations

from collections.abc import Callable

from ..core.events import TaskId
from ..core.node import Node
from ..core.tasks.activity_kinds import group_tasks
from ..core.tasks.owner_decision import OwnerDecision
from ..home.config import TaskTable
from ..tabular.io.source_spec import Source
from .data_sources import DataSources
from .dataset_catalog import DatasetCatalog


class TaskTables:
    """The data settings of each task, in view of the other tasks of its name."""

    def __init__(
        self, sources: DataSources, datasets: DatasetCatalog, get_node: Callable[[], Node]
    ) -> None:
        self._sources = sources
        self._datasets = datasets
        self._get_node = get_node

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

    def save(self, task: TaskId, name: str, before: TaskTable, table: TaskTable) -> None:
        """Save the changes to a task's settings in config.toml since they were read as `before`."""
        is_name_taken = False
        for other in group_tasks(self._get_node().tasks())["task"]:
            ids = (other["id"], *other["former_ids"])
            is_new = other["decision"] == OwnerDecision.OFFERED and not other["former_ids"]
            if other["name"] != name or task.hex() in ids or is_new:
                continue
            if other["decision"] == OwnerDecision.ACCEPTED and not other["is_closed"]:
                is_name_taken = True
            else:
                self._sources.release_name(TaskId(bytes.fromhex(other["id"])), name)
        self._sources.save_table(task, name, before, table, is_name_taken=is_name_taken)
        for known in self._get_node().tasks():
            if known["id"] == task.hex():
                self._datasets.remember_table(before, table, known)
