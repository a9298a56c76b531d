"""The runtime of a peer: all resources tied to one identity in one network.

A daemon has one runtime at a time and creates a new one after joining another network. Resources
open in this order: the database (whose lock excludes other daemons from the home folder), the
listening port, the trainer, the core with its driver, and discovery. The database closes last.
"""

from __future__ import annotations

import asyncio
import logging
import random
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final, cast

from protocol.cards.task_notices import NOTICES
from protocol.custom_models.messages import CUSTOM
from protocol.forwarding.addresses import SCHEME as FORWARDED_SCHEME
from protocol.membership.identity import Identity
from protocol.membership.peer_records import format_address
from protocol.tensors import Arrays
from protocol.wire import WireError

from ..background_loops import start_loop
from ..consent.audit_log import AuditEntry
from ..consent.signed_grant import SignedGrant
from ..core.custom_models.checkpoints import collect_arrays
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
    Notify,
    SetGrant,
    Train,
    Trained,
)
from ..core.jobs import JobDone, ReadCheckpoint, ReleaseMemory, RowsOpened
from ..core.node import Node, NodeConfig
from ..core.notifications import MemberJoined
from ..core.persisted_records import KeepAuthority, KeepLeaf, Saved
from ..core.software_distribution import Releases
from ..core.tasks.owner_decision import OwnerDecision
from ..discovery.interfaces import (
    InterfaceChoice,
    list_advertised_addresses,
    list_link_local_addresses,
    list_local_addresses,
    read_choices,
)
from ..home.config import Config, Home, load_identity
from ..home.model_checkpoints import read_checkpoint
from ..home.store import Store, StoreError
from ..links.forwarded_streams import ForwardedCarrier
from ..links.transport import Transport
from ..links.transport_backends import read_address
from ..links.verification_words import NO_NETWORK, derive_verification_words
from ..relay.running_clients import reconnect_from
from ..text.errors import ControlError, Exit
from ..worker.free_memory import release_free_memory
from .broker_connections import BrokerConnections
from .core_event_loop import Driver, MonotonicWallClock
from .data_sources import DataSources
from .data_watcher import POLL_S
from .device_conditions import DeviceConditionMonitor
from .listening_port import is_listed_address, listen
from .model_update_times import ModelUpdateTimes
from .read_columns import add_read_columns
from .software_updater import UpdateAgent
from .trainer_jobs import Publish, TrainerJobs

log = logging.getLogger(__name__)

