"""Commands for vertical tasks, in which devices hold different columns about the same entities.

`data offer`, `task extend` and `task answer` exist only for them. `handlers.py` has their part of
the general commands.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from ...client.responses import unwrap_response
from ...client.vertical import post_vertical
from ...local_api.api_client import Control
from ...terminal.output import get_output
from ...terminal.short_form import format_request
from ...terminal.vertical_tasks import format_offer
from ...text.errors import ControlError, Exit
from ..datasets.options import column_type_option, resolve_table, sheet_option, value_map_option
from ..root_command import Command, yes_option
from ..tasks.display import require_consent
from .options import bucket_option, duplicates_option, id_kind_option, timezone_option
from .selection import find_vertical_task

if TYPE_CHECKING:
    from ...schemas.responses import VerticalTaskStatus


def post_from_cli(path: str, **body: Any) -> dict[str, Any]:
    """Call `post_vertical` with the daemon of the current command."""
    return post_vertical(Control.of(get_output().home), path, **body)


def post_with_answers(path: str, entries: dict[str, str], **body: Any) -> dict[str, Any]:
    """Send a request with the mapping `entries`, and add the owner's answers to them."""
    from ..datasets.doubts import send_with_answers

    def send(mapping: dict[str, str]) -> dict[str, Any]:
        share = [key for key, value in mapping.items() if key == value]
        cells = {key: value for key, value in mapping.items() if key != value}
        with get_output().busy("reading the table"):
            return post_from_cli(path, map=cells, share=share, **body)

    return send_with_answers(get_output(), send, entries, is_repeatable=True)


def require_vertical_task(name: str) -> VerticalTaskStatus:
    """Return the vertical task with the given name or id prefix. Raises ControlError if there is
    none.
    """
    if (task := find_vertical_task(get_output(), name)) is None:
        raise ControlError(
            f"There is no vertical task {name!r} here.", "chinwag task list", Exit.USAGE
        )
    return task


@click.command(cls=Command, short_help="Offer a table's columns for vertical tasks.")
@click.argument("file")
@click.option(
    "--join-on",
    metavar="COLUMN",
    required=True,
    help="Column that identifies each row, such as a customer number or a time.",
)
@click.option(
    "--to",
    metavar="DEVICE",
    required=True,
    help="Device that has other columns about the same entities.",
)
@id_kind_option
@bucket_option
@timezone_option
@duplicates_option
@click.option("--drop", metavar="COLUMN", multiple=True, help="Exclude a column.")
@column_type_option
@value_map_option
@sheet_option
def offer(
    file: str,
    to: str,
    sheet: str | None,
    kinds: Sequence[tuple[str, str]],
    meanings: Sequence[tuple[str, str]],
    **options: Any,
) -> None:
    """Offer the columns of FILE to another device, which can then propose a vertical task.

    That device learns only the column names and the number of features that encode them. Nothing
    else is sent until you accept a task. The offer replaces any earlier one to the same device.
    """
    out = get_output()
    source = resolve_table(out, file, sheet)
    offered = post_with_answers(
        "/offers", dict(meanings), source=source, to=to, kinds=dict(kinds), **options
    )
    out.print_result(offered, *format_offer(offered, to))
    out.next(
        "chinwag status",
        f"once the owner of {to} has run: chinwag task new NAME --join-on COLUMN --with DEVICE",
    )


@click.command(cls=Command, short_help="Add new rows to a vertical task.")
@click.argument("name", metavar="TASK")
@click.option(
    "--data", "source", metavar="FILE", help="File with the new rows (default: the task's file)."
)
@sheet_option
@timezone_option
@duplicates_option
@value_map_option
def extend(
    name: str,
    source: str | None,
    sheet: str | None,
    meanings: Sequence[tuple[str, str]],
    **options: Any,
) -> None:
    """Train the vertical task TASK on the shared identifiers that it has not used yet. Changes to
    earlier rows are ignored.
    """
    task = post_with_answers(
        f"/tasks/{require_vertical_task(name).id}/extend",
        dict(meanings),
        source=resolve_table(get_output(), source, sheet),
        **options,
    )
    get_output().print_result(
        task, f"Extending {task['name']}. The current model stays in use until this has finished."
    )
    get_output().next("chinwag status")


@click.command(cls=Command, short_help="Approve a request for joint predictions.")
@click.argument("name", metavar="TASK")
@click.option("--decline", is_flag=True, help="Decline the request instead.")
@yes_option
def answer(name: str, decline: bool, is_sure: bool) -> None:
    """Approve the latest request for scores in the vertical task TASK, if you accepted it with
    --predictions ask.
    """
    out, task = get_output(), require_vertical_task(name)
    request = task.report.request
    if not request:
        out.print_result(unwrap_response(task), "No request is waiting for an answer.")
        return
    if decline:
        result = post_from_cli(f"/tasks/{task.id}/answer", digest=request.digest, approve=False)
        out.print_result(
            result, f"Declined. {task.parties[0].name} receives no scores for these rows."
        )
        return
    assert task.request_form
    out.print_info(*format_request(out, task.request_form), "")
    require_consent(out, is_sure, "Disclose a rounded score for each of these rows?")
    result = post_from_cli(f"/tasks/{task.id}/answer", digest=request.digest)
    out.print_result(
        result,
        f"Approved. {task.parties[0].name} receives the scores when it predicts these rows again.",
    )
