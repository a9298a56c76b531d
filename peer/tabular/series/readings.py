"""A log of readings as a series of periods, for forecast tasks.

The table loader parses the two columns, so mappings, units, date formats and time zones work as in
every task. This module orders and resamples the result, and converts periods back to the log's own
times.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from itertools import zip_longest
from typing import Any, Final

import numpy as np

from protocol.cards.forecasts import DAY_S, HOUR_S, Forecast, format_span
from protocol.cards.tasks import Task

from ...learning.errors import DataError
from ...learning.forecasting.angles import average_directions
from ...learning.forecasting.cadence import IDLE_FRACTION, UsualSilence, measure_usual_silence
from ...learning.forecasting.horizon_errors import MIN_COVERAGE
from ...learning.forecasting.report import SeriesKind
from ...learning.forecasting.resampling import resample_readings
from ...learning.forecasting.series import Integers, Series, measure_interval
from ...learning.forecasting.totals import detect_counter
from ...learning.models.forecast import get_settings
from ...learning.stats.sufficient_statistics import Floats
from ...text.formatting import format_quantity
from ...text.reading_doubt import ReadingDoubt
from ...text.user_messages import add_hint
from ..dates.split_timestamps import (
    find_clock_column,
    find_date_column,
    lacks_time_of_day,
    read_times_of_day,
)
from ..dates.time_zones import load_zone, parse_offsets
from ..encoding.encoders import DAYS_TO_2000, YEAR_DAYS
from ..io.file_validation import source_label
from ..io.folders.file_concatenation import LINES_PER_FILE
from ..io.growing_file_reader import ProgressCallback
from ..io.source_spec import SourceLike
from ..io.table import Table
from ..loader import read_rows_and_table
from ..mapping.column_names import KIND_KEY_SUFFIX
from .clock_changes import count_clock_changes
from .kind_inference import Doubt, KindDecision, infer_kind
from .mixed_series import SeriesChecker
from .reading_kinds import find_stated_kind, find_unit_in_name, interpret_name, names_an_amount
from .reading_notes import DOUBTS, KINDS, RIVAL_KINDS, describe_events, describe_wrong_times
from .wrong_clocks import find_wrong_times

EPOCH: Final = datetime(1970, 1, 1)

TIME_RANGE_S: Final = (-300 * 365 * DAY_S, 500 * 365 * DAY_S)
"""Times outside this range, about the years 1670 to 2470, are placeholders such as 9999-12-31."""


@dataclass(frozen=True, slots=True, eq=False)
class RawLog:
    """The readings of a log in the order of its rows. The attributes are as in `TimedValues`."""

    times_s: Integers
    values: Floats
    zone: tzinfo | None
    notes: tuple[str, ...] = ()
    combined_columns: tuple[str, ...] = ()
    stated_kind: SeriesKind | None = None


@dataclass(frozen=True, slots=True, eq=False)
class TimedValues:
    """The readings of a log in ascending order of their wall-clock times. `zone` is None if the log
    states none.

    `n_clock_changes` tells how often the clock was set back before each reading, provided that the
    readings are running totals. `combined_columns` names the columns of the date and the time of
    day, if they are separate. `stated_kind` is the owner's setting for this series.
    """

    times_s: Integers
    values: Floats
    n_clock_changes: Integers
    zone: tzinfo | None
    notes: tuple[str, ...] = ()
    combined_columns: tuple[str, ...] = ()
    stated_kind: SeriesKind | None = None

    def detect_counter(self) -> bool | None:
        """Return True if the readings are running totals, False if they clearly are not, or None if
        they are too few to tell.
        """
        return detect_counter(*self._order_as_taken())

    def decide_kind(self, settings: Forecast, name: str, unit: str | None = None) -> KindDecision:
        """Return what the readings measure, given the name and the unit of their series."""
        if self.stated_kind is not None:
            return KindDecision(self.stated_kind)
        return infer_kind(*self._order_as_taken(), settings, interpret_name(name, unit))

    def select_latest(self, span_s: int) -> TimedValues:
        """Return the readings of the last `span_s` seconds."""
        start = np.searchsorted(self.times_s, self.times_s[-1] - span_s)
        return replace(
            self,
            times_s=self.times_s[start:],
            values=self.values[start:],
            n_clock_changes=self.n_clock_changes[start:],
        )

    def _order_as_taken(self) -> tuple[Integers, Floats]:
        # In the order of the wall clock, the two passes of a repeated hour alternate, and a counter
        # seems to fall.
        order = np.argsort(self.n_clock_changes, kind="stable")
        return self.times_s[order], self.values[order]


@dataclass(frozen=True, slots=True, eq=False)
class Readings:
    """A log's complete periods. `last_time_s` is the wall-clock time of its last reading, and
    `interval_s` the usual time between two.

    `doubt` is the reason to doubt the `kind`. The device is usually silent for up to `silence_s`
    after such a reading. During that silence, `present_s` is the wall-clock time.
    """

    series: Series
    kind: SeriesKind
    last_time_s: int
    interval_s: float
    zone: tzinfo | None
    notes: tuple[str, ...]
    doubt: Doubt | None = None
    silence_s: int | None = None
    present_s: int | None = None

    @property
    def is_counter(self) -> bool:
        return self.kind == "total"

    @property
    def is_additive(self) -> bool:
        """Whether the values of several periods add up."""
        return self.kind in ("amount", "total")

    @property
    def current_period(self) -> int:
        """The period after which the forecast starts."""
        return (self.present_s or self.last_time_s) // self.series.step_s

    def summarize_previous(self, span_s: int) -> float | None:
        """Return the total or the mean of a span before today, or None if it lacks readings.

        A span below a day is that of the forecast, one day earlier. A longer one ends at midnight.
        """
        step_s = self.series.step_s
        day = DAY_S // step_s
        count = span_s // step_s
        # The period of a total carries the time of its end.
        last = self.current_period // day * day - 1 + self.is_counter
        if count < day:
            last = self.current_period - day + count
        elif day == 1 and len(self.series):
            last = int(self.series.periods[-1])
        values = self.series.between(last - count + 1, last).values
        if not len(values):
            return None
        if self.kind == "angle":
            return average_directions(values)
        readings_per_step = 1.0
        if not self.is_additive:
            readings_per_step = min(step_s / self.interval_s, 1.0)
        if len(values) < MIN_COVERAGE * count * readings_per_step:
            return None
        return float(values.mean()) * (count if self.is_additive else 1)

    def find_display_unit(self, name: str, unit: str | None) -> str | None:
        """Return the unit to show with the values of a series that has this name and unit."""
        if self.kind == "angle":
            return "°"
        return unit or find_unit_in_name(name)

    def describe_consequence(self, name: str, unit: str | None) -> str:
        """Say how a series is read and what follows, as in "is added up (yesterday: 30 kWh)"."""
        value = self.summarize_previous(DAY_S)
        if value is None:
            return KINDS[self.kind]
        figure = format_quantity(value, self.find_display_unit(name, unit))
        if self.kind == "level":
            figure += " on average"
        is_current = time.time() - self.last_time_s < DAY_S
        day = "yesterday" if is_current else "on the last full day"
        return f"{KINDS[self.kind]} ({day}: {figure})"

    def describe_doubt(self, name: str, unit: str | None) -> str | None:
        """Return the warning that a series may be misread, or None if there is no doubt."""
        if self.doubt is None:
            return None
        consequence = self.describe_consequence(name, unit)
        return f"{name} may be misread, because {DOUBTS[self.doubt]}. For now, it {consequence}."

    def list_doubts(self, name: str, unit: str | None) -> list[ReadingDoubt]:
        """Return the question that the owner must answer if the numbers contradict the kind."""
        rival = RIVAL_KINDS.get((self.kind, self.doubt))
        statement = self.describe_doubt(name, unit)
        if rival is None or statement is None:
            return []
        key = name + KIND_KEY_SUFFIX
        question = f"Is it right instead that it {KINDS[rival]}?"
        return [ReadingDoubt(statement, question, {key: rival}, {key: self.kind})]

    def to_datetime(self, time_s: int) -> datetime:
        """Convert a wall-clock time to a datetime, which is naive if the log states no time
        zone.
        """
        return (EPOCH + timedelta(seconds=time_s)).replace(tzinfo=self.zone)

    def list_next_steps(self, count: int) -> tuple[list[datetime], Integers]:
        """Return the times of the `count` steps after the current period, and each one's distance
        in periods from the end of the series.

        In a named time zone, the steps leave out the hour that summer time skips, and include both
        of the hours that it repeats.
        """
        step_s = self.series.step_s
        current = self.current_period
        if self.zone is None or step_s > HOUR_S:
            times = [self.to_datetime((current + k) * step_s) for k in range(1, count + 1)]
        else:
            start = self.to_datetime(current * step_s).astimezone(UTC)
            times = [
                (start + timedelta(seconds=k * step_s)).astimezone(self.zone)
                for k in range(1, count + 1)
            ]
        periods = np.array(
            [(each.replace(tzinfo=None) - EPOCH) // timedelta(seconds=step_s) for each in times]
        )
        return times, np.maximum(periods - self.series.periods[-1], 1)


def _restore_readings(readings: Readings, state: list[Any]) -> None:
    """Restore a pickle. One from version 0.6 lacks the last fields, and has `is_counter` in the
    place of `kind`.
    """
    for field, value in zip_longest(fields(Readings), state):
        object.__setattr__(readings, field.name, value)
    if isinstance(readings.kind, bool):
        object.__setattr__(readings, "kind", "total" if readings.kind else "level")


# The method that `dataclass` generates would replace one in the class body.
Readings.__setstate__ = _restore_readings  # type: ignore[attr-defined]


@dataclass(frozen=True, slots=True, eq=False)
class ParsedRows:
    """The time and the value of each row of a table, or NaN. `ranks` orders the rows as they were
    logged.
    """

    table: Table
    time_columns: tuple[str, ...]
    times_s: Floats
    values: Floats
    ranks: Integers
    zone: tzinfo | None
    notes: tuple[str, ...]

    def build_log(self, rows: Integers, values: Floats, stated_kind: SeriesKind | None) -> RawLog:
        """Return the log of the `values` in some `rows`, which must have a time."""
        order = np.argsort(self.ranks[rows], kind="stable")
        combined_columns = self.time_columns if len(self.time_columns) > 1 else ()
        return RawLog(
            self.times_s[rows[order]].astype(np.int64),
            values[order],
            self.zone,
            self.notes,
            combined_columns,
            stated_kind,
        )


def read_readings(
    task: Task,
    source: str,
    mapping: Mapping[str, str],
    *,
    is_growing: bool = False,
    on_progress: ProgressCallback | None = None,
) -> Readings:
    """Read the log of a forecast task. Raises DataError if it has no reading with a usable time."""
    timed = read_timed_values(task, source, mapping, is_growing=is_growing, on_progress=on_progress)
    return resample_for_task(timed, task)


def read_timed_values(
    task: Task,
    source: SourceLike,
    mapping: Mapping[str, str],
    *,
    is_growing: bool = False,
    on_progress: ProgressCallback | None = None,
) -> TimedValues:
    """Read a log's readings in the order of their times. Raises DataError."""
    return order_log(
        parse_log(task, source, mapping, is_growing=is_growing, on_progress=on_progress)
    )


