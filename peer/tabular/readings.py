"""A log of readings as a series of periods, for forecast tasks.

The table loader parses the two columns, so mappings, units, date formats and time zones work as in every task. This module orders and
resamples the result, and converts periods back to the log's own times.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.forecasts import DAY_S, HOUR_S, Forecast, format_span
from protocol.tasks import Task

from ..learning.errors import DataError
from ..learning.forecasting.series import Integers, Series, average_readings, detect_counter, measure_interval
from ..learning.models.forecast import get_settings
from ..learning.stats.sufficient_statistics import Floats
from .clock_changes import count_clock_changes, difference_across_changes
from .encoders import DAYS_TO_2000, YEAR_DAYS
from .io.file_validation import source_label
from .io.growing_file_reader import ProgressCallback
from .io.source_spec import SourceLike
from .io.table import Table
from .loader import read_rows_and_table
from .split_timestamps import find_clock_column, find_date_column, lacks_time_of_day, read_times_of_day
from .time_zones import load_zone, parse_offsets

EPOCH: Final = datetime(1970, 1, 1)

STRAY_GAP_S: Final = 366 * DAY_S
MAX_STRAY_FRACTION: Final = 0.05
MAX_STRAYS: Final = 50
"""A group of readings more than `STRAY_GAP_S` from the rest is ignored up to this size, because a clock was not set.

