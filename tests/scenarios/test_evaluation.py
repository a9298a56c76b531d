"""Tests for federated evaluation in the simulator, with and without faults."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from peer.core.events import Notify, Seconds
from peer.core.jobs import ScoreModel
from peer.core.tasks.scores.score_tracker import compute_noise_margin
from peer.learning.models import fit
from protocol.exchange import Epoch
from scenarios.sim.host import JOB_S, SimulatedHost
from scenarios.sim.simulator import Fault, PeerPlan, Simulation, World
from scenarios.soak import generate_rows

FOUR = World(
    peers=tuple(PeerPlan(f"p{k}", generate_rows(k, 30, "lda")) for k in range(4)),
    test=generate_rows(9, 60, "lda"),
    classes=("a", "b", "c"),
    period_s=1.0,
    lost_after_s=15.0,
    seconds=200.0,
    is_evaluated=True,
)


def evaluations(run: Simulation) -> list[Any]:
    return [
        host.node.status(run.queue.now)["tasks"][0]["evaluation"]
        for host in run.hosts
        if host.is_up
    ]


def score_published_model(run: Simulation, host: SimulatedHost) -> float:
    """Return the test score of the host's published model."""
    statistics, weights = run.get_published_model(host) or ({}, {})
    return fit(run.task, statistics, weights or None).score(run.world.test) or 0.0


def run(world: World, seed: int = 1) -> Simulation:
    simulation = Simulation(world, seed)
    verdicts = simulation.run().verdicts
    assert {says for says in verdicts.values() if says != "holds"} == set()
    return simulation


@pytest.mark.parametrize("model", ["lda", "logistic"])
@pytest.mark.slow
def test_every_peer_learns_network_score(model: str) -> None:
    done = run(replace(FOUR, model=model, seconds=100.0))
    own = [score_published_model(done, host) for host in done.hosts]
    found = evaluations(done)
    assert [e["devices"] for e in found] == pytest.approx([4.0] * 4, rel=1e-3)
    assert [e["rows"] for e in found] == pytest.approx([240.0] * 4, rel=1e-3)
    # All peers share the test set, so the network score is the mean of their scores, at most one
    # local update old.
    assert [e["score"] for e in found] == pytest.approx(
        [sum(own) / 4] * 4, abs=1e-9 if model == "lda" else 0.02
    )
    assert all(e["worst"] <= e["score"] + 0.02 for e in found)


@pytest.mark.slow
def test_scores_are_not_shared_unless_enabled() -> None:
    done = run(replace(FOUR, is_evaluated=False))
    assert evaluations(done) == [None] * 4
    assert {p for _, p in done.hosts[0].disk.states} == {"statistics", "own", "counted 0"}


@pytest.mark.slow
def test_departed_peer_is_dropped_from_evaluation() -> None:
    done = run(replace(FOUR, faults=(Fault(40.0, "stop", (3,)),), seconds=300.0))
    assert [e["devices"] for e in evaluations(done)] == pytest.approx([3.0] * 3, rel=1e-3)


@pytest.mark.slow
def test_evaluation_survives_faults() -> None:
    faults = (
        Fault(10.0, "crash", (0,), 14.0, 1.0),
        Fault(20.0, "cut", (1,)),
        Fault(30.0, "leave", (2,)),
    )
    done = run(
        replace(FOUR, faults=faults, weather=replace(FOUR.weather, loss=0.1), seconds=300.0), 4
    )
    there = [e for e in evaluations(done) if e is not None]
    assert [e["devices"] for e in there] == pytest.approx([3.0] * 3, rel=1e-3)


@pytest.mark.slow
def test_evaluation_epoch_matches_model_epoch() -> None:
    done = run(FOUR)
    epochs: set[Epoch] = {host.disk.states[done.task_id, "evaluation"].epoch for host in done.hosts}
    assert epochs == {host.disk.results[done.task_id, "statistics"].epoch for host in done.hosts}


@pytest.mark.slow
@pytest.mark.parametrize(("scoring_s", "interval_s"), [(0.1, 1.0), (2.0, 8.0), (5.0, 15.0)])
def test_slow_scoring_leaves_time_for_gossip_training(scoring_s, interval_s, monkeypatch):
    monkeypatch.setitem(JOB_S, ScoreModel, scoring_s)
    world = replace(FOUR, peers=FOUR.peers[:2], model="logistic", is_evaluated=False, seconds=40.0)
    done = run(world)
    times = [score.at for score in done.hosts[0].node._tasks[done.task_id].scoring.past]
    assert np.diff(times).min() == pytest.approx(interval_s, abs=0.05)


@pytest.mark.slow
def test_score_drop_raises_one_alarm_until_recovery() -> None:
    done = run(replace(FOUR, model="logistic", is_evaluated=False, seconds=40.0))
    node = done.hosts[0].node
    assert node is not None
    scoring, rows_tested = (
        node._tasks[done.task_id].scoring,
        node._tasks[done.task_id].rows.opened.test_rows,
    )
    usual = scoring.now
    scoring.begin(done.queue.now, None, is_final=True)
    beyond = usual - 1.01 * compute_noise_margin(usual, rows_tested, True)
    heard = [
        a.kind
        for score in (usual, beyond, beyond, usual)
        for a in scoring._update_alarm(score, rows_tested, done.queue.now)
        if isinstance(a, Notify)
    ]
    assert heard == ["score.fell"]
    assert scoring.alarm is None
    scoring._update_alarm(beyond, rows_tested, done.queue.now)
    assert "fell from" in node.status(Seconds(done.queue.now))["tasks"][0]["alarm"]


@pytest.mark.parametrize("is_accuracy", [True, False])
def test_sampling_noise_rarely_raises_alarm(is_accuracy: bool) -> None:
    chance, rows_tested, trials = np.random.default_rng(0), 200, 4000
    if is_accuracy:
        usual, found = 0.9, chance.binomial(rows_tested, 0.9, trials) / rows_tested
    else:
        y = chance.normal(size=(trials, rows_tested))
        noise = chance.normal(size=y.shape) * np.sqrt(3 / 7)
        usual = 0.7
        found = 1 - np.square(noise).sum(1) / np.square(
            y + noise - (y + noise).mean(1, keepdims=True)
        ).sum(1)
    assert (usual - found > compute_noise_margin(usual, rows_tested, is_accuracy)).mean() < 0.005
