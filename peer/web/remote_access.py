"""Password-protected HTTPS access to the web page from other devices.

Anyone on the network can connect to this address, so TLS is mandatory and password attempts are
rate-limited. The CLI always uses loopback.
"""

from __future__ import annotations

import errno
import hmac
import os
import socket
import time
from collections import deque
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final
from weakref import WeakSet

from protocol.light_dataclasses import dataclass
from protocol.membership.peer_records import format_address, parse_address

from ..home.atomic_files import restrict_permissions
from ..home.config import DEFAULT_PAGE_PORT, ControlTable
from ..text.errors import ControlError, Exit

MIN_PASSWORD_LENGTH: Final = 8
"""Minimum password length in characters, chosen together with the rate limit below."""

MAX_FAILED_LOGINS: Final = 10
FAILED_LOGIN_WINDOW_S: Final = 60.0
"""Rate limit on wrong passwords. It is global, because an attacker may have any number of
addresses.

At this rate, trying all passwords of eight random letters takes 40,000 years. Ordinary typos and
existing sessions are unaffected.
"""


MAX_CONNECTIONS: Final = 64
"""Maximum concurrent remote connections; a browser uses six. An attacker can exhaust these, but not
the peer's other sockets.
"""


class TooManyGuesses(Exception):
    """The rate limit on wrong guesses was reached, and none is checked for `wait_s` seconds."""

    def __init__(self, wait_s: float) -> None:
        super().__init__(wait_s)
        self.wait_s = wait_s


class GuessLimit:
    """The rate limit on failed attempts to log in with one kind of secret."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._failure_times: deque[float] = deque(maxlen=MAX_FAILED_LOGINS)

    def verify(self, candidate: str, secrets: Iterable[str]) -> bool:
        """Compare a guess with the valid secrets in constant time. Raises TooManyGuesses while the
        rate limit applies.
        """
        now = self._clock()
        if (
            len(self._failure_times) == MAX_FAILED_LOGINS
            and (wait := self._failure_times[0] + FAILED_LOGIN_WINDOW_S - now) > 0
        ):
            raise TooManyGuesses(wait)
        is_right = any(hmac.compare_digest(candidate.encode(), each.encode()) for each in secrets)
        if not is_right:
            self._failure_times.append(now)
        return is_right


class Password:
    """The remote-access password, with a rate limit on failed attempts."""

    def __init__(self, text: str, clock: Callable[[], float] = time.monotonic) -> None:
        self.text = text
        self._limit = GuessLimit(clock)

    def verify(self, candidate: str) -> bool:
        """Check a password in constant time. Raises TooManyGuesses while the rate limit applies."""
        return self._limit.verify(candidate, [self.text])


@dataclass(frozen=True, slots=True)
class RemoteAccessConfig:
    """The address, TLS files and password used to serve the page to other devices."""

    address: tuple[str, int]
    certificate: Path
    key: Path
    password: Password

    @classmethod
    def load(cls, home: Path, settings: ControlTable) -> RemoteAccessConfig | None:
        """Load the remote-access settings from [control], or return None if they are not
        configured.

        Relative paths are resolved against `home`. Raises ControlError if the password is
        unreadable or too short.
        """
        if not (
            settings.address and settings.certificate and settings.key and settings.password_file
        ):
            return None
        file = home / Path(settings.password_file).expanduser()
        try:
            restrict_permissions(file, 0o600)
            text = file.read_text("utf-8").strip()
        except (OSError, UnicodeDecodeError) as error:
            raise make_config_error(
                f"The password cannot be read from {file}: {getattr(error, 'strerror', None) or error}."
            ) from None
        if len(text) < MIN_PASSWORD_LENGTH:
            raise make_config_error(
                f"The password in {file} is too short: use at least {MIN_PASSWORD_LENGTH} characters."
            )
        certificate = home / Path(settings.certificate).expanduser()
        key = home / Path(settings.key).expanduser()
        return cls(
            parse_address(settings.address, DEFAULT_PAGE_PORT), certificate, key, Password(text)
        )

    @property
    def url(self) -> str:
        return f"https://{format_address(self.address)}"

    def listen(self) -> LimitedListener:
        """Bind the remote-access socket. Raises OSError if the address is unusable."""
        host, port = self.address
        [(family, _, _, _, address), *_] = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        return LimitedListener(family, address)

    def describe_failure(self, error: OSError) -> str:
        """Say why the page is not served at its address."""
        reason = error.strerror or str(error)
        if error.errno == errno.EADDRNOTAVAIL:
            reason = "this device does not have that address"
        return f"The page cannot be served at {format_address(self.address)}: {reason}."


class LimitedListener(socket.socket):
    """A listening socket that accepts at most `MAX_CONNECTIONS` concurrent connections.

    Connections count from before the TLS handshake. The limit does not apply on Windows, where the
    event loop bypasses `accept`.
    """

    def __init__(self, family: int, address: Any) -> None:
        super().__init__(family, socket.SOCK_STREAM)
        self._connections: WeakSet[socket.socket] = WeakSet()
        try:
            if os.name == "posix":
                # On Windows this option would let another program share the port.
                self.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self.bind(address)
        except OSError:
            self.close()
            raise

    def check_address(self) -> None:
        """Raise OSError if the device has lost this socket's address. The socket itself stays open,
        and works again when the address returns.
        """
        host, _, *scope = self.getsockname()
        with socket.socket(self.family, socket.SOCK_DGRAM) as trial:
            trial.bind((host, 0, *scope))

    def accept(self) -> tuple[socket.socket, Any]:
        connection, address = super().accept()
        if sum(known.fileno() >= 0 for known in self._connections) >= MAX_CONNECTIONS:
            connection.close()
            raise ConnectionAbortedError
        self._connections.add(connection)
        return connection, address


def make_config_error(message: str) -> ControlError:
    return ControlError(
        message, "fix it, or remove address from [control] in config.toml", Exit.USAGE
    )
