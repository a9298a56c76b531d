"""The comparison of the devices' scales in a task, from the statistics that a device already holds.
Nothing is sent.

A device that holds only a total compares itself with the rest. One that stores every device's
statistics can name any of them.
"""

from __future__ import annotations

import math
import re
import shlex
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ...text.user_messages import UserMessage, add_hint
from ..embeddings import find_embedding
from .pooled_moments import zero_small_variances
from .scale_comparison import (
    Scale,
    ScaleRule,
    describe_distant_sites,
    format_scale,
    suggest_other_unit,
)
from .sufficient_statistics import (
    MOMENTS,
    Floats,
    estimate_peer_count,
    nullable_columns,
    target_unit,
    units,
)

MAX_NAMED_COLUMNS: Final = 3

MIN_OTHER_ROWS: Final = 2

MIN_SPREAD_RATIO: Final = 3.0
"""Ratio of a deviation to a difference of means that points to under a tenth of the rows."""

CALENDAR_NAME: Final = re.compile(r"year|quarter|month|week|day|weekday|hour", re.IGNORECASE)
"""The names of columns that have no unit, and differ between logs of different periods."""

MIN_SHIFT: Final = 0.5
"""Distance between two means, in sums of their deviations, that shows different ranges."""

MAX_CLASS_SHIFT: Final = 0.25
"""The share by which the means of one class may differ between devices that use one unit. Pounds
and kilograms differ by 0.55.
"""

MIN_SHARE_RATIO: Final = 3.0
"""Ratio of a class's shares on two devices from which their classes count as different."""

MIN_RELATIVE_DEVIATION: Final = 1e-7
"""A deviation below this fraction of the pooled one is the residue that subtraction leaves of a
constant column.
"""


def describe_unit_mismatch(
    task: Task, own: Arrays, pooled: Arrays, *, ignores_spread: bool = False, remark: str = ""
) -> UserMessage | None:
    """Return a warning about the columns whose local values lie far from those of the other
    devices, or None.

    `own` holds this device's statistics, and `pooled` those of all devices including this one.
    With `ignores_spread`, a difference that a few extreme cells could cause does not count.
    `remark` follows the warning, before the command that converts a column.
    """
    own_moments = read_moments(task, own, 1.0)
    pooled_moments = read_moments(task, pooled, round(estimate_peer_count(pooled) or 1.0))
    if own_moments is None or pooled_moments is None:
        return None
    columns = {}
    for index, name in _list_columns_with_units(task).items():
        others = _subtract_moments(pooled_moments[:, index], own_moments[:, index])
        if others is not None:
            columns[name] = [Scale(*own_moments[1:, index].tolist()), others]
    own_classes = _sum_by_class(task, own)
    pooled_classes = _sum_by_class(task, pooled)
    if not own_classes.size:  # This device lacks the target.
        own_classes = np.zeros_like(pooled_classes)
    if not pooled_classes.size:
        pooled_classes = own_classes
    rules = _choose_rules(task, columns, [own_classes, pooled_classes - own_classes])
    clauses = {}
    for name, (scale, others) in columns.items():
        if ignores_spread and _differ_in_spread_only(columns[name]):
            continue
        if rules[name](scale, others):
            clauses[name] = f"{format_scale(scale)} here and {format_scale(others)} elsewhere"
    return _word_warning(task, clauses, columns, remark)


def describe_distant_devices(
    task: Task, devices: Sequence[tuple[str, Arrays]], *, ignores_spread: bool = False
) -> UserMessage | None:
    """Return a warning that names the devices whose values lie far from the others', or None, given
    each one's name and statistics.
    """
    if len(devices) < 2:
        return None
    all_moments = []
    for _, statistics in devices:
        moments = read_moments(task, statistics, 1.0)
        if moments is None:
            return None
        all_moments.append(moments)
    device_names = [name for name, _ in devices]
    columns = {}
    for index, name in _list_columns_with_units(task).items():
        columns[name] = [Scale(*moments[1:, index].tolist()) for moments in all_moments]
    classes = [_sum_by_class(task, statistics) for _, statistics in devices]
    rules = _choose_rules(task, columns, classes)
    clauses = {}
    for name, scales in columns.items():
        if ignores_spread and _differ_in_spread_only(scales):
            continue
        means = describe_distant_sites(device_names, scales, rules[name])
        if means is not None:
            clauses[name] = means
    return _word_warning(task, clauses, columns, "")


