"""The `chinwag task` commands. One member creates a learning task, all members see it, and each
owner decides whether to accept it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...core.tasks.activity import Activity, describe_activity, is_paused
from ...core.tasks.owner_decision import OwnerDecision
from ...local_api.api_client import Control
from ...schemas.task_headline import Headline, build_headline
from ...terminal.output import CommandOutput, align_columns, get_output
from ...terminal.status_blocks import format_block
from ...terminal.vertical_tasks import build_offer_blocks
from ..activity_handlers import create_handler
from ..consent.repeated_options import repeat_typed_options
from ..consent.term_options import add_term_options
from ..datasets.media_options import (
    MEDIA_HEADING,
    encoder_option,
    reject_media_options,
    text_option,
)
from ..datasets.options import add_dataset_options
from ..root_command import Command, Group, UnknownCommand
from ..sectioned_help import SectionedCommand, add_section
from ..vertical.commands import answer, extend
from ..vertical.options import VERTICAL_ACCEPT_OPTIONS
from .classes import classes
from .decline import decline
from .dismiss import dismiss
from .leave import leave
from .lifecycle import close, delete_copy, revise, start, take_over
from .new import new
from .options import at_once_option, share_rare_columns_option
from .resolve import fetch_activities, resolve_activity
from .served_scores import fetch_served_scores
from .wait import wait

if TYPE_CHECKING:
    from ...schemas.responses import Status, Task


DECLINED: Final = {"later": "not now", "forever": "author blocked"}
"""Labels for declined tasks in `chinwag task list`."""

SYNONYMS: Final = {
    "create": "new",
    "add": "new",
    "join": "accept",
    "delete": "close",
    "remove": "close",
    "ls": "list",
    "status": "show",
}
"""The command to suggest for each verb that other tools use."""


class TaskGroup(Group):
    """The group of task commands, which suggests the right one for a common synonym."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] in SYNONYMS:
            raise UnknownCommand(f"task {args[0]}", f"task {SYNONYMS[args[0]]}")
        return super().resolve_command(ctx, args)


@click.group(cls=TaskGroup)
def task() -> None:
    """Create, accept and manage learning tasks."""


for _command in (
    new,
    decline,
    dismiss,
    leave,
    start,
    wait,
    revise,
    classes,
    close,
    take_over,
    delete_copy,
    extend,
    answer,
):
    task.add_command(_command)


@task.command("list", cls=Command)
def list_tasks() -> None:
    """List the network's tasks and studies, and their state on this device."""
    out = get_output()
    control = Control.of(out.home)
    status = routes.STATUS.call(control)
    activities = fetch_activities(control, status)
    response: dict[str, Any] = {
        "tasks": [activity.description for activity in activities if activity.collection == "tasks"]
    }
    if status.vertical:
        response["vertical"] = unwrap_response(status.vertical)
    response["activities"] = [describe_activity(activity) for activity in activities]
    lines = []
    if activities and not out.is_json:
        lines = _format_table(out, control, activities, status)
    lines += [line for block in build_offer_blocks(status) for line in format_block(out, block)]
    if not lines:
        out.print_result(response, "There is no task yet.")
        out.next("chinwag task new NAME --target COLUMN")
        return
    out.print_result(response, *lines)
    requests = [request for activity in activities for request in activity.list_requests()]
    if requests:
        out.next(requests[0].command)


def _format_table(
    out: CommandOutput, control: Control, activities: list[Activity], status: Status
) -> list[str]:
    """Format one row for each activity. A running task has its headline below its row."""
    headlines = {
        each.id: build_headline(each, fetch_served_scores(control, each))
        for each in status.tasks
        if each.state == "running" and not each.custom
    }
    cells = [_format_row(out, activity, headlines.get(activity.id)) for activity in activities]
    header, *rows = align_columns([["name", "id", "learns", "model", "by", "here"], *cells])
    lines = [header]
    for activity, row in zip(activities, rows, strict=True):
        lines.append(row)
        headline = headlines.get(activity.id)
        if headline and headline.outcome:
            lines += [f"  {line}" for line in headline.list_lines() if line != headline.caveat]
    return lines


def _format_row(out: CommandOutput, activity: Activity, headline: Headline | None) -> list[str]:
    card: Task = view_response(activity.description)  # Other kinds have at most its target.
    target = card.target or "–"
    if card.forecast:
        target = card.columns[1].name
    return [
        out.strong(activity.name),
        activity.id[:8],
        target,
        activity.model,
        activity.author,
        _describe_state(activity, headline),
    ]


def _describe_state(activity: Activity, headline: Headline | None) -> str:
    if activity.is_closed:
        return "closed"
    if activity.description.get("obstacle"):
        return str(activity.description["obstacle"])
    if activity.list_requests():
        return "awaiting your approval"
    if activity.decision == OwnerDecision.LEFT:
        return "left"
    if is_paused(activity):
        return "paused"
    if headline:
        return headline.state
    return DECLINED.get(activity.description.get("declined", ""), activity.state)


@task.command(cls=Command)
@click.argument("name", metavar="TASK")
def show(name: str) -> None:
    """Show the details of a task: its model, its columns, and everything that this device would
    share.
    """
    out = get_output()
    control = Control.of(out.home)
    activity = resolve_activity(out, control, name)
    create_handler(out, control, activity).show(name)


@task.command(cls=SectionedCommand)
@click.argument("name", metavar="TASK")
@click.option(
    "--map",
    "texts",
    metavar="THEIRS=OURS",
    multiple=True,
    help="Map a column of the task to a local column, as in `chinwag data map`.",
)
@at_once_option
@click.option(
    "--propose/--no-propose",
    default=None,
    help="Add the classes and frequent categories that the card lacks (default: unless a class looks like a renamed one).",
)
@click.option(
    "--class",
    "classes",
    metavar="LABEL",
    multiple=True,
    help="Add this label to the card although fewer than five of your rows have it.",
)
@click.option(
    "--cluster",
    metavar="NAME",
    help='Train only with the devices that declare the same cluster. "" removes the declaration.',
)
@click.option(
    "--without-rows", is_flag=True, help="Only consent. chinwag.accept in Python gives the rows."
)
@share_rare_columns_option
@add_dataset_options
@add_section(MEDIA_HEADING, text_option, encoder_option)
@add_section("Vertical tasks", *VERTICAL_ACCEPT_OPTIONS)
@add_section("Terms, as in `chinwag grant`", add_term_options)
def accept(name: str, without_rows: bool, **values: Any) -> None:
    """Review TASK and take part in it with local data."""
    from ...learning.embeddings import parse_embedding
    from ..consent.grants import print_terms
    from .option_records import AcceptOptions

    out = get_output()
    chosen = AcceptOptions(**values)
    control = Control.of(out.home)
    activity = resolve_activity(out, control, name)
    if without_rows:
        from .accept import consent_without_rows

        consent_without_rows(out, control, activity, is_sure=chosen.is_sure)
        return
    names = []
    is_restricted = False
    if activity.collection == "tasks":
        card: Task = view_response(activity.description)
        is_restricted = bool(card.grant and (card.grant.only or card.grant.shut))
        names = [column.name for column in card.columns or ()]
    if parse_embedding(names) is None:
        reject_media_options(activity.name, chosen.text, chosen.encoder)
    with repeat_typed_options():
        create_handler(out, control, activity).accept(chosen)
    if chosen.terms.to_body() or is_restricted:
        print_terms(out, control, activity.id)
