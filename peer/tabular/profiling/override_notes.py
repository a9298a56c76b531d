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
    *,
    likely: bool | None = None,
    local_column: str | None = None,
) -> UserMessage:
    """Return a note that offers to map a cell to `meaning`.

    `alternative` completes the sentence "It …", as in "means missing". `command` takes a mapping as
    its next argument. If the cell's present `reading` is given, the note carries a doubt, which the
    owner must answer before rows are shared. `likely` is the preselected answer, and
    `local_column` the name by which the command knows the column, if that is not `column`.
    """
    entry = f"{column}:{cell}={meaning}"
    commands = {
        value: f"{command} {quote(f'{local_column or column}:{cell}={value}')}"
        for value in (meaning, reading)
    }
    hint = f"If it {alternative}: {commands[meaning]}"
    note = add_hint(
        statement, hint, options={"map": entry}, label=f"It {alternative}", column=column
    )
    if reading is None:
        return note
    yes, no = (reading, meaning) if reading == ABSENT else (meaning, reading)
    key = f"{column}:{cell}"
    question = "Does it mean missing?" if yes == ABSENT else f"Is it {yes}?"
    doubt = ReadingDoubt(
        statement,
        question,
        {key: yes},
        {key: no},
        likely=likely,
        commands=(commands[yes], commands[no]),
    )
    return attach_doubts(note, [doubt])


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
