"""The HTTP server, which runs in the daemon's event loop on loopback, and optionally over HTTPS
(see `remote_access.py` and `phone_sessions.py`).

The CLI finds the server through `control.json`. That file holds the bearer token, so only the owner
can read it, and it is written after the port is bound, so its address is always live. The file
`token` holds just the token, for scripts.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import secrets
import socket
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import uvicorn

from .. import __version__
from ..background_loops import start_loop
from ..home.atomic_files import write_atomic
from ..home.config import DEFAULT_PAGE_PORT
from ..local_api.api_client import LAUNCH_ID_VARIABLE
from ..text.errors import ControlError, Exit
from .browser_sessions import Sessions
from .remote_access import LimitedListener, RemoteAccessConfig, make_config_error

log = logging.getLogger(__name__)

SHUTDOWN_GRACE_S = 0.5
"""Seconds that open responses and streams get to finish at shutdown, out of a total budget of two
seconds.
"""

DATE_REFRESH_S = 5.0
"""Seconds between updates of the Date response header."""

REBIND_S = 5.0
"""Seconds between attempts to bind the address for remote access, while it is missing or busy."""

LOOPBACK = "127.0.0.1"

CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"
"""Cipher suites for TLS 1.2. TLS 1.3 offers only suites of this strength."""


class _EmbeddedServer(uvicorn.Server):
    """An embedded Uvicorn server that installs no signal handlers and sets an event once it is
    listening.
    """

    def __init__(self, config: uvicorn.Config) -> None:
        super().__init__(config)
        self.is_listening = asyncio.Event()
        self._exit_requested = asyncio.Event()

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        self.is_listening.set()

    async def main_loop(self) -> None:
        await start_loop("web server", self._refresh_date)

    async def _refresh_date(self) -> None:
        """Refresh the Date header until asked to exit. Uvicorn's own loop would wake an idle device
        ten times a second.
        """
        while not await self.on_tick(0):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(DATE_REFRESH_S):
                    await self._exit_requested.wait()

    def request_exit(self) -> None:
        """Begin a graceful shutdown."""
        self.should_exit = True
        self._exit_requested.set()

    def abort_connections(self) -> None:
        """Close the connections that a graceful shutdown would wait for, such as event streams."""
        for connection in list(self.server_state.connections):
            connection.transport.abort()


def _build_config(
    app: Any, certificate: Path | None = None, key: Path | None = None
) -> uvicorn.Config:
    """Build the Uvicorn configuration. Proxy headers are ignored so that a client cannot claim to
    have used HTTPS.
    """
    config = uvicorn.Config(
        app,
        ssl_certfile=certificate,
        ssl_keyfile=key,
        ssl_ciphers=CIPHERS,
        http="h11",
        ws="none",
        lifespan="off",
        log_config=None,
        access_log=False,
        server_header=False,
        proxy_headers=False,
        timeout_graceful_shutdown=1,
    )
    try:
        config.load()
    except OSError as error:  # This includes ssl.SSLError.
        message = f"The certificate {certificate} cannot be used with the key {key}: {error.strerror or error}."
        raise make_config_error(message) from None
    return config


async def _retry(attempt: Callable[[], Awaitable[bool]]) -> None:
    while True:
        await asyncio.sleep(REBIND_S)
        if await attempt():
            return


class WebServer:
    """The server for the REST API and web page, over HTTP on loopback and optionally over HTTPS for
    other devices.
    """

    def __init__(
        self, control_path: Path, port: int, remote: RemoteAccessConfig | None = None
    ) -> None:
        self.sessions = Sessions(
            control_path.with_name("page.json"),
            password=remote.password if remote is not None else None,
        )
        self.token = secrets.token_urlsafe(32)
        self.url = ""
        self._path = control_path
        self._port = port
        self._remote = remote
        self._remote_listener: LimitedListener | None = None
        self._remote_problem: str | None = None
        self._rebinding: asyncio.Task[None] | None = None
        self._running: dict[asyncio.Task[None], _EmbeddedServer] = {}
        self._app: Any = None
        self._phone_server: _EmbeddedServer | None = None
        self.sessions.phones.server = self

    async def start(self, app: Any) -> None:
        """Start serving and write control.json. Raises ControlError if the local port is taken or
        the remote-access settings are unusable. The remote address is bound once that is possible.
        """
        try:
            if self._remote is not None:
                config = _build_config(app, self._remote.certificate, self._remote.key)
                serve_remote = partial(self._serve_remote, self._remote, config)
                if not await serve_remote():
                    self._rebinding = start_loop("remote page", partial(_retry, serve_remote))
            listener = self._bind()
            self.sessions.save_port(listener.getsockname()[1])
            self.url = f"http://{LOOPBACK}:{listener.getsockname()[1]}"
            await self._serve(_build_config(app), listener)
        except ControlError:
            await self.stop()
            raise
        self._app = app
        try:
            await self.sessions.phones.resume()
        except ControlError as error:
            log.warning("phones cannot open the page: %s", error.sentence)
        write_atomic(self._path.with_name("token"), self.token.encode())
        mark = {"mark": os.environ[LAUNCH_ID_VARIABLE]} if LAUNCH_ID_VARIABLE in os.environ else {}
        fields = {"url": self.url, "token": self.token, "pid": os.getpid(), "version": __version__}
        write_atomic(self._path, json.dumps(fields | mark).encode())

    async def stop(self) -> None:
        """Remove control.json and stop serving, giving open requests `SHUTDOWN_GRACE_S` seconds to
        finish.
        """
        if self._rebinding is not None:
            self._rebinding.cancel()
        if not self._running:
            return
        self._remove_control_files()
        for server in self._running.values():
            server.request_exit()
        await asyncio.wait(self._running, timeout=SHUTDOWN_GRACE_S)
        for task, server in self._running.items():
            server.force_exit = True
            if not task.done():
                task.cancel()
        await asyncio.wait(self._running)
        self._running.clear()

    def find_remote_problem(self) -> str | None:
        """Return the reason why the page is not served at its remote address, if it has one."""
        if self._remote is not None and self._remote_listener is not None:
            try:
                self._remote_listener.check_address()
            except OSError as error:
                return self._remote.describe_failure(error)
        return self._remote_problem

    async def serve_phones(self, host: str, port: int, certificate: Path) -> int:
        """Serve the page over HTTPS, and return the port. The given one is preferred, because a
        phone may have the page open there. Raises ControlError.
        """
        config = _build_config(self._app, certificate, certificate)
        # The port for remote access must still be free when its address returns.
        reserved = self._remote.address[1] if self._remote and self._remote_problem else None
        for candidate in (port, DEFAULT_PAGE_PORT, 0):
            if candidate == reserved:
                continue
            with contextlib.suppress(OSError):
                listener = LimitedListener(socket.AF_INET, (host, candidate))
                self._phone_server = await self._serve(config, listener)
                return int(listener.getsockname()[1])
        raise ControlError("No port is free for phones.", "chinwag doctor", Exit.FAILED)

    def stop_serving_phones(self) -> None:
        """Close the port for phones. A phone that has asked for this still gets its response."""
        server = self._phone_server
        self._phone_server = None
        if server is not None:
            server.request_exit()
            asyncio.get_running_loop().call_later(SHUTDOWN_GRACE_S, server.abort_connections)

    async def _serve_remote(self, remote: RemoteAccessConfig, config: uvicorn.Config) -> bool:
        """Try to serve the page at exactly the configured address, and return True on success."""
        try:
            # The address may be a name, and the router that resolves it may be down.
            listener = await asyncio.to_thread(remote.listen)
            await self._serve(config, listener)
        except OSError as error:
            problem = remote.describe_failure(error)
            if problem != self._remote_problem:
                log.warning("%s", problem)
            self._remote_problem = problem
            return False
        if self._remote_problem is not None:
            log.info("the page is served at %s", remote.url)
        self._remote_listener = listener
        self._remote_problem = None
        return True

    async def _serve(self, config: uvicorn.Config, listener: socket.socket) -> _EmbeddedServer:
        server = _EmbeddedServer(config)
        task = asyncio.create_task(server.serve(sockets=[listener]), name="web")
        self._running[task] = server
        # Do not wait forever if startup fails.
        task.add_done_callback(lambda _: server.is_listening.set())
        await server.is_listening.wait()
        if task.done():
            task.result()
        return server

    def _bind(self) -> socket.socket:
        # asyncio sets TCP_NODELAY only if the protocol is explicit. Without it, the body of a
        # response can wait 40 ms behind its header.
        listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        if os.name == "posix":
            # On Windows this option would let another program share the port.
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        # Without a configured port, prefer the previous one, where a page may still be open, and
        # fall back to any free port.
        for port in (self._port,) if self._port else (self.sessions.port, 0):
            try:
                listener.bind((LOOPBACK, port))
                return listener
            except OSError as error:
                reason = error.strerror or str(error)
        listener.close()
        raise ControlError(
            f"The control port {self._port} cannot be used: {reason}.",
            "set port = 0 under [control] in config.toml",
            Exit.FAILED,
        )

    def _remove_control_files(self) -> None:
        """Delete control.json and the token file, unless another daemon has replaced them."""
        try:
            if json.loads(self._path.read_bytes())["token"] == self.token:
                self._path.unlink()
                self._path.with_name("token").unlink()
        except OSError, ValueError, KeyError, TypeError:
            pass
