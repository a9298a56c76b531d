"""Lookup of a forecast task in the local store."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from pathlib import Path

from protocol.cards.task_drafts import switch_to_mixture
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..core.events import TaskId
from ..core.tasks.owner_decision import OwnerDecision
from ..home.config import Home, TaskTable, load_config
from ..home.store import read_saved
from ..text.errors import ControlError, Exit
from .task_lookup import (
    decode_built_in_tasks,
    describe_model_caveat,
    load_saved_task,
    open_data_sources,
)


@dataclass(frozen=True, slots=True, eq=False)
class StoredForecastTask:
    """A forecast task with this device's data settings, and the fleet's statistics if it has
    received any.
    """

    task_id: TaskId
    task: Task
    table: TaskTable
    statistics: Arrays | None
    caveat: str | None
    """A warning if the model was fitted to one device alone, or belongs to an earlier revision."""


def load_forecast_task(home: Path, name: str | None) -> StoredForecastTask:
    """Load a forecast task by name or id prefix. Without a name, there must be only one. Raises
    ControlError.
    """
    task_id, task, saved = load_saved_task(home, name or _find_only_name(home), for_model=True)
    if task.forecast is None:
        remedy = shlex.join(["chinwag", "predict", "FILE", "--task", task.name])
        raise ControlError(f"{task.name} is not a forecast task.", remedy, Exit.USAGE)
    # A served earlier revision counts as offered too, but has a result.
    result = saved.results.get((task_id, "statistics"))
    if saved.tasks[task_id].decision == OwnerDecision.OFFERED and result is None:
        remedy = shlex.join(["chinwag", "task", "accept", task.name])
        raise ControlError(
            f"This device does not take part in {task.name} yet.", remedy, Exit.FAILED
        )
    table = open_data_sources(home, saved).table(task_id, task.name)
    if table.serves_mixture:
        task = switch_to_mixture(task)
    if result is None:
        return StoredForecastTask(task_id, task, table, None, None)
    return StoredForecastTask(
        task_id, task, table, result.arrays, describe_model_caveat(saved, task_id, task)
    )


def _find_only_name(home: Path) -> str:
    load_config(Home(home))  # This explains a missing home folder.
    tasks = decode_built_in_tasks(read_saved(home))
    names = sorted({task.name for task in tasks.values() if task.forecast is not None})
    if not names:
        raise ControlError(
            "This device knows no forecast task.",
            "chinwag task new NAME --forecast COLUMN",
            Exit.FAILED,
        )
    if len(names) > 1:
        raise ControlError(
            f"There are several forecast tasks: {', '.join(names)}.",
            "chinwag forecast TASK",
            Exit.USAGE,
        )
    return names[0]
