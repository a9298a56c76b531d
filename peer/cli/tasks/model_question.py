"""The choice between a linear model and a neural network for a new task."""

from __future__ import annotations

import click

from protocol.cards.tasks import Task

from ...drafting.model_choice import AUTO_MODEL, ModelQuestion, build_question
from ...drafting.network_view import NetworkView
from ...terminal.output import CommandOutput
from .schema import TableSchema


def prepare_question(
    linear: Task, neural: Task, source: str, table: TableSchema, network: NetworkView
) -> ModelQuestion:
    """Examine the author's file, and word the question about the tasks `linear` and `neural`."""
    from ...worker.model_evidence import examine_file

    evidence = examine_file(linear, source, table.mapping, with_gain=not network.is_mine)
    return build_question(
        linear, neural, is_mine=network.is_mine, time_axis=evidence.time_axis, gain=evidence.gain
    )


def choose_network(
    out: CommandOutput, question: ModelQuestion, *, asks: bool, is_auto: bool
) -> bool:
    """Return True if the task gets the neural network.

    A network discloses more, so it needs an answer or --model auto.
    """
    is_favoured = question.preselected == "network"
    if is_auto:
        out.print_info(question.reason, question.network if is_favoured else question.linear)
        return is_favoured
    if not asks:
        if is_favoured:
            advice = f"To choose the model by such evidence, add --model {AUTO_MODEL}."
            out.print_info(f"A neural network may learn more. {question.reason} {advice}")
        return False
    out.print_info(
        "",
        f"  {out.strong('linear')}   {question.linear}",
        f"  {out.strong('network')}  {question.network}",
        question.reason,
    )
    answers = click.Choice(["linear", "network"], case_sensitive=False)
    answer: str = click.prompt(question.text, question.preselected, type=answers, err=True)
    return answer == "network"
