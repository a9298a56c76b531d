"""The controls of the page that replace the commands which errors suggest."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from ..text.user_messages import UserMessage
from .status_fields import WaitAction
from .waits import RemedyKind

COMMANDS: Final[Mapping[str, tuple[str, ...]]] = {
    "answer the request under Sharing": ("task accept", "task answer", "task decline", "approve"),
    "answer the request under Studies": ("study accept", "study review"),
    "choose “Start the study” under Studies": ("study start",),
    "choose “Include new rows and devices” under Studies": ("study refresh",),
    "fill in “New study” under Studies": ("study new",),
    "open the study under Studies": (
        "study log",
        "study list",
        "study status",
        "study cancel",
        "ask",
    ),
    "stop it under Sharing or Studies": ("leave", "task close", "study leave", "study close"),
    "choose “Start without them” on Home": ("task start",),
    "choose “New task”": ("task new",),
    "choose “Revise” under Sharing": ("task revise",),
    "choose “Take over” under Sharing": ("task take-over",),
    "choose “Add new rows” on Home": ("task extend",),
    "choose “Resume sharing” under Sharing": ("resume",),
    "check the limits under Sharing": ("grant", "grants"),
    "change the limits for trees under Sharing": ("trees",),
    "change the privacy budget under Studies": ("budget",),
    "choose “Offer columns” under My data": ("data offer",),
    "check the file under My data": (
        "data add",
        "data check",
        "data list",
        "data remove",
        "init --data",
    ),
    "choose a model under Learning": ("compare", "model use"),
    "see who is online under Devices": ("peers",),
    "choose “Add a device” under Devices": ("invite", "admit"),
    "choose “Recover the network” under Devices": ("recover",),
    "remove the device under Devices": ("revoke",),
    "switch the device on": ("start",),
    "see the task on Home": ("status", "watch", "task list", "task show"),
}
"""The instruction for each control, and the commands that do the same."""


def describe_step(step: str) -> WaitAction:
    """Return the step that an error suggests in the form of a wait's action.

    A step is a command line, which is looked up by its subcommand, or a sentence. A sentence that
    names a command or an option must be a `UserMessage`, which brings its wording for the page.
    """
    control: str | None = step
    options = []
    arguments = step.split()
    if isinstance(step, UserMessage):
        control = step.plain
        options = list(step.options)
    elif arguments[:1] == ["chinwag"]:
        control = _find_control(arguments[1:])
        options = [
            argument.removeprefix("--") for argument in arguments if argument.startswith("--")
        ]
    return WaitAction(
        kind=RemedyKind.REPAIR.value,
        devices=[],
        place=None,
        command=str(step),
        control=control,
        options=options,
    )


def _find_control(arguments: list[str]) -> str | None:
    names = {" ".join(arguments[:1]), " ".join(arguments[:2])}
    for control, commands in COMMANDS.items():
        if names.intersection(commands):
            return control
    return None
