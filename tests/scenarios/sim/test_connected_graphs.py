"""The default task ends with the pooled model on any connected network."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import numpy as np
import pytest

from peer.learning.local_statistics import compute_statistics
from protocol.cards.tasks import Thresholds
from scenarios.sim.inputs_and_results import Fault, Latency, NetworkConditions, PeerPlan, World
from scenarios.sim.simulator import Simulation
from scenarios.soak import generate_rows, make_secagg_card
from tests.scenarios.sim.connected_graphs import N_GRAPHS, draw_graph

N_QUICK = 2
UNANNOUNCED_ENTRY = 57
"""A seed whose forwarder enters the sum, and restarts before the others learn of that."""

PATIENCE_S = 600.0


def start_simulation(graph, seed, **changes):
    random = Random(f"network/{seed}")
    blocked = [(b, a) for a, b in graph.one_sided]
    if random.random() < 0.5:
        # A firewall drops the dials between the other pairs, where a router would refuse them.
        blocked += [pair for a, b in graph.list_missing() for pair in ((a, b), (b, a))]
    latency = Latency(random.choice([1.0, 20.0]), spread=0.3)
    card = replace(make_secagg_card("lda"), thresholds=Thresholds(1, graph.size))
    world = World(
        peers=tuple(PeerPlan(f"peer-{k}", generate_rows(k, 40, "lda")) for k in range(graph.size)),
        test=generate_rows(99, 60, "lda"),
        classes=card.target.classes,
        card=card,
        weather=NetworkConditions(latency, topology=graph.edges, blocked_dials=tuple(blocked)),
        sync_ms=random.choice([0.0, 5.0]),
    )
    run = Simulation(replace(world, **changes), seed)
    for host in run.hosts:
        run.queue.at(random.uniform(0.0, 2.0), run.start, (host,))
    return run


def has_pooled_model(run):
    results = [host.disk.results.get((run.task_id, "statistics")) for host in run.hosts]
    return all(r is not None and round(r.facts["peers"]) == len(run.hosts) for r in results)


def assert_pooled_model(run):
    while not has_pooled_model(run) and run.queue.now < PATIENCE_S:
        run.queue.run(run.queue.now + 1.0)
    assert has_pooled_model(run)
    local = [compute_statistics(run.task, host.trainer.rows) for host in run.hosts]
    for host in run.hosts:
        arrays = host.disk.results[run.task_id, "statistics"].arrays
        for name in arrays.keys() - {"starter"}:
            pooled = np.mean([statistics[name] for statistics in local], axis=0)
            np.testing.assert_allclose(arrays[name], pooled, rtol=1e-8, atol=1e-8)
    run.invariants.check_nodes()
    assert not run.invariants.violations()


def interrupt_forwarder(run, random):
    """Restart a device that carries streams, at a random point of the first sum."""
    n_entries = random.randint(1, len(run.hosts))
    entries = []

    def has_entered():
        entries.extend(event["kind"] for event in run.trace.events[len(entries) :])
        return entries.count("sum.entered") >= n_entries

    run.queue.run(PATIENCE_S, has_entered)
    assert has_entered()
    latency_s = run.world.weather.latency_ms.median / 1000
    run.queue.run(run.queue.now + random.uniform(0.0, 2 * latency_s))
    assert not has_pooled_model(run)
    running = [host for host in run.hosts if host.is_up]
    forwarders = [host for host in running if host.node.forwarding.status.n_streams]
    victim = random.choice(forwarders or running)
    kind = random.choice(["restart", "crash"])
    back_at = run.queue.now + random.choice([0.1, 3.0, 30.0])
    run.faults.plan([Fault(run.queue.now, kind, (victim.number,), back_at)])
    run.queue.run(back_at)


def check_graph(seed):
    run = start_simulation(draw_graph(seed), seed)
    interrupt_forwarder(run, Random(seed))
    assert_pooled_model(run)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [*range(N_QUICK), UNANNOUNCED_ENTRY])
def test_default_task_ends_with_pooled_model(seed):
    check_graph(seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(N_QUICK, N_GRAPHS))
def test_default_task_ends_with_pooled_model_on_further_graphs(seed):
    check_graph(seed)
