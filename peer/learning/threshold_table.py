"""The consequences of several decision thresholds of a classifier with two classes."""

from __future__ import annotations

from typing import Final

from .fitted_models import POSITIVE_CLASS, Model
from .metrics import Predictions
from .score_fields import ThresholdOutcome, ThresholdTable

THRESHOLDS: Final = (0.7, 0.5, 0.3, 0.2, 0.1, 0.05, 0.02)


def tabulate_thresholds(model: Model, predictions: Predictions) -> ThresholdTable | None:
    """Count the rows that each threshold finds and flags wrongly, or return None unless the model
    has two classes.

    The thresholds apply to the class of the model's own threshold, or else to the rarer class.
    """
    classes = model.task.target.classes
    if len(classes) != 2 or predictions.probabilities is None:
        return None
    positive = int(predictions.truth.mean() <= 0.5)
    if POSITIVE_CLASS in model.about:
        positive = classes.index(model.about[POSITIVE_CLASS])
    is_positive = predictions.truth == positive
    outcomes: list[ThresholdOutcome] = []
    for threshold in THRESHOLDS:
        is_flagged = predictions.probabilities[:, positive] > threshold
        found = int(is_flagged[is_positive].sum())
        false_alarms = int(is_flagged[~is_positive].sum())
        outcomes.append(
            ThresholdOutcome(threshold=threshold, found=found, false_alarms=false_alarms)
        )
    return ThresholdTable(
        positive=classes[positive],
        positive_rows=int(is_positive.sum()),
        other_rows=int((~is_positive).sum()),
        outcomes=outcomes,
    )
