"""The trainer's jobs for forecasts.

A forecast reads the file by itself, so it does not wait for the task's rows to be opened, and it
also works while sharing is paused. The daemon continues it with a `LiveForecast`.
"""

from __future__ import annotations

import time
from dataclasses import asdict
from typing import Any

import msgspec
from numpy.typing import NDArray

from protocol.tensors import Arrays

from ..learning.forecasting.outlook import count_needed_periods
from ..learning.models.forecast import get_settings
from ..tabular.new_task_request import propose_card
from ..tabular.profiling.dataset_profile import profile_source
from ..tabular.series.forecast_proposal import build_proposal
from ..tabular.series.readings import order_log, parse_log, resample_for_task
from ..tabular.series.recent_readings import RecentReadings
from ..tabular.series.series_selection import find_selection
from .dataset_registration import add_saved_recodes
from .forecast_reports import (
    build_report,
    fit_from_arrays,
    note_incomplete_line,
    open_served_task,
)
from .live_logs import encode_state, open_live_log
from .remembered_headers import restore_header
from .requests import ComputeForecast, ForecastComputed, ForecastProposed, ProposeForecast
from .series_forecasts import forecast_all_series


def compute_forecast(
    job: ComputeForecast, arrays: Arrays, home: str | None
) -> tuple[Arrays, ForecastComputed]:
    """Read a log in full, and return its tail and its forecast. Raises DataError."""
    began = time.process_time()
    card = open_served_task(job)
    settled, tail = open_live_log(card, home, job.source, job.mapping)
    if find_selection(card, settled.table.names, job.mapping) is not None:
        encoded, tails = forecast_all_series(
            card,
            settled,
            job.mapping,
            fit_from_arrays(card, arrays),
            tail,
            is_copy=job.is_copy,
        )
        return tails, ForecastComputed(encoded, time.process_time() - began)
    log = parse_log(card, settled, job.mapping)
    now = time.time()
    readings = resample_for_task(order_log(log), card, now)
    report = build_report(
        card,
        note_incomplete_line(readings, settled),
        fit_from_arrays(card, arrays),
        is_copy=job.is_copy,
    )
    outputs: dict[str, NDArray[Any]] = {}
    if tail is not None:
        recent = RecentReadings.from_full_read(
            card, log, readings, count_needed_periods(get_settings(card)), now
        )
        outputs["tail"] = encode_state((tail, recent))
    return outputs, ForecastComputed(msgspec.json.encode(report), time.process_time() - began)


def propose_forecast(job: ProposeForecast, home: str) -> ForecastProposed:
    """Return the request for a new forecast task on a source, without its name, and notes on what
    was chosen.
    """
    recodes = add_saved_recodes(home, job.source, {"map": job.mapping})["map"]
    source = restore_header(home, job.source)
    profile = profile_source(source, overrides=recodes)
    proposal = build_proposal(profile, job.choices, recodes)
    return ForecastProposed(
        card=propose_card(proposal.fields) | {"forecast": asdict(proposal.settings)},
        notes=list(proposal.fields.notes),
        questions=[asdict(question) for question in proposal.questions],
    )