def parse_log(
    task: Task,
    source: SourceLike,
    mapping: Mapping[str, str],
    *,
    is_growing: bool = False,
    on_progress: ProgressCallback | None = None,
) -> RawLog:
    """Read the time and the value of each row that has both. The task's columns are a date's
    `years` and a number.

    Raises DataError if there is no such row, and its subclass MixedSeries if the rows belong to
    several series.
    """
    parsed = parse_rows(task, source, mapping, is_growing=is_growing, on_progress=on_progress)
    value_name = task.columns[1].origin
    kept = np.flatnonzero(~np.isnan(parsed.times_s) & ~np.isnan(parsed.values))
    if not len(kept):
        raise DataError(
            f"{source_label(source)} has no row with both a time and a number in {value_name}.",
            "chinwag data check",
        )
    checker = SeriesChecker(
        parsed.table, parsed.time_columns, [mapping.get(value_name, value_name)]
    )
    checker.check(kept, parsed.times_s[kept].astype(np.int64), parsed.values[kept])
    stated_kind = find_stated_kind(mapping, value_name, mapping.get(value_name, value_name))
    return parsed.build_log(kept, parsed.values[kept], stated_kind)


def parse_rows(
    task: Task,
    source: SourceLike,
    mapping: Mapping[str, str],
    *,
    is_growing: bool = False,
    on_progress: ProgressCallback | None = None,
) -> ParsedRows:
    """Read the time and the value of every row. Raises DataError if no row has a usable time."""
    time_name, value_name = (column.origin for column in task.columns)
    # One bad cell must not stop an unattended device, so invalid cells count as missing, with a
    # note.
    rows, table, _ = read_rows_and_table(
        task, source, mapping, is_growing=is_growing, allow_missing=True, on_progress=on_progress
    )
    time_column = mapping.get(time_name, time_name)
    value_column = mapping.get(value_name, value_name)
    clock_column = None
    date_column = find_date_column(table, time_column)
    if date_column is not None:
        clock_column = time_column
        time_column = date_column
        rows, table, _ = read_rows_and_table(
            task,
            source,
            {**mapping, time_name: date_column},
            is_growing=is_growing,
            allow_missing=True,
        )
    times_s = years_to_seconds(rows.X[:, 0])
    notes = list(rows.notes)
    if clock_column is None and lacks_time_of_day(times_s):
        clock_column = find_clock_column(table, [time_column, value_column])
    time_columns: tuple[str, ...] = (time_column,)
    if clock_column is not None:
        times_s += read_times_of_day(table, clock_column, len(times_s))
        time_columns = (time_column, clock_column)
        notes.append(describe_combination(time_column, clock_column))
    has_time = (times_s > TIME_RANGE_S[0]) & (times_s < TIME_RANGE_S[1])
    if not has_time.any():
        problem = f"{source_label(source)} has no usable times: {time_name} must hold dates, with or without the time of day."
        raise DataError(problem, "write times such as 2026-03-01 14:05, or Unix timestamps")
    times_s[~has_time] = np.nan

    ordered = _order_files(table, np.flatnonzero(has_time), times_s)
    ranks = np.zeros(len(times_s), np.int64)
    ranks[ordered] = np.arange(len(ordered))
    zones = rows.conventions.time_zones if rows.conventions is not None else {}
    trusted = ordered[_list_trusted_rows(times_s[ordered].astype(np.int64))]
    latest_row = trusted[np.argsort(times_s[trusted], kind="stable")[-1]]
    zone = _find_zone(zones.get(time_name, ""), table, time_column, int(latest_row))
    return ParsedRows(table, time_columns, times_s, rows.X[:, 1], ranks, zone, tuple(notes))


