"""The runtime of a peer: all resources tied to one identity in one network.

A daemon has one runtime at a time and creates a new one after joining another network. Resources
open in this order: the database (whose lock excludes other daemons from the home folder), the
listening port, the trainer, the core with its driver, and discovery. The database closes last.
"""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from protocol.cards.task_notices import NOTICES
from protocol.custom_models.messages import CUSTOM
from protocol.forwarding.addresses import SCHEME as FORWARDED_SCHEME
from protocol.membership.identity import Identity
from protocol.membership.peer_records import format_address
from protocol.tensors import Arrays
from protocol.wire import WireError

from ..consent.audit_log import AuditEntry
from ..consent.signed_grant import SignedGrant
from ..core.events import (
    Address,
    AddressesChanged,
    AddressSource,
    Candidate,
    ConditionsChanged,
    Event,
    ExtensionCommand,
    FromStreamEnd,
    LogGrew,
    MergeBudgets,
    Notify,
    SetGrant,
    TaskId,
    Train,
    Trained,
)
from ..core.jobs import Job, JobFailed, LoadRows, R_co, RowsOpened
from ..core.model_jobs import ModelQuery, PredictNewest, Serving, UseModel
from ..core.node import Node, NodeConfig
from ..core.notifications import MemberJoined
from ..core.persisted_records import KeepAuthority, KeepLeaf, Saved
from ..core.release_rule.jobs import DeleteCopies, LoadLegacyRows
from ..core.software_distribution import ReleaseJob, Releases
from ..core.studies.jobs import ReadStudyRows, StudyFileRegistered
from ..core.tasks.class_coverage import describe_classes
from ..core.tasks.latest_total import find_latest_total
from ..core.tasks.status_fields import TaskStatus
from ..discovery.interfaces import (
    InterfaceChoice,
    list_advertised_addresses,
    list_link_local_addresses,
    list_local_addresses,
    read_choices,
)
from ..home.config import Config, Home, TaskTable, load_identity
from ..home.datasets import DatasetRegistry
from ..home.mqtt_settings import RETAINED_FILE, BrokerSettings, load_brokers
from ..home.store import Store, StoreError
from ..home.uploads import is_upload
from ..learning.embeddings import find_embedding
from ..links.forwarded_streams import ForwardedCarrier
from ..links.transport import Transport
from ..links.transport_backends import read_address
from ..links.verification_words import derive_verification_words
from ..local_api.api_client import ControlError, Exit
from ..tabular.io.source_spec import stat_source
from ..worker.requests import ComputeForecast, OpenRows
from .core_event_loop import Driver, MonotonicWallClock
from .data_sources import DataSources, build_open_settings
from .data_watcher import POLL_S, DataFileWatcher
from .dataset_catalog import find_budget_aliases
from .device_conditions import DeviceConditionMonitor
from .forecast_cache import ForecastCache, ForecastInputs
from .listening_port import listen
from .model_update_times import ModelUpdateTimes
from .newest_predictions import NewestPredictions
from .software_updater import UpdateAgent
from .trainer import Trainer

if TYPE_CHECKING:
    from ..relay.member_discovery import RelayCarrier
    from ..relay.prediction_publisher import LocalRows, PredictionPublishers

log = logging.getLogger(__name__)

CLOSE_TIMEOUT_S: Final = 1.0
"""Seconds each component may take to close, so that an unresponsive neighbour cannot delay
shutdown.
"""

NO_TASK: Final = TaskId(b"")
"""Placeholder id for jobs that belong to no task."""

Publish = Callable[[str, Mapping[str, Any]], None]


