"""The revision whose model answers while a task changes to another model."""

from __future__ import annotations

from ...learning.stats.sufficient_statistics import estimate_peer_count
from ..events import TaskId
from .participation import Participation
from .table import TaskTable


def find_serving_revision(table: TaskTable, task_id: TaskId) -> TaskId:
    """Return an earlier revision with another model for the same columns, if it has a joint model
    and the task has none yet. Otherwise return `task_id`.
    """
    current = table.supported.get(task_id)
    if current is None or current.decision == "left" or _has_joint_model(current):
        return task_id
    task = current.task
    if not task.has_private_sums and current.statistics.number and not current.statistics.is_shared:
        return task_id  # The others have left, and an earlier revision still holds their rows.
    for former_id in table.lineage.list_former(task_id):
        former = table.supported.get(former_id)
        if former is None or (former.task.columns, former.task.target) != (
            task.columns,
            task.target,
        ):
            break
        if _has_joint_model(former):
            return former_id if former.task.model != task.model else task_id
    return task_id


def _has_joint_model(participation: Participation) -> bool:
    starter = (participation.get_model_arrays() or {}).get("statistics/starter")
    return starter is not None and round(estimate_peer_count({"starter": starter}) or 0.0) > 1
