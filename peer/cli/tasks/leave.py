"""The `chinwag leave` command, which withdraws this device from a task."""

from __future__ import annotations

import click

from ...local_api.api_client import Control
from ...terminal.output import get_output
from ..activity_handlers import create_handler
from ..consent.standing_consent import offer_to_end_standing_consent
from ..root_command import Command, yes_option
from .options import at_once_option
from .resolve import resolve_activity


@click.command(cls=Command, short_help="Stop contributing to a task or study.")
@click.argument("task")
@click.option(
    "--keep-model",
    "erase",
    flag_value=False,
    default=False,
    type=bool,
    help="Keep the model for predictions (this is the default).",
)
@click.option(
    "--erase",
    "erase",
    flag_value=True,
    type=bool,
    help="Delete the model, the rows that `fit` has stored, and all other local state of the task.",
)
@at_once_option
@yes_option
def leave(task: str, erase: bool, at_once: bool, is_sure: bool) -> None:
    """Stop contributing to TASK.

    The other devices rebuild their model without this device's rows once they hear of it, so keep
    the device on until then. With secure aggregation, enough devices must remain, and with batched
    updates three of them must have new rows unless you add --at-once. The command reports whether
    the rows were removed.
    """
    out = get_output()
    control = Control.of(out.home)
    activity = resolve_activity(out, control, task)
    create_handler(out, control, activity).leave(
        task, erase=erase, at_once=at_once, is_sure=is_sure
    )
    offer_to_end_standing_consent(out, activity.author, is_sure=is_sure)
