"""The text columns that a card names for each device's own model, and of which nothing is sent.

Peers that do not know the field must derive the same amended card, so only the author's card has it
(SPEC 12.2.2).
"""

from __future__ import annotations

from collections.abc import Mapping

from .task_record import TaskRecord, list_source_columns


def list_local_columns[Id: bytes](
    task: TaskRecord, tasks: Mapping[Id, TaskRecord]
) -> tuple[str, ...]:
    """Return the local columns that apply to a task. `tasks` has the card that it may amend.

    The owner of a task with noise expects a private model, so that has none.
    """
    if task.epsilon is not None or not task.has_target:
        return ()
    original = next((tasks[key] for key in tasks if key == task.amends), task)
    inputs, targets = list_source_columns(task)
    names = dict.fromkeys(original.local_columns or ())
    return tuple(name for name in names if name not in (*inputs, *targets))
