"""The interface of the entries in a peer's task table: tasks with built-in models, custom models
and tasks from newer releases.
"""

from __future__ import annotations

from typing import Any, Protocol

from protocol.cards.tasks import Task, UnsupportedTask

from ..events import TaskId
from .owner_decision import OwnerDecision


class KnownTask(Protocol):
    """A task whose signed definition this peer stores and lists, whether or not it can run it."""

    @property
    def task_id(self) -> TaskId: ...

    @property
    def original_id(self) -> TaskId:
        """The id that the task had when it was created, before members added categories or split it
        into clusters.
        """

    @property
    def card(self) -> bytes:
        """The signed definition."""

    @property
    def task(self) -> Task | UnsupportedTask:
        """The decoded definition. For a custom model or a newer format, it holds only the fields
        that all tasks have.
        """

    @property
    def decision(self) -> OwnerDecision: ...

    def is_over(self, now: float) -> bool:
        """Return True if the owner has left the task, or if it has run its course."""

    def leave(self, now: float, *, erase: bool) -> None:
        """Stop contributing, and discard the task's model if `erase` is true."""

    def describe(self) -> dict[str, Any]:
        """Return the definition and the owner's decision as JSON values."""
