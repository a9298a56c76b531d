"""The record of the model that a device serves, from which every statement about it follows.

It says which model answers, whose rows that holds, and what is still to change it. It has only what
this device knows. In an open task, that excludes another device's deletions and unread rows, and
the reason for which a run began.
"""

from __future__ import annotations

from enum import StrEnum

from protocol.light_dataclasses import dataclass

from ...status.waits import WaitCause
from ..events import TaskId
from .status_fields import ServedFields


class Origin(StrEnum):
    """The source of the served model."""

    NONE = "none"
    LOCAL = "local"
    JOINT = "joint"
    PREVIOUS_RUN = "previous-run"
    EARLIER_REVISION = "earlier-revision"


class OwnRows(StrEnum):
    """The relation of the served model to the rows that this device has read."""

    ABSENT = "absent"
    CURRENT = "current"
    OUTDATED = "outdated"
    UNKNOWN = "unknown"


class Phase(StrEnum):
    """The state of the training that produces the served model."""

    WORKING = "working"
    """Work is under way that ends by itself."""
    WAITING = "waiting"
    """A change needs a device, a deadline or an owner."""
    STALLED = "stalled"
    """Training cannot advance until an owner acts."""
    CONVERGED = "converged"
    ENDED = "ended"
    """The task was closed or has expired, or this device has left it."""


@dataclass(frozen=True, slots=True)
class ServedRecord:
    """The served model of one task. `peer/web/responses/task_status.py` describes the fields."""

    revision: TaskId
    run: int | None
    origin: Origin
    n_devices: int | None
    n_rows: int | None
    is_estimated: bool
    contributors: list[str] | None
    own_rows: OwnRows
    is_source_unusable: bool
    may_hold_removed_rows: bool
    is_unfinished: bool
    phase: Phase
    progress: float | None
    wait: WaitCause | None

    @property
    def is_converged(self) -> bool:
        """True for a finished joint model that nothing is about to change."""
        is_at_rest = self.phase not in (Phase.WORKING, Phase.STALLED)
        return self.origin is Origin.JOINT and is_at_rest and not self.is_unfinished

    def to_fields(self) -> ServedFields:
        """Return the record as JSON values."""
        return {
            "revision": self.revision.hex(),
            "run": self.run,
            "origin": self.origin.value,
            "n_devices": self.n_devices,
            "n_rows": self.n_rows,
            "is_estimated": self.is_estimated,
            "contributors": self.contributors,
            "own_rows": self.own_rows.value,
            "is_source_unusable": self.is_source_unusable,
            "may_hold_removed_rows": self.may_hold_removed_rows,
            "is_unfinished": self.is_unfinished,
            "is_converged": self.is_converged,
            "phase": self.phase.value,
            "progress": self.progress,
            "wait": None if self.wait is None else self.wait.value,
        }
