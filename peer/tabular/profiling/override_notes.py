"""Notes that state how an ambiguous cell or column was read, and offer the other reading."""

from __future__ import annotations

from shlex import quote

from ...text.reading_doubt import ReadingDoubt, attach_doubts
from ...text.user_messages import UserMessage, add_hint
from ..mapping.column_names import ABSENT


def offer_value(
    statement: str,
    alternative: str,
    command: str,
    column: str,
    cell: str,
    meaning: str,
    reading: str | None = None,
) -> UserMessage:
    """Return a note that offers to map a cell to `meaning`.

    `alternative` completes the sentence "It …", as in "means missing". `command` takes a mapping as
    its next argument. If the cell's present `reading` is given, the note carries a doubt, which the
    owner must answer before rows are shared.
    """
    entry = f"{column}:{cell}={meaning}"
    hint = f"If it {alternative}: {command} {quote(entry)}"
    note = add_hint(
        statement, hint, options={"map": entry}, label=f"It {alternative}", column=column
    )
    if reading is None:
        return note
    key = f"{column}:{cell}"
    question = "Does it mean missing?" if meaning == ABSENT else f"Is it {meaning}?"
    return attach_doubts(note, [ReadingDoubt(statement, question, {key: meaning}, {key: reading})])


def offer_kind(
    statement: str, condition: str, column: str, kind: str, label: str | None = None
) -> UserMessage:
    """Return a note that offers to declare the type of a column. `condition` introduces the
    command, as in "If so".
    """
    hint = f"{condition}: task new … --kind {quote(column)}={kind}"
    return add_hint(
        statement,
        hint,
        options={"kind": f"{column}={kind}"},
        label=label or f"Treat {column} as a {kind}",
        column=column,
    )
