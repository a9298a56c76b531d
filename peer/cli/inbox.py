"""The `chinwag inbox` command, which lists everything that waits for the owner's decision and lets
them decide each item.

The inbox decides nothing itself. Each item names the command that grants it and the one that
declines it, and the inbox runs that command. The owner therefore reads the same form and answers
the same question as without the inbox.
"""

from __future__ import annotations

import dataclasses
import os
import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, Literal

import click

from protocol.light_dataclasses import dataclass

from ..client import routes
from ..core.tasks.activity import Activity, OpenRequest, RequestKind
from ..local_api.api_client import Control
from ..status.references import SHORT_ID_DIGITS, format_reference
from ..terminal.output import CommandOutput, get_output
from ..text.formatting import plural
from .activity_lists import KIND_NAMES
from .errors import convert_expected_error
from .root_command import Command
from .tasks.resolve import decode_activities, fetch_studies

if TYPE_CHECKING:
    from ..schemas.responses import Status
    from ..schemas.study_schemas import StudySummary
    from ..status.membership_records import PendingRevocation
    from ..web.routes.devices import Guest
    from ..web.routes.disclosure_approvals import OpenApproval

SENTENCES: Final[dict[RequestKind, str]] = {
    "consent": "{author} asks this device to take part in the {kind} {name}.",
    "question": "{author} asks {questions} in the study {name}.",
    "scores": "{author} asks for scores of single rows in {name}.",
}
"""The description of each kind of request. Approvals are missing, because the daemon lists them
with more detail.
"""

INSTALLABLE_STATES: Final = ("ready", "lacks-extras")
"""The states of a software release in which the owner can choose to install it."""


@dataclass(frozen=True, slots=True)
class InboxItem:
    """A decision that waits for the owner. An item without a `decline` command can only be granted
    or left waiting.
    """

    kind: RequestKind | Literal["device", "revocation", "software", "model"]
    name: str
    sentence: str
    next: str
    decline: str | None = None


@click.command(cls=Command, short_help="List and decide everything that waits for you.")
@click.option(
    "--list",
    "lists_only",
    is_flag=True,
    help="Only list the items, with the commands that decide them.",
)
def inbox(lists_only: bool) -> None:
    """List everything that waits for your decision, and go through it item by item.

    The items are requests to take part in a task or study, updates that need your approval, held
    questions, requests for scores, new devices and revocations to confirm, models that are held
    back, and software releases to install. Reviewing an item shows its terms, and nothing is
    granted until you confirm them.

    A task or study reads the default dataset, unless you answer "other data".

    Without a terminal, or with --json, the items are only listed.
    """
    out = get_output()
    control = Control.of(out.home)
    items = _fetch_items(control)
    result = {"items": [dataclasses.asdict(item) for item in items]}
    if not items:
        out.print_result(result, "Nothing waits for your decision.")
    elif lists_only or not out.is_terminal:
        out.print_result(result, *_format_items(out, items))
    else:
        _decide_items(out, control, items)


def list_waiting(
    control: Control, status: Status, studies: Sequence[StudySummary]
) -> list[InboxItem]:
    """Return the items of the inbox, given the responses to `GET /status` and `GET /studies`. Those
    that hold up others come first.
    """
    # Describing hundreds of finished tasks is slow, and only an offered one asks for consent.
    are_answered = status.tasks and all(task.state != "offered" for task in status.tasks)
    tasks = None if are_answered else routes.TASKS.call(control)
    activities = decode_activities(status, tasks.tasks if tasks else [], studies)
    items: list[InboxItem] = []
    items += map(_describe_device, routes.PENDING_PEERS.call(control).pending)
    if status.membership:
        items += map(_describe_revocation, status.membership.pending_revocations or ())
    names = [activity.name for activity in activities]
    if are_answered:
        names += [task.name for task in status.tasks]
    for approval in routes.APPROVALS.call(control).approvals:
        items.append(_describe_approval(approval, is_name_unique=names.count(approval.name) <= 1))
    for activity in activities:
        requests = activity.list_requests()
        for request in dict.fromkeys(requests):
            if request.kind in SENTENCES:
                items.append(
                    _describe_request(
                        activity,
                        request,
                        requests.count(request),
                        is_name_unique=names.count(activity.name) == 1,
                    )
                )
    for task in status.tasks:
        if task.model_history and task.model_history.held:
            reference = task.name if names.count(task.name) <= 1 else task.id[:SHORT_ID_DIGITS]
            command = shlex.join(["chinwag", "model", "history", reference])
            sentence = f"{task.name}: {task.model_history.summary}"
            items.append(InboxItem("model", task.name, sentence, command))
    updates = status.updates
    if updates and updates.state in INSTALLABLE_STATES and not updates.install_at:
        assert updates.release is not None
        assert updates.next is not None
        items.append(InboxItem("software", updates.release, updates.message, updates.next))
    return items


