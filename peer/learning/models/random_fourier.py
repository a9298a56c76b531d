"""Ridge on random Fourier features, which approximate an RBF kernel with `size` features (Rahimi
and Recht).

The models equal scikit-learn's RBFSampler(gamma) followed by Ridge or RidgeClassifier(alpha =
alpha * rows) on the pooled data.

The features are nonlinear, so input scaling must be fixed before any statistics exist. A column
with a declared range is mapped to [-1, 1]. Others are standardized under secure aggregation and
unscaled without it. Missing values are not allowed.

    rff-ridge               sums (D+1,)  second ((D+1)(D+2)/2,)  values (d,)
        moments of [features, y]
    rff-ridge-classifier    counts (K,)  sums (K, D)  second (D(D+1)/2,)
        values (d,)
"""

from __future__ import annotations

import math
from functools import lru_cache
from typing import Any, ClassVar, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..encoded_dataset import MAX_VALUE
from ..fitted_models import Classifier, Linear, Model, Regression, classes_about
from ..learners.layers import expand_seed
from ..stats.pooled_moments import PooledMoments, counts_of, mean_row_count, means
from ..stats.sufficient_statistics import (
    Floats,
    target_unit,
    units,
    unpack_triangle,
    uses_moments,
)
from .base import Shapes
from .ridge import Ridge, RidgeClassifier, add_prior_scores, class_cross_covariance, solve_ridge

DEFAULT_SIZE: Final = 128
"""Default number of features, which costs 67 KB per exchange. 512 features are more accurate but
cost 1.1 MB.
"""


@dataclass(frozen=True, slots=True, eq=False)
class FourierFeatures:
    """The feature map sqrt(2/D) cos(x @ frequency + phase), with `frequency` (d, D) and `phase`
    (D,).
    """

    frequency: Floats
    phase: Floats

    def transform(self, x: Floats) -> Floats:
        """Map rows (n, d) to features (n, D)."""
        result: Floats = math.sqrt(2.0 / len(self.phase)) * np.cos(x @ self.frequency + self.phase)
        return result


def fourier_features(task: Task, statistics: Arrays | None = None) -> FourierFeatures:
    """Return the task's random Fourier feature map for normalized inputs. All devices derive the
    same map from the task's seed.
    """
    columns = len(task.columns)
    features = _draw_features(
        int(task.setting("seed", 0)),
        columns,
        feature_count(task),
        float(task.setting("gamma", 1.0 / columns)),
    )
    if uses_moments(task):
        return features
    # A column without a declared range enters unscaled, whatever its shared unit.
    is_unscaled = [c.low is None or c.high is None for c in task.columns]
    return FourierFeatures(
        features.frequency * np.where(is_unscaled, units(task, statistics)[1], 1.0)[:, None],
        features.phase,
    )


def feature_count(task: Task) -> int:
    """Return the number of random features, D."""
    return int(task.setting("size", DEFAULT_SIZE))


@lru_cache(maxsize=4)
def _draw_features(seed: int, columns: int, size: int, gamma: float) -> FourierFeatures:
    """Draw the Gaussian frequencies and uniform phases of random Fourier features.

    The seed is expanded with SHAKE-256, so all devices get the same values.
    """
    count = columns * size
    u = expand_seed(b"chinwag features\0" + seed.to_bytes(8, "big"), 2 * count + size)
    radius, angle = np.sqrt(-2.0 * np.log1p(-u[:count])), 2.0 * np.pi * u[count : 2 * count]
    frequency = math.sqrt(2.0 * gamma) * (radius * np.cos(angle)).reshape(columns, size)
    return FourierFeatures(frequency, 2.0 * np.pi * u[2 * count :])


def _features_in_original_units(task: Task, statistics: Arrays) -> FourierFeatures:
    """Return the task's random Fourier feature map with input normalization folded in, so that it
    applies to raw feature values.
    """
    features, (middle, half) = fourier_features(task, statistics), units(task, statistics)
    return FourierFeatures(
        features.frequency / half[:, None], features.phase - middle / half @ features.frequency
    )


@dataclass(frozen=True, slots=True, eq=False)
class FourierRegression(Regression):
    """A linear regressor on random Fourier features, with `coef` of shape (D,)."""

    form: ClassVar = "WaveRegression"

    frequency: Floats
    phase: Floats

    def predict(self, X: Floats) -> NDArray[Any]:
        result: NDArray[Any] = (
            FourierFeatures(self.frequency, self.phase).transform(self.filled(X)) @ self.coef
            + self.intercept
        )
        return result

    def arrays(self) -> dict[str, Floats]:
        return Model.arrays(self)


