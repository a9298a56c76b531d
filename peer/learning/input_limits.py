"""The limits beyond which a model does not predict, because no row like that has trained it.

No training row can lie more than √n standard deviations from the pooled mean (Samuelson's
inequality), so a value beyond that is always refused. That bound grows with the rows, and after a
year of readings it admits any error code. A narrower one applies where the device can tell that
nobody holds such values: from the moments of the classes, or from its own rows if these stand for
everybody's.

An own extreme only selects among a few fixed multiples, so the limits hold no measurement.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Column, Task

from .encoded_dataset import MAX_VALUE, OwnColumn, OwnValues, Rows
from .errors import DataError
from .fitted_models import Model
from .learned_ranges import MIN_DEVIATIONS, read_pooled_scales
from .missing_value_codes import LARGE_CODES, LOOSE_PROBE, USUAL_DEVIATIONS
from .stats.alarm_classes import FURTHEST_CLASSES, Sides, find_furthest_classes
from .stats.class_ranges import CLASS_RANGES, MAX_OFFSET_MULTIPLE
from .stats.sufficient_statistics import Floats
from .stats.unit_mismatch import list_measurements

INPUT_LIMITS: Final = "input_limits"
"""The entry of a model file's card that holds the limits of the device that wrote it."""

MAX_SPREAD_RATIO: Final = 3.0
"""The pooled deviation, relative to this device's own, above which other devices must hold values
of a kind that this one has not seen.
"""

MIN_CLASS_ROWS: Final = 5
"""The number of own rows from which this device knows what a class looks like."""

TAIL_ROOM: Final = 2.0
WIDENING: Final = 3.0
"""A limit lies at least TAIL_ROOM times as far from the mean as the own extreme on its side. Until
it does, it is widened by the factor WIDENING.
"""

MIN_TAIL_RANGES: Final = 5.0
TAIL_FACTOR: Final = 10.0
"""A column has a long tail if an extreme lies so many interquartile ranges from its median. The
next value of rain or of a cost can be many times the largest so far, so that side's limit is
TAIL_FACTOR times as distant.
"""

MIN_TREND_STEPS: Final = 3
MAX_REVERSAL_SHARE: Final = 0.05
"""A counter or a date has taken at least so many steps in one direction, and at most this share as
many in the other, as at a reset.
"""

MIN_MEAN_DEVIATIONS: Final = 4.0
"""The distance of the mean from zero above which a whole column is judged. Below it, values near
zero are ordinary, as when a machine is idle.
"""

UNIT_RATIO: Final = 10.0
MIN_DISTINCT_VALUES: Final = 10
"""A batch may be in another unit if it has so many different values, and all of them differ from
the mean by this factor.
"""

_LARGER_UNITS: Final = np.array(
    [*10.0 ** np.arange(1, 10), 12, 14.5, 18, 24, 25.4, 28.35, 38.67, 60, 88.4, 365, 453.6, 3600]
)
UNIT_FACTORS: Final = np.concatenate([_LARGER_UNITS, 1.0 / _LARGER_UNITS])
"""The factors of metric prefixes, times, pressures, imperial units and laboratory units."""

MAX_RESTORED_SHIFT: Final = 2.0
MAX_RESTORED_RATIO: Final = 2.5
"""Such a factor must bring the batch's mean within so many deviations of the usual one, and its
deviation within this ratio. A severe fault also lies far away, but has another shape.
"""

RANGE_SLACK: Final = 0.1
"""The distance beyond a declared range, in its widths, up to which a clipped value is predicted."""

_ERROR_CODES: Final = np.array([*LARGE_CODES, LOOSE_PROBE])


class ColumnLimits(NamedTuple):
    """The lowest and the highest value of a column that is predicted. `scale` is the magnitude of
    its values if a batch can be judged by it, and otherwise 0. An error code, such as 999, is
    predicted only from `code_low` to `code_high`.
    """

    low: float
    high: float
    scale: float
    code_low: float = -MAX_VALUE
    code_high: float = MAX_VALUE


