"""Statistics over trailing windows of a series. They skip missing values (NaN), and the result at a
position uses no later position.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..stats.sufficient_statistics import Floats
from .series import Integers

MEDIAN_BATCH: Final = 8192
"""Number of positions whose medians are computed at a time. With 24 values each, they take 1.6
MB.
"""


def gather(values: Floats, positions: Integers) -> Floats:
    """Return the values at the given positions, with NaN for those before the start."""
    if positions.min(initial=0) >= 0:
        return values[positions]
    return np.where(positions >= 0, values[np.maximum(positions, 0)], np.nan)


def shift(values: Floats, lag: int) -> Floats:
    """Return the value `lag` positions earlier at each position."""
    padded = np.concatenate([np.full(lag, np.nan), values])
    return padded[: len(values)]


def carry_forward(values: Floats, limit: int) -> Floats:
    """Replace each missing value with the latest known one, if that is at most `limit` positions
    earlier.
    """
    positions = np.arange(len(values))
    known_positions = np.where(np.isnan(values), 0, positions)
    latest = np.maximum.accumulate(known_positions)
    return np.where(positions - latest <= limit, values[latest], np.nan)


def running_count(values: Floats, width: int) -> Floats:
    """Count the known values among the last `width` at each position."""
    counts = np.cumsum(~np.isnan(values))
    counts[width:] -= counts[:-width].copy()
    return counts.astype(np.float64)


def running_mean(values: Floats, width: int) -> Floats:
    """Return the mean of the last `width` values at each position, or NaN if none is known."""
    sums = _running_sum(np.where(np.isnan(values), 0.0, values), width)
    return divide(sums, running_count(values, width))


def _running_sum(values: Floats, width: int) -> Floats:
    """Sum the last `width` values at each position.

    A window is the end of one block plus the start of the next. A difference of cumulative sums
    would be simpler, but one huge reading would then destroy the precision of all later windows.
    """
    padding = np.zeros(-len(values) % width)
    blocks = np.concatenate([values, padding]).reshape(-1, width)
    sums = np.cumsum(blocks, axis=1)
    ends = np.cumsum(blocks[:, ::-1], axis=1)[:, ::-1]
    sums[1:, :-1] += ends[:-1, 1:]
    return sums.ravel()[: len(values)]


def view_lags(values: Floats, spacing: int, count: int) -> Floats:
    """Return a read-only view (count, n) whose column t holds the values at t, t - spacing,
    t - 2 * spacing and so on.
    """
    padding = np.full((count - 1) * spacing, np.nan)
    padded = np.concatenate([padding, values])
    windows = np.lib.stride_tricks.sliding_window_view(padded, len(values))
    return windows[::-spacing]


def average_rows(rows: Floats) -> Floats:
    """Return the mean of each column of `rows` (count, n), or NaN if it has no known value."""
    sums = np.zeros(rows.shape[1])
    counts = np.zeros(rows.shape[1])
    # Adding one row at a time avoids copying a view of many lags.
    for row in rows:
        is_known = ~np.isnan(row)
        sums += np.where(is_known, row, 0.0)
        counts += is_known
    return divide(sums, counts)


def median_of_rows(rows: Floats) -> Floats:
    """Return the median of each column of `rows` (count, n). This is several times as fast as
    `np.nanmedian`, and does not warn.
    """
    medians = []
    for start in range(0, rows.shape[1], MEDIAN_BATCH):
        batch = rows[:, start : start + MEDIAN_BATCH]
        ordered = batch.T.copy()
        ordered.sort(axis=1)  # This moves the missing values to the end.
        counts = np.full(len(ordered), len(rows))
        is_incomplete = np.isnan(ordered[:, -1])
        counts[is_incomplete] -= np.count_nonzero(np.isnan(ordered[is_incomplete]), axis=1)
        columns = np.arange(len(ordered))
        lower = ordered[columns, (counts - 1) // 2]
        upper = ordered[columns, counts // 2]
        medians.append((lower + upper) / 2.0)
    return np.concatenate(medians)


def divide(numerators: Floats, denominators: NDArray[np.number]) -> Floats:
    """Divide elementwise, with NaN where the denominator is not positive."""
    quotients = np.full(numerators.shape, np.nan)
    np.divide(numerators, denominators, out=quotients, where=denominators > 0)
    return quotients
