"""REST endpoints that profile and upload the local data file and preview it for a task."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec import UNSET, UnsetType
from starlette.requests import Request
from starlette.routing import Route

from protocol.cards.task_definitions import TaskDefinitions

from ...core.events import TaskId
from ...core.tasks.owner_decision import OwnerDecision
from ...local_api.api_client import check_task_supported
from ...operations.acceptance.joining import plan_table
from ...operations.acceptance.notes import describe_carried_choices
from ...operations.acceptance.planning import plan_acceptance
from ...operations.descriptions.noise_forecast import NoiseForecast, forecast_noise
from ...schemas.grant_schemas import AcceptanceOnTerms
from ...schemas.requests import RequestModel
from ...schemas.responses import Number, ResponseModel
from ...tabular.encoding.row_display import EMPTY_PREVIEW
from ...tabular.io.source_spec import Source
from ...tabular.profiling.rare_classes import ClassChoice
from ...text.errors import ControlError
from ...text.reading_doubt import ReadingDoubt
from ..routing import json_route, parse_query, resolve_task
from . import dataset_registry, default_updates, withheld_columns
from .boosting_privacy_limits import enforce_tree_limits
from .uploads import TableLayout, UploadQuery, receive_upload

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class FileName(RequestModel, frozen=True):
    """Query parameters of an upload. `name` is the file name, whose extension identifies the
    format.
    """

    name: str = "rows"


class ColumnMapping(ResponseModel, frozen=True):
    """The file and the entries by which a task's columns and values would be read, as in
    `chinwag data map`. `notes` says what is carried over from earlier decisions.
    """

    source: str | None
    map: dict[str, str]
    notes: list[str]
    former_dataset: str | None
    """The id of the dataset with which this device has last accepted a task of this name."""


class Aim(RequestModel, frozen=True):
    """A request to choose the data file's target column and override how its cells are parsed.

    `kinds` overrides column types. `map` substitutes cell values, as in {"temp:1.476": "1476"}. An
    empty string removes an earlier override.
    """

    target: str
    kinds: dict[str, str] = msgspec.field(default_factory=dict)
    map: dict[str, str] = msgspec.field(default_factory=dict)


class FoundColumn(ResponseModel, frozen=True):
    """The profile of one column of the data file.

    `holds` is the detailed type. `texts` and `parts` list the categories or date components that
    would be encoded. `histogram` counts rows in equal-width bins. `is_used` is true if a new task
    would use the column.
    """

    name: str
    kind: Literal["number", "text", "counter"]
    holds: str
    unit: str | None
    missing: int
    low: Number
    high: Number
    mean: Number
    distinct: int
    texts: list[str]
    parts: list[str]
    histogram: list[int]
    tree_categories: list[str]
    is_used: bool
    uncovered_parts: list[str]
    """The date components that are left out of `parts`, because the rows do not cover their
    cycle.
    """
    date_range: str
    """The first and last date without placeholders, or an empty string for other columns."""
    has_placeholders: bool
    n_frequent: int
    """For a column with `tree_categories`, the number of all its frequent values."""
    is_derived: bool | UnsetType = UNSET
    is_leaking: bool | UnsetType = UNSET
    """With definitions, whether the column would give away the target."""


class Choice(ResponseModel, frozen=True):
    """An ambiguity found while parsing a data file.

    `note` describes the chosen interpretation and `otherwise` the alternative. Posting `kinds` and
    `map` to `/data/target` selects the alternative.
    """

    note: str
    otherwise: str
    kinds: dict[str, str]
    map: dict[str, str]


class LayoutChoice(ResponseModel, frozen=True):
    """A suggested change to how a data file is read, such as pivoting it from long to wide format.

    `note` gives the reason. To apply it, set `option` to `value` in a request to `/data/layout`.
    """

    note: str
    option: Literal["header", "pivot", "carry"]
    value: str


class Said(ResponseModel, frozen=True):
    """The owner's corrections to how a data file is parsed: column types (`kinds`) and cell value
    substitutions (`map`).

    Clients pass `map` along when they accept a task with this data.
    """

    kinds: dict[str, str]
    map: dict[str, str]


class CardColumn(ResponseModel, frozen=True):
    name: str
    is_gappy: bool
    unit: str | None
    low: Number
    high: Number
    is_category: bool | UnsetType = UNSET
    source: str | UnsetType = UNSET
    texts: list[str] | UnsetType = UNSET
    is_other: bool | UnsetType = UNSET
    part: str | UnsetType = UNSET


class CardTarget(ResponseModel, frozen=True):
    name: str
    classes: list[str]
    low: float | UnsetType = UNSET
    high: float | UnsetType = UNSET


class Card(ResponseModel, frozen=True):
    """A task definition suggested from the local data file. With a name and a description added, it
    is a valid body for `POST /tasks`.
    """

    columns: list[CardColumn]
    target: CardTarget
    model: str
    alpha: float
    definitions: TaskDefinitions | UnsetType = UNSET
    local_columns: list[str] | UnsetType = UNSET


class Report(ResponseModel, frozen=True):
    """The profile of the data file.

    `classes` counts the rows of each target class. `card` is a proposed task, or null with the
    reason in `obstacle`. `remarks` and `choices` regroup `problems` and `notes`. `unfit` gives the
    reason for each task that keeps using the previous file. `layout` holds the header and reshaping
    options in use.
    """

    source: str
    rows: int
    columns: list[FoundColumn]
    target: str | None
    classes: dict[str, int]
    suggested: str | None
    problems: list[str]
    notes: list[str]
    units: dict[str, str]
    remarks: list[str]
    left_out: list[str]
    """The remarks on columns that are not used."""
    choices: list[Choice]
    said: Said
    dataset: str | None
    """The id of the file's privacy budget, or null if the file has not been read since its
    upload.
    """
    layout: dict[str, str]
    first_rows: list[list[str]]
    """The cells of the first rows as they were read, in the order of `columns`."""
    layout_choices: list[LayoutChoice]
    questions: list[ReadingDoubt]
    """The open questions about the file. Those with a `source` are answered at `/datasets`."""
    card: Card | None
    obstacle: str | None
    unfit: dict[str, str]
    extensible_columns: list[CardColumn] | UnsetType = UNSET
    """Further columns for `card` that have one category here. `/tasks/plan` keeps them only on
    extensible cards.
    """
    tree_columns: list[CardColumn] | UnsetType = UNSET
    """Further columns for `card` with so many categories that only boosted trees use them."""
    class_choices: list[ClassChoice] | UnsetType = UNSET
    """The target's labels in the order of a card. `card` omits the rare ones."""
    sheet: str | UnsetType = UNSET
    sheets: list[str] | UnsetType = UNSET
    """The sheets of a workbook that has several. `sheet` is the one that was read."""


