"""The result of one check of `chinwag doctor`."""

from __future__ import annotations

from typing import Final

from protocol.light_dataclasses import dataclass

WARNING: Final = "warning"
"""The name of a check that passes, but whose advice the owner should follow."""


@dataclass(frozen=True, slots=True)
class Check:
    """Result of one diagnostic check. `says` is the message, and `next` is the suggested fix, or
    None if there is none.

    `is_ok` is False if the check failed. A check that could not be made has not failed, but its
    `is_verified` is False.
    """

    name: str
    is_ok: bool
    says: str
    next: str | None = None
    is_verified: bool = True
