"""A question to an owner about the reading of a column, with the mapping for either answer."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from msgspec import Struct

from .user_messages import UserMessage, add_hint

DOUBTFUL_READING: Final = "doubtful-reading"
"""The cause of the note on a doubt, by which a task's status selects it."""


class YearQuestion(Struct, frozen=True):
    """A question for a year from `low` to `high`, which becomes the value of the mapping `key`."""

    question: str
    key: str
    low: int
    high: int


class ReadingDoubt(Struct, frozen=True):
    """A reading of a column that may be wrong.

    The mapping entries `if_yes` and `if_no` state either answer, and so end the doubt.
    If the file itself shows that the answer to the `question` is yes, `proof` says so. Prompts and
    the page ask for the `year` instead, if there is one, because yes only supplies a likely year.
    """

    statement: str
    question: str
    if_yes: dict[str, str]
    if_no: dict[str, str]
    proof: str = ""
    year: YearQuestion | None = None

    def describe(self, format_command: Callable[[Mapping[str, str]], str]) -> UserMessage:
        """Return a note with the command for either answer."""
        commands = f"If so: {format_command(self.if_yes)}   If not: {format_command(self.if_no)}"
        question = self.question
        if self.year is not None:
            question += " An earlier latest year moves more of them."
        return add_hint(self.statement, f"{question} {commands}", cause=DOUBTFUL_READING)
