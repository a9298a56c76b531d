"""Loss functions and the target scaling that each one uses.

    log loss          -log softmax(outputs)[class]
        one output per class
    squared error     (output - y)² / 2
        y is standardized
    Poisson           exp(output) - y output
        y is divided by its mean
    squared hinge     sum over classes of max(0, 1 - s output)² / 2
        s = 1 for the true class, otherwise -1

The target's mean and standard deviation come from the pooled statistics. `OutputChange` describes
how outputs and gradients must be converted when those statistics change.

The hinge is squared because L-BFGS and control variates need a smooth loss.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..stats.pooled_moments import ZERO_TOLERANCE, mean_row_count
from ..stats.sufficient_statistics import Floats, scale_target, target_unit

MAX_POISSON_OUTPUT: Final = 5.0
"""Poisson output above which the exponential is extended linearly; it corresponds to 148 times the
target mean.

Without this bound a single outlier would dominate its batch and overflow the weights within a few
steps.
"""


@dataclass(frozen=True, slots=True)
class OutputChange:
    """The effect of a new target scaling on a model's outputs.

    New outputs equal ratio * old outputs + shift. The derivative of the loss is multiplied by
    `slope`.
    """

    ratio: float = 1.0
    shift: float = 0.0
    slope: float = 1.0


class Loss(ABC):
    """A stateless loss function that is convex in the model outputs (n, k)."""

    @abstractmethod
    def width(self, task: Task) -> int:
        """Return the number of model outputs that this loss expects for each example."""

    @abstractmethod
    def target(self, task: Task, statistics: Arrays, y: NDArray[Any]) -> Floats:
        """Encode the targets `y` as an (n, k) array to compare with the outputs."""

    @abstractmethod
    def each(self, outputs: Floats, target: Floats) -> Floats:
        """Compute the loss of each row, with shape (n,)."""

    @abstractmethod
    def slope(self, outputs: Floats, target: Floats) -> Floats:
        """Compute the derivative of the loss with respect to the outputs, with shape (n, k)."""

    @abstractmethod
    def match(self, outputs: Floats) -> Floats:
        """Return soft targets (n, k) for which the loss has a minimum at these outputs."""

    def change(self, old: Arrays, new: Arrays) -> OutputChange:
        """Return how to rescale model outputs and gradients when the target is standardized with
        the `new` statistics instead of the `old`.
        """
        return OutputChange()


class LogLoss(Loss):
    """Multinomial cross-entropy of softmax outputs."""

    def width(self, task: Task) -> int:
        return len(task.target.classes)

    def target(self, task: Task, statistics: Arrays, y: NDArray[Any]) -> Floats:
        return np.asarray(np.eye(len(task.target.classes))[y])

    def each(self, outputs: Floats, target: Floats) -> Floats:
        top = outputs.max(axis=1)
        log_sum = top + np.log(np.exp(outputs - top[:, None]).sum(axis=1))
        return np.asarray(log_sum - (outputs * target).sum(axis=1))

    def slope(self, outputs: Floats, target: Floats) -> Floats:
        return softmax(outputs) - target

    def match(self, outputs: Floats) -> Floats:
        return softmax(outputs)


class HalfSquares(Loss):
    """Half the squared error on the standardized target."""

    def width(self, task: Task) -> int:
        return 1

    def target(self, task: Task, statistics: Arrays, y: NDArray[Any]) -> Floats:
        mean, deviation = target_scale(statistics)
        return np.asarray(((scale_target(task, y, statistics) - mean) / deviation)[:, None])

    def each(self, outputs: Floats, target: Floats) -> Floats:
        return np.asarray(np.square(outputs - target).sum(axis=1) / 2.0)

    def slope(self, outputs: Floats, target: Floats) -> Floats:
        return outputs - target

    def match(self, outputs: Floats) -> Floats:
        return outputs

    def change(self, old: Arrays, new: Arrays) -> OutputChange:
        (mean, deviation), (new_mean, new_deviation) = target_scale(old), target_scale(new)
        ratio = deviation / new_deviation
        return OutputChange(ratio, (mean - new_mean) / new_deviation, ratio)


class Poisson(Loss):
    """Poisson negative log-likelihood with a log link."""

    def width(self, task: Task) -> int:
        return 1

    def target(self, task: Task, statistics: Arrays, y: NDArray[Any]) -> Floats:
        return np.asarray((scale_target(task, y, statistics) / count_unit(statistics))[:, None])

    def each(self, outputs: Floats, target: Floats) -> Floats:
        below = np.minimum(outputs, MAX_POISSON_OUTPUT)
        return np.asarray((np.exp(below) * (1.0 + outputs - below) - target * outputs).sum(axis=1))

    def slope(self, outputs: Floats, target: Floats) -> Floats:
        return self.match(outputs) - target

    def match(self, outputs: Floats) -> Floats:
        return np.exp(np.minimum(outputs, MAX_POISSON_OUTPUT))

    def change(self, old: Arrays, new: Arrays) -> OutputChange:
        ratio = count_unit(old) / count_unit(new)
        return OutputChange(1.0, float(np.log(ratio)), ratio)


class SquaredHinge(Loss):
    """One-vs-rest squared hinge loss, as in scikit-learn's LinearSVC. Unlike the plain hinge, it is
    differentiable.
    """

    def width(self, task: Task) -> int:
        return len(task.target.classes)

    def target(self, task: Task, statistics: Arrays, y: NDArray[Any]) -> Floats:
        return np.asarray(2.0 * np.eye(len(task.target.classes))[y] - 1.0)

    def each(self, outputs: Floats, target: Floats) -> Floats:
        return np.asarray(np.square(np.maximum(1.0 - target * outputs, 0.0)).sum(axis=1) / 2.0)

    def slope(self, outputs: Floats, target: Floats) -> Floats:
        return np.asarray(-target * np.maximum(1.0 - target * outputs, 0.0))

    def match(self, outputs: Floats) -> Floats:
        # The curvature is the target's square, so an output near the boundary gets no target.
        is_clear = np.abs(outputs) >= 0.5
        return np.divide(1.0, outputs, out=np.zeros_like(outputs), where=is_clear)


def softmax(logits: Floats) -> Floats:
    p = np.exp(logits - logits.max(axis=1, keepdims=True))
    return np.asarray(p / p.sum(axis=1, keepdims=True))


def target_scale(statistics: Arrays) -> tuple[float, float]:
    """Return the mean and standard deviation of the normalized regression target over all devices.

    The array `target` (2,) holds the sums of y and y². A constant target gets a deviation of 1, so
    that division is safe.
    """
    mean, square = (float(a) / mean_row_count(statistics) for a in statistics["target"])
    variance = square - mean**2
    return mean, float(np.sqrt(variance)) if variance > ZERO_TOLERANCE * abs(square) else 1.0


def original_target_scale(task: Task, statistics: Arrays) -> tuple[float, float]:
    """Return the pooled mean and standard deviation of the target in its original units."""
    (mean, deviation), (middle, half) = target_scale(statistics), target_unit(task, statistics)
    return middle + half * mean, half * deviation


def count_unit(statistics: Arrays) -> float:
    """Return the divisor for Poisson targets: the target mean, or 1 if the mean is not positive."""
    mean = target_scale(statistics)[0]
    return mean if mean > 0.0 else 1.0
