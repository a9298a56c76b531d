"""Authentication, request size limits and error responses for the REST API.

The API listens on loopback, which any site open in the owner's browser can also reach. Checking the
Host header blocks DNS rebinding. Other cross-site requests lack the bearer token and cannot use the
session cookie (see `browser_sessions.py`). Remote requests arrive only over HTTPS, where the
certificate binds the host name.
"""

from __future__ import annotations

import hmac
import sys
from pathlib import Path
from typing import Any

import msgspec
from starlette.datastructures import Headers, QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from ..home.prediction_tokens import find_token_task
from ..local_api.api_client import API
from ..local_api.response_model import order_keys
from ..schemas.responses.base import Fault, MessageDetails
from ..status.controls import describe_step
from ..status.status_fields import WaitAction
from ..text.errors import ControlError, Exit, NotFound
from ..text.shell_quoting import adapt_message_fields
from ..text.user_messages import UserMessage, describe_message, get_plain_text
from .browser_sessions import CSRF_HEADER, KEY_PARAMETER, Sessions, is_same_origin

MAX_BODY_BYTES = 256 * 1024
"""Request body size limit. The largest valid body is a task with 1,024 columns, about 100 KiB of
JSON.
"""

LOGIN_PATH = f"{API}/session"
"""Path of the login endpoint, which exchanges a login token for a cookie."""

METRICS_PATH = f"{API}/metrics"

PASSWORD_SESSION = "chinwag.password_session"
"""The key in the ASGI scope that is true if a request has only a password or a phone's session."""

PHONE_SESSION = "chinwag.phone_session"
"""The key in the ASGI scope that is true if that session is a phone's."""

TOKEN_TASK = "chinwag.token_task"
"""The key in the ASGI scope with the id of the only task that a request may predict, or None."""

LOOPBACK_NAMES = frozenset({"127.0.0.1", "localhost", "[::1]"})


class RequestRefused(ControlError):
    """A ControlError with an explicit HTTP status, for cases where the exit code does not determine
    it.
    """

    def __init__(self, status: int, sentence: str, next: str | None, exit: int) -> None:
        super().__init__(sentence, next, exit)
        self.status = status


STATUS: dict[int, int] = {
    Exit.FAILED: 500,
    Exit.USAGE: 400,
    Exit.NOT_RUNNING: 503,
    Exit.REFUSED: 403,
    Exit.UNREACHABLE: 502,
    Exit.SCHEMA: 422,
    Exit.VERSION: 409,
    Exit.TIMEOUT: 504,
}
"""Default HTTP status for each exit code."""


class JsonResponse(Response):
    """An HTTP response with a JSON body encoded by msgspec. The page gets each `UserMessage` in its
    plain wording.
    """

    media_type = "application/json"

    def render(self, content: Any) -> bytes:
        content = order_keys(content)
        self._has_messages = False
        body = msgspec.json.encode(content, enc_hook=self._encode_message)
        self._page_body = body
        if self._has_messages:
            self._page_body = msgspec.json.encode(content, enc_hook=get_plain_text)
        return body

    def _encode_message(self, value: object) -> str:
        if not isinstance(value, UserMessage):
            raise TypeError(f"{type(value).__name__} is not a JSON value")
        self._has_messages = True
        return str(value)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if CSRF_HEADER in Headers(scope=scope):
            self.body = self._page_body
            # The web page shows messages as they arrive. Other clients get POSIX quotes on every
            # platform.
            if sys.platform == "win32":
                self.body = msgspec.json.encode(
                    adapt_message_fields(msgspec.json.decode(self.body))
                )
            self.headers["content-length"] = str(len(self.body))
        await super().__call__(scope, receive, send)


def build_error_response(error: ControlError) -> Response:
    """Convert an error to the standard JSON error response."""
    status = error.status if isinstance(error, RequestRefused) else STATUS.get(error.exit, 500)
    if isinstance(error, NotFound):
        status = 404
    action: WaitAction | msgspec.UnsetType = msgspec.UNSET
    if error.next:
        action = describe_step(error.next)
    details: MessageDetails | msgspec.UnsetType = msgspec.UNSET
    if (message := describe_message(error.sentence)) is not None:
        details = MessageDetails(**message)
    fault = Fault(error.sentence, error.next, error.exit, action, details)
    return JsonResponse(fault, status_code=status)


