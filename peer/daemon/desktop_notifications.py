"""Desktop notifications for requests that need the owner's decision, such as an invitation to a
task or a new device.

Each platform's own notification program is used. Names chosen by other devices are passed as
arguments or, on Windows, as environment variables. They are never interpolated into a script.
"""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
import sys
from collections.abc import Callable, Mapping
from typing import Any, Final

from ..core.tasks.owner_decision import OwnerDecision
from ..text.formatting import escape_unprintable

log = logging.getLogger(__name__)

NOTIFY_TIMEOUT_S: Final = 10.0
"""Seconds after which an unresponsive notification program is killed."""

WINDOWS_TOAST_SCRIPT: Final = """
[void][Windows.UI.Notifications.ToastNotificationManager, Windows.UI.Notifications, ContentType = WindowsRuntime]
$shown = [Windows.UI.Notifications.ToastNotificationManager]::GetTemplateContent(1)
$lines = $shown.GetElementsByTagName("text")
[void]$lines.Item(0).AppendChild($shown.CreateTextNode($env:CHINWAG_TITLE))
[void]$lines.Item(1).AppendChild($shown.CreateTextNode($env:CHINWAG_TEXT))
[Windows.UI.Notifications.ToastNotificationManager]::CreateToastNotifier("Chinwag").Show($shown)
"""


def build_command(system: str, title: str, text: str) -> list[str]:
    """Build the command line that shows a notification on the given `sys.platform`."""
    if system == "darwin":
        script = "on run argv\ndisplay notification (item 2 of argv) with title (item 1 of argv)\nend run"
        return ["osascript", "-e", script, title, text]
    if system == "win32":
        return ["powershell", "-NoProfile", "-Command", WINDOWS_TOAST_SCRIPT]
    import html  # Its table of entities would otherwise stay in every daemon's memory.

    # notify-send may interpret the body as markup, but never the title.
    return ["notify-send", "--app-name=Chinwag", "--", title, html.escape(text, quote=False)]


def build_notification(
    kind: str, facts: Mapping[str, Any], tasks: Callable[[], list[dict[str, Any]]]
) -> tuple[str, str] | None:
    """Return the title and body of a notification if the event needs the owner's attention,
    otherwise None.
    """
    if kind == "task.offered":
        offer = next((task for task in tasks() if task["id"] == facts["id"]), None)
        if (
            offer is None
            or offer["decision"] != OwnerDecision.OFFERED
            or offer.get("declined")
            or offer.get("obstacle")
        ):
            return None
        return (
            f"{facts['author']} asks for your help",
            f"{facts['task']}. Open Chinwag to see what would leave this device.",
        )
    if kind == "study.offered":
        return (
            f"{facts['analyst']} invites you to a study",
            f"{facts['study']}. Open Chinwag to see what would leave this device.",
        )
    if kind == "standing.accepted":
        return (
            f"This device joined {facts['task']}",
            f"{facts['author']} has your standing consent for {facts['dataset']}.",
        )
    if kind == "approval.requested":
        return (
            f"{facts['task']} waits for your approval",
            "Open Chinwag to see what the others could then work out.",
        )
    if kind == "revocation.pending":
        return (
            f"Remove {facts['name']}?",
            "Another device has revoked it. Open Chinwag to remove or keep it.",
        )
    if kind == "member.joined" and facts.get("is_guest"):
        return (
            f"{facts['name']} wants to join",
            "Open Chinwag to compare the words on both screens.",
        )
    return None


async def show_notification(title: str, text: str) -> None:
    """Show a desktop notification if possible. Failure is harmless, because the request also
    appears on the web page.
    """
    title, text = escape_unprintable(title), escape_unprintable(text)
    argv = build_command(sys.platform, title, text)
    if shutil.which(argv[0]) is None:
        return log.info("cannot show a desktop notification: %s is not installed", argv[0])
    devnull = asyncio.subprocess.DEVNULL
    env = os.environ | {"CHINWAG_TITLE": title, "CHINWAG_TEXT": text}
    process = await asyncio.create_subprocess_exec(
        *argv, stdin=devnull, stdout=devnull, stderr=devnull, env=env
    )
    try:
        await asyncio.wait_for(process.wait(), NOTIFY_TIMEOUT_S)
    except TimeoutError:
        process.kill()
        await process.wait()
