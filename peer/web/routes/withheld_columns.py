"""REST endpoints for the columns that the owner withholds on this device."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec
from starlette.requests import Request

from ...home.datasets import WithheldColumns
from ...operations.commands import note_restriction
from ...operations.withholding import ColumnReader, list_readers
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ..routing import ApiRoute, json_route

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

ColumnName = Annotated[str, msgspec.Meta(min_length=1)]


class WithheldChange(RequestModel, frozen=True):
    """A request to withhold the local columns `add` from all later work, and no longer those in
    `remove`. With `dry_run`, nothing changes, and the response describes only the columns `add`.
    """

    add: tuple[ColumnName, ...] = ()
    remove: tuple[ColumnName, ...] = ()
    dry_run: bool = False


class WithheldList(ResponseModel, frozen=True):
    """The columns that this device withholds, and the running work that still reads any of them."""

    columns: list[str]
    readers: list[ColumnReader]


def routes(daemon: Daemon) -> list[ApiRoute]:
    def describe(withheld: WithheldColumns) -> WithheldList:
        return WithheldList(list(withheld.names), list_readers(daemon, withheld))

    async def list_columns(request: Request) -> WithheldList:
        """List the withheld columns, and the running work that still reads them."""
        return describe(daemon.datasets.registry.load_withheld())

    async def change(request: Request, params: WithheldChange) -> WithheldList:
        """Withhold columns from all later work, whichever file it reads, or stop withholding."""
        if params.dry_run:
            return describe(WithheldColumns.from_names(params.add))
        daemon.datasets.registry.change_withheld(params.add, params.remove)
        await note_restriction(daemon)
        daemon.publish("withheld.changed", {})
        return await list_columns(request)

    command = "chinwag data withhold"
    return [
        json_route("GET", "/withheld-columns", list_columns, command=command),
        json_route("POST", "/withheld-columns", change, command=command),
    ]
