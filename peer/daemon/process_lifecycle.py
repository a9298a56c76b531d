"""Lifecycle of the daemon process.

`Daemon` owns the state that survives a change of network: the API server, the event buffer, the
signal handlers and the settings. `PeerRuntime` owns everything tied to one identity, and is
replaced when the device joins another network or its settings change.

The process exits at the owner's request or when the runtime fails, for example on a full disk. In
that case `Daemon.run` raises an error with the message and exit code.
"""

from __future__ import annotations

import asyncio
import logging
import os
import time
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol

from protocol.membership.identity import Identity, PeerId, format_short_id, is_renewable
from protocol.membership.joining import Invite
from protocol.membership.peer_records import format_address
from protocol.membership.recovery import refound_network

from .. import __version__
from ..background_loops import list_failing_loops, start_loop
from ..core.events import Address, AddressSource, Event, Notify, TaskId
from ..core.jobs import Job, JobFailed, JobResult, RowsOpened
from ..core.model_jobs import ModelQuery
from ..core.node import Node
from ..core.overlay.member_fields import NeighbourFields
from ..core.overlay.membership_commands import MembershipCommands
from ..core.persisted_records import KeepGuest
from ..core.software_distribution import Releases
from ..core.tasks.lifecycle import TaskLifecycle
from ..core.tasks.owner_decision import OwnerDecision
from ..core.vertical.coordinator import VerticalCoordinator
from ..discovery.inviter_locator import InviterLocator
from ..home.config import Config, ConfigError, Home, TaskTable, load_config, save_identity
from ..home.datasets import FEEDS_FOLDER
from ..home.declined_tasks import DeclinedRequests
from ..home.dismissed_doubts import DismissedDoubts
from ..home.mqtt_settings import load_brokers
from ..home.static_addresses import save_static_addresses
from ..links.join_client import join, parse_inviter_addresses, parse_link, rejoin
from ..local_api.response_model import expand_records
from ..relay.inviter_connection import connect_to_inviter
from ..status.task_messages import hide_doubts
from ..status.waits import Wait, WaitCause
from ..status.wording import Subject, describe_wait
from ..text.errors import ControlError, Exit
from ..worker.requests import PreviewRows
from .core_event_loop import MonotonicWallClock
from .data_sources import DataSources, short_id
from .dataset_catalog import DatasetCatalog
from .default_dataset import DataFile
from .desktop_notifications import build_notification, show_notification
from .device_warnings import UPGRADED, DeviceWarning, was_upgraded
from .event_stream import EventRing
from .forecast_cache import ForecastCache
from .logs import log_event
from .membership_warnings import find_membership_warnings
from .network_advice import advise_network
from .runtime import PeerRuntime
from .sd_notify import SystemdNotifier
from .served_models import ServedModels
from .serving_warning import add_serving_warning, add_stored_model_notices, add_threshold_warning
from .stop_signals import handle_signals, watch_stdin
from .task_tables import TaskTables
from .work_history import WorkHistory

if TYPE_CHECKING:
    from ..feeds.supervisor import FeedSupervisor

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

