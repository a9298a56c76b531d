"""The range of each column in which a classifier's training rows can lie, from its class moments.

A rare fault can lie hundreds of deviations from the pooled mean. The mean of its class shows that,
and on which side, to devices that have never seen it.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from .alarm_classes import FURTHEST_CLASSES, find_furthest_classes
from .sufficient_statistics import Floats, estimate_peer_count, nullable_columns, units
from .unit_mismatch import list_measurements, read_squares

CLASS_RANGES: Final = "class_ranges"
"""The entry of `Model.about` with each column's lowest and highest plausible value, and its
deviation within the classes.
"""

CLASS_DEVIATIONS: Final = 30.0
"""The distance of a range's end from the mean of every class, in deviations within the classes."""

MAX_OFFSET_MULTIPLE: Final = 10.0
"""The same distance from the pooled mean, in multiples of a class's own. A distant class may be
widely spread, but at most a tenth of it can lie beyond that (Markov's inequality).
"""

MIN_POOLED_DEVIATIONS: Final = 2.0
"""The least such distance in pooled deviations, for a column that is constant within a class."""


def compute_class_ranges(task: Task, statistics: Arrays) -> dict[str, Any]:
    """Return the entries of `Model.about` with the range and the furthest classes of each measured
    feature that varies, or {} without exact class moments.
    """
    has_class_sums = (
        task.is_classification and "sums" in statistics and statistics["sums"].ndim == 2
    )
    squares = read_squares(task, statistics) if has_class_sums and task.epsilon is None else None
    if squares is None:
        return {}
    n_columns = len(task.columns)
    nullable = nullable_columns(task)
    sums = statistics["sums"][:, :n_columns]
    counts = np.repeat(statistics["counts"][:, None], n_columns, axis=1)
    counts[:, nullable] = statistics["sums"][:, n_columns:]
    # The statistics are averages over the devices. Less than half a row is a rounding error.
    n_rows = counts * (estimate_peer_count(statistics) or 1.0)
    is_present = n_rows >= 0.5
    total = np.where(is_present.any(axis=0), counts.sum(axis=0), np.inf)
    mean = sums.sum(axis=0) / total
    divisors = np.where(is_present, counts, np.inf)
    offsets = np.where(is_present, sums / divisors - mean, 0.0)
    squares = squares[:, :n_columns]
    variance = squares.sum(axis=0) / total - mean**2
    within = _root(variance - (counts * offsets**2).sum(axis=0) / total)

    reach = CLASS_DEVIATIONS * within
    if len(squares) == len(sums):  # The model has a deviation for each class.
        deviations = _root(squares / divisors - (sums / divisors) ** 2)
        reach = np.maximum(reach, np.minimum(_root(counts), CLASS_DEVIATIONS) * deviations)
    reach = np.maximum(reach, MIN_POOLED_DEVIATIONS * _root(variance))
    low = np.minimum(offsets - reach, MAX_OFFSET_MULTIPLE * offsets).min(axis=0)
    high = np.maximum(offsets + reach, MAX_OFFSET_MULTIPLE * offsets).max(axis=0)

    middle, half = units(task, statistics)
    table = np.column_stack(
        [middle + half * (mean + low), middle + half * (mean + high), half * within]
    )
    ranges = {}
    sides = {}
    for k, name in list_measurements(task).items():
        if k < n_columns and high[k] > low[k]:
            # A model file must not depend on a platform's rounding.
            ranges[name] = [float(f"{value:.6g}") for value in table[k].tolist()]
            sides[name] = list(find_furthest_classes(offsets[:, k], n_rows[:, k], within[k]))
    return {CLASS_RANGES: ranges, FURTHEST_CLASSES: sides} if ranges else {}


def _root(values: Floats) -> Floats:
    return np.asarray(np.sqrt(values.clip(0.0)))
