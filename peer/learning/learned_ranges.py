"""The pooled mean and deviation of each measured column, which a model keeps as a range.

Every participant holds these moments anyway. `input_limits.py` derives from them which values are
predicted.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.model_registry import KINDS
from protocol.tensors import Arrays

from .fitted_models import Model
from .learners.losses import original_target_scale
from .stats.sufficient_statistics import MOMENTS, Floats, estimate_peer_count
from .stats.unit_mismatch import list_measurements, read_moments

LEARNED_RANGES: Final = "learned_ranges"
"""The entry of `Model.about` that holds the lowest and highest plausible value of each column."""

TREE_RANGES: Final = "tree_ranges"
"""The same entry of boosted trees. They do not extrapolate, so only their limits depend on it."""

TARGET_DEVIATION: Final = "target_deviation"
"""The entry with the pooled standard deviation of a regression's target."""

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


def compute_learned_ranges(task: Task, statistics: Arrays) -> dict[str, Any]:
    """Return the entries of `Model.about` with the range of each measured feature that varies, and
    with the deviation of a numeric target.

    The moments of a model with noise are noisy themselves, so its ranges cost no privacy budget.
    """
    if task.forecast is not None:
        return {}
    moments = _read_all_moments(task, statistics)
    if moments is None:
        return {}
    ranges = {}
    for index, name in list_measurements(task).items():
        count, mean, deviation = moments[:, index].tolist()
        if index < len(task.columns) and deviation > 0.0:
            reach = deviation * _count_deviations(count)
            # A model file must not depend on a platform's rounding.
            ranges[name] = [float(f"{end:.6g}") for end in (mean - reach, mean + reach)]
    key = TREE_RANGES if KINDS[task.model].is_boosted else LEARNED_RANGES
    about: dict[str, Any] = {key: ranges} if ranges else {}
    if task.does == "estimates":
        deviation = moments[2, -1]
        if "target" in statistics:
            _, deviation = original_target_scale(task, statistics)
        about[TARGET_DEVIATION] = float(f"{deviation:.6g}")
    return about


def _read_all_moments(task: Task, statistics: Arrays) -> Floats | None:
    """Return the result of `read_moments`, including the columns that have a declared range.

    Secure aggregation scales such a column by its range, so its moments follow only from the sums.
    """
    n_peers = estimate_peer_count(statistics) or 1.0
    moments = read_moments(task, statistics, n_peers)
    if MOMENTS not in statistics or task.epsilon is not None:
        return moments
    sums = {name: array for name, array in statistics.items() if name != MOMENTS}
    from_sums = read_moments(task, sums, n_peers)
    if from_sums is None:
        return moments
    return np.where(statistics[MOMENTS][0] > 0.0, statistics[MOMENTS], from_sums)


def read_pooled_scales(model: Model) -> dict[str, tuple[float, float]]:
    """Return the pooled mean and deviation of each measured feature that varies."""
    ranges = model.about.get(LEARNED_RANGES) or model.about.get(TREE_RANGES, {})
    n_deviations = _count_deviations(model.about.get("rows") or 0.0)
    return {
        name: ((low + high) / 2.0, (high - low) / (2.0 * n_deviations))
        for name, (low, high) in ranges.items()
        if high > low
    }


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
