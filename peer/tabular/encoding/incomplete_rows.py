"""The rows with a missing value in a column that allows none. They are left out (SPEC 7.3.5)."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.model_registry import KINDS

from ...learning.errors import DataError
from ...learning.stats.sufficient_statistics import Floats
from ...learning.suspect_cells import INCOMPLETE_ROWS
from ...text.formatting import format_list, plural
from ...text.user_messages import UserMessage, join_messages

MANY_ROWS_SHARE: Final = 0.05
"""The share of lost rows from which a revision is advised. It asks every owner again."""

MIN_LEFT_OUT_ROWS: Final = 20
"""The number of consecutive rows that must be left out before the other members are told. Fewer
may be a passing fault, and a notice would then describe single rows.
"""


def find_complete_rows(
    task: Task, X: Floats, is_labelled: NDArray[np.bool_], first_blank: DataError
) -> tuple[NDArray[np.bool_], list[str]]:
    """Return a mask (n,) of the complete labelled rows of X (n, d), and a note on the rest.

    Raises DataError if the author has ruled out missing values, or if no row is complete. A task
    with noise never refuses a file, because that would reveal something about its rows.
    """
    is_blank = np.isnan(X)
    is_blank &= [not column.is_gappy for column in task.columns]
    is_blank[~is_labelled] = False
    is_complete = is_labelled & ~is_blank.any(axis=1)
    n_lost = int(is_labelled.sum() - is_complete.sum())
    if task.refuses_gaps and task.epsilon is None:
        raise first_blank
    if not n_lost:
        return is_complete, []
    if not is_complete.any() and task.epsilon is None:
        raise DataError(f"No row is complete. {first_blank.sentence}", first_blank.next)
    affected = np.flatnonzero(is_blank.any(axis=0))
    names = list(dict.fromkeys(task.columns[index].origin for index in affected))
    note = UserMessage(
        f"{plural(n_lost, 'row is', 'rows are')} left out, because the task does not allow "
        f"missing values in {format_list(names)}."
    )
    if n_lost >= MANY_ROWS_SHARE * is_labelled.sum() and task.epsilon is None:
        note = join_messages(note, "To use all rows,", suggest_allowing_blanks(task, names))
    note.cause = INCOMPLETE_ROWS
    return is_complete, [note]


def ends_in_left_out_rows(is_labelled: NDArray[np.bool_], is_kept: NDArray[np.bool_]) -> bool:
    """Return True if the last MIN_LEFT_OUT_ROWS labelled rows are all left out, given two masks
    (n,). Rows without a label do not count, because it may still follow.
    """
    newest = is_kept[is_labelled][-MIN_LEFT_OUT_ROWS:]
    return len(newest) == MIN_LEFT_OUT_ROWS and not newest.any()


def suggest_allowing_blanks(task: Task, names: Sequence[str]) -> UserMessage:
    """Return the author's step after which missing values in the named columns cost no row."""
    options = ["--gaps"]
    change = "allow missing values"
    if not KINDS[task.model].has_gaps:
        options = [f"--drop={name}" for name in names]
        change = f"remove {format_list(names)}"
    command = shlex.join(["chinwag", "task", "revise", task.name, *options])
    return UserMessage(
        f"ask the author for {command}",
        f"ask the author to {change} with “Revise” under Sharing",
    )
