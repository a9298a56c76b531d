"""Tests that the commands' table of routes agrees with the server."""

import re
from unittest.mock import MagicMock

import msgspec
import pytest

from peer.client import routes
from peer.client.responses import has_field, unwrap_response, view_response
from peer.local_api.api_client import API
from peer.web.api import Api
from peer.web.lazy_routes import LazyRoutes
from peer.web.routing import ApiRoute


@pytest.fixture(scope="module")
def schemas():
    """Return the server's response schema for each method and path that the commands call."""
    api = Api(MagicMock())
    api.app("token", MagicMock())
    served = {}
    for entry in api._routes:
        for route in entry.routes if isinstance(entry, LazyRoutes) else [entry]:
            if isinstance(route, ApiRoute):
                path = re.sub(r"{[^}]+}", "{}", route.path.removeprefix(API))
                served[route.method, path] = route.answer
    return {
        name: served[route.method, route.path]
        for name, route in vars(routes).items()
        if isinstance(route, routes.Route)
    }


def list_fields(info, seen):
    """Yield the fields of all structs within a type."""
    if id(info) in seen:
        return
    seen.add(id(info))
    for field in getattr(info, "fields", ()):
        yield field
        yield from list_fields(field.type, seen)
    for name in ("item_type", "value_type", "type"):
        if hasattr(info, name):
            yield from list_fields(getattr(info, name), seen)
    for member in getattr(info, "types", ()):
        yield from list_fields(member, seen)


def test_every_route_is_annotated_with_the_schema_that_the_server_declares(schemas):
    declared = {name: f"Route[{schema.__name__}]" for name, schema in schemas.items()}
    assert routes.__annotations__ == declared


def test_view_gives_every_field_as_an_attribute(schemas):
    infos = msgspec.inspect.multi_type_info(set(schemas.values()))
    seen = set()
    names = {field.name for info in infos for field in list_fields(info, seen)}
    view = view_response(dict.fromkeys(names, 1))
    assert "copy" in names
    # The commands decode the answer to a question, which has the field `keys`.
    assert [name for name in names if getattr(view, name) != 1] == ["keys"]


def test_references_are_quoted():
    control = MagicMock()
    control.post.return_value = {"id": "ab"}
    answer = routes.LEAVE_TASK.call(control, "a/b {}", body={"erase": True})
    control.post.assert_called_once_with("/tasks/a%2Fb%20%7B%7D/leave", {"erase": True}, 15.0)
    assert answer.id == "ab"


def test_view_keeps_unknown_fields_and_tells_absent_from_null():
    fields = {"later": [{"b": 1, "a": 2}], "maintainer": None}
    view = view_response(fields)
    assert (view.maintainer, view.cluster) == (None, None)
    assert has_field(view, "maintainer")
    assert not has_field(view, "cluster")
    assert repr(unwrap_response(view)) == repr(fields)
