"""The `chinwag task dismiss` command, which hides doubts about data that the owner has checked."""

from __future__ import annotations

import shlex
from typing import get_args

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...status.doubt_kinds import DoubtKind
from ...terminal.output import get_output
from ...text.formatting import plural
from ..root_command import Command


@click.command(cls=Command, short_help="Hide doubts about data that is right.")
@click.argument("task")
@click.argument("kind", required=False, type=click.Choice(get_args(DoubtKind)))
@click.option("--undo", is_flag=True, help="Show the dismissed doubts again.")
def dismiss(task: str, kind: str | None, undo: bool) -> None:
    """Hide the doubts that `status` has about this device's data for TASK, or those of one kind.

    A doubt returns when its cause changes. The rows are used as before, and nothing is sent.
    """
    out = get_output()
    answer = routes.DISMISS_DOUBTS.call(
        Control.of(out.home), task, body={"kind": kind, "undo": undo}
    )
    count = plural(len(answer.texts), "doubt")
    summary = f"Restored {count}." if undo else f"Dismissed {count} until the cause changes."
    out.print_result(unwrap_response(answer), summary)
    if not undo:
        command = shlex.join(["chinwag", "task", "dismiss", answer.name, "--undo"])
        out.next(command, "to show dismissed doubts again")
