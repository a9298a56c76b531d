"""The doubts about the author's file, which are settled before a task is created."""

from __future__ import annotations

from protocol.cards.tasks import Task

from ...learning.embeddings import parse_embedding
from ...learning.errors import DataError
from ...terminal.output import CommandOutput
from ...text.reading_doubt import collect_proofs, list_doubts
from ..datasets.doubts import settle_doubts
from .schema import TableSchema


def settle_draft(
    out: CommandOutput, task: Task, table: TableSchema, *, has_questions: bool
) -> dict[str, str] | None:
    """Return the mapping entries that end the doubts about the columns which a draft reads, or
    None if there is no doubt.

    The profile covers every column, so the file is read again only if it has raised a doubt, if
    the task has definitions, or if a forecast `has_questions`. Raises ControlError.
    """
    from ...worker.dataset_split import load_split
    from ...worker.requests import ReadSettings

    may_have_doubts = has_questions or task.definitions or list_doubts(table.profile.notes)
    if not may_have_doubts or parse_embedding([column.name for column in task.columns]):
        return None
    try:
        split = load_split(task, ReadSettings(source=table.profile.source, map=table.mapping))
    except DataError:
        return None  # The acceptance reports this, with the command that repairs it.
    doubts = list_doubts(split.notes)
    if not doubts:
        return None
    out.print_info(*(doubt.proof for doubt in doubts if doubt.proof))
    return collect_proofs(doubts) or settle_doubts(out, doubts)
