"""Fitting, calibration and scoring of linear models from a Gram matrix, using the model families of
horizontal tasks.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from protocol.cards.tasks import Column, Settings, Target, Task, Thresholds
from protocol.vertical import VerticalCard

from ..learning.learners.losses import softmax
from ..learning.models import fit
from ..learning.stats.sufficient_statistics import Floats, pack_triangle

FOLDS: Final = 5

CALIBRATION_PENALTY: Final = 1e-3
"""A small ridge penalty that keeps Newton's method defined when the scores are constant."""


class LinearModel(Struct, frozen=True):
    """A linear model that computes `x @ weights + intercept`, with weights of shape (features,
    outputs).

    A classifier outputs logits relative to the first class. `calibration` holds the Platt scaling
    slope, then one offset per output.
    """

    weights: Any
    intercept: Any
    calibration: Any = None

    def calibrate(self, scores: Floats, targets: Floats) -> LinearModel:
        return replace(self, calibration=fit_calibration(scores, targets))


def compute_gram(matrix: Floats) -> Floats:
    """Return the Gram matrix X'X, where X is `matrix` with a leading column of ones."""
    sums = matrix.sum(axis=0, keepdims=True)
    return np.block([[np.array([[len(matrix)]]), sums], [sums.T, matrix.T @ matrix]])


def fit_model(card: VerticalCard, gram: Floats, alpha: float) -> LinearModel:
    """Fit a ridge regression, linear classifier or PCA from the Gram matrix X'X, where X has the
    columns [ones, targets, features].
    """
    first = card.target_width
    width = len(gram) - 1 - first
    # A lead may have no features at all.
    gram = np.pad(gram, (0, max((card.outputs if card.model == "pca" else 1) - width, 0)))
    sums, second = gram[0, 1:], gram[1:, 1:]
    if card.model in ("pca", "ridge"):
        target = Target("y" if first else "", ())
        statistics = {
            "sums": np.roll(sums, -first),
            "second": pack_triangle(np.roll(second, -first, (0, 1))),
        }
    else:
        target = Target("y", tuple(f"class {index:02}" for index in range(first)))
        statistics = {
            "counts": sums[:first],
            "sums": second[:first, first:],
            "second": pack_triangle(second[first:, first:]),
        }
    columns = tuple(Column(f"x{index}", False) for index in range(len(sums) - first))
    settings = Settings(size=card.outputs) if card.model == "pca" else None
    task = Task(
        "vertical",
        "",
        columns,
        target,
        card.model,
        alpha,
        "gossip",
        "f32",
        "open",
        Thresholds(20, 2),
        bytes(32),
        bytes(32),
        0,
        settings=settings,
    )
    arrays = fit(
        task, statistics | {"rows": np.array(gram[0, 0]), "starter": np.array(1.0)}
    ).arrays()
    if card.model == "pca":
        return LinearModel(arrays["components"].T[:width], -arrays["components"] @ arrays["centre"])
    coef, intercept = arrays["coef"], arrays["intercept"]
    if card.model == "ridge":
        return LinearModel(coef[:width, None], intercept.reshape(1))
    return LinearModel((coef[1:] - coef[0]).T[:width], intercept[1:] - intercept[0])


def compute_probabilities(scores: Floats, calibration: Floats | None) -> Floats:
    """Convert logits to class probabilities of shape (n, classes), applying Platt scaling if
    `calibration` is given.

    `scores` has shape (n, classes - 1), because the first class has a logit of 0.
    """
    logits = np.pad(
        scores if calibration is None else calibration[0] * scores + calibration[1:],
        ((0, 0), (1, 0)),
    )
    return softmax(logits)


def fit_calibration(scores: Floats, targets: Floats) -> Floats:
    """Fit Platt scaling to classifier scores and one-hot targets by Newton's method. Return a
    shared slope, then one offset per output.
    """
    rows, outputs = len(scores), scores.shape[1]
    class_sizes = targets @ targets.sum(axis=0)[:, None]
    # Platt's targets keep a separable fit finite.
    smoothed = (targets * class_sizes + 1 / outputs) / (class_sizes + 1 + 1 / outputs)
    design = np.concatenate(
        [scores[:, :, None], np.broadcast_to(np.eye(outputs), (rows, outputs, outputs))], axis=2
    )

    def compute_loss(point: Floats) -> float:
        return (
            rows * compute_log_loss(compute_probabilities(scores, point), smoothed)
            + CALIBRATION_PENALTY * float(point @ point) / 2
        )

    point = np.zeros(1 + outputs)
    for _ in range(50):
        probabilities = compute_probabilities(scores, point)[:, 1:]
        weighted = design * probabilities[:, :, None]
        mean = weighted.sum(axis=1)
        gradient = (
            np.tensordot(probabilities - smoothed[:, 1:], design) + CALIBRATION_PENALTY * point
        )
        hessian = (
            np.tensordot(weighted, design, ((0, 1), (0, 1)))
            - mean.T @ mean
            + CALIBRATION_PENALTY * np.eye(len(point))
        )
        step, loss = np.linalg.solve(hessian, gradient), compute_loss(point)
        if gradient @ step < 1e-8:
            break
        while compute_loss(point - step) > loss:
            step /= 2
        point -= step
    return point


def compute_log_loss(probabilities: Floats, targets: Floats) -> float:
    return float(-(targets * np.log(np.maximum(probabilities, 1e-300))).sum() / len(targets))


def cross_validate_calibration(scores: Floats, targets: Floats) -> Floats:
    """Return out-of-fold class probabilities, by cross-validating Platt scaling of the classifier's
    scores.
    """
    probabilities = np.empty(targets.shape)
    for fold in range(FOLDS):
        is_tested = np.arange(len(scores)) % FOLDS == fold
        probabilities[is_tested] = compute_probabilities(
            scores[is_tested], fit_calibration(scores[~is_tested], targets[~is_tested])
        )
    return probabilities


def compute_score(scores: Floats, targets: Floats) -> tuple[str, float]:
    """Return the name and value of a test metric: R² for regression, AUC for binary classification,
    and otherwise accuracy.

    A binary target with only one class present also gets accuracy.
    """
    if targets.shape[1] == 1:
        if targets.var() > 0:
            return "r2", float(1 - np.square(scores - targets).mean() / targets.var())
        return "r2", 0.0
    if targets.shape[1] == 2 and targets.any(axis=0).all():
        negatives, positives = (np.sort(scores[column > 0, 0]) for column in targets.T)
        below = np.searchsorted(negatives, positives, "left") + np.searchsorted(
            negatives, positives, "right"
        )
        return "auc", float(below.mean() / 2 / len(negatives))
    predicted = cross_validate_calibration(scores, targets).argmax(axis=1)
    return "accuracy", float((predicted == targets.argmax(axis=1)).mean())


def compute_explained_variance(model: LinearModel, gram: Floats) -> float:
    """Return the fraction of the training variance that principal components explain."""
    scatter = gram[1:, 1:] - np.outer(gram[0, 1:], gram[0, 1:]) / gram[0, 0]
    return float(np.trace(model.weights.T @ scatter @ model.weights) / np.trace(scatter))
