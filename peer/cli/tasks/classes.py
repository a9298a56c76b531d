"""The `chinwag task classes` command, which lists and changes the classes of a device's pictures,
sounds or texts.
"""

from __future__ import annotations

import shlex
from typing import Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...client.task_lookup import fetch_task
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...text.formatting import format_list
from ..root_command import Command, yes_option
from .display import require_consent

STATES: Final = {
    "shared": "shared",
    "waiting": "waiting to be shared",
    "learned": "learned from others",
    "withdrawn": "leaves the shared model with the next update",
    "listed": "named in the task",
}


@click.command(cls=Command, short_help="List, rename, merge or delete a task's classes.")
@click.argument("name", metavar="TASK")
@click.option(
    "--rename",
    "renaming",
    nargs=2,
    metavar="OLD NEW",
    help="Move this device's examples to the class NEW. If it exists, the two are merged.",
)
@click.option("--delete", "deleted", metavar="CLASS", help="Delete this device's examples of it.")
@yes_option
def classes(
    name: str, renaming: tuple[str, str] | None, deleted: str | None, is_sure: bool
) -> None:
    """List the classes of TASK, which learns from pictures, sounds or text, with this device's
    number of examples.

    A change applies only to this device's examples, and never alters your own folder or table. If
    the examples were shared, the others see the change once you approve it.
    """
    if renaming is not None and deleted is not None:
        raise click.UsageError("Give either --rename or --delete.")
    out = get_output()
    control = Control.of(out.home)
    task = fetch_task(control, name)
    if renaming is not None:
        _rename(out, control, task.id, *renaming, is_sure=is_sure)
    if deleted is None:
        listed = routes.CLASSES.call(control, task.id)
    else:
        require_consent(out, is_sure, f"Delete this device's examples of {deleted}?")
        listed = routes.DELETE_CLASS.call(control, task.id, body={"label": deleted})
    rows = [["class", "examples here", "state"]]
    rows += [[each.label, f"{each.examples:,}", STATES[each.state]] for each in listed.classes]
    out.print_result(unwrap_response(listed), *out.table(rows), *listed.notes)
    is_unsent = any(each.state in ("waiting", "withdrawn") for each in listed.classes)
    if is_unsent and task.updates in ("batched", "per-site"):
        out.next(shlex.join(["chinwag", "approve", task.name]), "to share the changes now")


def _rename(
    out: CommandOutput, control: Control, task: str, former: str, label: str, *, is_sure: bool
) -> None:
    body = {"former": former, "label": label}
    taught = routes.RENAME_CLASS.call(control, task, body=body)
    if taught.question is None:
        return
    if taught.similar:
        out.note(f"Did you mean {format_list(taught.similar)}?")
    out.print_info(taught.question)
    require_consent(out, is_sure, "Add the class?")
    routes.RENAME_CLASS.call(control, task, body={**body, "propose": True})
