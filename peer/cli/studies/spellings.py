"""The part of `chinwag study accept` that shows the values that the study spells differently, and
asks what they mean.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

import click

from ...terminal.output import CommandOutput

if TYPE_CHECKING:
    from ...web.routes.datasets import UnmatchedValue


def ask_for_meanings(out: CommandOutput, unmatched: Sequence[UnmatchedValue]) -> dict[str, str]:
    """Ask which of the study's values each differing one stands for, and return the answers as
    mapping entries.
    """
    mapping = {}
    for entry in unmatched:
        choices = entry.choices
        numbered = "   ".join(
            f"{number}) {choice}" for number, choice in enumerate(choices, start=1)
        )
        out.note(
            f"What does {entry.value!r} mean in {entry.column}?   {numbered}   0) a category of its own"
        )
        meaning = click.prompt(
            "Choose", default="0", value_proc=partial(_parse_choice, choices), err=True
        )
        if meaning:
            mapping[f"{entry.column}:{entry.value}"] = meaning
    return mapping


def _parse_choice(choices: Sequence[str], answer: str) -> str:
    """Return the choice that `answer` gives by its number or its name, or "" for the number 0.
    Raises BadParameter.

    The numbers take precedence, because the choices may be numbers themselves.
    """
    answer = answer.strip()
    for number, choice in enumerate(["", *choices]):
        if answer == str(number):
            return choice
    for choice in choices:
        if answer.casefold() == choice.casefold():
            return choice
    raise click.BadParameter(
        f"enter a number from 0 to {len(choices)}, or one of the listed values"
    )


def suggest_mapping(out: CommandOutput, unmatched: Sequence[UnmatchedValue]) -> str:
    """Return the current command with a --map option for the first differing value."""
    first = unmatched[0]
    return out.settings.extend_command("--map", f"{first.column}:{first.value}=VALUE")


def advise_recoding(study: str) -> str:
    """Return the advice for spellings that are noticed after a batched study has read the rows."""
    definition = "recode(COLUMN, ('A', 'YOUR_A') = 'A', ('B', 'YOUR_B') = 'B')"
    return (
        "The study has read these rows already. With another mapping, its next refresh needs new rows on several sites, or permanent waivers. "
        f'The analyst can merge spellings without either: chinwag study define NAME "{definition}" --study {shlex.quote(study)}'
    )
