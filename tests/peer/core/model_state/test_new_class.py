"""Tests that a class introduced during training is predicted without waiting for the next epoch."""

from __future__ import annotations

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit
from scenarios.sim.inputs_and_results import PeerPlan, World
from scenarios.sim.simulator import Simulation

MIDDLES = np.array([[0.0, 0.0], [6.0, 0.0], [0.0, 6.0]])


def rows(seed: int, *classes: int) -> Rows:
    rng = np.random.default_rng(seed)
    y = np.repeat(classes, 60)
    return Rows(MIDDLES[y] + rng.normal(size=(len(y), 2)), y)


@pytest.mark.slow
@pytest.mark.parametrize("model", ["logistic", "mlp-classifier"])
@pytest.mark.slow
def test_a_class_that_joins_late_is_predicted_by_all(model: str) -> None:
    late = PeerPlan("late", rows(3, 2), joins_at=20.0)
    world = World(
        (PeerPlan("a", rows(1, 0, 1)), PeerPlan("b", rows(2, 0, 1)), late),
        rows(4, 0, 1, 2),
        model=model,
        classes=("p", "q", "r"),
        alpha=1e-3,
        period_s=1.0,
        seconds=60.0,
        sample_every_s=5.0,
    )
    run = Simulation(world, 1)
    assert run.run().violations == ()
    for host in run.hosts:
        used = run.get_published_model(host)
        assert used is not None
        predictions = fit(run.task, *used).predict(world.test.X)
        assert (predictions[world.test.y == 2] == 2).mean() > 0.9, host.number
