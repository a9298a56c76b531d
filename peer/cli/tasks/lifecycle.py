"""The `chinwag task` subcommands that start, revise, close or take over a task, or delete the local
snapshot of its rows.
"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any

import click

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...client.task_lookup import fetch_task
from ...core.tasks.owner_decision import OwnerDecision
from ...local_api.api_client import Control
from ...schemas.served_records import read_served
from ...terminal.output import get_output
from ..activity_handlers import create_handler
from ..datasets.options import ColumnValueParam, accept_task
from ..membership.commands import unneeded_yes_option
from ..root_command import Command, yes_option
from .display import format_task_card, require_consent
from .options import auto_tune_option, updates_option
from .parameter_types import EndDateParam, ModelParam
from .resolve import resolve_activity

if TYPE_CHECKING:
    from ...schemas.responses import Task


@click.command(cls=Command)
@click.argument("name", metavar="TASK")
@yes_option
def start(name: str, is_sure: bool) -> None:
    """Start or update TASK, or remove deleted rows from it, without the devices that it still
    waits for.

    Only its author can start it for the first time. Any member can end a later wait for absent
    devices, and an owner who has deleted rows can end the wait for their removal. After a revision
    of a gossip-trained model, this device then stops serving the earlier one. A gossip training
    that cannot advance begins afresh.
    """
    out = get_output()
    control = Control.of(out.home)
    card = fetch_task(control, name)
    if card.updates == "batched":
        out.print_info(
            "A device that joins later must wait until others have new rows, or approve exposing its own statistics."
        )
        require_consent(out, is_sure, "Start now?")
    before = routes.STATUS.call(control).tasks
    answer = routes.START_TASK.call(control, card.id)
    outcome = (
        f"no longer waits for absent devices. It needs {card.thresholds.min_peers} to take part"
    )
    if any(task.id == card.id and read_served(task).phase == "stalled" for task in before):
        outcome = "is being trained afresh"
    out.print_result(unwrap_response(answer), f"{card.name} {outcome}.")
    if card.updates == "batched":
        # Another task on the same file may have used the rows that this update was waiting with.
        blockers = [
            task.blocked for task in routes.STATUS.call(control).tasks if task.id == card.id
        ]
        if any(
            blocked and blocked.cause in ("absent", "offline", "new-rows") and blocked.tasks
            for blocked in blockers
        ):
            out.print_info(
                "Another task has used the present rows, so the update comes with the next batch of new rows."
            )
    out.next("chinwag status")


@click.command(cls=Command)
@click.argument("name", metavar="TASK")
@yes_option
def close(name: str, is_sure: bool) -> None:
    """End TASK on all devices. They keep their models. Only its author can do this."""
    out = get_output()
    control = Control.of(out.home)
    card = fetch_task(control, name)
    out.note(_warn_of_deleted_rows(control, card))
    require_consent(
        out, is_sure, f"Close {card.name} on all devices? Its model will no longer change."
    )
    answer = routes.CLOSE_TASK.call(control, card.id)
    out.print_result(
        unwrap_response(answer) | {"closed": True},
        f"Closed {card.name}. Devices that have its model keep it.",
    )


def _warn_of_deleted_rows(control: Control, card: Task) -> str:
    """Return the warning that closing a task keeps the deleted rows that are still in its model."""
    from ...status.waits import WaitCause

    removal_causes = (WaitCause.REMOVAL, WaitCause.ROLLING_LOG)
    for task in routes.STATUS.call(control).tasks:
        if task.id != card.id or task.wait is None:
            continue
        is_correction = task.approval is not None and task.approval.kind == "correction"
        if is_correction or task.wait.precedes_approval or task.wait.cause in removal_causes:
            return (
                "Warning: rows that were deleted or edited here are still in the model, and closing "
                f"keeps them there for good, as it may keep withdrawn rows. To remove them first, run: {task.next}"
            )
    return "Rows that an owner has deleted or withdrawn, now or later, may remain in the model for good."


@click.command("take-over", cls=Command, short_help="Take over the task of a revoked author.")
@click.argument("names", metavar="TASK...", nargs=-1, required=True)
@unneeded_yes_option
def take_over(names: tuple[str, ...]) -> None:
    """Take over tasks whose author was revoked, so that this device can start, revise and close
    them.

    The tasks keep their models and every owner's consent, and devices that join later receive them.
    A revision has this device as its author, so the other owners are asked about it.
    """
    out = get_output()
    control = Control.of(out.home)
    activities = [resolve_activity(out, control, name) for name in names]
    for activity in activities:
        create_handler(out, control, activity).require_transferable()
    for activity in activities:
        answer = routes.TAKE_OVER_TASK.call(control, activity.id)
        out.print_result(
            unwrap_response(answer),
            f"This device has taken over {activity.name} from {activity.author}.",
        )


@click.command(cls=Command)
@click.argument("name", metavar="TASK")
@click.option(
    "--model", type=ModelParam(), metavar="MODEL", help="Another model, with its default settings."
)
@auto_tune_option
@click.option("--about", help="Purpose of the task.")
@click.option("--drop", metavar="COLUMN", multiple=True, help="Remove a column.")
@click.option("--class", "classes", metavar="A,B,C", multiple=True, help="Add classes.")
@click.option(
    "--category",
    "categories",
    type=ColumnValueParam("COLUMN=A,B"),
    multiple=True,
    help="Add categories to a column.",
)
@click.option(
    "--gaps", "has_gaps", is_flag=True, default=None, help="Allow missing values in every column."
)
@click.option("--alpha", type=click.FloatRange(0), help="Regularization strength per row.")
@click.option(
    "--min-rows",
    type=click.IntRange(1),
    help="Minimum number of rows that a device needs to contribute.",
)
@click.option(
    "--min-peers",
    type=click.IntRange(1),
    help="Start once this many devices take part, and never use fewer.",
)
@updates_option
@click.option(
    "--privacy",
    type=click.Choice(["open", "sums"]),
    help="open: go on by gossip, which needs only two devices. They see each other's statistics. sums: return to the secure task while gossip still waits for an owner.",
)
@click.option("--ends", type=EndDateParam(), help="The last day of the task.")
@yes_option
def revise(name: str, is_sure: bool, **changes: Any) -> None:
    """Replace TASK by a revision of the same name. Only its author can do this.

    The other owners' consent carries over if the revision discloses nothing more; otherwise they
    are asked again. For changes that have no option here, such as new columns, close the task and
    create it again under the same name.
    """
    from .schema import group_values, split_values

    out = get_output()
    control = Control.of(out.home)
    card = fetch_task(control, name)
    changes |= {
        "classes": split_values(changes["classes"]),
        "categories": group_values(changes["categories"]),
    }
    changes = {name: value for name, value in changes.items() if value is not None}
    preview = routes.REVISE_TASK.call(control, card.id, body=changes | {"is_preview": True})
    consent = "The other owners must accept it again: " + shlex.join(
        ["chinwag", "task", "accept", card.name]
    )
    if preview.keeps_consent:
        consent = "It discloses nothing more, so the other owners' consent carries over."
    out.print_info(
        *format_task_card(out, view_response(preview.task | {"author": ""})),
        "",
        consent,
        *preview.warnings,
    )
    require_consent(out, is_sure, "Replace the task by this revision?")
    revised = routes.REVISE_TASK.call(control, card.id, body=changes)
    if card.decision == OwnerDecision.ACCEPTED:
        answer = unwrap_response(accept_task(out, control, revised.id, card.name, {}, {}))
    else:
        answer = {}
    result = answer | {
        "id": revised.id,
        "supersedes": card.id,
        "keeps_consent": revised.keeps_consent,
    }
    out.print_result(result, f"Revised {out.strong(card.name)} ({revised.id[:8]}).")
    out.next("chinwag status")


@click.command("delete-copy", cls=Command)
@click.argument("name", metavar="TASK")
@yes_option
def delete_copy(name: str, is_sure: bool) -> None:
    """Delete the kept copy of the rows of TASK.

    Under secure aggregation, this device keeps a copy of the rows that it last contributed, so that
    a new task can start from them while later changes wait. Without the copy, such a task may need
    your approval. The next contribution makes a new copy.
    """
    out = get_output()
    require_consent(out, is_sure, "Delete the copy? Your own file is not affected.")
    answer = routes.DELETE_COPY.call(Control.of(out.home), name)
    out.print_result(
        unwrap_response(answer),
        f"The copy of the rows of {name} is being deleted. Hashes of the contributed rows stay on this device.",
    )
