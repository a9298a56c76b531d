"""The JSON values with which a status explains a wait.

They are dictionaries because the core merges them into its statuses. `peer/web/responses/` has
their OpenAPI schemas, which describe the fields.
"""

from __future__ import annotations

from typing import NotRequired, TypedDict


class ActionFields(TypedDict):
    """The action that ends a wait or repairs an error."""

    kind: str
    devices: list[str]
    place: str | None
    command: str
    control: str | None
    options: NotRequired[list[str]]
    operands: NotRequired[list[str]]


class ProgressFields(TypedDict):
    done: int
    total: int | None


class WaitFields(TypedDict):
    """The value of `wait` in a status."""

    cause: str
    devices: list[str]
    deadline: float | None
    progress: ProgressFields | None
    action: ActionFields | None
    text: str
    until: str | None
    precedes_approval: NotRequired[bool]


class BlockFields(TypedDict):
    """The value of `blocked` in a status."""

    cause: str
    devices: list[str]
    tasks: list[str]
    why: str
    next: str | None


class WaitExplanation(TypedDict):
    """A wait, its cause as text and the suggested next step. All are None without a wait."""

    wait: WaitFields | None
    why: str | None
    next: str | None


class TaskWaitExplanation(WaitExplanation):
    blocked: BlockFields | None
