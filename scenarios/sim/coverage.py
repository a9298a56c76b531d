"""Measurement of how many of a simulation's devices and rows are in the model."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import fmean
from typing import Any

from peer.core.events import TaskId
from peer.core.gossip.state.run_state import RUN_STORAGE_NAME
from peer.core.gossip.state.training_run import TrainingRun
from peer.core.persisted_records import Apply, KeepResult
from peer.learning.stats.sufficient_statistics import pooled_rows
from protocol.exchange import Epoch
from protocol.training_runs import MAX_LISTED_CONTRIBUTORS

from .host import SimulatedHost
from .peer_measurements import Coverage


class ContributorTracker:
    """Follows which devices' statistics have reached each pairwise average of a task.

    It is independent of the peers' sketches, which only estimate numbers above 256.
    """

    def __init__(self, hosts: Sequence[SimulatedHost], task_id: TaskId) -> None:
        self._key = (task_id, "statistics")
        self._numbers = {host.peer: host.number for host in hosts}
        self._masks: dict[tuple[int, Epoch], int] = {}
        """The contributors to each host's average in each epoch, with one bit per host."""
        self._counts: dict[tuple[Epoch, float, float | None], int] = {}

    def observe(self, host: SimulatedHost, records: Sequence[Any]) -> None:
        """Take note of the exchanges and results in a transaction that `host` has committed."""
        for record in records:
            if isinstance(record, Apply) and (record.task, record.part) == self._key:
                epoch = host.disk.states[self._key].epoch
                self._merge(host.number, self._numbers[record.partner], epoch)
        for record in records:
            if isinstance(record, KeepResult) and (record.task, record.part) == self._key:
                mask = self._masks.get((host.number, record.epoch))
                # A fetched result has no exchanges, and was counted where it was averaged.
                if mask is not None and record.facts["exchanges"] > 0:
                    self._counts[_identify(record)] = mask.bit_count()

    def count(self, result: KeepResult) -> float:
        """Return the number of devices in a result. A sum states its own, which is exact."""
        return float(self._counts.get(_identify(result), result.facts["peers"]))

    def _merge(self, first: int, second: int, epoch: Epoch) -> None:
        mask = self._masks.get((first, epoch), 1 << first)
        mask |= self._masks.get((second, epoch), 1 << second)
        self._masks[first, epoch] = mask
        self._masks[second, epoch] = mask


def _identify(result: KeepResult) -> tuple[Epoch, float, float | None]:
    """Return a key that a result shares with the copies that other peers fetch."""
    return result.epoch, result.facts["peers"], pooled_rows(result.arrays)


def measure_coverage(
    hosts: Sequence[SimulatedHost], task_id: TaskId, tracker: ContributorTracker | None = None
) -> dict[int, Coverage]:
    """Return the coverage of the stored model of each peer with data, or zeros if it has none."""
    sizes = {host.number: len(host.trainer.rows) for host in hosts if host.trainer.rows is not None}
    total_rows = max(sum(sizes.values()), 1)
    coverage = {}
    for host in hosts:
        if host.number not in sizes:
            continue
        result = host.disk.results.get((task_id, "statistics"))
        devices = float(result.facts["peers"]) if result is not None else 0.0
        rows = pooled_rows(result.arrays) if result is not None else None
        if tracker is not None and result is not None and devices > 0:
            # The rows are estimated as their mean times the estimated number of devices.
            correction = tracker.count(result) / devices
            devices = tracker.count(result)
            rows = (rows or 0.0) * correction
        run = host.disk.states.get((task_id, RUN_STORAGE_NAME))
        if run is not None and result is not None and len(sizes) <= MAX_LISTED_CONTRIBUTORS:
            # Trained weights hold the devices that have contributed to their run, whichever the
            # statistics hold.
            contributors = {host.peer, *TrainingRun.from_facts(run.facts).contributors}
            current_rows = {
                other.peer.hex(): sizes[other.number]
                for other in hosts
                if other.peer in contributors
            }
            stored_rows = {
                peer: count for peer, (count, _) in result.facts.get("devices", {}).items()
            }
            devices = len(current_rows)
            rows = sum(stored_rows.get(peer, count) for peer, count in current_rows.items())
        # An unconverged average can overestimate both counts.
        device_share = min(devices / len(sizes), 1.0)
        row_share = min((rows or 0.0) / total_rows, 1.0)
        coverage[host.number] = Coverage(device_share, row_share)
    return coverage


def average_running_peers(
    coverage: Mapping[int, Coverage], hosts: Sequence[SimulatedHost]
) -> Coverage | None:
    """Return the mean coverage of the running peers, or None if no peer with data is running."""
    running = [coverage[host.number] for host in hosts if host.is_up and host.number in coverage]
    if not running:
        return None
    devices, rows = zip(*running, strict=True)
    return Coverage(round(fmean(devices), 6), round(fmean(rows), 6))