class OwnData(ResponseModel, frozen=True):
    """The state of the default data file.

    `data` is null if there is no file, if it is unreadable (see `error` and `next`) or if it is
    still `reading`. `others` maps the id of each task that uses a different file to that file's
    name. `is_copy` is true if the file is a stored upload. `source` is its full path with any sheet
    and layout options, as other routes take it. `layout` holds those options, as `/data/layout`
    takes them.
    """

    data: Report | None
    reading: bool
    error: str | None
    next: str | None
    others: dict[str, str]
    is_copy: bool
    source: str | UnsetType = UNSET
    layout: dict[str, str] | UnsetType = UNSET


class Understood(ResponseModel, frozen=True):
    data: Report


class UnmatchedValue(ResponseModel, frozen=True):
    """A category or class label that occurs in the local data but not in the task definition.

    A column mapping entry {"column:value": choice} replaces it with one of `choices`.
    """

    column: str
    value: str
    rows: int
    choices: list[str]
    meaning: str | UnsetType = UNSET
    """The choice that the mapping already makes."""


class UnitQuestion(ResponseModel, frozen=True):
    """A column that the local data has in the unit `given`, and the card in the unit `wanted`.

    The mapping entry {"column: unit": declaration} confirms the conversion. The word FACTOR in it
    must be replaced by a number.
    """

    column: str
    given: str
    wanted: str
    declaration: str


class Preview(ResponseModel, frozen=True):
    """A preview of the local data as a task would read it.

    `columns` lists the file's columns under the task's names where they match, `map` gives local
    names that differ, and `used` lists the columns that are read. `three` holds the latest rows. If
    the data does not fit, `error` and `next` give the reason and the fix, `missing` lists absent
    columns and `suggested` proposes local matches. `refusal` explains why the task exceeds the
    owner's limits on boosted trees. A differentially private task has a `forecast`, and the id of
    the `dataset` whose budget it would spend.
    """

    source: str | None
    rows: int
    columns: list[str]
    map: dict[str, str]
    used: list[str]
    three: list[list[str]]
    notes: list[str]
    error: str | None
    next: str | None
    missing: list[str]
    suggested: dict[str, str]
    unmatched: list[UnmatchedValue] | UnsetType = UNSET
    units: list[UnitQuestion] | UnsetType = UNSET
    absent_targets: list[str] | UnsetType = UNSET
    """In a task with several targets, those that the file lacks and can do without."""
    carried: list[str] | UnsetType = UNSET
    """Notes on the restrictions that an acceptance would carry over."""
    withheld: list[str] | UnsetType = UNSET
    """The task's columns that this device keeps from it."""
    refusal: str | UnsetType = UNSET
    dataset: str | UnsetType = UNSET
    forecast: NoiseForecast | UnsetType = UNSET


