"""A fixture that runs an algorithm on quadratic losses, whose optimum is known."""

import numpy as np
import pytest

from chinwag import Scenario
from scenarios.algorithms.simulation import AlgorithmSimulation
from scenarios.experiments.local_training import build_training
from scenarios.experiments.user_code import load_functions
from scenarios.scenario import build_world, expand_cells, partition_dataset


class QuadraticRun:
    """A run in which peer k minimizes the squared distance from `targets[k]`.

    With `is_averaging`, the first call of `train` moves a peer to its target and later ones do
    nothing, so the algorithm only has to find the mean.
    """

    def __init__(self, algorithm, *, size=20, rate=0.1, is_averaging=False, **tables):
        self.targets = np.random.default_rng(0).normal(size=(200, size)).astype(np.float32)
        self.calls = []

        def train(model, X, y, peer, round):
            self.calls.append(peer)
            step = float(round == 1) if is_averaging else rate
            model["x"] += step * (self.targets[peer] - model["x"])

        model = {"build": lambda: {"x": np.zeros(size)}, "train": train, "score": lambda *_: 0.0}
        defaults = {
            "data": {"source": "synthetic", "rows": 800},
            "peers": {"count": 8, "topology": "ring"},
            "stop": {"seconds": 2000, "sample_every_s": 2000},
        }
        scenario = Scenario(model=model, algorithm=algorithm, **defaults | tables)
        [cell] = expand_cells(scenario._scenario)
        world = build_world(cell, 1)
        dataset = partition_dataset(cell, 1).dataset
        self.targets = self.targets[: len(world.peers)]
        with load_functions(cell, 1) as functions:
            training = build_training(cell, dataset, 1, len(world.peers), functions)
            simulation = AlgorithmSimulation(cell, world, 1, dataset.task, training, functions)
            self.outcome = simulation.run()
        self.devices = simulation._environment.devices

    @property
    def weights(self):
        return np.stack([device.model for device in self.devices])

    @property
    def error(self):
        """The largest distance of any weight from the global optimum."""
        return np.abs(self.weights - self.targets.mean(axis=0)).max()

    def collect(self, key):
        return np.array([peer[key] for peer in self.outcome.peers])


@pytest.fixture
def run_quadratic():
    return QuadraticRun
