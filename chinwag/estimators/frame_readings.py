"""Logs of readings in data frames, for `GossipForecaster`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from importlib import import_module
from typing import Any

from peer.learning.errors import DataError
from peer.tabular.dates.date_formats import DateFormatDetector
from peer.tabular.dates.split_timestamps import holds_time_of_day
from peer.tabular.dates.time_zones import add_time_zones
from peer.tabular.mapping.column_names import KIND_KEY_SUFFIX
from peer.tabular.series.forecast_proposal import build_columns
from peer.tabular.series.mixed_series import MixedSeries, may_label_series
from peer.tabular.series.readings import Readings, TimedValues, read_timed_values
from peer.tabular.series.series_logs import MAX_SERIES
from peer.tabular.series.series_selection import BY, OR, Selection, select_series
from peer.text.user_messages import get_plain_text
from protocol.cards.forecasts import DAY_S, FORECAST_MODEL, Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Task

from ..caller_warnings import warn_caller
from ..dataframe_encoding import build_memory_source, find_time_zone, require_clear_text

SAMPLE_CELLS = 200
"""Number of cells from which a text column is recognized as times."""


@dataclass(frozen=True, slots=True)
class FrameLayout:
    """The labels of a frame's columns with the times, the readings and the devices. `time` is None
    if the index holds the times.
    """

    time: Any
    column: Any
    device: Any


def find_layout(
    X: Any, time: Any, column: Any, device: Any, preferred: Sequence[Any] = ()
) -> FrameLayout:
    """Complete the labels that are None. `preferred` holds labels for the times and the readings,
    which are used if X has them.

    Raises ValueError if a column is absent or cannot be chosen.
    """
    pd = import_module("pandas")
    frame = _to_frame(X)
    if isinstance(column, list):
        for label in column:
            if "*" not in label and label not in frame.columns:
                raise ValueError(f"X has no column {label!r}")
        column = OR.join(column)
    if preferred and column is None and select_frame_series(frame, preferred[1]):
        column = preferred[1]
    single_column = None if select_frame_series(frame, column) else column
    for label in (time, single_column, device):
        if label is not None and label not in frame.columns:
            raise ValueError(
                f"X has no column {label!r}; it has {', '.join(map(str, frame.columns[:12]))}"
            )
    if preferred and time is None and preferred[0] in frame.columns:
        time = preferred[0]
    if preferred and column is None and preferred[1] in frame.columns:
        column = preferred[1]

    others = [label for label in frame.columns if label not in (time, column, device)]
    if time is None and not isinstance(frame.index, pd.DatetimeIndex):
        time = _choose_only(
            [label for label in others if _holds_times(frame[label])], "column of times", "time"
        )
    if column is None:
        numeric = [label for label in others if pd.api.types.is_numeric_dtype(frame[label])]
        column = _choose_only(numeric, "numeric column", "column")
    return FrameLayout(time, column, device)


def select_frame_series(X: Any, column: Any) -> Selection | None:
    """Return the series of X that `column` selects, or None if it does not select several."""
    if not isinstance(column, str):
        return None
    return select_series(
        column, [label for label in _to_frame(X).columns if isinstance(label, str)]
    )


def read_frame(X: Any, layout: FrameLayout) -> dict[Any, TimedValues]:
    """Return each device's readings, or those of the only one under the key None. Raises ValueError
    if one has no usable rows.
    """
    frame = _to_frame(X)
    if not len(frame):
        raise ValueError("X has no rows")
    selection = select_frame_series(frame, layout.column)
    if selection is not None:
        return _read_selection(frame, layout, selection)
    if layout.device is None:
        return {None: _read_log(frame, layout, "X")}
    if frame[layout.device].isna().any():
        raise ValueError(f"{layout.device} is missing in some rows")
    return {
        name: _read_log(rows, layout, str(name))
        for name, rows in frame.groupby(layout.device, sort=False, observed=True)
    }


def count_devices(X: Any, layout: FrameLayout) -> int:
    """Return the number of devices whose readings X holds."""
    if layout.device is None:
        return 1
    return int(_to_frame(X)[layout.device].nunique())


def encode_series(
    task: Task, logs: Mapping[Any, TimedValues], readings: Mapping[Any, Readings]
) -> tuple[bytes, dict[str, str]]:
    """Return some series as a CSV file with a row per reading, and the mapping through which a task
    reads each with the kind that it has in `readings`.
    """
    pd = import_module("pandas")
    time_name = task.columns[0].origin
    value_name = task.columns[1].name
    frames = []
    mapping = {value_name: "value" if None in logs else f"value{BY}series"}
    for name, log in logs.items():
        series = value_name if name is None else str(name)
        times = log.times_s.astype("datetime64[s]")
        frames.append(pd.DataFrame({time_name: times, "series": series, "value": log.values}))
        mapping[series + KIND_KEY_SUFFIX] = readings[name].kind
    table = pd.concat(frames).sort_values(time_name, kind="stable")
    return table.to_csv(index=False).encode(), mapping


def _read_selection(
    frame: Any, layout: FrameLayout, selection: Selection
) -> dict[Any, TimedValues]:
    """Return the readings of each selected series that has any, by the name that a task gives
    it.
    """
    _check_series_count(frame, layout, selection)
    logs = {}
    for column in selection.columns:
        rows = frame[frame[column].notna()]
        if column in (layout.time, layout.device) or not len(rows):
            continue
        for label, log in read_frame(
            rows, FrameLayout(layout.time, column, selection.by or layout.device)
        ).items():
            if label is None:
                logs[column] = log
            elif len(selection.columns) == 1:
                logs[str(label)] = log
            else:
                logs[f"{label}.{column}"] = log
    if not logs:
        raise ValueError(f"X has no readings in {layout.column}")
    return logs


def _check_series_count(frame: Any, layout: FrameLayout, selection: Selection) -> None:
    """Raise ValueError if a selection has more series than a task accepts."""
    columns = [name for name in selection.columns if name not in (layout.time, layout.device)]
    has_reading = frame[columns].notna()
    if selection.by is None:
        count = has_reading.any().sum()
    else:
        count = has_reading.groupby(frame[selection.by].array, observed=True).any().sum().sum()
    if count > MAX_SERIES:
        raise ValueError(
            f"X has more than {MAX_SERIES:,} series; select fewer, or check the column that names the sensors"
        )


def _read_log(frame: Any, layout: FrameLayout, label: str) -> TimedValues:
    """Read one device's rows with the loader for files, so that text is understood in the same
    way.
    """
    times = frame.index if layout.time is None else frame[layout.time]
    log = import_module("pandas").DataFrame(
        {"time": times.array, "value": frame[layout.column].array}
    )
    for name in _list_context_columns(frame, layout):
        # The names "time" and "value" are taken.
        free_name = f"{name} of day" if str(name).casefold() in ("time", "value") else str(name)
        log[free_name] = frame[name].astype(str).array
    probe = draft_task(
        build_columns("time", "value"), NO_TARGET, FORECAST_MODEL, forecast=Forecast(DAY_S, 1)
    )
    zone = find_time_zone(log["time"])
    mapping = add_time_zones({}, {"time": zone} if zone else {})
    try:
        timed = read_timed_values(
            probe, build_memory_source(log, tuple(log.columns), label), mapping
        )
    except MixedSeries as error:
        raise ValueError(
            f"{error.sentence} Name the column that separates them with device=, or select one series."
        ) from None
    except DataError as error:
        raise ValueError(error.sentence) from None
    require_clear_text(note for note in timed.notes if getattr(note, "column", None) == "time")
    for note in timed.notes:
        # The commands that the notes suggest apply only to files.
        warn_caller(get_plain_text(note), UserWarning)
    return replace(timed, notes=())


def _list_context_columns(frame: Any, layout: FrameLayout) -> list[Any]:
    """Return the labels of the other columns that hold a time of day, which may complete a column
    of dates, or may name a sensor.
    """
    labels = []
    for label, column in frame.head(SAMPLE_CELLS).items():
        cells = [str(cell) for cell in column.dropna()]
        if label in (layout.time, layout.column, layout.device):
            continue
        if holds_time_of_day(str(label), cells) or may_label_series(str(label), cells):
            labels.append(label)
    return labels


def _to_frame(X: Any) -> Any:
    pd = import_module("pandas")
    if isinstance(X, pd.Series):
        return X.to_frame("value" if X.name is None else X.name)
    if isinstance(X, pd.DataFrame):
        return X
    if hasattr(X, "to_pandas"):
        return X.to_pandas()
    raise ValueError(
        "X is a data frame with times and readings, or a series with times as its index"
    )


def _holds_times(column: Any) -> bool:
    types = import_module("pandas").api.types
    if types.is_datetime64_any_dtype(column):
        return True
    if types.is_numeric_dtype(column):
        return False
    detector = DateFormatDetector()
    detector.add([str(cell) for cell in column.dropna().head(SAMPLE_CELLS)])
    return detector.form is not None and detector.form.has_date


def _choose_only(labels: list[Any], description: str, parameter: str) -> Any:
    if not labels:
        raise ValueError(f"X has no {description}; name one with {parameter}=")
    if len(labels) > 1:
        raise ValueError(
            f"X has more than one {description} ({', '.join(map(str, labels[:6]))}); name one with {parameter}="
        )
    return labels[0]
