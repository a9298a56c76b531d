"""Multilayer perceptrons with one or two hidden layers, trained like the models in `linear.py`.

A fitted model standardizes its inputs and applies the trained weights. The target scaling is folded
into the output layer.

A ReLU network extrapolates without limit, so one wild value can give an absurd prediction. With
`auto_tune`, inputs are clipped at √n standard deviations from the mean of the n pooled rows. No
training row lies further out (Samuelson's inequality), so training needs no such step. A tighter
bound in training gains little, would alter an owner's rare values, and would not survive a change
of the feature scaling exactly.
"""

from __future__ import annotations

from typing import Any, ClassVar, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..fitted_models import Classifier, Model, classes_about
from ..learners.auto_tuning import MIN_ROWS, count_rows
from ..learners.layers import Learner, layer_names
from ..learners.losses import HalfSquares, LogLoss, original_target_scale
from ..stats.pooled_moments import ROW_NORM, compute_scaling, counts_of
from ..stats.sufficient_statistics import Floats, get_clipping_bounds
from .class_moments import copy_classes
from .linear import GradientTrained, require_weights

MAX_DEVIATIONS: Final = "max_deviations"
"""The entry of `Model.about` with the standard deviations at which inputs are clipped."""


@dataclass(frozen=True, eq=False)
class HiddenLayers:
    """The weights and forward pass shared by the fitted MLP classes.

    `factor` (d,) scales the centred inputs. The layers are `coef` (d, h) and `intercept` (h,), then
    `coef2` and so on. `coef3` is empty if there is only one hidden layer. Subclasses list this base
    first so that its fields come last, because pickles depend on field order.
    """

    __slots__ = ()  # The subclasses create the slots, since only one base class may have any.

    factor: Floats
    coef: Floats
    intercept: Floats
    coef2: Floats
    intercept2: Floats
    coef3: Floats
    intercept3: Floats

    def forward(self, x: Floats) -> Floats:
        """Compute the outputs (n, k) for imputed and centred rows."""
        first = np.maximum((x * self.factor) @ self.coef + self.intercept, 0.0)
        second = first @ self.coef2 + self.intercept2
        result: Floats = (
            np.maximum(second, 0.0) @ self.coef3 + self.intercept3 if self.coef3.size else second
        )
        return result


@dataclass(frozen=True, slots=True, eq=False)
class NeuralClassifier(HiddenLayers, Classifier):
    """A fitted MLP classifier with ReLU activations."""

    form: ClassVar = "Network"

    def compute_input_bounds(self) -> tuple[Floats, Floats] | None:
        return _compute_input_bounds(self)

    def decision(self, X: Floats) -> Floats:
        return np.where(self.is_known, self.forward(self.filled(X) - self.fill), -np.inf)


@dataclass(frozen=True, slots=True, eq=False)
class NeuralRegression(HiddenLayers, Model):
    """A fitted MLP regressor with ReLU activations."""

    form: ClassVar = "NetworkRegression"

    def compute_input_bounds(self) -> tuple[Floats, Floats] | None:
        return _compute_input_bounds(self)

    def predict(self, X: Floats) -> NDArray[Any]:
        return self.forward(self.filled(X) - self.fill)[:, 0]


class MlpClassifier(GradientTrained):
    """Multilayer perceptron classification (`mlp-classifier`)."""

    # In 40 steps, a device with a single class moves so far that its control variate cannot keep up
    # with churn.
    learner = Learner(LogLoss(), rate=0.2, steps=40, has_hidden=True, run_steps=10)

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> NeuralClassifier:
        weights = require_weights(task, weights)
        scale = compute_scaling(task, statistics)
        is_known = counts_of(statistics) > 0.0
        about = about | _describe_clipping(task, statistics)
        about = classes_about(
            task, is_known, about, f"argmax over classes of {_format_formula(weights)}"
        )
        return NeuralClassifier(task, scale.mean, about, is_known, scale.factor, *_arrays(weights))

    def as_sklearn(self, model: NeuralClassifier) -> Any:
        from sklearn.neural_network import MLPClassifier
        from sklearn.preprocessing import LabelBinarizer

        coefs, intercepts = _list_layers(model)
        estimator = copy_classes(MLPClassifier(), model)
        known, is_binary = model.is_known, int(model.is_known.sum()) == 2
        coefs[-1], intercepts[-1] = coefs[-1][:, known], intercepts[-1][known]
        if is_binary:
            coefs[-1] = coefs[-1][:, 1:] - coefs[-1][:, :1]
            intercepts[-1] = intercepts[-1][1:] - intercepts[-1][:1]
        estimator._label_binarizer = LabelBinarizer().fit(estimator.classes_)
        # Keep the task's class order instead of sorting.
        estimator._label_binarizer.classes_ = estimator.classes_
        estimator.out_activation_ = "logistic" if is_binary else "softmax"
        return _build_pipeline(model, estimator, coefs, intercepts)


