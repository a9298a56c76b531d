"""Starting, replacing and stopping the daemon's `PeerRuntime`.

The runtime is replaced when the device's identity, its settings or the system clock change. If no
runtime can be started, or an essential task fails, the daemon stops with that error.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from protocol.membership.identity import Identity

from .. import __version__
from ..core.tasks.lifecycle import TaskLifecycle
from ..core.tasks.table import TaskTable
from ..home.config import Config, ConfigError, Home, save_identity
from ..home.declined_tasks import DeclinedRequests
from ..text.errors import ControlError, Exit
from .core_event_loop import MonotonicWallClock
from .data_sources import DataSources
from .runtime import PeerRuntime

log = logging.getLogger(__name__)

MAX_CLOCK_LEAD_S: Final = 120.0
"""Seconds by which the core's clock may lead a system clock that was set back. It absorbs such a
step within four minutes.
"""

CLOCK_CHECK_S: Final = 5.0
"""Seconds between comparisons of the two clocks."""

RESTART_WAIT_S: Final = 10.0
"""Seconds for which a request waits while the runtime is replaced, which normally takes less than
one.
"""


class RuntimeSupervisor:
    """The owner of the current runtime, its clock, and the reason for which the daemon stops."""

    def __init__(
        self,
        home: Home,
        sources: DataSources,
        declined: DeclinedRequests,
        publish: Callable[[str, Mapping[str, Any]], None],
    ) -> None:
        self._home = home
        self._sources = sources
        self._declined = declined
        self._publish = publish
        self.since = time.time()
        self.clock = MonotonicWallClock()
        self.lock = asyncio.Lock()
        """Held during a change of network, settings or clock."""
        self.current: PeerRuntime | None = None
        self._stop = asyncio.Event()
        self._has_runtime = asyncio.Event()
        self._running: asyncio.Task[None] | None = None
        self._failure: ControlError | ConfigError | None = None

    def request_exit(self) -> None:
        self._stop.set()

    def check_idle(self) -> None:
        """Raise ControlError if a change of network, settings or clock is under way."""
        if self.lock.locked():
            raise ControlError(
                "This device is changing networks or settings already.",
                "chinwag status",
                Exit.FAILED,
            )

    async def wait_for_runtime(self) -> None:
        """Wait until a change of network, settings or clock has finished, but at most
        `RESTART_WAIT_S` seconds.
        """
        if self.current is None and not self._stop.is_set():
            with suppress(TimeoutError):
                await asyncio.wait_for(self._has_runtime.wait(), RESTART_WAIT_S)

    @property
    def active(self) -> PeerRuntime:
        if self.current is None:
            raise ControlError(
                "The daemon is changing networks or settings, or stopping.",
                "chinwag status",
                Exit.NOT_RUNNING,
            )
        return self.current

    def start_essential(self, name: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a task that runs or replaces the runtime.

        An unexpected exception may leave the daemon without a runtime, so the daemon then exits
        with an error, and its service restarts it.
        """
        task = asyncio.create_task(work, name=name)
        task.add_done_callback(self._stop_if_crashed)
        return task

    def _stop_if_crashed(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is None or isinstance(error, ControlError | ConfigError):
            return
        log.error("the daemon's %s failed; stopping", task.get_name(), exc_info=error)
        self._failure = ControlError(
            "This peer stopped because of an internal error.", "chinwag start", Exit.FAILED
        )
        self.request_exit()

    async def start(self, port: int) -> None:
        runtime = PeerRuntime(
            self._home, self._sources, self.clock, self._publish, f"chinwag/{__version__}"
        )
        await runtime.start(port)
        lifecycle = runtime.node.extensions.get(TaskLifecycle)
        lifecycle.is_declined = self._declined.includes
        self._declined.find_secure_predecessor = partial(
            _find_secure_predecessor, lifecycle.context.table
        )
        self.current = runtime
        self._running = self.start_essential("runtime", runtime.run())
        self._has_runtime.set()
        self._running.add_done_callback(
            lambda task: self._stop.set() if not task.cancelled() else None
        )

    async def _start_or_exit(self, port: int) -> None:
        try:
            await self.start(port)
        except (ControlError, ConfigError) as error:
            self._failure = error
            self.request_exit()
            raise

    async def stop(self) -> None:
        runtime = self.current
        running = self._running
        self.current = None
        self._has_runtime.clear()
        if running is not None:
            running.cancel()
            await asyncio.wait([running])
        if runtime is not None:
            await runtime.close()

    async def wait_for_exit(self) -> None:
        """Return when the daemon is asked to stop, or raise the error that has stopped it."""
        await self._stop.wait()
        if self._failure is not None:
            raise self._failure
        if self._running is not None and self._running.done() and not self._running.cancelled():
            self._running.result()

    # Replacing the runtime

    async def switch_identity(self, identity: Identity) -> None:
        """Store a new identity and restart with it, even if the caller is cancelled."""
        await asyncio.shield(
            self.start_essential("network change", self._switch_identity(identity))
        )

    async def apply_config(self, settings: Config) -> None:
        """Restart with new settings, or else with the old ones, even if the caller is cancelled."""
        await asyncio.shield(self.start_essential("reload", self._apply_config(settings)))

    async def _switch_identity(self, identity: Identity) -> None:
        port = self.active.port
        await self.stop()
        # The store discards the old network's state when it is opened with a root certificate that
        # no recovery links to the old one.
        try:
            await asyncio.to_thread(save_identity, self._home, identity)
        except OSError as error:
            await self._start_or_exit(port)
            remedy = "free some disk space, then try again with a new link"
            raise ControlError(
                f"The new identity cannot be written: {error.strerror}.", remedy, Exit.FAILED
            ) from None
        await self._start_or_exit(port)

    async def _apply_config(self, settings: Config) -> None:
        previous = self._sources.config
        port = self.active.port
        await self.stop()
        self._sources.config = settings
        try:
            await self.start(
                port if settings.peer.port == previous.peer.port else settings.peer.port
            )
        except ControlError, ConfigError:
            self._sources.config = previous
            await self._start_or_exit(port)
            raise
        self._publish(
            "peer.reloaded", {"name": settings.peer.name, "addresses": self.active.addresses()}
        )

    async def follow_clock(self) -> None:
        """Restart the runtime whenever the system clock has been set far back.

        The core's time must not run backwards, because its deadlines would lie in the far future. A
        new core has none.
        """
        while True:
            await asyncio.sleep(CLOCK_CHECK_S)
            lead_s = self.clock.now() - time.time()
            if lead_s <= MAX_CLOCK_LEAD_S or self.current is None:
                continue
            # If the runtime cannot start again, the daemon exits with that error.
            with suppress(ControlError, ConfigError):
                async with self.lock:
                    await self._restart_with_new_clock(lead_s)

    async def _restart_with_new_clock(self, lead_s: float) -> None:
        port = self.active.port
        await self.stop()
        self.clock = MonotonicWallClock()
        self.since = min(self.since, self.clock.now())
        await self._start_or_exit(port)
        self._publish("clock.corrected", {"seconds": round(lead_s)})


def _find_secure_predecessor(table: TaskTable, original_id: str) -> str | None:
    """Return the original id of the secure task that an open one continues, if there is one."""
    for known in table.supported.values():
        if known.original_id.hex() == original_id:
            secure = table.find_secure_predecessor(known.task_id)
            return None if secure is None else secure.original_id.hex()
    return None
