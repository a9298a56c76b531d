"""The records with which a status explains why a task or study waits."""

from __future__ import annotations

from typing import TypedDict

import msgspec

from ..local_api.response_model import ResponseModel


class WaitAction(ResponseModel, frozen=True):
    """The action that ends a wait or repairs an error.

    `place` is null if it is taken on this device, and `control` if the page cannot take it.
    `options` names the options that a repair sets, and `operands` holds the last arguments of the
    command, such as the id of a device.
    """

    kind: str
    devices: list[str]
    place: str | None
    command: str
    control: str | None
    options: list[str] | msgspec.UnsetType = msgspec.UNSET
    operands: list[str] | msgspec.UnsetType = msgspec.UNSET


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

    key_order = "cause devices deadline progress action text until"


class OtherWait(ResponseModel, frozen=True):
    """A further wait of a task, with its cause and its next step in the terminal's wording."""

    wait: WaitStatus
    why: str
    next: str | None


class BlockedCause(ResponseModel, frozen=True):
    """The reason why a task's model cannot be updated, such as the risk of a differencing attack.

    `tasks` names the earlier tasks whose aggregates conflict with the update, and `next` suggests a
    fix.
    """

    cause: str
    devices: list[str]
    tasks: list[str]
    why: str
    next: str | None


class WaitExplanation(TypedDict):
    """The fields that a wait adds to a status. All are None without a wait."""

    wait: WaitStatus | None
    why: str | None
    next: str | None


class TaskWaitExplanation(WaitExplanation):
    blocked: BlockedCause | None
