"""Differentially private means and covariances, from which the one-shot models are fitted.

Noise inflates the eigenvalues of a covariance matrix and can make it indefinite, so they are shrunk
and a penalty of the size of the noise is added. The result is expressed as a few weighted synthetic
rows with exactly these moments, which every model turns into its statistics.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.cards.tasks import Task

from ..encoded_dataset import Rows
from ..secagg.multi_step_algorithm import Algorithm
from ..stats.sufficient_statistics import Floats, unpack_triangle
from .adaptive_clipping import compute_headroom
from .feature_scaling import ColumnScales
from .noisy_sums import Allowance, multiply_rowwise

COUNT_WEIGHT: Final = 0.4
"""The size of the constant that counts a row, relative to the clipping radius."""

PRODUCT_WEIGHTS: Final = {"classifies": 0.4, "estimates": 1.0, "transforms": 0.5}
"""The weight of second moments relative to first moments. Classifiers rely mostly on class means,
and regressions on covariances.
"""

PER_CLASS_MODELS: Final = ("qda", "gaussian-nb")
"""The models that need one covariance matrix per class."""


def estimate_moments(
    task: Task, values: Floats, membership: Floats, scales: ColumnScales, allowance: Allowance
) -> Algorithm[Rows]:
    """Estimate the class means and covariances over all devices with differential privacy, and
    return synthetic rows that have these moments.

    `membership` is the one-hot class of each row, or a column of ones if there are no classes.
    """
    d = values.shape[1]
    n_classes = membership.shape[1]
    is_per_class = task.model in PER_CLASS_MODELS
    # Clipping shrinks variances, which predictions tolerate and transformers do not.
    radius = np.sqrt(d + 4.0) * (0.65 if task.has_target else 2.0)
    # The second moments grow with the square of the radius.
    headroom = compute_headroom(task, scales.rows, allowance)
    radius *= np.sqrt(headroom)
    if task.is_classification:
        # Clipped rows make the classes look more distinct, which exaggerates a rare risk.
        radius *= min(headroom, 2.0)
    left, right = np.triu_indices(d)
    weight = PRODUCT_WEIGHTS[task.does]
    symmetry = weight * np.where(left == right, 1.0, np.sqrt(2.0))

    def contribute(rows: slice) -> Floats:
        x = scales.standardize(values[rows]) / radius
        first = multiply_rowwise(membership[rows], np.c_[np.full(len(x), COUNT_WEIGHT), x])
        second = x[:, left] * x[:, right] * symmetry
        return np.hstack(
            [first, multiply_rowwise(membership[rows], second) if is_per_class else second]
        )

    first, second = np.split(
        (yield from allowance.sum_rows(len(values), contribute)), [n_classes * (d + 1)]
    )
    first, noise = first.reshape(n_classes, d + 1), allowance.deviation
    counts = _shrink_counts(np.maximum(first[:, 0], noise), noise) / COUNT_WEIGHT
    means = first[:, 1:] / counts[:, None]
    between = counts[:, None, None] * means[:, :, None] * means[:, None, :]
    scatter = np.array(
        [unpack_triangle(triangle / symmetry) for triangle in second.reshape(-1, len(left))]
    )
    eigenvalues, axes = np.linalg.eigh(scatter - (between if is_per_class else between.sum(axis=0)))
    eigenvalues = _regularize_eigenvalues(task, eigenvalues, noise / weight * np.sqrt(2.0 * d))
    variances = eigenvalues / (counts[:, None] if is_per_class else counts.sum())
    roots = axes.transpose(0, 2, 1) * np.sqrt(variances)[:, :, None]
    return synthesize_rows(task, scales, counts / counts.sum(), radius * means, radius * roots)


def _shrink_counts(counts: Floats, noise: float) -> Floats:
    """Shrink noisy class counts towards their mean with the James-Stein estimator, which changes
    nothing below four classes.
    """
    offsets = counts - counts.mean()
    shrinkage = np.clip((len(counts) - 3) * noise**2 / max(offsets @ offsets, noise**2), 0.0, 1.0)
    return np.asarray(counts - shrinkage * offsets)


def _regularize_eigenvalues(task: Task, eigenvalues: Floats, edge: float) -> Floats:
    """Make the eigenvalues of a noisy scatter matrix positive. `edge` is the largest eigenvalue
    that the noise alone would have.
    """
    clamped = np.maximum(eigenvalues, 0.0)
    if task.is_classification:
        # This estimates the true scatter along each noisy eigenvector. Eigenvectors below the edge
        # carry no information.
        clamped = np.sqrt(np.maximum(clamped**2 - edge**2, 0.0))
    # Transformers report variances, which a large penalty would bias.
    return clamped + edge * (0.5 if task.has_target else 0.007)


def synthesize_rows(
    task: Task, scales: ColumnScales, priors: Floats, means: Floats, roots: Floats
) -> Rows:
    """Build a small weighted synthetic dataset that has the given class priors, means and
    covariances.

    After standardization, class k has the mean `means[k]` and the covariance
    `roots[k].T @ roots[k]`.
    """
    d = means.shape[1]
    points = means[:, None, :] + np.sqrt(d) * np.concatenate([roots, -roots], axis=1)
    values = scales.mean + scales.spread * points.reshape(-1, d)
    classes = np.repeat(np.arange(len(priors)), 2 * d)
    y = values[:, -1] if task.does == "estimates" else classes
    return Rows(values[:, : len(task.columns)], y, weight=scales.rows * priors[classes] / (2 * d))
