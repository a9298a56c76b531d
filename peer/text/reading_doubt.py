"""A question to an owner about the reading of a column, with the mapping for either answer.

The reader reports a doubt as a note that carries this record. Running work only shows the note.
Work that is about to share rows calls `require_answers`, whose error carries the records too, so
that a prompt or the page can ask.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final
from urllib.parse import quote

import msgspec
from msgspec import Struct

from .errors import ControlError, Exit
from .user_messages import UserMessage, add_hint, join_messages

DOUBTFUL_READING: Final = "doubtful-reading"
"""The cause of the note on a doubt, by which a task's status selects it."""

WAITING_ROWS: Final = "waiting-rows"
"""The cause of the note on a question for whose answer some rows wait."""

CommandFormatter = Callable[[Mapping[str, str]], str]
"""A function that returns the command or the argument with which mapping entries are given."""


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

    A question about a whole table has a `source`. Its answers are options of that source instead of
    mapping entries, and its dataset stores them. `likely` is the answer that is preselected, if one
    is likelier. The rows are read accordingly until the owner answers.
    """

    statement: str
    question: str
    if_yes: dict[str, str]
    if_no: dict[str, str]
    proof: str = ""
    year: YearQuestion | None = None
    source: str = ""
    likely: bool | None = None
    commands: tuple[str, ...] = ()
    """The commands for yes and no, once a note has offered them."""

    def format_source(self, options: Mapping[str, str]) -> str:
        """Return the source with the options that state an answer."""
        pairs = (f"#{name}={quote(value, safe=', ()')}" for name, value in options.items())
        return self.source + "".join(pairs)

    def format_addition(self, options: Mapping[str, str]) -> str:
        """Return the command that stores an answer about a whole table."""
        return shlex.join(["chinwag", "data", "add", self.format_source(options)])

    def describe(self, format_command: CommandFormatter | None = None) -> UserMessage:
        """Return a note with the command for either answer, by default those that it has."""
        if format_command is None and self.commands:
            return self._offer("If so:", *self.commands)
        if self.source or format_command is None:
            format_command = self.format_addition
        return self._offer("If so:", format_command(self.if_yes), format_command(self.if_no))

    def describe_sources(self) -> UserMessage:
        """Return a note with the source for either answer, for a file that is no dataset."""
        yes, no = (shlex.quote(self.format_source(each)) for each in (self.if_yes, self.if_no))
        return self._offer("If so, name the file as", yes, no)

    def _offer(self, introduction: str, yes: str, no: str) -> UserMessage:
        commands = f"{introduction} {yes}   If not: {no}"
        question = self.question
        if self.year is not None:
            question += " An earlier latest year moves more of them."
        note = add_hint(self.statement, f"{question} {commands}", cause=DOUBTFUL_READING)
        return attach_doubts(note, [msgspec.structs.replace(self, commands=(yes, no))])


def attach_doubts(message: UserMessage, doubts: Sequence[ReadingDoubt]) -> UserMessage:
    message.doubts = msgspec.to_builtins(list(doubts))
    return message


def list_doubts(messages: Iterable[str]) -> list[ReadingDoubt]:
    """Return the distinct doubts that notes or errors carry."""
    records = [each for text in messages if isinstance(text, UserMessage) for each in text.doubts]
    doubts = msgspec.convert(records, list[ReadingDoubt])
    return list({doubt.statement: doubt for doubt in doubts}.values())


def spell_out_questions(note: str) -> str:
    """Return a note as it is, or else its questions with the commands for both answers."""
    questions = [doubt.describe() for doubt in list_doubts([note]) if doubt.commands]
    return join_messages(*questions) if questions else note


def collect_proofs(doubts: Iterable[ReadingDoubt]) -> dict[str, str]:
    """Return the mapping entries for the doubts that the file itself answers."""
    return {key: value for doubt in doubts if doubt.proof for key, value in doubt.if_yes.items()}


def format_map_options(entries: Mapping[str, str]) -> str:
    return " ".join(f"--map {shlex.quote(f'{key}={value}')}" for key, value in entries.items())


def describe_mappings(doubts: Iterable[ReadingDoubt]) -> list[UserMessage]:
    """Return each doubt with the Python argument for either answer."""
    return [doubt.describe(lambda entries: f"mapping={entries}") for doubt in doubts]


def require_answers(doubts: Sequence[ReadingDoubt], command: str) -> None:
    """Raise ControlError if there is an open doubt. `command` takes the answers as `--map`."""
    if not doubts:
        return
    first, *others = doubts
    statements = [f"{first.statement} {first.question}"]
    statements += [f"Also, {doubt.describe(format_map_options)}" for doubt in others]
    plain = "The file can be read in more than one way. Answer the questions, and try again."
    sentence = attach_doubts(UserMessage("\n".join(statements), plain), doubts)
    steps = [f"{command} {format_map_options(entries)}" for entries in (first.if_yes, first.if_no)]
    if first.source:
        steps = [first.format_addition(options) for options in (first.if_yes, first.if_no)]
    raise ControlError(sentence, f"{steps[0]}   if so; if not: {steps[1]}", Exit.SCHEMA)
