"""The worker job that finds local class labels and categories that this device could add to a
task's definition.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from protocol.cards.task_revisions import extend_task
from protocol.cards.tasks import open_built_in_task

from ..home.config import Home
from ..home.own_devices import owns_all_devices
from ..tabular.mapping.category_proposals import find_proposal
from ..tabular.preview import preview
from .remembered_headers import restore_header
from .requests import CategoriesProposed, ProposeCategories


def propose_categories(job: ProposeCategories, home: str) -> CategoriesProposed:
    """Find the classes and categories in the local file that a task lacks, optionally with a
    preview of the rows once they are added.
    """
    task = open_built_in_task(job.card)
    source = restore_header(home, job.source)
    proposal = find_proposal(
        task,
        source,
        job.mapping,
        is_forced=job.is_forced,
        named=job.named,
        has_one_owner=owns_all_devices(Home(Path(home))),
    )
    extended = extend_task(task, proposal.classes, proposal.categories)
    rows: dict[str, Any] | None = None
    if job.with_preview and extended != task:
        rows = preview(extended, source, job.mapping, None) | {"unmatched": []}
    return CategoriesProposed(
        proposal.classes,
        proposal.categories,
        proposal.doubtful,
        proposal.rare,
        rows,
        proposal.omitted,
    )