class MlpRegressor(GradientTrained):
    """Multilayer perceptron regression (`mlp-regressor`)."""

    learner = Learner(HalfSquares(), rate=0.1, steps=40, has_hidden=True)

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> NeuralRegression:
        weights, scale = dict(require_weights(task, weights)), compute_scaling(task, statistics)
        mean, deviation = original_target_scale(task, statistics)
        coef, intercept = layer_names(len(weights) // 2)[-1]
        weights[coef] = weights[coef] * deviation
        weights[intercept] = weights[intercept] * deviation + mean
        about = about | _describe_clipping(task, statistics)
        about = {**about, "predicts": f"gaps filled with fill, {_format_formula(weights)}"}
        return NeuralRegression(task, scale.mean, about, scale.factor, *_arrays(weights))

    def as_sklearn(self, model: NeuralRegression) -> Any:
        from sklearn.neural_network import MLPRegressor

        estimator = MLPRegressor()
        estimator.out_activation_ = "identity"
        return _build_pipeline(model, estimator, *_list_layers(model))


def _describe_clipping(task: Task, statistics: Arrays) -> dict[str, float]:
    if not task.is_auto_tuned:
        return {}
    return {MAX_DEVIATIONS: max(count_rows(statistics), MIN_ROWS) ** 0.5}


def _compute_input_bounds(
    model: NeuralClassifier | NeuralRegression,
) -> tuple[Floats, Floats] | None:
    declared = get_clipping_bounds(model.task)
    if MAX_DEVIATIONS not in model.about:
        return declared
    is_used = model.factor > 0.0
    limit = model.about[MAX_DEVIATIONS] * ROW_NORM / max(int(is_used.sum()), 1) ** 0.5
    # A constant column stays as it is, because local trees may use it.
    reach = np.divide(limit, model.factor, out=np.full(len(is_used), np.inf), where=is_used)
    low, high = declared or (-np.inf, np.inf)
    return np.maximum(model.fill - reach, low), np.minimum(model.fill + reach, high)


def _format_formula(weights: Arrays) -> str:
    """Return the neural network's forward pass as a human-readable formula for the exported model's
    metadata.
    """
    layers = layer_names(len(weights) // 2)
    second = " @ coef2 + intercept2, max(0, that)" if len(layers) == 3 else ""
    return f"max(0, (x - fill) * factor @ coef + intercept){second} @ {layers[-1][0]} + {layers[-1][1]}"


def _arrays(weights: Arrays) -> list[Floats]:
    """List an MLP's coefficient and intercept arrays in layer order, padded with empty arrays to
    three layers.
    """
    arrays = [np.array(weights[name]) for layer in layer_names(len(weights) // 2) for name in layer]
    if "coef3" not in weights:
        arrays += [np.zeros((0, 0)), np.zeros(0)]
    return arrays


def _list_layers(model: NeuralClassifier | NeuralRegression) -> tuple[list[Floats], list[Floats]]:
    """Return the coefficients and intercepts as per-layer lists, with the weights of constant
    columns set to zero.
    """
    coefs = [model.coef * (model.factor > 0.0)[:, None], model.coef2]
    intercepts = [model.intercept, model.intercept2]
    if not model.coef3.size:
        return (coefs, intercepts)
    return ([*coefs, model.coef3], [*intercepts, model.intercept3])


def _build_pipeline(
    model: NeuralClassifier | NeuralRegression,
    network: Any,
    coefs: list[Floats],
    intercepts: list[Floats],
) -> Any:
    """Load the layers into a scikit-learn MLP and return it in a Pipeline after the matching
    StandardScaler.
    """
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import StandardScaler

    scaler = StandardScaler()
    factor = np.where(model.factor > 0.0, model.factor, 1.0)
    scaler.mean_ = model.fill
    scaler.scale_ = 1.0 / factor
    scaler.var_ = factor**-2.0
    scaler.n_features_in_ = len(factor)
    network.coefs_ = coefs
    network.intercepts_ = intercepts
    network.n_layers_ = len(coefs) + 1
    network.n_outputs_ = len(intercepts[-1])
    network.n_features_in_ = len(factor)
    return make_pipeline(scaler, network)
