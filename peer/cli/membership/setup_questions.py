"""The questions of `chinwag setup`: whose devices these are, how many follow, how this one is told
apart from them, and whether it starts at boot.
"""

from __future__ import annotations

import time
from typing import Final

import click

from ...client import routes
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit
from ..system.service import can_start_at_boot
from ..tasks.display import require_consent

NAMES_TIMEOUT_S: Final = 3.0
"""Seconds to wait for the names of the other members, which follow the first connection."""

MAX_BASE_NAME_CHARACTERS: Final = 59
"""This leaves room for a hyphen and four characters of the id in a name of 64."""


def confirm_own_devices(out: CommandOutput, *, is_sure: bool) -> None:
    """Show the form of `--mine`. At a terminal, raise ControlError unless the owner agrees.

    A script agrees by giving the flag. A person may have pasted it from somebody else's message.
    """
    from ...home.own_devices import FORM, LABEL

    out.print_info(out.strong(f"{LABEL}:"), *(f"  {sentence}" for sentence in FORM))
    out.print_info(
        f"  To stop sharing at any time: {out.settings.add_home_option('chinwag pause')}"
    )
    if out.is_terminal:
        require_consent(out, is_sure, "Are they all yours?")


def ask_for_device_count() -> int | None:
    """Ask how many other devices will join, and return None if there are none for now."""
    count: int = click.prompt(
        "How many other devices will join?", type=click.IntRange(0), default=2, err=True
    )
    return count or None


def wants_start_at_boot(out: CommandOutput) -> bool:
    """Offer to start the daemon at boot, unless that is impossible or already arranged."""
    if not can_start_at_boot(out):
        return False
    return click.confirm("Start Chinwag whenever this computer starts?", default=True, err=True)


def suggest_distinct_name(control: Control) -> str | None:
    """Return a name such as "raspberrypi-cs2z" if another member has this device's name.

    The suffix comes from the id, so devices that join at the same moment cannot choose the same.
    """
    deadline = time.monotonic() + NAMES_TIMEOUT_S
    while True:
        names = [peer.own_name for peer in routes.PEERS.call(control).peers]
        if (names and all(names)) or time.monotonic() > deadline:
            break
        time.sleep(0.1)
    status = routes.STATUS.call(control)
    if status.name not in names:
        return None
    return f"{status.name[:MAX_BASE_NAME_CHARACTERS]}-{status.short[:4].lower()}"


def rename_device(out: CommandOutput, control: Control, suggestion: str, *, asks: bool) -> str:
    """Give this device the suggested name, or the one that its owner prefers, and return it."""
    while True:
        name = suggestion
        if asks:
            question = "Another device has this one's name. What should this one be called?"
            name = click.prompt(question, default=suggestion, err=True)
        try:
            routes.RENAME_DEVICE.call(control, body={"name": name})
        except ControlError as error:
            if not asks or error.exit != Exit.USAGE:
                raise
            out.note(error.sentence)
        else:
            return name
