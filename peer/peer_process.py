"""Assembly of a peer process from the daemon and its web server.

`peer.web` depends on `peer.daemon`. Connecting them here keeps that dependency one-way.
"""

from __future__ import annotations

from starlette.types import ASGIApp, Receive, Scope, Send

from .daemon.device_warnings import DeviceWarning
from .daemon.process_lifecycle import Daemon
from .home.config import Config, Home
from .learning.model_plugins import load_plugins
from .web.api import Api
from .web.metrics_token import load_metrics_token
from .web.remote_access import RemoteAccessConfig
from .web.server import WebServer


class RestServer:
    """The server of a daemon's REST API and web page, configured by [control] in config.toml."""

    def __init__(self, home: Home, config: Config) -> None:
        self._web = WebServer(
            home.control, config.control.port, RemoteAccessConfig.load(home.path, config.control)
        )
        self._api: Api | None = None

    async def start(self, daemon: Daemon) -> str:
        """Start serving the daemon's API and return its loopback URL."""
        self._api = Api(daemon)
        app = self._api.app(
            self._web.token, self._web.sessions, load_metrics_token(daemon.home.path)
        )
        await self._web.start(_hold_during_restarts(app, daemon))
        self._api.standing_acceptor.start()
        return self._web.url

    async def stop(self) -> None:
        """Stop serving, if the server was started."""
        if self._api is not None:
            self._api.standing_acceptor.stop()
        await self._web.stop()

    def list_warnings(self) -> list[DeviceWarning]:
        """Return a warning if other devices cannot open the page at its configured address."""
        problem = self._web.find_remote_problem()
        if problem is None:
            return []
        remedy = "correct address under [control] in config.toml, and restart the daemon"
        return [DeviceWarning("remote-page", problem, remedy, "unless the fault clears by itself")]


def _hold_during_restarts(app: ASGIApp, daemon: Daemon) -> ASGIApp:
    """Make requests wait while the daemon replaces its runtime. They would otherwise fail as if it
    were not running.
    """

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        await daemon.runtimes.wait_for_runtime()
        await app(scope, receive, send)

    return serve


def create_daemon(home: Home, config: Config, *, stop_with_stdin: bool = False) -> Daemon:
    """Create a daemon that serves the REST API. Raises ControlError if the remote-access password
    is unusable.
    """
    load_plugins()  # The core must not import them while it handles an event.
    return Daemon(home, config, RestServer(home, config), stop_with_stdin=stop_with_stdin)
