"""A device's forecast from its log and the fleet's model."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from protocol.cards.forecasts import DAY_S, format_span
from protocol.cards.task_drafts import switch_to_mixture
from protocol.cards.tasks import Task, open_built_in_task
from protocol.tensors import Arrays

from ..learning.errors import DataError
from ..learning.forecasting.angles import FULL_TURN, centre_directions
from ..learning.forecasting.cadence import STALE_INTERVALS, compute_stale_age
from ..learning.forecasting.history import count_cycle_periods
from ..learning.forecasting.methods import Scores, name_method
from ..learning.forecasting.outlook import Outlook, OutlookCache, OutlookFunction, compute_outlook
from ..learning.forecasting.regression import FleetModel
from ..learning.forecasting.report import (
    FlaggedReading,
    ForecastReport,
    ForecastStep,
    ForecastSummary,
    RecentReading,
    UnusualEvent,
)
from ..learning.forecasting.unusual import UnusualReading, group_events
from ..learning.models import fit
from ..learning.models.forecast import ForecastModel, get_settings
from ..learning.stats.pooled_moments import NothingLearned
from ..tabular.io.delimited.non_data_row_filter import INCOMPLETE
from ..tabular.io.growing_file_reader import has_unterminated_line
from ..tabular.io.source_spec import Source
from ..tabular.series.log_tail import FullReadNeeded, LogTail
from ..tabular.series.readings import Readings, order_log, parse_log, resample_for_task
from ..tabular.series.recent_readings import RecentReadings
from .forecast_answers import build_answer
from .live_logs import decode_state, open_live_log
from .requests import ComputeForecast

RECENT_CYCLES: Final = 3
MAX_RECENT_POINTS: Final = 900
"""A report holds this many cycles of readings for a plot. Beyond `MAX_RECENT_POINTS`, neighbouring
steps are averaged.
"""

MAX_LISTED_UNUSUAL: Final = 50

PREVAILING_CYCLES: Final = 7
"""The latest cycles that give the prevailing direction of an angle."""

SIGNIFICANT_DIGITS: Final = 9


def open_served_task(job: ComputeForecast) -> Task:
    """Return the task of a forecast job, with the mixture if the owner has switched to it."""
    task = open_built_in_task(job.card)
    if job.serves_mixture:
        return switch_to_mixture(task)
    return task


class LiveForecast:
    """Continues a forecast job from its array `tail`, reading only the lines appended since."""

    def __init__(self, job: ComputeForecast, encoded_tail: NDArray[Any]) -> None:
        self._task = open_served_task(job)
        self._source = Source.parse(job.source)
        self._mapping = job.mapping
        self._tail, self._recent = decode_state(encoded_tail, tuple[LogTail, RecentReadings])
        self._outlooks = OutlookCache()
        self._is_copy = job.is_copy
        self.path = self._tail.file.path

    def renew(self, arrays: Arrays) -> bytes | None:
        """Return the current report as JSON, or None if the log must be read in full. `arrays` are
        those of the task's model.
        """
        try:
            before, after = self._tail.advance()
            self._recent.extend(self._task, self._mapping, before, after)
            readings = self._recent.resample(self._task, time.time())
            if self._tail.has_incomplete_line:
                readings = replace(
                    readings, notes=(*readings.notes, INCOMPLETE.format(file=self._source.label))
                )
            report = build_report(
                self._task,
                readings,
                fit_from_arrays(self._task, arrays),
                self._outlooks.compute,
                is_copy=self._is_copy,
            )
        except FullReadNeeded, DataError:
            return None
        return msgspec.json.encode(report)


def fit_from_arrays(task: Task, arrays: Arrays) -> FleetModel | None:
    """Return the model in the arrays of a forecast job, if any."""
    return fit_fleet_model(
        task, {name.removeprefix("statistics/"): array for name, array in arrays.items()}
    )


def read_live_log(
    task: Task, home: Path | str | None, source: str, mapping: Mapping[str, str]
) -> Readings:
    """Read the log of a task on this device, which a logger may be writing or may have truncated.
    Raises DataError.

    A last line without a newline is skipped even if it looks complete. A logger that buffers its
    output can stop within a number for hours, and the whole forecast starts from the last reading.
    """
    settled, _ = open_live_log(task, home, source, mapping)
    timed = order_log(parse_log(task, settled, mapping))
    return note_incomplete_line(resample_for_task(timed, task, time.time()), settled)


def note_incomplete_line(readings: Readings, source: Source) -> Readings:
    """Add a note to the readings if the last line of their source was skipped."""
    if not has_unterminated_line(source):
        return readings
    return replace(readings, notes=(*readings.notes, INCOMPLETE.format(file=source.label)))


def fit_fleet_model(task: Task, statistics: Arrays | None) -> FleetModel | None:
    """Return a forecast task's model, or None if there are no statistics or they cover no rows."""
    if not statistics:
        return None
    try:
        model = fit(task, statistics)
    except NothingLearned:
        return None
    assert isinstance(model, ForecastModel)
    return model.fleet_model


