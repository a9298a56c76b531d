"""Measurement of how many of a simulation's devices and rows are in the model."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import fmean

from peer.core.events import TaskId
from peer.learning.stats.sufficient_statistics import pooled_rows

from .host import SimulatedHost


def measure_coverage(hosts: Sequence[SimulatedHost], task_id: TaskId) -> tuple[float, float] | None:
    """Return the shares of all devices and of their current rows that the running peers' statistics hold, on average.

    A running peer without a model holds none. Return None if no peer with data is running.
    """
    sizes = {host.number: len(host.trainer.rows) for host in hosts if host.trainer.rows is not None}
    total_rows = max(sum(sizes.values()), 1)
    device_shares = []
    row_shares = []
    for host in hosts:
        if not host.is_up or host.number not in sizes:
            continue
        result = host.disk.results.get((task_id, "statistics"))
        devices = float(result.facts["peers"]) if result is not None else 0.0
        rows = pooled_rows(result.arrays) if result is not None else None
        # An unconverged average can overestimate both counts.
        device_shares.append(min(devices / len(sizes), 1.0))
        row_shares.append(min((rows or 0.0) / total_rows, 1.0))
    if not device_shares:
        return None
    return round(fmean(device_shares), 6), round(fmean(row_shares), 6)
