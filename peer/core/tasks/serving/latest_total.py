"""The total from which a device predicts with a summed classifier."""

from __future__ import annotations

from ....learning.variants.unsent_statistics import Total, only_adds_classes
from ...events import TaskId
from ..owner_decision import OwnerDecision
from ..table import TaskTable


def find_latest_total(table: TaskTable, task_id: TaskId) -> Total | None:
    """Return the total of a summed classifier, or None if there is none or the task is no such one.

    A new class starts a revision, whose first sum may have to wait for absent devices. Until then,
    the total of an earlier revision keeps the classes of the others.
    """
    current = table.supported.get(task_id)
    if current is None:
        return None
    part = current.statistics
    # An open task that has had an epoch lacks a joint result because the others have left.
    awaits_first_sum = not part.is_shared and (current.task.has_private_sums or not part.number)
    if current.decision == OwnerDecision.ACCEPTED and awaits_first_sum:
        for former_id in table.lineage.list_former(task_id):
            former = table.supported.get(former_id)
            if former is None or not only_adds_classes(former.task, current.task):
                break
            total = former.statistics.find_total()
            if total is not None and former.statistics.is_shared:
                return total.add_classes(former.task, current.task)
    return part.find_total()
