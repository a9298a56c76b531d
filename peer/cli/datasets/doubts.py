"""The questions about how a task or study reads this device's file."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import click

from ...client import routes
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput
from ...text.errors import ControlError
from ...text.reading_doubt import ReadingDoubt, list_doubts, require_answers


def ask_about_doubts(out: CommandOutput, doubts: Sequence[ReadingDoubt]) -> dict[str, str]:
    """Ask each question, and return the answers as mapping entries. An answer about a whole table
    is stored in its dataset instead.
    """
    mapping: dict[str, str] = {}
    for doubt in doubts:
        out.note(doubt.statement)
        if doubt.year:
            years = click.IntRange(doubt.year.low, doubt.year.high)
            mapping[doubt.year.key] = str(click.prompt(doubt.year.question, type=years, err=True))
            continue
        is_yes = click.confirm(doubt.question, default=doubt.likely, err=True)
        answer = doubt.if_yes if is_yes else doubt.if_no
        if doubt.source:
            body = {"source": doubt.format_source(answer)}
            routes.ADD_DATASET.call(Control.of(out.home), body=body)
        else:
            mapping |= answer
    return mapping


def settle_doubts(out: CommandOutput, doubts: Sequence[ReadingDoubt]) -> dict[str, str]:
    """Return the owner's answers. If nobody can be asked, raise ControlError with the typed command
    and either answer.
    """
    if not _may_ask(out):
        require_answers(doubts, out.settings.extend_command())
    return ask_about_doubts(out, doubts)


def send_with_answers[T](
    out: CommandOutput,
    send: Callable[[dict[str, str]], T],
    entries: dict[str, str],
    *,
    is_repeatable: bool,
) -> T:
    """Call `send` with the mapping `entries`. While the daemon refuses because of doubts, ask the
    owner and add the answers to `entries`. Unless the typed command `is_repeatable` with `--map`, a
    script gets the daemon's commands.
    """
    while True:
        try:
            return send(entries)
        except ControlError as error:
            doubts = list_doubts([error.sentence])
            if not doubts or not (is_repeatable or _may_ask(out)):
                raise
            entries |= settle_doubts(out, doubts)


def _may_ask(out: CommandOutput) -> bool:
    """Return True if somebody can answer a prompt. `--yes` confirms, but answers no doubt."""
    return out.is_terminal and not click.get_current_context().params.get("is_sure")
