"""The REST endpoints for a device's forecast, and for the proposal of a forecast task."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from protocol.cards.forecasts import ReadingKind

from ...core.events import RowsChanged
from ...core.tasks.owner_decision import OwnerDecision
from ...home.config import load_config
from ...learning.forecasting.report import ForecastReport, SeriesKind
from ...operations.commands import submit_command
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...tabular.mapping.column_names import KIND_KEY_SUFFIX
from ...text.errors import ControlError, Exit, NotFound
from ...worker.requests import ProposeForecast
from ..auth import RequestRefused
from ..routing import json_route, parse_query, resolve_task

if TYPE_CHECKING:
    from ...core.events import TaskId
    from ...daemon.process_lifecycle import Daemon


Seconds = Annotated[int, msgspec.Meta(ge=1, le=2**31)]


class Forecast(ForecastReport, ResponseModel, frozen=True):
    """A forecast for each step after the last reading, with its `summary`, the `recent` readings
    and `notes` on how the file was read.
    """


class ForecastQuery(RequestModel, frozen=True):
    """The name of the only `series` to return, if the task has several."""

    series: str | None = None


class ForecastChoices(RequestModel, frozen=True):
    """The column to forecast, or a selection such as "*.temperature" or "state by entity_id". The
    rest is inferred if null. `map` holds the answers to doubts about the file.
    """

    column: str
    time_column: str | None = None
    step_s: Seconds | None = None
    horizon_s: Seconds | None = None
    is_counter: bool | None = None
    readings: ReadingKind | None = None
    map: dict[str, str] = msgspec.field(default_factory=dict)


class KindQuestion(ResponseModel, frozen=True):
    """A `series` whose kind is only a `guess`, with a `warning` and each kind's consequence."""

    series: str
    guess: SeriesKind
    warning: str
    consequences: dict[str, str]


class ForecastProposal(ResponseModel, frozen=True):
    """A `card` that needs only a name for `POST /tasks/plan`, `notes` on what was inferred, and the
    `questions` that the owner should answer.
    """

    card: dict[str, Any]
    notes: list[str]
    questions: list[KindQuestion]


class KindChoice(RequestModel, frozen=True):
    """The kind with which this device should read a `series` of a forecast."""

    series: str
    kind: SeriesKind


class ChosenKind(ResponseModel, frozen=True):
    """The kind with which this device now reads a series."""

    series: str
    kind: SeriesKind


class MixtureChoice(RequestModel, frozen=True):
    """Whether this device serves the mixture for a task that version 0.5 created."""

    serves_mixture: bool


class ServedForecast(ResponseModel, frozen=True):
    """Whether this device now serves the mixture."""

    serves_mixture: bool


def _resolve_forecast_task(daemon: Daemon, request: Request) -> tuple[TaskId, Mapping[str, Any]]:
    """Return the id and the card of the request's task, which must be a forecast in which this
    device takes part.
    """
    task, card = resolve_task(daemon, request)
    if "forecast" not in card:
        raise ControlError(
            f"{card['name']} is not a forecast task.",
            "chinwag task new NAME --forecast COLUMN",
            Exit.USAGE,
        )
    if card["decision"] != OwnerDecision.ACCEPTED:
        raise RequestRefused(
            409,
            f"This device does not take part in {card['name']}.",
            "chinwag task list",
            Exit.FAILED,
        )
    return task, card


def _refuse_series(task: str, series: str) -> ControlError:
    return NotFound(f"{task} has no forecast of {series}.", "chinwag forecast")


def routes(daemon: Daemon) -> list[Route]:
    async def get_forecast(request: Request) -> Forecast:
        """Return the forecast for each step after this device's last reading, with its scores and
        the unusual readings.
        """
        task, card = _resolve_forecast_task(daemon, request)
        report = await daemon.forecasts.get(task)
        name = parse_query(request, ForecastQuery).series
        selected = report if name is None else report.select(name)
        if selected is None:
            raise _refuse_series(card["name"], str(name))
        now = daemon.clock.now()
        series = [
            msgspec.structs.replace(each, summary=each.summary.as_of(now))
            for each in selected.series
        ]
        selected = msgspec.structs.replace(
            selected, summary=selected.summary.as_of(now), series=series
        )
        return Forecast(**msgspec.structs.asdict(selected))

    async def use(request: Request, choice: MixtureChoice) -> ServedForecast:
        """Switch a forecast task of version 0.5 to the mixture on this device, or back. Newer tasks
        always serve the mixture.
        """
        task, card = _resolve_forecast_task(daemon, request)
        if card["forecast"].get("is_mixed") and not choice.serves_mixture:
            raise ControlError(f"{card['name']} always serves the mixture.", None, Exit.USAGE)
        before = daemon.sources.table(task, card["name"])
        table = msgspec.structs.replace(before, serves_mixture=choice.serves_mixture)
        daemon.tables.save(task, card["name"], before, table)
        return ServedForecast(serves_mixture=choice.serves_mixture)

    async def set_kind(request: Request, choice: KindChoice) -> ChosenKind:
        """State what a series measures on this device. The task then reads its log again."""
        task, card = _resolve_forecast_task(daemon, request)
        report = await daemon.forecasts.get(task)
        if report.select(choice.series) is None:
            raise _refuse_series(card["name"], choice.series)
        async with daemon.history.get_lock(task):
            before = daemon.sources.table(task, card["name"])
            mapping = before.map | {choice.series + KIND_KEY_SUFFIX: choice.kind}
            table = msgspec.structs.replace(before, map=mapping)
            await daemon.try_rows(task, table)
            daemon.tables.save(task, card["name"], before, table)
            await submit_command(daemon, RowsChanged(task))
        return ChosenKind(series=choice.series, kind=choice.kind)

    async def propose(request: Request, choices: ForecastChoices) -> Mapping[str, Any]:
        """Propose a forecast task for a column of the default dataset. Nothing is created."""
        from ...tabular.series import forecast_proposal

        source = load_config(daemon.home).rows.source
        if source is None:
            raise ControlError(
                "This device has no default dataset.", "chinwag init --data FILE", Exit.SCHEMA
            )
        fields = msgspec.structs.asdict(choices)
        mapping = fields.pop("map")
        job = ProposeForecast(source, forecast_proposal.ForecastChoices(**fields), mapping)
        return (await daemon.read_file(job)).to_json()

    return [
        json_route(
            "GET", "/forecast/{id}", get_forecast, query=ForecastQuery, command="chinwag forecast"
        ),
        json_route("POST", "/forecast/{id}/use", use, command="chinwag model use"),
        json_route("POST", "/forecast/{id}/readings", set_kind, command="chinwag data map"),
        json_route(
            "POST", "/forecasts/proposal", propose, ForecastProposal, command="chinwag task new"
        ),
    ]
