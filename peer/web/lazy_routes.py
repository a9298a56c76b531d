"""Groups of routes that are imported and built on demand, so that the features that a device does
not use cost no time or memory.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from importlib import import_module
from typing import Final

from starlette.routing import BaseRoute, Match, Route
from starlette.types import Receive, Scope, Send

from ..local_api.api_client import API
from .auth import JsonResponse

MATCHED_ROUTE: Final = "chinwag.route"
"""The key in the ASGI scope under which `matches` passes the route that it found to `handle`."""

PATH_PREFIXES: Final = {
    "app_steps": ("/tasks/",),
    "boosting_privacy_limits": ("/tree-limits",),
    "custom_models": ("/custom-tasks", "/tasks/"),
    "datasets": ("/data", "/default-updates", "/tasks/", "/withheld-columns"),
    "device_name": ("/name",),
    "disclosure_approvals": ("/approvals", "/tasks/"),
    "doubts": ("/tasks/",),
    "forecasts": ("/forecast",),
    "media": ("/media/", "/predict/"),
    "media_datasets": ("/media-datasets",),
    "model_history": ("/models/",),
    "models": ("/models", "/predict/"),
    "own_devices": ("/own-devices",),
    "phones": ("/phones",),
    "predict": ("/predict/",),
    "privacy_budgets": ("/budgets",),
    "prometheus_metrics": ("/metrics",),
    "relays": ("/relays",),
    "sharing": ("/declined", "/sent/", "/tasks/"),
    "standing_grants": ("/standing-grants",),
    "studies": ("/studies",),
    "task_lifecycle": ("/tasks/",),
    "task_preview": ("/tasks/",),
    "taught_examples": ("/media/",),
    "vertical": ("/vertical/",),
}
"""The beginnings of the paths that each deferred module serves. No other request imports it."""


class LazyRoutes(BaseRoute):
    """Stands in for the routes that `load` returns, until a request under one of the prefixes
    matches none of the routes before them.
    """

    def __init__(
        self, load: Callable[[], Sequence[Route]], prefix: str | tuple[str, ...] = "/"
    ) -> None:
        self._load = load
        self._prefix = prefix

    @cached_property
    def routes(self) -> Sequence[Route]:
        return self._load()

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        """Match a request as a router does: the first route with its path and method wins, or else
        the first with its path.
        """
        best: tuple[Match, Scope] = (Match.NONE, {})
        if not scope["path"].startswith(self._prefix):
            return best
        for route in self.routes:
            match, child_scope = route.matches(scope)
            if match is Match.FULL:
                return match, {**child_scope, MATCHED_ROUTE: route}
            if match is Match.PARTIAL and best[0] is Match.NONE:
                best = (match, {**child_scope, MATCHED_ROUTE: route})
        return best

    async def handle(self, scope: Scope, receive: Receive, send: Send) -> None:
        await scope[MATCHED_ROUTE].handle(scope, receive, send)


class EmptyListing(LazyRoutes):
    """Answers `GET /<name>` while there is nothing to list. `status` and the page ask every device
    for such lists, which would otherwise load the routes of a feature that it does not use.
    """

    def __init__(self, name: str, is_empty: Callable[[], bool]) -> None:
        super().__init__(tuple)  # The deferred module declares the route.
        self._name = name
        self._is_empty = is_empty

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        is_listing = scope["path"] == f"{API}/{self._name}" and scope.get("method") == "GET"
        if is_listing and self._is_empty():
            return Match.FULL, {}
        return Match.NONE, {}

    async def handle(self, scope: Scope, receive: Receive, send: Send) -> None:
        await JsonResponse({self._name: []})(scope, receive, send)


def defer_module(name: str, *arguments: object) -> LazyRoutes:
    """Return the API routes that the function `routes` of the module `routes/<name>.py` builds from
    `arguments`.
    """

    def load() -> Sequence[Route]:
        module = import_module(f"{__package__}.routes.{name}")
        routes: Sequence[Route] = module.routes(*arguments)
        return routes

    prefixes = tuple(API + prefix for prefix in PATH_PREFIXES[name])
    return LazyRoutes(load, prefixes)


def expand_routes(table: Iterable[Route | LazyRoutes]) -> list[Route]:
    """Return all routes of a table in order, loading those that were deferred."""
    routes: list[Route] = []
    for entry in table:
        if isinstance(entry, LazyRoutes):
            routes += entry.routes
        else:
            routes.append(entry)
    return routes
