"""The time at which each task's model was last updated on this device, for monitoring."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any, Final, TypedDict

from ..core.custom_models.checkpoints import StoreCheckpoint
from ..core.persisted_records import KeepResult, Saved, StoreValue

NAMESPACE: Final = "model-updates"


class StoredUpdate(TypedDict):
    """The time of a model's last update. A custom model has no `epoch`."""

    epoch: str | None
    at: float


class ModelUpdateTimes:
    """Records when a task stores the result of a new epoch, or a custom model stores a
    checkpoint.
    """

    def __init__(self, saved: Saved) -> None:
        self._latest: dict[str, StoredUpdate] = {
            task: json.loads(value) for task, value in saved.values.get(NAMESPACE, {}).items()
        }

    def get(self, task_id: str) -> float | None:
        """Return the Unix time of a task's last update, given its id in hexadecimal, or None if
        none was recorded.
        """
        latest = self._latest.get(task_id)
        return None if latest is None else float(latest["at"])

    def stamp(self, records: Iterable[Any], now: float) -> list[StoreValue]:
        """Return the records that store the time of each model update in a transaction."""
        stamps = []
        for record in records:
            if isinstance(record, StoreCheckpoint):
                stamps.append(self._set(record.task.hex(), None, now))
            elif isinstance(record, KeepResult) and record.part == "statistics":
                # A result is stored again while it converges and after a restart, which does not
                # make its rows any newer.
                epoch = f"{record.epoch.number}/{record.epoch.starter.hex()}"
                latest = self._latest.get(record.task.hex())
                if latest is None or latest["epoch"] != epoch:
                    stamps.append(self._set(record.task.hex(), epoch, now))
        return stamps

    def _set(self, task_id: str, epoch: str | None, now: float) -> StoreValue:
        self._latest[task_id] = {"epoch": epoch, "at": now}
        return StoreValue(NAMESPACE, task_id, json.dumps(self._latest[task_id]).encode())
