"""The questions about how a study reads this device's file."""

from __future__ import annotations

from collections.abc import Sequence

import click

from ...terminal.output import CommandOutput
from ...text.reading_doubt import ReadingDoubt


def ask_about_doubts(out: CommandOutput, doubts: Sequence[ReadingDoubt]) -> dict[str, str]:
    """Ask each question, and return the answers as mapping entries. Neither answer is a default."""
    mapping: dict[str, str] = {}
    for doubt in doubts:
        out.note(doubt.statement)
        is_yes = click.confirm(doubt.question, default=None, err=True)
        mapping |= doubt.if_yes if is_yes else doubt.if_no
    return mapping
