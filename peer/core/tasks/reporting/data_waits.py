"""The waits of a task whose data file is unusable, or has labels that the task lacks."""

from __future__ import annotations

from collections.abc import Sequence

from ....learning.unknown_labels import (
    can_propose,
    describe_unknown_labels,
    list_proposal_options,
    list_revision_options,
)
from ....status.waits import Remedy, RemedyKind, Wait, WaitCause
from ..participation import Participation


def is_file_unusable(participation: Participation) -> bool:
    """Return True if no new rows come from this device's file, and other members may learn that.

    In a task with noise, no row may affect what they see, so rows that are left out do not count.
    """
    if participation.rows.file_problem is not None:
        return True
    opened = participation.rows.opened
    return participation.task.epsilon is None and opened is not None and opened.lacks_newest_rows


def find_file_wait(participation: Participation) -> Wait | None:
    """Return the error of a file for which earlier rows stand in. Without such rows, the same
    error is the wait of a failed task.
    """
    if (
        participation.rows.file_problem is None
        or participation.rows.problem
        or not participation.sharing.is_allowed
    ):
        return None
    wait = Wait.from_error(participation.rows.file_problem, participation.rows.advice)
    return wait._replace(is_kept=True)


def find_label_wait(participation: Participation, maintainer: Sequence[str]) -> Wait | None:
    """Return the wait of the rows that are skipped for their labels. `maintainer` is the place at
    which the task can be revised.
    """
    opened = participation.rows.opened
    if opened is None or not opened.unknown_labels or not participation.sharing.is_allowed:
        return None
    task = participation.task
    labels = opened.unknown_labels
    # Misspellings come first, because a proposal would make classes of them too.
    entries = [f"{each.target}:{each.text}={each.meaning}" for each in labels if each.meaning]
    if entries:
        action = Remedy(RemedyKind.MAP_LABELS, values=entries)
    elif can_propose(task, labels):
        action = Remedy(RemedyKind.PROPOSE_CLASSES, values=list_proposal_options(labels))
    else:
        options = list_revision_options(task, labels)
        action = Remedy(RemedyKind.REVISE_CLASSES, maintainer, values=options)
    detail = describe_unknown_labels(labels, task.name)
    return Wait(WaitCause.UNKNOWN_LABELS, action=action, detail=detail)
