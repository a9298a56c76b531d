"""Options that set how a device splits its dataset and which model it serves.

Every command that accepts a task has them and only forwards them to the daemon, so they are
collected in the click context.
"""

from __future__ import annotations

from typing import Any, Final

import click

from ...client.models import VARIANTS

OPTIONS: Final[dict[str, dict[str, Any]]] = {
    "--split-by": {
        "metavar": "COLUMN",
        "help": "Keep rows with the same value, such as a patient id, on one side of the split. For pictures and sounds: folder.",
    },
    "--split-time": {
        "metavar": "COLUMN",
        "help": "Hold out the latest rows according to this date or number.",
    },
    "--sample-weight": {
        "metavar": "COLUMN",
        "help": "Weight this device's training rows by a column; '' removes the weights.",
    },
    "--use": {
        "type": click.Choice(VARIANTS),
        "help": "Model that this device serves, as in `chinwag model use` (default: auto, or shared with --epsilon).",
    },
    "--class-weight": {
        "type": click.Choice(("balanced", "none")),
        "help": "Weight all classes equally in this device's predictions. --balance-classes changes the training of trees instead.",
    },
    "--threshold": {
        "type": click.FloatRange(0, 1, min_open=True, max_open=True),
        "help": "Predict the positive class of a binary task when its probability exceeds this value (default: 0.5).",
    },
    "--positive": {
        "metavar": "CLASS",
        "help": "Class to which --threshold applies (default: the second, unless the first has under a quarter of the rows). It is stored with the threshold.",
    },
}


def add_evaluation_options(command: Any) -> Any:
    """Add the options that control the train/test split and the choice of prediction model to a
    click command.
    """
    for flag, settings in reversed(OPTIONS.items()):
        command = click.option(flag, expose_value=False, callback=_collect, **settings)(command)
    return command


def add_variant_options(command: Any) -> Any:
    """Add the --use and --personalized options, which choose between the shared, personalized and
    local models, to a click command.
    """
    command = click.option(
        "--use",
        type=click.Choice(VARIANTS),
        help="Model to use (default: as set by `chinwag model use`).",
    )(command)
    return click.option(
        "--personalized",
        is_flag=True,
        help="Adapt the shared model to this device's training rows.",
    )(command)


def resolve_variant(use: str | None, personalized: bool) -> str | None:
    """Return the model variant selected by --use or --personalized, or None if neither was given.
    Raise UsageError if they conflict.
    """
    if personalized and use not in (None, "personalized"):
        raise click.UsageError(f"--personalized contradicts --use {use}.")
    return "personalized" if personalized else use


def get_evaluation_fields() -> dict[str, Any]:
    """Return the current command's train/test split and model selection options as fields of the
    API request that accepts a task.
    """
    context = click.get_current_context(silent=True)
    return dict(context.meta.get(__name__, {})) if context is not None else {}


def _collect(context: click.Context, option: click.Parameter, value: Any) -> None:
    if value is not None:
        context.meta.setdefault(__name__, {})[option.name] = value
