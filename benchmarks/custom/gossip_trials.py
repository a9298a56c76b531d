"""Thirty trials of gossip with small networks, varied optimizers and unequal devices.

The tables are Pendigits, Satellite and diamond prices, which `benchmarks.gossip.tables` credits.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from functools import cache

import numpy as np

from peer.learning.custom_models.weight_updates import Layout, Weights
from protocol.custom_models.task_definition import SharedTensor

from ..gossip.tables import load_rows
from .gossip_learners import BATCH, EqualSteps, Examples, partition
from .gossip_worlds import World

HIDDEN = 32
TEST_ROWS = 1500


@dataclass(frozen=True)
class Trial:
    """A world, and the script that its devices run.

    `kept` is the fraction of its rows that each device keeps. A round has `steps` batches, or else
    `epochs` epochs of the largest device. `schedule` is a cosine decay by the script's own count
    of "turns", as with `scheduler.step()`, or by the round's "number".
    """

    world: World
    rounds: int = 40
    table: str = "pendigits"
    rows: int = 2000
    kept: tuple[float, ...] | None = None
    rate: float = 0.05
    momentum: float = 0.0
    is_adam: bool = False
    decay: float = 0.0
    epochs: int = 1
    steps: int | None = None
    schedule: str | None = None


@dataclass
class OptimizerState:
    first_moment: Weights
    second_moment: Weights
    steps: int = 0
    turns: int = 0


@cache
def load_table(name: str, n_rows: int) -> tuple[Examples, Examples]:
    """Return a standardized training set of `n_rows` rows, and the test set."""
    rows = load_rows(name)
    order = np.random.default_rng(0).permutation(len(rows))
    inputs = rows.X[order]
    inputs = (inputs - inputs.mean(0)) / (inputs.std(0) + 1e-9)
    labels = rows.y[order]
    if labels.dtype.kind == "f":
        labels = ((labels - labels.mean()) / labels.std()).astype(np.float32)
    else:
        labels = np.unique(labels, return_inverse=True)[1]
    examples = Examples(np.clip(inputs, -5, 5).astype(np.float32), labels)
    return examples.take(slice(TEST_ROWS, TEST_ROWS + n_rows)), examples.take(slice(TEST_ROWS))


class TrialLearner:
    """A network with one hidden layer. Its score is the accuracy or R², in per cent."""

    def __init__(self, trial: Trial, seed: int) -> None:
        self.round_number: int | None = None
        self._trial = trial
        self._random = np.random.default_rng(seed)
        training, self._test = load_table(trial.table, trial.rows)
        self._is_regression = training.labels.dtype.kind == "f"
        n_inputs = training.inputs.shape[1]
        n_outputs = 1 if self._is_regression else int(training.labels.max()) + 1
        shapes = {
            "a": (n_inputs, HIDDEN),
            "b": (HIDDEN,),
            "c": (HIDDEN, n_outputs),
            "d": (n_outputs,),
        }
        self.tensors = [SharedTensor(name, "F32", shape) for name, shape in shapes.items()]
        self._layout = Layout(self.tensors)
        self._shares = self._divide(training, seed)
        self._batches = EqualSteps(self._shares, seed)
        self._batches.steps = trial.steps or trial.epochs * self._batches.steps
        self.examples = [len(share.labels) for share in self._shares]
        self.initial = np.zeros(self._layout.size, np.float32)
        for tensor in self._layout.split(self.initial).values():
            if tensor.ndim == 2:
                tensor[:] = self._random.uniform(-1, 1, tensor.shape) / len(tensor) ** 0.5
        self._states = [
            OptimizerState(np.zeros_like(self.initial), np.zeros_like(self.initial))
            for _ in self._shares
        ]

    def _divide(self, training: Examples, seed: int) -> list[Examples]:
        world = self._trial.world
        classes = training.labels
        if self._is_regression:
            # The skew applies to the deciles of the target.
            classes = np.argsort(np.argsort(classes)) * 10 // len(classes)
        positions = Examples(np.arange(len(classes)), classes)
        parts = partition(positions, len(world.round_s), world.skew, seed)
        shares = []
        for part, kept in zip(parts, self._trial.kept or [1] * len(parts), strict=True):
            n_rows = max(int(len(part.inputs) * kept), 1)
            shares.append(training.take(part.inputs[:n_rows]))
        return shares

    def train(self, device: int, weights: Weights) -> Weights:
        trial = self._trial
        state = self._states[device]
        rate = trial.rate
        if trial.schedule is not None:
            done = state.turns
            if trial.schedule == "number" and self.round_number is not None:
                done = self.round_number - 1
            rate *= (1 + math.cos(math.pi * min(done / trial.rounds, 1))) / 2
        state.turns += 1
        weights = weights.copy()
        for batch in self._batches.take(device):
            gradient = self._compute_gradient(weights, batch, min(BATCH, self.examples[device]))
            step = self._compute_step(state, gradient)
            weights -= np.float32(rate) * (step + np.float32(trial.decay) * weights)
        return weights

    def _compute_gradient(self, weights: Weights, batch: Examples, batch_size: int) -> Weights:
        a, b, c, d = self._layout.split(weights).values()
        hidden = np.maximum(batch.inputs @ a + b, 0)
        error = hidden @ c + d
        if self._is_regression:
            error -= batch.labels[:, None]
        else:
            error = np.exp(error - error.max(1, keepdims=True))
            error /= error.sum(1, keepdims=True)
            error[np.arange(len(error)), batch.labels] -= 1
        error /= np.float32(batch_size)
        back = (error @ c.T) * (hidden > 0)
        parts = (batch.inputs.T @ back, back.sum(0), hidden.T @ error, error.sum(0))
        return np.concatenate([part.ravel() for part in parts])

    def _compute_step(self, state: OptimizerState, gradient: Weights) -> Weights:
        if not self._trial.is_adam:
            state.first_moment = self._trial.momentum * state.first_moment + gradient
            return state.first_moment
        state.steps += 1
        state.first_moment += 0.1 * (gradient - state.first_moment)
        state.second_moment += 0.001 * (gradient * gradient - state.second_moment)
        mean = state.first_moment / (1 - 0.9**state.steps)
        square = state.second_moment / (1 - 0.999**state.steps)
        return mean / (np.sqrt(square) + 1e-8)

    def score(self, weights: Weights) -> float:
        a, b, c, d = self._layout.split(weights).values()
        outputs = np.maximum(self._test.inputs @ a + b, 0) @ c + d
        labels = self._test.labels
        if self._is_regression:
            return 100 * float(1 - np.mean((outputs[:, 0] - labels) ** 2) / labels.var())
        return 100 * float(np.mean(outputs.argmax(1) == labels))


def _world(
    round_s: tuple[float, ...], skew: float | None, joins_at: tuple[float, ...] = ()
) -> World:
    return World(round_s, skew, transfer_s=0.2, joins_at=joins_at)


def _adamw(round_s: tuple[float, ...], schedule: str) -> Trial:
    return Trial(_world(round_s, SKEW), rate=0.01, is_adam=True, decay=0.01, schedule=schedule)


EQUAL = (2, 2, 2, 2)
FOUR = (1, 1, 1, 4)
TEN = (1, 1, 1, 10)

IID = 100.0
SKEW = 0.3
OWN = None

TRIALS = {
    "slow learner, IID, equal": Trial(_world(EQUAL, IID), rate=0.01),
    "slow learner, IID, 2 fast 3 slow": Trial(_world((1, 1, 5, 5, 5), IID), rate=0.01),
    "slow learner, IID, one 10x slower": Trial(_world(TEN, IID), rate=0.01),
    "slow learner, IID, two devices 1:10": Trial(_world((1, 10), IID), rate=0.004),
    "IID, one 10x slower": Trial(_world(TEN, IID)),
    "skew, one 10x slower": Trial(_world(TEN, SKEW)),
    "own classes, one 10x slower": Trial(_world(TEN, OWN)),
    "skew, equal": Trial(_world(EQUAL, SKEW)),
    "two equal devices, IID": Trial(_world((2, 2), IID)),
    "two equal devices, own classes": Trial(_world((2, 2), OWN)),
    "two devices 1:10, own classes": Trial(_world((1, 10), OWN)),
    "regression, skew, equal": Trial(_world(EQUAL, SKEW), table="diamonds", rate=0.03),
    "regression, skew, one 10x slower": Trial(_world(TEN, SKEW), table="diamonds", rate=0.03),
    "one step, IID, equal": Trial(_world(EQUAL, IID), 60, steps=1, rate=0.3),
    "one step, skew, one 10x slower": Trial(_world(TEN, SKEW), 60, steps=1, rate=0.3),
    "ten epochs, skew, equal": Trial(_world(EQUAL, SKEW), 15, "satellite", epochs=10),
    "ten epochs, skew, one 10x slower": Trial(
        _world(TEN, SKEW), 30, "satellite", rows=1000, epochs=10
    ),
    "momentum, skew, equal": Trial(_world(EQUAL, SKEW), table="satellite", momentum=0.9),
    "momentum, own classes, equal": Trial(_world(EQUAL, OWN), momentum=0.9),
    "AdamW cosine, skew, equal": _adamw(EQUAL, "turns"),
    "AdamW cosine, skew, one 4x slower": _adamw(FOUR, "turns"),
    "AdamW cosine by number, skew, one 4x slower": _adamw(FOUR, "number"),
    "SGD cosine, own classes, one 4x slower": Trial(_world(FOUR, OWN), rate=0.2, schedule="turns"),
    "weight decay, skew, equal": Trial(_world(EQUAL, SKEW), rate=0.1, decay=0.02),
    "late joiner, own classes": Trial(_world(EQUAL, OWN, joins_at=(0, 0, 0, 45))),
    "sizes 1:20, skew": Trial(_world(EQUAL, SKEW), rows=4000, kept=(1, 0.05, 1, 0.05)),
    "sizes 5:1, IID, two devices": Trial(_world((5, 5), IID), rate=0.01, kept=(1, 0.2)),
    "sizes 10:1:1, skew": Trial(_world((10, 10, 10), SKEW), kept=(1, 0.1, 0.1)),
    "momentum, own classes, two 5x slower": Trial(_world((1, 1, 5, 5), OWN), momentum=0.9),
    "ten rounds, skew, equal": Trial(_world(EQUAL, SKEW), 10, rate=0.1),
}
