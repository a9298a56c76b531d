"""The labels in a task's file that are none of its classes. Their rows are skipped."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from protocol.cards.task_revisions import accepts_classes
from protocol.cards.tasks import Task

from ..text.formatting import format_list, plural
from ..text.user_messages import UserMessage, add_hint

MIN_UNNAMED_ROWS: Final = 5
"""The fewest rows with which a label reaches a card unless the owner names it. A rarer one could
identify a person.
"""


class UnknownLabel(Struct, frozen=True):
    """A label of the column `target`. `meaning` is the class that it seems to misspell, if any."""

    target: str
    text: str
    n_rows: int
    meaning: str | None = None


def can_propose(task: Task, labels: Sequence[UnknownLabel]) -> bool:
    """Return True if a participant may add all the labels, so that the author is not needed."""
    has_other_targets = any(label.target != task.target.name for label in labels)
    return bool(task.is_extensible) or (accepts_classes(task) and not has_other_targets)


def list_revision_options(task: Task, labels: Sequence[UnknownLabel]) -> list[str]:
    """Return the options of `chinwag task revise` that add each label to its own target."""
    options = []
    for label in labels:
        if label.target == task.target.name:
            options.append(f"--class={label.text}")
        else:
            options.append(f"--category={label.target}={label.text}")
    return options


def list_proposal_options(labels: Sequence[UnknownLabel]) -> list[str]:
    """Return the options of `chinwag task accept` that add the labels. A rare one must be named."""
    rare = [f"--class={label.text}" for label in labels if label.n_rows < MIN_UNNAMED_ROWS]
    return ["--propose", *rare]


def suggest_addition(task: Task, labels: Sequence[UnknownLabel]) -> str:
    """Return the step that makes classes of the labels."""
    if can_propose(task, labels):
        return shlex.join(["chinwag", "task", "accept", task.name, *list_proposal_options(labels)])
    command = ["chinwag", "task", "revise", task.name, *list_revision_options(task, labels)]
    return f"ask its author for {shlex.join(command)}"


def describe_unknown_labels(labels: Sequence[UnknownLabel], task_name: str) -> UserMessage:
    """Count the skipped rows, and name the less likely of the two repairs."""
    rows = plural(sum(label.n_rows for label in labels), "row is", "rows are")
    texts = format_list([repr(label.text) for label in labels])
    statement = f"{rows} skipped, because the task has no class {texts}."
    guesses = [f"{label.text!r} may mean {label.meaning!r}" for label in labels if label.meaning]
    if guesses:
        return add_hint(
            f"{statement} {format_list(guesses)}.",
            f"For a class of its own, accept the task again with {shlex.join(list_proposal_options(labels))}.",
        )
    entry = f"{labels[0].target}:{labels[0].text}=CLASS"
    command = shlex.join(["chinwag", "data", "map", task_name, entry])
    return add_hint(statement, f"If that is another name for one of its classes: {command}")
