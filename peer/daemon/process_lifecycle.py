"""Lifecycle of the daemon process.

`Daemon` owns the state that survives a change of network: the API server, the event buffer, the
signal handlers and the settings. `PeerRuntime` owns everything tied to one identity, and is
replaced by `RuntimeSupervisor` when the device's settings change, or `NetworkChanges` has joined
another network.

The process exits at the owner's request or when the runtime fails, for example on a full disk. In
that case `Daemon.run` raises an error with the message and exit code.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Protocol

from protocol.membership.identity import Identity

from ..background_loops import start_loop
from ..core.events import Event, Notify, TaskId
from ..core.jobs import Job, JobFailed, JobResult, RowsOpened
from ..core.model_jobs import ModelQuery
from ..core.node import Node
from ..core.overlay.member_fields import NeighbourFields
from ..core.persisted_records import KeepGuest
from ..core.software_distribution import Releases
from ..home.config import Config, ConfigError, Home, TaskTable, load_config
from ..home.datasets import FEEDS_FOLDER
from ..home.declined_tasks import DeclinedRequests
from ..home.dismissed_doubts import DismissedDoubts
from ..text.errors import ControlError, Exit
from ..worker.requests import PreviewRows
from .core_event_loop import MonotonicWallClock
from .data_sources import DataSources, short_id
from .dataset_catalog import DatasetCatalog
from .default_dataset import DataFile
from .desktop_notifications import build_notification, show_notification
from .device_warnings import DeviceWarning
from .event_stream import EventRing
from .forecast_cache import ForecastCache
from .logs import log_event
from .network_changes import NetworkChanges
from .runtime_supervisor import RuntimeSupervisor
from .sd_notify import SystemdNotifier
from .served_models import ServedModels
from .status_report import StatusReport
from .stop_signals import handle_signals, watch_stdin
from .task_tables import TaskTables
from .work_history import WorkHistory

if TYPE_CHECKING:
    from ..feeds.supervisor import FeedSupervisor

log = logging.getLogger(__name__)


class ControlServer(Protocol):
    """The interface of the HTTP server that exposes a daemon's REST API."""

    async def start(self, daemon: Daemon) -> str:
        """Start serving and return the server's URL. Raises ControlError on failure."""

    async def stop(self) -> None:
        """Stop serving. This is also called if the server never started."""

    def list_warnings(self) -> list[DeviceWarning]:
        """Return a warning for each address at which the server should listen but cannot."""


