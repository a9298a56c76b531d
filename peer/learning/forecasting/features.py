"""The features of a forecast: earlier readings minus the latest one (SPEC 22.2).

They have no unit and no calendar. A device's daily pattern enters through its own features, so one model fits devices with different
patterns. A feature that is not available is zero, which means "no change". No feature uses a reading after the forecast's origin.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from protocol.forecasts import DAY_S

from ..stats.sufficient_statistics import Floats
from .series import Integers, Series, count_bridged_periods

N_FEATURES: Final = 15

PREVIOUS_TARGET: Final = 6
USUAL_TARGET: Final = 8
USUAL_ORIGIN: Final = 9
"""The columns of the features that hold the previous cycle and the median profile, at the time of the target or of the origin."""

PROFILE_CYCLES: Final = 7
"""Number of cycles from which the typical value at a time of day, or on a weekday, is computed."""

PROFILE_WEEKS: Final = 3
"""Number of weeks from which a weekday's deviation from the daily profile is computed."""

SMOOTHING_S: Final = 1800
"""Readings within this distance of the same time on an earlier day are averaged, because a single minute is mostly noise."""

RESOLUTION: Final = 1e-9
"""Differences below this fraction of a reading are rounding errors."""


def count_cycle_periods(step_s: int) -> int:
    """Return the number of periods in a cycle, which is a day, or a week for daily readings."""
    if step_s == DAY_S:
        return 7
    return DAY_S // step_s


def count_lookback_periods(step_s: int) -> int:
    """Return a number of periods before an origin beyond which no reading affects its features or its scale."""
    return (7 * PROFILE_WEEKS + 1) * count_cycle_periods(step_s)