InputLimits = Mapping[str, ColumnLimits]


def summarize_own_values(task: Task, rows: Rows) -> OwnValues:
    """Return what a device's training rows, in the order of their file, tell about the limits."""
    columns = {}
    sides = {}
    for index, name in list_measurements(task).items():
        if index == len(task.columns):
            continue
        is_measured = ~np.isnan(rows.X[:, index])
        values = rows.X[is_measured, index]
        if len(values):
            columns[name] = _summarize_column(values)
        if len(values) and task.is_classification:
            sides[name] = _find_own_sides(values, rows.y[is_measured])
    class_rows = np.bincount(rows.y).tolist() if task.is_classification else []
    of_file = (rows.conventions and rows.conventions.own_values) or OwnValues()
    return of_file._replace(columns=columns, class_rows=tuple(class_rows), furthest_classes=sides)


def _find_own_sides(values: Floats, labels: NDArray[np.int64]) -> Sides:
    counts = np.bincount(labels).astype(np.float64)
    means: Floats = np.bincount(labels, values) / np.maximum(counts, 1.0)
    return find_furthest_classes(means, counts, float((values - means[labels]).std()))


def add_own_sides(model: Model, own: OwnValues | None) -> Model:
    """Return a classifier with the furthest classes of this device's rows, if its total has no
    class means and these rows have all its classes.
    """
    if own is None or not own.furthest_classes or FURTHEST_CLASSES in model.about:
        return model
    if not _knows_all_kinds(model, own):
        return model
    return replace(model, about=model.about | {FURTHEST_CLASSES: dict(own.furthest_classes)})


def _summarize_column(values: Floats) -> OwnColumn:
    low, first, median, third, high = np.quantile(values, [0.0, 0.25, 0.5, 0.75, 1.0]).tolist()
    reach = MIN_TAIL_RANGES * (third - first)
    tails = median - low > reach, high - median > reach
    return OwnColumn(low, high, float(values.std()), _find_trend(values), tails)


def _find_trend(values: Floats) -> int:
    """Return 1 if the values keep rising, -1 if they keep falling, and otherwise 0."""
    steps = np.diff(values)
    n_rises = int((steps > 0.0).sum())
    n_falls = int((steps < 0.0).sum())
    n_steps = max(n_rises, n_falls)
    if n_steps < MIN_TREND_STEPS or min(n_rises, n_falls) > MAX_REVERSAL_SHARE * n_steps:
        return 0
    return 1 if n_rises > n_falls else -1


def find_input_limits(model: Model, own: OwnValues | None = None) -> dict[str, ColumnLimits]:
    """Return the limits of each measured column, given this device's `own` values if it has any.

    A transformer is a formula that holds for any value, so it has no limits.
    """
    if INPUT_LIMITS in model.about:
        return {name: ColumnLimits(*each) for name, each in model.about[INPUT_LIMITS].items()}
    if model.task.does == "transforms":
        return {}
    own = own or OwnValues()
    max_deviations = max(float(model.about.get("rows") or 0.0) ** 0.5, MIN_DEVIATIONS)
    knows_all_kinds = _knows_all_kinds(model, own)
    class_ranges = model.about.get(CLASS_RANGES, {})
    limits: dict[str, ColumnLimits] = {}
    for name, (mean, deviation) in read_pooled_scales(model).items():
        if name in own.confirmed:
            continue
        column = own.columns.get(name)
        bound = max_deviations * deviation
        below = above = bound
        spread = deviation
        if name in class_ranges:
            low, high, spread = class_ranges[name]
            below = mean - low
            above = high - mean
        elif knows_all_kinds and column is not None:
            below = above = MIN_DEVIATIONS * deviation
        tails = _find_tails(mean, deviation, column)
        if tails[0]:
            below = max(below, TAIL_FACTOR * bound)
        if tails[1]:
            above = max(above, TAIL_FACTOR * bound)
        if column is not None:
            if spread > MAX_SPREAD_RATIO * column.deviation:
                below = max(below, bound)
                above = max(above, bound)
            below = _leave_room(below, bound, mean - column.low, is_open=column.trend < 0)
            # A log that lists its newest row first has falling counters.
            above = _leave_room(above, bound, column.high - mean, is_open=column.trend != 0)
        scale = _find_scale(mean, deviation, column)
        code_low, code_high = _find_code_range(mean, deviation, column, class_ranges.get(name))
        bounds = mean - below, mean + above, scale, code_low, code_high
        limits[name] = ColumnLimits(*map(_round, bounds))
    for declared in model.task.columns if model.task.has_private_sums else ():
        if declared.source is None and declared.name not in own.confirmed:
            limits |= _narrow_to_range(limits, declared, own.columns.get(declared.name))
    return limits


