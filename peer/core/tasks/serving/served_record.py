"""The terms of the record `Served`, from which every statement about a served model follows.

That record says which model answers, whose rows that holds, and what is still to change it. It has
only what this device knows. In an open task, that excludes another device's deletions and unread
rows, and the reason for which a run began.
"""

from __future__ import annotations

from enum import StrEnum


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
