"""Standard classification and regression metrics, equal to scikit-learn's.

Each metric takes a matrix of sample weights (b, n) and returns b values, so that a whole bootstrap
is one call. An undefined metric, such as the AUC of a single class, is NaN. With more than two
classes, AUC and average precision are one-vs-rest macro averages.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from .encoded_dataset import Rows
from .fitted_models import POSITIVE_CLASS, Classifier, Model
from .score_fields import choose_positive_class
from .stats.sufficient_statistics import Floats, split_into_blocks

CALIBRATION_BINS: Final = 10

MAX_PLOT_POINTS: Final = 200


@dataclass(frozen=True, slots=True, eq=False)
class Predictions:
    """The true and predicted targets (n,) of some rows and, for a classifier, the class
    probabilities (n, K).
    """

    truth: NDArray[Any]
    predicted: NDArray[Any]
    probabilities: Floats | None = None

    @classmethod
    def from_model(cls, model: Model, rows: Rows) -> Predictions:
        X = model.build_inputs(rows.X, rows.local_values)
        if isinstance(model, Classifier):
            results = map(model.predict_with_proba, split_into_blocks(X))
            return cls(rows.y, *map(np.concatenate, zip(*results, strict=True)))
        return cls(rows.y, predict_in_blocks(model, X))

    @classmethod
    def from_prior(cls, train: Rows, rows: Rows, n_classes: int) -> Predictions:
        """Return baseline predictions: the training mean or the most frequent training class for
        every row.
        """
        if not n_classes:
            return cls(rows.y, np.full(len(rows), train.y.mean()))
        prior = np.bincount(train.y, minlength=n_classes) / len(train)
        return cls(
            rows.y,
            np.full(len(rows), prior.argmax()),
            np.broadcast_to(prior, (len(rows), n_classes)),
        )

    def take(self, indices: NDArray[np.intp]) -> Predictions:
        return Predictions(
            self.truth[indices],
            self.predicted[indices],
            None if self.probabilities is None else self.probabilities[indices],
        )


def predict_in_blocks(model: Model, X: Floats) -> NDArray[Any]:
    """Return `model.predict(X)`, without its temporary copies of all of `X`."""
    return np.concatenate([model.predict(block) for block in split_into_blocks(X)])


def find_positive_class(labels: NDArray[Any]) -> int:
    """Return the default positive class of a binary task whose rows have the given labels."""
    return choose_positive_class(int(np.count_nonzero(labels)), len(labels))


def get_positive_class(model: Model, labels: NDArray[Any]) -> int:
    """Return the class of a binary model's threshold, or else the one that `labels` suggest."""
    if POSITIVE_CLASS in model.about:
        return model.task.target.classes.index(model.about[POSITIVE_CLASS])
    return find_positive_class(labels)


def compute_metrics(predictions: Predictions, positive: int = 1) -> dict[str, float]:
    """Compute the standard classification or regression metrics by name. `positive` is the class of
    interest in a binary task.
    """
    weights = np.ones((1, len(predictions.truth)))
    return {
        name: float(values[0])
        for name, values in compute_weighted_metrics(predictions, weights, positive).items()
    }


def compute_weighted_metrics(
    predictions: Predictions, weights: Floats, positive: int = 1
) -> dict[str, Floats]:
    """Compute each metric under b weightings of the n rows, such as bootstrap resamples. `weights`
    is (b, n) and each result (b,).
    """
    weights = weights / weights.sum(axis=1, keepdims=True)
    with np.errstate(divide="ignore", invalid="ignore", over="ignore"):
        if predictions.probabilities is not None:
            return _score_classifier(predictions, predictions.probabilities, weights, positive)
        errors = predictions.truth - predictions.predicted
        centred = predictions.truth - predictions.truth[0]
        squared_error, second_moment = weights @ errors**2, weights @ centred**2
        variance = second_moment - (weights @ centred) ** 2
        r2 = np.where(
            variance > 1e-12 * second_moment,
            np.round(1.0 - squared_error / variance, 12) + 0.0,
            np.nan,
        )
        return {"r2": r2, "rmse": np.sqrt(squared_error), "mae": weights @ np.abs(errors)}