def _narrow_to_range(limits: InputLimits, column: Column, own: OwnColumn | None) -> InputLimits:
    """Return a column's limits, ending near the declared range at which the model clips it.

    A side stays as it is if the device's own rows reach it, because training has clipped them too.
    """
    if column.low is None or column.high is None:
        return {}
    narrowed = limits.get(column.name, ColumnLimits(-MAX_VALUE, MAX_VALUE, 0.0))
    slack = RANGE_SLACK * (column.high - column.low)
    if own is None or own.low > column.low:
        narrowed = narrowed._replace(low=max(narrowed.low, _round(column.low - slack)))
    if own is None or own.high < column.high:
        narrowed = narrowed._replace(high=min(narrowed.high, _round(column.high + slack)))
    return {column.name: narrowed}


def _find_code_range(
    mean: float, deviation: float, own: OwnColumn | None, class_range: Sequence[float] | None
) -> tuple[float, float]:
    """Return the range in which a number that has the form of an error code may be measured."""
    below = above = USUAL_DEVIATIONS * deviation
    has_low_tail, has_high_tail = _find_tails(mean, deviation, own)
    if own is not None:
        has_low_tail = has_low_tail or own.trend < 0 or mean - own.low > below
        has_high_tail = has_high_tail or own.trend != 0 or own.high - mean > above
    if class_range is not None:
        # Only a distant class stretches the range this far. Its fault may well read 999.
        has_low_tail = has_low_tail or mean - class_range[0] > MAX_OFFSET_MULTIPLE * below
        has_high_tail = has_high_tail or class_range[1] - mean > MAX_OFFSET_MULTIPLE * above
    low = -MAX_VALUE if has_low_tail else mean - below
    high = MAX_VALUE if has_high_tail else mean + above
    return low, high


def _knows_all_kinds(model: Model, own: OwnValues) -> bool:
    """Return True if this device has trained the model alone, or has rows of all its classes."""
    if model.task.epsilon is not None:
        return False  # The noisy deviation may be far too small.
    if round(model.about.get("peers") or 1) <= 1:
        return True
    is_known = getattr(model, "is_known", None)
    if is_known is None or len(own.class_rows) > len(is_known):
        return False
    counts = np.pad(np.array(own.class_rows), (0, len(is_known) - len(own.class_rows)))
    return bool((counts[is_known] >= MIN_CLASS_ROWS).all())


def _find_tails(mean: float, deviation: float, own: OwnColumn | None) -> tuple[bool, bool]:
    """Return whether a column has a long tail below and above."""
    if own is not None and own.low < own.high:
        return own.tails
    # A column that keeps its sign is skewed if it varies by more than its mean.
    return -deviation < mean < 0.0, 0.0 < mean < deviation


def _leave_room(reach: float, bound: float, extreme: float, *, is_open: bool) -> float:
    """Return a limit's distance from the mean that leaves room beyond the own `extreme`."""
    if is_open:
        return MAX_VALUE
    if TAIL_ROOM * extreme > reach:
        reach = max(reach, bound)
    while TAIL_ROOM * extreme > reach:
        reach *= WIDENING
    return reach


