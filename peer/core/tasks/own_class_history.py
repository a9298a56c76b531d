"""The classes of which this device has ever had training rows in a task.

A total does not say whose rows it counts. Without this history, a class that the device has deleted
would look like one that only other devices have. The history never leaves the device.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from protocol.exchange import Epoch

from ..model_state import TaskContext
from ..persisted_records import HoldState

STORAGE_NAME: Final = "own classes"


class OwnClassHistory:
    """Stores the `labels`, so that a deletion is also noticed after a restart."""

    def __init__(self, context: TaskContext) -> None:
        self._task_id = context.task_id
        self._epoch = Epoch(0, context.me)
        saved = context.states.get(STORAGE_NAME)
        self.labels: set[str] = set(saved.facts["labels"] if saved else ())

    def remember(self, counts: Mapping[str, int]) -> list[HoldState]:
        """Add the classes that have rows, and return the records to persist."""
        present = {label for label, count in counts.items() if count}
        if present <= self.labels:
            return []
        self.labels |= present
        facts = {"labels": sorted(self.labels)}
        return [HoldState(self._task_id, STORAGE_NAME, self._epoch, {}, facts)]

    def erase(self) -> None:
        self.labels.clear()