def _fetch_items(control: Control) -> list[InboxItem]:
    return list_waiting(control, routes.STATUS.call(control), fetch_studies(control))


def _describe_device(device: Guest) -> InboxItem:
    sentence = f"{device.name} wants to join, and receives nothing until you confirm its verification words."
    command = f"chinwag admit {device.short}"
    return InboxItem("device", device.name, sentence, command, f"{command} --other")


def _describe_revocation(revocation: PendingRevocation) -> InboxItem:
    command = f"chinwag revoke {revocation.short}"
    return InboxItem(
        "revocation", revocation.name, revocation.message, command, f"{command} --dismiss"
    )


def _describe_approval(approval: OpenApproval, *, is_name_unique: bool) -> InboxItem:
    from .consent.approve import KIND_LABELS

    sentence = f"{approval.name} asks you to approve {KIND_LABELS[approval.kind]}."
    reference = approval.id[:SHORT_ID_DIGITS]
    if is_name_unique:
        reference = format_reference(approval.name, approval.id)
    return InboxItem("approval", approval.name, sentence, f"chinwag approve {reference}")


def _describe_request(
    activity: Activity, request: OpenRequest, count: int, *, is_name_unique: bool
) -> InboxItem:
    sentence = SENTENCES[request.kind].format(
        author=activity.author,
        kind=KIND_NAMES[activity.kind],
        name=activity.name,
        questions=plural(count, "question"),
    )
    command = request.command
    decline = request.decline_command
    if not is_name_unique:
        command = _refer_by_id(command, activity)
        decline = decline and _refer_by_id(decline, activity)
    return InboxItem(request.kind, activity.name, sentence, command, decline)


def _refer_by_id(command: str, activity: Activity) -> str:
    """Replace the activity's name in a command of the form `chinwag GROUP VERB NAME ...` with its
    short id.
    """
    words = shlex.split(command)
    words[3] = activity.id[:SHORT_ID_DIGITS]
    return shlex.join(words)


def _format_items(out: CommandOutput, items: Sequence[InboxItem]) -> list[str]:
    lines = []
    for item in items:
        lines.append(item.sentence)
        lines.append(out.faint(f"  review:  {out.settings.add_home_option(item.next)}"))
        if item.decline is not None:
            lines.append(out.faint(f"  decline: {out.settings.add_home_option(item.decline)}"))
    return lines


def _decide_items(out: CommandOutput, control: Control, items: Sequence[InboxItem]) -> None:
    """Ask about each item in turn."""
    if len(items) > 1:
        out.print_result(
            {}, *(f"{number}. {item.sentence}" for number, item in enumerate(items, 1)), ""
        )
    for number, item in enumerate(items, 1):
        # One decision can settle others, as when the owner gives a device standing consent.
        if number > 1 and item not in _fetch_items(control):
            continue
        out.print_result({}, out.strong(f"{number} of {len(items)}: {item.sentence}"))
        answer = _ask(item)
        if answer == "quit":
            break
        if answer == "review":
            _run_command(out, item.next)
        elif answer == "other data":
            source = click.prompt("Data file or dataset name")
            _run_command(out, item.next, "--data", os.path.expanduser(source.strip()))
        elif answer == "decline" and item.decline is not None:
            _run_command(out, item.decline)
        out.print_result({}, "")
    remaining = len(_fetch_items(control))
    if remaining:
        out.print_result({}, f"{plural(remaining, 'item still waits', 'items still wait')}.")
    else:
        out.print_result({}, "Nothing else waits.")


def _ask(item: InboxItem) -> str:
    """Ask what to do with an item, and return the chosen word. Its first letter suffices."""
    words = ["review", "other data", "decline", "skip", "quit"]
    if item.kind != "consent":
        words.remove("other data")
    # A new device is declined by saying that its words differ, which `admit` asks with the words on
    # the screen.
    if item.decline is None or item.kind == "device":
        words.remove("decline")
    question = ", ".join(f"({word[0]}){word[1:]}" for word in words)
    while True:
        answer: str = click.prompt(question, default="r").strip().lower()
        for word in words:
            if answer and word.startswith(answer):
                return word


def _run_command(out: CommandOutput, command: str, *options: str) -> None:
    """Run another command in this process. Its refusal or failure is printed, so that the owner can
    go on with the next item.
    """
    root = click.get_current_context().find_root()
    words = [*shlex.split(command)[1:], *options]
    # The commands build their suggestions from the words that were typed.
    settings = dataclasses.replace(out.settings, words=tuple(words))
    try:
        root.command.main(words, prog_name=root.info_name, standalone_mode=False, obj=settings)
    except click.ClickException as error:
        out.note(error.format_message())
    except Exception as error:
        failure = convert_expected_error(error)
        if failure is None:
            raise
        out.note(failure.sentence)
        out.next(failure.next)
