"""The local columns from which a task's messages are computed, for the audit log."""

from __future__ import annotations

from dataclasses import replace

import msgspec

from protocol.cards.task_record import list_source_columns
from protocol.cards.tasks import Task

from ..core.events import Trained
from ..core.jobs import RowsOpened
from ..home.config import TaskTable
from ..tabular.mapping.column_names import ABSENT


def add_read_columns(response: Trained, task: Task, table: TaskTable) -> Trained:
    """Add the names of the columns to rows that have just been read with the settings `table`."""
    assert isinstance(response.result, RowsOpened)
    features, targets = list_source_columns(task)
    names = [name for name in (*features, *targets) if table.map.get(name) != ABSENT]
    columns = [table.map.get(name) or name for name in names]
    if table.sample_weight:
        columns.append(table.sample_weight)
    return replace(response, result=msgspec.structs.replace(response.result, columns=columns))
