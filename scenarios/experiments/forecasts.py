"""Forecast experiments, in which each peer holds a log of readings.

A peer trains on its log without the latest periods, as a device does. Its score is the model's
*skill* on those periods: one minus its mean absolute error relative to that of the better naive
forecast. With `[protocol] mixture`, it is the skill of the served mixture.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from statistics import fmean
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.forecasting.methods import count_training_periods
from peer.learning.forecasting.series import Series
from peer.learning.models.forecast import fit_pooled, to_rows
from peer.tabular.io.file_listing import list_files
from peer.tabular.profiling.dataset_profile import profile_source
from peer.tabular.series.forecast_proposal import ForecastChoices, build_columns, propose_forecast
from peer.tabular.series.readings import read_readings
from protocol.cards.forecasts import FORECAST_MODEL, HOUR_S, Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task, replace_task
from protocol.cards.tasks import Task

from ..datasets import SYNTHETIC_SOURCE, Dataset
from ..release_defaults import Release
from ..settings import Data, Protocol
from ..sources.site_order import name_files, order_names
from ..sources.synthetic_readings import generate_load

SYNTHETIC_HOURS: Final = 30 * 24
SYNTHETIC_HORIZON: Final = 24


def load_logs(
    data: Data,
    protocol: Protocol,
    folder: str,
    n_peers: int,
    late_share: float,
    rng: np.random.Generator,
    release: Release | None = None,
) -> Dataset:
    """Return one log for each CSV file, or `n_peers` synthetic ones. Raises DataError or WireError.

    The batches hold the training periods of each log, and the site tests all of its periods.
    """
    sites: tuple[str, ...] = ()
    if data.source == SYNTHETIC_SOURCE:
        task = _draft(Forecast(HOUR_S, SYNTHETIC_HORIZON), protocol)
        hours = np.arange(data.rows or SYNTHETIC_HOURS)
        logs = [Series(HOUR_S, hours, generate_load(len(hours), rng)) for _ in range(n_peers)]
    else:
        task, logs, sites = _read_logs(data, protocol, folder, release)
    first_late = len(logs) - round(late_share * len(logs))
    limits = [data.rows] * first_late + [data.late_rows or data.rows] * (len(logs) - first_late)
    logs = [_keep_latest(log, limit) for log, limit in zip(logs, limits, strict=True)]
    if min(map(len, logs)) < 2:
        raise DataError("[data] source: every log needs at least two periods.")
    tests = tuple(map(to_rows, logs))
    return Dataset(
        task,
        tuple(to_rows(log.head(count_training_periods(log))) for log in logs),
        tests[0],
        tests,
        sites=sites,
    )


def score_baselines(dataset: Dataset) -> tuple[dict[str, float], tuple[float, ...]]:
    """Return the mean skills of the models "alone" and "pooled", and each peer's skill alone."""
    alone = tuple(
        _score(dataset.task, [train], [test])
        for train, test in zip(dataset.batches, dataset.site_tests, strict=True)
    )
    pooled = _score(dataset.task, list(dataset.batches), list(dataset.site_tests))
    return {"alone": round(fmean(alone), 9), "pooled": pooled}, alone


def _score(task: Task, training: list[Rows], tests: list[Rows]) -> float:
    model = fit_pooled(task, training)
    return round(fmean(map(model.score, tests)), 9)


def _read_logs(
    data: Data, protocol: Protocol, folder: str, release: Release | None
) -> tuple[Task, list[Series], tuple[str, ...]]:
    """Return the task, and the logs and their names in the order of the peers."""
    path = Path(folder) / Path(data.source).expanduser()
    files = [str(file) for file in sorted(list_files(path) or [path]) if file.is_file()]
    if not files or data.target is None:
        raise DataError(
            '[data] partition = "logs" needs source = "synthetic", or one CSV file per peer and the target to forecast.'
        )
    files = [files[index] for index in order_names(name_files(files), release)]
    fields, settings = propose_forecast(profile_source(files[0]), ForecastChoices(data.target), {})
    task = replace_task(_draft(settings, protocol), columns=fields.columns)
    return task, [read_readings(task, file, {}).series for file in files], name_files(files)


def _draft(settings: Forecast, protocol: Protocol) -> Task:
    settings = replace(
        settings, horizon=protocol.horizon or settings.horizon, is_mixed=protocol.mixture or None
    )
    columns = build_columns("time", "value")
    return draft_task(
        columns,
        NO_TARGET,
        FORECAST_MODEL,
        protocol.alpha,
        name="scenario",
        encoding="f32",
        forecast=settings,
    )


def _keep_latest(log: Series, count: int | None) -> Series:
    if count is None or count >= len(log):
        return log
    return log.between(int(log.periods[-count]), int(log.periods[-1]))
