"""The one layout in which `chinwag status` shows a task or study of any kind.

A block starts with the kind, the name, the state and the main result. Its details follow, and then
its own suggested commands.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from protocol.light_dataclasses import dataclass

from .output import CommandOutput

GOOD_STATES: Final = ("running", "ready", "training", "converged")
BAD_STATES: Final = ("failed", "blocked")


@dataclass(frozen=True, slots=True)
class StatusBlock:
    """The status of one activity. `qualifier` names its model or its author. Empty details and
    commands are not shown.
    """

    kind: str
    name: str
    qualifier: str
    state: str = ""
    result: str = ""
    details: Sequence[str | None] = ()
    commands: Sequence[str | None] = ()


def format_block(out: CommandOutput, block: StatusBlock) -> list[str]:
    """Format a status block as lines of text."""
    state = block.state
    if state in GOOD_STATES:
        state = out.good(state)
    elif state in BAD_STATES:
        state = out.bad(state)
    title = f"{block.kind} {out.strong(block.name)} ({block.qualifier})"
    lines = ["  " + "   ".join(filter(None, (title, state, block.result)))]
    lines += [f"    {detail}" for detail in block.details if detail]
    return lines + format_commands(out, block.commands)


def format_commands(out: CommandOutput, commands: Sequence[str | None]) -> list[str]:
    """Format the commands that a block suggests, unless --quiet is set."""
    if out.settings.is_quiet:
        return []
    return [
        "    " + out.faint(f"next: {out.settings.add_home_option(command)}")
        for command in dict.fromkeys(commands)
        if command
    ]
