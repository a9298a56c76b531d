"""The measurement of what an owner would gain from local trees."""

from __future__ import annotations

from typing import Final

import numpy as np

from .encoded_dataset import Rows
from .fitted_models import Model
from .metrics import Predictions, compute_metrics
from .model_comparison import Comparison
from .score_fields import MIN_SCORE_GAP, TreeGain

MAX_ROW_CHANGE: Final = 0.25
"""Relative change of the training rows after which a gain is measured again."""


def measure_tree_gain(present: Model, adapted: Model | None, train: Rows, test: Rows) -> TreeGain:
    """Compare a model with its `adapted` version, which is None if there is nothing to adapt."""
    models = {"present": present, "adapted": adapted or present}
    comparison = Comparison(models, train, test, test.sequence)
    scores = [comparison.values[name][comparison.metric] for name in models]
    before, after = np.nan_to_num(scores).tolist()
    is_clear = (
        after - before >= MIN_SCORE_GAP and comparison.judge("adapted", "present") == "better"
    )
    return TreeGain(comparison.metric, before, after, is_clear, len(train))


def is_gain_current(gain: TreeGain, present: Model, train: Rows, test: Rows) -> bool:
    """Return True unless the rows or the present model's score have changed much since `gain` was
    measured. A logger thus fits no trees for an ordinary update.
    """
    score = np.nan_to_num(compute_metrics(Predictions.from_model(present, test))[gain.metric])
    has_similar_rows = abs(len(train) - gain.n_rows) <= MAX_ROW_CHANGE * gain.n_rows
    return has_similar_rows and bool(abs(score - gain.present) < MIN_SCORE_GAP)
