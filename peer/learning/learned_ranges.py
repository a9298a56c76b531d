"""The ranges of the values from which a model has learned, and the note on inputs beyond them.

Training may clip such a value, but a prediction extrapolates from it, because no device knows the
others' extremes. The ranges follow from the pooled mean and deviation, which every participant
holds anyway.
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

MAX_MEAN_MULTIPLE: Final = 10.0
"""The end of a range that is known only by its mean. At most a tenth of a positive column can lie
beyond it (Markov's inequality).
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
            reach = deviation * _count_deviations(count)
            # A model file must not depend on a platform's rounding.
            ranges[name] = [float(f"{end:.6g}") for end in (mean - reach, mean + reach)]
    return ranges


def _count_deviations(n_rows: float) -> float:
    return float(min(max(n_rows, MIN_DEVIATIONS**2) ** 0.5, MAX_DEVIATIONS))


def estimate_deviations(model: Model) -> Floats:
    """Return the pooled deviation (d,) that each feature's range implies, or 0 if it has none."""
    ranges = model.about.get(LEARNED_RANGES, {})
    widths: Floats = np.array(
        [np.ptp(ranges.get(column.name, 0.0)) for column in model.task.columns]
    )
    return widths / (2.0 * _count_deviations(model.about.get("rows") or 0.0))


def estimate_pooled_ranges(model: Model, n_deviations: float) -> dict[str, list[float]]:
    """Return the range of `n_deviations` standard deviations around each measured feature's pooled
    mean. Without a deviation, the range follows from the mean alone.
    """
    measured = list_measurements(model.task)
    ranges = {}
    for index, reach in enumerate((n_deviations * estimate_deviations(model)).tolist()):
        mean = float(model.fill[index])
        if index in measured and reach:
            ranges[measured[index]] = [mean - reach, mean + reach]
        elif index in measured and mean:
            ranges[measured[index]] = sorted([0.0, MAX_MEAN_MULTIPLE * mean])
    return ranges


class UnlearnedValues:
    """Counts the values that lie far beyond a model's training rows, one block at a time."""

    def __init__(self, model: Model) -> None:
        self._names = [column.name for column in model.task.columns]
        self._ranges = model.about.get(LEARNED_RANGES, {})
        self._examples: dict[str, float] = {}
        self._counts = dict.fromkeys(self._names, 0)

    def add(self, X: Floats) -> None:
        for name, values in zip(self._names, X.T, strict=True):
            low, high = self._ranges.get(name, (-np.inf, np.inf))
            beyond = values[(values < low) | (values > high)]
            if len(beyond):
                self._examples.setdefault(name, beyond[0])
                self._counts[name] += len(beyond)

    def describe(self) -> list[str]:
        """Return a note for each column with such values."""
        return [
            f"{name}: {self._examples[name]:g} lies far beyond the values that the model has learned from, so the prediction is "
            f"unreliable ({plural(count, 'row')})."
            for name, count in self._counts.items()
            if count
        ]


def describe_unlearned_values(model: Model, X: Floats) -> list[str]:
    """Return a note for each column of `X` (n, d) with values far beyond the training rows."""
    unlearned = UnlearnedValues(model)
    unlearned.add(X)
    return unlearned.describe()