def _score_classifier(
    predictions: Predictions, probabilities: Floats, weights: Floats, positive: int
) -> dict[str, Floats]:
    truth, is_binary = predictions.truth, probabilities.shape[1] == 2
    is_correct, present = predictions.predicted == truth, np.unique(truth).tolist()
    rankings = [
        _score_ranking(truth == k, probabilities[:, k], weights)
        for k in ([positive] if is_binary else present)
    ]
    of_truth: Floats = probabilities[np.arange(len(truth)), truth]
    bounded: Floats = np.maximum(of_truth, np.finfo(np.float64).eps)
    losses: Floats = -np.log(bounded)
    metrics = {
        "auc": _average_defined([auc for auc, _ in rankings]),
        "average_precision": _average_defined([precision for _, precision in rankings]),
        "accuracy": weights @ is_correct,
        "balanced_accuracy": _average_defined(
            [weights @ (is_correct & (truth == k)) / (weights @ (truth == k)) for k in present]
        ),
        "log_loss": weights @ losses,
    }
    if is_binary:
        found = weights @ (is_correct & (truth == positive))
        metrics |= {
            "recall": found / (weights @ (truth == positive)),
            "precision": found / (weights @ (predictions.predicted == positive)),
        }
    return metrics


def _average_defined(values: list[Floats]) -> Floats:
    stacked = np.asarray(values)
    return np.asarray(np.nansum(stacked, axis=0) / np.isfinite(stacked).sum(axis=0))


def _sum_by_score(
    is_positive: NDArray[np.bool_], scores: Floats, weights: Floats
) -> tuple[Floats, Floats]:
    """Return the total sample weight of the positive and of the negative examples at each distinct
    predicted score, highest score first.

    Both arrays have shape (resamples, distinct scores).
    """
    order = np.argsort(-scores, kind="stable")
    starts, weights = np.flatnonzero(np.diff(scores[order], prepend=np.inf)), weights[:, order]
    return np.add.reduceat(weights * is_positive[order], starts, axis=1), np.add.reduceat(
        weights * ~is_positive[order], starts, axis=1
    )


def _score_ranking(
    is_positive: NDArray[np.bool_], scores: Floats, weights: Floats
) -> tuple[Floats, Floats]:
    """Return the area under the ROC curve and the average precision."""
    positives, negatives = _sum_by_score(is_positive, scores, weights)
    true, false = positives.cumsum(axis=1), negatives.cumsum(axis=1)
    auc = (negatives * (true - positives / 2.0)).sum(axis=1) / (true[:, -1] * false[:, -1])
    return auc, np.nansum(positives * true / (true + false), axis=1) / true[:, -1]


def compute_diagnostics(
    predictions: Predictions, positive: int = 1
) -> dict[str, list[list[float]]]:
    """Return the data for plots, with an empty list where one does not apply.

    `confusion[i][j]` counts rows of class i predicted as j. `calibration` lists (mean probability,
    observed frequency, rows) per bin, for the positive class or, with more than two classes, the
    predicted one. `roc` lists (false, true) positive rates, and `residuals` lists (prediction,
    truth minus prediction).
    """
    truth = predictions.truth
    predicted = predictions.predicted
    probabilities = predictions.probabilities
    result: dict[str, list[list[float]]] = {
        "confusion": [],
        "calibration": [],
        "roc": [],
        "residuals": [],
    }
    if probabilities is None:
        residuals = np.column_stack([predicted, truth - predicted])
        return result | {"residuals": _thin(residuals[np.argsort(predicted)])}
    k = probabilities.shape[1]
    confusion: NDArray[Any] = np.bincount(truth * k + predicted, minlength=k * k)
    result["confusion"] = confusion.reshape(k, k).tolist()
    classes = np.full(len(truth), positive) if k == 2 else predicted
    scores, is_hit = probabilities[np.arange(len(truth)), classes], truth == classes
    bins = np.searchsorted(np.linspace(0.0, 1.0, CALIBRATION_BINS + 1)[1:-1], scores)
    masks = (bins == index for index in np.unique(bins))
    result["calibration"] = [
        [float(scores[mask].mean()), float(is_hit[mask].mean()), int(mask.sum())] for mask in masks
    ]
    if k == 2 and 0 < is_hit.sum() < len(truth):
        hit_counts, miss_counts = _sum_by_score(is_hit, scores, np.ones((1, len(truth))))
        true = np.append(0.0, hit_counts.cumsum())
        false = np.append(0.0, miss_counts.cumsum())
        result["roc"] = _thin(np.column_stack([false / false[-1], true / true[-1]]))
    return result


def _thin(points: Floats) -> list[list[float]]:
    """Downsample a plot's data to at most MAX_PLOT_POINTS evenly spaced finite points, including
    the first and the last.
    """
    points = points[np.isfinite(points).all(axis=1)]
    positions = np.linspace(0, len(points) - 1, min(len(points), MAX_PLOT_POINTS))
    return list(points[positions.round().astype(np.intp)].tolist())