class Daemon:
    """The top-level object of a peer process, which supervises the runtime and backs the REST API.

    With `stop_with_stdin`, the daemon stops when standard input closes, which is a portable way to
    exit together with the parent process.
    """

    def __init__(
        self, home: Home, config: Config, server: ControlServer, *, stop_with_stdin: bool = False
    ) -> None:
        self.home = home
        self.sources = DataSources(home, config)
        """The reader and writer of the data settings in config.toml."""
        self._stop_with_stdin = stop_with_stdin
        self._reloading: asyncio.Task[None] | None = None
        self._migrating: asyncio.Task[None] | None = None
        self._feeds: FeedSupervisor | None = None
        self.declined = DeclinedRequests(home.path)
        self.dismissed = DismissedDoubts(home.path)
        self.runtimes = RuntimeSupervisor(home, self.sources, self.declined, self.publish)
        self.network = NetworkChanges(home, self.sources, self.runtimes, self.publish)
        self._status_report = StatusReport(
            home, self.sources, self.runtimes, self.declined, self.dismissed
        )
        self.ring = EventRing(int(self.runtimes.since * 1000))
        self.datasets = DatasetCatalog(
            home, self.sources, lambda: self.node, self.read_file, self.ask
        )
        self.tables = TaskTables(self.sources, self.datasets, lambda: self.node)
        self.history = WorkHistory(
            home, self.sources, self.datasets, self.declined, lambda: self.node
        )
        self.data_file = DataFile(
            home,
            self.sources,
            self.datasets,
            self.read_file,
            self.cards,
            lambda: self.publish("data.read", {}),
        )
        self._server = server
        self._notices: set[asyncio.Task[None]] = set()
        self._systemd = SystemdNotifier.from_environment()

    async def run(self) -> None:
        """Run until stopped. Raises ControlError or ConfigError if the daemon cannot start or
        continue.
        """
        with handle_signals(self.stop, self._reload_soon):
            watchdog = start_loop("watchdog", self._systemd.run_watchdog)
            clock_watch = self.runtimes.start_essential("clock", self.runtimes.follow_clock())
            try:
                await self.runtimes.start(self.sources.config.peer.port)
                await self.synchronize_feeds()
                url = await self._server.start(self)
                if self._stop_with_stdin:
                    watch_stdin(self.stop)
                self.publish(
                    "peer.started",
                    {
                        "name": self.sources.config.peer.name,
                        "addresses": self.addresses(),
                        "url": url,
                    },
                )
                self._systemd.ready(self._format_status_line())
                self._migrating = start_loop("dataset registration", self._migrate_datasets)
                self.network.resume_waiting()
                await self.runtimes.wait_for_exit()
                self.publish("peer.stopped", {"name": self.sources.config.peer.name})
            finally:
                self._systemd.stopping()
                self.network.stop_waiting()
                watchdog.cancel()
                clock_watch.cancel()
                if self._migrating is not None:
                    self._migrating.cancel()
                self.ring.close()
                await asyncio.gather(self._server.stop(), self.runtimes.stop(), self._stop_feeds())

    def stop(self) -> None:
        """Request a graceful shutdown."""
        self.runtimes.request_exit()

    def publish(self, kind: str, facts: Mapping[str, Any]) -> None:
        """Publish an event to the log and the event streams, and show a desktop notification if it
        needs one.
        """
        at = self.clock.now()
        log_event(kind, facts)
        self.ring.publish(kind, {"at": at, **facts})
        if kind in ("task.left", "grant.changed"):
            # The core also leaves tasks by itself, and a later revision no longer shows that.
            self.history.synchronize()
        if (
            self.sources.config.peer.notices
            and (notice := build_notification(kind, facts, self.tasks)) is not None
        ):
            showing = asyncio.create_task(show_notification(*notice), name="notice")
            self._notices.add(showing)
            showing.add_done_callback(self._notices.discard)

    # Operations used by the REST API

    @property
    def clock(self) -> MonotonicWallClock:
        return self.runtimes.clock

    @property
    def identity(self) -> Identity:
        return self.runtimes.active.identity

    def addresses(self) -> list[str]:
        return self.runtimes.active.addresses()

    def status(self) -> dict[str, Any]:
        feeds = None if self._feeds is None else self._feeds.describe()
        return self._status_report.build(self._server.list_warnings(), feeds, self.tasks)

    def get_model_update_time(self, task_id: str) -> float | None:
        """Return the Unix time at which a task's model was last updated on this device, or None if
        that is unknown.
        """
        return self.runtimes.active.model_updates.get(task_id)

    def _format_status_line(self) -> str:
        if self.runtimes.current is not None:
            return (
                f"{self.sources.config.peer.name} at {', '.join(self.addresses()) or 'no address'}"
            )
        return ""

    @property
    def node(self) -> Node:
        """The peer's running protocol state machine. Callers must only read from it."""
        return self.runtimes.active.node

    def peers(self) -> list[NeighbourFields]:
        return self.node.extensions.get(Releases).add_software(self.node.peers(self.clock.now()))

    def guests(self) -> list[KeepGuest]:
        """Return the newly joined devices that still need the owner's confirmation."""
        return self.runtimes.active.node.guests()

    def tasks(self) -> list[dict[str, Any]]:
        return [
            task | {"declined": self.declined.answer(task)}
            for task in self.runtimes.active.node.tasks()
        ]

    async def ask(self, event: Event) -> tuple[Notify, ...]:
        """Pass a user command to the protocol state machine, wait until it has been executed, and
        return the resulting notifications.
        """
        return await self.runtimes.active.submit(event)

    async def wait_until_saved(self) -> None:
        """Wait briefly for a write in progress, so that the store holds what `status` reports."""
        await self.runtimes.active.wait_until_saved()

    async def try_rows(self, task: TaskId, table: TaskTable) -> RowsOpened:
        """Test whether a task can load the data file and column mapping configured in `table`, and
        return a summary of the loaded data.

        Raises ControlError with the problem and its fix.
        """
        return _unwrap_result(await self.runtimes.active.jobs.try_rows(task, table))

    async def read_appended_rows(self) -> list[TaskId]:
        """Start reading all appended rows that wait for more, and return their tasks."""
        return await self.runtimes.active.jobs.read_appended_rows()

    async def read_source(self, task: TaskId) -> None:
        """Bring a task's feed up to date, and start reading whatever the task has not read yet."""
        jobs = self.runtimes.active.jobs
        if self._feeds is not None:
            await self._feeds.catch_up(jobs.find_source(task))
        await jobs.read_source(task)

    async def ask_model[R: JobResult](
        self, task: TaskId, query: ModelQuery[R], *, is_published: bool = False
    ) -> R | None:
        """Answer a query with a task's current model, or return None if there is no model yet. An
        answer that `is_published` goes to somebody else. Raises ControlError on failure.
        """
        result = await self.runtimes.active.jobs.ask_model(task, query, is_published=is_published)
        return None if result is None else _unwrap_result(result)

    @property
    def served_models(self) -> ServedModels:
        """The stored models from which this device predicts."""
        return self.runtimes.active.jobs.served

    @property
    def forecasts(self) -> ForecastCache:
        """The current forecasts of this device's forecast tasks."""
        return self.runtimes.active.jobs.forecasts

    async def read_file[R: JobResult](self, job: Job[R]) -> R:
        """Run a job that belongs to no task, such as inspecting a file, and return its result.

        Raises ControlError if the file is unusable.
        """
        return _unwrap_result(await self.runtimes.active.jobs.read_file(job))

    async def preview(self, task: TaskId, table: TaskTable) -> Mapping[str, Any]:
        """Return a preview of how a task would parse the data file configured in `table`. Raises
        ControlError if it is not tabular.
        """
        card = self.runtimes.active.node.card(task)
        result = await self.read_file(PreviewRows(card, table.source or "", dict(table.map)))
        return result.preview

    def cards(self) -> dict[str, bytes]:
        """Return the signed definitions of the runnable tasks with built-in models. Each appears
        under its name and under its short id.
        """
        by_name = {}
        by_id = {}
        for task_id, task in self.node.built_in_tasks.items():
            if not self.node.lineage.is_superseded(task_id):
                card = self.node.card(task_id)
                by_name[task.name] = card
                by_id[short_id(task_id)] = card
        return by_name | by_id

    # Reloading settings

    async def reload(self) -> bool:
        """Reload config.toml, relay.json and the feeds, and return True if the [peer] section or
        the MQTT broker settings changed.

        Data and task settings apply without a reload. Raises ControlError on failure, in which case
        the previous settings stay in effect.
        """
        self.runtimes.check_idle()
        async with self.runtimes.lock:
            self._systemd.reloading()
            try:
                await self.synchronize_feeds()
                settings = load_config(self.home)
                if settings.peer == self.sources.config.peer:
                    await self.read_appended_rows()
                    return await self.runtimes.active.connect_brokers()
                await self.runtimes.apply_config(settings)
                return True
            except ConfigError as error:
                raise ControlError(
                    error.sentence, error.next or "fix it, then run chinwag reload", error.exit
                ) from None
            finally:
                self._systemd.ready(self._format_status_line())

    def _reload_soon(self) -> None:
        """Reload the configuration in the background in response to SIGHUP, and log any error."""

        async def reload() -> None:
            try:
                await self.reload()
            except ControlError as error:
                log.error("keeping the previous settings: %s", error.sentence)

        self._reloading = asyncio.create_task(reload(), name="reload")

    # Datasets and feeds

    async def _migrate_datasets(self) -> None:
        """Register the files that earlier releases or edits of config.toml put to use. An idle
        device does not start its trainer.
        """
        try:
            await self.datasets.move_vertical_tables()
            if self.datasets.list_uses() or self.node.budgets.describe():
                await self.datasets.synchronize()
            self.history.synchronize()
        except ControlError as error:
            log.error("the list of datasets is incomplete: %s", error.sentence)

    async def synchronize_feeds(self) -> None:
        """Run the feeds that are stored in the home folder. A device without feeds does not load
        their code.
        """
        if self._feeds is None and (self.home.path / FEEDS_FOLDER).is_dir():
            from ..feeds.supervisor import FeedSupervisor

            self._feeds = FeedSupervisor(self.home.path)
        if self._feeds is not None:
            await self._feeds.synchronize()

    async def _stop_feeds(self) -> None:
        if self._feeds is not None:
            await self._feeds.close()


def _unwrap_result[R: JobResult](result: R | JobFailed) -> R:
    """Return the result of a trainer job, or raise its error as a ControlError."""
    if isinstance(result, JobFailed):
        raise ControlError(result.error, result.next, Exit(result.exit))
    return result
