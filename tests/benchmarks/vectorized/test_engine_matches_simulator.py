"""Tests that the vectorized engine reproduces the simulator's statistics and convergence curve."""

from __future__ import annotations

import math
from dataclasses import dataclass
from functools import cache

import numpy as np
import pytest

from benchmarks.vectorized.engine import (
    AveragingHistory,
    average,
    flatten_statistics,
    moments,
    unflatten_statistics,
)
from benchmarks.vectorized.schedule import (
    FullView,
    Graph,
    PeerSampler,
    Round,
    meetings,
    split_into_layers,
)
from peer.core.gossip import allreduce_scheduler
from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit
from protocol.cards.tasks import Task
from scenarios.sim.simulator import NetworkConditions, Outcome, PeerPlan, Simulation, World
from scenarios.topology import build_regular_graph

ROUNDS = 20
"""The number of one-second periods compared, starting when all peers are in the same epoch."""

EVERYTHING = Rows(
    X=np.random.default_rng(7).normal(size=(1200, 4)) + np.repeat(np.eye(3, 4) * 2, 400, 0),
    y=np.repeat(np.arange(3), 400),
)


@dataclass(frozen=True)
class Network:
    """A network of `count` peers on a regular graph, or on a complete graph if `degree` is None."""

    count: int
    degree: int | None

    @property
    def edges(self) -> tuple[tuple[int, int], ...] | None:
        return (
            build_regular_graph(self.count, self.degree, np.random.default_rng(1))
            if self.degree is not None
            else None
        )

    @property
    def partners(self) -> PeerSampler:
        edges = self.edges
        return FullView(self.count) if edges is None else Graph(self.count, edges)

    @property
    def shares(self) -> list[Rows]:
        """Partition the data so that each peer holds mostly one class."""
        order = np.argsort(
            EVERYTHING.y + 0.3 * np.random.default_rng(1).normal(size=1200), kind="stable"
        )
        return [
            Rows(X=EVERYTHING.X[k], y=EVERYTHING.y[k]) for k in np.array_split(order, self.count)
        ]


@pytest.fixture(scope="module", autouse=True)
def _disable_allreduce():
    """Disable all-reduce schedules, which peers in the very large networks modelled by the engine
    never use.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(allreduce_scheduler, "MIN_SCHEDULE_MEMBERS", 10**9)
        yield


NETWORKS = [Network(12, None), Network(30, 6)]
SEEDS = [1, 2, 3]


@cache
def run_simulation(network: Network, seed: int) -> tuple[Simulation, Outcome]:
    world = World(
        peers=tuple(PeerPlan(f"peer-{k}", rows) for k, rows in enumerate(network.shares)),
        test=EVERYTHING,
        classes=("a", "b", "c"),
        weather=NetworkConditions(topology=network.edges),
        period_s=1.0,
        seconds=ROUNDS + 4.0,
        sample_every_s=1000.0,
        introductions=0,
    )
    simulation = Simulation(world, seed)
    return simulation, simulation.run()


def replay(network: Network, seed: int) -> tuple[AveragingHistory, np.ndarray]:
    """Replay the exchanges of the simulator's last epoch in the engine. Return the engine's history
    and the simulator's final states.

    Exchanges are ordered by the responder's commit, because an initiator's state does not change
    while it awaits the outcome.
    """
    simulation, outcome = run_simulation(network, seed)
    number = {host.peer.hex(): host.number for host in simulation.hosts}
    entered = {
        event["peer"]: place
        for place, event in enumerate(outcome.trace)
        if event["kind"] == "epoch.began"
    }
    start = outcome.trace[max(entered.values())]["at"]
    rounds: list[list[tuple[int, int]]] = [[] for _ in range(ROUNDS + 5)]
    for place, event in enumerate(outcome.trace):
        if event["kind"] == "exchange.committed" and not event["facts"]["began_here"]:
            a, b = number[event["facts"]["peer"]], event["peer"]
            if place > max(entered[a], entered[b]):
                rounds[max(0, math.floor(event["at"] - start) + 1)].append((a, b))
    held = [host.disk.states[simulation.task_id, "statistics"] for host in simulation.hosts]
    assert len({state.epoch for state in held}) == 1
    own = moments(simulation.task, network.shares, starter=number[held[0].epoch.starter.hex()])
    course = average(
        simulation.task,
        own,
        [_layers(pairs, network.count) for pairs in rounds],
        np.arange(network.count),
    )
    return course, np.array([flatten_statistics(simulation.task, state.arrays) for state in held])


def _layers(pairs: list[tuple[int, int]], count: int) -> Round:
    a, b = np.array(pairs, np.int64).reshape(-1, 2).T
    return tuple(split_into_layers(a, b, count))


def compute_log_decay(course: AveragingHistory, first: int, last: int) -> float:
    """Return the mean logarithm of the per-round error reduction between rounds `first` and
    `last`.
    """
    error = np.sqrt((course.error**2).mean(1))
    return float(np.log(error[last] / error[first]) / (last - first))


@pytest.mark.parametrize(
    ("network", "seed"),
    [*((network, seed) for network in NETWORKS for seed in SEEDS), (Network(100, 6), 1)],
    ids=str,
)
@pytest.mark.slow
def test_replayed_exchanges_are_bit_identical(network: Network, seed: int) -> None:
    course, held = replay(network, seed)
    assert course.exchanges[-1] > 20
    assert course.states[-1].tobytes() == held.tobytes()


@pytest.mark.parametrize("network", NETWORKS, ids=str)
@pytest.mark.slow
def test_convergence_rate_matches_simulator(network: Network) -> None:
    """Averaged over three seeds, the convergence rates agree within 10 % and the exchange rates
    within 3 %.
    """
    among_peers = [replay(network, seed)[0] for seed in SEEDS]
    task = run_simulation(network, SEEDS[0])[0].task
    own = moments(task, network.shares)
    here = [
        average(
            task, own, list(meetings(network.count, network.partners, ROUNDS, seed)), np.arange(1)
        )
        for seed in SEEDS
    ]
    assert np.mean([compute_log_decay(c, 2, 16) for c in here]) == pytest.approx(
        np.mean([compute_log_decay(c, 2, 16) for c in among_peers]), rel=0.1
    )
    pace = [
        np.mean([np.diff(c.exchanges)[2:16].mean() for c in courses])
        for courses in (here, among_peers)
    ]
    assert pace[0] == pytest.approx(pace[1], rel=0.03)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_accuracy_matches_simulator(seed: int) -> None:
    """The mean accuracy agrees within one point after 8, 12 and 20 exchanges."""
    network = NETWORKS[1]
    task = run_simulation(network, seed)[0].task
    drawn = average(
        task,
        moments(task, network.shares),
        list(meetings(30, network.partners, ROUNDS, seed)),
        np.arange(30),
    )
    for exchanges in (8, 12, 20):
        here, there = (
            _score(task, course, exchanges) for course in (drawn, replay(network, seed)[0])
        )
        assert here == pytest.approx(there, abs=0.01)


def _score(task: Task, course: AveragingHistory, exchanges: float) -> float:
    at = int(np.argmin(np.abs(course.exchanges - exchanges)))
    return float(
        np.mean(
            [
                fit(task, unflatten_statistics(task, state)).score(EVERYTHING)
                for state in course.states[at]
            ]
        )
    )
