"""Tests that federated k-means, with one epoch per iteration, matches scikit-learn and converges
despite faults.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
import pytest
from sklearn.cluster import KMeans

from peer.core.persisted_records import HoldState
from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit
from peer.learning.models.kmeans import MAX_STEPS, TOLERANCE, Clusters
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Column, Settings
from scenarios.sim.simulator import Fault, Latency, NetworkConditions, PeerPlan, Simulation, World

COLUMNS = tuple(Column(f"c{k}", False, None, -20.0, 20.0) for k in range(3))
CARD = draft_task(COLUMNS, NO_TARGET, "k-means", settings=Settings(size=4, seed=3))
TRUE_CENTERS = np.array([[0.0, 0.0, 0.0], [6.0, 7.0, 0.0], [0.0, 8.0, -6.0], [9.0, 0.0, 5.0]])


def rows(number: int) -> Rows:
    """Generate data that lies mostly in one cluster, so that no peer can find all four on its
    own.
    """
    random = np.random.default_rng(number)
    place = np.where(random.random(40) < 0.8, number % 4, random.integers(0, 4, 40))
    return Rows(
        TRUE_CENTERS[place] + random.normal(0.0, 1.2, (40, 3)), np.zeros(40, dtype=np.int64)
    )


def world(
    *faults: Fault,
    weather: NetworkConditions | None = None,
    joins: Mapping[int, float] | None = None,
) -> World:
    return World(
        peers=tuple(
            PeerPlan(f"p{k}", rows(k), joins_at=(joins or {}).get(k, 0.0)) for k in range(5)
        ),
        test=rows(9),
        model="k-means",
        card=CARD,
        faults=faults,
        weather=weather or NetworkConditions(),
        lost_after_s=15.0,
        seconds=700.0,
    )


def models(simulation: Simulation) -> dict[int, Clusters]:
    """Return the published k-means model of each running peer."""
    found = {
        h.number: h.disk.results.get((simulation.task_id, "statistics"))
        for h in simulation.hosts
        if h.is_up
    }
    made = {
        number: fit(simulation.task, result.arrays)
        for number, result in found.items()
        if result is not None
    }
    return {number: model for number, model in made.items() if isinstance(model, Clusters)}


def assert_converged(centres: object, X: object) -> None:
    """Assert that one more Lloyd iteration does not move the centres."""
    again = KMeans(4, init=centres, n_init=1, max_iter=1, tol=0.0, algorithm="lloyd").fit(X)
    moved = np.square(again.cluster_centers_ - centres).sum()
    assert moved <= TOLERANCE * np.var(X, axis=0).mean()


@pytest.mark.slow
def test_centers_match_sklearn_on_pooled_data() -> None:
    simulation = Simulation(world(), 1)
    outcome = simulation.run()
    assert set(outcome.verdicts.values()) == {"holds"}, outcome.verdicts
    pooled = np.concatenate([rows(k).X for k in range(5)])
    found = models(simulation)
    assert len(found) == 5
    [first, *others] = found.values()
    assert first.about["is_at_rest"]
    assert first.about["steps"] >= 3
    for model in others:
        np.testing.assert_allclose(model.centres, first.centres, rtol=1e-9)
    # Use the same initial centres, which derive from the pooled mean and variance and the task's
    # seed.
    from tests.peer.learning.test_kmeans import run_kmeans

    _, begun = run_kmeans(simulation.task, [Rows(pooled, np.zeros(len(pooled)))])
    theirs = KMeans(
        4, init=20.0 * begun[1], n_init=1, tol=TOLERANCE, max_iter=MAX_STEPS, algorithm="lloyd"
    ).fit(pooled)
    np.testing.assert_allclose(first.centres, theirs.cluster_centers_, rtol=1e-6)
    assert first.about["steps"] == len(begun) - 1


FAULTS = {
    "loss and crashes": world(
        Fault(5.0, "crash", (1,), 20.0, 1.0),
        Fault(30.0, "cut", (0, 3), 35.0, 0.6),
        Fault(50.0, "restart", (2,), 55.0),
        weather=NetworkConditions(Latency(5.0, spread=0.7, across=0.5), loss=0.2),
    ),
    "the starter dies": world(
        *(Fault(20.0 + 7.0 * k, "stop", (k,), 60.0 + 20.0 * k) for k in range(4))
    ),
    "one leaves": world(Fault(40.0, "leave", (2,))),
    "one dies": world(Fault(40.0, "crash", (2,))),
    "rows change": world(Fault(40.0, "rows_change", (2,), None, 0.3)),
    "one comes late": world(joins={2: 60.0}),
}


@pytest.mark.parametrize("name", FAULTS)
@pytest.mark.slow
def test_kmeans_converges_despite_faults(name: str) -> None:
    simulation = Simulation(FAULTS[name], 2)
    outcome = simulation.run()
    assert set(outcome.verdicts.values()) == {"holds"}, outcome.verdicts
    found = models(simulation)
    here = [k for k in range(5) if not (k == 2 and name in ("one leaves", "one dies"))]
    # A device that has died has not left, so the model still holds its rows.
    held = range(5) if name == "one dies" else here
    pooled = np.concatenate([simulation.hosts[k].trainer.rows.X for k in held])  # type: ignore[union-attr]
    for number in here:
        assert found[number].about["is_at_rest"]
        assert_converged(found[number].centres, pooled)


@pytest.mark.slow
@pytest.mark.parametrize(("absence", "starts_afresh"), [("leave", True), ("restart", False)])
def test_only_a_peer_that_the_model_lacks_resets_iterations(absence, starts_afresh) -> None:
    simulation = Simulation(world(Fault(120.0, absence, (2,), 150.0)), 2)
    steps: list[float] = []
    for host in simulation.hosts:
        commit = host.disk.commit

        def record(
            records: tuple[Any, ...], number: int = host.number, commit: Any = commit
        ) -> None:
            if simulation.queue.now > 150.0 and number != 2:
                steps.extend(
                    float(r.arrays["step"])
                    for r in records
                    if isinstance(r, HoldState) and r.part == "statistics"
                )
            commit(records)

        host.disk.commit = record  # type: ignore[method-assign]
    outcome = simulation.run()
    assert set(outcome.verdicts.values()) == {"holds"}, outcome.verdicts
    assert (0.0 in steps) == starts_afresh
    assert models(simulation)[2].about["is_at_rest"]
    assert models(simulation)[2].about["peers"] == pytest.approx(5.0)


def test_single_peer_runs_all_iterations() -> None:
    plan = world()
    simulation = Simulation(
        World(peers=plan.peers[:1], test=plan.test, model="k-means", card=CARD, seconds=5.0), 1
    )
    simulation.run()
    model = models(simulation)[0]
    assert model.about["is_at_rest"]
    assert_converged(model.centres, rows(0).X)
