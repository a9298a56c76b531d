"""The prompt at which the author of a new task chooses a linear model or a neural network."""

from __future__ import annotations

from collections.abc import Mapping

import click

from protocol.cards.tasks import Task

from ...drafting.model_choice import build_question
from ...terminal.output import CommandOutput


def ask_for_network(
    out: CommandOutput,
    linear: Task,
    neural: Task,
    source: str,
    mapping: Mapping[str, str],
    *,
    is_mine: bool,
) -> bool:
    """Return True if the author prefers the task `neural` to the task `linear`."""
    from ...worker.model_evidence import examine_file

    evidence = examine_file(linear, source, mapping, with_gain=not is_mine)
    question = build_question(
        linear, neural, is_mine=is_mine, time_axis=evidence.time_axis, gain=evidence.gain
    )
    out.print_info(
        "",
        f"  {out.strong('linear')}   {question.linear}",
        f"  {out.strong('network')}  {question.network}",
        question.reason,
    )
    answers = click.Choice(["linear", "network"], case_sensitive=False)
    answer: str = click.prompt(question.text, question.preselected, type=answers, err=True)
    return answer == "network"
