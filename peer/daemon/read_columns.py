"""The local columns from which a task's messages are computed, for the audit log."""

from __future__ import annotations

from dataclasses import replace

import msgspec

from protocol.cards.task_record import list_source_columns
from protocol.cards.tasks import Task

from ..core.egress import list_mapped_columns
from ..core.events import Trained
from ..core.jobs import RowsOpened
from ..home.config import TaskTable


def add_read_columns(response: Trained, task: Task, table: TaskTable) -> Trained:
    """Add the names of the columns to rows that have just been read with the settings `table`."""
    assert isinstance(response.result, RowsOpened)
    features, targets = list_source_columns(task)
    columns = list_mapped_columns([*features, *targets], table.map)
    if table.sample_weight:
        columns += (table.sample_weight,)
    return replace(response, result=msgspec.structs.replace(response.result, columns=columns))
