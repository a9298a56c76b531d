"""A small task, and converged statistics for it."""

from __future__ import annotations

from typing import Any

import numpy as np

from peer.core.events import TaskId
from peer.core.persisted_records import KeepResult
from protocol.cards.tasks import Column, Target
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from scenarios.datasets import card

TASK_ID = TaskId(bytes(32))
TASK = card((Column("a", False), Column("b", False)), Target("y", ("u", "v")), "logistic", 1e-3)


def make_statistics(number: int, peers: float, **changed: Any) -> KeepResult:
    """Build a converged statistics result for an epoch."""
    moments = {
        "rows": 10.0,
        "starter": 1 / peers,
        "counts": [4.0, 6.0],
        "sums": [0.0, 0.0],
        "squares": [10.0, 10.0],
    } | changed
    arrays = {name: np.array(value) for name, value in moments.items()}
    return KeepResult(
        TASK_ID,
        "statistics",
        Epoch(number, PeerId(bytes(32))),
        arrays,
        {"is_settled": True, "peers": peers},
    )
