"""A running peer's MQTT brokers, which relay its connections and receive its predictions."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from protocol.membership.identity import Identity

from ..background_loops import start_loop
from ..core.events import (
    AddressSource,
    Event,
    Notify,
    PublishToBroker,
    TaskId,
)
from ..core.node import Node
from ..home.config import Home
from ..home.datasets import FEEDS_FOLDER
from ..home.mqtt_settings import RETAINED_FILE, BrokerSettings, load_brokers
from ..links.transport import Transport
from ..tabular.io.source_spec import stat_source
from ..text.errors import ControlError
from .core_event_loop import MonotonicWallClock
from .data_sources import DataSources
from .trainer_jobs import TrainerJobs

if TYPE_CHECKING:
    from ..relay.member_discovery import RelayCarrier
    from ..relay.prediction_publisher import LocalRows, PredictionPublishers
    from ..relay.published_tasks import ModelState


class BrokerConnections:
    """The relay, the broker that this device may host, and the publishers of predictions.

    Their modules are imported on first use, so a device without a broker pays nothing for them.
    """

    def __init__(
        self,
        home: Home,
        sources: DataSources,
        clock: MonotonicWallClock,
        node: Node,
        transport: Transport,
        jobs: TrainerJobs,
        submit: Callable[[Event], Awaitable[tuple[Notify, ...]]],
        add_candidate: Callable[..., None],
    ) -> None:
        self._home = home
        self._sources = sources
        self._clock = clock
        self._node = node
        self._transport = transport
        self._jobs = jobs
        self._submit = submit
        self._add_candidate = add_candidate
        self._brokers: tuple[BrokerSettings, ...] = ()
        self._relay: RelayCarrier | None = None
        self._publishers: PredictionPublishers | None = None
        self._serving: list[asyncio.Task[None]] = []
        """Tasks that run the MQTT broker hosted by this device, if any."""

    def publish(self, prediction: PublishToBroker) -> None:
        """Send a prediction that has passed the egress gate."""
        if self._publishers is not None:
            self._publishers.publish(prediction)

    async def connect(self, identity: Identity) -> bool:
        """Reload the list of MQTT brokers that relay peer connections. If it changed, reconnect and
        return True.

        Raises ConfigError if the settings are invalid.
        """
        if (brokers := load_brokers(self._home.path)) == self._brokers:
            return False
        await self.disconnect()
        self._brokers = brokers
        if own := [broker for broker in brokers if broker.is_own]:
            from ..relay.mosquitto import serve

            self._serving = [
                start_loop("local broker", partial(serve, self._home.path, broker))
                for broker in own
            ]
        if brokers:
            from ..relay.member_discovery import KIND, RelayCarrier

            self._relay = RelayCarrier(
                identity,
                lambda: self._node.record,
                partial(self._add_candidate, AddressSource.BROKER),
                self._node.is_linked,
            )
            await self._transport.add_carrier(KIND, self._relay)
            self._relay.start(brokers)
        return True

    async def disconnect(self) -> None:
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

    async def update_publishers(self) -> None:
        """Start or stop publishing each task's predictions over MQTT, according to the owner's
        current consent terms.
        """
        cards = [card for card in self._node.tasks() if card["grant"] and card["grant"]["publish"]]
        if self._publishers is None and (cards or (self._home.path / RETAINED_FILE).exists()):
            from ..relay.prediction_publisher import PredictionPublishers

            self._publishers = PredictionPublishers(
                self._home.path,
                self._node.membership.identity.peer.hex(),
                self._sources.config.peer.name,
                self._submit,
                partial(self._jobs.ask_model, is_published=True),
                self._state,
                self._source,
                self._jobs.forecasts.peek,
                id_secret=self._node.membership.identity.key.private_bytes_raw(),
            )
        if self._publishers is not None:
            from ..relay.published_tasks import PublishedTask

            tasks = msgspec.convert(cards, list[PublishedTask])
            await self._publishers.reconcile(tasks, self._brokers)

    async def stop_publishers(self) -> None:
        if self._publishers is not None:
            await self._publishers.stop()

    def published(self) -> list[dict[str, Any]]:
        """Return the delivery status of each task whose predictions are published over MQTT."""
        if self._publishers is None:
            return []
        # The messages on a broker that is no longer used cannot be deleted, so nothing awaits that.
        urls = {broker.url for broker in self._brokers}
        entries = [entry for entry in self._publishers.status() if entry["broker"] in urls]
        for card in self._node.tasks():
            target = card["grant"] and card["grant"]["publish"]
            if target and target["broker"] not in urls:
                trouble = "this device no longer uses that broker"
                entries.append(
                    {"task": card["name"], **target, "is_connected": False, "trouble": trouble}
                )
        return entries

    def _state(self, task: TaskId) -> ModelState | None:
        from ..relay.published_tasks import ModelState

        for status in self._node.status(self._clock.now())["tasks"]:
            if status["id"] == task.hex():
                return msgspec.convert(status, ModelState)
        return None

    def _source(self, task: TaskId) -> LocalRows:
        """Return the file whose newest row is predicted for a task."""
        from ..relay.prediction_publisher import LocalRows

        table = self._sources.table(task, self._jobs.find_name(task))
        source = table.source or ""
        version = stat_source(source), table.serving
        return LocalRows(source, dict(table.map), version, self._find_feed_interval(source))

    def _find_feed_interval(self, source: str) -> float:
        """Return the seconds between the updates of a feed's table, or 0 if it has no interval."""
        if FEEDS_FOLDER not in source:
            return 0.0
        from ..feeds.storage import find_feed

        feed = find_feed(self._home.path, source)
        if feed is not None:
            with suppress(ControlError):  # The feed's own status reports unreadable settings.
                return feed.load_settings().every_s or 0.0
        return 0.0
