"""Plain gossip learning as a baseline: a few steps of local SGD, then push-pull averaging weighted
by the age of the models.

It runs on the rows, graph and absences of a simulator world. It is given the pooled feature
scaling, and its exchanges take no time.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Final

import numpy as np

from peer.core.gossip.rounds import USUAL_PERIOD_S
from peer.learning.encoded_dataset import Rows
from peer.learning.learners.layers import DEFAULT_HIDDEN
from peer.learning.learners.losses import softmax
from peer.learning.stats.sufficient_statistics import Floats
from scenarios.sim.simulator import World

from .worlds import list_online, list_rows

STEPS: Final = 4
BATCH: Final = 16
RATE: Final = 0.1


class PlainGossip:
    """The models of all peers. A model is a list of layers, and the last row of a layer is its
    intercept.
    """

    def __init__(self, world: World, seed: int) -> None:
        self._world = world
        self._rng = np.random.default_rng(seed)
        pooled = np.concatenate([rows.X for rows in list_rows(world, 0.0)])
        self._mean = pooled.mean(axis=0)
        self._deviation = pooled.std(axis=0)
        self._deviation[self._deviation == 0.0] = 1.0
        if world.model == "logistic":
            initial = [np.zeros((pooled.shape[1] + 1, len(world.classes)))]
        else:
            widths = (pooled.shape[1], *DEFAULT_HIDDEN, len(world.classes))
            initial = [
                self._rng.normal(size=(inputs + 1, units)) / np.sqrt(inputs)
                for inputs, units in pairwise(widths)
            ]
        self._models = [[layer.copy() for layer in initial] for _ in world.peers]
        self._ages = np.zeros(len(world.peers))
        self._is_linked = ~np.eye(len(world.peers), dtype=bool)
        if world.weather.topology is not None:
            self._is_linked[:] = False
            for a, b in world.weather.topology:
                self._is_linked[a, b] = self._is_linked[b, a] = True

    def run(self) -> dict[float, float]:
        """Return the mean accuracy of the online peers at each sampling time."""
        curve = {}
        for number in range(1, round(self._world.seconds / USUAL_PERIOD_S) + 1):
            now = number * USUAL_PERIOD_S
            online = list_online(self._world, now)
            self._run_round(online, list_rows(self._world, now))
            if online and now % self._world.sample_every_s == 0.0:
                curve[now] = float(np.mean([self._score(peer) for peer in online]))
        return curve

    def _run_round(self, online: list[int], rows: list[Rows]) -> None:
        for peer in self._rng.permutation(online):
            neighbours = [other for other in online if self._is_linked[peer, other]]
            if not neighbours:
                continue
            partner = self._rng.choice(neighbours)
            self._train(peer, rows[peer])
            self._train(partner, rows[partner])
            pair = [peer, partner]
            share = self._ages[partner] / self._ages[pair].sum()
            for ours, theirs in zip(self._models[peer], self._models[partner], strict=True):
                ours += share * (theirs - ours)
                theirs[:] = ours
            self._ages[pair] = self._ages[pair].max()

    def _forward(self, peer: int, X: Floats) -> list[Floats]:
        """Return the input of each layer, followed by the logits."""
        *hidden, last = self._models[peer]
        activations = [(X - self._mean) / self._deviation]
        for layer in hidden:
            activations.append(np.maximum(activations[-1] @ layer[:-1] + layer[-1], 0.0))
        return [*activations, activations[-1] @ last[:-1] + last[-1]]

    def _train(self, peer: int, rows: Rows) -> None:
        for batch in self._rng.integers(0, len(rows), (STEPS, BATCH)):
            *inputs, logits = self._forward(peer, rows.X[batch])
            error = softmax(logits)
            error[np.arange(BATCH), rows.y[batch]] -= 1.0
            for layer, x in zip(reversed(self._models[peer]), reversed(inputs), strict=True):
                input_error = (error @ layer[:-1].T) * (x > 0.0)
                layer[:-1] -= RATE * (x.T @ error / BATCH + self._world.alpha * layer[:-1])
                layer[-1] -= RATE * error.mean(axis=0)
                error = input_error
        self._ages[peer] += 1

    def _score(self, peer: int) -> float:
        logits = self._forward(peer, self._world.test.X)[-1]
        return float(np.mean(logits.argmax(axis=1) == self._world.test.y))
