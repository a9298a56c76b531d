"""The features of a forecast, most of which are earlier readings minus the latest one (SPEC 22.2).

They have no calendar, and all have the unit of the readings, so the coefficients have none. A
device's daily pattern enters through its own features, so one model fits devices with different
patterns. A feature that is not available is zero, which means "no change". No feature uses a
reading after the forecast's origin.

The features exist with a short and a long memory, and each has its own regression. The average of
three days is noisier than that of three weeks and knows no weekdays, so a new device needs other
coefficients than an established one. Established devices train both.

Calendar features gain little for hourly readings, and refitting the model on a device's first weeks
raises the error.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.forecasts import Forecast

from ..stats.sufficient_statistics import Floats
from .history import RESOLUTION, History, count_cycle_periods, round_up
from .series import Integers
from .windows import average_rows, divide, gather, median_of_rows, running_count, shift

N_FEATURES: Final = 22

# The columns of the features from which the simple forecasts of `regression.py` are built.
PREVIOUS_TARGET: Final = 6
USUAL_TARGET: Final = 8
USUAL_ORIGIN: Final = 9
WEEKDAY_TARGET: Final = 19


@dataclass(frozen=True, slots=True)
class Memory:
    """The numbers of cycles that the features use. A *profile* is the typical value at each time of
    day, or on each weekday.
    """

    recent_cycles: int
    """The span of the recent profile and of the typical level."""

    all_cycles: int
    """The span of the long-term profile and of the weekly one. The latter exists only if this is at
    least a week.
    """


SHORT_MEMORY: Final = Memory(recent_cycles=3, all_cycles=3)
LONG_MEMORY: Final = Memory(recent_cycles=7, all_cycles=21)
MEMORIES: Final = (SHORT_MEMORY, LONG_MEMORY)

MIN_LONG_MEMORY_CYCLES: Final = 7
"""A forecast uses the long memory if more than this many of its cycles have readings."""

LEVEL_SAMPLES: Final = 24
"""The median of a cycle is taken over about this many evenly spaced values."""


def count_lookback_periods(settings: Forecast) -> int:
    """Return a number of periods before an origin beyond which no reading affects its features or
    its scale.
    """
    n_cycles = LONG_MEMORY.all_cycles + LONG_MEMORY.recent_cycles + 1
    return n_cycles * count_cycle_periods(settings.step) + settings.horizon


def has_long_memory(history: History) -> NDArray[np.bool_]:
    """Return for each position whether a forecast from there uses the long memory. That ends again
    after an outage of weeks.
    """
    n_known = running_count(history.filled, LONG_MEMORY.all_cycles * history.cycle)
    return n_known > MIN_LONG_MEMORY_CYCLES * history.cycle


class Features:
    """The running statistics of a history with one memory, from which the features of any origin
    and lead are gathered.
    """

    def __init__(self, history: History, memory: Memory) -> None:
        self.history = history
        cycle = history.cycle
        recent_periods = memory.recent_cycles * cycle
        self._spacing = max(cycle // LEVEL_SAMPLES, 1)
        n_recent = memory.recent_cycles

        cycle_median = history.summarize(
            median_of_rows,
            history.smooth,
            self._spacing,
            cycle // self._spacing,
            needed_cycles=n_recent,
        )
        self._median_level = history.summarize(
            median_of_rows, cycle_median, cycle, n_recent, needed_cycles=0
        )
        self._mean_level = history.average(history.filled, recent_periods)

        self._median_profile = history.summarize(
            median_of_rows, history.smooth, cycle, n_recent, needed_cycles=n_recent + 1
        )
        self._mean_profile = history.summarize(average_rows, history.smooth, cycle, n_recent)
        self._long_profile = history.summarize(
            average_rows, history.smooth, cycle, memory.all_cycles
        )
        self._spread = self._drop_rounding_errors(
            history.summarize(_average_deviations, history.smooth, cycle, n_recent)
        )

        def average_recent(sizes: Floats) -> Floats:
            return self._drop_rounding_errors(history.average(sizes, recent_periods))

        # The regularity is 1 if the profile has predicted the readings exactly, and 0 if it was no
        # closer than a constant.
        profile_errors = np.abs(history.smooth - shift(self._median_profile, cycle))
        mean_profile_error = average_recent(profile_errors)
        mean_deviation = average_recent(history.deviation)
        self._regularity = _contrast(mean_deviation, mean_profile_error)

        self._weekly_profile = np.full(len(history), np.nan)
        self._weekly_advantage = np.full(len(history), np.nan)
        n_weeks = memory.all_cycles // 7
        if n_weeks and not history.is_daily:
            self._weekly_profile = history.summarize(
                median_of_rows, history.smooth, 7 * cycle, n_weeks, needed_cycles=n_recent + 7
            )
            weekly_errors = np.abs(history.smooth - shift(self._weekly_profile, 7 * cycle))
            daily_errors = np.where(np.isnan(weekly_errors), np.nan, profile_errors)
            mean_weekly_error = average_recent(weekly_errors)
            mean_daily_error = average_recent(daily_errors)
            self._weekly_advantage = _contrast(mean_daily_error, mean_weekly_error)

    def build(self, origins: Integers, leads: Integers) -> Floats:
        """Return the features (..., N_FEATURES) for forecasts from the positions `origins` (...) to
        `leads` periods later.

        `leads` must be broadcastable to the shape of `origins`.
        """
        history = self.history
        cycle = history.cycle
        latest = gather(history.filled, origins)

        # These positions hold the times of the target and of the origin in the latest cycle that
        # has them.
        target_time = self._locate(origins, leads, cycle)
        origin_time = origins + history.radius - cycle
        before_target = gather(
            self._long_profile, self._locate(origins, leads - self._spacing, cycle)
        )
        after_target = gather(
            self._long_profile, self._locate(origins, leads + self._spacing, cycle)
        )

        median_level = gather(self._median_level, origins)
        usual_target = gather(self._median_profile, target_time)
        usual_origin = gather(self._median_profile, origin_time)
        levels = [
            gather(history.filled, origins - 1),
            gather(history.filled, origins - 2),
            gather(history.smooth, origins - 3),
            gather(history.cycle_mean, origins),
            gather(self._mean_level, origins),
            median_level,
            gather(history.smooth, target_time),
            gather(history.smooth, target_time - leads),
            usual_target,
            usual_origin,
            gather(self._mean_profile, target_time),
            gather(self._long_profile, target_time),
            gather(self._long_profile, origin_time),
            (before_target + after_target) / 2.0,
        ]
        columns = [level - latest for level in levels]

        # A deviation at noon says little about the night, when a solar panel's output cannot vary
        # at all.
        target_spread = gather(self._spread, target_time)
        origin_spread = gather(self._spread, origin_time)
        columns.append((usual_origin - latest) * _contrast(target_spread, origin_spread))

        # Readings are often skewed. Their median then differs from their mean by a multiple of the
        # spread, and high readings return to the usual level at another rate than low ones.
        columns.append(target_spread)
        columns.append(np.abs(median_level - latest))

        # These products adapt the shared coefficients to the device: the more regular it has been,
        # the more its profile counts.
        regularity = gather(self._regularity, origins)
        columns.append((median_level - latest) * regularity)
        columns.append((usual_target - latest) * regularity)

        week = 7 * cycle
        weekday_target = (
            gather(self._weekly_profile, self._locate(origins, leads, week)) - usual_target
        )
        weekday_origin = (
            gather(self._weekly_profile, origins + history.radius - week) - usual_origin
        )
        columns.append(weekday_target)
        columns.append(weekday_origin)
        columns.append(weekday_target * gather(self._weekly_advantage, origins))

        X = np.stack(columns, axis=-1)
        X[np.isnan(X)] = 0.0
        return X

    def _locate(self, origins: Integers, leads: Integers, span: int) -> Integers:
        """Return the latest known positions of the smoothed series that lie a multiple of `span`
        periods before the targets.
        """
        # The smoothed series lags by its radius.
        offsets = leads + self.history.radius
        return origins + offsets - round_up(offsets, span)

    def _drop_rounding_errors(self, sizes: Floats) -> Floats:
        """Set sizes (n,) to zero where they are negligible beside the readings. The contrast of two
        rounding errors would be arbitrary.
        """
        return np.where(sizes < RESOLUTION * np.abs(self._mean_profile), 0.0, sizes)


def _average_deviations(rows: Floats) -> Floats:
    return average_rows(np.abs(rows - average_rows(rows)))


def _contrast(first: Floats, second: Floats) -> Floats:
    """Compare sizes on a scale from -1 to 1, on which 0 means equal. The result is NaN if both are
    zero.
    """
    return divide(first - second, first + second)
