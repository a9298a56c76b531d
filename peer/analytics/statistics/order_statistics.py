"""Moments, ranges, quantiles and bins of pooled samples, computed without revealing their extremes.

Each function takes the sorted local values of several samples and processes all of them in the same
secure sums. Public values are derived with correctly rounded operations only, so that every member
takes the same steps.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import ArrayLike

from ...expressions.errors import StudyError
from ...expressions.local_table import Floats, Ints
from ...learning.secagg.multi_step_algorithm import Algorithm
from ...learning.secagg.wide_range_sums import sum_floats
from ..disclosure.suppression import Suppressor, sum_counts

MAX_SUMMAND: Final = 2.0**196
"""Local sums saturate here, inside the fixed-point range, so that no device fails on its own."""

RANGE_POINTS: Final = 33
MAX_RANGE_ROUNDS: Final = 8
"""Each round narrows a range up to 32-fold, so eight rounds recover from an outlier that is 1e12
times too large.
"""

QUANTILE_ROUNDS: Final = 12
"""Each round quarters the search interval, which leaves 6e-8 of the range."""


class Moments(NamedTuple):
    """The size, mean and sample standard deviation of each pooled sample."""

    n: Ints
    mean: Floats
    sd: Floats


def sum_reals(local: ArrayLike) -> Algorithm[Floats]:
    """Sum a float array over all devices by secure aggregation. Every device raises StudyError if
    the total is too large to represent.
    """
    values = np.clip(
        np.nan_to_num(np.asarray(local, float), nan=MAX_SUMMAND), -MAX_SUMMAND, MAX_SUMMAND
    )
    total = (yield from sum_floats(values)) if values.size else values
    if (np.abs(total) > MAX_SUMMAND / 2).any():
        raise StudyError(
            "The values are too large to be summed. Use their logarithm, or exclude the outliers with a filter."
        )
    return total


def compute_moments(samples: Sequence[Floats], n: Ints) -> Algorithm[Moments]:
    """Compute the mean and standard deviation of several variables over all devices with two secure
    sums.

    `samples` holds each variable's local values, and `n` its number of values over all devices.
    """
    mean = (yield from sum_reals([values.sum() for values in samples])) / n
    squares = yield from sum_reals(
        [np.square(values - centre).sum() for values, centre in zip(samples, mean, strict=True)]
    )
    sd = np.sqrt(squares / (n - 1))
    return Moments(n, mean, np.where(sd > 1e-14 * np.abs(mean), sd, 0.0))


def find_ranges(
    samples: Sequence[Floats], moments: Moments, suppressor: Suppressor
) -> Algorithm[tuple[Floats, Floats]]:
    """Return approximate lower and upper bounds of several variables over all devices, without
    revealing their minima or maxima.

    `samples` holds each variable's sorted local values. Fewer than `suppressor.min_cell` values lie
    beyond each bound.
    """
    # Chebyshev's inequality gives the first bounds.
    reach = (
        moments.sd * np.sqrt(moments.n / suppressor.min_cell) + 1e-9 * np.abs(moments.mean) + 1e-30
    )
    low, high = moments.mean - reach, moments.mean + reach
    active: Ints = np.arange(len(samples))
    for _ in range(MAX_RANGE_ROUNDS):
        if not active.size:
            break
        grids = np.linspace(low[active], high[active], RANGE_POINTS, axis=1)
        below = [
            np.searchsorted(samples[k], grid)
            for k, grid in zip(active.tolist(), grids, strict=True)
        ]
        above = [
            len(samples[k]) - np.searchsorted(samples[k], grid, "right")
            for k, grid in zip(active.tolist(), grids, strict=True)
        ]
        passes = yield from suppressor.test_tails([below, above])
        first = np.clip((~passes[0]).sum(axis=1) - 1, 0, RANGE_POINTS - 2)
        last = np.clip(passes[1].sum(axis=1), first + 1, RANGE_POINTS - 1)
        low[active] = grids[range(len(active)), first]
        high[active] = grids[range(len(active)), last]
        active = active[
            (last - first < RANGE_POINTS // 4)
            & (moments.n[active] >= 2 * suppressor.min_cell)
            & (moments.sd[active] > 0)
        ]
    return low, high


def compute_quantiles(
    samples: Sequence[Floats],
    moments: Moments,
    probabilities: Sequence[float],
    suppressor: Suppressor,
) -> Algorithm[Floats]:
    """Compute linearly interpolated quantiles of each sample over all devices, with shape
    (n_samples, n_probabilities).

    For privacy, a quantile is NaN if too few values lie beyond it.
    """
    positions = np.outer(moments.n - 1, probabilities)
    quantiles, margin = np.full(positions.shape, np.nan), suppressor.min_cell - 1
    sizes = moments.n[:, None]
    is_allowed = (
        (positions >= margin)
        & (positions <= sizes - 1 - margin)
        & (sizes >= 2 * suppressor.min_cell)
    )
    used = np.flatnonzero(is_allowed.any(axis=1))
    if not used.size:
        return quantiles
    samples = [samples[k] for k in used.tolist()]
    bounds = yield from find_ranges(
        samples, Moments(moments.n[used], moments.mean[used], moments.sd[used]), suppressor
    )
    owners, wanted = np.nonzero(is_allowed[used])[0].repeat(2), positions[is_allowed]
    ranks = np.stack([np.floor(wanted), np.ceil(wanted)], axis=1).reshape(-1, 1)
    low, high = bounds[0][owners], bounds[1][owners]
    for _ in range(QUANTILE_ROUNDS):
        grids = np.linspace(low, high, 5, axis=1)
        counts = yield from sum_counts(
            [
                np.searchsorted(samples[k], grid[1:-1], "right")
                for k, grid in zip(owners.tolist(), grids, strict=True)
            ]
        )
        quarter = (counts <= ranks).sum(axis=1)
        low, high = grids[range(len(owners)), quarter], grids[range(len(owners)), quarter + 1]
    lower, upper = (
        np.array(list(map(_find_shortest_decimal, low, high, strict=False))).reshape(-1, 2).T
    )
    quantiles[is_allowed] = lower + wanted % 1 * (upper - lower)
    return quantiles


def _find_shortest_decimal(low: float, high: float) -> float:
    """Return a number in [low, high] with as few significant decimal digits as possible."""
    candidates = (0.0, *(float(f"{(low + high) / 2:.{digits}e}") for digits in range(17)))
    return next(value for value in candidates if low <= value <= high)


def make_bin_edges(low: float, high: float, bins: int) -> Floats:
    """Cover a range with about `bins` or fewer equal bins whose width is 1, 2 or 5 times a power of
    ten, and return their edges.
    """
    mantissa, exponent = f"{max((high - low) / bins, 1e-9 * abs(high), 1e-30):.6e}".split("e")
    digit = next(digit for digit in (1, 2, 5, 10) if digit >= float(mantissa))
    width = float(f"{digit}e{exponent}")
    first = math.floor(low / width)
    last = max(math.ceil(high / width), first + 1)
    return np.array([float(f"{k * digit}e{exponent}") for k in range(first, last + 1)])


def merge_bins(counts: Ints, suppressor: Suppressor) -> Algorithm[list[list[int]]]:
    """Merge adjacent histogram bins until each has enough rows over all devices to be disclosed.

    `counts` holds one local histogram per row. Return the indices of the inner bin edges that
    remain in each histogram.
    """
    nodes = [(0, counts.shape[1])]
    for start, stop in nodes:
        if stop - start > 1:
            nodes += [(start, (start + stop) // 2), ((start + stop) // 2, stop)]
    passes = yield from suppressor.test_threshold(
        np.transpose([counts[:, start:stop].sum(axis=1) for start, stop in nodes])
    )
    edges = []
    for row in passes:
        large = {node for node, is_large in zip(nodes, row, strict=True) if is_large}
        edges.append(
            sorted(
                b
                for a, b in large
                if b - a == 1 or not {(a, (a + b) // 2), ((a + b) // 2, b)} & large
            )[:-1]
        )
    return (yield from suppressor.merge_small_bins(counts, edges))
