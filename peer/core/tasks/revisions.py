"""Tracking of revised task definitions, so that the id of any earlier revision resolves to the
newest one.
"""

from __future__ import annotations

from typing import Final

from ..events import TaskId
from ..persisted_records import Saved, StoreValue

SUCCESSORS: Final = "task-successors"

CONTRIBUTOR_WAIT: Final = "contributor wait"
"""The name of the stored state with which a revision defers to the model of an earlier one."""


class TaskLineage:
    """Maps each superseded task to the revision that replaced it. The mapping has no cycles."""

    def __init__(self, saved: Saved) -> None:
        self._successors = {
            TaskId(bytes.fromhex(old)): TaskId(new)
            for old, new in saved.values.get(SUCCESSORS, {}).items()
        }

    def is_superseded(self, task: bytes) -> bool:
        return task in self._successors

    def find_newest(self, task: TaskId) -> TaskId:
        """Return the newest revision of a task, which may be the task itself."""
        while task in self._successors:
            task = self._successors[task]
        return task

    def list_newest_successors(self) -> list[TaskId]:
        """Return the newest revision of each task that has been revised."""
        return sorted(set(self._successors.values()) - self._successors.keys())

    def list_former(self, task: TaskId) -> list[TaskId]:
        """Return the earlier revisions of a task, newest first."""
        chain = [task]
        for revision in chain:
            chain += [old for old, new in self._successors.items() if new == revision]
        return chain[1:]

    def supersede(self, old: TaskId, new: TaskId) -> list[StoreValue]:
        """Make `new` the newest revision in place of `old`, and return the records to persist."""
        assert old != new
        self._successors.pop(new, None)
        self._successors[old] = new
        return [StoreValue(SUCCESSORS, new.hex(), None), StoreValue(SUCCESSORS, old.hex(), new)]
