"""Advice for an owner who has emptied, shortened or deleted a data file.

Logs are rotated and disks are unplugged, so such a file withdraws nothing by itself. An owner who
meant to withdraw the rows is told where they still are, and how to remove them.
"""

from __future__ import annotations

from ..core.tasks.owner_decision import OwnerDecision
from ..core.tasks.participation import Participation
from ..status.waits import Remedy, RemedyKind, Wait, WaitCause
from ..tabular.io.source_spec import TOO_FEW_ROWS, Source
from ..text.user_messages import get_cause


def find_kept_rows(
    participation: Participation, source: str | None, now: float, *, has_stored_model: bool
) -> Wait | None:
    """Return the wait that names the remaining traces of a file's rows, or None if the file
    `source` still has its rows or nothing was learned from them.
    """
    is_joined = (
        participation.decision == OwnerDecision.ACCEPTED
        and participation.statistics.result is not None
    )
    if not source or not (is_joined or has_stored_model):
        return None
    if participation.sharing.is_allowed and participation.rows.file_problem is None:
        return None  # The next read reports the repair, which must come first.
    is_short = is_joined and get_cause(participation.rows.file_problem) == TOO_FEW_ROWS
    if not is_short and not _is_gone(Source.parse(source)):
        return None
    action = Remedy(RemedyKind.ERASE)
    # A model with noise is trained once, and that of an ended task no longer changes.
    is_final = participation.task.epsilon is not None or participation.sharing.has_ended(now)
    if is_joined and not is_final:
        return Wait(WaitCause.KEPT_ROWS, action=action)
    return Wait(WaitCause.KEPT_MODEL, action=action, is_kept=is_joined and is_final)


def _is_gone(source: Source) -> bool:
    if source.is_bundled:
        return False
    stamp = source.stat()
    return stamp is None or stamp[1] == 0