class History:
    """A series on a dense grid, with the running statistics from which features are gathered.

    Positions count periods from `first`, the series' first period. Every array at position t depends only on the readings up to t.

    Attributes
    ----------
    observed : ndarray of shape (n,)
        The value of each period, or NaN.
    filled : ndarray of shape (n,)
        The same, with readings carried forward through short gaps.
    scale : ndarray of shape (n,)
        The mean absolute deviation from the running mean of a cycle, over the last seven cycles.
    recent_scale : ndarray of shape (n,)
        The same over the last cycle.
    """

    def __init__(self, series: Series, glitches: Integers | None = None) -> None:
        """Prepare a series. The readings at the indices `glitches` stay in `observed`, but count as gaps everywhere else."""
        self.first = int(series.periods[0])
        self.cycle = count_cycle_periods(series.step_s)
        self.observed = np.full(series.periods[-1] - self.first + 1, np.nan)
        self.observed[series.periods - self.first] = series.values
        usable = self.observed.copy()
        if glitches is not None:
            usable[series.periods[glitches] - self.first] = np.nan
        self.filled = _carry_forward(usable, count_bridged_periods(series.step_s))

        cycle = self.cycle
        self._has_weeks = series.step_s < DAY_S
        self._radius = SMOOTHING_S // series.step_s
        self._smooth = _running_mean(self.filled, 2 * self._radius + 1)
        self._quarter_mean = _running_mean(self.filled, max(cycle // 4, 4))
        self._cycle_mean = _running_mean(self.filled, cycle)
        self._long_mean = _running_mean(self.filled, PROFILE_CYCLES * cycle)

        days = _stack_lags(self._smooth, cycle, PROFILE_CYCLES)
        self._median_profile = _median(days)
        self._mean_profile = _mean(days)
        self._spread = _mean(np.abs(days - self._mean_profile))
        # Equal readings differ from their mean by rounding errors, and the ratio of two such spreads would be arbitrary.
        self._spread[self._spread < RESOLUTION * np.abs(self._mean_profile)] = 0.0
        self._weekly_profile = _median(_stack_lags(self._smooth, 7 * cycle, PROFILE_WEEKS))
        deviations = np.abs(self.filled - self._cycle_mean)
        self.scale = _running_mean(deviations, PROFILE_CYCLES * cycle)
        self.recent_scale = _running_mean(deviations, cycle)

    def __len__(self) -> int:
        return len(self.observed)

    def build_features(self, origins: Integers, leads: Integers) -> Floats:
        """Return the features (..., N_FEATURES) for forecasts from the positions `origins` (...) to `leads` periods later.

        `leads` must be broadcastable to the shape of `origins`.
        """
        latest = gather(self.filled, origins)
        # The smoothed arrays lag by the radius, so this position describes the target's time on the latest day that has it.
        days_back = _round_up(leads + self._radius, self.cycle)
        target_time = origins + leads + self._radius - days_back
        origin_time = origins + self._radius - days_back
        recent_time = origins + self._radius - self.cycle

        usual_target = gather(self._median_profile, target_time)
        usual_origin = gather(self._median_profile, recent_time)
        levels = [
            gather(self.filled, origins - 1),
            gather(self.filled, origins - 2),
            gather(self._smooth, origins - 3),
            gather(self._quarter_mean, origins),
            gather(self._cycle_mean, origins),
            gather(self._long_mean, origins),
            gather(self._smooth, target_time),
            gather(self._smooth, origin_time),
            usual_target,
            usual_origin,
            gather(self._mean_profile, target_time),
            gather(self._mean_profile, recent_time),
        ]
        features = [level - latest for level in levels]

        # A deviation at noon says little about the night, when a solar panel's output cannot vary at all.
        target_spread = gather(self._spread, target_time)
        origin_spread = gather(self._spread, recent_time)
        features.append((usual_origin - latest) * _divide(target_spread - origin_spread, target_spread + origin_spread))

        week = 7 * self.cycle
        weeks_back = _round_up(leads + self._radius, week)
        weekly_target = gather(self._weekly_profile, origins + leads + self._radius - weeks_back)
        weekly_origin = gather(self._weekly_profile, origins + self._radius - week)
        features.append(self._has_weeks * (weekly_target - usual_target))
        features.append(self._has_weeks * (weekly_origin - usual_origin))
        X = np.stack(features, axis=-1)
        X[np.isnan(X)] = 0.0
        return X

    def repeat_cycle(self, origins: Integers, leads: Integers) -> Floats:
        """Return the seasonal naive forecast: the target's time in the latest cycle that has it, or else the last value."""
        previous = gather(self.filled, origins + leads - _round_up(leads, self.cycle))
        return np.where(np.isnan(previous), gather(self.filled, origins), previous)


def gather(values: Floats, positions: Integers) -> Floats:
    """Return the values at the given positions, with NaN for those before the start."""
    return np.where(positions >= 0, values[np.maximum(positions, 0)], np.nan)


def _round_up(count: Integers, unit: int) -> Integers:
    return -(-count // unit) * unit


def _carry_forward(values: Floats, limit: int) -> Floats:
    positions = np.arange(len(values))
    latest = np.maximum.accumulate(np.where(np.isnan(values), 0, positions))
    return np.where(positions - latest <= limit, values[latest], np.nan)


def _running_mean(values: Floats, width: int) -> Floats:
    """Return the mean of the known values among the last `width` at each position, or NaN if there is none."""
    is_known = ~np.isnan(values)
    sums = _running_sum(np.where(is_known, values, 0.0), width)
    counts = _running_sum(is_known.astype(np.float64), width)
    return _divide(sums, counts)


def _running_sum(values: Floats, width: int) -> Floats:
    """Sum the last `width` values at each position.

    A window is the end of one block plus the start of the next. A difference of cumulative sums would be simpler, but one huge reading
    would then destroy the precision of all later windows.
    """
    blocks = np.concatenate([values, np.zeros(-len(values) % width)]).reshape(-1, width)
    sums = np.cumsum(blocks, axis=1)
    ends = np.cumsum(blocks[:, ::-1], axis=1)[:, ::-1]
    sums[1:, :-1] += ends[:-1, 1:]
    return sums.ravel()[: len(values)]


def _stack_lags(values: Floats, spacing: int, count: int) -> Floats:
    """Return an array (count, n) whose row k holds the values k * spacing positions earlier."""
    positions = np.arange(len(values))
    return np.stack([gather(values, positions - k * spacing) for k in range(count)])


def _mean(rows: Floats) -> Floats:
    return _divide(np.nansum(rows, axis=0), np.count_nonzero(~np.isnan(rows), axis=0))


def _median(rows: Floats) -> Floats:
    """Return the median of each column's known values. This is several times as fast as `np.nanmedian`, and does not warn."""
    ordered = np.sort(rows, axis=0)
    counts = np.count_nonzero(~np.isnan(rows), axis=0)
    columns = np.arange(rows.shape[1])
    return np.asarray((ordered[(counts - 1) // 2, columns] + ordered[counts // 2, columns]) / 2.0)


def _divide(numerators: Floats, denominators: Floats) -> Floats:
    """Divide elementwise, with NaN where the denominator is not positive."""
    quotients = np.full(numerators.shape, np.nan)
    np.divide(numerators, denominators, out=quotients, where=denominators > 0)
    return quotients
