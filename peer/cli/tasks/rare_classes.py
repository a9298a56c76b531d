"""The decision of `chinwag task new` about labels that only a few of the author's rows have."""

from __future__ import annotations

import shlex
from collections.abc import Collection
from typing import TYPE_CHECKING

import click

from ...home.config import Home
from ...home.own_devices import owns_all_devices
from ...tabular.profiling.dataset_profile import CardFields, DataReport
from ...tabular.profiling.rare_classes import describe_rare_classes, find_rare_classes, omit_classes
from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit

if TYPE_CHECKING:
    from .option_records import NewOptions


def settle_rare_classes(
    out: CommandOutput,
    task: str,
    profile: DataReport,
    fields: CardFields,
    named: Collection[str],
    chosen: NewOptions,
) -> tuple[CardFields, list[str]]:
    """Remove the rare classes that the author has not named and does not ask for at the prompt.

    Return the fields, and a warning with the command that adds those classes to the task later.
    Raises ControlError if too little would remain to learn from.
    """
    rare = find_rare_classes(fields, profile.classes, named)
    # A task with noise lists only the classes that its author declares.
    if not rare or chosen.epsilon is not None or owns_all_devices(Home(out.home)):
        return fields, []
    target = fields.target.name
    description = describe_rare_classes(target, rare)
    if out.is_terminal and not chosen.is_sure and _ask_once(description):
        return fields, []
    if target in chosen.target[1:]:
        options = [f"--category={target}={label}" for label in rare]
    else:
        options = [f"--class={label}" for label in rare]
    is_majority = 2 * sum(rare.values()) > sum(profile.classes.values())
    if is_majority or len(fields.target.classes) - len(rare) < 2:
        problem = f"{description} Without them, too little remains to learn from, so name them."
        raise ControlError(problem, out.settings.extend_command(*options), Exit.USAGE)
    command = shlex.join(["chinwag", "task", "revise", task, *options])
    if any("," in label for label in rare):  # A revision would split such a label.
        command = shlex.join(["chinwag", "task", "accept", task, "--propose"])
    warning = f"{description} The task leaves their rows out. To learn them, run: {command}"
    return omit_classes(fields, rare), [warning]


def _ask_once(description: str) -> bool:
    """Ask whether to list rare classes. A task that is drafted again, after the answer to a doubt,
    keeps the answer.
    """
    answers: dict[str, bool] = click.get_current_context().meta.setdefault(__name__, {})
    if description not in answers:
        click.echo(description, err=True)
        question = "List them in the task, so that it learns them?"
        answers[description] = click.confirm(question, default=False, err=True)
    return answers[description]
