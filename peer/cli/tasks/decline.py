"""The `chinwag task decline` command, which dismisses other members' invitations to take part in a
learning task.
"""

from __future__ import annotations

import shlex
import time

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...terminal.output import get_output
from ...text.formatting import format_duration
from ..root_command import Command
from ..vertical.options import reject_horizontal_options
from ..vertical.selection import find_vertical_task


@click.command(cls=Command, short_help="Decline a task, or all tasks from its author.")
@click.argument("task", required=False)
@click.option(
    "--forever", is_flag=True, help="Hide all current and future requests from the author of TASK."
)
@click.option(
    "--undo",
    is_flag=True,
    help="Restore the request for TASK, or all requests from the device with that name.",
)
def decline(task: str | None, forever: bool, undo: bool) -> None:
    """Dismiss the request to take part in TASK. This device contributes nothing, and a task that
    expects it stops waiting.

    You can still accept the task later. Without TASK, list the declined tasks and devices.
    """
    out = get_output()
    control = Control.of(out.home)
    if forever and undo:
        raise click.UsageError("--forever and --undo cannot be combined.")
    if task is None:
        if forever or undo:
            raise click.UsageError("Name a task.")
        declined, now = routes.DECLINED.call(control), time.time()
        lines = [
            f"{entry.name} by {entry.author_name}: declined {format_duration(now - entry.at)} ago"
            for entry in declined.tasks
        ]
        lines += [
            f"{entry.name}: all requests blocked {format_duration(now - entry.at)} ago"
            for entry in declined.devices
        ]
        out.print_result(unwrap_response(declined), *(lines or ["Nothing was declined."]))
        if lines:
            out.next("chinwag task decline --undo NAME", "to be asked again")
    elif (vertical := find_vertical_task(out, task)) is not None:
        reject_horizontal_options()
        answer = routes.LEAVE_VERTICAL_TASK.call(control, vertical.id)
        out.print_result(
            unwrap_response(answer), f"Declined {vertical.name}. The other side is notified."
        )
    elif undo:
        out.print_result(
            unwrap_response(routes.UNDO_DECLINE.call(control, task)), f"{task} may ask again."
        )
    else:
        decision = routes.DECLINE_TASK.call(control, task, body={"forever": forever})
        if forever:
            message = f"All requests from the author of {task} are now hidden."
        else:
            message = f"Declined {task} for now."
        out.print_result(unwrap_response(decision), message)
        out.next(f"chinwag task decline --undo {shlex.quote(task)}", "to be asked again")
