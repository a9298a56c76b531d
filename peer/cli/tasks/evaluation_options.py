"""Options that set how a device splits its dataset and which model it serves.

Every command that accepts a task has them and only forwards them to the daemon, so they are collected in the click context.
"""

from __future__ import annotations

from typing import Any, Final

import click

from ..output import CommandOutput

VARIANTS: Final = ("shared", "personalized", "local", "best")

OPTIONS: Final[dict[str, dict[str, Any]]] = {
    "--split-by": {"metavar": "COLUMN", "help": "Keep rows with the same value, such as a patient id, on one side of the split."},
    "--split-time": {"metavar": "COLUMN", "help": "Hold out the latest rows according to this date or number."},
    "--sample-weight": {"metavar": "COLUMN", "help": "Trees: weight this device's training rows by a column; '' removes the weights."},
    "--use": {"type": click.Choice(VARIANTS), "help": "Model that this device serves, as in `chinwag model use` (default: shared)."},
    "--class-weight": {"type": click.Choice(("balanced", "none")), "help": "Weight all classes equally in this device's predictions."},
    "--threshold": {
        "type": click.FloatRange(0, 1, min_open=True, max_open=True),
        "help": "Predict the positive class of a binary task when its probability exceeds this value (default: 0.5).",
    },
}


def add_evaluation_options(command: Any) -> Any:
    """Add the options that control the train/test split and the choice of prediction model to a click command."""
    for flag, settings in reversed(OPTIONS.items()):
        command = click.option(flag, expose_value=False, callback=_collect, **settings)(command)
    return command


def add_variant_options(command: Any) -> Any:
    """Add the --use and --personalized options, which choose between the shared, personalized and local models, to a click command."""
    command = click.option("--use", type=click.Choice(VARIANTS), help="Model to use (default: as set by `chinwag model use`).")(command)
    return click.option("--personalized", is_flag=True, help="Adapt the shared model to this device's training rows.")(command)


def resolve_variant(use: str | None, personalized: bool) -> str | None:
    """Return the model variant selected by --use or --personalized, or None if neither was given. Raise UsageError if they conflict."""
    if personalized and use not in (None, "personalized"):
        raise click.UsageError(f"--personalized contradicts --use {use}.")
    return "personalized" if personalized else use


def get_evaluation_fields() -> dict[str, Any]:
    """Return the current command's train/test split and model selection options as fields of the API request that accepts a task."""
    context = click.get_current_context(silent=True)
    return dict(context.meta.get(__name__, {})) if context is not None else {}


def _collect(context: click.Context, option: click.Parameter, value: Any) -> None:
    if value is not None:
        context.meta.setdefault(__name__, {})[option.name] = value


def prepare(out: CommandOutput, chosen: dict[str, Any]) -> None:
    """Exclude the column that groups rows for the train/test split (--split-by), such as a patient id, from a new task's features."""
    if (column := get_evaluation_fields().get("split_by")) and column not in chosen["drop"]:
        chosen["drop"] = (*chosen["drop"], column)


def edit_acceptance(out: CommandOutput, card: dict[str, Any], fields: dict[str, Any], chosen: dict[str, Any]) -> None:
    """Turn on automatic model selection when the user joins a supervised task interactively without passing --use.

    The device then predicts with whichever of the shared, personalized and local models wins in cross-validation.
    """
    is_prompted = out.is_terminal and not click.get_current_context().params.get("is_sure")
    if is_prompted and card["target"] and card.get("decision") != "accepted" and "use" not in fields:
        fields["use"] = "best"
        out.print_info(
            "This device will predict with the best of the shared, personalized and local models, which sends nothing more. "
            "To keep the shared model, add --use shared."
        )
