"""REST endpoints that list, add, select and remove this device's named datasets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from starlette.requests import Request

from ...operations.commands import note_restriction
from ...operations.departures import remove_dataset
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...tabular.io.source_spec import Source
from ...worker.requests import InspectSource
from ..routing import ApiRoute, json_route
from .uploads import UploadQuery, receive_upload

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class NewDataset(RequestModel, frozen=True):
    """A request to register the file `source` as a dataset.

    With `replace`, the existing dataset `name` is pointed at that file and keeps its budget and
    settings. `map` adds entries to the dataset's saved mapping, and an empty value deletes one.

    With `layout_changes`, the file is read with the sheet and layout of the dataset `name`, if
    any, apart from those entries. It is refused if the stored header does not fit it.
    """

    source: Annotated[str, msgspec.Meta(min_length=1)]
    name: str | None = None
    replace: bool = False
    map: dict[str, str] = msgspec.field(default_factory=dict)
    layout_changes: dict[Literal["sheet", "header", "pivot", "carry", "encoding"], str] | None = (
        None
    )


class DatasetReader(ResponseModel, frozen=True):
    """A task or study that reads a dataset. `map` gives the local name of each of its columns that
    has another name here.
    """

    id: str
    name: str
    kind: Literal["task", "study", "vertical"]
    map: dict[str, str]


class DatasetSummary(ResponseModel, frozen=True):
    """A named dataset. Routes that take a `source` also take its `id` or `name`.

    `map` is proposed to every new task and study, and `withheld` lists its columns that this
    device withholds. `budget` is its id in `/budgets`, and `shares_budget_with` names the dataset
    whose rows it repeats. `is_copy` is true if the file is an upload, `is_fed` if a feed has
    written it, and `is_frame` if an estimator has.
    """

    id: str
    name: str
    source: str
    label: str
    columns: list[str]
    is_default: bool
    is_copy: bool
    is_fed: bool
    is_frame: bool
    map: dict[str, str]
    withheld: list[str]
    split_by: str | None
    split_time: str | None
    budget: str
    shares_budget_with: str | None
    used_by: list[DatasetReader]


class DatasetList(ResponseModel, frozen=True):
    """The datasets of this device."""

    datasets: list[DatasetSummary]


class DatasetAdded(ResponseModel, frozen=True):
    """A dataset that was added or changed, with its number of rows and notes for the owner."""

    dataset: DatasetSummary
    rows: int
    notes: list[str]


def routes(daemon: Daemon) -> list[ApiRoute]:
    def describe_datasets() -> DatasetList:
        return DatasetList(msgspec.convert(daemon.datasets.describe(), list[DatasetSummary]))

    async def list_datasets(request: Request) -> DatasetList:
        """List the named datasets and what uses them."""
        await daemon.datasets.synchronize()
        return describe_datasets()

    async def inherit_layout(text: str, params: NewDataset) -> str:
        dataset = daemon.datasets.registry.get(params.name or "")
        given = Source.parse(text)
        earlier = given if dataset is None else Source.parse(dataset.source)
        changes = dict(given.layout)
        changes.update((params.layout_changes or {}).items())
        part = changes.pop("sheet", given.part or earlier.part)
        source = Source(given.location, part or None, {**earlier.layout, **changes})
        if dataset is not None and "header" in source.layout and "header" not in changes:
            await daemon.read_file(InspectSource(f"{source}#like={dataset.id}"))
        return str(source)

    async def add(request: Request, params: NewDataset) -> DatasetAdded:
        """Register a file as a dataset, or point a dataset at another file."""
        source = daemon.datasets.registry.resolve(params.source)
        if params.layout_changes is not None:
            source = await inherit_layout(source, params)
        added = await daemon.datasets.add(
            source, params.name, replace=params.replace, mapping=params.map
        )
        if params.map:
            await note_restriction(daemon)
        return msgspec.convert(added, DatasetAdded)

    async def upload(request: Request) -> DatasetAdded:
        """Upload the request body as a further dataset, without changing the default one."""
        added = await receive_upload(request, daemon.data_file.add_upload)
        return msgspec.convert(added, DatasetAdded)

    async def select(request: Request) -> DatasetList:
        """Make a dataset the default one. Accepted tasks stay with their files."""
        await daemon.data_file.select(daemon.datasets.require(request.path_params["id"]))
        return await list_datasets(request)

    async def remove(request: Request) -> DatasetList:
        """Remove an unused dataset. Its file is deleted if it is an upload, the table of a feed or
        the rows of an estimator, and so are the examples that were taught in the page.
        """
        await remove_dataset(daemon, request.path_params["id"])
        return describe_datasets()

    binary = "application/octet-stream"
    return [
        json_route("GET", "/datasets", list_datasets, command="chinwag data list"),
        json_route("POST", "/datasets", add, command="chinwag data add"),
        json_route(
            "POST",
            "/datasets/upload",
            upload,
            takes=binary,
            query=UploadQuery,
            command="chinwag data add",
        ),
        json_route("POST", "/datasets/{id}/select", select, command="chinwag init --data"),
        json_route("POST", "/datasets/{id}/remove", remove, command="chinwag data remove"),
    ]
