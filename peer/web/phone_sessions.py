"""Access to the web page from phones, which log in by scanning a code.

Access is off until the owner asks for a code. The daemon then serves the page over HTTPS with a
self-signed certificate, also after a restart. The code is in the fragment of a link, which browsers
never transmit, and exists only in memory. A phone exchanges it once for a cookie of its own, so the
owner can end each session. The owner-only file `phones.json` holds only the hashes of the cookies.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import re
import secrets
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

import msgspec
from starlette.datastructures import Headers
from starlette.requests import cookie_parser

from ..home.atomic_files import write_atomic
from ..home.config import DEFAULT_PAGE_PORT
from ..home.phone_files import CERTIFICATE_FILE, delete_phone_files
from ..text.errors import ControlError, Exit
from .remote_access import GuessLimit

log = logging.getLogger(__name__)

CODE_TTL_S: Final = 300
"""Lifetime of a code in seconds. It leaves time to get past the browser's certificate warning."""

SESSION_TTL_S: Final = 365 * 86_400
"""Lifetime of a session in seconds. Browsers keep a cookie for at most 400 days."""

PORT_RELEASE_S: Final = 0.5
"""Seconds in which a stopped server closes its socket, so that the next one gets the same port."""

ANY_ADDRESS: Final = "0.0.0.0"
"""The address that keeps the page available when the device gets another one. IPv6 is left out,
because its addresses are often reachable from the internet.
"""

SYSTEMS: Final = re.compile("iPhone|iPad|Android|Windows|Macintosh|CrOS")
"""The words of a User-Agent header by which an owner can tell phones apart."""


class PhoneSession(msgspec.Struct, frozen=True):
    """A phone that logged in from `address` at the Unix time `since`."""

    id: str
    system: str
    address: str
    since: int


class _Access(msgspec.Struct):
    """The content of `phones.json`. The sessions are stored by the hash of their cookie."""

    host: str
    port: int
    sessions: dict[str, PhoneSession]


class PhoneServer(Protocol):
    """The part of `WebServer` that opens and closes the port for phones."""

    async def serve_phones(self, host: str, port: int, certificate: Path) -> int: ...

    def stop_serving_phones(self) -> None: ...


class PhoneSessions:
    """The codes and sessions of phones. Methods that change them raise ControlError."""

    server: PhoneServer

    def __init__(self, path: Path, clock: Callable[[], float]) -> None:
        self._path = path
        self.certificate = path.with_name(CERTIFICATE_FILE)
        self._clock = clock
        self._limit = GuessLimit()
        self._lock = asyncio.Lock()
        self._codes: dict[str, float] = {}
        self._is_serving = False
        self._access: _Access | None = None
        with suppress(OSError, msgspec.DecodeError):
            self._access = msgspec.json.decode(path.read_bytes(), type=_Access)

    @property
    def port(self) -> int | None:
        """The port for phones, or None if access is off."""
        return None if self._access is None else self._access.port

    @property
    def sessions(self) -> list[PhoneSession]:
        """The sessions that have not expired, oldest first."""
        stored = {} if self._access is None else self._access.sessions
        return [each for each in stored.values() if self._clock() < each.since + SESSION_TTL_S]

    async def resume(self) -> None:
        """Serve the page if access was on when the daemon stopped."""
        if self._access is not None:
            await self._serve(self._access)

    async def create_code(self, address: str, *others: str) -> str:
        """Switch access on, and return a code for a link to any of the device's IPv4 addresses."""
        from .phone_certificate import create_certificate, names_address

        is_offline = address.startswith("127.")
        async with self._lock:
            if self._is_serving and not is_offline and not names_address(self.certificate, address):
                # The device has a new address, and may have been listening on loopback only.
                self._is_serving = False
                self.server.stop_serving_phones()
                await asyncio.sleep(PORT_RELEASE_S)
            if not self._is_serving:
                access = self._access or _Access(ANY_ADDRESS, DEFAULT_PAGE_PORT, {})
                # A device that is confined to loopback stays so.
                access.host = address if is_offline else ANY_ADDRESS
                self._write(self.certificate, create_certificate([address, *others]))
                await self._serve(access)
        self._drop_expired_codes()
        code = secrets.token_urlsafe(16)
        self._codes[code] = self._clock() + CODE_TTL_S
        return code

    def log_in(self, code: str, headers: Headers, address: str) -> str | None:
        """Consume a code and return the Set-Cookie value, or None if the code is not valid. Raises
        TooManyGuesses.
        """
        self._drop_expired_codes()
        if not self._limit.verify(code, self._codes) or self._access is None:
            return None
        del self._codes[code]
        if (former := self.find(headers)) is not None:
            self.end(former)  # The new cookie replaces the browser's former one.
        secret = secrets.token_urlsafe(32)
        match = SYSTEMS.search(headers.get("user-agent", ""))
        system = "unknown" if match is None else match[0]
        session = PhoneSession(secrets.token_hex(3), system, address, int(self._clock()))
        self._access.sessions[_hash(secret)] = session
        self._save()
        log.info("phone %s (%s) logged in from %s", session.id, system, address)
        attributes = f"Path=/; Max-Age={SESSION_TTL_S}; HttpOnly; SameSite=Strict; Secure"
        return f"{self._cookie_name}={secret}; {attributes}"

    def find(self, headers: Headers) -> PhoneSession | None:
        """Return the session whose cookie a request carries, or None."""
        if self._access is None:
            return None
        secret = cookie_parser(headers.get("cookie", "")).get(self._cookie_name, "")
        session = self._access.sessions.get(_hash(secret))
        return session if session in self.sessions else None

    def end(self, session: PhoneSession) -> None:
        """End one session."""
        assert self._access is not None
        stored = self._access.sessions
        self._access.sessions = {key: each for key, each in stored.items() if each != session}
        self._save()

    def switch_off(self) -> None:
        """End all sessions and codes, close the port and delete the certificate."""
        self._access = None
        self._codes.clear()
        self._is_serving = False
        self.server.stop_serving_phones()
        delete_phone_files(self._path.parent)
        log.info("access from phones is off")

    async def _serve(self, access: _Access) -> None:
        access.port = await self.server.serve_phones(access.host, access.port, self.certificate)
        self._access = access
        self._is_serving = True
        self._save()
        log.info("access from phones is on, at port %d", access.port)

    def _drop_expired_codes(self) -> None:
        now = self._clock()
        self._codes = {code: until for code, until in self._codes.items() if until > now}

    def _save(self) -> None:
        self._write(self._path, msgspec.json.encode(self._access))

    def _write(self, path: Path, content: bytes) -> None:
        try:
            write_atomic(path, content)
        except OSError as error:
            problem = f"{path} cannot be written: {error.strerror}."
            raise ControlError(problem, "free some disk space", Exit.FAILED) from None

    @property
    def _cookie_name(self) -> str:
        """The name includes the port, so that daemons on one host keep separate cookies."""
        return f"chinwag-phone-{self.port}"


def _hash(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()
