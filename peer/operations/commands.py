"""The submission of an owner's commands to the core, whose refusals become errors."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from protocol.cards.task_notices import NOTICES
from protocol.membership.identity import PeerId
from protocol.membership.membership_messages import MEMBERSHIP

from ..core.events import Event, ExtensionCommand, TaskId
from ..core.notifications import CommandRejected
from ..text.errors import ControlError, Exit, NotFound
from ..text.formatting import format_sentence
from ..text.user_messages import UserMessage, get_plain_text

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon


async def submit_command(daemon: Daemon, event: Event) -> None:
    """Pass a user command to the peer's state machine and wait for it to be handled. Raises
    ControlError if it is refused.
    """
    for notice in await daemon.ask(event):
        if isinstance(notice, CommandRejected):
            reason = notice.reason
            message = UserMessage(format_sentence(reason), format_sentence(get_plain_text(reason)))
            raise ControlError(message, None, Exit.REFUSED)


async def note_restriction(daemon: Daemon) -> None:
    """Let the neighbours hold a record that is newer than a restriction of the owner's, so that
    this device notices the restore of an earlier backup.
    """
    await daemon.ask(ExtensionCommand(MEMBERSHIP, "sign-record", {}))


def explain_task_limit(daemon: Daemon) -> ControlError:
    """Return the error for a new task whose card the core has not stored."""
    sentence = daemon.node.find_task_limit(daemon.clock.now()) or "The task could not be stored."
    return ControlError(sentence, "chinwag task list", Exit.FAILED)


def find_task_status(daemon: Daemon, task_id: TaskId) -> Mapping[str, Any]:
    """Return the status of a task, which is empty if the task is no longer listed."""
    return next((task for task in daemon.status()["tasks"] if task["id"] == task_id.hex()), {})


async def send_notice(daemon: Daemon, verb: str, task: bytes, **arguments: Any) -> None:
    """Announce a change to a task to all members. Raises ControlError if the change is refused.

    `verb` is "start", "close", "take-over", "excuse" (do not wait for this device) or "propose"
    (add classes or categories).
    """
    await submit_command(daemon, ExtensionCommand(NOTICES, verb, {"task": task, **arguments}))


def find_summary(daemon: Daemon, task_id: TaskId) -> Mapping[str, Any]:
    """Return the entry of `GET /tasks` for the newest revision of a task."""
    newest = daemon.node.lineage.find_newest(task_id).hex()
    return next(summary for summary in daemon.tasks() if summary["id"] == newest)


def resolve_peer(daemon: Daemon, reference: str) -> PeerId:
    """Resolve a full id, short id or unique name to a peer id, or raise NotFound. Revoked peers
    match only by id.
    """
    known = daemon.peers()
    matches = [p for p in known if reference.lower() == p["id"] or reference.upper() == p["short"]]
    matches = matches or [
        p for p in known if p["name"] == reference and p.get("state") != "revoked"
    ]
    matches = matches or [
        p for p in known if p.get("own_name") == reference and p.get("state") != "revoked"
    ]
    if len(matches) != 1:
        text = reference[:64]
        if matches:
            message = f"{len(matches)} peers are called {text!r}; name one by its id."
        else:
            message = f"No peer {text!r} is known here."
        raise NotFound(message, "chinwag peers")
    return PeerId(bytes.fromhex(matches[0]["id"]))