A larger group may come from a sensor that is in use again.
"""

TIME_RANGE_S: Final = (-300 * 365 * DAY_S, 500 * 365 * DAY_S)
"""Times outside this range, about the years 1670 to 2470, are placeholders such as 9999-12-31."""


@dataclass(frozen=True, slots=True, eq=False)
class TimedValues:
    """The readings of a log in ascending order of their wall-clock times. `zone` is None if the log states none.

    `n_clock_changes` tells how often the clock was set back before each reading, provided that the readings are running totals.
    `combined_columns` names the columns of the date and the time of day, if they are separate.
    """

    times_s: Integers
    values: Floats
    n_clock_changes: Integers
    zone: tzinfo | None
    notes: tuple[str, ...] = ()
    combined_columns: tuple[str, ...] = ()

    def detect_counter(self) -> bool | None:
        """Return True if the readings are running totals, False if they clearly are not, or None if they are too few to tell."""
        # In the order of the wall clock, the two passes of a repeated hour alternate, and a counter seems to fall.
        order = np.argsort(self.n_clock_changes, kind="stable")
        return detect_counter(self.times_s[order], self.values[order])


@dataclass(frozen=True, slots=True, eq=False)
class Readings:
    """A log's complete periods. `last_time_s` is the wall-clock time of its last reading, and `interval_s` the usual time between two."""

    series: Series
    is_counter: bool
    last_time_s: int
    interval_s: float
    zone: tzinfo | None
    notes: tuple[str, ...]

    def to_datetime(self, time_s: int) -> datetime:
        """Convert a wall-clock time to a datetime, which is naive if the log states no time zone."""
        return (EPOCH + timedelta(seconds=time_s)).replace(tzinfo=self.zone)

    def list_next_steps(self, count: int) -> tuple[list[datetime], Integers]:
        """Return the times of the `count` steps after the last reading, and each one's distance in periods from the end of the series.

        In a named time zone, the steps leave out the hour that summer time skips, and include both of the hours that it repeats.
        """
        step_s = self.series.step_s
        current = self.last_time_s // step_s
        if self.zone is None or step_s > HOUR_S:
            times = [self.to_datetime((current + k) * step_s) for k in range(1, count + 1)]
        else:
            start = self.to_datetime(current * step_s).astimezone(UTC)
            times = [(start + timedelta(seconds=k * step_s)).astimezone(self.zone) for k in range(1, count + 1)]
        periods = np.array([(time.replace(tzinfo=None) - EPOCH) // timedelta(seconds=step_s) for time in times])
        return times, np.maximum(periods - self.series.periods[-1], 1)


def read_readings(
    task: Task, source: str, mapping: Mapping[str, str], *, is_growing: bool = False, on_progress: ProgressCallback | None = None
) -> Readings:
    """Read the log of a forecast task. Raises DataError if it has no reading with a usable time."""
    timed = read_timed_values(task, source, mapping, is_growing=is_growing, on_progress=on_progress)
    return resample(timed, get_settings(task), task.columns[1].name)


def read_timed_values(
    task: Task, source: SourceLike, mapping: Mapping[str, str], *, is_growing: bool = False, on_progress: ProgressCallback | None = None
) -> TimedValues:
    """Read the time and the value of each row that has both. The task's columns are a date's `years` and a number."""
    time_name, value_name = (column.origin for column in task.columns)
    # One bad cell must not stop an unattended device, so invalid cells count as missing, with a note.
    rows, table, _ = read_rows_and_table(task, source, mapping, is_growing=is_growing, allow_missing=True, on_progress=on_progress)
    time_column = mapping.get(time_name, time_name)
    clock_column = None
    date_column = find_date_column(table, time_column)
    if date_column is not None:
        clock_column = time_column
        time_column = date_column
        rows, table, _ = read_rows_and_table(task, source, {**mapping, time_name: date_column}, is_growing=is_growing, allow_missing=True)
    times_s = years_to_seconds(rows.X[:, 0])
    notes = list(rows.notes)
    if clock_column is None and lacks_time_of_day(times_s):
        clock_column = find_clock_column(table, [time_column, mapping.get(value_name, value_name)])
    combined_columns: tuple[str, ...] = ()
    if clock_column is not None:
        times_s += read_times_of_day(table, clock_column, len(times_s))
        combined_columns = (time_column, clock_column)
        notes.append(describe_combination(time_column, clock_column))
    has_time = (times_s > TIME_RANGE_S[0]) & (times_s < TIME_RANGE_S[1])
    if not has_time.any():
        problem = f"{source_label(source)} has no usable times: {time_name} must hold dates, with or without the time of day."
        raise DataError(problem, "write times such as 2026-03-01 14:05, or Unix timestamps")
    kept = np.flatnonzero(has_time & ~np.isnan(rows.X[:, 1]))
    if not len(kept):
        raise DataError(f"{source_label(source)} has no row with both a time and a number in {value_name}.", "chinwag data check")

    n_clock_changes = np.zeros(len(times_s), np.int64)
    n_clock_changes[kept] = count_clock_changes(times_s[kept].astype(np.int64), rows.X[kept, 1])
    kept = kept[np.argsort(times_s[kept], kind="stable")]
    is_stray = _find_strays(times_s[kept])
    if is_stray.any():
        notes.append(f"{time_name}: ignored {np.count_nonzero(is_stray):,} of the times, which lie more than a year from all the others.")
        kept = kept[~is_stray]
    zones = rows.conventions.time_zones if rows.conventions is not None else {}
    zone = _find_zone(zones.get(time_name, ""), table, time_column, int(kept[-1]))
    return TimedValues(times_s[kept].astype(np.int64), rows.X[kept, 1], n_clock_changes[kept], zone, tuple(notes), combined_columns)


def describe_combination(date_column: str, clock_column: str) -> str:
    """Return the note for a log with separate columns for the date and the time of day."""
    return f"The times combine the date in the column {date_column} with the time of day in the column {clock_column}."


def resample(timed: TimedValues, settings: Forecast, name: str) -> Readings:
    """Convert the readings of the column `name`, of which there must be at least one, to complete periods."""
    is_counter, notes = _decide_counter(timed, settings, name)
    if is_counter:
        series = difference_across_changes(timed.times_s, timed.values, timed.n_clock_changes, settings.step)
    else:
        series = average_readings(timed.times_s, timed.values, settings.step)
    interval_s = measure_interval(timed.times_s[-1000:]) or settings.step
    readings = Readings(series, is_counter, int(timed.times_s[-1]), interval_s, timed.zone, (*timed.notes, *notes))
    if interval_s > 1.5 * settings.step:
        note = f"This log has a reading every {format_span(interval_s)}, which is less often than the step of {format_span(settings.step)}."
        readings = replace(readings, notes=(*readings.notes, note))
    return readings


def years_to_seconds(years: Floats) -> Floats:
    """Convert the date feature `years` to whole seconds since 1970."""
    return np.rint((years * YEAR_DAYS + DAYS_TO_2000) * DAY_S)


def _decide_counter(timed: TimedValues, settings: Forecast, name: str) -> tuple[bool, list[str]]:
    """Return True if the readings are running totals, with a note if that differs from the card.

    The model has no unit, so one task can mix meters that log their total with others that log their consumption.
    """
    if settings.is_counter is False:
        return False, []
    detected = timed.detect_counter()
    if settings.is_counter and detected is False:
        return False, [f"The task expects a counter, but {name} often falls here, so it is forecast as it is."]
    if not settings.is_counter and detected:
        return True, [f"{name} only rises here, so it counts as a running total, and its increase per step is forecast."]
    return bool(settings.is_counter), []


def _find_strays(times_s: Floats) -> NDArray[np.bool_]:
    """Mark the ascending times that belong to a small group far from the others."""
    groups = np.cumsum(np.diff(times_s, prepend=times_s[0]) > STRAY_GAP_S)
    sizes = np.bincount(groups)
    is_stray: NDArray[np.bool_] = sizes[groups] <= min(MAX_STRAY_FRACTION * sizes.max(), MAX_STRAYS)
    return is_stray


def _find_zone(zone: str, table: Table, column: str, last_row: int) -> tzinfo | None:
    """Return the time zone in which to continue a log: the declared one, or else the UTC offset of its last reading."""
    if not zone:
        return None
    offsets = zone.replace("UTC", "+00:00").split()
    if offsets[0][0] not in "+-":
        return load_zone(zone)
    offset_s = parse_offsets([f"00:00{offsets[0]}"])[0]
    if len(offsets) > 1:
        stated_s = parse_offsets([_read_cell(table, column, last_row)])[0]
        offset_s = offset_s if np.isnan(stated_s) else stated_s
    return timezone(timedelta(seconds=offset_s))


def _read_cell(table: Table, column: str, row: int) -> str:
    places = [place for place, name in enumerate(table.names) if name.casefold() == column.casefold()]
    for block in table.blocks() if places else ():
        if row < len(block.lines):
            return block.columns[places[0]][row]
        row -= len(block.lines)
    return ""
