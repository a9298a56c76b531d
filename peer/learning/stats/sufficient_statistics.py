"""Feature normalization and missing-value indicators for computing sufficient statistics.

A row is augmented to z = [u, p], of length e. u holds its d values in shared units, with 0 for
missing values, and p holds a presence indicator for each nullable column. The sums of z and z z'
exactly determine the moments of the pooled, mean-imputed data (`pooled_moments.py`), so the pooled
mean is not needed before averaging.

Shared units map a column's declared range to [-1, 1]; a column without a range is unscaled. This
avoids the loss of precision in sums of squares when the mean is far from zero. Fixed-point encoding
has limited headroom, so secure aggregation standardizes the columns without a range
(`standardization.py`). The functions that convert units then need the statistics, which hold the
moments.

Indicators quadruple the state. Columns are nonetheless nullable by default in tasks with up to 32
columns, so that a sensor outage does not exclude a device.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Column, Task
from protocol.model_registry import KINDS
from protocol.tensors import Arrays

Floats = NDArray[np.float64]

BLOCK_ROWS: Final = 4096
"""Number of rows processed at a time: 64 MiB at 1,024 nullable columns. Summing in blocks also
reduces rounding error.
"""

MAX_YEAR_OFFSET: Final = 64.0
"""Implicit range of a date's `years` feature under secure aggregation without standardization, in
years either side of 2000.
"""

MOMENTS: Final = "moments"
"""Name of the statistics array that holds the count, mean and standard deviation of each
standardized column.
"""

DEVIATIONS_PER_UNIT: Final = {"imputation": 4.0, "rff-ridge": 2.0, "rff-ridge-classifier": 2.0}
"""Standard deviations per shared unit, for the models that expect most values in [-1, 1]. All other
models use 1.
"""

MIN_UNLISTED_PERCENT: Final = 1.0
"""Percentage of rows with unlisted categories at which owners are warned. A few rare categories are
normal.
"""

MAX_CACHED_LAYOUTS: Final = 256
"""Number of task objects whose column layout is cached. A daemon has a few, and a simulation one
for each peer.
"""


class _ColumnLayout:
    """The properties of a task's columns as arrays. Every exchange and local update needs them
    several times.
    """

    def __init__(self, task: Task) -> None:
        # This reference prevents the reuse of the task's identity while it is a key of the cache.
        self.task = task
        self.nullable = np.flatnonzero([column.is_gappy for column in task.columns])
        declared_units = [_unit(*column_bounds(task, column)) for column in task.columns]
        self.middle = np.array([middle for middle, _ in declared_units])
        self.half = np.array([half for _, half in declared_units])


_LAYOUTS: dict[int, _ColumnLayout] = {}


def _get_layout(task: Task) -> _ColumnLayout:
    """Return the layout of a task. The cache is keyed by identity, because hashing a task costs as
    much as computing its layout.
    """
    layout = _LAYOUTS.get(id(task))
    if layout is None:
        if len(_LAYOUTS) >= MAX_CACHED_LAYOUTS:
            _LAYOUTS.clear()
        layout = _ColumnLayout(task)
        _LAYOUTS[id(task)] = layout
    return layout


def split_into_blocks(array: NDArray[Any]) -> list[NDArray[Any]]:
    """Return views of `BLOCK_ROWS` rows each, or one empty view. Unlike a long table, a block stays
    in the CPU cache from one operation to the next.
    """
    return [array[start : start + BLOCK_ROWS] for start in range(0, len(array) or 1, BLOCK_ROWS)]


def nullable_columns(task: Task) -> NDArray[np.intp]:
    """Return the indices of the task's features that may have missing values."""
    return _get_layout(task).nullable.copy()


def uses_moments(task: Task) -> bool:
    """Return True if columns without a declared range are standardized by their pooled mean and
    deviation before aggregation.
    """
    return task.uses_ledger


def list_standardized(task: Task) -> list[int]:
    """Return the indices of the columns that are standardized because the task declares no value
    range for them.

    The target counts as the last column.
    """
    if task.forecast is not None:
        return []  # Each device scales its own rows, so the level of its readings is never shared.
    columns = [
        k
        for k, c in enumerate(task.columns)
        if c.low is None and (c.source is None or c.part == "years")
    ]
    if task.does == "estimates" and task.target.low is None:
        return [*columns, len(task.columns)]
    return columns


def column_bounds(task: Task, column: Column) -> tuple[float | None, float | None]:
    """Return a column's lower and upper bounds, with None for an unknown bound."""
    if task.has_private_sums and column.part == "years":
        return (None, None) if uses_moments(task) else (-MAX_YEAR_OFFSET, MAX_YEAR_OFFSET)
    return column.low, column.high


def get_clipping_bounds(task: Task) -> tuple[Floats, Floats] | None:
    """Return the lower and upper bounds (d,) to which training clips the columns, or None if it
    clips nothing.
    """
    bounds = (
        [column_bounds(task, column) for column in task.columns] if task.has_private_sums else []
    )
    if all(low is None for low, _ in bounds):
        return None
    low, high = np.array([(-np.inf, np.inf) if None in pair else pair for pair in bounds]).T
    return low, high


