"""The rules by which a peer revises the feature scaling of a training run (SPEC 7.9).

A scaling is given by the statistics of a gradient-trained model. It only conditions the problem,
sets the unit of the penalty and fills in missing values, so an estimate serves until the statistics
converge. Changing it preserves predictions, unless a column becomes constant or a class disappears.
A revision therefore keeps every column and class, which may be known only from an absent device.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..learners.layers import input_change
from ..learners.losses import target_scale
from ..stats.pooled_moments import compute_scaling
from ..stats.sufficient_statistics import Floats, estimate_peer_count, nullable_columns, pooled_rows

MAX_MEAN_SQUARE: Final = 4.0
"""Mean square of standardized values, ideally 1, above which a scaling is too narrow for the
learning rates.
"""

REVISION_TOLERANCE: Final = 0.05
"""Relative change in a mean, deviation or count that justifies a revision at once. Each interrupts
the exchanges for about a round.
"""

MIN_DEVICE_SHARE: Final = 0.75
"""Share of a converged scaling's devices that other statistics must cover to replace it. Fewer
indicate that the rest are absent.
"""

MAX_AMPLIFICATION: Final = 1.5
"""Factor by which a revision may enlarge the coefficients of a young model. Estimates from a few
devices often differ by this much.
"""

MAX_SPREAD_CHANGE: Final = 2.0
"""Factor by which a deviation may change before trained weights no longer follow. Converting them
to a narrower target multiplies them by that factor, and the decayed learning rate cannot undo it.
"""

MIN_CORRECTED_SHARE: Final = 0.25
"""Share of edited rows from which a shift or a wider spread is not put down to appended ones."""


def is_usable(statistics: Arrays) -> bool:
    """Return True if statistics define a scaling. A running average may not, just after rows were
    removed from it.
    """
    has_negative_count = "counts" in statistics and bool(np.any(statistics["counts"] < -1e-9))
    return float(statistics["rows"]) > 1e-9 and not has_negative_count


def fill_gaps(task: Task, statistics: Arrays, other: Arrays, min_spread: float = 0.0) -> Arrays:
    """Add the classes and varying columns that only `other` has. Return `statistics` itself if
    there are none.

    A column counts as constant if its deviation is at most `min_spread` times that in `other`.
    """
    ratio = float(statistics["rows"]) / float(other["rows"])
    filled: dict[str, Floats] = {}
    other_deviation = compute_scaling(task, other).deviation
    is_constant = compute_scaling(task, statistics).deviation <= min_spread * other_deviation
    lacks_column = is_constant & (other_deviation > 0.0)
    if lacks_column.any():
        lacks_sum = np.concatenate([lacks_column, lacks_column[nullable_columns(task)]])
        filled["sums"] = np.where(lacks_sum, ratio * other["sums"], statistics["sums"])
        filled["squares"] = np.where(lacks_column, ratio * other["squares"], statistics["squares"])
    if "counts" in statistics:
        lacks_class = (statistics["counts"] <= 0.0) & (other["counts"] > 0.0)
        if lacks_class.any():
            counts = np.where(lacks_class, ratio * other["counts"], statistics["counts"])
            filled["counts"] = counts * float(statistics["rows"]) / counts.sum()
    return {**statistics, **filled} if filled else statistics


def widen(task: Task, current: Arrays, estimate: Arrays) -> Arrays:
    """Return a scaling under which the rows behind `estimate` can be learned. Return `current`
    itself if it already is one.
    """
    filled = fill_gaps(task, current, estimate)
    if not _is_too_narrow(task, filled, estimate):
        return filled
    ratio = float(current["rows"]) / float(estimate["rows"])
    mixture = {name: np.asarray((current[name] + ratio * estimate[name]) / 2.0) for name in current}
    mixture["starter"] = current["starter"]
    return fill_gaps(task, mixture, filled)


def is_outdated(
    task: Task, current: Arrays, converged: Arrays, tolerance: float = REVISION_TOLERANCE
) -> bool:
    """Return True if newly converged statistics should replace a scaling that had converged too."""
    if widen(task, current, converged) is not current:
        return True
    device_share = (estimate_peer_count(converged) or 1.0) / (estimate_peer_count(current) or 1.0)
    if device_share < MIN_DEVICE_SHARE:
        return False
    shift, spread = _compare_columns(task, current, fill_gaps(task, converged, current))
    target_shift, target_spread = _compare_targets(current, converged)
    row_share = float(converged["rows"]) / float(current["rows"])
    ratios = np.array([*spread, target_spread, device_share, row_share])
    changes = np.array([*shift, target_shift, *(ratios - 1.0)])
    return bool(np.abs(changes).max() > tolerance)


def measure_change(task: Task, before: Arrays, after: Arrays) -> float:
    """Return the largest relative change in a count, mean or deviation between two statistics.

    Each class counts by itself, so that a few rows of a rare one are a large change.
    """
    shift, spread = _compare_columns(task, after, before)
    target_shift, target_spread = _compare_targets(after, before)
    name = "counts" if "counts" in after else "rows"
    earlier = np.ravel(before[name]) * (estimate_peer_count(before) or 1.0)
    later = np.ravel(after[name]) * (estimate_peer_count(after) or 1.0)
    growth = (later - earlier) / np.maximum(later, 1.0)
    changes = [*shift, target_shift, *(spread - 1.0), target_spread - 1.0, *growth]
    return float(np.abs(changes).max())


def has_new_target_unit(before: Arrays, after: Arrays, edited_share: float) -> bool:
    """Return True if editing a share of a device's rows has rescaled or shifted a numeric target.

    `before` and `after` are that device's own statistics.
    """
    shift, spread = _compare_targets(before, after)
    if edited_share > 0.0 and spread < 1.0 / MAX_SPREAD_CHANGE:
        return True
    return edited_share >= MIN_CORRECTED_SHARE and (spread > MAX_SPREAD_CHANGE or abs(shift) > 1.0)


def has_narrowed(task: Task, before: Arrays, after: Arrays) -> bool:
    """Return True if a column or the target has become much narrower, although the same devices
    have about as many rows. Only a correction does that.
    """
    has_fewer_devices = float(after["starter"]) > 1.01 * float(before["starter"])
    growth = (pooled_rows(after) or 0.0) / (pooled_rows(before) or 1.0)
    if has_fewer_devices or growth > MAX_SPREAD_CHANGE:
        return False
    _, spread = _compare_columns(task, before, after)
    _, target_spread = _compare_targets(before, after)
    return bool(min([*spread, target_spread]) < 1.0 / MAX_SPREAD_CHANGE)


def keep_target_unit(old: Arrays, new: Arrays) -> Arrays:
    """Return the `old` scaling with the target of `new`, if that proves to be much narrower.

    A young model that is converted from it keeps its standardized outputs, which would otherwise
    be amplified beyond repair.
    """
    _, spread = _compare_targets(old, new)
    if spread >= MAX_SPREAD_CHANGE**-2:
        return old
    return {**old, "target": new["target"] * float(old["rows"]) / float(new["rows"])}


def limit_amplification(task: Task, weights: Arrays, old: Arrays, new: Arrays) -> dict[str, Floats]:
    """Shrink the coefficients of columns that prove to be much wider than the `old` scaling says,
    before their conversion to `new`.

    They were initialized and fitted on a small part of the column's range. An exact conversion can
    multiply them a hundredfold, and training takes hundreds of exchanges to undo that.
    """
    ratio, _ = input_change(compute_scaling(task, old), compute_scaling(task, new))
    excess = np.maximum(ratio / MAX_AMPLIFICATION, 1.0)
    return {**weights, "coef": weights["coef"] / excess[:, None]}


def _is_too_narrow(task: Task, current: Arrays, estimate: Arrays) -> bool:
    shift, spread = _compare_columns(task, current, estimate)
    if np.sum(shift**2 + spread**2) > MAX_MEAN_SQUARE * len(shift):
        return True
    return bool(np.sum(np.square(_compare_targets(current, estimate))) > MAX_MEAN_SQUARE)


def _compare_columns(task: Task, current: Arrays, other: Arrays) -> tuple[Floats, Floats]:
    """Return the means and deviations of the columns in `other` after standardization with
    `current`, omitting its constant ones.
    """
    ours = compute_scaling(task, current)
    theirs = compute_scaling(task, other)
    is_used = ours.deviation > 0.0
    unit = ours.deviation[is_used]
    return (theirs.mean - ours.mean)[is_used] / unit, theirs.deviation[is_used] / unit


def _compare_targets(current: Arrays, other: Arrays) -> tuple[float, float]:
    """Return the mean and deviation of a numeric target in `other` after standardization with
    `current`.
    """
    if "target" not in current:
        return 0.0, 1.0
    mean, unit = target_scale(current)
    # `target_scale` reports a deviation of 1 for a constant target, which would look like a wide
    # spread here.
    other_mean, other_square = other["target"] / float(other["rows"])
    deviation = float(np.sqrt(max(other_square - other_mean**2, 0.0)))
    if deviation <= 1e-6 * abs(other_mean):
        deviation = unit
    return float(other_mean - mean) / unit, deviation / unit
