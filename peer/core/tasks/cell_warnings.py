"""The part of a task's status that names this device's suspect cells, and explains a model that has
become much worse. Nothing is sent.
"""

from __future__ import annotations

from typing import Final

from ...learning.suspect_cells import CONTRADICTING_ROWS, DAMAGED_LINES, LEGACY_READING
from ...text.user_messages import get_cause, join_messages
from .participation import Participation
from .score_history import Points
from .score_tracker import ALARM_STANDARD_ERRORS, compute_noise_margin
from .status_fields import SuspectCellFields, TaskStatus

MIN_SCORE_DROP: Final = 0.02
"""The smallest loss of accuracy or R² that counts as much worse."""

MAX_NAMED_CELLS: Final = 3


def describe_suspect_cells(
    participation: Participation, status: TaskStatus, *, scales_differ: bool
) -> TaskStatus:
    """Return the status fields that name the suspect cells, or {} if there are none.

    `scales_differ` is true if the values of a column lie far apart on different devices.
    """
    opened = participation.opened
    if opened is None or participation.decision != "accepted":
        return {}
    # A wrong cell spoils its own device's local model too, which tells that device from the others.
    is_cause = has_worsened(participation) and _has_fallen(
        participation, participation.scoring.history.alone
    )
    # Many wrong rows may not spoil it, because the held-out rows then include some of them.
    cells = [
        cell
        for cell in opened.suspect_cells
        if cell.n_gross or is_cause or (cell.is_remote and scales_differ)
    ]
    del cells[MAX_NAMED_CELLS:]
    if not cells:
        return {}
    sentences = [status["warning"]]
    if is_cause and not all(cell.n_gross for cell in cells):
        sentences.append("The model has become much worse, and so has this device's own.")
    sentences += [cell.describe(participation.task.name) for cell in cells]
    fields: list[SuspectCellFields] = []
    for cell in cells:
        value = f"{cell.value:.13g}"
        key = f"{cell.column}:{value}"
        fields.append(
            {"location": cell.location, "column": cell.column, "key": key, "value": value}
        )
    return {"warning": join_messages(*filter(None, sentences)), "suspect_cells": fields}


def describe_damaged_lines(participation: Participation, status: TaskStatus) -> TaskStatus:
    """Return the status field `notice` with the skipped lines added, or {} if there are none."""
    opened = participation.opened
    if opened is None or participation.decision != "accepted":
        return {}
    notes = [note.removesuffix(".") for note in opened.notes if get_cause(note) == DAMAGED_LINES]
    if not notes:
        return {}
    return {"notice": "; ".join(filter(None, (status["notice"], *notes)))}


def describe_doubtful_rows(participation: Participation, status: TaskStatus) -> TaskStatus:
    """Return the status field `warning` with the notes on contradicting rows and on an outdated
    reading added, or {} if there are none.
    """
    opened = participation.opened
    if opened is None or participation.decision != "accepted":
        return {}
    causes = (CONTRADICTING_ROWS, LEGACY_READING)
    notes = [note for note in opened.notes if get_cause(note) in causes]
    if not notes:
        return {}
    return {"warning": join_messages(*filter(None, (status["warning"], *notes)))}


def has_worsened(participation: Participation) -> bool:
    """Return True if the shared model scores much worse on this device than it once did."""
    return _has_fallen(participation, participation.scoring.history.now)


def _has_fallen(participation: Participation, curve: Points) -> bool:
    opened = participation.opened
    if not curve or opened is None or not opened.test_rows:
        return False
    best = max(score for _, score in curve)
    margin = compute_noise_margin(best, opened.test_rows, participation.task.is_classification)
    standard_error = margin / ALARM_STANDARD_ERRORS
    _, latest = curve[-1]
    return best - latest > max(MIN_SCORE_DROP, standard_error)
