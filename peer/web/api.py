"""The REST application: its route table and the endpoints for sessions, status, tasks and daemon
control.

Endpoints only validate the request, call the daemon and return JSON. If the core refuses a command,
its notification becomes the error response. The modules of features are imported on first use,
which keeps the daemon's start short and its memory small.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Mapping
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route
from starlette.types import ASGIApp

from protocol.signed_envelopes import card_id, sign_card
from protocol.wire import WireError

from ..core.events import (
    AddTask,
    PauseSharing,
    ResumeSharing,
    SetGrant,
    TaskId,
)
from ..core.jobs import RowsOpened
from ..core.studies.coordinator import Studies
from ..core.tasks.reporting.summary import check_size
from ..daemon.device_warnings import explain_internal_error
from ..home.audit_log import AuditReport, read_audit_log
from ..home.database import StoreError
from ..local_api.api_client import check_task_supported
from ..operations.commands import explain_task_limit, resolve_peer, submit_command
from ..operations.departures import leave_task
from ..operations.standing.acceptor import StandingAcceptor
from ..schemas.grant_schemas import AcceptanceOnTerms, Terms, describe_grant
from ..schemas.requests import Departure, Entry, Newest, NewTask
from ..schemas.responses import (
    Accepted,
    Entered,
    Link,
    Paused,
    Reloaded,
    SentTold,
    Status,
    Stopping,
    TaskNamed,
    Tasks,
)
from ..schemas.responses.tasks import TaskLeft
from ..text.errors import ControlError, Exit
from . import static
from .auth import AuthMiddleware, JsonResponse, RequestRefused, build_error_response
from .browser_sessions import LOGIN_TOKEN_TTL_S, Sessions
from .file_access import require_owner
from .lazy_routes import EmptyListing, LazyRoutes, defer_module, expand_routes
from .prediction_queue import PredictionQueue
from .remote_access import TooManyGuesses
from .routes import activities, devices
from .routing import json_route, resolve_task

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon

log = logging.getLogger(__name__)

MAX_STREAMS: Final = 32
"""Maximum number of open event streams. A browser keeps up to six connections per address, and each
`chinwag watch` uses one.
"""


class Api:
    """The REST API of one daemon, with a method for each endpoint that `routes/` does not
    define.
    """

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._streams = 0
        self.standing_acceptor = StandingAcceptor(daemon)

    def app(self, token: str, sessions: Sessions, metrics_token: bytes | None = None) -> ASGIApp:
        """Build the ASGI application, which accepts the given bearer tokens and browser
        sessions.
        """
        self._sessions = sessions
        self._routes: list[Route | LazyRoutes] = [
            json_route("GET", "/status", self.status, Status, command="chinwag status"),
            json_route("GET", "/tasks", self.tasks, Tasks, command="chinwag task list"),
            json_route("POST", "/tasks", self.add_task, command="chinwag task new"),
            json_route(
                "POST",
                "/tasks/{id}/accept",
                self.accept_task,
                Accepted,
                command="chinwag task accept",
            ),
            json_route("POST", "/tasks/{id}/leave", self.leave_task, command="chinwag leave"),
            json_route("POST", "/tasks/{id}/grant", self.set_grant, command="chinwag grant"),
            json_route("GET", "/grants", self.grants, command="chinwag grants"),
            json_route("GET", "/sent", self.sent, SentTold, command="chinwag sent"),
            *activities.routes(self._daemon),
            *devices.routes(self._daemon),
            json_route("POST", "/pause", self.pause, command="chinwag pause"),
            json_route("POST", "/resume", self.resume, command="chinwag resume"),
            json_route("POST", "/reload", self.reload, command="chinwag reload"),
            json_route("POST", "/stop", self.stop, command="chinwag stop"),
            json_route("GET", "/openapi.json", self.openapi, "application/json", command=None),
            json_route("GET", "/events", self.events, "text/event-stream", command="chinwag watch"),
            json_route("POST", "/links", self.create_login_link, command="chinwag open"),
            json_route("POST", "/session", self.log_in, Entered, command=None),
            EmptyListing("studies", lambda: not self._daemon.node.extensions.get(Studies).members),
            # A request loads the modules that share its path's prefix in order until one of them
            # matches, so the larger and less common features come last.
            defer_module("prometheus_metrics", self._daemon),
            defer_module("forecasts", self._daemon),
            defer_module("custom_models", self._daemon),
            defer_module("app_steps", self._daemon),
            defer_module("predict", self._daemon),
            defer_module("device_name", self._daemon),
            defer_module("own_devices", self._daemon),
            defer_module("phones", self._daemon, sessions.phones),
            defer_module("relays", self._daemon),
            defer_module("privacy_budgets", self._daemon),
            defer_module("boosting_privacy_limits", self._daemon),
            defer_module("disclosure_approvals", self._daemon),
            defer_module("standing_grants", self._daemon, self.standing_acceptor),
            defer_module("datasets", self._daemon),
            defer_module("task_lifecycle", self._daemon),
            defer_module("sharing", self._daemon),
            defer_module("doubts", self._daemon),
            defer_module("model_history", self._daemon),
            defer_module("models", self._daemon),
            defer_module("task_preview", self._daemon),
            defer_module("media", self._daemon),
            defer_module("media_datasets", self._daemon),
            defer_module("taught_examples", self._daemon),
            defer_module("studies", self._daemon, self.standing_acceptor),
            defer_module("vertical", self._daemon),
            LazyRoutes(static.routes),
        ]
        handlers = {
            ControlError: _on_control_error,
            HTTPException: _on_http_error,
            Exception: _on_unexpected_error,
        }
        application = Starlette(routes=self._routes, exception_handlers=handlers)
        application.state.home = self._daemon.home
        application.state.predictions = PredictionQueue()
        application.state.daemon = self._daemon
        return AuthMiddleware(application, token, sessions, metrics_token, self._daemon.home.path)

    @cached_property
    def document(self) -> Mapping[str, Any]:
        """The OpenAPI document. It is built on first use, because that would add a tenth to the
        daemon's start-up time.
        """
        from .openapi import build_openapi_document

        return build_openapi_document(expand_routes(self._routes))

    # Browser sessions

    async def create_login_link(self, request: Request) -> Link:
        """Create a single-use login link for the web page."""
        require_owner(request)
        url = f"http://{request.headers['host']}/#t={self._sessions.create_login_token()}"
        return Link(url=url, valid_s=int(LOGIN_TOKEN_TTL_S))

    async def log_in(self, request: Request, params: Entry) -> Response:
        """Exchange a login link's token, a phone's code or the password for a session cookie."""
        if request.url.scheme == "https":
            # The page key protects the session on loopback, so no other device gets it.
            headers = {"Set-Cookie": self._log_in_remotely(request, params)}
            return self._build_login_response(headers)
        cookie = self._sessions.redeem_token(params.word)
        if cookie is None:
            raise RequestRefused(
                401, "This link has expired or was already used.", "chinwag open", Exit.REFUSED
            )
        return self._build_login_response(self._sessions.build_login_headers(cookie))

    def _log_in_remotely(self, request: Request, params: Entry) -> str:
        try:
            if params.password:
                cookie = self._sessions.log_in(params.password)
                problem = "Incorrect password."
                remedy = "see password_file under [control] in config.toml"
            else:
                address = request.client.host if request.client else ""
                cookie = self._sessions.phones.log_in(params.word, request.headers, address)
                problem = "This code has expired or was already used."
                remedy = "chinwag open --phone"
        except TooManyGuesses as error:
            noun = "passwords" if params.password else "codes"
            message = f"There were too many wrong {noun}. Try again in {math.ceil(error.wait_s)} s."
            raise RequestRefused(429, message, None, Exit.REFUSED) from None
        if cookie is None:
            raise RequestRefused(401, problem, remedy, Exit.REFUSED)
        return cookie

    def _build_login_response(self, headers: Mapping[str, str]) -> Response:
        return JsonResponse(Entered(name=self._daemon.status()["name"]), headers=headers)

    # Read-only endpoints

    async def status(self, request: Request) -> Mapping[str, Any]:
        """Return the status of this device and its tasks."""
        status = self._daemon.status()
        tasks = [self.standing_acceptor.add_reason(task) for task in status["tasks"]]
        # A client that sees a model here goes on to read it from the store.
        await self._daemon.wait_until_saved()
        return {**status, "tasks": tasks}

    async def tasks(self, request: Request) -> Mapping[str, Any]:
        """List all known tasks with their definitions."""
        return {"tasks": self._daemon.tasks()}

    async def openapi(self, request: Request) -> Mapping[str, Any]:
        """Return the OpenAPI 3.1 document of this API."""
        return self.document

    async def events(self, request: Request) -> Response:
        """Stream server-sent events, starting now or after the event in Last-Event-ID."""
        if self._streams >= MAX_STREAMS:
            raise RequestRefused(
                503, f"There are {MAX_STREAMS} event streams already.", None, Exit.FAILED
            )
        last = request.headers.get("last-event-id", "")
        stream = self._daemon.ring.follow(
            int(last) if last.isascii() and last.isdigit() and len(last) < 20 else None
        )

        phones = self._sessions.phones
        phone = phones.find(request.headers) if request.url.scheme == "https" else None

        async def track_stream() -> Any:
            self._streams += 1
            try:
                async for chunk in stream:
                    if phone is not None and phone not in phones.sessions:
                        return  # The owner has ended the session.
                    yield chunk
            finally:
                self._streams -= 1

        return StreamingResponse(
            track_stream(), media_type="text/event-stream", headers={"Cache-Control": "no-store"}
        )

    async def sent(self, request: Request, query: Newest) -> AuditReport:
        """Return the totals and the latest entries of the audit log of outgoing data."""
        try:
            return await asyncio.to_thread(read_audit_log, self._daemon.home.path, query.last)
        except StoreError as error:
            raise ControlError(error.sentence, error.next, error.exit) from None

    # Tasks

    async def add_task(self, request: Request, new: NewTask) -> TaskNamed:
        """Create a task and offer it to every device in the network."""
        from .routes import task_lifecycle

        identity = self._daemon.identity
        try:
            task = new.build_card(identity.network, identity.peer, int(self._daemon.clock.now()))
            check_size(task)
            card = sign_card("task", task.encode(), identity.key)
        except WireError as error:
            raise ControlError(f"The task cannot be created: {error}.", None, Exit.SCHEMA) from None
        await submit_command(self._daemon, AddTask(card))
        task_id = card_id(card).hex()
        if all(summary["id"] != task_id for summary in self._daemon.tasks()):
            raise explain_task_limit(self._daemon)
        await task_lifecycle.close_abandoned(self._daemon, task)
        return TaskNamed(id=task_id)

    async def accept_task(self, request: Request, params: AcceptanceOnTerms) -> Mapping[str, Any]:
        """Accept a task after checking that the local data fits it.

        If the data does not fit, the response describes the problem and the task is not accepted.
        """
        from ..operations.acceptance.joining import apply_acceptance
        from ..operations.acceptance.planning import plan_acceptance
        from .routes import task_lifecycle

        task, summary = resolve_task(self._daemon, request)
        check_task_supported(summary)
        task_lifecycle.reject_revised(request, summary)
        if params.proposal is not None:
            task_lifecycle.require_extensible(summary)
        async with self._daemon.history.get_lock(task):
            plan = await plan_acceptance(self._daemon, task, params)
            report = await apply_acceptance(self._daemon, plan)
        accepted = {"id": self._daemon.node.lineage.find_newest(task).hex()}
        if isinstance(report, RowsOpened):
            return accepted | {"report": report.to_json()}
        return accepted

    async def leave_task(self, request: Request, params: Departure) -> TaskLeft:
        """Leave a task, or refuse to take part in it."""
        task, _ = resolve_task(self._daemon, request)
        notes = await leave_task(self._daemon, task, erase=params.erase, at_once=params.at_once)
        return TaskLeft(id=task.hex(), notes=notes)

    async def grants(self, request: Request) -> activities.AllGrants:
        """List the owner's consent terms for each accepted task, and the activities of every kind
        for which this device shares.
        """
        names = {peer["id"]: peer["name"] for peer in self._daemon.peers()}
        grants = []
        for task in self._daemon.tasks():
            if task.get("grant"):
                cohort = self._daemon.node.list_cohort(TaskId(bytes.fromhex(task["id"])))
                grants.append(describe_grant(task, names, cohort, self._daemon.clock.now()))
        records = self._daemon.node.describe_sharing(self._daemon.clock.now())
        return activities.AllGrants(grants, activities.describe_sharing(self._daemon), records)

    async def set_grant(self, request: Request, params: Terms) -> TaskNamed:
        """Set the owner's restrictions on when, how often and with whom this device shares data for
        a task.
        """
        task, _ = resolve_task(self._daemon, request)
        daemon = self._daemon
        find_peer = partial(resolve_peer, daemon)
        grant = params.apply(daemon.node.get_terms(task), find_peer, daemon.clock.now())
        await submit_command(daemon, SetGrant(task, grant))
        return TaskNamed(id=task.hex())

    async def pause(self, request: Request) -> Paused:
        """Pause all sharing of data derived from this device's rows."""
        await submit_command(self._daemon, PauseSharing())
        return Paused(paused_since=self._daemon.status().get("paused_since"))

    async def resume(self, request: Request) -> Paused:
        """Resume sharing after a pause."""
        await submit_command(self._daemon, ResumeSharing())
        return Paused(paused_since=self._daemon.status().get("paused_since"))

    # Daemon control

    async def reload(self, request: Request) -> Reloaded:
        """Reload config.toml and relay.json."""
        return Reloaded(changed=await self._daemon.reload())

    async def stop(self, request: Request) -> Stopping:
        """Stop the daemon."""
        # The response is still delivered, because the server finishes open requests before it
        # stops.
        self._daemon.stop()
        return Stopping(stopping=True)


async def _on_control_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, ControlError)
    return build_error_response(error)


async def _on_http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    return build_error_response(
        RequestRefused(
            error.status_code,
            f"{request.method} {request.url.path[:80]}: {error.detail}.",
            None,
            Exit.USAGE,
        )
    )


async def _on_unexpected_error(request: Request, error: Exception) -> Response:
    log.error("%s %s failed", request.method, request.url.path, exc_info=error)
    failure = explain_internal_error("Internal error in the daemon; see its log for details.")
    return build_error_response(ControlError(failure.error, failure.next, Exit.FAILED))