def _sum_by_class(task: Task, statistics: Arrays) -> Floats:
    """Return the total count and sum of each column's and the target's values by class, with shape
    (2, k, d + 1). The sums are NaN if the model has none by class. Without classes, k is 0.
    """
    n_columns = len(task.columns)
    # A plug-in may have no counts, or count something else under this name.
    if np.shape(statistics.get("counts", 0)) != (len(task.target.classes),):
        return np.empty((2, 0, n_columns + 1))
    counts = np.repeat(statistics["counts"][:, None], n_columns + 1, axis=1)
    sums = np.full(counts.shape, np.nan)
    if read_squares(task, statistics) is not None and statistics["sums"].ndim == 2:
        counts[:, nullable_columns(task)] = statistics["sums"][:, n_columns:]
        offsets, factors = units(task, statistics)
        sums[:, :-1] = offsets * counts[:, :-1] + factors * statistics["sums"][:, :n_columns]
    return round(estimate_peer_count(statistics) or 1.0) * np.array([counts, sums])


def _is_class_effect(first: Scale, second: Scale, classes: Floats) -> bool:
    """Return True if two devices' different classes can explain the difference of their scales.

    `classes` holds each device's counts and sums of the column by class, with shape (2, 2, k).
    """
    counts = classes[:, 0].clip(0.0)
    if not counts.sum(axis=1).all():
        return False
    shares = counts / counts.sum(axis=1, keepdims=True)
    if not (shares.max(axis=0) > MIN_SHARE_RATIO * shares.min(axis=0)).any():
        return False
    if np.isnan(classes).any():
        # Two distributions with these moments have at least this total variation distance. If each
        # class is alike on both devices, that distance is at most the one between the shares.
        shift = (first.mean - second.mean) ** 2
        min_distance = shift / (shift + (first.deviation + second.deviation) ** 2)
        return bool(1.0 - shares.min(axis=0).sum() >= min_distance)
    is_common = counts.min(axis=0) >= MIN_OTHER_ROWS
    means = classes[:, 1, is_common] / counts[:, is_common]
    # The deviation keeps chance from deciding about a class whose mean is near 0.
    tolerance = MAX_CLASS_SHIFT * np.abs(means).max(axis=0)
    tolerance = tolerance.clip(min(first.deviation, second.deviation))
    return bool((np.ptp(means, axis=0) <= tolerance).all())


def _choose_rules(
    task: Task, columns: Mapping[str, Sequence[Scale]], classes: Sequence[Floats]
) -> dict[str, ScaleRule]:
    """Return each column's comparison of two scales, given each device's `_sum_by_class`.

    It is stricter if some column's mean differs between the devices clearly, but not as a unit
    would make it.
    """
    has_other_ranges = False
    for scales in columns.values():
        varying = sorted(scale for scale in scales if scale.deviation > 0.0)
        if varying and not suggest_other_unit(varying[0], varying[-1]):
            low = varying[0]
            high = varying[-1]
            has_other_ranges |= high.mean - low.mean > MIN_SHIFT * (low.deviation + high.deviation)

    def compare(index: int, scales: Sequence[Scale], first: Scale, second: Scale) -> bool:
        if not suggest_other_unit(first, second, has_other_ranges=has_other_ranges):
            return False
        pair = [classes[scales.index(scale)][..., index] for scale in (first, second)]
        return not _is_class_effect(first, second, np.array(pair))

    names = _list_columns_with_units(task)
    return {name: partial(compare, index, columns.get(name, ())) for index, name in names.items()}


def _differ_in_spread_only(scales: Sequence[Scale]) -> bool:
    """Return True if the means are close compared with the largest deviation.

    One extreme cell among n rows adds about sqrt(n) times more to the deviation than to the mean.
    """
    means = [scale.mean for scale in scales]
    return max(scale.deviation for scale in scales) > MIN_SPREAD_RATIO * (max(means) - min(means))


def list_measurements(task: Task) -> dict[int, str]:
    """Return the names of the target and of the columns that are not encoded, by their positions in
    the moments.
    """
    names = {
        index: column.origin for index, column in enumerate(task.columns) if column.source is None
    }
    if find_embedding(task) is not None:
        names = {}  # Vectors have no unit, and differ between devices with their classes.
    names[len(task.columns)] = task.target.name
    return names