class AuthMiddleware:
    """ASGI middleware that checks the Host header and requires a bearer token or a browser session
    on API routes.

    `metrics_token` is a second bearer token, which can only read the metrics. The prediction tokens
    in the folder `home` can only post to the routes under `/predict`, which check the task.
    """

    def __init__(
        self,
        app: ASGIApp,
        token: str,
        sessions: Sessions,
        metrics_token: bytes | None = None,
        home: Path | None = None,
    ) -> None:
        self._app = app
        self._token = token.encode()
        self._sessions = sessions
        self._metrics_token = metrics_token
        self._home = home

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        query_key = QueryParams(scope["query_string"]).get(KEY_PARAMETER, "")
        scope[TOKEN_TASK] = self._find_token_task(scope)
        try:
            self._check(
                Headers(scope=scope),
                scope["method"],
                scope["path"],
                query_key,
                is_remote=scope["scheme"] == "https",
                may_predict=scope[TOKEN_TASK] is not None,
            )
        except RequestRefused as refusal:
            await build_error_response(refusal)(scope, receive, send)
        else:
            has_token = self._has_token(Headers(scope=scope), scope["method"], scope["path"])
            scope[PASSWORD_SESSION] = scope["scheme"] == "https" and not has_token
            phone = self._sessions.phones.find(Headers(scope=scope))
            scope[PHONE_SESSION] = scope[PASSWORD_SESSION] and phone is not None
            await self._app(scope, receive, send)

    def _check(
        self,
        headers: Headers,
        method: str,
        path: str,
        query_key: str,
        *,
        is_remote: bool,
        may_predict: bool,
    ) -> None:
        host = headers.get("host", "")
        name, colon, port = host.rpartition(":")
        if (
            not is_remote
            and (name if colon and port.isdigit() else host).lower() not in LOOPBACK_NAMES
        ):
            raise RequestRefused(
                403,
                "This API accepts only 127.0.0.1 and localhost as the host.",
                None,
                Exit.REFUSED,
            )
        if not path.startswith(API + "/"):
            return  # Static files need no authentication.
        if path == LOGIN_PATH and is_same_origin(headers) and CSRF_HEADER in headers:
            return  # A client that is logging in has no session yet.
        if may_predict or self._has_token(headers, method, path):
            return
        if not self._sessions.is_authenticated(
            headers, method, is_remote=is_remote, query_key=query_key
        ):
            raise RequestRefused(
                401,
                "The token of this daemon is missing or wrong.",
                "chinwag open, for the page; programs read it from control.json in this peer's home",
                Exit.REFUSED,
            )

    def _find_token_task(self, scope: Scope) -> str | None:
        is_prediction = scope["method"] == "POST" and scope["path"].startswith(f"{API}/predict/")
        if self._home is None or not is_prediction:
            return None
        return find_token_task(self._home, _read_bearer_token(Headers(scope=scope)))

    def _has_token(self, headers: Headers, method: str, path: str) -> bool:
        token = _read_bearer_token(headers)
        if not token:
            return False
        if hmac.compare_digest(token, self._token):
            return True
        if self._metrics_token is None or method not in ("GET", "HEAD") or path != METRICS_PATH:
            return False
        return hmac.compare_digest(token, self._metrics_token)


def _read_bearer_token(headers: Headers) -> bytes:
    """Return a request's bearer token, which is empty if it has none."""
    scheme, _, token = headers.get("authorization", "").partition(" ")
    return token.strip().encode() if scheme.lower() == "bearer" else b""


async def read_bounded_body(request: Request) -> bytes:
    """Read the request body. Raises RequestRefused once it exceeds `MAX_BODY_BYTES`, regardless of
    Content-Length.
    """
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > MAX_BODY_BYTES:
            raise RequestRefused(
                413, f"The request is larger than {MAX_BODY_BYTES // 1024} KiB.", None, Exit.USAGE
            )
    return bytes(body)
