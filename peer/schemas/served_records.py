"""Access to the record of the served model in a task's status.

This module imports no schema at run time, so that `chinwag status` starts quickly.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

if TYPE_CHECKING:
    from ..status.task_records import Served
    from .responses.task_status import TaskStatus


def read_served(task: TaskStatus) -> Served:
    """Return the record of a task's served model.

    A custom or unsupported task has none. The main fields are then inferred from its flags, which
    can call a model converged just before it changes.
    """
    if task.served:
        return task.served
    progress = task.training_progress if isinstance(task.training_progress, float) else None
    waits = [task.wait, *(each.wait for each in task.other_waits or ())]
    busy = ("file-changed", "reading", "loading", "forming", "training", "groups-training")
    is_working = progress is not None or any(wait and wait.cause in busy for wait in waits)
    is_unfinished = not task.is_settled or bool(task.coverage and task.coverage.is_unfinished)
    origin = "joint" if (task.peers or 0) > 1 else "local"
    if task.served_id:
        origin = "earlier-revision"
    phase = "working" if is_working else "converged"
    record = SimpleNamespace(
        origin=origin,
        n_devices=task.peers,
        n_rows=task.rows_total,
        own_rows="unknown",
        is_source_unusable=False,
        may_hold_removed_rows=None,
        is_unfinished=is_unfinished,
        is_converged=origin == "joint" and not (is_working or is_unfinished),
        phase="ended" if task.state in ("left", "ended") else phase,
        progress=progress,
        version=None,
    )
    return cast("Served", record)
