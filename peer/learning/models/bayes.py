"""Naive Bayes from sufficient statistics.

The models equal scikit-learn's GaussianNB(), MultinomialNB(alpha) and BernoulliNB(alpha) on the
pooled, mean-imputed data. Here alpha is the additive smoothing of the pooled counts, not a per-row
penalty.

    gaussian-nb       counts (K,)  sums (K, e)  squares (K, d)
    multinomial-nb    counts (K,)  sums (K, e)
    bernoulli-nb      counts (K,)  sums (K, e)                  features are binarized at 0
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..fitted_models import Bayes, Linear, classes_about
from ..stats.pooled_moments import ZERO_TOLERANCE, counts_of, means, zero_small_variances
from ..stats.sufficient_statistics import (
    Floats,
    estimate_peer_count,
    nullable_columns,
    presence_mask,
    units,
)
from .base import Kind, Shapes
from .class_moments import add_by_class, copy_classes

VAR_SMOOTHING: Final = 1e-9
"""Fraction of the largest variance that is added to all variances, as `var_smoothing` in
GaussianNB.
"""

MIN_ALPHA: Final = 1e-10
"""Minimum additive smoothing, as in scikit-learn. Without it, a value never seen in a class would
rule that class out.
"""


class GaussianBayes(Kind):
    """Gaussian naive Bayes (`gaussian-nb`)."""

    def shapes(self, task: Task) -> Shapes:
        k, d = len(task.target.classes), len(task.columns)
        return {"counts": (k,), "sums": (k, d + len(nullable_columns(task))), "squares": (k, d)}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        add_by_class(found, z, y, weight)
        square = z[:, : len(task.columns)] ** 2
        for k in np.unique(y):
            found["squares"][k] += weight[y == k] @ square[y == k]

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Bayes:
        counts = counts_of(statistics)
        is_known, rows, d = counts > 0.0, float(counts.sum()), len(task.columns)
        sums, squares = statistics["sums"], statistics["squares"]
        middle, half = units(task, statistics)
        mean = means(task, sums.sum(0), rows)
        missing = np.zeros_like(squares)
        missing[:, nullable_columns(task)] = counts[:, None] - sums[:, d:]
        n = np.where(is_known, counts, 1.0)[:, None]
        class_mean = (sums[:, :d] + missing * mean) / n
        square = (squares + missing * mean**2) / n
        variance = half**2 * zero_small_variances(square - class_mean**2, square)
        total_square = (squares.sum(0) + missing.sum(0) * mean**2) / rows
        total = half**2 * zero_small_variances(total_square - mean**2, total_square)
        variance = variance + (VAR_SMOOTHING * float(total.max()) or VAR_SMOOTHING)
        _, log_prior = _prior(counts)
        about = classes_about(
            task,
            is_known,
            about,
            "argmax over classes of log_prior - sum(log(2 pi variance) + (x - mean)^2 / variance) / 2",
        )
        return Bayes(
            task,
            middle + half * mean,
            about,
            is_known,
            middle + half * class_mean,
            variance,
            log_prior,
        )

    def as_sklearn(self, model: Bayes) -> Any:
        from sklearn.naive_bayes import GaussianNB

        known, estimator = model.is_known, copy_classes(GaussianNB(), model)
        estimator.theta_ = model.mean[known]
        estimator.var_ = model.variance[known]
        estimator.class_prior_ = np.exp(model.log_prior[known])
        return estimator


class MultinomialBayes(Kind):
    """Multinomial naive Bayes (`multinomial-nb`)."""

    def shapes(self, task: Task) -> Shapes:
        k = len(task.target.classes)
        return {"counts": (k,), "sums": (k, len(task.columns) + len(nullable_columns(task)))}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        add_by_class(found, z, y, weight)

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Linear:
        counts, sums = counts_of(statistics), statistics["sums"]
        middle, half = units(task, statistics)
        fill = middle + half * means(task, sums.sum(0), float(counts.sum()))
        present, missing = _count_presence(task, counts, sums)
        totals = (
            np.maximum(middle * present + half * sums[:, : len(task.columns)], 0.0) + missing * fill
        )
        smoothed = totals * (estimate_peer_count(statistics) or 1.0) + max(task.alpha, MIN_ALPHA)
        log = np.log(smoothed) - np.log(smoothed.sum(axis=1, keepdims=True))
        is_known, log_prior = _prior(counts)
        about = classes_about(task, is_known, about, "argmax over classes of coef @ x + intercept")
        return Linear(task, fill, about, is_known, log, log_prior)

    def as_sklearn(self, model: Linear) -> Any:
        from sklearn.naive_bayes import MultinomialNB

        estimator = copy_classes(MultinomialNB(), model)
        estimator.feature_log_prob_ = model.coef[model.is_known]
        estimator.class_log_prior_ = model.intercept[model.is_known]
        return estimator


@dataclass(frozen=True, slots=True, eq=False)
class Bits(Linear):
    """A linear classifier on binarized features: positive values become 1 and all others 0."""

    needs_whole_categories = True

    def compute_column_means(self) -> Floats:
        coef = self.coef[self.is_known]
        log_prior = self.intercept[self.is_known] + np.logaddexp(0.0, coef).sum(axis=1)
        prior = np.exp(log_prior - log_prior.max())
        return np.asarray(prior @ np.exp(-np.logaddexp(0.0, -coef)) / prior.sum())

    def decision(self, X: Floats) -> Floats:
        bits = np.where(self.filled(X) > 0.0, 1.0, 0.0)
        result: Floats = np.where(self.is_known, bits @ self.coef.T + self.intercept, -np.inf)
        return result


class BernoulliBayes(MultinomialBayes):
    """Bernoulli naive Bayes (`bernoulli-nb`)."""

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        d = len(task.columns)
        middle, half = units(task, found)
        is_present = presence_mask(task, z)
        # Convert the threshold with the same arithmetic as the values, so that rounding cannot make
        # 0 count as positive.
        bits = (z[:, :d] > (0.0 - middle) / half) & is_present
        add_by_class(found, np.concatenate([bits, z[:, d:]], axis=1), y, weight)

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        return {"counts": 1.0, "sums": 1.0}

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Bits:
        counts, sums = counts_of(statistics), np.maximum(statistics["sums"], 0.0)
        ones = sums[:, : len(task.columns)]
        _, missing = _count_presence(task, counts, sums)
        # Values are non-negative, so the mean is positive if any value is.
        fill = (ones.sum(0) > ZERO_TOLERANCE * counts.sum()).astype(np.float64)
        peers, alpha = estimate_peer_count(statistics) or 1.0, max(task.alpha, MIN_ALPHA)
        n = counts[:, None] * peers + 2.0 * alpha
        probability = np.clip((ones + missing * fill) * peers + alpha, alpha, n - alpha) / n
        coef = np.log(probability) - np.log1p(-probability)
        is_known, log_prior = _prior(counts)
        about = classes_about(
            task,
            is_known,
            about,
            "argmax over classes of coef @ (1 where x > 0, else 0) + intercept",
        )
        return Bits(
            task, fill, about, is_known, coef, log_prior + np.log1p(-probability).sum(axis=1)
        )

    def as_sklearn(self, model: Linear) -> Any:
        from sklearn.naive_bayes import BernoulliNB

        estimator, coef = copy_classes(BernoulliNB(), model), model.coef[model.is_known]
        estimator.feature_log_prob_ = -np.logaddexp(0.0, -coef)
        estimator.class_log_prior_ = model.intercept[model.is_known] + np.logaddexp(0.0, coef).sum(
            axis=1
        )
        return estimator


def _count_presence(task: Task, counts: Floats, sums: Floats) -> tuple[Floats, Floats]:
    """Count the present and the missing values per class and column. Both arrays have shape (K,
    d).
    """
    d = len(task.columns)
    missing = np.zeros((len(counts), d))
    missing[:, nullable_columns(task)] = np.maximum(counts[:, None] - sums[:, d:], 0.0)
    return counts[:, None] - missing, missing


def _prior(counts: Floats) -> tuple[NDArray[np.bool_], Floats]:
    """Return a mask of the classes that have rows, and the log prior of each class."""
    is_known = counts > 0.0
    return is_known, np.log(np.where(is_known, counts / counts.sum(), 1.0))