def forecast_readings(
    task: Task,
    readings: Readings,
    model: FleetModel | None,
    compute: OutlookFunction = compute_outlook,
) -> tuple[list[datetime], Outlook]:
    """Return the times of the next steps, and their forecasts. Raises DataError if no period
    is complete.
    """
    settings = get_settings(task)
    if not len(readings.series):
        raise DataError(
            f"The readings do not cover one whole step of {format_span(settings.step)} yet.",
            "wait for more readings",
        )
    times, leads = readings.list_next_steps(settings.horizon)
    series = readings.series
    if readings.kind != "angle":
        return times, compute(series, settings, model, leads)
    recent = series.values[-PREVAILING_CYCLES * count_cycle_periods(settings.step) :]
    return times, _wrap_directions(
        compute(centre_directions(series, recent), settings, model, leads)
    )


def _wrap_directions(outlook: Outlook) -> Outlook:
    """Return an outlook in degrees from 0 to 360. Each interval runs clockwise from low to high."""
    is_whole_circle = outlook.high - outlook.low >= FULL_TURN
    unusual = [
        replace(each, value=each.value % FULL_TURN, expected=each.expected % FULL_TURN)
        for each in outlook.unusual
    ]
    return replace(
        outlook,
        forecast=outlook.forecast % FULL_TURN,
        low=np.where(is_whole_circle, 0.0, outlook.low % FULL_TURN),
        high=np.where(is_whole_circle, FULL_TURN, outlook.high % FULL_TURN),
        expected=None if outlook.expected is None else outlook.expected % FULL_TURN,
        unusual=unusual,
    )


def build_report(
    task: Task,
    readings: Readings,
    model: FleetModel | None,
    compute: OutlookFunction = compute_outlook,
    *,
    is_copy: bool = False,
) -> ForecastReport:
    """Forecast a device's readings with the fleet's model, if there is one. Raises DataError if no
    period is complete.
    """
    settings = get_settings(task)
    times, outlook = forecast_readings(task, readings, model, compute)
    steps = _list_steps(times, outlook, settings.step)
    unusual = [
        FlaggedReading(
            _format_period(readings, each.period),
            each.kind,
            _round(each.value),
            _round(each.expected),
        )
        for each in outlook.unusual[-MAX_LISTED_UNUSUAL:]
    ]
    last_time = readings.to_datetime(readings.last_time_s)
    stale_age_s = compute_stale_age(max(readings.interval_s, settings.step), readings.silence_s)
    column = task.columns[1]
    display_unit = readings.find_display_unit(column.name, column.unit)
    events = group_events(outlook.unusual, settings.step)[-MAX_LISTED_UNUSUAL:]
    summary = ForecastSummary(
        column=column.name,
        unit=column.unit,
        step_s=settings.step,
        horizon=settings.horizon,
        is_counter=readings.is_counter,
        is_amount=readings.kind == "amount",
        method=outlook.scores.best,
        explanation=explain_method(outlook.scores, settings.step, has_model=model is not None),
        errors={method: _round(error) for method, error in outlook.scores.errors.items()},
        scored_steps=outlook.scores.n_periods,
        last_reading=_format_time(last_time, settings.step),
        stale_at=_to_unix_time(last_time) + stale_age_s,
        is_unusual=bool(outlook.unusual)
        and outlook.unusual[-1].period == int(readings.series.periods[-1]),
        unusual=unusual,
        answer=build_answer(readings, settings, outlook, display_unit),
        kind=readings.kind,
        doubt=readings.describe_doubt(column.name, column.unit),
        events=[_describe_event(readings, event) for event in events],
        renew_at=None if readings.present_s is None else _to_unix_time(times[0]),
        is_copy=is_copy,
    )
    return ForecastReport(
        task=task.name,
        summary=summary,
        steps=steps,
        recent=_list_recent(readings),
        notes=list(map(str, readings.notes)),
    )


