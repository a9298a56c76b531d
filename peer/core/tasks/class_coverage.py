"""The comparison of the classes that a shared model knows with those of this device's rows."""

from __future__ import annotations

from typing import TypedDict

from ...learning.stats.sufficient_statistics import estimate_peer_count
from ...learning.unsent_statistics import COUNT_TOLERANCE, is_summed_classifier
from ..events import TaskId
from .latest_total import find_latest_total
from .table import TaskTable


class ClassCoverage(TypedDict):
    """The JSON values of the entry `classes` in the status of a task."""

    known: int
    learned_from_others: list[str]
    waiting: list[str]
    can_personalize: bool


def describe_classes(table: TaskTable, task_id: TaskId) -> ClassCoverage | None:
    """Return the classes that a device has gained and those that wait, or None if it has no joint
    classifier. Noisy counts do not tell which classes have rows.
    """
    participation = table.supported.get(task_id)
    if participation is None or participation.opened is None:
        return None
    task = participation.task
    if not task.is_classification or task.epsilon is not None or task.has_submodels:
        return None
    total = find_latest_total(table, task_id)
    result = participation.statistics.result
    if total is not None:
        statistics = total.statistics
    elif result is not None and task.package is None:
        statistics = result.arrays
    else:
        return None
    peers = estimate_peer_count(statistics) or 1.0
    if peers < 1.5:
        return None
    counts = zip(task.target.classes, statistics["counts"] * peers, strict=True)
    known = [label for label, count in counts if count > COUNT_TOLERANCE]
    own = [label for label, n_rows in participation.opened.classes.items() if n_rows]
    return {
        "known": len(known),
        "learned_from_others": [label for label in known if label not in own],
        "waiting": [label for label in own if label not in known],
        "can_personalize": is_summed_classifier(task),
    }
