"""Federated evaluation: additive statistics of a model's performance on each device's held-out
rows.

Each device scores only its own rows. The network mean yields the overall score, per-class recall,
calibration, the spread across devices and the worst score. Device scores go into a histogram, so
the mean over many devices attributes no score to a device. A task opts in with `is_evaluated`. The
arrays are:

    all tasks        rows ()  starter ()  devices (BINS,)
    classification   confusion (K, K), for few classes   right (K,)  counts (K,)
        sure (CALIBRATION_BINS, 3)
    regression       left ()  values ()  squares ()

`devices` is 1 in the bin of this device's score. `confusion[i, j]` counts rows of class i predicted
as j. For each confidence bin, `sure` holds the row count, the summed confidence and the number of
correct predictions. The regression arrays are the sums of (y - prediction)², y and y². If the
target has a range, they use shared units, and each squared error is clipped to 4.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from msgspec.structs import replace

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from .encoded_dataset import Rows
from .fitted_models import Classifier, Model
from .learners.layers import Shapes
from .score_fields import Calibration, Evaluation, Tenth
from .stats.sufficient_statistics import Floats, scale_target, target_unit

BINS: Final = 50
"""Number of histogram bins for device scores in [0, 1], giving a resolution of 0.02. A negative r2
falls into the first bin.
"""

CALIBRATION_BINS: Final = 10

MAX_CONFUSION_CLASSES: Final = 32
"""Maximum number of classes for which the full confusion matrix (8 KiB) is sent. Larger tasks send
only per-class counts.
"""

MAX_MAGNITUDE: Final = 1e28
"""Largest target or error whose squares fit a secure sum. A test row may hold a larger overflow
code, which spoils the score but must not abort the sum.
"""

MAX_SQUARED_ERROR: Final = 4.0
"""Clipping bound for one row's squared error under secure aggregation. It equals the squared width
of the target range in shared units.
"""


def shapes(task: Task) -> Shapes:
    """Return the names and shapes of the evaluation statistics that devices aggregate, in
    transmission order.
    """
    k = len(task.target.classes)
    common: Shapes = {"rows": (), "starter": (), "devices": (BINS,)}
    if not task.is_classification:
        return {**common, "left": (), "values": (), "squares": ()}
    confusion: Shapes = {"confusion": (k, k)} if k <= MAX_CONFUSION_CLASSES else {}
    return {**common, **confusion, "right": (k,), "counts": (k,), "sure": (CALIBRATION_BINS, 3)}


def compute_evaluation(task: Task, model: Model, rows: Rows) -> dict[str, Floats]:
    """Evaluate a model on this device's held-out rows, and return counts and error sums that can be
    aggregated across devices.
    """
    statistics = {name: np.zeros(shape) for name, shape in shapes(task).items()}
    weight, predicted = rows.weights, model.predict(rows.X)
    statistics["rows"] = np.array(float(weight.sum()))
    statistics["devices"][score_bin(model.score(rows))] = 1.0
    if not task.is_classification:
        y = scale_target(task, rows.y).clip(-MAX_MAGNITUDE, MAX_MAGNITUDE)
        error = (rows.y - predicted) / target_unit(task)[1]
        squared_error = error.clip(-MAX_MAGNITUDE, MAX_MAGNITUDE) ** 2
        if task.target.low is not None:
            squared_error = np.minimum(squared_error, MAX_SQUARED_ERROR)
        for name, values in (("left", squared_error), ("values", y), ("squares", y**2)):
            statistics[name] = np.array(float(weight @ values))
        return statistics
    k, is_correct = len(task.target.classes), predicted == rows.y
    statistics["counts"] += np.bincount(rows.y, weights=weight, minlength=k)
    statistics["right"] += np.bincount(rows.y, weights=weight * is_correct, minlength=k)
    if "confusion" in statistics:
        np.add.at(statistics["confusion"], (rows.y, predicted), weight)
    assert isinstance(model, Classifier)
    confidence = model.predict_proba(rows.X).max(axis=1, initial=0.0)
    bin_index = np.minimum((confidence * CALIBRATION_BINS).astype(np.intp), CALIBRATION_BINS - 1)
    np.add.at(
        statistics["sure"],
        bin_index,
        np.stack([weight, weight * confidence, weight * is_correct], axis=1),
    )
    return statistics


def score_bin(score: float) -> int:
    """Return the bin index of a device's test score in an equal-width histogram over [0, 1]. Scores
    outside that range are clipped.
    """
    return int(np.clip(np.floor(score * BINS), 0, BINS - 1)) if np.isfinite(score) else 0


def summarize_evaluation(task: Task, mean: Arrays) -> Evaluation | None:
    """Compute a model's test metrics over all devices from their averaged evaluation statistics.

    The result includes the overall `score`, and the standard deviation (`spread`) and minimum
    (`worst`) of the per-device scores, both estimated from a histogram. It is None if there are no
    test rows.
    """
    rows, devices = float(mean["rows"]), np.maximum(mean["devices"], 0.0)
    if not rows > 0.0 or not devices.sum() > 0.0:
        return None
    share, middle = devices / devices.sum(), (np.arange(BINS) + 0.5) / BINS
    centre = float(share @ middle)
    # Each of n devices has mass 1/n. A bin with less than half of that is residue from an average
    # that has not converged.
    threshold = 0.5 * max(float(mean["starter"]), 0.0) * devices.sum()
    occupied = np.flatnonzero(devices > max(threshold, 1e-9 * devices.sum()))
    starter = float(mean["starter"])
    metrics = Evaluation(
        rows=rows / starter if starter > 1e-12 else None,
        devices=1.0 / starter if starter > 1e-12 else None,
        score=None,
        spread=float(np.sqrt(max(float(share @ (middle - centre) ** 2), 0.0))),
        worst=float(occupied[0]) / BINS if occupied.size else None,
    )
    if not task.is_classification:
        total_squares = float(mean["squares"]) - float(mean["values"]) ** 2 / rows
        score = 1.0 - float(mean["left"]) / total_squares if total_squares > 0.0 else None
        return replace(metrics, score=score)
    counts, right = mean["counts"], mean["right"]
    accuracy = float(right.sum()) / rows
    if accuracy > 1.0 - 1e-9:
        # With no errors overall, every device has a perfect score.
        metrics = replace(metrics, worst=1.0)
    if "confusion" in mean:
        confusion = mean["confusion"] / max(float(counts.sum()), 1e-300)
        metrics = replace(metrics, confusion=confusion.tolist())
    recall = [float(r / n) if n > 1e-9 * rows else None for r, n in zip(right, counts, strict=True)]
    return replace(
        metrics,
        score=accuracy,
        recall=dict(zip(task.target.classes, recall, strict=True)),
        calibration=_calibration(mean["sure"], rows),
    )


def _calibration(bins: Floats, rows: float) -> Calibration:
    """Compute the reliability curve and the expected calibration error (Guo 2017), with bins
    weighted by row count.
    """
    n = bins[:, 0]
    is_used = n > 1e-9 * rows
    confidence = np.divide(bins[:, 1], n, out=np.zeros(CALIBRATION_BINS), where=is_used)
    accuracy = np.divide(bins[:, 2], n, out=np.zeros(CALIBRATION_BINS), where=is_used)
    error = float(np.where(is_used, n * np.abs(confidence - accuracy), 0.0).sum() / rows)
    tenths = [
        Tenth(share=float(n[t] / rows), said=float(confidence[t]), true=float(accuracy[t]))
        for t in np.flatnonzero(is_used)
    ]
    return Calibration(error=error, tenths=tenths)