def routes(daemon: Daemon) -> list[Route]:
    async def get_profile(request: Request) -> Mapping[str, Any]:
        """Return the profile of this device's data file."""
        profile = {
            **await daemon.data_file.get_profile(),
            "others": daemon.tables.list_other_files(),
            "is_copy": daemon.data_file.is_copy,
        }
        source = daemon.sources.load_defaults().source
        if not source:
            return profile
        parsed = Source.parse(source)
        layout = {**parsed.layout, "sheet": parsed.part}
        chosen = {name: layout[name] for name in TableLayout.__struct_fields__ if layout.get(name)}
        return profile | {"source": source, "layout": chosen}

    async def delete_copy(request: Request) -> Mapping[str, Any]:
        """Delete the stored copy of an uploaded table. This is refused while an accepted task reads
        it.
        """
        accepted = {
            TaskId(bytes.fromhex(task["id"])): task["name"]
            for task in daemon.tasks()
            if task["decision"] == OwnerDecision.ACCEPTED
        }
        await daemon.data_file.delete_copy(accepted)
        return await get_profile(request)

    async def upload(request: Request) -> Mapping[str, Any]:
        """Upload the request body as this device's new data file.

        The limit is 256 MiB. If the file is not a table, nothing changes.
        """
        is_newer = parse_query(request, UploadQuery).is_newer
        store = partial(daemon.data_file.upload, is_newer=is_newer)
        return {"data": await receive_upload(request, store)}

    async def set_target(request: Request, params: Aim) -> Mapping[str, Any]:
        """Set the target column and correct inferred column types."""
        return {
            "data": await daemon.data_file.set_target(
                params.target, {"kinds": params.kinds, "map": params.map}
            )
        }

    async def set_layout(request: Request, layout: TableLayout) -> Mapping[str, Any]:
        """Read the data file from another sheet, with another header, pivoted, or with baseline
        values carried to later rows.
        """
        return {"data": await daemon.data_file.set_layout(layout.options, layout.sheet)}

    return [
        json_route("GET", "/data", get_profile, OwnData, command="chinwag data check"),
        json_route(
            "POST",
            "/data",
            upload,
            Understood,
            takes="application/octet-stream",
            query=UploadQuery,
            command="chinwag init --data",
        ),
        json_route("POST", "/data/delete", delete_copy, OwnData, command=None),
        json_route("POST", "/data/target", set_target, Understood, command="chinwag init --target"),
        json_route("POST", "/data/layout", set_layout, Understood, command="chinwag init --header"),
        *_create_preview_routes(daemon),
        *dataset_registry.routes(daemon),
        *default_updates.routes(daemon),
        *withheld_columns.routes(daemon),
    ]


def _create_preview_routes(daemon: Daemon) -> list[Route]:
    async def preview(request: Request) -> Mapping[str, Any]:
        """Preview three local rows as the task would read them, or explain why they do not fit."""
        return await build_preview(request, AcceptanceOnTerms())

    async def preview_with(request: Request, params: AcceptanceOnTerms) -> Mapping[str, Any]:
        """Preview a task's data with a different file or column mapping."""
        return await build_preview(request, params)

    async def complete_mapping(request: Request, params: AcceptanceOnTerms) -> ColumnMapping:
        """Return the file and the column mapping with which a task would be accepted. Nothing is
        saved.
        """
        task, _ = resolve_task(daemon, request)
        plan = await plan_acceptance(daemon, task, params)
        former = daemon.datasets.registry.find(plan.earlier.source or "")
        return ColumnMapping(
            source=plan.data.source,
            map=plan.data.mapping,
            notes=describe_carried_choices(daemon, plan),
            former_dataset=former.id if former else None,
        )

    async def build_preview(request: Request, params: AcceptanceOnTerms) -> Mapping[str, Any]:
        task, summary = resolve_task(daemon, request)
        try:
            check_task_supported(summary)
            plan = await plan_acceptance(daemon, task, params)
            table = plan_table(daemon, plan, params)
            preview = await daemon.preview(task, table)
        except ControlError as error:
            return {**EMPTY_PREVIEW, "error": error.sentence, "next": error.next}
        carried = describe_carried_choices(daemon, plan)
        preview = {**preview, "carried": carried, "withheld": plan.data.withheld}
        return _add_privacy_checks(daemon, task, preview, table.holdout)

    return [
        json_route("GET", "/tasks/{id}/preview", preview, Preview, command="chinwag task accept"),
        json_route(
            "POST", "/tasks/{id}/preview", preview_with, Preview, command="chinwag data map"
        ),
        json_route("POST", "/tasks/{id}/mapping", complete_mapping, command="chinwag task accept"),
    ]


def _add_privacy_checks(
    daemon: Daemon, task_id: TaskId, preview: Mapping[str, Any], holdout: float
) -> Mapping[str, Any]:
    """Add privacy information to the data preview that the owner sees before joining a task.

    `refusal` is added if the task's tree settings violate this device's privacy limits. Otherwise,
    a differentially private task gets a `forecast` of its noise and budget use.
    """
    task = daemon.node.built_in_tasks[task_id]  # The trainer previews no other tasks.
    try:
        enforce_tree_limits(daemon, task)
    except ControlError as error:
        return {**preview, "refusal": error.sentence}
    if task.epsilon is None:
        return preview
    forecast = forecast_noise(
        task,
        daemon.node.budgets,
        dataset=preview["dataset"],
        label=preview["source"],
        n_rows=preview["rows"],
        holdout=holdout,
    )
    return {**preview, "forecast": forecast}