@dataclass(frozen=True, slots=True, eq=False)
class FourierClassifier(Linear):
    """A linear classifier on random Fourier features, with `coef` of shape (K, D)."""

    form: ClassVar = "WaveClassifier"

    frequency: Floats
    phase: Floats

    def decision(self, X: Floats) -> Floats:
        features = FourierFeatures(self.frequency, self.phase).transform(self.filled(X))
        result: Floats = np.where(self.is_known, features @ self.coef.T + self.intercept, -np.inf)
        return result

    def arrays(self) -> dict[str, Floats]:
        return Classifier.arrays(self)


class FourierRidge(Ridge):
    """Ridge regression on random Fourier features (`rff-ridge`)."""

    def shapes(self, task: Task) -> Shapes:
        D = feature_count(task)
        return {
            "sums": (D + 1,),
            "second": ((D + 1) * (D + 2) // 2,),
            "values": (len(task.columns),),
        }

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        super().add(task, found, fourier_features(task, found).transform(z), y, weight)
        found["values"] += weight @ z

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        """Return the most that one row can add to each statistic, for validating received sums.
        Fourier features are at most sqrt(2).
        """
        limit = max(value, math.sqrt(2.0)) if task.has_private_sums else MAX_VALUE
        return {"sums": limit, "second": limit**2, "values": value}

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> FourierRegression:
        rows, D = mean_row_count(statistics), feature_count(task)
        sums, second = statistics["sums"] / rows, unpack_triangle(statistics["second"]) / rows
        moments = _center_moments(sums[:D], second[:D, :D])
        middle, half = target_unit(task, statistics)
        cross_covariance = half * (second[:D, D] - sums[:D] * sums[D])
        coef = solve_ridge(moments, np.ones(D), cross_covariance[:, None], task.alpha)[:, 0]
        features = _features_in_original_units(task, statistics)
        intercept = np.asarray(middle + half * sums[D] - moments.mean @ coef)
        about = {**about, "predicts": f"gaps filled with fill, coef @ {_FEATURES} + intercept"}
        return FourierRegression(
            task,
            _fill(task, statistics, rows),
            about,
            coef,
            intercept,
            features.frequency,
            features.phase,
        )

    def as_sklearn(self, model: Any) -> Any:
        return _build_pipeline(model, super().as_sklearn(model))


class FourierRidgeClassifier(RidgeClassifier):
    """Ridge classification on random Fourier features (`rff-ridge-classifier`)."""

    def shapes(self, task: Task) -> Shapes:
        k, D = len(task.target.classes), feature_count(task)
        return {
            "counts": (k,),
            "sums": (k, D),
            "second": (D * (D + 1) // 2,),
            "values": (len(task.columns),),
        }

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        super().add(task, found, fourier_features(task, found).transform(z), y, weight)
        found["values"] += weight @ z

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        """Return the most that one row can add to each statistic, for validating received sums.
        Fourier features are at most sqrt(2).
        """
        return {"counts": 1.0, "sums": math.sqrt(2.0), "second": 2.0, "values": value}

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> FourierClassifier:
        counts, sums = counts_of(statistics), statistics["sums"]
        is_known, rows = counts > 0.0, float(counts.sum())
        moments = _center_moments(sums.sum(0) / rows, unpack_triangle(statistics["second"]) / rows)
        cross_covariance = class_cross_covariance(counts, sums)
        coef = solve_ridge(moments, np.ones(len(moments.mean)), cross_covariance, task.alpha).T
        about = add_prior_scores(about, coef, cross_covariance)
        intercept = np.where(is_known, 2.0 * counts / rows - 1.0, 0.0) - coef @ moments.mean
        features = _features_in_original_units(task, statistics)
        about = classes_about(
            task, is_known, about, f"argmax over classes of coef @ {_FEATURES} + intercept"
        )
        fill = _fill(task, statistics, rows)
        return FourierClassifier(
            task, fill, about, is_known, coef, intercept, features.frequency, features.phase
        )

    def as_sklearn(self, model: Any) -> Any:
        return _build_pipeline(model, super().as_sklearn(model))


_FEATURES: Final = "sqrt(2/D) cos(x @ frequency + phase)"


def _center_moments(mean: Floats, second: Floats) -> PooledMoments:
    return PooledMoments(mean, second - np.outer(mean, mean), second.diagonal().copy())


def _fill(task: Task, statistics: Arrays, rows: float) -> Floats:
    """Return the column means, which replace missing values at prediction time."""
    middle, half = units(task, statistics)
    return np.asarray(middle + half * means(task, statistics["values"], rows))


def _build_pipeline(model: FourierRegression | FourierClassifier, ridge: Any) -> Any:
    """Return a Pipeline of an RBFSampler that holds the model's feature map, followed by
    `ridge`.
    """
    from sklearn.kernel_approximation import RBFSampler
    from sklearn.pipeline import make_pipeline

    sampler = RBFSampler(n_components=len(model.phase))
    sampler.random_weights_, sampler.random_offset_ = model.frequency, model.phase
    sampler.n_features_in_, sampler._n_features_out = model.frequency.shape
    ridge.n_features_in_ = len(model.phase)
    return make_pipeline(sampler, ridge)
