"""Ridge regression and classification from sufficient statistics.

The models equal scikit-learn's Ridge and RidgeClassifier(alpha = alpha * rows) on the pooled,
mean-imputed data. They minimize the mean squared error + alpha |w|² in the original units, with an
unpenalized intercept. With alpha = 0 the result is the minimum-norm least-squares solution. The
classifier fits one-vs-rest targets of 1 and -1 and predicts the class with the largest output. The
penalty is per row, so its meaning does not change as devices join. On the vectors of an encoder,
alpha = 0 stands for a penalty that is chosen from the data (`embedding_fits.py`).

    ridge               sums (e+1,)  second ((e+1)(e+2)/2,)          moments of [z, y]
    ridge-classifier    counts (K,)  sums (K, e)  second (e(e+1)/2,)
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import MAX_VALUE
from ..fitted_models import Linear, Regression, classes_about
from ..pooled_classes import POOLED_CLASSES
from ..stats.pooled_moments import (
    ZERO_TOLERANCE,
    PooledMoments,
    compute_pooled_moments,
    counts_of,
    filling,
    mean_row_count,
)
from ..stats.sufficient_statistics import (
    Floats,
    nullable_columns,
    pack_triangle,
    scale_target,
    target_unit,
    units,
    unpack_triangle,
)
from .base import Kind, Shapes
from .class_moments import ClassMoments, copy_classes
from .embedding_fits import choose_penalty, chooses_penalty

RANK_TOLERANCE: Final = 1e-12
"""Eigenvalues of a correlation matrix below this count as zero. Collinear columns leave about
1e-15.
"""


class Ridge(Kind):
    """Ridge regression (`ridge`)."""

    def shapes(self, task: Task) -> Shapes:
        e = len(task.columns) + len(nullable_columns(task))
        return {"sums": (e + 1,), "second": ((e + 1) * (e + 2) // 2,)}

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        both = np.column_stack([z, scale_target(task, y, found)])
        weighted = both * weight[:, None]
        found["sums"] += weighted.sum(0)
        found["second"] += pack_triangle(weighted.T @ both)

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        """Return the most that one row can add to each statistic if features are bounded by
        `value`, for validating received sums.
        """
        return super().bounds(task, value if task.has_private_sums else MAX_VALUE)

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Regression:
        rows, e = mean_row_count(statistics), len(statistics["sums"]) - 1
        sums, second = statistics["sums"], unpack_triangle(statistics["second"])
        moments = compute_pooled_moments(task, sums[:e], second[:e, :e], rows)
        (middle, half) = units(task, statistics)
        (target_middle, target_half) = target_unit(task, statistics)
        centred = second[:e, e] / rows - sums[:e] / rows * sums[e] / rows
        cross_covariance = target_half * half * (filling(task, moments.mean) @ centred)
        alpha = task.alpha
        if chooses_penalty(task):
            variance = target_half**2 * (second[e, e] / rows - (sums[e] / rows) ** 2)
            covariance = half[:, None] * moments.covariance * half
            n_rows = about["rows"] or rows
            alpha = choose_penalty(covariance, cross_covariance[:, None], variance, n_rows)
            about = about | {"chosen_penalty": alpha}
        coef = solve_ridge(moments, half, cross_covariance[:, None], alpha)[:, 0]
        fill = middle + half * moments.mean
        about = {**about, "predicts": "gaps filled with fill, coef @ x + intercept"}
        return Regression(
            task,
            fill,
            about,
            coef,
            np.asarray(target_middle + target_half * sums[e] / rows - fill @ coef),
        )

    def as_sklearn(self, model: Regression) -> Any:
        from sklearn.linear_model import Ridge

        estimator = Ridge()
        estimator.coef_, estimator.intercept_ = model.coef, float(model.intercept)
        return estimator


class RidgeClassifier(ClassMoments):
    """One-vs-rest ridge classification (`ridge-classifier`)."""

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Linear:
        counts, sums = counts_of(statistics), statistics["sums"]
        is_known, rows = counts > 0.0, float(counts.sum())
        moments = compute_pooled_moments(
            task, sums.sum(0), unpack_triangle(statistics["second"]), rows
        )
        middle, half = units(task, statistics)
        cross_covariance = half[:, None] * (
            filling(task, moments.mean) @ class_cross_covariance(counts, sums)
        )
        target_mean = np.where(is_known, 2.0 * counts / rows - 1.0, 0.0)
        alpha = task.alpha
        if chooses_penalty(task):
            variance = float((1.0 - target_mean[is_known] ** 2).sum())
            covariance = half[:, None] * moments.covariance * half
            alpha = choose_penalty(covariance, cross_covariance, variance, about["rows"] or rows)
            about = about | {"chosen_penalty": alpha}
        coef = solve_ridge(moments, half, cross_covariance, alpha).T
        fill = middle + half * moments.mean
        about = add_prior_scores(about, coef, cross_covariance)
        about = classes_about(task, is_known, about, "argmax over classes of coef @ x + intercept")
        return Linear(task, fill, about, is_known, coef, target_mean - coef @ fill)

    def as_sklearn(self, model: Linear) -> Any:
        from sklearn.linear_model import RidgeClassifier
        from sklearn.preprocessing import LabelBinarizer

        estimator = copy_classes(RidgeClassifier(), model)
        coef = model.coef[model.is_known]
        intercept = model.intercept[model.is_known]
        estimator._label_binarizer = LabelBinarizer(neg_label=-1).fit(
            np.array(model.task.target.classes)[model.is_known]
        )
        # For two classes, scikit-learn stores only the second class's parameters; the first's are
        # their negation.
        estimator.coef_, estimator.intercept_ = (
            (coef[1:], intercept[1:]) if len(coef) == 2 else (coef, intercept)
        )
        return estimator


def add_prior_scores(
    about: dict[str, Any], coef: Floats, cross_covariance: Floats
) -> dict[str, Any]:
    """Return `about` with the prior scores of a least-squares fit `coef` (K, e) to targets of ±1.

    With equal class shares, a score would change its sign halfway between its mean in its own class
    and that in the others.
    """
    pooled = about.get(POOLED_CLASSES)
    if pooled is None:
        return about
    means = 2.0 * np.array(pooled.shares) - 1.0
    variances = np.maximum(1.0 - means**2, ZERO_TOLERANCE)
    explained = (coef * cross_covariance.T).sum(axis=1) / variances
    scores = tuple((means * (1.0 - explained)).tolist())
    return about | {POOLED_CLASSES: pooled._replace(prior_scores=scores)}


def class_cross_covariance(counts: Floats, sums: Floats) -> Floats:
    """Compute the covariance (e, K) between the features and one-vs-rest targets of ±1, from class
    counts and sums (K, e).
    """
    rows = counts.sum()
    return np.asarray(2.0 * (sums - np.outer(counts / rows, sums.sum(0))).T / rows)


def solve_ridge(
    moments: PooledMoments, half: Floats, cross_covariance: Floats, alpha: float
) -> Floats:
    """Solve for the ridge coefficients (d, m) in the original units, given the feature-target
    covariance (d, m).
    """
    is_used = moments.is_varied
    covariance = half[:, None] * moments.covariance * half
    coef = np.zeros(cross_covariance.shape)
    coef[is_used] = solve(
        covariance[np.ix_(is_used, is_used)] + alpha * np.eye(int(is_used.sum())),
        cross_covariance[is_used],
    )
    return coef


def solve(A: Floats, b: Floats) -> Floats:
    """Return the minimum-norm solution w (d, m) of A w = b, where A is symmetric positive
    semi-definite.
    """
    if not len(b):
        return b
    size = np.sqrt(A.diagonal())[:, None]
    A, b = A / (size * size.T), b / size
    try:
        root = np.linalg.cholesky(A)
        if root.diagonal().min() ** 2 > RANK_TOLERANCE * 1e3:
            return np.asarray(np.linalg.solve(root.T, np.linalg.solve(root, b)) / size)
    except np.linalg.LinAlgError:
        pass
    # Determine the rank on the normalized matrix, but minimize the norm of w in the original units.
    eigenvalues, eigenvectors = np.linalg.eigh(A)
    is_nonzero = eigenvalues > RANK_TOLERANCE * eigenvalues.max()
    solution = (
        eigenvectors[:, is_nonzero]
        @ ((eigenvectors[:, is_nonzero].T @ b) / eigenvalues[is_nonzero, None])
        / size
    )
    null_space = eigenvectors[:, ~is_nonzero] / size
    if null_space.size:
        return np.asarray(solution - null_space @ np.linalg.lstsq(null_space, solution)[0])
    return np.asarray(solution)
