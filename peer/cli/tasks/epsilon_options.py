"""The `--epsilon` option of `chinwag task new`, which enables differential privacy.

It also removes all values derived from the author's data from the task definition.
"""

from __future__ import annotations

from typing import Any, Final

import click

from ...api_client import ControlError, Exit
from ...privacy.accounting import MAX_EPSILON, MIN_EPSILON
from ..output import CommandOutput

NEW_OPTIONS: Final = [
    click.option(
        "--epsilon",
        type=click.FloatRange(MIN_EPSILON, MAX_EPSILON),
        help="Train once with differential privacy; smaller is more private. Declare --class and --category; --range saves budget.",
    )
]


def prepare(out: CommandOutput, chosen: dict[str, Any]) -> None:
    """If --epsilon is given, set the other task options that differential privacy requires. Raise UsageError on conflicting options."""
    if chosen["epsilon"] is None:
        return
    if chosen["privacy"] == "open" or chosen["updates"] == "immediate" or chosen["propose"] or chosen.get("join_on"):
        raise click.UsageError("--epsilon cannot be combined with --privacy open, --updates immediate, --propose or --join-on.")
    chosen |= {"privacy": "sums", "updates": "batched", "propose": False, "min_rows": 1, "has_gaps": True}


def edit_card(out: CommandOutput, card: dict[str, Any], chosen: dict[str, Any]) -> None:
    """Add the privacy parameter epsilon to a draft task definition.

    Classes and categories inferred from the author's data would leak information, so those given on the command line replace them.
    """
    if chosen.get("epsilon") is None:
        return
    from ...tabular.dp_task_schema import make_private_card
    from .card import group_values, split_values

    classes, declared = sorted(set(split_values(chosen["classes"]))), group_values(chosen["texts"])
    found = {column["source"]: column["texts"] for column in card["columns"] if column.get("is_other")}
    missing = ["--class", ",".join(card["target"]["classes"])] if set(card["target"]["classes"]) - set(classes) else []
    for source in sorted(name for name in found if not declared.get(name)):
        missing += ["--category", f"{source}={','.join(sorted(filter(None, found[source])))}"]
    if missing:
        problem = "With --epsilon, classes and categories are not taken from your rows. Declare those that are public knowledge."
        raise ControlError(problem, out.settings.extend_command(*missing), Exit.USAGE)
    card |= make_private_card(card, chosen["epsilon"], classes, declared)
