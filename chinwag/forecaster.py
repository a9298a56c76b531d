"""The estimator for forecasts of readings in data frames."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta
from importlib import import_module
from pathlib import Path
from time import time as get_unix_time
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final

import numpy as np
from sklearn.base import BaseEstimator
from sklearn.utils.validation import check_is_fitted

from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.forecasting.methods import count_training_periods
from peer.learning.forecasting.outlook import Outlook
from peer.learning.forecasting.regression import FleetModel
from peer.learning.forecasting.report import SERIES_KINDS, SeriesKind
from peer.learning.models.forecast import ForecastModel, fit_pooled, get_settings, to_rows
from peer.tabular.encoding.encoders import DAYS_TO_2000, YEAR_DAYS
from peer.tabular.mapping.column_names import KIND_KEY_SUFFIX
from peer.tabular.series.forecast_proposal import ForecastChoices, build_columns, choose_settings
from peer.tabular.series.reading_kinds import find_stated_kind
from peer.tabular.series.readings import Readings, TimedValues, resample
from peer.tabular.series.series_logs import adapt_settings, read_all_series
from peer.tabular.series.series_selection import BY, matches
from peer.text.shell_quoting import append_next_step
from peer.worker.forecast_reports import fit_fleet_model, forecast_readings, read_live_log
from peer.worker.series_forecasts import open_several
from protocol.cards.forecasts import DAY_S, FORECAST_MODEL, ReadingKind, may_select_several
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Task

from .caller_warnings import warn_caller
from .estimators.backend_interface import StoppingCriteria
from .estimators.daemon_backend import TaskNetwork
from .estimators.frame_readings import (
    FrameLayout,
    count_devices,
    encode_series,
    find_layout,
    read_frame,
    select_frame_series,
)
from .networks import Network, SiteNetwork

if TYPE_CHECKING:
    from peer.client.forecast_tasks import StoredForecastTask

FORECAST_COLUMNS: Final = ["time", "forecast", "low", "high"]
UNUSUAL_COLUMNS: Final = ["time", "kind", "value", "expected"]


class GossipForecaster(BaseEstimator):
    """A forecaster of the readings of one device or many, with one model for all of them. It needs
    pandas.

    Parameters
    ----------
    column : str or list of str, optional
        The column to forecast. The default is the task's, or the only numeric one. A list, or a
        pattern such as "*.temperature", selects several series, and results then have a first
        column `series`.
    horizon : str, timedelta or int, optional
        How far ahead to forecast, such as "24h", or a number of steps. The default is the task's,
        or a day, or a week of daily readings.
    step : str or timedelta, optional
        The time between forecast values, from a minute to a day. The default is the task's, or that
        of the readings.
    time : str, optional
        The column of times. The default is the task's, the index if it holds times, or the only
        such column.
    device : str, optional
        The column that names each row's device, if the frame holds several.
    counter : bool, optional
        Whether the readings are running totals, of which the increase per step is forecast. By
        default this is detected.
    readings : {"level", "amount", "total", "angle"} or dict, optional
        What the column measures. A level is averaged over time, amounts per interval are added up,
        a running total is differenced, and an angle is a direction in degrees. A dict gives the
        kinds of single series or devices by name or pattern, and overrides the task's. By default
        this is inferred, with a warning unless the name and the values agree.
    network : str or backend, optional
        A task name, `Network.task(...)`, or `Network.local(site=COLUMN)` to simulate one peer per
        device. None fits locally.
    timeout_s : float
        Maximum time to wait for the network, in seconds.

    Attributes
    ----------
    task_
        The task card, whose `forecast` holds the step in seconds and the horizon in steps.
    coef_ : ndarray of shape (n_memories, n_leads, n_features), or None
        The shared coefficients for short and for long logs, or None if the task has no model yet.
    scores_ : pandas.DataFrame
        For each device, the served `method` and the mean absolute errors of the `model`, the
        `last_value`, the `previous_cycle` and the `mixture` on its latest readings, which are held
        out from training.
    """

    readings: SeriesKind | Mapping[str, SeriesKind] | None = (
        None  # Older pickles lack these attributes.
    )
    _has_several_series = False
    _confirmed_kinds: Mapping[str, str] = MappingProxyType({})
    """The entries of a loaded task's mapping with which its owner has stated a series' kind."""

    def __init__(
        self,
        column: str | list[str] | None = None,
        *,
        horizon: str | timedelta | int | None = None,
        step: str | timedelta | None = None,
        time: str | None = None,
        device: str | None = None,
        counter: bool | None = None,
        readings: SeriesKind | Mapping[str, SeriesKind] | None = None,
        network: Any = None,
        timeout_s: float = 60.0,
    ) -> None:
        self.column = column
        self.horizon = horizon
        self.step = step
        self.time = time
        self.device = device
        self.counter = counter
        self.readings = readings
        self.network = network
        self.timeout_s = timeout_s

    def fit(self, X: Any, y: None = None) -> GossipForecaster:
        """Fit the model to a data frame with a row per reading, or to a series with times as its
        index.

        With a task, X replaces this device's data for it. Raises NetworkUnavailable if the daemon
        cannot be reached, or has no joint model.
        """
        if y is not None:
            raise ValueError("a forecaster takes no y; name the readings with column=")
        for kind in self._list_own_kinds().values() or [self._get_shared_kind()]:
            if kind not in (None, *SERIES_KINDS):
                raise ValueError(f'readings is "level", "amount", "total" or "angle", not {kind!r}')
        if self.counter and self.readings == "angle":
            raise ValueError('counter=True contradicts readings="angle"; give only one of the two')
        network = self._resolve_network()
        card = self._fetch_card(network)
        self._layout = self._find_layout(X, card, network)
        self._has_several_series = select_frame_series(X, self._layout.column) is not None
        logs = read_frame(X, self._layout)
        if card is not None and count_devices(X, self._layout) > 1:
            raise ValueError(
                "a device contributes only its own readings to a task; pass those of one device"
            )
        self._check_series_names(logs)
        self.task_ = card or self._draft_task(logs)
        self._readings = self._resample(logs, is_fit=True)
        model = self._learn(network if card or isinstance(network, SiteNetwork) else None, logs)
        self._set_model(model)
        return self

    def predict(self, X: Any = None) -> Any:
        """Return a data frame with `time`, `forecast`, `low` and `high` (90 %) for each step after
        the last reading of each device.

        The forecast is a typical value. For a total, add up the last column, `expected`. Tasks and
        pickles of version 0.5 lack it.

        X holds the readings to continue, by default those of `fit`. They may come from devices that
        the model has never seen.
        """
        frames = []
        for name, readings in self._get_readings(X).items():
            times, outlook = self._forecast(name, readings)
            frame = self._build_frame(
                name, FORECAST_COLUMNS, [times, outlook.forecast, outlook.low, outlook.high]
            )
            if outlook.expected is not None:
                frame["expected"] = outlook.expected
            frames.append(frame)
        return import_module("pandas").concat(frames, ignore_index=True)

    def find_unusual(self, X: Any = None) -> Any:
        """Return a data frame with the `time`, `kind`, `value` and `expected` value of recent
        unusual readings.

        The kinds are "spike", "stuck" and "departure". The last week is checked, or the last seven
        weeks of daily readings. X is as for `predict`.
        """
        frames = []
        for name, readings in self._get_readings(X).items():
            found = self._forecast(name, readings)[1].unusual
            times = [readings.to_datetime(each.period * readings.series.step_s) for each in found]
            values = [[getattr(each, field) for each in found] for field in UNUSUAL_COLUMNS[1:]]
            frames.append(self._build_frame(name, UNUSUAL_COLUMNS, [times, *values]))
        return import_module("pandas").concat(
            [frame for frame in frames if len(frame)] or frames[:1], ignore_index=True
        )

    @property
    def scores_(self) -> Any:
        records: dict[Any, dict[str, Any]] = {}
        for name, readings in self._get_readings(None).items():
            scores = self._forecast(name, readings)[1].scores
            records[name] = {"method": scores.best} | {
                str(method): error for method, error in scores.errors.items()
            }
        columns = ["method", "model", "last_value", "previous_cycle"]
        if get_settings(self.task_).is_mixed:
            columns.append("mixture")
        return import_module("pandas").DataFrame(
            list(records.values()), index=list(records), columns=columns
        )

    def __sklearn_is_fitted__(self) -> bool:
        return hasattr(self, "coef_")

    # Fitting

    def _get_shared_kind(self) -> ReadingKind | None:
        """Return the value of `readings` if it is one that a card can state for all devices."""
        if isinstance(self.readings, Mapping) or self.readings == "angle":
            return None
        return self.readings

    def _list_own_kinds(self) -> Mapping[str, SeriesKind]:
        """Return the kinds that apply only here, by the name or pattern of their series."""
        if isinstance(self.readings, Mapping):
            return self.readings
        if self.readings == "angle":
            return {"*": "angle"}
        return {}

    def _list_names(self, name: Any) -> list[str]:
        """Return the names by which `readings` can refer to a series or a device."""
        if self._has_several_series:
            return [str(name)]
        return [str(each) for each in (name, self._layout.column) if each is not None]

    def _check_series_names(self, logs: dict[Any, TimedValues]) -> None:
        names = [each for name in logs for each in self._list_names(name)]
        for pattern in self._list_own_kinds():
            if not any(matches(str(pattern), name) for name in names):
                raise ValueError(f"readings names {pattern!r}, but X has no such series")

    def _resolve_network(self) -> TaskNetwork | SiteNetwork | None:
        if isinstance(self.network, str):
            return Network.task(self.network)
        if self.network is not None and not isinstance(self.network, TaskNetwork | SiteNetwork):
            raise ValueError(
                "network is a task's name, Network.local(site=COLUMN) or None; a log cannot be partitioned at random"
            )
        if isinstance(self.network, SiteNetwork) and self.device not in (None, self.network.site):
            raise ValueError(
                f"device={self.device!r} contradicts the network's site={self.network.site!r}"
            )
        return self.network

    def _fetch_card(self, network: TaskNetwork | SiteNetwork | None) -> Task | None:
        """Return the card of the network's task, if it has one. Raises ValueError if the parameters
        contradict it.
        """
        card = network.card() if network is not None else None
        if card is None:
            return None
        if card.forecast is None:
            raise ValueError(f"{card.name} is not a forecast task")
        settings = card.forecast
        if self.step is not None and _to_seconds("step", self.step) != settings.step:
            raise ValueError(f"the task {card.name} has a step of {settings.step} s")
        if self._get_horizon_s(settings.step) not in (None, settings.step * settings.horizon):
            raise ValueError(f"the task {card.name} has a horizon of {settings.horizon} steps")
        if self.counter not in (None, settings.is_counter):
            raise ValueError(
                f"the task {card.name} decides whether the readings are a counter; leave out counter="
            )
        stated = "total" if settings.is_counter else settings.readings or "level"
        if self._get_shared_kind() not in (None, stated):
            raise ValueError(f"the task {card.name} has readings={stated!r}")
        return card

    def _find_layout(
        self, X: Any, card: Task | None, network: TaskNetwork | SiteNetwork | None
    ) -> FrameLayout:
        device = network.site if isinstance(network, SiteNetwork) else self.device
        preferred = [column.origin for column in card.columns] if card is not None else []
        return find_layout(X, self.time, self.column, device, preferred)

    def _draft_task(self, logs: dict[Any, TimedValues]) -> Task:
        """Build a card whose step suits the device with the most readings. Each device detects a
        counter by itself.
        """
        longest = max(logs.values(), key=lambda log: len(log.values))
        step_s = None if self.step is None else _to_seconds("step", self.step)
        choices = ForecastChoices(
            str(self._layout.column),
            step_s=step_s,
            is_counter=self.counter,
            readings=self._get_shared_kind(),
        )
        try:
            step_s = choices.step_s or choose_settings(longest, choices).step
            settings = choose_settings(
                longest, replace(choices, horizon_s=self._get_horizon_s(step_s))
            )
        except DataError as error:
            raise ValueError(append_next_step(error.sentence, error.next)) from None
        if self._has_several_series and choices.readings is None:
            settings = replace(settings, is_counter=self.counter, readings=None)
        return draft_task(
            build_columns("time", "value"),
            NO_TARGET,
            FORECAST_MODEL,
            encoding="f32",
            forecast=settings,
        )

    def _get_horizon_s(self, step_s: int) -> int | None:
        if self.horizon is None:
            return None
        if isinstance(self.horizon, int | np.integer):
            return int(self.horizon) * step_s
        return _to_seconds("horizon", self.horizon)

    def _learn(
        self, network: TaskNetwork | SiteNetwork | None, logs: dict[Any, TimedValues]
    ) -> FleetModel | None:
        """Return the model of all devices."""
        criteria = StoppingCriteria(None, self.timeout_s)
        training = {
            name: to_rows(each.series.head(count_training_periods(each.series)))
            for name, each in self._readings.items()
        }
        if isinstance(network, SiteNetwork):
            splits = {name: (rows, rows) for name, rows in training.items() if len(rows)}
            result = network.learn_by_site(self.task_, splits, criteria, lambda message: None)
        elif network is not None and (self._has_several_series or self._list_own_kinds()):
            content, mapping = encode_series(self.task_, logs, self._readings)
            result = network.learn_from_csv(self.task_, content, mapping, criteria)
        elif network is not None:
            [log] = logs.values()
            years = (log.times_s / DAY_S - DAYS_TO_2000) / YEAR_DAYS
            rows = Rows(np.column_stack([years, log.values]), np.zeros(len(years)))
            result = network.learn(
                self.task_, rows, criteria, lambda message: None, is_partial=False
            )
        else:
            return fit_pooled(self.task_, list(training.values())).fleet_model
        if result.warning is not None:
            warn_caller(result.warning)
        return fit_fleet_model(self.task_, result.statistics)

    def _load_exported(self, model: ForecastModel) -> GossipForecaster:
        """Take the model from an exported file, which holds no readings."""
        self.task_ = model.task
        self._set_model(model.fleet_model)
        self._has_several_series = may_select_several(model.task.columns[1].name)
        self._layout = FrameLayout(model.task.columns[0].origin, model.task.columns[1].name, None)
        self._readings = {}
        return self

    def _load(self, stored: StoredForecastTask, home: Path) -> GossipForecaster:
        """Take the model from a device's store, and the default readings from its data file. Raises
        DataError.
        """
        self.task_ = stored.task
        self._set_model(fit_fleet_model(stored.task, stored.statistics))
        self._layout = FrameLayout(stored.task.columns[0].origin, stored.task.columns[1].name, None)
        self._readings = {}
        self._confirmed_kinds = {
            key: kind for key, kind in stored.table.map.items() if key.endswith(KIND_KEY_SUFFIX)
        }
        if stored.table.source:
            self._load_readings(home, stored.table.source, stored.table.map)
        if self.coef_ is None:
            warn_caller(
                f"There is no model of {stored.task.name} on this device yet, so the forecasts use only its own readings."
            )
        return self

    def _load_readings(self, home: Path, source: str, mapping: dict[str, str]) -> None:
        settled = open_several(self.task_, home, source, mapping)
        if settled is None:
            self._readings = {None: read_live_log(self.task_, home, source, mapping)}
            return
        self._has_several_series = True
        self._layout = replace(
            self._layout, column=mapping.get(self._layout.column) or self._layout.column
        )
        for task, readings in read_all_series(self.task_, settled, mapping, now=get_unix_time()):
            if len(readings.series):
                self._readings[task.columns[1].name] = readings
            else:
                warn_caller(
                    f"{task.columns[1].name} has no forecast yet, because its readings do not cover a whole step."
                )

    def _set_model(self, model: FleetModel | None) -> None:
        self._model = model
        self.coef_ = None if model is None else model.coefficients

    # Forecasting

    def _resample(
        self, logs: dict[Any, TimedValues], *, is_fit: bool = False
    ) -> dict[Any, Readings]:
        own = {f"{key}{KIND_KEY_SUFFIX}": kind for key, kind in self._list_own_kinds().items()}
        resampled = {}
        for name, log in logs.items():
            settings = get_settings(self.task_)
            series = str(self._layout.column)
            if self._has_several_series:
                settings = adapt_settings(settings, str(name), series.rpartition(BY)[0])
                series = str(name)
            names = self._list_names(name)
            confirmed_kind = find_stated_kind(self._confirmed_kinds, *names)
            stated_kind = find_stated_kind(own, *names) or confirmed_kind
            resampled[name] = resample(replace(log, stated_kind=stated_kind), settings, series)
            if is_fit:
                _require_kind(resampled[name], series if name is None else str(name))
            for note in _list_notes(resampled[name], series):
                warn_caller(note if name is None else f"{name}: {note}", UserWarning)
        return resampled

    def _get_readings(self, X: Any) -> dict[Any, Readings]:
        check_is_fitted(self)
        if X is None and not self._readings:
            raise ValueError("this device has no readings for the task; pass them as X")
        if X is None:
            return self._readings
        device = self._layout.device if self._layout.device in getattr(X, "columns", ()) else None
        layout = find_layout(
            X, self.time, self.column, device, [self._layout.time, self._layout.column]
        )
        return self._resample(read_frame(X, layout))

    def _forecast(self, name: Any, readings: Readings) -> tuple[list[Any], Outlook]:
        try:
            return forecast_readings(self.task_, readings, self._model)
        except DataError as error:
            raise ValueError(
                error.sentence if name is None else f"{name}: {error.sentence}"
            ) from None

    def _build_frame(self, name: Any, columns: list[str], values: list[Any]) -> Any:
        frame = import_module("pandas").DataFrame(dict(zip(columns, values, strict=True)))
        if name is not None:
            frame.insert(0, "series" if self._has_several_series else self._layout.device, name)
        return frame


def _require_kind(readings: Readings, series: str) -> None:
    """Raise ValueError if the numbers of a series contradict the guess of its kind."""

    def format_answer(entries: Mapping[str, str]) -> str:
        return f"readings={dict.fromkeys([series], *entries.values())}"

    for doubt in readings.list_doubts(series, None):
        raise ValueError(doubt.describe(format_answer))


def _list_notes(readings: Readings, series: str) -> list[str]:
    """Return the notes on how a series was read, beginning with any doubt about its kind."""
    doubt = readings.describe_doubt(series, None)
    # The mean and the sum of a single reading are the same.
    has_one_per_step = 1.5 * readings.interval_s >= readings.series.step_s
    if doubt is None or (has_one_per_step and readings.doubt in ("unnamed", "ambiguous", "steady")):
        return list(readings.notes)
    advice = f'Confirm or correct that with readings={{{series!r}: "level"}}, "amount", "total" or "angle".'
    return [f"{doubt} {advice}", *readings.notes]


def _to_seconds(parameter: str, duration: Any) -> int:
    if isinstance(duration, str):
        duration = duration.removesuffix("d") + "D" if duration.endswith("d") else duration
    try:
        seconds: float = import_module("pandas").Timedelta(duration).total_seconds()
    except ValueError:
        seconds = 0.0
    if not seconds >= 1.0:
        raise ValueError(
            f'{parameter} is a duration such as "15min", "24h" or "7d", not {duration!r}'
        )
    return round(seconds)