def units(task: Task, statistics: Arrays | None = None) -> tuple[Floats, Floats]:
    """Return the offset and divisor, each (d,), with which all devices normalize the columns.

    They map a declared range to [-1, 1]. Other columns are standardized if `statistics` holds their
    moments, and otherwise left unscaled.
    """
    layout = _get_layout(task)
    middle = layout.middle
    half = layout.half
    if statistics is None or MOMENTS not in statistics:
        return np.array(middle), np.array(half)
    count, mean, deviation = statistics[MOMENTS][:, :-1]
    return np.where(count > 0.0, mean, middle), np.where(
        deviation > 0.0, DEVIATIONS_PER_UNIT.get(task.model, 1.0) * deviation, half
    )


def target_unit(task: Task, statistics: Arrays | None = None) -> tuple[float, float]:
    """Return the (offset, divisor) with which all devices normalize a regression target as
    (y - offset) / divisor.

    The offset is 0 for count models, such as Poisson regression.
    """
    low, high = task.target.low, task.target.high
    if low is None and statistics is not None and MOMENTS in statistics:
        _, mean, deviation = statistics[MOMENTS][:, -1].tolist()
        if KINDS[task.model].is_count:
            return (0.0, abs(mean) + deviation or 1.0)
        return (mean, deviation or 1.0)
    if low is not None and high is not None and KINDS[task.model].is_count:
        return 0.0, max(abs(low), abs(high))
    return _unit(low, high)


def scale_target(task: Task, y: NDArray[Any], statistics: Arrays | None = None) -> Floats:
    """Normalize numeric targets (n,) with the offset and divisor that all devices share."""
    middle, half = target_unit(task, statistics)
    return np.asarray((y - middle) / half)


def _unit(low: float | None, high: float | None) -> tuple[float, float]:
    return (0.0, 1.0) if low is None or high is None else (low / 2 + high / 2, high / 2 - low / 2)


def augment_rows(task: Task, X: Floats, statistics: Arrays | None = None) -> Floats:
    """Normalize rows (n, d), replace missing values with 0, and append a 0/1 presence indicator for
    each nullable column.
    """
    middle, half = units(task, statistics)
    u = (X - middle) / half
    p = ~np.isnan(X[:, nullable_columns(task)])
    return np.concatenate([np.where(np.isnan(u), 0.0, u), p], axis=1)


def presence_mask(task: Task, z: Floats) -> NDArray[np.bool_]:
    """Return an (n, d) mask of the non-missing feature values, read from the indicator columns that
    `augment_rows` appends.
    """
    is_present = np.ones((len(z), len(task.columns)), dtype=np.bool_)
    is_present[:, nullable_columns(task)] = z[:, len(task.columns) :] > 0.0
    return is_present


def pack_triangle(square: Floats) -> Floats:
    """Return the upper triangle of a symmetric matrix in row-major order."""
    return square[_triangle(len(square))]


def unpack_triangle(triangle: Floats) -> Floats:
    """Rebuild a symmetric matrix from its packed upper triangle."""
    size = int((np.sqrt(8.0 * len(triangle) + 1.0) - 1.0) / 2.0 + 0.5)
    square = np.zeros((size, size))
    square[_triangle(size)] = triangle
    return square + np.triu(square, 1).T


def sum_squares(statistics: Arrays) -> Floats:
    """Return the sum of squares of each normalized column over all classes, from the array
    `squares` or else `second`.
    """
    if "squares" in statistics:
        return np.asarray(np.atleast_2d(statistics["squares"]).sum(axis=0))
    return unpack_triangle(np.atleast_2d(statistics["second"]).sum(axis=0)).diagonal()


@lru_cache(maxsize=4)
def _triangle(size: int) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
    return np.triu_indices(size)


def one_hot(y: NDArray[Any], classes: int) -> Floats:
    """Encode class indices as a one-hot matrix."""
    return np.asarray(np.eye(classes)[y])


def estimate_peer_count(statistics: Arrays) -> float | None:
    """Estimate the number of peers in a network average, or return None if it is not known yet.

    One peer sets the `starter` entry to 1 and all others to 0, so its average is the reciprocal of
    the peer count.
    """
    starter = float(statistics["starter"])
    return max(1.0 / starter, 1.0) if starter > 1e-12 else None


def has_several_peers(count: float | None) -> bool:
    """Return True if an estimated peer count rounds to two or more. An unknown count does not."""
    return count is not None and count > 1.5


def pooled_rows(statistics: Arrays) -> float | None:
    """Estimate the total number of training rows across all peers, or return None if the peer count
    is unknown.
    """
    peers = estimate_peer_count(statistics)
    return None if peers is None else max(float(statistics["rows"]), 0.0) * peers


def describe_unlisted_categories(task: Task, statistics: Arrays) -> str | None:
    """Return a warning with the percentage of rows whose category the task does not define, or None
    if that percentage is negligible.
    """
    moments = statistics.get("values", statistics.get("sums"))
    rows = float(statistics["rows"])
    if moments is None or rows <= 0.0:
        return None
    sums = moments.reshape(-1, moments.shape[-1]).sum(axis=0)
    percentages = {
        c.origin: 100.0 * float(sums[k]) / rows for k, c in enumerate(task.columns) if c.is_other
    }
    clauses = [
        f"{percentage:.0f} % of all rows have a {source}"
        for source, percentage in percentages.items()
        if percentage >= MIN_UNLISTED_PERCENT
    ]
    return (
        f"{', '.join(clauses)} that is missing or that the task doesn't name" if clauses else None
    )
