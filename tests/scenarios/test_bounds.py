"""Tests that minima, maxima and category sets stay exact under packet loss, crashes, departures and
data changes.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from peer.core.persisted_records import KeepResult
from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.models import fit
from peer.learning.models.minmax import Ranges
from peer.learning.models.onehot import OneHot
from scenarios.sim.simulator import Fault, Latency, NetworkConditions, PeerPlan, Simulation, World
from scenarios.soak import make_unsupervised_card

LOSSY_NETWORK = NetworkConditions(Latency(5.0, spread=0.7, across=0.5), loss=0.2)
FAULTY = (
    Fault(12.0, "crash", (0,), 20.0, 1.0),
    Fault(15.0, "cut", (1, 3), 18.0, 0.6),
    Fault(25.0, "stop", (4,), 40.0),
)
CHANGE_AT_S = 60.0
"""The time at which the peer with the extreme values leaves, joins or changes its data."""


def rows(number: int) -> Rows:
    """Generate a peer's numeric data. The last row of peer 2 holds the global extremes."""
    X = np.random.default_rng(number).uniform(-1.0, 1.0, (20, 4))
    if number == 2:
        X[-1] = (-9.0, 9.0, -8.0, 8.0)
    return Rows(X, np.zeros(20, dtype=np.int64))


def texts(number: int) -> Rows:
    """Generate a peer's categorical data. The last row of peer 2 holds a category that no other
    peer has.
    """
    X = np.arange(20.0)[:, None].repeat(4, axis=1) % 5
    X[-1] = 5 if number == 2 else 0
    return Rows(
        X, np.zeros(20, dtype=np.int64), texts=(("fig", "elm", "oak", "ash", "yew", "aspen"),) * 4
    )


def world(model: str, *faults: Fault, weather: NetworkConditions = LOSSY_NETWORK) -> World:
    make = texts if model == "categories" else rows
    return World(
        peers=tuple(PeerPlan(f"p{k}", make(k)) for k in range(5)),
        test=make(9),
        model=model,
        card=make_unsupervised_card(model),
        weather=weather,
        faults=(*FAULTY, *faults),
        lost_after_s=15.0,
        seconds=460.0,
    )


def models(simulation: Simulation) -> dict[int, Model]:
    """Return the published model of each running peer."""
    found = {
        h.number: h.disk.results.get((simulation.task_id, "statistics"))
        for h in simulation.hosts
        if h.is_up
    }
    return {
        number: fit(simulation.task, result.arrays)
        for number, result in found.items()
        if result is not None
    }


def list_epoch_entries(
    simulation: Simulation, since: float, until: float = 1e9
) -> set[tuple[int, int]]:
    """Return a (peer, epoch) pair for every epoch entered in the given interval."""
    found = [
        e
        for e in simulation.trace.events
        if e["kind"] == "epoch.began" and since <= e["at"] < until
    ]
    return {(e["peer"], int(e["facts"]["epoch"])) for e in found}


def collect_converged_results(simulation: Simulation) -> list[KeepResult]:
    """Return a list that collects every converged result as the simulation runs."""
    found: list[KeepResult] = []
    for host in simulation.hosts:
        commit = host.disk.commit

        def record(records: tuple[Any, ...], commit: Any = commit) -> None:
            found.extend(
                r for r in records if isinstance(r, KeepResult) and r.facts.get("is_settled")
            )
            commit(records)

        host.disk.commit = record  # type: ignore[method-assign]
    return found


REMOVAL_FAULTS = (
    Fault(CHANGE_AT_S, "leave", (2,)),
    Fault(CHANGE_AT_S, "crash", (2,)),
    Fault(CHANGE_AT_S, "rows_change", (2,), None, 0.95),
)


@pytest.mark.parametrize("gone", REMOVAL_FAULTS, ids=lambda fault: fault.kind)
@pytest.mark.slow
def test_extremes_are_forgotten_with_their_source(gone: Fault) -> None:
    simulation = Simulation(world("min-max-scaling", gone), 4)
    results = collect_converged_results(simulation)
    outcome = simulation.run()
    assert set(outcome.verdicts.values()) == {"holds"}, outcome.verdicts
    here = [k for k in range(5) if gone.kind == "rows_change" or k != 2]
    left = np.concatenate([rows(k).X[: 19 if k == 2 else 20] for k in here])
    found = models(simulation)
    assert set(found) >= set(here)
    for number in here:
        model = found[number]
        assert isinstance(model, Ranges)
        np.testing.assert_allclose(model.minimum, left.min(axis=0), rtol=1e-12)
        np.testing.assert_allclose(model.maximum, left.max(axis=0), rtol=1e-12)
    before = max(epoch for _, epoch in list_epoch_entries(simulation, 0.0, CHANGE_AT_S))
    since = [r for r in results if r.epoch.number > before]
    assert since
    for result in since:  # The extremes must be gone from the first epoch that converges.
        np.testing.assert_allclose(result.arrays["minima"], left.min(axis=0) / 10.0, rtol=1e-12)


@pytest.mark.parametrize("gone", REMOVAL_FAULTS, ids=lambda fault: fault.kind)
@pytest.mark.slow
def test_category_is_forgotten_with_its_source(gone: Fault) -> None:
    simulation = Simulation(world("categories", gone), 4)
    outcome = simulation.run()
    assert set(outcome.verdicts.values()) == {"holds"}, outcome.verdicts
    found = models(simulation)
    for number in set(found) - ({2} if gone.kind != "rows_change" else set()):
        model = found[number]
        assert isinstance(model, OneHot)
        assert model.words() == (("ash", "elm", "fig", "oak", "yew"),) * 4


@pytest.mark.slow
def test_extremes_and_categories_reach_all_peers() -> None:
    for model, of in (("min-max-scaling", rows), ("categories", texts)):
        simulation = Simulation(replace(world(model), seconds=CHANGE_AT_S), 4)
        simulation.run()
        for found in models(simulation).values():
            if isinstance(found, Ranges):
                pooled = np.concatenate([of(k).X for k in range(5)])
                np.testing.assert_allclose(found.minimum, pooled.min(axis=0), rtol=1e-12)
            else:
                assert found.outputs[1] == "c0_aspen"


@pytest.mark.slow
def test_new_minimum_needs_no_new_epoch() -> None:
    plan = world("min-max-scaling", weather=NetworkConditions())
    plan = replace(
        plan,
        faults=(),
        peers=tuple(
            replace(p, joins_at=CHANGE_AT_S if k == 2 else 0.0) for k, p in enumerate(plan.peers)
        ),
    )
    simulation = Simulation(plan, 4)
    outcome = simulation.run()
    assert set(outcome.verdicts.values()) == {"holds"}, outcome.verdicts
    assert {peer for peer, _ in list_epoch_entries(simulation, CHANGE_AT_S)} <= {2}
    for model in models(simulation).values():
        assert isinstance(model, Ranges)
        assert model.minimum[0] == pytest.approx(-9.0, rel=1e-12)
