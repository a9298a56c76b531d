"""The reports on publications that are interrupted, or whose broker is no longer used."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ..terminal.output import CommandOutput
from ..terminal.status_blocks import format_commands

if TYPE_CHECKING:
    from ..schemas.responses import Published


def format_publication_problems(
    out: CommandOutput, publications: Sequence[Published], brokers: Sequence[str]
) -> list[str]:
    """Return the lines of `status` on publications. `brokers` holds the URLs in use."""
    lines = []
    for entry in publications:
        if entry.broker not in brokers:
            lines.append(f"  {out.bad('warning')}: {describe_ending(entry.task, entry.broker)}")
            lines += format_commands(out, suggest_move(entry.task, brokers))
        elif entry.trouble:
            lines.append(f"  publication {out.strong(entry.task)}   {entry.trouble}")
    return lines


def warn_of_ended_publications(out: CommandOutput) -> None:
    """Name the publications whose broker is no longer used. The daemon need not run."""
    from ..client.task_lookup import open_task
    from ..consent.signed_grant import SignedGrant
    from ..core.tasks.owner_decision import OwnerDecision
    from ..home.mqtt_settings import RETAINED_FILE, load_brokers
    from ..home.store import read_saved

    if not (out.home / RETAINED_FILE).exists():
        return
    brokers = [broker.url for broker in load_brokers(out.home)]
    saved = read_saved(out.home)
    for task_id, stored in saved.tasks.items():
        record = saved.grants.get(task_id)
        if stored.decision != OwnerDecision.ACCEPTED or not isinstance(record, SignedGrant):
            continue
        target = record.grant(task_id).publish
        if target is not None and target.broker not in brokers:
            name = open_task(stored.card).name
            out.note(f"warning: {describe_ending(name, target.broker)}")
            for command in suggest_move(name, brokers):
                out.next(command)


def describe_ending(task: str, broker: str) -> str:
    return f"{task} is no longer published, because this device has stopped using {broker}."


def suggest_move(task: str, brokers: Sequence[str]) -> list[str]:
    """Return the commands that move a publication to the newest broker, if there is one, or end
    it. Only the owner may move it, because another broker has other readers.
    """
    words = ["chinwag", "publish", task]
    moves = [[*words, "--broker", url] for url in brokers[-1:]]
    return [shlex.join(command) for command in (*moves, [*words, "--stop"])]
