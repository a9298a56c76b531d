"""The steps that several commands share when a device may be gone for good."""

from __future__ import annotations

import click

from ...client import routes
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput


def warn_of_departures(out: CommandOutput, control: Control) -> bool:
    """Print the advice on devices that may have been replaced. Return True if there is any."""
    advice = {
        entry.wait.text: entry.next
        for task in routes.STATUS.call(control).tasks
        for entry in (task, *(task.other_waits or ()))
        if entry.wait and entry.wait.cause in ("replaced", "gone")
    }
    for text, step in advice.items():
        out.note(f"Warning: {text}")
        out.next(step)
    return bool(advice)


def offer_takeover(control: Control) -> None:
    """Ask whether this device should take over each task whose maintainer was revoked."""
    for card in routes.TASKS.call(control).tasks:
        is_orphan = card.maintainer is None and not card.is_closed
        question = f"Take over the task {card.name}, so that new devices receive it?"
        if is_orphan and click.confirm(question, default=True):
            routes.TAKE_OVER_TASK.call(control, card.id)
