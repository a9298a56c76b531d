"""The doubts in a task's status about this device's cells, lines and rows. Nothing is sent."""

from __future__ import annotations

from typing import Final

from ....consent.grants import Grant
from ....learning.suspect_cells import (
    CONTRADICTING_ROWS,
    DAMAGED_LINES,
    INCOMPLETE_ROWS,
    LEGACY_READING,
)
from ....status.task_messages import TaskMessage, add_messages, make_doubt, make_message
from ....status.task_records import OpenQuestion, SuspectCell
from ....text.reading_doubt import DOUBTFUL_READING, WAITING_ROWS, list_doubts, spell_out_questions
from ....text.user_messages import UserMessage, get_cause, join_messages
from ..owner_decision import OwnerDecision
from ..participation import Participation
from ..scores.score_tracker import ALARM_STANDARD_ERRORS, compute_noise_margin
from .status_fields import TaskStatus

MIN_SCORE_DROP: Final = 0.02
"""The smallest loss of accuracy or R² that counts as much worse."""

MAX_NAMED_CELLS: Final = 3


def describe_suspect_cells(
    participation: Participation, status: TaskStatus, *, scales_differ: bool
) -> TaskStatus:
    """Return the status fields that name the suspect cells, or {} if there are none.

    `scales_differ` is true if the values of a column lie far apart on different devices.
    """
    opened = participation.rows.opened
    if opened is None or participation.decision != OwnerDecision.ACCEPTED:
        return {}
    is_cause = participation.scoring.blames_newest_cell(opened)
    # Many wrong rows may not spoil the scores, because the held-out rows then include some of them.
    cells = [
        cell
        for cell in opened.suspect_cells
        if cell.n_gross or is_cause or (cell.is_remote and scales_differ)
    ]
    if not cells:
        return {}
    messages = []
    fields: list[SuspectCell] = []
    for cell in cells[:MAX_NAMED_CELLS]:
        text = cell.describe(participation.task.name)
        if is_cause and not cell.n_gross:
            text = join_messages(
                "The model has become much worse, and so has this device's own.", text
            )
        value = f"{cell.value:.13g}"
        key = f"{cell.column}:{value}"
        messages.append(make_doubt("warning", text, "cell", f"{key}:{cell.n_gross}"))
        fields.append(SuspectCell(location=cell.location, column=cell.column, key=key, value=value))
    changes: TaskStatus = add_messages(status, messages)
    changes["suspect_cells"] = fields
    return changes


def list_file_messages(participation: Participation) -> list[TaskMessage]:
    """Return the reader's notes on unused lines, contradicting rows and an outdated reading."""
    opened = participation.rows.opened
    if opened is None or participation.decision != OwnerDecision.ACCEPTED:
        return []
    messages = []
    for note in opened.notes:
        if not isinstance(note, UserMessage):
            continue
        if note.cause in (DAMAGED_LINES, INCOMPLETE_ROWS):
            text = UserMessage(note.removesuffix("."), note.plain.removesuffix("."))
            # Stored dismissals hold a checksum of the note as release 0.15.0 worded it.
            cause = note.replace("NUL or invalid bytes", "NUL bytes")
            messages.append(make_doubt("notice", text, "lines", cause))
        elif note.cause == CONTRADICTING_ROWS:
            messages.append(make_doubt("warning", note, "rows", note.column or "", note.row))
        elif note.cause in (LEGACY_READING, DOUBTFUL_READING, WAITING_ROWS):
            messages.append(make_message("warning", spell_out_questions(note)))
    return messages


def describe_questions(participation: Participation) -> TaskStatus:
    """Return the status field with the open questions about the file, or {} if there are none."""
    opened = participation.rows.opened
    if opened is None or participation.decision != OwnerDecision.ACCEPTED:
        return {}
    questions = [
        OpenQuestion(
            text=f"{question.statement} {question.question}",
            if_yes=question.commands[0],
            if_no=question.commands[1],
            has_waiting_rows=get_cause(note) == WAITING_ROWS,
            doubt=question,
        )
        for note in opened.notes
        if get_cause(note) in (DOUBTFUL_READING, WAITING_ROWS)
        for question in list_doubts([note])
        if question.commands
    ]
    return {"questions": questions} if questions else {}


def list_ignored_columns(participation: Participation, grant: Grant | None) -> list[TaskMessage]:
    """Return the note on ignored columns if standing consent has accepted the task. Any other owner
    has read it when accepting.
    """
    note = participation.rows.opened.ignored_columns if participation.rows.opened else None
    if note is None or grant is None or not grant.standing or not participation.sharing.is_allowed:
        return []
    return [make_doubt("notice", note, "columns", get_cause(note) or note)]


def has_worsened(participation: Participation) -> bool:
    """Return True if the shared model scores much worse on this device than it once did."""
    opened = participation.rows.opened
    curve = participation.scoring.history.now
    if not curve or opened is None or not opened.test_rows:
        return False
    best = max(score for _, score in curve)
    margin = compute_noise_margin(best, opened.test_rows, participation.task.is_classification)
    standard_error = margin / ALARM_STANDARD_ERRORS
    _, latest = curve[-1]
    return best - latest > max(MIN_SCORE_DROP, standard_error)
