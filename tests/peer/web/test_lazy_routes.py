"""Routes that load on demand answer as they would in one table, and a new daemon loads no feature
that it does not use.
"""

import asyncio
import subprocess
import sys
from unittest.mock import MagicMock

from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Match, Route

from peer.local_api.api_client import API
from peer.web.api import Api
from peer.web.lazy_routes import LazyRoutes

FEATURE_MODULES = (
    "peer.reports.plots",
    "peer.discovery.mdns",
    "peer.drafting.builder",
    "peer.drafting.options",
    "peer.learning.forecasting.outlook",
    "peer.reports",
    "peer.tabular.io.formats.file_formats",
    "peer.web.openapi",
    "peer.web.routes.datasets",
    "peer.web.routes.studies",
    "peer.web.routes.vertical",
    "peer.operations.descriptions.study_reports",
)


def request_status(app, method, path):
    sent = []

    async def send(message):
        sent.append(message)

    scope = {"type": "http", "method": method, "path": path, "headers": [], "query_string": b""}
    asyncio.run(app(scope, None, send))
    return sent[0]["status"]


def test_groups_load_in_order_until_one_matches():
    loaded = []

    def defer(name, method, path, status, prefix="/api"):
        def load():
            loaded.append(name)
            return [Route(path, Response(status_code=status), methods=[method])]

        return LazyRoutes(load, prefix)

    reading = defer("reading", "GET", "/api/items/{id}", 200)
    writing = defer("writing", "POST", "/api/items/{id}", 201)
    page = defer("page", "GET", "/index.html", 203, prefix="/")
    app = Starlette(routes=[reading, writing, page])

    assert request_status(app, "GET", "/index.html") == 203
    assert loaded == ["page"]
    assert request_status(app, "GET", "/api/items/1") == 200
    assert loaded == ["page", "reading"]
    assert request_status(app, "POST", "/api/items/1") == 201
    assert request_status(app, "PUT", "/api/items/1") == 405
    assert request_status(app, "GET", "/api/other") == 404
    assert loaded == ["page", "reading", "writing"]


def build_route_table(studies=()):
    daemon = MagicMock()
    daemon.node.extensions.get.return_value.members = studies
    api = Api(daemon)
    api.app("token", MagicMock())
    return api._routes


def find_routes(table, method, path):
    """Match a request, and return the paths of all deferred routes that this has loaded."""
    scope = {"type": "http", "method": method, "path": path}
    assert any(entry.matches(scope)[0] is Match.FULL for entry in table), (method, path)
    return [route.path for entry in table for route in vars(entry).get("routes", ())]


def test_every_deferred_route_lies_under_a_prefix_of_its_module():
    unreachable = []
    for entry in build_route_table():
        if isinstance(entry, LazyRoutes):
            paths = [route.path for route in entry.routes]
            unreachable += [path for path in paths if not path.startswith(entry._prefix)]
    assert unreachable == [], "add these to PATH_PREFIXES"


def test_status_loads_no_routes_of_unused_features():
    table = build_route_table()
    for name in ("status", "tasks", "pending", "studies"):
        assert find_routes(table, "GET", f"{API}/{name}") == []
    loaded = find_routes(table, "GET", f"{API}/approvals")
    assert all("/approvals" in path or path.endswith("/delete-copy") for path in loaded)


def test_listing_of_known_studies_loads_only_their_routes():
    loaded = find_routes(build_route_table(studies=[b"study"]), "GET", f"{API}/studies")
    assert {path.removeprefix(API).split("/")[1] for path in loaded} == {"studies"}


def test_daemon_starts_without_the_modules_of_unused_features():
    code = "import sys, peer.peer_process; print(*sys.modules)"
    modules = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True
    ).stdout.split()
    assert "peer.web.api" in modules
    assert set(FEATURE_MODULES).isdisjoint(modules)
