"""The measurement of what an owner would gain from local trees."""

from __future__ import annotations

from typing import Final

import numpy as np

from ..encoded_dataset import Rows
from ..fitted_models import Model
from ..metrics import Predictions, compute_metrics
from ..model_comparison import Comparison
from ..score_fields import MIN_SCORE_GAP, TreeGain

MAX_ROW_CHANGE: Final = 0.25
"""Relative change of the training rows after which a gain is measured again."""


def measure_tree_gain(present: Model, adapted: Model | None, train: Rows, test: Rows) -> TreeGain:
    """Compare a model with a more flexible one, `adapted`, which is None if there is none."""
    models = {"present": present, "adapted": adapted or present}
    comparison = Comparison(models, train, test, test.sequence)
    gain = _judge_gain(comparison, len(train))
    if gain.is_clear or gain.metric != "auc":
        return gain
    # Trees can halve the mistakes while the AUC of a few positive rows stays uncertain.
    comparison.metric = "accuracy"
    by_accuracy = _judge_gain(comparison, len(train))
    return by_accuracy if by_accuracy.is_clear else gain


def _judge_gain(comparison: Comparison, n_rows: int) -> TreeGain:
    scores = [comparison.values[name][comparison.metric] for name in ("present", "adapted")]
    before, after = np.nan_to_num(scores).tolist()
    is_better = comparison.judge("adapted", "present") == "better"
    is_clear = is_better and after - before >= MIN_SCORE_GAP
    return TreeGain(comparison.metric, before, after, is_clear, n_rows)


def is_gain_current(gain: TreeGain, present: Model, train: Rows, test: Rows) -> bool:
    """Return True unless the rows or the present model's score have changed much since `gain` was
    measured. A logger thus fits no trees for an ordinary update.
    """
    score = np.nan_to_num(compute_metrics(Predictions.from_model(present, test))[gain.metric])
    has_similar_rows = abs(len(train) - gain.n_rows) <= MAX_ROW_CHANGE * gain.n_rows
    return has_similar_rows and bool(abs(score - gain.present) < MIN_SCORE_GAP)
