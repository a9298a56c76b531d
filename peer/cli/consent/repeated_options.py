"""The repetition of typed options in the accepting command that an error advises.

Without them, the advised command would accept on other terms, or with another file or columns.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import pairwise
from typing import Final, NamedTuple

from ...terminal.output import get_output
from ...text.errors import ControlError
from ...text.formatting import format_list
from ...text.password_redaction import redact_passwords

_FLAGS: Final = (
    "--not-on-battery",
    "--not-metered",
    "--no-terms",
    "--no-propose",
    "--review",
    "--no-review",
    "--optional",
)
_TERMS: Final = ("--only", "--hours", "--every", "--until")
_FILE_OPTIONS: Final = ("--data", "--sheet", "--header", "--pivot", "--carry")
_DATA_OPTIONS: Final = (
    "--map",
    "--holdout",
    "--class",
    "--cluster",
    "--predictions",
    "--text",
    "--encoder",
    "--test",
    "--split-by",
    "--split-time",
    "--sample-weight",
    "--use",
    "--class-weight",
    "--threshold",
    "--positive",
    "--timezone",
    "--duplicates",
)
_MEASURE_OPTIONS: Final = ("--unit", "--readings")
"""The options that `task accept` takes only as mapping entries."""

_ACCEPT_FLAGS: Final = (
    "--propose",
    "--without-rows",
    "--at-once",
    "--share-rare-columns",
    "--no-share-rare-columns",
    "--disclose-values",
    "--reuse-identifiers",
)
"""The flags that `data map` lacks."""

_STUDY_OPTIONS: Final = (*_FILE_OPTIONS, "--map", "--unit", "--optional", "--review", "--no-review")

_ACCEPTING_COMMAND: Final = re.compile(
    r"""chinwag (?P<verb>study accept|task accept|data map) (?:'[^']*'|"[^"]*"|[^\s'"`])+"""
)


class _TypedOption(NamedTuple):
    """An option on the command line. A flag has no value."""

    name: str
    value: str | None = None

    def format(self) -> str:
        return self.name if self.value is None else shlex.join([self.name, self.value])

    def is_settled_by(self, advice: str) -> bool:
        """Return True if the advice already holds this option, or deliberately another choice."""
        from ...tabular.mapping.column_names import UNIT_KEY_SUFFIX

        words = advice.replace("`", " ").split()
        key = re.escape(str(self.value).rpartition("=")[0])
        if self.name == "--map":
            return re.search(f"--map '?{key}=", advice) is not None
        if self.name == "--unit":
            return re.search(f"--unit '?{key}=|--map '{key}{UNIT_KEY_SUFFIX}=", advice) is not None
        if self.name == "--no-propose" and "--propose" in words:
            return True
        return ("--data" if self.name in _FILE_OPTIONS else self.name) in words


@contextmanager
def repeat_typed_options(entries: Sequence[str] = ()) -> Iterator[None]:
    """Add the typed options to the accepting commands that an error advises. `entries` are mapping
    entries that were typed without `--map`.
    """
    try:
        yield
    except ControlError as error:
        options = _list_typed_options(get_output().settings.words)
        options += [_TypedOption("--map", entry) for entry in entries]
        complete = partial(_complete_command, options)
        if error.next is not None:
            error.next = _ACCEPTING_COMMAND.sub(complete, error.next)
        # Only a quoted command has an end that cannot be confused with punctuation.
        error.sentence = re.sub(f"(?<=`){_ACCEPTING_COMMAND.pattern}", complete, error.sentence)
        unknown = sorted({option.name for option in options}.difference(_STUDY_OPTIONS))
        if unknown and "chinwag study accept" in (error.next or ""):
            error.sentence += f" A study cannot be accepted with {format_list(unknown)}."
        raise


def _list_typed_options(words: Sequence[str]) -> list[_TypedOption]:
    options = []
    for word, following in pairwise([*words, ""]):
        name, equals, value = word.partition("=")
        if name in (*_TERMS, *_FILE_OPTIONS, *_DATA_OPTIONS, *_MEASURE_OPTIONS):
            options.append(_TypedOption(name, value if equals else following))
        elif word in (*_FLAGS, *_ACCEPT_FLAGS):
            options.append(_TypedOption(word))
    return options


def _complete_command(options: Sequence[_TypedOption], command: re.Match[str]) -> str:
    options = [option for option in options if _is_repeated(option.name, command)]
    rest = command.string[command.end() :].partition("chinwag ")[0]
    missing = [option.format() for option in options if not option.is_settled_by(rest)]
    return redact_passwords(" ".join([command[0], *missing]))


def _is_repeated(name: str, command: re.Match[str]) -> bool:
    """Return True if an advised command has an option, and gets its value in no other way."""
    if command["verb"] == "data map":
        # That advice carries the file and the mapping itself.
        return name in (*_TERMS, *_FLAGS)
    if command["verb"] == "study accept":
        return name in _STUDY_OPTIONS
    if name == "--map":
        # A preceding `data map` stores the repaired mapping, which the failed one must not replace.
        before = command.string[: command.start()]
        return not (before.startswith("chinwag data map") and before.endswith("then run: "))
    return name not in _MEASURE_OPTIONS
