"""The changes of the pooled rows that the statistics show, and that weights have yet to learn."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import numpy as np

from protocol.cards.tasks import Task
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays

from ....learning.stats.sufficient_statistics import pooled_rows
from ....learning.training.shared_scaling import is_usable, measure_change
from ...persisted_records import KeepResult
from .training_pace import RETRAIN_CHANGE

SAME_DATA_TOLERANCE: Final = 1e-6
"""Relative tolerance within which two epochs' averages count as the same data."""


class Change(NamedTuple):
    """The largest relative change of a statistic, and the factor by which the rows have grown."""

    size: float
    growth: float = 1.0


@dataclass(slots=True)
class DataChanges:
    """Compares each converged result of a task's statistics with the `latest` one."""

    task: Task
    latest: KeepResult | None
    devices: set[PeerId] = field(default_factory=set)
    """The devices whose stored statistics have changed since this peer's last exchange."""

    def observe(self, result: KeepResult) -> Change | None:
        """Return the change that `result` brings, or None if it brings nothing new."""
        known = self.latest
        if known is result or not is_usable(result.arrays):
            return None
        self.latest = result
        # An average that has merely lost a sleeping device holds nothing new.
        if known is None or round(result.facts["peers"]) < round(known.facts["peers"]):
            return None
        for name, version in result.facts.get("devices", {}).items():
            if known.facts.get("devices", {}).get(name) != version:
                self.devices.add(PeerId(bytes.fromhex(name)))
        if not has_data_changed(known.arrays, result.arrays):
            return None
        if not is_usable(known.arrays):
            return Change(RETRAIN_CHANGE)
        growth = (pooled_rows(result.arrays) or 0.0) / (pooled_rows(known.arrays) or math.inf)
        return Change(measure_change(self.task, known.arrays, result.arrays), growth)


def has_data_changed(before: Arrays, after: Arrays) -> bool:
    """Return True if two network averages of the data statistics differ beyond averaging error,
    ignoring the peer count.
    """
    return any(
        not np.allclose(
            before[n],
            after[n],
            rtol=SAME_DATA_TOLERANCE,
            atol=SAME_DATA_TOLERANCE * float(np.abs(before[n]).max()),
        )
        for n in before
        if n != "starter"
    )
