"""The forecasts of a task that selects several series of a log, from a full read and from the lines
appended since.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from protocol.cards.forecasts import may_select_several
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..learning.errors import DataError
from ..learning.forecasting.outlook import (
    OutlookCache,
    OutlookFunction,
    compute_outlook,
    count_needed_periods,
)
from ..learning.forecasting.regression import FleetModel
from ..learning.forecasting.report import EncodedSeries, combine_series
from ..learning.forecasting.series import Series
from ..learning.models.forecast import get_settings
from ..tabular.series.log_tail import FullReadNeeded, LogTail
from ..tabular.series.readings import RawLog, Readings, order_log, resample_for_task
from ..tabular.series.recent_readings import RecentReadings
from ..tabular.series.series_logs import SeriesName, parse_series
from ..tabular.series.series_selection import find_selection
from ..tabular.settled_source import SettledSource
from .forecast_reports import build_report, fit_from_arrays, open_served_task
from .live_logs import decode_state, encode_state, open_live_log
from .requests import ComputeForecast


def open_several(
    task: Task, home: Path, source: str, mapping: Mapping[str, str]
) -> SettledSource | None:
    """Open a log of which a task selects several series, or return None if it reads a single
    column. Raises DataError.
    """
    name = task.columns[1].name
    if not may_select_several(mapping.get(name) or name):
        return None
    settled, _ = open_live_log(task, home, source, mapping)
    if find_selection(task, settled.table.names, mapping) is None:
        return None
    return settled


def forecast_all_series(
    task: Task,
    source: SettledSource,
    mapping: Mapping[str, str],
    model: FleetModel | None,
    tail: LogTail | None = None,
    *,
    is_copy: bool = False,
) -> tuple[bytes, dict[str, NDArray[Any]]]:
    """Return a `ForecastReport` as JSON, and the arrays from which `LiveSeriesForecasts` continues
    the `tail`. Raises DataError.
    """
    forecasts = {}
    recent = []
    now = time.time()
    for series, log in parse_series(task, source, mapping).items():
        own_task = series.build_task(task)
        settings = get_settings(own_task)
        readings = resample_for_task(order_log(log), own_task, now)
        forecasts[series.name] = _forecast_series(
            own_task, log, readings, model, compute_outlook, is_copy=is_copy
        )
        if tail is not None:
            recent.append(
                (
                    series,
                    RecentReadings.from_full_read(
                        own_task, log, readings, count_needed_periods(settings), now
                    ),
                )
            )
    outputs = {}
    if tail is not None:
        outputs["series_tail"] = encode_state((tail, recent))
    return _encode_report(task, forecasts.items()), outputs


@dataclass(slots=True)
class _LiveSeries:
    task: Task
    recent: RecentReadings
    outlooks: OutlookCache = field(default_factory=OutlookCache)
    forecast: EncodedSeries | None = None
    """None if it is outdated, or if no step is complete."""


class LiveSeriesForecasts:
    """The counterpart of `LiveForecast` for several series. It renews only those that have new
    readings.
    """

    def __init__(self, job: ComputeForecast, encoded_tail: NDArray[Any]) -> None:
        self._task = open_served_task(job)
        self._mapping = job.mapping
        self._tail, recent = decode_state(
            encoded_tail, tuple[LogTail, list[tuple[SeriesName, RecentReadings]]]
        )
        self._series = {
            name: _LiveSeries(name.build_task(self._task), readings) for name, readings in recent
        }
        self._coefficients = b""
        self._is_copy = job.is_copy
        self.path = self._tail.file.path

    def renew(self, arrays: Arrays) -> bytes | None:
        """Return the current report as JSON, or None if the log must be read in full. `arrays` are
        those of the task's model.
        """
        model = fit_from_arrays(self._task, arrays)
        coefficients = b"" if model is None else model.coefficients.tobytes()
        now = time.time()
        try:
            self._read_new_lines()
            for live in self._series.values():
                is_outdated = live.forecast is None or live.forecast.summary.is_outdated(now)
                if is_outdated or coefficients != self._coefficients:
                    readings = live.recent.resample(live.task, now)
                    live.forecast = _forecast_series(
                        live.task,
                        live.recent.log,
                        readings,
                        model,
                        live.outlooks.compute,
                        is_copy=self._is_copy,
                    )
            self._coefficients = coefficients
            return _encode_report(
                self._task, [(series.name, live.forecast) for series, live in self._series.items()]
            )
        except FullReadNeeded, DataError:
            return None

    def _read_new_lines(self) -> None:
        before, after = self._tail.advance()
        known = parse_series(self._task, before, self._mapping, is_excerpt=True)
        for series, extended in parse_series(
            self._task, after, self._mapping, is_excerpt=True
        ).items():
            live = self._series.get(series)
            if live is None:
                raise FullReadNeeded("there is a new series")
            earlier = known.get(series) or replace(
                extended, times_s=extended.times_s[:0], values=extended.values[:0]
            )
            live.recent.append(earlier, extended, is_pivoted="pivot" in after.layout)
            if len(extended.values) > len(earlier.values):
                live.forecast = None


def _forecast_series(
    task: Task,
    log: RawLog,
    readings: Readings,
    model: FleetModel | None,
    compute: OutlookFunction,
    *,
    is_copy: bool,
) -> EncodedSeries | None:
    """Forecast the `readings` that were resampled from `log`, or return None if they are too
    few.
    """
    settings = get_settings(task)
    if readings.is_additive and (len(log.values) == 1 or not len(readings.series)):
        return None
    if not len(readings.series):
        # The latest level stands in for the first step, so that a new sensor is served at once.
        period = readings.last_time_s // settings.step
        first_step = Series(settings.step, np.array([period]), order_log(log).values[-1:])
        readings = replace(readings, series=first_step)
    report = build_report(task, readings, model, compute, is_copy=is_copy)
    return msgspec.json.decode(msgspec.json.encode(report), type=EncodedSeries)


def _encode_report(task: Task, forecasts: Iterable[tuple[str, EncodedSeries | None]]) -> bytes:
    ready = []
    notes = []
    for name, forecast in forecasts:
        if forecast is None:
            notes.append(
                f"{name} has no forecast yet, because its readings do not cover a whole step."
            )
        else:
            ready.append(forecast)
    if not ready:
        raise DataError("The readings do not cover one whole step yet.", "wait for more readings")
    return msgspec.json.encode(combine_series(task.name, ready, notes))
