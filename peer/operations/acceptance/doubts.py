"""The check that no rows are shared while the reading of their columns is in doubt."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from ...learning.embeddings import parse_embedding
from ...text.reading_doubt import ReadingDoubt, format_map_options, require_answers
from .planning import AcceptancePlan


def select_open_doubts(plan: AcceptancePlan, doubts: Sequence[ReadingDoubt]) -> list[ReadingDoubt]:
    """Return the doubts that an acceptance must settle.

    Work that has shared rows of this dataset keeps its reading, because a change would be an edit
    under the release rule. Only a column that now comes from elsewhere in the file is checked. The
    features of pictures and sounds are computed, so they hold no codes.
    """
    work = plan.work
    if work.task is not None and parse_embedding([column.name for column in work.task.columns]):
        return []
    if plan.data.is_moved or not (work.is_accepted or plan.earlier.id in work.ids):
        return list(doubts)
    prefixes = tuple(
        f"{name}:"
        for name in work.column_names
        if plan.data.mapping.get(name, name) != plan.earlier.mapping.get(name, name)
    )
    return [doubt for doubt in doubts if next(iter(doubt.if_yes)).startswith(prefixes)]


def require_settled(plan: AcceptancePlan, doubts: Sequence[ReadingDoubt]) -> None:
    """Raise ControlError, with the commands for both answers, if one of the doubts is open."""
    work = plan.work
    words = ["chinwag", work.kind, "accept", work.name, "--data", plan.require_source()]
    # A refused acceptance stores nothing, so the next one must repeat the entries so far.
    command = f"{shlex.join(words)} {format_map_options(plan.request.map or {})}".rstrip()
    require_answers(select_open_doubts(plan, doubts), command)
