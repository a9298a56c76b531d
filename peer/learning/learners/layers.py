"""Forward pass, backpropagation and initialization for linear models and ReLU networks.

    outputs = (… max(0, max(0, x coef + intercept) coef2 + intercept2) …)

A linear model has one layer, `coef` and `intercept`. Further layers are named `coef2`, `intercept2`
and so on. The objective is the mean loss plus alpha/2 times the squared norm of all coefficients;
intercepts are not penalized. Inputs x are standardized with the task's pooled statistics
(`pooled_moments.Scaling`).
"""

from __future__ import annotations

import hashlib
import math
from functools import cache
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..stats.pooled_moments import ROW_NORM, Scaling, compute_scaling
from ..stats.sufficient_statistics import Floats
from .auto_tuning import GOSSIP_RATE_FACTOR
from .losses import Loss, OutputChange
from .solvers import ADAM_RATE, Adam, Sgd

Shapes = dict[str, tuple[int, ...]]

DEFAULT_HIDDEN: Final = (64,)
"""Hidden layer sizes used when the task definition specifies none. This is the architecture that
was benchmarked.
"""


@dataclass(frozen=True, slots=True)
class Learner:
    """The architecture, loss and hyperparameters of a gradient-trained model family.

    `rate` is the initial SGD learning rate of the first layer. `steps` is the number of SGD steps
    per local update. `run_steps` replaces it at the start of a training run (SPEC 7.9.6). Peers
    must agree on both, because they determine the gain of the control variate.
    """

    loss: Loss
    rate: float
    steps: int
    has_hidden: bool = False
    run_steps: int | None = None

    # Parameters

    def hidden(self, task: Task) -> tuple[int, ...]:
        """Return the number of units in each hidden layer."""
        return tuple(task.setting("hidden", DEFAULT_HIDDEN)) if self.has_hidden else ()

    def shapes(self, task: Task) -> Shapes:
        """Return the name and shape of each of the model's weight arrays, in the order in which
        they are sent to peers.
        """
        widths = (len(task.columns), *self.hidden(task), self.loss.width(task))
        result: Shapes = {}
        for (coef, intercept), fan_in, fan_out in zip(
            layer_names(len(widths) - 1), widths, widths[1:], strict=False
        ):
            result |= {coef: (fan_in, fan_out), intercept: (fan_out,)}
        return result

    def initial(self, task: Task) -> dict[str, Floats]:
        """Return the initial weights: zeros for a linear model, or values derived from the task's
        seed for a network.

        All peers must start from the same weights, because averaging differently initialized
        networks is meaningless. Networks use uniform He initialization (He 2015). The variance is 2
        / ROW_NORM² in the first layer, since inputs have mean squared norm ROW_NORM², then 2 /
        fan-in, and 1 / fan-in in the output layer, which has no ReLU.
        """
        shapes = self.shapes(task)
        result = {name: np.zeros(shape) for name, shape in shapes.items()}
        if not self.has_hidden:
            return result
        seed, layers = int(task.setting("seed", 0)), layer_names(len(shapes) // 2)
        for k, (coef, _) in enumerate(layers):
            is_last = k == len(layers) - 1
            variance = (1.0 if is_last else 2.0) / (ROW_NORM**2 if k == 0 else shapes[coef][0])
            result[coef] = np.sqrt(3.0 * variance) * draw_uniform(seed, coef, shapes[coef])
        return result

    def rates(self, task: Task) -> dict[str, float]:
        """Return the initial learning rate of each weight array.

        A layer's curvature grows with the mean squared norm of its input: ROW_NORM² for the first
        layer and about the fan-in for later ones. Later layers therefore get smaller rates; one
        common rate would barely move the first layer.
        """
        shapes, layers = self.shapes(task), layer_names(len(self.hidden(task)) + 1)
        rate = self.rate * GOSSIP_RATE_FACTOR if task.is_auto_tuned else self.rate
        return {
            name: rate * (ROW_NORM**2 / shapes[pair[0]][0] if k else 1.0)
            for k, pair in enumerate(layers)
            for name in pair
        }

    def solver(self, task: Task, decay: float) -> Sgd | Adam:
        """Create the optimizer for one local update, with the initial learning rates divided by
        `decay`.
        """
        if task.setting("solver", "sgd") == "adam":
            return Adam(ADAM_RATE / decay)
        sizes = [math.prod(shape) for shape in self.shapes(task).values()]
        rates = [rate / decay for rate in self.rates(task).values()]
        return Sgd(np.repeat(rates, sizes))

    # Loss and gradient

    def outputs(self, weights: Arrays, x: Floats) -> Floats:
        """Run the model's forward pass on standardized features (n, d), and return its raw outputs,
        such as logits, with shape (n, k).
        """
        return self._forward(weights, x)[-1]

    def gradient(
        self, task: Task, weights: Arrays, x: Floats, target: Floats, share: Floats | None = None
    ) -> dict[str, Floats]:
        """Compute the gradient of the penalized loss with respect to each weight array. `share`
        (n,) weights the rows and defaults to 1/n each.
        """
        activations = self._forward(weights, x)
        derivative = self.loss.slope(activations[-1], target)
        derivative = derivative / len(x) if share is None else derivative * share[:, None]
        return self._backward(task, weights, activations, derivative)

    def value_and_gradient(
        self, task: Task, weights: Arrays, x: Floats, target: Floats, share: Floats | None = None
    ) -> tuple[float, dict[str, Floats]]:
        """Compute the penalized loss and its gradient. `share` (n,) weights the rows and defaults
        to 1/n each.
        """
        activations = self._forward(weights, x)
        losses = self.loss.each(activations[-1], target)
        derivative = self.loss.slope(activations[-1], target)
        mean = losses.mean() if share is None else share @ losses
        penalty = (
            task.alpha
            / 2.0
            * sum(np.square(weights[coef]).sum() for coef, _ in layer_names(len(weights) // 2))
        )
        derivative = derivative / len(x) if share is None else derivative * share[:, None]
        return float(mean + penalty), self._backward(task, weights, activations, derivative)

    def backpropagate_rows(
        self, weights: Arrays, x: Floats, target: Floats
    ) -> list[tuple[Floats, Floats]]:
        """Return the factors of the per-example gradients: each layer's input activations and the
        loss derivatives at its outputs.

        Their outer product for one example is that example's unregularized gradient.
        """
        *inputs, outputs = self._forward(weights, x)
        errors = [self.loss.slope(outputs, target)]
        for (coef, _), activation in zip(
            layer_names(len(inputs))[:0:-1], inputs[:0:-1], strict=True
        ):
            errors.insert(0, errors[0] @ weights[coef].T * (activation > 0.0))
        return list(zip(inputs, errors, strict=True))

    def _backward(
        self, task: Task, weights: Arrays, activations: list[Floats], error: Floats
    ) -> dict[str, Floats]:
        """Backpropagate `error` (n, k), the derivative of the loss with respect to the outputs."""
        layers = layer_names(len(weights) // 2)
        result: dict[str, Floats] = {}
        for k in reversed(range(len(layers))):
            coef, intercept = layers[k]
            result[coef] = activations[k].T @ error + task.alpha * weights[coef]
            result[intercept] = error.sum(0)
            if k:
                # With a single output, `dot` is several times faster than the operator.
                error = error.dot(weights[coef].T)
                error *= activations[k] > 0.0
        return {name: result[name] for name in weights}

    def _forward(self, weights: Arrays, x: Floats) -> list[Floats]:
        """Run the forward pass and return the input of each layer, followed by the final
        outputs.
        """
        activations, layers = [x], layer_names(len(weights) // 2)
        for coef, intercept in layers:
            result = activations[-1] @ weights[coef]
            result += weights[intercept]
            if len(activations) < len(layers):
                np.maximum(result, 0.0, out=result)
            activations.append(result)
        return activations

    # Rescaling

    def rescale_weights(
        self, task: Task, weights: Arrays, old: Arrays, new: Arrays
    ) -> dict[str, Floats]:
        """Adjust model weights so that predictions stay the same when the means and deviations used
        for standardization change from `old` to `new`.
        """
        result = {name: np.array(value) for name, value in weights.items()}
        ratio, shift = input_change(compute_scaling(task, old), compute_scaling(task, new))
        result["intercept"] = result["intercept"] + shift @ result["coef"]
        result["coef"] = result["coef"] * ratio[:, None]
        if (change := self.loss.change(old, new)) != OutputChange():
            coef, intercept = layer_names(len(weights) // 2)[-1]
            result[coef] = result[coef] * change.ratio
            result[intercept] = result[intercept] * change.ratio + change.shift
        return result

    def rescale_gradient(
        self, task: Task, gradient: Arrays, old: Arrays, new: Arrays
    ) -> dict[str, Floats]:
        """Convert a gradient computed on data standardized with the `old` statistics to its
        equivalent under the `new` ones.
        """
        result = {name: np.array(value) for name, value in gradient.items()}
        ratio, shift = input_change(compute_scaling(task, old), compute_scaling(task, new))
        inverse = np.divide(1.0, ratio, out=np.zeros(len(ratio)), where=ratio > 0.0)
        result["coef"] = (result["coef"] - shift[:, None] * result["intercept"]) * inverse[:, None]
        if (change := self.loss.change(old, new)) != OutputChange():
            layers = layer_names(len(gradient) // 2)
            for coef, intercept in layers:
                factor = change.slope * (1.0 if coef == layers[-1][0] else change.ratio)
                result[coef], result[intercept] = result[coef] * factor, result[intercept] * factor
        return result


@cache
def layer_names(layers: int) -> tuple[tuple[str, str], ...]:
    """Return the names of the coefficient and intercept arrays of each layer."""
    return tuple((f"coef{k or ''}", f"intercept{k or ''}") for k in (0, *range(2, layers + 1)))


def standardize(scale: Scaling, X: Floats) -> Floats:
    """Standardize rows (n, d), replacing missing values with the standardized mean, 0."""
    return np.where(np.isnan(X), 0.0, (X - scale.mean) * scale.factor)


def input_change(old: Scaling, new: Scaling) -> tuple[Floats, Floats]:
    """Return the per-feature (ratio, shift) that converts between two standardizations: x_old =
    ratio * x_new + shift.
    """
    old_factor, new_factor = old.factor, new.factor
    ratio = np.divide(old_factor, new_factor, out=np.zeros(len(old_factor)), where=new_factor > 0.0)
    return ratio, (new.mean - old.mean) * old_factor


def draw_uniform(seed: int, name: str, shape: tuple[int, ...]) -> Floats:
    """Derive uniform values in [-1, 1) from a seed and an array name (SPEC 7.5.11).

    SHAKE-256 is used because library random generators differ across implementations and versions.
    """
    label = b"chinwag weights\0" + seed.to_bytes(8, "big") + name.encode()
    return np.asarray(2.0 * expand_seed(label, int(np.prod(shape))) - 1.0).reshape(shape)


def expand_seed(seed: bytes, count: int) -> Floats:
    """Derive `count` uniform values in [0, 1) from SHAKE-256 of a seed, eight bytes each."""
    words = np.frombuffer(hashlib.shake_256(seed).digest(8 * count), "<u8")
    return np.asarray((words >> 11) * 2.0**-53)


def flatten_weights(arrays: Arrays) -> Floats:
    """Concatenate all arrays into one vector."""
    return np.concatenate(list(arrays.values()), axis=None)


def unflatten_weights(values: Floats, shapes: Shapes) -> dict[str, Floats]:
    """Split a flat vector into named arrays of the given shapes."""
    weights, start = {}, 0
    for name, shape in shapes.items():
        end = start + math.prod(shape)
        weights[name], start = values[start:end].reshape(shape), end
    return weights
