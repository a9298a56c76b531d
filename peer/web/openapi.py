"""Generation of the OpenAPI document from the route declarations (see `routing.py`) and their
msgspec types.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, NotRequired, TypedDict

import msgspec
from starlette.routing import BaseRoute, Route

from .. import __version__
from ..local_api.api_client import API
from ..schemas.responses import Fault
from .routing import ApiRoute

REF: Final = "#/components/schemas/{name}"

API_DESCRIPTION: Final = (
    "The control API of a Chinwag device. Every request needs the token from control.json in the peer's home folder: "
    "`Authorization: Bearer TOKEN`. Later versions may add routes and response fields."
)

ID_DESCRIPTION: Final = "An id, an id prefix or a unique name."


class MediaType(TypedDict, total=False):
    """The JSON Schema of a body. Content that is not JSON has none."""

    schema: object


class Body(TypedDict):
    """A request or response body, by media type."""

    description: NotRequired[str]
    content: dict[str, MediaType]


Parameter = TypedDict(
    "Parameter",
    {"name": str, "in": str, "required": bool, "description": NotRequired[str], "schema": object},
)

Operation = TypedDict(
    "Operation",
    {
        "operationId": str,
        "summary": str,
        "parameters": list[Parameter],
        "responses": dict[str, Body],
        "requestBody": NotRequired[Body],
        "description": NotRequired[str],
        "x-command": NotRequired[str],
    },
)


def build_openapi_document(routes: Iterable[BaseRoute]) -> dict[str, Any]:
    """Build the OpenAPI 3.1 document for the API routes as a JSON-serializable dictionary."""
    api_routes = [
        route for route in routes if isinstance(route, Route) and route.path.startswith(API)
    ]
    declared = [route for route in api_routes if isinstance(route, ApiRoute)]
    assert len(declared) == len(api_routes), "API routes must be declared with json_route"
    types = {
        t
        for route in declared
        for t in (route.takes, route.answer, route.alternative, route.query, Fault)
        if isinstance(t, type)
    }
    ordered = sorted(types, key=lambda t: (t.__name__, t.__module__))
    references, schemas = msgspec.json.schema_components(ordered, ref_template=REF)
    schema_of = dict(zip(ordered, references, strict=True))
    paths: dict[str, dict[str, Operation]] = {}
    for route in declared:
        paths.setdefault(route.path.removeprefix(API), {})[route.method.lower()] = _build_operation(
            route, schema_of, schemas
        )
    return {
        "openapi": "3.1.0",
        "info": {"title": "Chinwag", "version": __version__, "description": API_DESCRIPTION},
        "servers": [{"url": API}],
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _build_operation(
    route: ApiRoute, schema_of: Mapping[Any, Any], schemas: Mapping[str, Any]
) -> Operation:
    parameters: list[Parameter] = [
        {
            "name": name,
            "in": "path",
            "required": True,
            "description": ID_DESCRIPTION,
            "schema": {"type": "string"},
        }
        for name in re.findall(r"{(\w+)", route.path)
    ]
    if route.query is not None:
        fields = schemas[schema_of[route.query]["$ref"].rpartition("/")[2]]
        parameters += [
            {"name": name, "in": "query", "required": name in fields["required"], "schema": schema}
            for name, schema in fields["properties"].items()
        ]
    error_response: Body = {
        "description": "The error and a suggested next step.",
        "content": _build_content(Fault, schema_of),
    }
    summary, _, description = route.description.partition("\n\n")
    content = _build_content(route.answer, schema_of)
    if route.alternative is not None:
        forms = [schema_of[route.answer], schema_of[route.alternative]]
        content = {"application/json": {"schema": {"oneOf": forms}}}
    operation: Operation = {
        "operationId": _build_operation_id(route),
        "summary": " ".join(summary.split()),
        "parameters": parameters,
        "responses": {
            "200": {"description": "Success.", "content": content},
            "4XX": error_response,
            "5XX": error_response,
        },
    }
    if route.takes is not None:
        operation["requestBody"] = {"content": _build_content(route.takes, schema_of)}
    if description:
        operation["description"] = description
    if route.command is not None:
        operation["x-command"] = route.command
    return operation


def _build_operation_id(route: ApiRoute) -> str:
    """Build the operation id that client generators use as a method name, such as
    `postTasksIdAccept`.
    """
    return route.method.lower() + "".join(
        word.capitalize() for word in re.findall("[a-z]+", route.path.removeprefix(API))
    )


def _build_content(declared: type | str, schema_of: Mapping[Any, Any]) -> dict[str, MediaType]:
    if isinstance(declared, str):
        return {declared: {}}
    return {"application/json": {"schema": schema_of[declared]}}
