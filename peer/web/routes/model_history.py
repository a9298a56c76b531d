"""The REST endpoint that pins a kept model, and returns to the newest one."""

from __future__ import annotations

from typing import TYPE_CHECKING

from starlette.requests import Request
from starlette.routing import Route

from ...core.events import ChooseVersion
from ...operations.commands import submit_command
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ..routing import json_route, resolve_task

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class VersionChoice(RequestModel, frozen=True):
    """A request to pin a version from the task's `model_history`, or with null to serve the newest
    model.
    """

    version: int | None


class ChosenVersion(ResponseModel, frozen=True):
    """The version that is pinned, or null if the newest model is served."""

    version: int | None


def routes(daemon: Daemon) -> list[Route]:
    async def choose(request: Request, choice: VersionChoice) -> ChosenVersion:
        """Pin a kept model of a gossip-trained task, or end a pin or a hold. Nothing is sent."""
        task_id, _ = resolve_task(daemon, request, for_model=True)
        await submit_command(daemon, ChooseVersion(task_id, choice.version))
        return ChosenVersion(choice.version)

    return [json_route("POST", "/models/{id}/version", choose, command="chinwag model use")]
