"""Gossip training of `logistic` (SPEC 7.5), which gives cases and vectors their expected values.

It follows the text of the specification and shares no code with the daemon. Weights are held as one
matrix of shape (d + 1, K), whose last row is the intercept.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from .reference_statistics import Floats, encode_table
from .sample_tables import Table

RATE: Final = 0.3
STEPS: Final = 60
"""The initial learning rate g₀ and the steps T of a local update (SPEC 7.5.1)."""

CONTROL_GAIN: Final = 0.5 / (RATE * STEPS)
"""The fraction of an exchange's update that is added to the control variate (SPEC 7.5.4)."""

POOLED_UPDATES: Final = 20
"""The local updates of a fit to the pooled rows. Its accuracy on the kit's tables changes by less
than 0.01 after that.
"""


def stack_weights(arrays: Arrays) -> Floats:
    """Return `coef` and `intercept` as one matrix."""
    return np.vstack([arrays["coef"], arrays["intercept"]], dtype=np.float64)


def split_weights(matrix: Floats) -> dict[str, Floats]:
    """Return the arrays of the part `weights`."""
    return {"coef": matrix[:-1], "intercept": matrix[-1]}


@dataclass(frozen=True, slots=True)
class Scale:
    """The standardization of a task's columns (SPEC 7.5.2). Both arrays have shape (d,)."""

    mean: Floats
    factor: Floats

    @classmethod
    def from_statistics(cls, task: Task, statistics: Arrays) -> Scale:
        rows = float(statistics["rows"])
        sums, indicators = np.split(statistics["sums"], [len(task.columns)])
        present = np.full(len(sums), rows)
        present[[column.is_gappy for column in task.columns]] = indicators
        mean = sums / np.where(present > 0.0, present, 1.0)
        variance = statistics["squares"] / rows - present / rows * mean**2
        is_varying = variance > 1e-12 * statistics["squares"] / rows
        factor = np.zeros(len(sums))
        factor[is_varying] = 4.0 / np.sqrt(is_varying.sum() * variance[is_varying])
        return cls(mean, factor)

    def convert(self, after: Scale) -> Floats:
        """Return the matrix that converts weights to the scale `after` (SPEC 7.5.5). No column may
        be constant.
        """
        matrix = np.diag([*(self.factor / after.factor), 1.0])
        matrix[-1, :-1] = (after.mean - self.mean) * self.factor
        return matrix


class ReferenceTrainer:
    """The state of a peer that trains on `table`, each batch being all rows."""

    def __init__(self, task: Task, table: Table, scale: Scale) -> None:
        self.scale = scale
        self.weights: Floats = np.zeros((len(task.columns) + 1, len(task.target.classes)))
        self.control = self.weights
        self.average = self.weights
        self.n_exchanges = 0
        self._alpha = task.alpha
        self._encoded = encode_table(task, table)
        self.labels = self._encoded[:, -1].astype(int)

    def standardize(self) -> Floats:
        """Return the standardized rows, each followed by a 1 for the intercept."""
        features = (self._encoded[:, :-1] - self.scale.mean) * self.scale.factor
        return np.column_stack([np.nan_to_num(features), np.ones(len(features))])

    def predict(self) -> Floats:
        """Return the class index that the weights give each row."""
        return np.asarray((self.standardize() @ self.weights).argmax(axis=1))

    def train(self) -> None:
        """Run one local update (SPEC 7.5.4)."""
        rate = RATE / math.sqrt(1.0 + self.n_exchanges / 20.0)
        x = self.standardize()
        targets = np.eye(self.weights.shape[1])[self.labels]
        for _ in range(STEPS):
            outputs = x @ self.weights
            odds = np.exp(outputs - outputs.max(axis=1, keepdims=True))
            gradient = x.T @ (odds / odds.sum(axis=1, keepdims=True) - targets) / len(x)
            gradient[:-1] += self._alpha * self.weights[:-1]
            self.weights = self.weights - rate * (gradient - self.control)

    def apply_exchange(self, delta: Floats, weight_per_row: float = 1.0) -> None:
        """Add an exchange's update (SPEC 7.5.3, 7.5.4). `weight_per_row` is v / n of SPEC 7.9.6."""
        self.weights = self.weights + delta
        self.control = self.control + weight_per_row * CONTROL_GAIN * delta
        self.average = 0.8 * self.average + 0.2 * self.weights
        self.n_exchanges += 1

    def rescale(self, after: Scale) -> None:
        """Go on in another scale (SPEC 7.5.5)."""
        matrix = self.scale.convert(after)
        self.weights = matrix @ self.weights
        self.average = matrix @ self.average
        # The control variate is a gradient, so it transforms inversely to the weights.
        self.control = np.asarray(np.linalg.solve(matrix.T, self.control), np.float64)
        self.scale = after
