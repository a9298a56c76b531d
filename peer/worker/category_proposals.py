"""The worker job that finds local class labels and categories that this device could add to a
task's definition.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from protocol.cards.task_revisions import extend_task
from protocol.cards.tasks import open_built_in_task
from protocol.tensors import Arrays

from ..tabular.mapping.category_proposals import find_proposal
from ..tabular.preview import preview
from .remembered_headers import restore_header


def run_job(
    job: str, task_id: bytes, settings: Mapping[str, Any], arrays: Arrays
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Find the classes and categories in the local file that a task lacks, optionally with a
    preview of the rows once they are added.
    """
    task = open_built_in_task(settings["card"])
    source = restore_header(settings.get("home"), settings["source"])
    mapping = settings["map"]
    proposal = find_proposal(task, source, mapping, is_forced=settings["is_forced"])
    extended = extend_task(task, proposal.classes, proposal.categories)
    rows: dict[str, Any] | None = None
    if settings["with_preview"] and extended != task:
        rows = preview(extended, source, mapping, None) | {"unmatched": []}
    return {}, asdict(proposal) | {"preview": rows}