class PeerRuntime:
    """The running components of a peer: its database, connections, training process, protocol state
    machine and peer discovery.

    Call `start`, then `run` until it is cancelled or fails, then `close`. With `is_isolated`, it
    listens on loopback and uses no MQTT broker.
    """

    def __init__(
        self,
        home: Home,
        rows: DataSources,
        clock: MonotonicWallClock,
        publish: Publish,
        agent: str,
        *,
        is_isolated: bool = False,
    ) -> None:
        self._is_isolated = is_isolated
        self.updates = UpdateAgent(home.path, publish)
        self._home = home
        self._sources = rows
        self._clock = clock
        self._publish = publish
        self._agent = agent
        self._exit_stack = AsyncExitStack()
        self._components: list[tuple[Callable[[], Awaitable[None]], str]] = []
        self._tried: dict[TaskId, tuple[TaskTable, Trained]] = {}
        self._watch = DataFileWatcher(is_paced=rows.config.peer.pace_updates)
        self._open_lock = asyncio.Lock()
        self._reading: set[TaskId] = set()
        """Tasks whose data is being read. Changes are reported afterwards, because the core
        requests one read at a time.
        """
        self._join_announcement: asyncio.Task[None]
        """A strong reference to the task, since the event loop keeps only a weak one."""
        self.port = 0
        self.identity: Identity
        self.node: Node
        self.model_updates: ModelUpdateTimes
        self._driver: Driver
        self._hosts: tuple[str, ...] = ()
        self._interfaces: Sequence[InterfaceChoice] = ()
        self._has_sent = True
        """True if the audit log may have grown since the core received its last checkpoint."""
        self._log_head: Callable[[], Awaitable[tuple[int, bytes]]]
        self._conditions = DeviceConditionMonitor()
        self._brokers: tuple[BrokerSettings, ...] = ()
        self._relay: RelayCarrier | None = None
        self._publishers: PredictionPublishers | None = None
        self._serving: list[asyncio.Task[None]] = []
        """Tasks that run the MQTT broker hosted by this device, if any."""
        self._transport: Transport
        self._trainer: Trainer
        self.forecasts = ForecastCache(
            self._get_forecast_inputs, lambda job: self._trainer.run(job), self._watch.observe
        )
        self._newest_predictions = NewestPredictions(
            lambda job: self._trainer.run(job), self._watch.observe
        )

    async def start(self, port: int) -> None:
        """Open the database, listen on `port` and start the peer's components. On ConfigError or
        ControlError, nothing is left open.
        """
        try:
            await self._open_resources(port)
        except BaseException:
            await self.close()
            raise

    async def run(self) -> None:
        """Process protocol events and poll for local changes until cancelled. Raises ControlError
        if the peer cannot continue.
        """
        polling = asyncio.create_task(self._poll(), name="poll")
        driving = asyncio.create_task(self._driver.run(), name="driver")
        updating = asyncio.create_task(
            self.updates.run(self.node.extensions.get(Releases), self._driver.submit),
            name="updates",
        )
        try:
            await asyncio.wait([driving, updating], return_when=asyncio.FIRST_COMPLETED)
            (driving if driving.done() else updating).result()
        finally:
            if not driving.done():
                # Custom models delay their checkpoints, and must write the latest one now.
                with suppress(ControlError):
                    await self._driver.submit(ExtensionCommand(CUSTOM, "stop", {}))
            for task in (polling, updating, driving):
                task.cancel()
            await asyncio.gather(driving, updating, return_exceptions=True)

    async def close(self) -> None:
        await self._exit_stack.aclose()

    async def submit(self, event: Event) -> tuple[Notify, ...]:
        if isinstance(event, SetGrant):
            await self._poll_conditions(at_network=event.grant.not_metered)
        if isinstance(event, ExtensionCommand) and (event.extension, event.verb) == (
            NOTICES,
            "start",
        ):
            await self.read_appended_rows()
        notifications = await self._driver.submit(event)
        if isinstance(event, SetGrant):
            await self._update_publishers()
        return notifications

    async def wait_until_saved(self) -> None:
        await self._driver.wait_until_saved()

    async def read_appended_rows(self) -> list[TaskId]:
        """Start reading all appended rows that wait for more, and return their tasks."""
        events = await asyncio.to_thread(
            self._watch.list_unread, self._list_tables(self.node.tasks())
        )
        for event in events:
            self._tried.pop(event.task, None)
            await self._driver.submit(replace(event, is_urgent=True))
        return [event.task for event in events]

    def add_data_status(self, statuses: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return the task statuses with their forecasts, and with the entries `unread`,
        `source_size` and `classes` where these apply.
        """
        now = self._clock.now()
        completed = []
        for status in self.forecasts.add_summaries(statuses, now):
            task = TaskId(bytes.fromhex(status["id"]))
            size = self._watch.describe_size(task)
            entries = {
                "unread": self.node.pacer.describe(task, now),
                "source_size": size,
                "classes": describe_classes(self.node.ledger.context.table, task),
            }
            if size is not None and size["size_bytes"] > size["limit_bytes"]:
                del entries["unread"]  # These rows will not be read when they are due.
            completed.append(
                status | {key: entry for key, entry in entries.items() if entry is not None}
            )
        return completed

    def addresses(self) -> list[str]:
        """Return this peer's addresses as "host:port". Link-local IPv6 addresses are included only
        if there are no others.
        """
        hosts = self._hosts or list_link_local_addresses(self._interfaces)
        return [format_address((host, self.port)) for host in hosts]

    def refused(self) -> dict[str, int]:
        """Return the number of rejected or dropped connections since the runtime started, by
        reason.
        """
        return dict(sorted((self._transport.refused + self.node.reputation.refused).items()))

    def add_candidate(self, source: AddressSource, address: Address, *fallbacks: Address) -> None:
        """Report the addresses at which another peer may be listening, so that this peer can try to
        connect to it.
        """
        self._driver.enqueue(Candidate(address, source, fallbacks))

    async def try_rows(self, task: TaskId, table: TaskTable) -> RowsOpened | JobFailed:
        """Test-load a task's data in the trainer process and return the job's result, without
        starting the task.

        The result is reused if the task then starts with the same settings, so a large file is read
        only once.
        """
        result = await self._open_rows(task, table, is_trial=True)
        if result.error is None:
            self._tried[task] = (table, result)
            # The release rule expects the tasks on one file to hold the same rows.
            await self.read_appended_rows()
        return cast("RowsOpened | JobFailed", result.result)

    async def ask_model(self, task: TaskId, query: ModelQuery[R_co]) -> R_co | JobFailed | None:
        """Answer a query with a task's current model, or return None if there is no model yet."""
        arrays = self._get_served_arrays(task)
        if arrays is None:
            return None
        serving = Serving(**self._sources.table(task, self._name(task)).serving)
        request = Train(task, UseModel(self.node.card(task), serving, query), arrays)
        if isinstance(query, PredictNewest):
            response = await self._newest_predictions.run(request)
        else:
            response = await self._trainer.run(request)
        return cast("R_co | JobFailed", response.result)

    def _get_served_arrays(self, task: TaskId) -> Arrays | None:
        """Return the arrays from which the trainer builds a task's models, or None if it cannot."""
        table = self.node.ledger.context.table
        total = find_latest_total(table, task)
        if total is not None:
            return total.to_arrays()
        arrays = self.node.get_model_arrays(task)
        participation = table.supported.get(task)
        if arrays is not None or participation is None or participation.decision != "accepted":
            return arrays
        # An owner who teaches in the page expects answers before the examples suffice for a sum.
        return None if find_embedding(participation.task) is None else {}

    async def read_file(self, job: Job[R_co]) -> R_co | JobFailed:
        """Run a job that belongs to no task, such as inspecting a file, and return its result."""
        response = await self._run_job(Train(NO_TASK, job))
        return cast("R_co | JobFailed", response.result)

    def _get_forecast_inputs(self, task: TaskId) -> ForecastInputs:
        table = self._sources.table(task, self._name(task))
        source = table.source or ""
        is_copy = is_upload(self._home.path, source)
        job = ComputeForecast(
            self.node.card(task), source, dict(table.map), table.serves_mixture, is_copy
        )
        return ForecastInputs(job, self.node.get_model_arrays(task) or {})

    # Startup

    async def _open_resources(self, port: int) -> None:
        config, stack = self._sources.config, self._exit_stack
        loop = asyncio.get_running_loop()
        writer = ThreadPoolExecutor(1, "store")
        stack.callback(writer.shutdown)
        store, saved = await loop.run_in_executor(writer, _open_store, self._home)
        stack.push_async_callback(loop.run_in_executor, writer, store.close)
        self._log_head = lambda: loop.run_in_executor(writer, store.log_head)
        for loss in store.losses:
            self._publish("store.damaged", {"why": loss})
        self.identity = load_identity(self._home)
        # Closed after the links, whose final messages may use the relay.
        stack.push_async_callback(_close_with_timeout, self._disconnect_brokers, "relay")
        stack.push_async_callback(self._close_components)
        stack.push_async_callback(_close_with_timeout, self._stop_publishers, "outlets")

        self._transport = Transport(self.identity, lambda event: self._driver.enqueue(event))
        self._components.append((self._transport.close, "sockets"))
        if self._is_isolated:
            self.port = await self._transport.listen("127.0.0.1", port)
        else:
            self.port = await listen(self._transport, port, self._home)
        for text in config.peer.listen:
            await _listen_on_extra_address(self._transport, text)
        limits = self._sources.config.peer
        self._trainer = Trainer(
            on_progress=self._publish_read_progress,
            home=self._home.path,
            memory_mb=limits.trainer_memory_mb,
            threads=limits.trainer_threads,
        )
        self._components.append((self._trainer.close, "trainer"))
        self._components.append((self.forecasts.close, "forecasts"))

        if "static" in config.peer.discovery:
            statics = tuple(
                _parse_configured_address("static", text) for text in config.peer.static
            )
        else:
            statics = ()
        grants = [
            stored.grant(task) if isinstance(stored, SignedGrant) else stored
            for task, stored in saved.grants.items()
        ]
        conditions = await asyncio.to_thread(
            self._conditions.poll, at_network=any(grant.not_metered for grant in grants)
        )
        peer = config.peer
        settings = NodeConfig(
            peer.name,
            peer.period_s,
            peer.lost_after_s,
            statics,
            self._agent,
            minute_of=_local_minute_of_day,
            around=conditions,
            forwards=peer.forward,
        )
        self.node = Node(self.identity, settings, saved, random.SystemRandom())
        stack.push_async_callback(loop.run_in_executor, writer, self._flush_pending_writes, store)
        self._sources.list_former = self.node.lineage.list_former
        self._transport.is_banned = lambda peer: self.node.reputation.is_banned(
            peer, "", self._clock.now()
        )
        self.model_updates = ModelUpdateTimes(saved)
        streams = ForwardedCarrier(
            self.identity.peer, lambda message: self._driver.enqueue(FromStreamEnd(message))
        )
        self._components.append((streams.stop, "forwarded connections"))
        self._driver = Driver(
            self.node,
            self._transport,
            commit=lambda records: store.commit(
                (*records, *self.model_updates.stamp(records, time.time()))
            ),
            writer=writer,
            train=self._train,
            publish=self._on_notification,
            on_persisted=self._on_persisted,
            on_prediction=lambda prediction: (
                self._publishers.publish(prediction) if self._publishers is not None else None
            ),
            clock=self._clock,
            to_stream_end=streams.receive,
        )
        await self._transport.add_carrier(FORWARDED_SCHEME, streams)
        await self._discover(config)
        await self.connect_brokers()
        for address in statics:
            self.add_candidate(AddressSource.SETTINGS, address)

    def _flush_pending_writes(self, store: Store) -> None:
        """Commit the state changes that are still buffered in memory to the database. A failure is
        logged rather than raised.
        """
        try:
            store.commit(self.node.take_pending_writes())
        except StoreError as error:
            log.error("%s", error.sentence)

    async def _close_components(self) -> None:
        """Close the runtime's components (such as the transport, trainer and discovery)
        concurrently, each with a timeout.
        """
        await asyncio.gather(
            *(_close_with_timeout(end, component) for end, component in self._components)
        )

    async def _discover(self, config: Config) -> None:
        """Start mDNS discovery if it is enabled. Without it, the peer relies on static addresses
        and those learned from neighbours.
        """
        if "mdns" in config.peer.discovery:
            from ..discovery.mdns import Discovery

            interfaces = config.peer.interfaces
            discovery = Discovery(
                self.identity.tag,
                self.port,
                partial(self.add_candidate, AddressSource.MDNS),
                interfaces,
                on_change=self._adopt_interfaces,
            )
            await discovery.start()
            self._components.append((discovery.stop, "discovery"))
            self._adopt_interfaces(discovery.choices)
            if discovery.disabled_reason:
                self._publish(
                    "discovery.failed", {"why": discovery.disabled_reason, "next": "chinwag doctor"}
                )
        else:
            self._poll_interfaces()

    async def connect_brokers(self) -> bool:
        """Reload the list of MQTT brokers that relay peer connections. If it changed, reconnect and
        return True.

        Raises ConfigError if the settings are invalid.
        """
        if (brokers := load_brokers(self._home.path)) == self._brokers or self._is_isolated:
            return False
        await self._disconnect_brokers()
        self._brokers = brokers
        if own := [broker for broker in brokers if broker.is_own]:
            from ..relay.mosquitto import serve

            self._serving = [
                asyncio.create_task(serve(self._home.path, broker), name="own broker")
                for broker in own
            ]
        if brokers:
            from ..relay.member_discovery import KIND, RelayCarrier

            self._relay = RelayCarrier(
                self.identity,
                lambda: self.node.record,
                partial(self.add_candidate, AddressSource.BROKER),
                self.node.is_linked,
            )
            await self._transport.add_carrier(KIND, self._relay)
            self._relay.start(brokers)
        return True

    async def _disconnect_brokers(self) -> None:
        relay, self._relay = self._relay, None
        if relay is not None:
            await relay.stop()
        serving, self._serving = self._serving, []
        for task in serving:
            task.cancel()
        await asyncio.gather(*serving, return_exceptions=True)

    def relays(self) -> list[dict[str, Any]]:
        """Return the connection status of each MQTT broker that relays traffic to other peers."""
        return self._relay.status() if self._relay is not None else []

    # Publishing predictions for home automation

    async def _update_publishers(self) -> None:
        """Start or stop publishing each task's predictions over MQTT, according to the owner's
        current consent terms.
        """
        cards = self.node.tasks()
        is_publishing = any(card["grant"] and card["grant"]["publish"] for card in cards)
        if self._publishers is None and (
            is_publishing or (self._home.path / RETAINED_FILE).exists()
        ):
            from ..relay.prediction_publisher import PredictionPublishers

            self._publishers = PredictionPublishers(
                self._home.path,
                self.identity.peer.hex(),
                self._sources.config.peer.name,
                self._driver.submit,
                self.ask_model,
                self._state,
                self._source,
                self.forecasts.peek,
            )
        if self._publishers is not None:
            await self._publishers.reconcile(cards, self._brokers)

    async def _stop_publishers(self) -> None:
        if self._publishers is not None:
            await self._publishers.stop()

    def published(self) -> list[dict[str, Any]]:
        """Return the delivery status of each task whose predictions are published over MQTT."""
        return self._publishers.status() if self._publishers is not None else []

    def _state(self, task: TaskId) -> TaskStatus | None:
        return next(
            (
                result
                for result in self.node.status(self._clock.now())["tasks"]
                if result["id"] == task.hex()
            ),
            None,
        )

    def _source(self, task: TaskId) -> LocalRows:
        """Return the file whose newest row is predicted for a task."""
        from ..relay.prediction_publisher import LocalRows

        table = self._sources.table(task, self._name(task))
        source = table.source or ""
        return LocalRows(source, dict(table.map), (stat_source(source), table.serving))

    # Driver callbacks

    def _on_notification(self, notice: Notify) -> None:
        """Forward a notification from the peer's state machine to the log and the event streams."""
        if isinstance(notice, MemberJoined):
            self._join_announcement = asyncio.create_task(
                self._publish_joined(notice), name="words"
            )
        else:
            self._publish(notice.kind, notice.to_json())

    async def _publish_joined(self, notice: MemberJoined) -> None:
        joiner = bytes.fromhex(notice.peer)
        words = await asyncio.to_thread(
            derive_verification_words, self.identity.network, self.identity.peer, joiner
        )
        self._publish(notice.kind, {**notice.to_json(), "words": words})

    async def _train(self, request: Train) -> Trained:
        job = request.job
        if isinstance(job, ReleaseJob):
            return request.answer(await self.updates.run_job(job))
        if isinstance(job, LoadLegacyRows):
            return await self._run_open_job(request)
        if isinstance(job, ReadStudyRows):
            await self.read_appended_rows()
        if isinstance(job, DeleteCopies):
            for scope in job.scopes:
                self._watch.skip_pacing(TaskId(scope))
        if isinstance(job, LoadRows):
            response = await self._open_unless_superseded(request)
        else:
            response = await self._run_job(request)
        if _needs_another_read(response):
            self._watch.schedule_retry(request.task)
        elif isinstance(job, LoadRows):
            self._watch.cancel_retry(request.task)
        return response

    async def _run_job(self, job: Train) -> Trained:
        """Run a job in the trainer. If it has found that several datasets repeat each other's rows,
        merge their privacy budgets.
        """
        result = await self._trainer.run(job)
        if not isinstance(result.result, RowsOpened | StudyFileRegistered):
            return result
        # The core must know the merged spending before it receives the rows, because it may charge
        # their budget at once.
        try:
            aliases = find_budget_aliases(
                DatasetRegistry(self._home.path).load(), self.node.budgets
            )
            if aliases:
                await self._driver.submit(MergeBudgets(aliases))
        except ControlError as error:
            return job.answer(JobFailed(error.sentence))
        return result

    async def _open_unless_superseded(self, job: Train) -> Trained:
        """Run a task's data loading job, one load at a time. Return an error result if the task was
        revised while the job was waiting.
        """
        async with self._open_lock:
            if self.node.lineage.is_superseded(job.task):  # The core would discard the result.
                return job.answer(JobFailed("The task was revised before its data was read."))
            return await self._run_open_job(job)

    async def _run_open_job(self, job: Train) -> Trained:
        while True:
            table = self._sources.table(job.task, self._name(job.task))
            tried = self._tried.pop(job.task, None)
            if tried is not None and tried[0] == table:
                result = tried[1]
            else:
                result = await self._open_rows(job.task, table)
            if table == self._sources.table(job.task, self._name(job.task)):
                return job.answer(result.result, result.arrays)

    async def _open_rows(
        self, task: TaskId, table: TaskTable, *, is_trial: bool = False
    ) -> Trained:
        is_growing = await asyncio.to_thread(self._watch.begin_read, task, table)
        first_revision = [task, *self.node.lineage.list_former(task)][-1]
        settings = build_open_settings(table, self.identity.peer, first_revision, self._home.path)
        settings["is_growing"] = is_growing
        job = OpenRows(
            card=self.node.card(task),
            settings=settings,
            tree_limits=self._sources.load_tree_limits(),
            is_trial=is_trial,
        )
        self._reading.add(task)
        try:
            return await self._run_job(Train(task, job))
        finally:
            self._reading.discard(task)
            self._watch.end_read(task)

    def _publish_read_progress(self, task: TaskId, fraction: float) -> None:
        if task == NO_TASK:
            self._publish("data.reading", {"per_cent": round(100 * fraction)})
            return
        self._publish("task.reading", {"task": self._name(task), "per_cent": round(100 * fraction)})

    def _on_persisted(self, records: tuple[Any, ...]) -> None:
        for record in records:
            self._has_sent |= isinstance(record, AuditEntry)
            if isinstance(record, KeepLeaf):
                self.identity = replace(self.identity, leaf=record.leaf, inviter=record.inviter)
                self._transport.replace_identity(self.identity)
            elif isinstance(record, KeepAuthority):
                self.identity = replace(
                    self.identity, authority_key=record.key, authority=record.authority
                )
                self._transport.replace_identity(self.identity)

    def _adopt_interfaces(self, choices: Sequence[InterfaceChoice]) -> None:
        """Advertise this device's current addresses, and end the connections from former ones.

        The system does not close those, so they would otherwise last until their timeout.
        """
        vanished = list_local_addresses(self._interfaces) - list_local_addresses(choices)
        self._interfaces = choices
        if vanished:
            self._transport.drop_links_from(vanished)
            if self._relay is not None:
                self._relay.reconnect_from(vanished)
        hosts = list_advertised_addresses(choices)
        if hosts != self._hosts:
            self._hosts = hosts
            self._driver.enqueue(AddressesChanged(tuple((host, self.port) for host in hosts)))

    def _poll_interfaces(self) -> None:
        if choices := read_choices(self._sources.config.peer.interfaces):
            self._adopt_interfaces(choices)

    def _name(self, task: TaskId) -> str:
        return next(
            (
                str(t["name"])
                for t in self.node.tasks()
                if task.hex() in (t["id"], *t["former_ids"])
            ),
            "",
        )

    def _list_tables(self, tasks: list[dict[str, Any]]) -> dict[TaskId, TaskTable]:
        """Return the data settings of the accepted ones among `tasks`, except those whose data is
        being read.
        """
        names = {
            TaskId(bytes.fromhex(task["id"])): str(task["name"])
            for task in tasks
            if task["decision"] == "accepted"
        }
        return {
            task: self._sources.table(task, name)
            for task, name in names.items()
            if task not in self._reading
        }

    async def _poll_conditions(self, *, at_network: bool) -> None:
        """Check whether the device is on battery or a metered network, and report any change to the
        peer's state machine.
        """
        before = self._conditions.latest
        if (now := await asyncio.to_thread(self._conditions.poll, at_network=at_network)) != before:
            self._driver.enqueue(ConditionsChanged(now))

    async def _poll(self) -> None:
        """Poll the data files, battery, network and audit log until cancelled, and report changes
        to the protocol state machine.
        """
        while True:
            try:
                await self._poll_once()
            except Exception:
                # The owner's battery and network terms depend on this loop, so it must outlive any
                # one failure.
                log.exception("checking for local changes failed")
            await asyncio.sleep(POLL_S)

    async def _poll_once(self) -> None:
        if "mdns" not in self._sources.config.peer.discovery:
            self._poll_interfaces()
        tasks = [task for task in self.node.tasks() if task["decision"] == "accepted"]
        await self._poll_conditions(
            at_network=any(task["grant"] and task["grant"]["not_metered"] for task in tasks)
        )
        for event in await asyncio.to_thread(self._watch.poll, self._list_tables(tasks)):
            self._tried.pop(event.task, None)
            self._driver.enqueue(event)
        self.forecasts.poll(
            TaskId(bytes.fromhex(task["id"])) for task in tasks if "forecast" in task
        )
        await self._update_publishers()
        if self._has_sent:
            self._has_sent = False
            with suppress(StoreError):  # The next write reports the error.
                self._driver.enqueue(LogGrew(*await self._log_head()))


def _needs_another_read(response: Trained) -> bool:
    """Return True if a job has shown that its task's file must be read again later."""
    result = response.result
    if isinstance(result, JobFailed):
        return (
            isinstance(response.job, LoadRows) or result.is_file_unusable or result.is_memory_short
        )
    return isinstance(result, RowsOpened) and bool(result.file_problem)


def _open_store(home: Home) -> tuple[Store, Saved]:
    try:
        store = Store(home.path)
        return store, store.load()
    except StoreError as error:
        raise ControlError(error.sentence, error.next, error.exit) from error


async def _listen_on_extra_address(transport: Transport, text: str) -> None:
    try:
        await transport.listen(*_parse_configured_address("listen", text))
    except OSError as error:
        sentence = f"[peer] listen: {text} cannot be used: {error.strerror or error}."
        raise ControlError(
            sentence, "choose another address, or remove it from the list", Exit.FAILED
        ) from None


def _local_minute_of_day(at: float) -> int:
    local = time.localtime(at)
    return 60 * local.tm_hour + local.tm_min


def _parse_configured_address(setting: str, text: str) -> Address:
    try:
        return read_address(text)
    except WireError as error:
        raise ControlError(
            f"[peer] {setting}: {text!r} is not an address: {error}.",
            'write it as "host:port"',
            Exit.USAGE,
        ) from None


async def _close_with_timeout(end: Callable[[], Awaitable[None]], component: str) -> None:
    """Close a component, giving up with a warning after `CLOSE_TIMEOUT_S` seconds."""
    try:
        await asyncio.wait_for(end(), CLOSE_TIMEOUT_S)
    except TimeoutError:
        log.warning("%s did not close within %s s", component, CLOSE_TIMEOUT_S)