def _list_columns_with_units(task: Task) -> dict[int, str]:
    names = list_measurements(task)
    return {index: name for index, name in names.items() if not CALENDAR_NAME.fullmatch(name)}


def _word_warning(
    task: Task, clauses: Mapping[str, str], columns: Mapping[str, Sequence[Scale]], remark: str
) -> UserMessage | None:
    """Join the averages of the distant columns. The message's `column` lists each of them with the
    order of magnitude of its difference.
    """
    if not clauses:
        return None
    listed = [f"{name} averages {means}" for name, means in clauses.items()][:MAX_NAMED_COLUMNS]
    if len(clauses) > len(listed):
        listed.append(f"and {len(clauses) - len(listed)} more differ")
    orders = []
    for name in clauses:
        deviations = [scale.deviation for scale in columns[name] if scale.deviation > 0.0]
        orders.append(f"{name}:{math.log10(max(deviations)) - math.log10(min(deviations)):.0f}")
    conversion = f"{next(iter(clauses))}=UNIT*FACTOR"
    command = shlex.join(["chinwag", "data", "map", task.name, "--unit", conversion])
    return add_hint(
        f"{', '.join(listed)}: check that all devices use the same unit{remark}.",
        f"Correct the file that differs. If a factor is enough, its owner can instead run: {command}",
        column=", ".join(orders),
    )


def _subtract_moments(pooled: Floats, own: Floats) -> Scale | None:
    """Return the scale of the other devices' values, or None if they have none. Both arguments hold
    a count, a mean and a deviation.
    """
    pooled_count, pooled_mean, pooled_deviation = pooled.tolist()
    count, mean, deviation = own.tolist()
    if pooled_count - count < MIN_OTHER_ROWS:
        return None
    ratio = count / (pooled_count - count)
    shift = pooled_mean - mean
    variance = (1.0 + ratio) * (
        pooled_deviation * pooled_deviation - ratio * shift * shift
    ) - ratio * deviation * deviation
    other_deviation = math.sqrt(max(variance, 0.0))
    if other_deviation <= MIN_RELATIVE_DEVIATION * pooled_deviation:
        return None
    return Scale(pooled_mean + ratio * shift, other_deviation)


def read_moments(task: Task, statistics: Arrays, n_peers: float) -> Floats | None:
    """Return the count, mean and deviation of each column and the target, with shape (3, d + 1), or
    None if the statistics lack them.

    Gossip has no separate moments. They follow from the sums and squares of most models, which are
    averages over `n_peers`.
    """
    if MOMENTS in statistics:
        return statistics[MOMENTS]
    squares = read_squares(task, statistics)
    if squares is None:
        return None
    squares = squares.sum(axis=0)
    n_columns = len(task.columns)
    nullable = nullable_columns(task)
    sums = np.atleast_2d(statistics["sums"]).sum(axis=0)
    counts = np.full(n_columns + 1, float(statistics["rows"]))
    counts[nullable] = sums[n_columns : n_columns + len(nullable)]
    if len(sums) == n_columns + len(nullable):  # The statistics do not include the target.
        counts[-1] = 0.0

    positions = [*range(n_columns), -1]
    divisors = np.where(counts > 0.0, counts, np.inf)
    means = sums[positions] / divisors
    mean_squares = squares[positions] / divisors
    variances = zero_small_variances(mean_squares - means**2, mean_squares)
    offsets, factors = np.column_stack([units(task), target_unit(task)])
    return np.array(
        [n_peers * counts, offsets + factors * means, factors * np.sqrt(variances.clip(0.0))]
    )


def read_squares(task: Task, statistics: Arrays) -> Floats | None:
    """Return the sums of squares of the normalized columns, in one row or one for each class, or
    None if the model sums something other than the columns themselves.
    """
    is_transformed = (
        task.model == "k-means" or task.model.startswith("rff-") or task.forecast is not None
    )
    if is_transformed or task.has_submodels or "sums" not in statistics:
        return None
    if "squares" in statistics:
        return np.atleast_2d(statistics["squares"])
    if "second" not in statistics:
        return None
    row_lengths = np.arange(statistics["sums"].shape[-1], 0, -1)
    diagonal = np.cumsum(row_lengths) - row_lengths
    return np.asarray(np.atleast_2d(statistics["second"])[:, diagonal])
