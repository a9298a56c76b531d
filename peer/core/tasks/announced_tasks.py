"""The tasks that a device names in its signed record (SPEC 6.5.5).

The record finds a task's partners, and for many tasks it is the only signal of a departure. It
holds 32 ids, so a reader must be able to tell a missing id from one that did not fit:

    ids      content                                          a missing id means
    0 to 31  all running tasks, and the newest finished ones  a departure
    32       the running tasks with the lowest ids            a departure, unless it is above all
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from protocol.membership.peer_records import MAX_TASKS

from ..events import TaskId
from ..overlay.partial_view import View
from .participation import Participation
from .table import TaskTable

TOO_MANY_TASKS: Final = (
    f"this device already runs {MAX_TASKS} tasks, which is all that it can announce to the others; "
    "close or leave one of them, and then accept this one"
)


def list_announced(table: TaskTable, now: float) -> list[TaskId]:
    """Return the sorted ids for this device's record."""
    listed = _choose_running(table, _list_running(table, now), now)
    # A late device reads from the record that this one has finished, and has not left.
    finished = [run for run in table.custom.values() if run.takes_part and run.is_finished]
    finished.sort(key=lambda run: (run.task.created, run.task_id), reverse=True)
    room = max(MAX_TASKS - 1 - len(listed), 0)
    return sorted([*listed, *(run.task_id for run in finished[:room])])


def has_room(table: TaskTable, view: View, new: Participation, now: float) -> bool:
    """Return False if accepting an open task would leave it, or another one, unable to train.

    Secure tasks and custom models train without the record. A revision replaces its predecessor.
    """
    if new.task.has_private_sums or table.lineage.list_former(new.task_id):
        return True
    running = _list_running(table, now)
    running |= {each.task_id for each in table.supported.values() if each.is_starting(now)}
    if new.task_id in running:
        return True
    before = _choose_running(table, running, now)
    after = _choose_running(table, running | {new.task_id}, now)
    displaced = {new.task_id, *before}.difference(after).intersection(table.supported)
    for task_id in displaced:
        participation = table.supported[task_id]
        # An older task that lacks devices anyway must not keep a new one from training.
        lacks_devices = participation.task.thresholds.min_peers > len(view.neighbours) + 1
        if lacks_devices and task_id != new.task_id:
            continue
        if not _can_train_unannounced(participation, view):
            return False
    return True


def _can_train_unannounced(participation: Participation, view: View) -> bool:
    """Return True if a task can start without counting this device, which then proposes its own
    exchanges.
    """
    task = participation.task
    records = [each.record for each in view.neighbours.values() if each.record]
    n_others = sum(not record.is_too_full_for(participation.task_id) for record in records)
    return task.has_private_sums or task.thresholds.min_peers <= max(n_others, 1)


def _list_running(table: TaskTable, now: float) -> set[TaskId]:
    running = {each.task_id for each in table.supported.values() if each.is_announced(now)}
    # A device that has not answered a new description has not left (SPEC 19.3.1).
    waits = (each.contributor_wait.state for each in table.supported.values())
    running |= {TaskId(wait.revision) for wait in waits if wait.revision is not None}
    custom = table.custom.values()
    return running | {run.task_id for run in custom if run.takes_part and not run.is_finished}


def _choose_running(table: TaskTable, running: Collection[TaskId], now: float) -> list[TaskId]:
    listed = sorted(running)[:MAX_TASKS]
    if len(listed) < MAX_TASKS:
        return listed
    # A full record would hide a departure from a task with a higher id, and that must never wait.
    higher = (each for each in table.list_runnable() if each.task_id > listed[-1])
    hides_departure = any(each.has_withdrawn(now) for each in higher)
    return listed[:-1] if hides_departure else listed
