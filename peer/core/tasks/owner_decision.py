"""The owner's answer to a task."""

from __future__ import annotations

from enum import StrEnum


class OwnerDecision(StrEnum):
    """The values are those of the store and of the REST API."""

    OFFERED = "offered"
    """The owner has not answered yet, or a revision has replaced the task."""
    ACCEPTED = "accepted"
    LEFT = "left"
