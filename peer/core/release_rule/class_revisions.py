"""The revisions that continue a task under the release rule (SPEC 10.6.1).

A revision has its own id, and is therefore a new scope. If it only adds classes, the same rows give
the same sums as before, so it keeps its predecessor's released rows and unused approval. A new
category or cluster would divide the sums further.
"""

from __future__ import annotations

from collections.abc import Iterable

from ..events import TaskId
from ..tasks.table import TaskTable


def find_successors(table: TaskTable, replaced: Iterable[bytes]) -> dict[bytes, bytes]:
    """Return the newest revision of each replaced task to which members have only added classes."""
    successors: dict[bytes, bytes] = {}
    for scope in map(TaskId, replaced):
        old = table.supported.get(scope)
        new = table.supported.get(table.lineage.find_newest(scope))
        if old is None or new is None or old.original_id != new.original_id:
            continue
        # Revisions of one original differ only in their classes, categories and clusters.
        if old.task.columns == new.task.columns and old.task.cluster == new.task.cluster:
            successors[scope] = new.task_id
    return successors
