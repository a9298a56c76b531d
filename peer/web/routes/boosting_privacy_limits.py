"""REST endpoints that show and set the owner's privacy limits on boosted trees."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from protocol.cards.tasks import Task

from ...learning.errors import DataError
from ...learning.trees.privacy_limits import check_tree_limits
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit
from ..routing import json_route

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class TreeLimitChange(RequestModel, frozen=True):
    """A request to replace the limits on boosted trees. An omitted field imposes no limit."""

    min_leaf: int | None = None
    max_bins: int | None = None
    max_depth: int | None = None


class TreeLimits(ResponseModel, frozen=True):
    """The fewest rows per leaf, the most bins per column and the greatest depth that this device
    accepts in boosted trees.
    """

    min_leaf: int
    max_bins: int
    max_depth: int


def routes(daemon: Daemon) -> list[Route]:
    async def get_limits(request: Request) -> TreeLimits:
        """Return this device's limits on boosted trees."""
        limits = daemon.sources.load_tree_limits()
        return TreeLimits(limits.min_leaf, limits.max_bins, limits.max_depth)

    async def set_limits(request: Request, change: TreeLimitChange) -> TreeLimits:
        """Save this device's limits on boosted trees. They are checked whenever a task reads its
        rows.
        """
        daemon.sources.save_tree_limits(msgspec.structs.asdict(change))
        return await get_limits(request)

    return [
        json_route("GET", "/tree-limits", get_limits, command=None),
        json_route("POST", "/tree-limits", set_limits, command=None),
    ]


def enforce_tree_limits(daemon: Daemon, task: Task) -> None:
    """Raise ControlError if this device would refuse a task because its trees exceed the owner's
    limits.
    """
    try:
        check_tree_limits(task, daemon.sources.load_tree_limits())
    except DataError as error:
        raise ControlError(error.sentence, error.next, Exit.REFUSED) from None
