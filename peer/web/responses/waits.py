"""The response schema of the reason why a task or study waits (`peer/status/`)."""

from __future__ import annotations

from .base import ResponseModel


class WaitProgress(ResponseModel, frozen=True):
    """A count of rounds, steps, rows or devices, and the count that ends the wait if that is known."""

    done: int
    total: int | None


class WaitAction(ResponseModel, frozen=True):
    """The action that helps. `place` is null if it is taken on this device, and `control` if the page cannot take it."""

    kind: str
    devices: list[str]
    place: str | None
    command: str
    control: str | None


class WaitStatus(ResponseModel, frozen=True):
    """The reason why a task or study does not advance. `deadline` is the Unix time at which the wait ends by itself."""

    cause: str
    devices: list[str]
    deadline: float | None
    progress: WaitProgress | None
    action: WaitAction | None
    text: str