DECLINED: Final = describe_wait(Wait(WaitCause.DECLINED), Subject("", b""))
"""Status fields that replace those of an offered task once the owner has declined it."""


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
        self._version = __version__
        self._since = time.time()
        self._stop = asyncio.Event()
        self._restart_lock = asyncio.Lock()
        self._runtime: PeerRuntime | None = None
        self._has_runtime = asyncio.Event()
        self._running: asyncio.Task[None] | None = None
        self._reloading: asyncio.Task[None] | None = None
        self._migrating: asyncio.Task[None] | None = None
        self._feeds: FeedSupervisor | None = None
        self._failure: ControlError | ConfigError | None = None
        self.clock = MonotonicWallClock()
        self.declined = DeclinedRequests(home.path)
        self.dismissed = DismissedDoubts(home.path)
        self.ring = EventRing(int(self._since * 1000))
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
        self._supervisor = SystemdNotifier.from_environment()

    async def run(self) -> None:
        """Run until stopped. Raises ControlError or ConfigError if the daemon cannot start or
        continue.
        """
        with handle_signals(self.stop, self._reload_soon):
            watchdog = start_loop("watchdog", self._supervisor.run_watchdog)
            clock_watch = self._start_essential("clock", self._follow_clock())
            try:
                await self._start_runtime(self.sources.config.peer.port)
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
                self._supervisor.ready(self._format_status_line())
                self._migrating = start_loop("dataset registration", self._migrate_datasets)
                await self._wait()
                self.publish("peer.stopped", {"name": self.sources.config.peer.name})
            finally:
                self._supervisor.stopping()
                watchdog.cancel()
                clock_watch.cancel()
                if self._migrating is not None:
                    self._migrating.cancel()
                self.ring.close()
                await asyncio.gather(self._server.stop(), self._stop_runtime(), self._stop_feeds())

    def stop(self) -> None:
        """Request a graceful shutdown."""
        self._stop.set()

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
    def identity(self) -> Identity:
        return self._active_runtime.identity

    def addresses(self) -> list[str]:
        return self._active_runtime.addresses()

    def status(self) -> dict[str, Any]:
        warnings = self._server.list_warnings()
        if was_upgraded():
            warnings.append(UPGRADED)
        if limit := self.node.find_task_limit(self.clock.now()):
            warnings.append(DeviceWarning("task-limit", limit, "chinwag task list", "to see them"))
        own = {
            "name": self.sources.config.peer.name,
            "version": self._version,
            "pid": os.getpid(),
            "since": self._since,
            "port": self._active_runtime.port,
            "addresses": self.addresses(),
            "refused": self._active_runtime.refused(),
            "relays": self._active_runtime.brokers.relays(),
            "forwarding": asdict(self.node.forwarding.status),
            "members": self.node.extensions.get(Releases).add_software(
                self.node.extensions.get(TaskLifecycle).versions.describe()
            ),
            "updates": self._active_runtime.updates.describe(),
            "published": self._active_runtime.brokers.published(),
            "failing_loops": [
                {"name": failure.name, "error": failure.error, "n_failures": failure.n_failures}
                for failure in list_failing_loops()
            ],
            "device_warnings": [warning._asdict() for warning in warnings],
            **self.node.extensions.get(VerticalCoordinator).describe_status(),
        }
        if self._feeds is not None:
            own["feeds"] = self._feeds.describe()
        result = self._active_runtime.node.describe_status(self.clock.now())
        declined = (
            {task["id"] for task in self.tasks() if task["declined"]} if self.declined else set()
        )
        tasks = [task | DECLINED if task["id"] in declined else task for task in result["tasks"]]
        tasks = self._active_runtime.jobs.add_data_status(tasks)
        tasks = [add_serving_warning(task) for task in self.sources.add_serving(tasks)]
        classes = {
            task_id.hex(): participation.task.target.classes
            for task_id, participation in self.node.participations.items()
            if participation.decision != OwnerDecision.OFFERED
        }
        tasks = [add_threshold_warning(task, classes.get(task["id"], ())) for task in tasks]
        advise = partial(advise_network, self.home, self.tasks)
        tasks = [add_stored_model_notices(task, self.served_models, advise) for task in tasks]
        if self.dismissed:
            originals = {task["id"]: task["original_id"] for task in self.tasks()}
            for task in tasks:
                original = originals.get(task["id"], "")
                task.update(hide_doubts(task, partial(self.dismissed.includes, original)))
        membership = self.node.extensions.get(MembershipCommands).describe(
            own["members"], self.clock.now()
        )
        status: dict[str, Any] = expand_records(
            {**result, "tasks": tasks, **own, "membership": membership}
        )
        status["membership"]["warnings"] = [
            warning._asdict() for warning in find_membership_warnings(status, self.clock.now())
        ]
        return status

    def get_model_update_time(self, task_id: str) -> float | None:
        """Return the Unix time at which a task's model was last updated on this device, or None if
        that is unknown.
        """
        return self._active_runtime.model_updates.get(task_id)

    def _format_status_line(self) -> str:
        if self._runtime is not None:
            return (
                f"{self.sources.config.peer.name} at {', '.join(self.addresses()) or 'no address'}"
            )
        return ""

    @property
    def node(self) -> Node:
        """The peer's running protocol state machine. Callers must only read from it."""
        return self._active_runtime.node

    def peers(self) -> list[NeighbourFields]:
        return self.node.extensions.get(Releases).add_software(self.node.peers(self.clock.now()))

    def guests(self) -> list[KeepGuest]:
        """Return the newly joined devices that still need the owner's confirmation."""
        return self._active_runtime.node.guests()

    def tasks(self) -> list[dict[str, Any]]:
        return [
            task | {"declined": self.declined.answer(task)}
            for task in self._active_runtime.node.tasks()
        ]

    async def ask(self, event: Event) -> tuple[Notify, ...]:
        """Pass a user command to the protocol state machine, wait until it has been executed, and
        return the resulting notifications.
        """
        return await self._active_runtime.submit(event)

    async def wait_until_saved(self) -> None:
        """Wait briefly for a write in progress, so that the store holds what `status` reports."""
        await self._active_runtime.wait_until_saved()

    async def try_rows(self, task: TaskId, table: TaskTable) -> RowsOpened:
        """Test whether a task can load the data file and column mapping configured in `table`, and
        return a summary of the loaded data.

        Raises ControlError with the problem and its fix.
        """
        return _unwrap_result(await self._active_runtime.jobs.try_rows(task, table))

    async def read_appended_rows(self) -> list[TaskId]:
        """Start reading all appended rows that wait for more, and return their tasks."""
        return await self._active_runtime.jobs.read_appended_rows()

    async def read_source(self, task: TaskId) -> None:
        """Bring a task's feed up to date, and start reading whatever the task has not read yet."""
        jobs = self._active_runtime.jobs
        if self._feeds is not None:
            await self._feeds.catch_up(jobs.find_source(task))
        await jobs.read_source(task)

    async def ask_model[R: JobResult](
        self, task: TaskId, query: ModelQuery[R], *, is_published: bool = False
    ) -> R | None:
        """Answer a query with a task's current model, or return None if there is no model yet. An
        answer that `is_published` goes to somebody else. Raises ControlError on failure.
        """
        result = await self._active_runtime.jobs.ask_model(task, query, is_published=is_published)
        return None if result is None else _unwrap_result(result)

    @property
    def served_models(self) -> ServedModels:
        """The stored models from which this device predicts."""
        return self._active_runtime.jobs.served

    @property
    def forecasts(self) -> ForecastCache:
        """The current forecasts of this device's forecast tasks."""
        return self._active_runtime.jobs.forecasts

    async def read_file[R: JobResult](self, job: Job[R]) -> R:
        """Run a job that belongs to no task, such as inspecting a file, and return its result.

        Raises ControlError if the file is unusable.
        """
        return _unwrap_result(await self._active_runtime.jobs.read_file(job))

    async def preview(self, task: TaskId, table: TaskTable) -> Mapping[str, Any]:
        """Return a preview of how a task would parse the data file configured in `table`. Raises
        ControlError if it is not tabular.
        """
        card = self._active_runtime.node.card(task)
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

    # Joining a network and reloading settings

    async def join(
        self, link: str, name: str | None, leave_network: bool, at: Sequence[str] = ()
    ) -> None:
        """Join the network of an invite link and restart the runtime with the new identity.

        `at` holds further addresses of the inviter, which are saved as static ones. Raises
        ControlError on failure, in which case the device stays in its current network.
        """
        if self._restart_lock.locked():
            raise _make_busy_error()
        async with self._restart_lock:
            # A recovery link must not be answered with the advice to leave the network.
            invite = parse_link(link, "join")
            addresses = parse_inviter_addresses(at, invite)
            status = self._active_runtime.node.status(self.clock.now())
            if not leave_network and not (
                self.identity.root_key is not None and status["known_peers"] == 0
            ):
                sentence = "This device is in a network with others; it can be in one network only."
                raise ControlError(sentence, "chinwag join LINK --leave-network", Exit.REFUSED)
            if name is not None:
                self.sources.rename(name)
            name, brokers = self.sources.config.peer.name, load_brokers(self.home.path)
            identity = await join(
                link,
                name,
                brokers,
                connect_relay=connect_to_inviter,
                own_id=self.identity.peer,
                locator=self._make_locator(addresses),
            )
            await self._enter_network(identity, invite, addresses)
            self.publish(
                "network.joined", {"network": identity.network.hex(), "peer": identity.peer.hex()}
            )

    async def refound_network(self) -> None:
        """Replace the network's root with a new one that this device holds, keeping all its state.
        Raises ControlError.
        """
        self._check_may_recover()
        async with self._restart_lock:
            identity = refound_network(
                self.identity, os.urandom(32), os.urandom(32), self.clock.now()
            )
            await self._enter_network(identity, None)
            self.publish(
                "network.recovered",
                {"network": identity.network.hex(), "founder": self.sources.config.peer.name},
            )

    async def follow_recovery(self, link: str) -> PeerId:
        """Move to the root of a recovery link, keeping all state, and return the new founder's id.
        Repeating this is harmless.

        Raises ControlError on failure, in which case the device stays in its current network.
        """
        invite = parse_link(link, "recover")
        founder = PeerId(invite.inviter)
        if founder == self.identity.peer:
            return founder
        self._check_may_recover()
        async with self._restart_lock:
            register = self.node.membership.register
            if not register.may_lead(founder):
                remedy = "chinwag recover   on a member that was not revoked"
                raise ControlError(
                    "The device that made this link was revoked.", remedy, Exit.REFUSED
                )
            name = self.sources.config.peer.name
            identity = await rejoin(
                invite,
                name,
                self.identity,
                register,
                load_brokers(self.home.path),
                connect_to_inviter,
                self._make_locator(),
            )
            if identity.network != self.identity.network:
                names = {peer["id"]: peer["name"] for peer in self.peers()}
                founder_name = names.get(founder.hex()) or format_short_id(founder)
                await self._enter_network(identity, invite)
                self.publish(
                    "network.recovered",
                    {"network": identity.network.hex(), "founder": founder_name},
                )
            elif not is_renewable(self.identity.certificate, self.clock.now()):
                # The device first followed while both clocks were wrong, so no member accepts its
                # certificate.
                await self._enter_network(
                    replace(self.identity, leaf=identity.leaf, inviter=identity.inviter), invite
                )
        return founder

    def _check_may_recover(self) -> None:
        if self._restart_lock.locked():
            raise _make_busy_error()
        if self.node.membership.is_self_revoked:
            remedy = "chinwag join LINK --leave-network   with a new invite"
            raise ControlError(
                "This device's membership was revoked, so it cannot take part in a recovery.",
                remedy,
                Exit.REFUSED,
            )

    def _make_locator(self, at: tuple[Address, ...] = ()) -> InviterLocator:
        settings = self.sources.config.peer
        return InviterLocator(settings.interfaces, "mdns" in settings.discovery, at)

    async def _enter_network(
        self, identity: Identity, invite: Invite | None, at: tuple[Address, ...] = ()
    ) -> None:
        """Restart the runtime with a new identity, and connect to the device that made the link, if
        there is one. `at` holds the addresses that the owner has given for it.
        """
        if invite is not None and invite.broker is not None:
            from ..relay.broker_probe import save_inviter_broker

            await save_inviter_broker(self.home.path, invite)
        # Finish switching networks even if the client disconnects.
        await asyncio.shield(
            self._start_essential("network change", self._switch_identity(identity))
        )
        if invite is None:
            return
        # Without multicast, the invite and the owner are the only sources of peer addresses.
        for address in self._make_locator(at).list_known(invite.addresses):
            source = AddressSource.SETTINGS if address in at else AddressSource.INVITE
            self._active_runtime.add_candidate(source, address)
        if at:
            await asyncio.to_thread(save_static_addresses, self.home, map(format_address, at))

    async def _switch_identity(self, identity: Identity) -> None:
        port = self._active_runtime.port
        await self._stop_runtime()
        # The store discards the old network's state when it is opened with a root certificate that
        # no recovery links to the old one.
        try:
            await asyncio.to_thread(save_identity, self.home, identity)
        except OSError as error:
            await self._start_runtime_or_exit(port)
            remedy = "free some disk space, then try again with a new link"
            raise ControlError(
                f"The new identity cannot be written: {error.strerror}.", remedy, Exit.FAILED
            ) from None
        await self._start_runtime_or_exit(port)

    async def reload(self) -> bool:
        """Reload config.toml, relay.json and the feeds, and return True if the [peer] section or
        the MQTT broker settings changed.

        Data and task settings apply without a reload. Raises ControlError on failure, in which case
        the previous settings stay in effect.
        """
        if self._restart_lock.locked():
            raise _make_busy_error()
        async with self._restart_lock:
            self._supervisor.reloading()
            try:
                await self.synchronize_feeds()
                settings = load_config(self.home)
                if settings.peer == self.sources.config.peer:
                    await self.read_appended_rows()
                    return await self._active_runtime.connect_brokers()
                await asyncio.shield(self._start_essential("reload", self._apply_config(settings)))
                return True
            except ConfigError as error:
                raise ControlError(
                    error.sentence, error.next or "fix it, then run chinwag reload", error.exit
                ) from None
            finally:
                self._supervisor.ready(self._format_status_line())

    async def _apply_config(self, settings: Config) -> None:
        previous, port = self.sources.config, self._active_runtime.port
        await self._stop_runtime()
        self.sources.config = settings
        try:
            await self._start_runtime(
                port if settings.peer.port == previous.peer.port else settings.peer.port
            )
        except ControlError, ConfigError:
            self.sources.config = previous
            await self._start_runtime_or_exit(port)
            raise
        self.publish("peer.reloaded", {"name": settings.peer.name, "addresses": self.addresses()})

    def _reload_soon(self) -> None:
        """Reload the configuration in the background in response to SIGHUP, and log any error."""

        async def reload() -> None:
            try:
                await self.reload()
            except ControlError as error:
                log.error("keeping the previous settings: %s", error.sentence)

        self._reloading = asyncio.create_task(reload(), name="reload")

    async def _follow_clock(self) -> None:
        """Restart the runtime whenever the system clock has been set far back.

        The core's time must not run backwards, because its deadlines would lie in the far future. A
        new core has none.
        """
        while True:
            await asyncio.sleep(CLOCK_CHECK_S)
            lead_s = self.clock.now() - time.time()
            if lead_s <= MAX_CLOCK_LEAD_S or self._runtime is None:
                continue
            # If the runtime cannot start again, the daemon exits with that error.
            with suppress(ControlError, ConfigError):
                async with self._restart_lock:
                    await self._restart_with_new_clock(lead_s)

    async def _restart_with_new_clock(self, lead_s: float) -> None:
        port = self._active_runtime.port
        await self._stop_runtime()
        self.clock = MonotonicWallClock()
        self._since = min(self._since, self.clock.now())
        await self._start_runtime_or_exit(port)
        self.publish("clock.corrected", {"seconds": round(lead_s)})

    # Starting and stopping

    async def wait_for_runtime(self) -> None:
        """Wait until a change of network, settings or clock has finished, but at most
        `RESTART_WAIT_S` seconds.
        """
        if self._runtime is None and not self._stop.is_set():
            with suppress(TimeoutError):
                await asyncio.wait_for(self._has_runtime.wait(), RESTART_WAIT_S)

    @property
    def _active_runtime(self) -> PeerRuntime:
        if self._runtime is None:
            raise ControlError(
                "The daemon is changing networks or settings, or stopping.",
                "chinwag status",
                Exit.NOT_RUNNING,
            )
        return self._runtime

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

    def _start_essential(self, name: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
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
        self.stop()

    async def _start_runtime(self, port: int) -> None:
        runtime = PeerRuntime(
            self.home, self.sources, self.clock, self.publish, f"chinwag/{self._version}"
        )
        await runtime.start(port)
        runtime.node.extensions.get(TaskLifecycle).is_declined = self.declined.includes
        self._runtime = runtime
        self._running = self._start_essential("runtime", runtime.run())
        self._has_runtime.set()
        self._running.add_done_callback(
            lambda task: self._stop.set() if not task.cancelled() else None
        )

    async def _start_runtime_or_exit(self, port: int) -> None:
        try:
            await self._start_runtime(port)
        except (ControlError, ConfigError) as error:
            self._failure = error
            self.stop()
            raise

    async def _stop_runtime(self) -> None:
        runtime, running, self._runtime = self._runtime, self._running, None
        self._has_runtime.clear()
        if running is not None:
            running.cancel()
            await asyncio.wait([running])
        if runtime is not None:
            await runtime.close()

    async def _wait(self) -> None:
        await self._stop.wait()
        if self._failure is not None:
            raise self._failure
        if self._running is not None and self._running.done() and not self._running.cancelled():
            self._running.result()


def _unwrap_result[R: JobResult](result: R | JobFailed) -> R:
    """Return the result of a trainer job, or raise its error as a ControlError."""
    if isinstance(result, JobFailed):
        raise ControlError(result.error, result.next, Exit(result.exit))
    return result


def _make_busy_error() -> ControlError:
    return ControlError(
        "This device is changing networks or settings already.", "chinwag status", Exit.FAILED
    )
