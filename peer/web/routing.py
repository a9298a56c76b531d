"""Helpers shared by all REST endpoints: typed route declarations, request parsing and command
submission.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, get_type_hints
from urllib.parse import unquote

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Match, Route
from starlette.types import Scope

from ..core.events import AnswerToken, TaskId
from ..local_api.api_client import API, match_tasks
from ..operations.commands import submit_command
from ..schemas.requests import RequestModel, parse_body
from ..schemas.responses import ResponseModel
from ..text.errors import ControlError, Exit, NotFound
from .auth import PASSWORD_SESSION, TOKEN_TASK, JsonResponse, RequestRefused, read_bounded_body
from .file_access import check_phone_rights, require_known_files

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon

EndpointResult = ResponseModel | Mapping[str, Any] | Response
Endpoint = Callable[..., Awaitable[EndpointResult]]


class ApiRoute(Route):
    """An API route with declared request and response types, from which `openapi.py` generates the
    OpenAPI document.

    `answer` and `takes` are the response and request schemas, or media types for non-JSON content.
    `query` is the schema of the query string, and `command` is the equivalent CLI command. The
    endpoint's docstring becomes the description. `alternative` is the response schema for another
    form of the request.

    The schemas default to the endpoint's annotations. `answer` is its return type. After the
    request, it may have a parameter named `query` and then one for the body, which receive the
    validated values. An endpoint that must check something else first reads them itself.
    """

    def __init__(
        self,
        method: str,
        path: str,
        endpoint: Endpoint,
        answer: type[ResponseModel] | str | None = None,
        *,
        command: str | None,
        takes: type[RequestModel] | str | None = None,
        query: type[RequestModel] | None = None,
        alternative: type[ResponseModel] | None = None,
    ) -> None:
        types = get_type_hints(endpoint)
        return_type = types.pop("return")
        del types["request"]
        query_type = types.pop("query", None)
        body_type = next(iter(types.values()), None)

        async def respond(request: Request) -> Response:
            check_phone_rights(request, path)
            request.state.route = self
            arguments = []
            if query_type is not None:
                arguments.append(parse_query(request, query_type))
            if body_type is not None:
                arguments.append(await read_json_body(request, body_type))
            response = self.build_response(await endpoint(request, *arguments))
            if request.scope.get(TOKEN_TASK) is not None:
                await _release_answer(request, response)
            return response

        super().__init__(API + path, respond, methods=[method])
        self.method, self.description = method, inspect.getdoc(endpoint) or ""
        self.answer = answer or return_type
        self.alternative = alternative
        self.takes = takes or body_type
        self.command = command
        self.query = query or query_type

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        """Match a request. A percent-encoded slash belongs to its parameter, as in the name of the
        task `kWh/day`.
        """
        raw_path = (scope.get("raw_path") or b"").decode("latin-1")
        if "%2f" not in raw_path.lower():
            return super().matches(scope)
        match, child_scope = super().matches({**scope, "path": raw_path})
        parameters = child_scope.get("path_params", {})
        for name, value in parameters.items():
            if isinstance(value, str):
                parameters[name] = unquote(value)
        return match, child_scope

    def build_response(self, result: EndpointResult) -> Response:
        """Wrap an endpoint's result in a JSON response, unless it is already an HTTP response."""
        return result if isinstance(result, Response) else JsonResponse(result)


json_route = ApiRoute
"""The name used for `ApiRoute` in route tables, where nearly every route returns JSON."""


async def _release_answer(request: Request, response: Response) -> None:
    """Pass the answer for a prediction token through the egress gate. Raises ControlError."""
    daemon: Daemon = request.app.state.daemon
    task, _ = resolve_task(daemon, request, for_model=True)
    await submit_command(daemon, AnswerToken(task, bytes(getattr(response, "body", b""))))


async def read_json_body[B: RequestModel](request: Request, schema: type[B]) -> B:
    """Read and validate the JSON request body. Raises ControlError if it is invalid."""
    assert request.state.route.takes is schema, (
        f"the route does not declare takes={schema.__name__}"
    )
    body = parse_body(schema, await read_bounded_body(request))
    if request.scope.get(PASSWORD_SESSION):
        require_known_files(request.app.state.home, body)
    return body


def parse_query[B: RequestModel](request: Request, schema: type[B]) -> B:
    """Parse the query string, ignoring undeclared parameters. Raises ControlError if it is
    invalid.
    """
    assert request.state.route.query is schema, (
        f"the route does not declare query={schema.__name__}"
    )
    known = {
        name: text
        for name, text in request.query_params.items()
        if name in schema.__struct_fields__
    }
    try:
        return msgspec.convert(known, schema, strict=False)
    except msgspec.ValidationError as error:
        raise ControlError(f"{str(error).replace('`', chr(39))}.", None, Exit.USAGE) from None


def resolve_task(
    daemon: Daemon, request: Request, *, for_model: bool = False
) -> tuple[TaskId, Mapping[str, Any]]:
    """Resolve the id, id prefix or name in the request path to a task id and summary, or raise a
    404 error. With `for_model`, a name stays with its model until the owner has accepted its new
    task. A request with a prediction token gets a 403 error for any other task than its own.
    """
    reference = request.path_params["id"]
    tasks = daemon.tasks()
    if (allowed := request.scope.get(TOKEN_TASK)) is not None:
        # The token's own task comes first, because an offered namesake must not take its name.
        own = [task for task in tasks if allowed in (task["id"], *task["former_ids"])]
        accepted = [task for task in tasks if task["decision"] == "accepted" or task in own]
        tasks = [task for task in match_tasks(accepted, reference) if task in own]
        if not tasks:
            raise RequestRefused(403, "This token is for another task.", None, Exit.REFUSED)
    decided = [task for task in tasks if task["decision"] != "offered" or task["former_ids"]]
    result = match_tasks(decided if for_model else [], reference) or match_tasks(tasks, reference)
    if len(result) != 1:
        if result:
            message = f"There are {len(result)} tasks {reference[:64]!r}; name one by its id."
        else:
            message = f"There is no task {reference[:64]!r}."
        raise NotFound(message, "chinwag task list")
    return TaskId(bytes.fromhex(result[0]["id"])), result[0]
