"""The web server for the demo page, which runs in a thread of the demo process and serves
`routes.py`.
"""

from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING, Final

from ..text.errors import ControlError, Exit

if TYPE_CHECKING:
    from ..web.server import WebServer
    from .peer_processes import DemoNetwork

START_TIMEOUT_S: Final = 30.0
"""Timeout for the server to start or stop. Starting takes half a second, mostly for imports."""


class DemoPage:
    """A context manager that serves the demo page. Enter it inside the context of its
    DemoNetwork.
    """

    def __init__(self, network: DemoNetwork) -> None:
        self._network = network
        self._started = threading.Event()
        self._web: WebServer | None = None
        self._end: tuple[asyncio.AbstractEventLoop, asyncio.Event] | None = None
        self._thread = threading.Thread(
            target=lambda: asyncio.run(self._serve()), name="page", daemon=True
        )

    def __enter__(self) -> DemoPage:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._started.wait(START_TIMEOUT_S)
        if self._end is not None:
            loop, is_over = self._end
            loop.call_soon_threadsafe(is_over.set)
            self._thread.join(START_TIMEOUT_S)

    def link(self) -> str:
        """Wait for the server and return a single-use login URL. Raise ControlError if the server
        failed to start.
        """
        self._started.wait(START_TIMEOUT_S)
        if self._web is None or self._end is None:
            raise ControlError("The demo's page cannot be shown.", "chinwag doctor", Exit.FAILED)
        return f"{self._web.url}/#t={self._web.sessions.create_login_token()}"

    async def _serve(self) -> None:
        from ..web.server import WebServer
        from .routes import create_demo_app

        try:
            self._web = web = WebServer(self._network.folder / "control.json", 0)
            await web.start(create_demo_app(self._network, web))
            is_over = asyncio.Event()
            self._end = asyncio.get_running_loop(), is_over
            self._started.set()
            await is_over.wait()
            await web.stop()
        finally:
            self._started.set()
