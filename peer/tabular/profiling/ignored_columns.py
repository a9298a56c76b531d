"""The usable columns of a participant's table that a task does not read."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping
from itertools import islice
from typing import Final

from protocol.cards.tasks import Task

from ...learning.embeddings import find_embedding
from ...text.formatting import format_list
from ...text.user_messages import UserMessage
from ..io.table import Table
from ..mapping.column_mapping import resolve_task_mapping
from ..mapping.column_request import request_task_columns
from .column_profile import ColumnProfiler
from .column_types import DATE

MAX_BLOCKS: Final = 1
"""Only the start of a long table is examined, because this accompanies every read."""


def describe_ignored_columns(
    task: Task, table: Table, mapping: Mapping[str, str], also_used: Collection[str | None] = ()
) -> UserMessage | None:
    """Return a note on the varying numbers and categories that a task ignores, if there are any."""
    if not task.has_target or find_embedding(task) is not None:
        return None
    used = {
        *request_task_columns(task, needs_target=True).names,
        *(column.name for column in task.columns),
        *resolve_task_mapping(task, table, mapping).values(),
        *also_used,
    }
    profilers = {
        index: ColumnProfiler(name, table.forms[index], is_first=index == 0)
        for index, name in enumerate(table.names)
        if name not in used
    }
    if not profilers:
        return None
    for block in islice(table.blocks(), MAX_BLOCKS):
        for index, profiler in profilers.items():
            profiler.add(block.columns[index], table, block)
    reports = [profiler.report() for profiler in profilers.values()]
    names = [
        report.name
        for report in reports
        if report.is_usable and report.distinct > 1 and report.holds != DATE
    ]
    if not names:
        return None
    fact = f"The task ignores {format_list(names)}"
    statement = f"{fact}, perhaps by its author's choice. Another task, made from this device's file, could use more columns"
    target = mapping.get(task.target.name, task.target.name)
    words = ["chinwag", "task", "new", f"{task.name}-2", "--target", target, "--data", "FILE"]
    command = shlex.join(words)
    # Stored dismissals hold a checksum of this text, which was the note itself in 0.12.0.
    cause = f"{fact}. If that is not intended, create a task from this device's file: {command}"
    return UserMessage(f"{statement}: {command}", f"{statement}. Choose “New task”.", cause=cause)
