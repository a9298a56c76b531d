"""Gradient-trained linear models. Their statistics serve to standardize the features and the
target.

    classification    counts (K,)  sums (e,)  squares (d,)      logistic, svm, mlp-classifier
    regression        sums (e,)  squares (d,)  target (2,)      linear-sgd, poisson, mlp-regressor

`target` holds the sums of y and y², scaled to the target's range under secure aggregation. Training
is in `training/gossip_sgd.py` and `secagg/lbfgs.py`.
"""

from __future__ import annotations

from typing import Any, ClassVar

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..encoded_dataset import MAX_VALUE
from ..fitted_models import Linear, Regression, build_linear_classifier
from ..learners.layers import Learner
from ..learners.losses import (
    MAX_POISSON_OUTPUT,
    HalfSquares,
    LogLoss,
    Poisson,
    SquaredHinge,
    count_unit,
    original_target_scale,
)
from ..stats.pooled_moments import compute_scaling, counts_of
from ..stats.sufficient_statistics import Floats, nullable_columns, scale_target, target_unit, units
from .base import Kind, Shapes
from .class_moments import copy_coefficients


class GradientTrained(Kind):
    """Base class of models trained by gradient descent. It accumulates the sums needed to
    standardize the features and the target.

    Subclasses set `learner`, which specifies the architecture, loss and learning rate.
    """

    learner: ClassVar[Learner]

    def shapes(self, task: Task) -> Shapes:
        d = len(task.columns)
        moments: Shapes = {"sums": (d + len(nullable_columns(task)),), "squares": (d,)}
        if task.is_classification:
            return {"counts": (len(task.target.classes),), **moments}
        return {**moments, "target": (2,)}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        if task.is_classification:
            found["counts"] += np.bincount(y, weights=weight, minlength=len(found["counts"]))
        else:
            u = scale_target(task, y, found)
            found["target"] += [weight @ u, weight @ u**2]
        found["sums"] += weight @ z
        found["squares"] += weight @ z[:, : len(task.columns)] ** 2

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        """Return the most that one row can add to each statistic if features are bounded by
        `value`, for validating received sums.
        """
        return {
            **super().bounds(task, value),
            "target": value**2 if task.has_private_sums else MAX_VALUE**2,
        }


def require_weights(task: Task, weights: Arrays | None) -> Arrays:
    """Return `weights`, or raise ValueError if they are None."""
    if weights is None:
        raise ValueError(f"a {task.model} model is fitted from its weights")
    return weights


class LogisticRegression(GradientTrained):
    """Multinomial logistic regression (`logistic`)."""

    learner = Learner(LogLoss(), rate=0.3, steps=60)

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Linear:
        weights = require_weights(task, weights)
        scale = compute_scaling(task, statistics)
        (middle, half) = units(task, statistics)
        coef = weights["coef"].T * (scale.factor * half)
        is_known = counts_of(statistics) > 0.0
        return build_linear_classifier(
            task,
            is_known,
            (scale.mean - middle) / half,
            coef[is_known],
            weights["intercept"][is_known],
            about,
            statistics,
        )

    def as_sklearn(self, model: Linear) -> Any:
        from sklearn.linear_model import LogisticRegression

        return copy_coefficients(LogisticRegression(), model)


class SupportVectors(LogisticRegression):
    """Linear support vector classification (`svm`)."""

    learner = Learner(SquaredHinge(), rate=0.1, steps=60)

    def score_priors(self, task: Task, shares: Floats) -> Floats:
        """The squared hinge loss is lowest at twice the probability, minus 1."""
        return 2.0 * shares - 1.0

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Linear:
        about = {
            **about,
            "probabilities": "softmax of the margins: an order of classes, not calibrated",
        }
        return super().fit(task, statistics, weights, about)

    def as_sklearn(self, model: Linear) -> Any:
        from sklearn.svm import LinearSVC

        return copy_coefficients(LinearSVC(), model)


class LeastSquares(GradientTrained):
    """Gradient-trained least-squares regression (`linear-sgd`)."""

    learner = Learner(HalfSquares(), rate=0.03, steps=60)

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Regression:
        weights, scale = require_weights(task, weights), compute_scaling(task, statistics)
        coef, intercept = weights["coef"][:, 0] * scale.factor, weights["intercept"][0]
        mean, deviation = original_target_scale(task, statistics)
        about = {**about, "predicts": "gaps filled with fill, coef @ x + intercept"}
        coef = coef * deviation
        return Regression(
            task,
            scale.mean,
            about,
            coef,
            np.asarray(mean + deviation * intercept - coef @ scale.mean),
        )

    def as_sklearn(self, model: Regression) -> Any:
        from sklearn.linear_model import LinearRegression

        estimator = LinearRegression()
        estimator.coef_, estimator.intercept_ = model.coef, float(model.intercept)
        return estimator


@dataclass(frozen=True, slots=True, eq=False)
class LogLinear(Regression):
    """A regression model with a log link. The scalar `top` caps the log prediction, so that every
    prediction is finite.
    """

    top: Floats

    def predict(self, X: Floats) -> NDArray[Any]:
        result: NDArray[Any] = np.exp(
            np.minimum(self.filled(X) @ self.coef + self.intercept, self.top)
        )
        return result

    def arrays(self) -> dict[str, Floats]:
        return Regression.arrays(self) | {"top": self.top}


class PoissonRegression(GradientTrained):
    """Poisson regression for counts (`poisson`)."""

    learner = Learner(Poisson(), rate=0.03, steps=60)

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> LogLinear:
        weights, scale = require_weights(task, weights), compute_scaling(task, statistics)
        coef, intercept = weights["coef"][:, 0] * scale.factor, weights["intercept"][0]
        unit = float(np.log(count_unit(statistics) * target_unit(task, statistics)[1]))
        about = {**about, "predicts": "gaps filled with fill, exp(min(coef @ x + intercept, top))"}
        shifted = np.asarray(intercept - coef @ scale.mean + unit)
        return LogLinear(
            task, scale.mean, about, coef, shifted, np.asarray(MAX_POISSON_OUTPUT + unit)
        )

    def as_sklearn(self, model: LogLinear) -> Any:
        """Convert the model to a PoissonRegressor, which does not cap its predictions."""
        from sklearn.linear_model import PoissonRegressor

        estimator = PoissonRegressor()
        estimator.coef_, estimator.intercept_ = model.coef, float(model.intercept)
        estimator._base_loss = estimator._get_loss()
        return estimator
