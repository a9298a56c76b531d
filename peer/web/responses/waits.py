"""The response schema of the reason why a task or study waits (`peer/status/`)."""

from __future__ import annotations

import msgspec

from .base import ResponseModel, WaitAction


class WaitProgress(ResponseModel, frozen=True):
    """A count of rounds, steps, rows or devices, and the count that ends the wait if that is
    known.
    """

    done: int
    total: int | None


class WaitStatus(ResponseModel, frozen=True):
    """The reason why a task or study does not advance. `deadline` is the Unix time at which the
    wait ends by itself. `precedes_approval` is present if the owner will then be asked to approve
    deleted or edited rows. `until` names the event that ends the wait, or is null if none can.
    """

    cause: str
    devices: list[str]
    deadline: float | None
    progress: WaitProgress | None
    action: WaitAction | None
    text: str
    precedes_approval: bool | msgspec.UnsetType = msgspec.UNSET
    until: str | msgspec.UnsetType | None = msgspec.UNSET


class OtherWait(ResponseModel, frozen=True):
    """A further wait of a task, with its cause and its next step in the terminal's wording."""

    wait: WaitStatus
    why: str
    next: str | None
