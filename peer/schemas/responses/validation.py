"""The response schema of a task's leave-one-site-out validation."""

from __future__ import annotations

from typing import Literal

import msgspec

from ...analytics.validation_report import ValidationReport
from ...local_api.response_model import ResponseModel


class ValidationStatus(ResponseModel, frozen=True):
    """The state of a task's leave-one-site-out validation, and its result once the state is "done".

    In the state "available", this device can request it by revising the task with `is_validated`.
    If the state is "unavailable" or "waiting", `why` gives the reason and `next` a remedy. `table`
    and `footnotes` hold the result as text.
    """

    id: str
    name: str
    state: Literal["unavailable", "available", "waiting", "done"]
    why: str | None = None
    next: str | None = None
    result: ValidationReport | None = None
    table: list[list[str]] = msgspec.field(default_factory=list)
    footnotes: list[str] = msgspec.field(default_factory=list)
