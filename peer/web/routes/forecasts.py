"""The REST endpoints for a device's forecast, and for the proposal of a forecast task."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from protocol.forecasts import ReadingKind

from ...api_client import ControlError, Exit
from ...home.config import load_config
from ...learning.forecasting.report import ForecastReport
from ..auth import RequestRefused
from ..requests import RequestModel
from ..responses import ResponseModel
from ..routing import json_route, parse_query, read_json_body, resolve_task

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


Seconds = Annotated[int, msgspec.Meta(ge=1, le=2**31)]


class Forecast(ForecastReport, ResponseModel, frozen=True):
    """A forecast for each step after the last reading, with its `summary`, the `recent` readings and `notes` on how the file was read."""


class ForecastQuery(RequestModel, frozen=True):
    """The name of the only `series` to return, if the task has several."""

    series: str | None = None


class ForecastChoices(RequestModel, frozen=True):
    """The column to forecast, or a selection such as "*.temperature" or "state by entity_id". The rest is inferred if null."""

    column: str
    time_column: str | None = None
    step_s: Seconds | None = None
    horizon_s: Seconds | None = None
    is_counter: bool | None = None
    readings: ReadingKind | None = None


class ForecastProposal(ResponseModel, frozen=True):
    """A `card` that needs only a name for `POST /tasks/plan`, and `notes` on what was inferred."""

    card: dict[str, Any]
    notes: list[str]


def routes(daemon: Daemon) -> list[Route]:
    async def get_forecast(request: Request) -> Mapping[str, Any]:
        """Return the forecast for each step after this device's last reading, with its scores and the unusual readings."""
        task, card = resolve_task(daemon, request)
        if "forecast" not in card:
            raise ControlError(f"{card['name']} is not a forecast task.", "chinwag task new NAME --forecast COLUMN", Exit.USAGE)
        if card["decision"] != "accepted":
            raise RequestRefused(409, f"This device does not take part in {card['name']}.", "chinwag task list", Exit.FAILED)
        report = await daemon.forecasts.get(task)
        name = parse_query(request, ForecastQuery).series
        selected = report if name is None else report.select(name)
        if selected is None:
            raise RequestRefused(404, f"{card['name']} has no forecast of {name}.", "chinwag forecast", Exit.USAGE)
        now = daemon.clock.now()
        series = [msgspec.structs.replace(each, summary=each.summary.as_of(now)) for each in selected.series]
        return msgspec.structs.asdict(selected) | {"summary": selected.summary.as_of(now), "series": series}

    async def propose(request: Request) -> Mapping[str, Any]:
        """Propose a forecast task for a column of the default dataset. Nothing is created."""
        choices = await read_json_body(request, ForecastChoices)
        source = load_config(daemon.home).rows.source
        if source is None:
            raise ControlError("This device has no default dataset.", "chinwag init --data FILE", Exit.SCHEMA)
        return await daemon.read_file("forecasts.propose", {"source": source, "choices": msgspec.structs.asdict(choices)})

    return [
        json_route("GET", "/forecast/{id}", get_forecast, Forecast, query=ForecastQuery, command="chinwag forecast"),
        json_route("POST", "/forecasts/proposal", propose, ForecastProposal, takes=ForecastChoices, command="chinwag task new"),
    ]
