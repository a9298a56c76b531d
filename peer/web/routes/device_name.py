"""The REST endpoint that renames this device."""

from __future__ import annotations

from typing import TYPE_CHECKING

from starlette.requests import Request
from starlette.routing import Route

from ...daemon.data_sources import DataSources
from ...home.config import load_config
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ..routing import json_route

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class NameChange(RequestModel, frozen=True):
    """A request to rename this device."""

    name: str


class DeviceName(ResponseModel, frozen=True):
    """This device's name after it was renamed."""

    name: str


def routes(daemon: Daemon) -> list[Route]:
    async def rename(request: Request, params: NameChange) -> DeviceName:
        """Set the name under which the other devices see this one."""
        DataSources(daemon.home, load_config(daemon.home)).rename(params.name)
        await daemon.reload()
        return DeviceName(name=params.name)

    return [json_route("POST", "/name", rename, command="chinwag init --name")]