def _find_scale(mean: float, deviation: float, own: OwnColumn | None) -> float:
    """Return the magnitude by which a batch is judged, or 0 if sound values can be far from it."""
    scale = abs(mean)
    if scale <= MIN_MEAN_DEVIATIONS * deviation:
        return 0.0
    if own is not None:
        smallest, largest = sorted([own.low / mean, own.high / mean])
        is_spread = smallest < TAIL_ROOM / UNIT_RATIO or largest > UNIT_RATIO / TAIL_ROOM
        if own.trend or is_spread:
            return 0.0
    return scale


def _round(value: float) -> float:
    """Round a limit, because a model file must not depend on a platform's arithmetic."""
    return float(f"{value:.12g}")


def lift_limits(task: Task, limits: InputLimits, names: Collection[str]) -> InputLimits:
    """Return the limits without those of the named columns. Raises DataError for another name."""
    measured = [
        name for index, name in list_measurements(task).items() if index < len(task.columns)
    ]
    for name in names:
        if name not in measured:
            problem = f"The model of {task.name} has no numeric input {name!r}."
            raise DataError(problem, f"name one of {', '.join(measured[:12])}")
    return {name: each for name, each in limits.items() if name not in names}


class Objection(NamedTuple):
    """The `rows` of a block whose value in the feature `position` is not one to predict from.

    `cause` is "code" for an error code, "unit" for a column in another unit, and otherwise "limit".
    """

    position: int
    rows: NDArray[np.intp]
    cause: str


class LimitCheck:
    """Finds the rows beyond a model's limits, one block at a time."""

    def __init__(self, model: Model, limits: InputLimits) -> None:
        self._model = model
        self._columns = [
            (index, column.name, limits[column.name])
            for index, column in enumerate(model.task.columns)
            if column.name in limits
        ]
        self._other_unit: set[str] = set()
        """The columns that an earlier block showed to be in another unit. The last block of a file
        may be too short to show it again.
        """

    def inspect(self, X: Floats) -> Iterator[Objection]:
        """Yield the objections to the values of `X` (n, d). None of them is empty."""
        for index, name, limits in self._columns:
            values = X[:, index]
            if limits.scale and self._is_in_other_unit(name, values, limits.scale):
                yield Objection(index, np.flatnonzero(~np.isnan(values)), "unit")
                continue
            is_beyond = (values < limits.low) | (values > limits.high)
            is_unusual = is_beyond | (values < limits.code_low) | (values > limits.code_high)
            if not is_unusual.any():
                continue
            is_code = is_unusual & np.isin(values, _ERROR_CODES)
            for cause, is_marked in (("code", is_code), ("limit", is_beyond & ~is_code)):
                if is_marked.any():
                    yield Objection(index, np.flatnonzero(is_marked), cause)

    def _is_in_other_unit(self, name: str, values: Floats, scale: float) -> bool:
        values = values[~np.isnan(values)]
        sizes = np.abs(values)
        is_distant = (UNIT_RATIO * sizes < scale) | (sizes > UNIT_RATIO * scale)
        if not len(values) or not is_distant.all():
            return False
        if len(np.unique(sizes)) >= MIN_DISTINCT_VALUES:
            mean, deviation = read_pooled_scales(self._model).get(name, (0.0, 0.0))
            shifts = np.abs(UNIT_FACTORS * values.mean() - mean)
            spreads = UNIT_FACTORS * values.std(ddof=1)
            is_restored = shifts < MAX_RESTORED_SHIFT * deviation
            is_restored &= spreads < MAX_RESTORED_RATIO * deviation
            is_restored &= spreads > deviation / MAX_RESTORED_RATIO
            if is_restored.any():
                self._other_unit.add(name)
        return name in self._other_unit
