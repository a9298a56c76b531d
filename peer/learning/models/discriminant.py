"""Discriminant analysis from sufficient statistics.

The models equal scikit-learn's LinearDiscriminantAnalysis() and
QuadraticDiscriminantAnalysis(reg_param=alpha) on the pooled, mean-imputed data. On the vectors of
an encoder, `lda` is regularized instead (`embedding_fits.py`).

    lda    counts (K,)  sums (K, e)  second (e(e+1)/2,)
        second: row-major upper triangle of the sum of z z'
    qda    counts (K,)  sums (K, e)  second (K, e(e+1)/2)
        second: one such triangle per class
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..embeddings import find_embedding
from ..fitted_models import Classifier, Linear, build_linear_classifier, classes_about
from ..pooled_classes import POOLED_CLASSES, estimate_recall
from ..stats.pooled_moments import counts_of, filling, means, zero_small_variances
from ..stats.sufficient_statistics import (
    Floats,
    nullable_columns,
    pack_triangle,
    units,
    unpack_triangle,
)
from .base import Kind, Shapes
from .class_moments import ClassMoments, add_by_class, copy_classes, copy_coefficients
from .embedding_fits import fit_shrunk_discriminant

RANK_TOLERANCE: Final = 1e-4
"""Singular values of the scaled data below this count as zero, as with `tol` in
LinearDiscriminantAnalysis.
"""

VARIANCE_FLOOR: Final = 1e-9
"""Lower bound on a class's variance, relative to the overall variance.

