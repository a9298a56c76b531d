"""The comparison of how much two tasks disclose, from a summary that can be stored."""

from __future__ import annotations

from typing import Final

import msgspec

from protocol.cards.tasks import Task

from .task_disclosures import derive_task_record

_LEVELS: Final = ("noise", "batched", "per-site", "immediate", "open")
"""The protections, from the strongest to the weakest."""


class Exposure(msgspec.Struct, frozen=True, kw_only=True):
    """What a task discloses: its protection, the names of its `Kind`s, the columns that it reads,
    and the fewest rows and devices in a total.
    """

    level: str
    epsilon: float
    kinds: frozenset[str]
    columns: frozenset[str]
    min_rows: int
    min_peers: int

    def exceeds(self, earlier: Exposure) -> bool:
        """Return True if this discloses anything that `earlier` did not."""
        if not self.columns <= earlier.columns:
            return True
        if self.level != earlier.level:
            return _LEVELS.index(self.level) > _LEVELS.index(earlier.level)
        has_smaller_totals = self.min_rows < earlier.min_rows or self.min_peers < earlier.min_peers
        has_less_noise = self.epsilon > earlier.epsilon
        return has_smaller_totals or has_less_noise or not self.kinds <= earlier.kinds


def measure_exposure(task: Task) -> Exposure:
    """Summarize what a task with a built-in model discloses."""
    record = derive_task_record(task)
    level = "open"
    if task.epsilon is not None:
        level = "noise"
    elif task.has_private_sums:
        level = task.updates or "batched"
    return Exposure(
        level=level,
        epsilon=task.epsilon or 0.0,
        kinds=frozenset(kind.name for kind in record.kinds),
        columns=frozenset((*record.columns, *record.targets)),
        min_rows=task.thresholds.min_rows,
        min_peers=task.thresholds.min_peers,
    )
