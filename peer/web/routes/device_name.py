"""The REST endpoint that renames this device."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from starlette.requests import Request
from starlette.routing import Route

from ...daemon.data_sources import DataSources
from ...home.config import load_config
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit
from ..routing import json_route

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

MAX_NAME_BYTES: Final = 64
"""The limit of a name in a peer's record, in UTF-8."""


class NameChange(RequestModel, frozen=True):
    """A request to rename this device."""

    name: str


class DeviceName(ResponseModel, frozen=True):
    """This device's name after it was renamed."""

    name: str


def routes(daemon: Daemon) -> list[Route]:
    async def rename(request: Request, params: NameChange) -> DeviceName:
        """Set the name under which the other devices see this one."""
        if len(params.name.encode(errors="replace")) > MAX_NAME_BYTES:
            problem = f"The name is too long. It has room for {MAX_NAME_BYTES} letters, and for fewer if they have accents or are not Latin."
            raise ControlError(problem, None, Exit.USAGE)
        DataSources(daemon.home, load_config(daemon.home)).rename(params.name)
        await daemon.reload()
        return DeviceName(name=params.name)

    return [json_route("POST", "/name", rename, command="chinwag init --name")]
