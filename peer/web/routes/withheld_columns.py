"""REST endpoints for the columns that the owner withholds on this device."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec
from starlette.requests import Request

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
    `remove`.
    """

    add: tuple[ColumnName, ...] = ()
    remove: tuple[ColumnName, ...] = ()


class WithheldList(ResponseModel, frozen=True):
    """The columns that this device withholds, and the running work that still reads any of them."""

    columns: list[str]
    readers: list[ColumnReader]


def routes(daemon: Daemon) -> list[ApiRoute]:
    async def list_columns(request: Request) -> WithheldList:
        """List the withheld columns, and the running work that still reads them."""
        names = daemon.datasets.registry.load_withheld().names
        return WithheldList(list(names), list_readers(daemon))

    async def change(request: Request, params: WithheldChange) -> WithheldList:
        """Withhold columns from all later work, whichever file it reads, or stop withholding."""
        daemon.datasets.registry.change_withheld(params.add, params.remove)
        await note_restriction(daemon)
        daemon.publish("withheld.changed", {})
        return await list_columns(request)

    command = "chinwag data withhold"
    return [
        json_route("GET", "/withheld-columns", list_columns, command=command),
        json_route("POST", "/withheld-columns", change, command=command),
    ]
