"""Tests that drift correction restores zero-sum control variates after peers fail and others join,
if weights follow the epochs.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest

from peer.core.gossip.state.epoch_rule import EpochRule
from scenarios.datasets import SYNTHETIC_SOURCE, load_dataset
from scenarios.scenario import derive_rng
from scenarios.sim.inputs_and_results import Fault, PeerPlan, World
from scenarios.sim.simulator import Simulation
from scenarios.sources import partition

GONE = (1, 4)
LATE = (6, 7)
LOST_AT_S, JOIN_AT_S, ENDS_AT_S = 15.0, 45.0, 62.0


@pytest.fixture(autouse=True)
def _follow_epochs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(EpochRule, "allows_runs", False)


def world(seed: int) -> World:
    dataset = load_dataset(SYNTHETIC_SOURCE, None, "logistic", None, 0.25, 800, seed, ".")
    dealt = partition.partition_rows(
        dataset.train, 8, "dirichlet", alpha=0.2, shards=0, min_rows=8, rng=derive_rng(seed, "deal")
    )
    plans = [
        PeerPlan(f"p{k}", dataset.train.take(mine), joins_at=JOIN_AT_S if k in LATE else 0.0)
        for k, mine in enumerate(dealt)
    ]
    return World(
        peers=tuple(plans),
        test=dataset.test,
        model="logistic",
        classes=dataset.task.target.classes,
        alpha=1e-3,
        lost_after_s=6.0,
        seconds=ENDS_AT_S,
        sample_every_s=5.0,
        faults=(Fault(LOST_AT_S, "crash", GONE),),
    )


def drift(run: Simulation) -> float:
    """Return |sum(n h)| / sum(|n h|) over running peers, where n is the row count and h the control
    variate.
    """
    each = []
    for host in run.hosts:
        held = run.hosts[host.number].disk.states.get((run.task_id, "weights"))
        if host.is_up and held is not None and host.trainer.rows is not None:
            h = [
                np.ravel(a)
                for name, a in sorted(held.arrays.items())
                if name.startswith("control/")
            ]
            each.append(len(host.trainer.rows) * np.concatenate(h))
    return float(np.linalg.norm(sum(each)) / sum(np.linalg.norm(v) for v in each))


def sample_drift(run: Simulation, *times: float) -> list[float]:
    """Run the simulation and return the drift at the given times."""
    found: list[float] = []
    for at in times:
        run.queue.at(at, lambda: found.append(drift(run)))
    outcome = run.run()
    assert outcome.violations == ()
    return found


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.slow
def test_drift_correction_restores_zero_sum_and_keeps_accuracy(seed: int) -> None:
    run = Simulation(world(seed), seed)
    before, lost, after, end = sample_drift(
        run, LOST_AT_S - 1.0, LOST_AT_S + 1.0, JOIN_AT_S - 1.0, ENDS_AT_S - 0.1
    )
    assert max(before, end) < 0.02  # An exchange may be in progress.
    assert lost > 0.1
    assert after < 1e-5
    early, late = (
        [s.score for s in run._samples if s.at == at and s.score is not None]
        for at in (LOST_AT_S - 5.0, 60.0)
    )
    assert len(early) == 6
    assert len(late) == 8  # Failed peers keep their last score.
    assert np.mean(late) > np.mean(early) - 0.03


@pytest.mark.slow
def test_drift_persists_without_correction(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(EpochRule, "recentre", lambda self, shift: False)
    lost, after = sample_drift(
        Simulation(replace(world(1), seconds=JOIN_AT_S), 1), LOST_AT_S + 1.0, JOIN_AT_S - 1.0
    )
    assert after > lost / 2
