"""The questions about how a study reads this device's file."""

from __future__ import annotations

from collections.abc import Sequence

import click

from ...terminal.output import CommandOutput
from ...text.reading_doubt import ReadingDoubt


def ask_about_doubts(out: CommandOutput, doubts: Sequence[ReadingDoubt]) -> dict[str, str]:
    """Ask each question, and return the answers as mapping entries. No answer is a default."""
    mapping: dict[str, str] = {}
    for doubt in doubts:
        out.note(doubt.statement)
        if doubt.year:
            years = click.IntRange(doubt.year.low, doubt.year.high)
            mapping[doubt.year.key] = str(click.prompt(doubt.year.question, type=years, err=True))
        else:
            is_yes = click.confirm(doubt.question, default=None, err=True)
            mapping |= doubt.if_yes if is_yes else doubt.if_no
    return mapping