CLOSE_TIMEOUT_S: Final = 1.0
"""Seconds each component may take to close, so that an unresponsive neighbour cannot delay
shutdown.
"""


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
        self._transport: Transport
        self.jobs: TrainerJobs
        self.brokers: BrokerConnections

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
        # The owner's battery and network terms depend on this loop, so failures must not slow it.
        polling = start_loop("local changes", self._poll, max_delay_s=POLL_S)
        serving = start_loop("served models", self.jobs.renew_served_models)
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
            for task in (polling, serving, updating, driving):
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
            await self.jobs.read_appended_rows()
        notifications = await self._driver.submit(event)
        if isinstance(event, SetGrant):
            await self.brokers.update_publishers()
        return notifications

    async def wait_until_saved(self) -> None:
        await self._driver.wait_until_saved()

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

    async def connect_brokers(self) -> bool:
        """Reload the list of brokers, and return True if it has changed. Raises ConfigError."""
        return not self._is_isolated and await self.brokers.connect(self.identity)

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
        # Whatever is added to this stack closes after the links, whose final messages may use it.
        relay_stack = await stack.enter_async_context(AsyncExitStack())
        stack.push_async_callback(self._close_components)

        self._transport = Transport(self.identity, lambda event: self._driver.enqueue(event))
        self._components.append((self._transport.close, "sockets"))
        if self._is_isolated:
            self.port = await self._transport.listen("127.0.0.1", port)
        else:
            self.port = await listen(self._transport, port, self._home, self._is_listed_address)
        for text in config.peer.listen:
            await _listen_on_extra_address(self._transport, text)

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

        async def submit(event: Event) -> tuple[Notify, ...]:
            return await self._driver.submit(event)

        self.jobs = TrainerJobs(
            self._home, self._sources, self._clock, self.node, self.updates, submit, self._publish
        )
        self._components.append((self.jobs.trainer.close, "trainer"))
        self._components.append((self.jobs.forecasts.close, "forecasts"))
        self.brokers = BrokerConnections(
            self._home,
            self._sources,
            self._clock,
            self.node,
            self._transport,
            self.jobs,
            submit,
            self.add_candidate,
        )
        relay_stack.push_async_callback(_close_with_timeout, self.brokers.disconnect, "relay")
        stack.push_async_callback(_close_with_timeout, self.brokers.stop_publishers, "outlets")
        self._driver = Driver(
            self.node,
            self._transport,
            commit=lambda records: store.commit(
                (*records, *self.model_updates.stamp(records, time.time()))
            ),
            writer=writer,
            train=partial(self._run_job, writer),
            publish=self._on_notification,
            on_persisted=self._on_persisted,
            on_prediction=self.brokers.publish,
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

    # Driver callbacks

    async def _run_job(self, writer: ThreadPoolExecutor, request: Train) -> Trained:
        """Run a job that concerns the daemon's own memory, or pass any other to the trainer."""
        if isinstance(request.job, ReleaseMemory):
            release_free_memory()
            return request.answer(JobDone())
        if not isinstance(request.job, ReadCheckpoint):
            response = await self.jobs.run(request)
            known = self.node.participations.get(request.task)
            if known is None or not isinstance(response.result, RowsOpened):
                return response
            table = self._sources.table(request.task, known.task.name)
            return add_read_columns(response, known.task, table)
        # The writer reads the file, because Windows cannot replace or delete one that is open.
        loop = asyncio.get_running_loop()
        read = partial(read_checkpoint, self._home.path, request.task)
        latest = await loop.run_in_executor(writer, read, "latest")
        best = await loop.run_in_executor(writer, read, "best")
        anchor = await loop.run_in_executor(writer, read, "anchor")
        return request.answer(JobDone(), cast(Arrays, collect_arrays(latest, best, anchor)))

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
        network = NO_NETWORK if notice.is_guest else self.identity.network
        words = await asyncio.to_thread(
            derive_verification_words, network, self.identity.peer, joiner
        )
        self._publish(notice.kind, {**notice.to_json(), "words": words})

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
            reconnect_from(vanished)
        hosts = list_advertised_addresses(choices)
        if hosts != self._hosts:
            self._hosts = hosts
            self._driver.enqueue(AddressesChanged(tuple((host, self.port) for host in hosts)))

    def _is_listed_address(self, host: str) -> bool:
        return is_listed_address(host, self._sources.config.peer.interfaces, self._interfaces)

    def _poll_interfaces(self) -> None:
        if choices := read_choices(self._sources.config.peer.interfaces):
            self._adopt_interfaces(choices)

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
            await self._poll_once()
            await asyncio.sleep(POLL_S)

    async def _poll_once(self) -> None:
        if sys.platform != "win32":
            # Sharing hours are in local time, and the C library does not reread the zone by itself.
            time.tzset()
        if "mdns" not in self._sources.config.peer.discovery:
            self._poll_interfaces()
        tasks = [task for task in self.node.tasks() if task["decision"] == OwnerDecision.ACCEPTED]
        await self._poll_conditions(
            at_network=any(task["grant"] and task["grant"]["not_metered"] for task in tasks)
        )
        await self.jobs.poll(tasks, self._driver.enqueue)
        await self.brokers.update_publishers()
        if self._has_sent:
            self._has_sent = False
            with suppress(StoreError):  # The next write reports the error.
                self._driver.enqueue(LogGrew(*await self._log_head()))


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
