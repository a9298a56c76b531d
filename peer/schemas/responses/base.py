"""The response schema of an error."""

from __future__ import annotations

from typing import Any

import msgspec

from ...local_api.response_model import ResponseModel
from ...status.status_fields import WaitAction


class MessageDetails(ResponseModel, frozen=True):
    """The values behind an error message: its wording without commands, the options that it
    suggests, its cause and its column. Each of the `doubts` is a question about the file, with the
    mapping entries for either answer.
    """

    plain: str
    options: dict[str, str]
    label: str | None
    cause: str | None
    column: str | None
    doubts: list[dict[str, Any]] | msgspec.UnsetType = msgspec.UNSET


class Fault(ResponseModel, frozen=True):
    """An error response: the message, a suggested next step and the corresponding CLI exit code."""

    error: str
    next: str | None
    exit: int
    action: WaitAction | msgspec.UnsetType = msgspec.UNSET
    details: MessageDetails | msgspec.UnsetType = msgspec.UNSET
