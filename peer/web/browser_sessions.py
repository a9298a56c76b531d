"""Browser sessions for the web page.

`chinwag open` creates a link with a single-use login token in its fragment, which browsers never
transmit. The page exchanges the token for an HttpOnly, SameSite cookie and a page key, and every
request needs both. The cookie alone is not enough, because a browser sends it to every port of
127.0.0.1 (RFC 6265, section 8.5), including the servers of other accounts. The page keeps its key
in `localStorage`, which is separate for each port. Both secrets and the port are stored in the
owner-only file `page.json`, so an open page survives a daemon restart.

Remote browsers log in with a password instead (see `remote_access.py`). Their cookie is derived
from it and becomes invalid when it changes. A phone has a session of its own (see
`phone_sessions.py`), with fewer rights (see `file_access.py`).
"""

from __future__ import annotations

import hmac
import json
import secrets
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from starlette.datastructures import Headers
from starlette.requests import cookie_parser

from ..home.atomic_files import write_atomic
from ..home.phone_files import SESSIONS_FILE
from .phone_sessions import PhoneSessions
from .remote_access import Password

LOGIN_TOKEN_TTL_S: Final = 600.0
"""Lifetime of an unused login token in seconds. It is short because the link may remain in a
terminal's history.

It is measured on the wall clock, because the monotonic clock stands still while Linux or macOS
sleeps.
"""

MAX_LOGIN_TOKENS: Final = 16
"""Maximum number of unused login tokens. The oldest is evicted first."""

COOKIE_S: Final = 365 * 86_400
"""Lifetime of the cookie in seconds. Browsers cap it at 400 days."""

CSRF_HEADER: Final = "x-chinwag"
"""CSRF header required on state-changing requests. Another site could send it only after a CORS
preflight, which is refused.

The page sends its key as the value.
"""

KEY_HEADER: Final = "X-Chinwag-Key"
"""Response header in which a login returns the page key."""

KEY_PARAMETER: Final = "page_key"
"""Query parameter for the page key where a browser cannot send a header: event streams, images and
download links.
"""


class Sessions:
    """Browser authentication for the web page, which exchanges single-use tokens or a password for
    cookies and verifies them.
    """

    def __init__(
        self, path: Path, clock: Callable[[], float] = time.time, password: Password | None = None
    ) -> None:
        self._path = path
        self._password = password
        self._clock = clock
        self._login_tokens: dict[str, float] = {}
        self._secret, self._page_key, self.port = _read(path)
        self.phones = PhoneSessions(path.with_name(SESSIONS_FILE), clock)

    def create_login_token(self) -> str:
        """Create a single-use token for a login link."""
        now = self._clock()
        self._login_tokens = {
            token: until for token, until in self._login_tokens.items() if until > now
        }
        while len(self._login_tokens) >= MAX_LOGIN_TOKENS:
            del self._login_tokens[next(iter(self._login_tokens))]
        token = secrets.token_urlsafe(16)
        self._login_tokens[token] = now + LOGIN_TOKEN_TTL_S
        return token

    def redeem_token(self, token: str) -> str | None:
        """Consume a login token and return the Set-Cookie value, or None if the token is unknown or
        expired.
        """
        until = self._login_tokens.pop(token, None)
        if until is None or until <= self._clock():
            return None
        return self._cookie(self._secret)

    def log_in(self, password: str) -> str | None:
        """Return the Set-Cookie value for a remote session, or None if the password is wrong.
        Raises TooManyGuesses if rate-limited.
        """
        if self._password is None or not self._password.verify(password):
            return None
        return self._cookie(self._derive_remote_secret(self._password)) + "; Secure"

    def build_login_headers(self, cookie: str) -> dict[str, str]:
        """Return the response headers that give a browser its cookie and the page key."""
        return {"Set-Cookie": cookie, KEY_HEADER: self._page_key}

    def save_port(self, port: int) -> None:
        """Save the web server's port and secrets, so that browsers stay logged in after a restart.
        Write errors are ignored.
        """
        self.port = port
        if _read(self._path) != (self._secret, self._page_key, port):
            try:
                write_atomic(
                    self._path,
                    json.dumps(
                        {"cookie": self._secret, "key": self._page_key, "port": port}
                    ).encode(),
                )
            except OSError:
                pass

    def is_authenticated(
        self, headers: Headers, method: str, *, is_remote: bool = False, query_key: str = ""
    ) -> bool:
        """Return True if a request has a valid session cookie and passes the same-origin and CSRF
        checks.

        `is_remote` selects the cookies of phones and of browsers that know the password. A local
        request also needs the page key, in the CSRF header or as `query_key`.
        """
        if not is_same_origin(headers):
            return False
        if method not in ("GET", "HEAD") and CSRF_HEADER not in headers:
            return False
        if is_remote and self.phones.find(headers) is not None:
            return True
        secret: str | None = self._secret
        if is_remote:
            secret = (
                self._derive_remote_secret(self._password) if self._password is not None else None
            )
        # Browsers also send the cookies of other programs on this host, which `http.cookies` may be
        # too strict to parse.
        cookie = cookie_parser(headers.get("cookie", "")).get(self._name)
        if (
            cookie is None
            or secret is None
            or not hmac.compare_digest(cookie.encode(), secret.encode())
        ):
            return False
        page_key = query_key or headers.get(CSRF_HEADER, "")
        return is_remote or hmac.compare_digest(page_key.encode(), self._page_key.encode())

    def _derive_remote_secret(self, password: Password) -> str:
        return hmac.new(self._secret.encode(), password.text.encode(), "sha256").hexdigest()

    def _cookie(self, secret: str) -> str:
        return f"{self._name}={secret}; Path=/; Max-Age={COOKIE_S}; HttpOnly; SameSite=Strict"

    @property
    def _name(self) -> str:
        """The name of the session cookie. It includes the port, so that daemons on one host do not
        overwrite each other's cookies.
        """
        return f"chinwag-{self.port}"


def is_same_origin(headers: Headers) -> bool:
    """Return True if the request is same-origin. SameSite is not enough, because it treats all
    ports of a host as one site.
    """
    origin = headers.get("origin")
    host = headers.get("host", "")
    return origin in (None, f"http://{host}", f"https://{host}") and headers.get(
        "sec-fetch-site", "same-origin"
    ) in ("same-origin", "none")


def _read(path: Path) -> tuple[str, str, int]:
    """Load the saved cookie secret, page key and port. A missing or invalid secret is replaced with
    a new one, and a port with 0.
    """
    try:
        saved = json.loads(path.read_bytes())
        secret, port = saved["cookie"], saved["port"]
        if _is_secret(secret) and isinstance(port, int) and 0 < port < 65536:
            page_key = saved["key"] if _is_secret(saved.get("key")) else secrets.token_urlsafe(32)
            return secret, page_key, port
    except OSError, ValueError, KeyError, TypeError:
        pass
    return secrets.token_urlsafe(32), secrets.token_urlsafe(32), 0


def _is_secret(value: object) -> bool:
    return isinstance(value, str) and len(value) >= 32 and value.isascii()