def _order_files(table: Table, rows: Integers, times_s: Floats) -> Integers:
    """Reorder rows so that the oldest file of a rotated log comes first. By name, log.csv precedes
    the older log.csv.1.
    """
    if table.derived is None or (np.diff(times_s[rows]) >= 0).all():
        return rows
    files = np.concatenate(
        [np.asarray(block.lines, np.int64) // LINES_PER_FILE for block in table.blocks()]
    )
    if len(files) != len(times_s):
        raise DataError(f"{table.source.label} changed while it was read.", "try again")
    parts = np.split(rows, np.flatnonzero(np.diff(files[rows])) + 1)
    parts.sort(key=lambda part: float(np.median(times_s[part])))
    return np.concatenate(parts)


def order_log(log: RawLog) -> TimedValues:
    """Sort readings by time, and set aside those that were logged while the clock was wrong."""
    rows = _list_trusted_rows(log.times_s)
    notes = log.notes
    if len(rows) < len(log.times_s):
        notes = (*notes, describe_wrong_times(np.delete(log.times_s, rows)))
    times_s = log.times_s[rows]
    values = log.values[rows]
    n_clock_changes = count_clock_changes(times_s, values)
    order = np.argsort(times_s, kind="stable")
    return TimedValues(
        times_s[order],
        values[order],
        n_clock_changes[order],
        log.zone,
        notes,
        log.combined_columns,
        log.stated_kind,
    )


def _list_trusted_rows(times_s: Integers) -> Integers:
    """Return the rows whose times are not contradicted, in the order of logging. Many exports list
    the newest reading first.
    """
    rows = np.arange(len(times_s))
    if np.sign(np.diff(times_s)).sum() < 0:
        rows = rows[::-1]
    return rows[~find_wrong_times(times_s[rows])]


def describe_combination(date_column: str, clock_column: str) -> str:
    """Return the note for a log with separate columns for the date and the time of day."""
    return f"The times combine the date in the column {date_column} with the time of day in the column {clock_column}."


def resample_for_task(timed: TimedValues, task: Task, now: float | None = None) -> Readings:
    """Call `resample` with the settings and the column of a task."""
    column = task.columns[1]
    return resample(timed, get_settings(task), column.name, column.unit, now)


def resample(
    timed: TimedValues,
    settings: Forecast,
    name: str,
    unit: str | None = None,
    now: float | None = None,
) -> Readings:
    """Convert the readings of the series `name`, of which there must be at least one, to complete
    periods.

    If the Unix time `now` is given and falls into a usual silence, the periods continue up to it.
    They then serve only for forecasts, because a late reading could still change them.
    """
    decision = timed.decide_kind(settings, name, unit)
    kind = decision.kind
    silence = measure_usual_silence(timed.times_s)
    present_s = _find_present(timed, silence, now)
    continued = timed
    if silence is not None and present_s is not None:
        continued = _continue_silence(timed, kind, silence, present_s - present_s % settings.step)
    resampled = resample_readings(
        continued.times_s, continued.values, kind, settings.step, continued.n_clock_changes
    )
    interval_s = measure_interval(timed.times_s[-1000:]) or settings.step
    notes = list(timed.notes)
    if timed.stated_kind is None and decision.doubt is None:
        notes += _explain_kind(kind, settings, name, interval_s)
    notes += describe_events(name, resampled.events)
    if interval_s > 1.5 * settings.step:
        note = f"This log has a reading every {format_span(interval_s)}, which is less often than the step of {format_span(settings.step)}."
        notes.append(note)
    return Readings(
        resampled.series,
        kind,
        int(timed.times_s[-1]),
        interval_s,
        timed.zone,
        tuple(notes),
        decision.doubt,
        None if silence is None else silence.limit_s,
        present_s,
    )


def _find_present(
    timed: TimedValues, silence: UsualSilence | None, now: float | None
) -> int | None:
    """Return the wall-clock time at the Unix time `now`, if that falls into the usual silence."""
    if silence is None or now is None:
        return None
    present = datetime.fromtimestamp(now, timed.zone).replace(tzinfo=None)
    present_s = (present - EPOCH) // timedelta(seconds=1)
    if not 0 <= present_s - timed.times_s[-1] < silence.limit_s:
        return None
    return present_s


def _continue_silence(
    timed: TimedValues, kind: SeriesKind, silence: UsualSilence, time_s: int
) -> TimedValues:
    """Add the reading at `time_s` that a usual silence implies: that nothing has happened."""
    if time_s <= timed.times_s[-1]:
        return timed
    value = 0.0 if kind == "amount" else timed.values[-1]
    if silence.is_shift and kind in ("level", "angle"):
        # An evening's temperature says nothing about the night.
        peak = np.abs(timed.values[timed.times_s > timed.times_s[-1] - DAY_S]).max()
        if abs(value) > IDLE_FRACTION * peak:
            return timed
    return replace(
        timed,
        times_s=np.append(timed.times_s, time_s),
        values=np.append(timed.values, value),
        n_clock_changes=np.append(timed.n_clock_changes, timed.n_clock_changes[-1]),
    )


def years_to_seconds(years: Floats) -> Floats:
    """Convert the date feature `years` to whole seconds since 1970."""
    return np.rint((years * YEAR_DAYS + DAYS_TO_2000) * DAY_S)


def _explain_kind(kind: SeriesKind, settings: Forecast, name: str, interval_s: float) -> list[str]:
    """Return a note if a device's readings are not what the card expects."""
    if settings.is_counter and kind != "total":
        return [f"The task expects a counter, but {name} often falls here. It {KINDS[kind]}."]
    if kind == "total" and not settings.is_counter and settings.readings != "total":
        return [f"{name} accumulates here. It {KINDS[kind]}."]
    if (
        kind == "level"
        and settings.readings is None
        and names_an_amount(name)
        and 1.5 * interval_s < settings.step
    ):
        problem = (
            f"{name} has a reading every {format_span(interval_s)}, and this task averages them."
        )
        return [add_hint(problem, "To add them up, use chinwag data map with --readings amount.")]
    return []


def _find_zone(zone: str, table: Table, column: str, last_row: int) -> tzinfo | None:
    """Return the time zone in which to continue a log: the declared one, or else the UTC offset of
    its last reading.
    """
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
    places = [
        place for place, name in enumerate(table.names) if name.casefold() == column.casefold()
    ]
    for block in table.blocks() if places else ():
        if row < len(block.lines):
            return block.columns[places[0]][row]
        row -= len(block.lines)
    return ""
