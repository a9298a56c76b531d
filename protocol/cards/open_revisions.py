"""The revision with which a secure task goes on by gossip once too few devices remain.

It discloses more than its predecessor, so no owner's consent carries over (SPEC 12.3).
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from ..model_registry import KINDS
from ..stored_statistics import may_store_statistics
from ..wire import WireError
from .task_drafts import replace_task
from .tasks import Task, Thresholds

MIN_OPEN_PEERS: Final = 2


def make_open(task: Task, *, stores_statistics: bool = True) -> Task:
    """Return a task with the same settings but without secure aggregation. Raises WireError.

    `stores_statistics` keeps absent devices in the model, if the model allows that.
    """
    stores_statistics &= may_store_statistics(
        task.model, task.protocol, has_submodels=task.has_submodels
    )
    return replace_task(
        task,
        privacy="open",
        updates=None,
        expected=None,
        wait_for_absent=None,
        stores_statistics=stores_statistics or None,
        thresholds=Thresholds(task.thresholds.min_rows, MIN_OPEN_PEERS),
        target=replace(task.target, low=None, high=None),
    )


def find_gossip_obstacle(task: Task) -> str | None:
    """Return the reason why a secure task cannot go on by gossip, or None if it can."""
    if KINDS[task.model].is_boosted:
        return "boosted trees need secure aggregation"
    if task.epsilon is not None:
        return "differential privacy needs secure aggregation"
    try:
        make_open(task)
    except WireError as error:
        return str(error)
    return None