def _describe_event(readings: Readings, event: list[UnusualReading]) -> UnusualEvent:
    peak = max(event, key=lambda each: abs(each.value - each.expected))
    kinds = [each.kind for each in event]
    return UnusualEvent(
        time=_format_period(readings, event[0].period),
        kind=max(kinds, key=kinds.count),
        value=_round(peak.value),
        expected=_round(peak.expected),
        until=_format_period(readings, event[-1].period),
        count=len(event),
    )


def explain_method(scores: Scores, step_s: int, *, has_model: bool) -> str:
    """Return a sentence that says which method a device serves, and why."""
    if scores.best == "mixture" and has_model:
        return "This device serves a mixture of the model and simple forecasts, weighted by their recent errors here."
    if scores.best == "mixture":
        return "This device serves a mixture of simple forecasts, because there is no model yet."
    if scores.best == "model":
        return f"This device serves the model, which beats {_name_beaten_methods(scores, step_s)} on its latest readings."
    naive = f"This device serves a naive forecast, {name_method(scores.best, step_s)}"
    if not has_model:
        return f"{naive}, because there is no model yet."
    if not scores.errors:
        return f"{naive}, until it has enough readings to score the model."
    if scores.errors["model"] < scores.errors[scores.best]:
        return f"{naive}, until the model beats it clearly. All devices are new, so a small lead may be chance."
    return f"{naive}, until the model beats it on the latest readings."


def _name_beaten_methods(scores: Scores, step_s: int) -> str:
    beaten = [method for method, error in scores.errors.items() if error > scores.errors["model"]]
    if len(beaten) > 1:
        return "both naive forecasts"
    return f"the usually better naive forecast, {name_method(beaten[0], step_s)},"


def _list_steps(times: list[datetime], outlook: Outlook, step_s: int) -> list[ForecastStep]:
    expected = outlook.expected
    if expected is None:
        expected = np.full(len(times), np.nan)
    rows = np.column_stack([outlook.forecast, outlook.low, outlook.high, expected]).tolist()
    return [
        ForecastStep(
            _format_time(moment, step_s),
            _round(forecast),
            _round_or_none(low),
            _round_or_none(high),
            _round_or_none(mean),
        )
        for moment, (forecast, low, high, mean) in zip(times, rows, strict=True)
    ]


def _list_recent(readings: Readings) -> list[RecentReading]:
    series = readings.series
    last = int(series.periods[-1])
    length = RECENT_CYCLES * count_cycle_periods(series.step_s)
    width = -(-length // MAX_RECENT_POINTS)
    recent = series.between(last - length + 1, last)
    if readings.kind == "angle":
        recent = centre_directions(recent, recent.values)
    # Bins are counted back from the last period, and carry the time of their own last period.
    bins = (last - recent.periods) // width
    counts = np.bincount(bins)
    sums = np.bincount(bins, recent.values)
    max_gap = STALE_INTERVALS * max(readings.interval_s, width * series.step_s)
    points = []
    previous = None
    for number in np.flatnonzero(counts)[::-1].tolist():
        period = last - number * width
        if previous is not None and (period - previous) * series.step_s > max_gap:
            points.append(RecentReading(_format_period(readings, previous + 1), None))
        value = sums[number] / counts[number]
        if readings.kind == "angle":
            value %= FULL_TURN
        points.append(RecentReading(_format_period(readings, period), _round(value)))
        previous = period
    return points


def _to_unix_time(moment: datetime) -> float:
    """Convert a time to a Unix time. One without a time zone is in that of this device."""
    try:
        return moment.timestamp()
    except OSError:  # Windows cannot convert local times before 1970.
        return 0.0


def _format_period(readings: Readings, period: int) -> str:
    step_s = readings.series.step_s
    return _format_time(readings.to_datetime(period * step_s), step_s)


def _format_time(moment: datetime, step_s: int) -> str:
    if step_s == DAY_S:
        return moment.date().isoformat()
    return moment.isoformat()


def _round(value: float) -> float:
    return float(f"{value:.{SIGNIFICANT_DIGITS}g}")


def _round_or_none(value: float) -> float | None:
    if math.isnan(value):
        return None
    return _round(value)
