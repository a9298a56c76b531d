"""Experiments with an `[upkeep]` table, in which a fleet of loggers runs unattended for months
(`upkeep/unattended_fleet.py`).

The scores are those of the exact model. The baselines are fitted on the logs as they stand at the
end.
"""

from __future__ import annotations

from statistics import fmean
from typing import Final

import msgspec

from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit
from peer.worker.jobs import fit_local_model
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S

from ..datasets import concatenate_rows
from ..reporting.missed_events import find_missed_upkeep
from ..reporting.results import HOLDS, CellResult, PeerScore, Sample, serialize_fault
from ..scenario import Cell, ScenarioError
from ..sim.coverage import average_running_peers, measure_coverage
from ..sim.peer_measurements import PeerMeasurements
from .secagg_test_network import Device
from .unattended_fleet import INVARIANTS, UnattendedFleet, UpkeepPlan

TEST_ROWS: Final = 500


def run_upkeep_cell(cell: Cell, seed: int, on: str) -> tuple[CellResult, PeerMeasurements]:
    """Simulate one unattended fleet, and return its result, which has no event trace. Raises
    ScenarioError for another backend.
    """
    if on != "sim":
        raise ScenarioError("Scenarios with [upkeep] run only in the simulator.", "omit --on")
    run = UnattendedFleet(build_plan(cell), seed)
    recorder = _Recorder(run)
    run.run(recorder.sample)

    fleet = run.fleet
    peers = tuple(recorder.summarize(device) for device in fleet.devices)
    pooled = recorder.score_rows(concatenate_rows([logger.rows for logger in fleet.loggers]))
    missed = find_missed_upkeep(cell, run.faults)
    result = CellResult(
        cell=cell.name,
        axes=dict(cell.axes),
        seed=seed,
        on=on,
        metric="r2",
        peers=peers,
        baselines={
            "alone": fmean(peer.alone for peer in peers if peer.alone is not None),
            "pooled": pooled,
        },
        courses={},
        verdicts={name: run.violations.get(name, HOLDS) for name in INVARIANTS},
        findings={},
        faults=tuple(serialize_fault(fault) for fault in run.faults),
        samples=tuple(recorder.samples),
        coverage=tuple(recorder.coverage),
        missed_events=missed,
        idle_faults=missed,
        constant_score=0.0,
    )
    return result, recorder.measurements


def build_plan(cell: Cell) -> UpkeepPlan:
    """Return the simulator's input for a cell with an `[upkeep]` table."""
    assert cell.peers.count is not None
    wait_s = cell.protocol.wait_for_absent
    if wait_s is None:
        wait_s = DEFAULT_WAIT_FOR_ABSENT_S
    return UpkeepPlan(
        devices=cell.peers.count,
        policy=cell.protocol.updates,
        wait_s=wait_s,
        **msgspec.structs.asdict(cell.upkeep),
    )


class _Recorder:
    """Measures the exact model of each logger on rows that no logger has."""

    def __init__(self, run: UnattendedFleet) -> None:
        self._fleet = run.fleet
        self._task_id = run.exact_task
        self._task = run.fleet.tasks[run.exact_task]
        self._test = run.fleet.draw_rows(TEST_ROWS)
        self.samples: list[Sample] = []
        self.coverage: list[tuple[float, float, float]] = []
        self.measurements = PeerMeasurements()

    def sample(self) -> None:
        now = round(self._fleet.queue.now, 3)
        for device in self._fleet.devices:
            sent = self._fleet.network.bytes_sent[device.number]
            self.samples.append(
                (now, device.number, self._count_sessions(device), sent, self._score_model(device))
            )
        coverage = measure_coverage(self._fleet.loggers, self._task_id)
        self.measurements.coverage[now] = coverage
        shares = average_running_peers(coverage, self._fleet.loggers)
        if shares is not None:
            self.coverage.append((now, *shares))

    def summarize(self, device: Device) -> PeerScore:
        sent = self._fleet.network.bytes_sent[device.number]
        alone = self.score_rows(device.rows)
        return PeerScore(
            device.config.name,
            len(device.rows),
            self._count_sessions(device),
            sent,
            self._score_model(device),
            alone,
        )

    def score_rows(self, rows: Rows) -> float:
        return round(fit_local_model(self._task, rows).score(self._test), 9)

    def _score_model(self, device: Device) -> float | None:
        result = device.disk.results.get((self._task_id, "statistics"))
        if result is None:
            return None
        return round(fit(self._task, result.arrays, None).score(self._test), 9)

    def _count_sessions(self, device: Device) -> int:
        return sum(
            device.number in session.inputs for session in self._fleet.exposure.sessions.values()
        )
