"""The questions about a whole table that its cells cannot answer: its encoding, the rows that its
files share, and its subtotals.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

import msgspec

from ...text.reading_doubt import WAITING_ROWS, ReadingDoubt, list_doubts
from ...text.user_messages import UserMessage
from .reading import KEEP, SKIP, get_reading
from .source_spec import Source


def format_dataset(source: Source, omitted: Iterable[str] = ()) -> str:
    """Return a source as its owner would write it, without the options that the trainer adds."""
    added = {"names", "newest", *omitted}
    if get_reading(source).is_encoding_guessed:
        added.add("encoding")
    layout = {name: value for name, value in source.layout.items() if name not in added}
    return replace(source, layout=layout).spelling


def describe_question(
    source: Source, question: ReadingDoubt, *, has_waiting_rows: bool = False
) -> UserMessage:
    """Return the note that asks a question about a source, with the commands for both answers."""
    statement = question.statement
    if has_waiting_rows and get_reading(source).holds_back:
        statement += " The new rows in question wait for the answer."
    text = format_dataset(source, question.if_yes)
    note = msgspec.structs.replace(question, statement=statement, source=text).describe()
    if has_waiting_rows:
        note.cause = WAITING_ROWS
    return note


def find_question(notes: Iterable[str], option: str) -> ReadingDoubt | None:
    """Return the question among some notes that an option of the source answers."""
    questions = (each for each in list_doubts(notes) if each.source and option in each.if_yes)
    return next(questions, None)


def build_totals_question(n_rows: int, file: str, line: int) -> ReadingDoubt:
    others = f" (and {n_rows - 1:,} more)" if n_rows > 1 else ""
    statement = f"Line {line} of {file}{others} is labelled like a total."
    question = "Are such rows subtotals, which must be left out?"
    return ReadingDoubt(statement, question, {"totals": SKIP}, {"totals": KEEP}, likely=True)
