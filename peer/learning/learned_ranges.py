"""The ranges of the values from which a model has learned, and the note on inputs beyond them.

Training may clip such a value, but a prediction extrapolates from it. The ranges follow from the
pooled mean and deviation, which every participant holds anyway.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.model_registry import KINDS
from protocol.tensors import Arrays

from ..text.formatting import plural
from .fitted_models import Model
from .stats.sufficient_statistics import Floats, estimate_peer_count
from .stats.unit_mismatch import list_measurements, read_moments

LEARNED_RANGES: Final = "learned_ranges"
"""The entry of `Model.about` that holds the lowest and highest plausible value of each column."""

MIN_DEVIATIONS: Final = 20.0
MAX_DEVIATIONS: Final = 50.0
"""Bounds on a range's distance from the mean, in standard deviations. Between them it is the root
of the row count, beyond which no training row can lie (Samuelson's inequality). Beyond the upper
bound, at most one in 2,500 can.
"""


def compute_learned_ranges(task: Task, statistics: Arrays) -> dict[str, list[float]]:
    """Return the range of each measured feature that varies.

    Trees do not extrapolate, so they get none. The moments of a model with noise are noisy
    themselves, so its ranges cost no privacy budget.
    """
    if KINDS[task.model].is_boosted or task.forecast is not None:
        return {}
    moments = read_moments(task, statistics, estimate_peer_count(statistics) or 1.0)
    if moments is None:
        return {}
    ranges = {}
    for index, name in list_measurements(task).items():
        count, mean, deviation = moments[:, index].tolist()
        if index < len(task.columns) and deviation > 0.0:
            reach = deviation * min(max(count, MIN_DEVIATIONS**2) ** 0.5, MAX_DEVIATIONS)
            # A model file must not depend on a platform's rounding.
            ranges[name] = [float(f"{end:.6g}") for end in (mean - reach, mean + reach)]
    return ranges


def describe_unlearned_values(model: Model, X: Floats) -> list[str]:
    """Return a note for each column of `X` (n, d) with values far beyond the training rows."""
    ranges = model.about.get(LEARNED_RANGES, {})
    notes = []
    for column, values in zip(model.task.columns, X.T, strict=True):
        low, high = ranges.get(column.name, (-np.inf, np.inf))
        beyond = values[(values < low) | (values > high)]
        if len(beyond):
            notes.append(
                f"{column.name}: {beyond[0]:g} lies far beyond the values that the model has learned from, so the prediction is "
                f"unreliable ({plural(len(beyond), 'row')})."
            )
    return notes