QDA is undefined for a class with zero variance, and scikit-learn rejects it, but a device with few
rows still needs a model.
"""


class LinearDiscriminant(ClassMoments):
    """Linear discriminant analysis (`lda`)."""

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Linear:
        """Fit linear discriminant analysis from aggregated class counts, class sums and second
        moments.

        The result matches the "svd" solver of scikit-learn 1.9 and later, which divides the
        within-class variance by the row count.
        """
        if find_embedding(task) is not None:
            return fit_shrunk_discriminant(task, statistics, about)
        counts = counts_of(statistics)
        is_known = counts > 0.0
        counts, sums = counts[is_known], statistics["sums"][is_known]
        rows = float(counts.sum())
        mean = means(task, sums.sum(0), rows)
        L = filling(task, mean)
        second = unpack_triangle(statistics["second"])
        within = L @ (second - (sums.T / counts) @ sums) @ L.T / rows
        square = second.diagonal()[: len(mean)] / rows + mean**2
        variance = zero_small_variances(within.diagonal(), square)
        deviation = np.where(variance > 0.0, np.sqrt(variance), 1.0)
        correlation = np.where(
            np.outer(variance > 0.0, variance > 0.0), within / np.outer(deviation, deviation), 0.0
        )
        eigenvalues, eigenvectors = np.linalg.eigh(correlation)
        is_nonzero = eigenvalues > RANK_TOLERANCE**2
        whiten = eigenvectors[:, is_nonzero] / deviation[:, None] / np.sqrt(eigenvalues[is_nonzero])
        # The rest follows scikit-learn: whiten the class means and keep the directions in which
        # they differ.
        prior = counts / rows
        centres = sums / counts[:, None] @ L.T
        centered = centres - prior @ centres
        _, spread, axes = np.linalg.svd(
            np.sqrt(prior)[:, None] * (centered @ whiten), full_matrices=False
        )
        discriminants = whiten @ axes[spread > RANK_TOLERANCE * spread.max(initial=0.0)].T
        projected = centered @ discriminants
        coef = projected @ discriminants.T
        # The class means were centred, so the intercept applies to x - mean.
        intercept = np.log(prior) - 0.5 * np.square(projected).sum(axis=1)
        if POOLED_CLASSES in about:
            sizes = prior * (about["rows"] or rows)
            recall = np.ones((2, len(is_known)))
            recall[0, is_known] = estimate_recall(projected, sizes, prior, whiten.shape[1])
            recall[1, is_known] = estimate_recall(
                projected, sizes, np.ones(len(prior)), whiten.shape[1]
            )
            plain, balanced = map(tuple, recall.tolist())
            pooled = about[POOLED_CLASSES]._replace(recall=plain, balanced_recall=balanced)
            about = about | {POOLED_CLASSES: pooled}
        return build_linear_classifier(task, is_known, mean, coef, intercept, about, statistics)

    def as_sklearn(self, model: Linear) -> Any:
        from sklearn.discriminant_analysis import LinearDiscriminantAnalysis

        return copy_coefficients(LinearDiscriminantAnalysis(), model)


@dataclass(frozen=True, slots=True, eq=False)
class Quadratic(Classifier):
    """A fitted QDA classifier, in the original feature units.

    The squared Mahalanobis distance to a class is |(x - mean) @ whiten|², with `mean` (K, d) and
    `whiten` (K, d, d). `log_volume` (K,) holds the log determinants of the class covariances and
    `log_prior` (K,) the log priors.
    """

    needs_whole_categories = True

    mean: Floats
    whiten: Floats
    log_volume: Floats
    log_prior: Floats

    def decision(self, X: Floats) -> Floats:
        X = self.filled(X)
        distances = [
            np.square((X - m) @ w).sum(axis=1, keepdims=True)
            for m, w in zip(self.mean, self.whiten, strict=True)
        ]
        log = self.log_prior - 0.5 * (self.log_volume + np.concatenate(distances, axis=1))
        return np.where(self.is_known, log, -np.inf)


class QuadraticDiscriminant(Kind):
    """Quadratic discriminant analysis (`qda`)."""

    def shapes(self, task: Task) -> Shapes:
        k, e = len(task.target.classes), len(task.columns) + len(nullable_columns(task))
        return {"counts": (k,), "sums": (k, e), "second": (k, e * (e + 1) // 2)}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        add_by_class(found, z, y, weight)
        for k in np.unique(y):
            class_rows = z[y == k]
            found["second"][k] += pack_triangle((class_rows * weight[y == k, None]).T @ class_rows)

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Quadratic:
        """Fit QDA, dividing each class covariance by the class size n as scikit-learn 1.9 and later
        does (earlier: n - 1).
        """
        counts, sums = counts_of(statistics), statistics["sums"]
        is_known, rows = counts > 0.0, float(counts.sum())
        middle, half = units(task, statistics)
        mean = means(task, sums.sum(0), rows)
        L = filling(task, mean)
        # Class means (d, K), up to a common offset.
        first = L @ (sums / np.where(is_known, counts, 1.0)[:, None]).T
        total = unpack_triangle(statistics["second"].sum(0)) / rows
        scatter = L @ (total - np.outer(sums.sum(0), sums.sum(0)) / rows**2) @ L.T
        variance = half**2 * zero_small_variances(
            scatter.diagonal(), total.diagonal()[: len(mean)] + mean**2
        )
        K, d = first.shape[::-1]
        whiten, log_volume = np.zeros((K, d, d)), np.zeros(K)
        for k in np.flatnonzero(is_known):
            n = counts[k]
            central_moments = (
                unpack_triangle(statistics["second"][k]) / n - np.outer(sums[k], sums[k]) / n**2
            )
            covariance = half[:, None] * (L @ central_moments @ L.T) * half
            whiten[k], log_volume[k] = _compute_whitening(
                (1.0 - task.alpha) * covariance + task.alpha * np.eye(d), variance
            )
        offset = middle + half * (mean - L @ sums.sum(0) / rows)
        log_prior = np.log(np.where(is_known, counts / rows, 1.0))
        formula = "argmax over classes of log_prior - (log_volume + |(x - mean) @ whiten|^2) / 2"
        about = classes_about(task, is_known, about, formula)
        centres = np.where(is_known[:, None], offset + half * first.T, 0.0)
        return Quadratic(
            task, middle + half * mean, about, is_known, centres, whiten, log_volume, log_prior
        )

    def as_sklearn(self, model: Quadratic) -> Any:
        from sklearn.discriminant_analysis import QuadraticDiscriminantAnalysis

        known, estimator = model.is_known, copy_classes(QuadraticDiscriminantAnalysis(), model)
        estimator.means_, estimator.priors_ = model.mean[known], np.exp(model.log_prior[known])
        # scikit-learn stores a rotation and per-axis variances, whose logarithms must sum to the
        # log determinant.
        axis_variance = np.exp(model.log_volume[known] / model.mean.shape[1])
        estimator.rotations_ = [
            w * np.sqrt(variance)
            for w, variance in zip(model.whiten[known], axis_variance, strict=True)
        ]
        estimator.scalings_ = [np.full(model.mean.shape[1], variance) for variance in axis_variance]
        return estimator


def _compute_whitening(covariance: Floats, variance: Floats) -> tuple[Floats, Floats]:
    """Return the whitening matrix W (d, d), with W' covariance W = I, and the log determinant of
    the covariance.

    `variance` (d,) is the overall variance, which sets the variance floor.
    """
    floor = np.where(variance > 0.0, VARIANCE_FLOOR * variance, 1.0)
    deviation = np.sqrt(np.maximum(covariance.diagonal(), floor))
    eigenvalues, eigenvectors = np.linalg.eigh(covariance / np.outer(deviation, deviation))
    eigenvalues = np.maximum(eigenvalues, VARIANCE_FLOOR)
    return eigenvectors / deviation[:, None] / np.sqrt(eigenvalues), np.asarray(
        2.0 * np.log(deviation).sum() + np.log(eigenvalues).sum()
    )
