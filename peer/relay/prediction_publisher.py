"""Publication of model status and predictions over MQTT, for home automation.

If a task's grant names a broker and topic, these subtopics are used. The broker can read their
payloads.

    TOPIC/model        the model's score and its numbers of devices and rows
    TOPIC/prediction   the prediction for the newest local row, or for the last requested row; or
                       the forecast; or an empty answer with the reason
    TOPIC/series/NAME  the forecast of each series, if the task has several
    TOPIC/rows         incoming prediction requests as JSON objects, if the grant allows them
    TOPIC/available    "online" or "offline"

Model status and predictions pass through the core, which checks the grant and writes the audit log.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from ..background_loops import start_loop
from ..consent.grants import PublishTarget
from ..core.events import Publish, PublishToBroker, TaskId
from ..core.jobs import JobFailed, JobResult
from ..core.model_jobs import ModelQuery, NewestPredicted, PredictNewest, PredictRow
from ..home.mqtt_settings import BrokerSettings
from ..learning.forecasting.report import EncodedReport, EncodedSeries
from .forecast_messages import format_forecast
from .home_assistant import build_discovery_messages, format_series_level
from .mqtt_client import MqttClient
from .prediction_messages import LatestPrediction, format_prediction, format_withdrawal
from .published_tasks import ModelState, PublishedTask
from .retained_topics import RetainedTopic, RetainedTopics

POLL_INTERVAL_S: Final = 2.0
"""Seconds between polls of the data file and the model."""

MAX_READ_TIME_FRACTION: Final = 0.05
"""Maximum fraction of time spent reading a data file to find its newest row."""

RETRY_S: Final = 300.0
"""Seconds after which an unusable file is read again. The end of a lock does not change it."""

MAX_WAITING_ROWS: Final = 100
"""Maximum queued prediction requests, each of which takes a few milliseconds. Further requests are
dropped.
"""

READ_BACK_S: Final = 3.0
"""Seconds within which a published message must come back. MQTT 3.1.1 has no other way to notice
that a topic is denied.
"""

INVALID_ROW_ERROR: Final = (
    'a row must be a JSON object of strings and numbers, such as {"temp": 21.5}'
)


class LocalRows(NamedTuple):
    """A task's file and column mapping. `version` changes with the file and the served model.
    `feed_interval_s` is the time between the updates of a feed that writes the file.
    """

    source: str
    mapping: Mapping[str, str]
    version: object
    feed_interval_s: float = 0.0


class RunJob(Protocol):
    """A function that runs a trainer job with a task's model, or returns None if there is none."""

    async def __call__[R: JobResult](
        self, task: TaskId, query: ModelQuery[R], /
    ) -> R | JobFailed | None: ...


class PredictionPublishers:
    """A service that publishes predictions over MQTT for each task for which the device owner has
    allowed it.

    Parameters
    ----------
    home
        The home folder.
    device, device_name
        This peer's id in hexadecimal, and its name.
    submit
        Submits a message to be checked against the owner's consent terms and logged.
    run_job
        Runs a trainer job with a task's model. The result is None if there is no model yet.
    state
        Returns a task's status.
    rows
        Returns the file whose newest row is predicted for a task.
    get_forecast
        Returns the current forecast of a forecast task, if there is one.
    id_secret
        The device's secret from which the MQTT client ids are derived.
    """

    def __init__(
        self,
        home: Path,
        device: str,
        device_name: str,
        submit: Callable[[Publish], Awaitable[object]],
        run_job: RunJob,
        state: Callable[[TaskId], ModelState | None],
        rows: Callable[[TaskId], LocalRows],
        get_forecast: Callable[[TaskId], EncodedReport | None] = lambda task: None,
        *,
        id_secret: bytes,
    ) -> None:
        self.id_secret = id_secret
        self.get_forecast = get_forecast
        self.device = device
        self.submit = submit
        self.run_job = run_job
        self.state = state
        self.rows = rows
        self._publishers: dict[TaskId, _TaskPublisher] = {}
        self._lock = asyncio.Lock()
        self.device_name = device_name
        self.retained = RetainedTopics(home)

    async def reconcile(
        self, cards: Sequence[PublishedTask], brokers: Sequence[BrokerSettings]
    ) -> None:
        """Start or stop MQTT publishers so that one runs for each of the `cards`."""
        async with self._lock:
            wanted = {TaskId(bytes.fromhex(card.id)): card for card in cards}
            targets = {task: _find_target(card, brokers) for task, card in wanted.items()}
            for task, publisher in list(self._publishers.items()):
                if targets.get(task) != publisher.target:
                    del self._publishers[task]
                    await publisher.stop()
            for task, card in wanted.items():
                if task not in self._publishers and (target := targets[task]) is not None:
                    self._publishers[task] = _TaskPublisher(self, task, card, *target)
                if task in self._publishers:
                    self._publishers[task].set_card(card)
            await self.update_retained(brokers)

    async def update_retained(self, brokers: Sequence[BrokerSettings]) -> None:
        """Record the topics that are in use, and delete the messages on all others from
        `brokers`.
        """
        known = self.retained.list_known()
        self.retained.set_active(
            topic
            for publisher in self._publishers.values()
            for topic in publisher.list_retained(known)
        )
        await self.retained.delete_obsolete(brokers)

    def publish(self, action: PublishToBroker) -> None:
        """Publish a task's model status or prediction over MQTT. The message must already have
        passed the consent check.
        """
        if (publisher := self._publishers.get(action.task)) is not None:
            publisher.publish(action)

    def status(self) -> list[dict[str, Any]]:
        """Return the connection status of each publisher, for display."""
        pending = {
            (entry.task, entry.broker): entry.topic
            for entry in sorted(self.retained.obsolete, reverse=True)
        }
        stopping = {
            "is_asked": False,
            "is_connected": False,
            "is_stopping": True,
            "trouble": "its last messages are still on the broker",
        }
        return [
            *(publisher.status() for publisher in self._publishers.values()),
            *(
                {"task": task, "broker": broker, "topic": topic, **stopping}
                for (task, broker), topic in pending.items()
            ),
        ]

    async def stop(self) -> None:
        """Mark all tasks as offline and disconnect from their brokers."""
        async with self._lock:
            publishers, self._publishers = list(self._publishers.values()), {}
            await asyncio.gather(*(publisher.stop() for publisher in publishers))


def _find_target(
    card: PublishedTask, brokers: Sequence[BrokerSettings]
) -> tuple[PublishTarget, BrokerSettings] | None:
    """Return the MQTT destination of a task's predictions and the broker's settings, or None if the
    broker is not configured.
    """
    outlet = card.grant.publish
    return next(((outlet, broker) for broker in brokers if broker.url == outlet.broker), None)


class _TaskPublisher:
    """An MQTT publisher of one task's model status and predictions. `card` describes the task and
    the owner's consent terms.
    """

    def __init__(
        self,
        outlets: PredictionPublishers,
        task: TaskId,
        card: PublishedTask,
        outlet: PublishTarget,
        settings: BrokerSettings,
    ) -> None:
        self.card, self.target = card, (outlet, settings)
        self._owner, self._task, self._outlet = outlets, task, outlet
        self._is_confirmed = False
        self._confirm_by = math.inf
        """The time by which the "online" message of this connection must have come back."""
        self._published_count = 0
        self._model: Mapping[str, Any] | None = None
        """The model status last published on this connection."""
        self._rows: object = None
        self._newest: object = None
        """The version of the prediction or forecast that was last published on this connection."""
        self._latest = LatestPrediction()
        self._basis: object = None
        """The data version and model status from which the latest prediction was made."""
        self._is_discovery_due = False
        self._read_again = 0.0
        self._read_duration_s = 0.0
        self._units: dict[str, str | None] | None = None
        """The unit of each series of a forecast that has several, or None until there is a
        forecast.
        """
        self._series: dict[str, object] = {}
        """The version of each series' forecast that was last published."""
        self._requests: asyncio.Queue[bytes] = asyncio.Queue(MAX_WAITING_ROWS)
        self._error: str | None = None
        # The owner may give two tasks the same topic, but their client ids must differ.
        self._broker = MqttClient(
            settings,
            lambda: (self._topic("available"), b"offline"),
            id_secret=outlets.id_secret + task,
        )
        self._broker.on_connect, self._broker.on_message = self._on_connect, self._on_message
        self._work = [
            start_loop(f"broker of the task {card.name}", self._broker.run),
            start_loop(f"predictions of {card.name}", self._run),
        ]

    def set_card(self, card: PublishedTask) -> None:
        """Follow a task's description. A renewed grant has the discovery messages sent again,
        because the broker does not tell if it has denied them.
        """
        self._is_discovery_due |= card.grant.record != self.card.grant.record
        self.card = card

    def status(self) -> dict[str, Any]:
        target = {
            "broker": self._outlet.broker,
            "topic": self._outlet.topic,
            "is_asked": self._outlet.is_asked,
        }
        error = self._broker.error or self._error
        if error is None and not self._is_confirmed and time.monotonic() > self._confirm_by:
            error = f"its messages do not come back from the broker; let this user read and write {self._topic('#')}"
        state = {
            "is_connected": self._broker.is_connected,
            "is_confirmed": self._is_confirmed,
            "is_reading": self._is_reading(),
            "trouble": error,
        }
        return {"task": self.card.name, **target, **state}

    def _is_reading(self) -> bool:
        """Return True while the first prediction for the newest row is on its way."""
        if self._outlet.is_asked or self.card.forecast is not None or self.card.grant.is_shut:
            return False
        # A task that has just started gets a moment for its first model.
        is_awaited = self._basis is None or time.monotonic() < self._confirm_by
        return self._broker.is_connected and self._latest.result is None and is_awaited

    def list_retained(self, known: Iterable[RetainedTopic]) -> list[RetainedTopic]:
        """Return every MQTT topic on which this task's publisher may leave a retained message."""
        topics = [*map(self._topic, ("model", "prediction", "available")), *self._build_discovery()]
        if self._units is not None:
            topics += map(self._format_series_topic, self._units)
        elif self.card.forecast is not None:
            # After a restart, the series are unknown until the log has been read. Home Assistant
            # must not lose them meanwhile.
            own = [
                entry.topic
                for entry in known
                if entry.task == self.card.name and entry.broker == self._outlet.broker
            ]
            topics += [
                topic
                for topic in own
                if topic.startswith(self._topic("series/")) or "/series_" in topic
            ]
        return [RetainedTopic(self.card.name, self._outlet.broker, topic) for topic in topics]

    def _build_discovery(self) -> dict[str, dict[str, Any]]:
        return build_discovery_messages(
            self._owner.device, self._owner.device_name, self.card, self._outlet.topic, self._units
        )

    def _format_series_topic(self, name: str) -> str:
        return self._topic(f"series/{format_series_level(name)}")

    def publish(self, action: PublishToBroker) -> None:
        self._published_count += 1
        self._broker.publish(action.topic, action.message, retain=True)

    async def stop(self) -> None:
        """Publish "offline" on the task's MQTT availability topic, then stop publishing and
        disconnect from the broker.
        """
        self._model = None
        self._broker.publish(self._topic("available"), b"offline", retain=True)
        for work in self._work:
            work.cancel()
        await asyncio.gather(*self._work, return_exceptions=True)

    # Broker connection

    def _topic(self, name: str) -> str:
        return f"{self._outlet.topic}/{name}"

    def _on_connect(self) -> None:
        """Renew the MQTT subscriptions after connecting, and schedule the model status and
        prediction to be published again.
        """
        self._model = self._newest = None
        self._is_confirmed, self._confirm_by = False, math.inf
        self._broker.subscribe([self._topic("available")])
        if self._outlet.is_asked:
            self._broker.subscribe([self._topic("rows")])

    def _on_message(self, topic: str, message: bytes) -> None:
        if topic == self._topic("available"):
            self._is_confirmed |= message == b"online"
            if message == b"offline" and self._model is not None:
                # This is the late will of a connection with another id, as after an upgrade.
                self._broker.publish(topic, b"online", retain=True)
            return
        with suppress(asyncio.QueueFull):
            self._requests.put_nowait(message)

    async def _run(self) -> None:
        while True:
            if self._broker.is_connected and self.card.grant.is_shut:
                self._mark_offline()
            elif self._broker.is_connected:
                await self._follow_series()
                await self._publish_model_status()
                if self.card.forecast is not None:
                    await self._publish_forecast()
                elif not self._outlet.is_asked:
                    await self._publish_latest_prediction()
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL_S):
                    message = await self._requests.get()
                await self._answer(message)

    def _mark_offline(self) -> None:
        """Publish "offline" on the task's availability topic, to mark its retained values as stale
        while consent terms forbid updates.
        """
        if self._model is not None:
            self._broker.publish(self._topic("available"), b"offline", retain=True)
            self._model = self._newest = None

    # Publishing

    async def _submit(self, part: str, payloads: Mapping[str, Mapping[str, Any]]) -> bool:
        """Request publication of `payloads`, keyed by MQTT topic, and return True if the owner's
        consent terms allowed any to be sent.
        """
        before = self._published_count
        await self._owner.submit(Publish(self._task, part, payloads))
        return self._published_count > before

    async def _publish_model_status(self) -> None:
        result = self._owner.state(self._task)
        if result is None:
            return
        # The score is computed from local rows without noise.
        score = None if self.card.epsilon else result.now
        served = result.served
        n_devices = served.n_devices if served else result.peers
        n_rows = served.n_rows if served else result.rows_total
        payload = {
            "is_ready": n_rows is not None,
            "score": score,
            "metric": result.metric,
            "devices": n_devices,
            "rows": n_rows,
        }
        is_announcing = self._model is None or self._is_discovery_due
        if payload == self._model and not is_announcing:
            return
        discovery = self._build_discovery() if is_announcing else {}
        if await self._submit("model", {**discovery, self._topic("model"): payload}):
            if is_announcing:
                self._is_discovery_due = False
                self._newest = None
                self._series.clear()
                self._broker.publish(self._topic("available"), b"online", retain=True)
                self._confirm_by = time.monotonic() + READ_BACK_S
            self._model = payload

    async def _publish_latest_prediction(self) -> None:
        """Publish the prediction for the newest local row, or withdraw it, if that has changed."""
        if not await self._renew_latest_prediction():
            return
        result = self._latest.result
        if result is None and not self._may_have_outdated_value():
            return
        payload = self._latest.format(time.time())
        reason = self._latest.explain_withdrawal(time.time())
        self._error = reason and f"the prediction is withdrawn: {reason}"
        # Another sensor's row publishes nothing, or two devices could answer each other forever.
        version = payload, result.n_rows if isinstance(result, NewestPredicted) else 0
        if version != self._newest and await self._submit(
            "prediction", {self._topic("prediction"): payload}
        ):
            self._newest = version
            allowed_at = time.monotonic() + self.card.grant.every_s
            self._read_again = max(self._read_again, allowed_at)

    async def _renew_latest_prediction(self) -> bool:
        """Predict again if the data or the model has changed. Return False if that must wait."""
        source, mapping, rows, self._latest.feed_interval_s = self._owner.rows(self._task)
        is_growing = rows != self._rows
        self._rows = rows
        basis = rows, is_growing, self._model
        began = time.monotonic()
        has_failed = not isinstance(self._latest.result, NewestPredicted)
        if basis == self._basis and not (has_failed and began > self._read_again + RETRY_S):
            return True
        if began < self._read_again:
            return False
        result = await self._owner.run_job(self._task, PredictNewest(source, mapping, is_growing))
        ended = time.monotonic()
        # A single slow answer may have waited for the worker, as after a restart.
        usual_duration_s = min(ended - began, self._read_duration_s)
        self._read_duration_s = ended - began
        self._read_again = ended + usual_duration_s / MAX_READ_TIME_FRACTION
        self._basis = basis
        self._latest.update(result, time.time())
        return True

    def _may_have_outdated_value(self) -> bool:
        """Return True if the lack of a result is no passing state of a task that has just started,
        so that the broker may hold an earlier value.
        """
        served = (self._owner.state(self._task) or ModelState()).served
        return self._newest is not None or bool(served and served.is_source_unusable)

    async def _publish_forecast(self) -> None:
        """Publish the forecast if it has changed."""
        report = self._owner.get_forecast(self._task)
        if self._units:
            await self._publish_series(report.series if report is not None else [])
            return
        if report is None and not self._may_have_outdated_value():
            return
        payload = format_forecast(report, time.time())
        # If the log has been unreadable since the start, the broker still holds each series.
        retained = [entry.topic for entry in self.list_retained(self._owner.retained.list_known())]
        topics = [topic for topic in retained if topic.startswith(self._topic("series/"))]
        payloads = dict.fromkeys(topics or [self._topic("prediction")], payload)
        if payload != self._newest and await self._submit("prediction", payloads):
            self._newest = payload

    async def _follow_series(self) -> None:
        """Have the entities announced again if the series of a forecast have changed."""
        report = self._owner.get_forecast(self._task)
        if report is None:
            return
        units = {each.column: each.unit for each in report.summary.series}
        if units == self._units:
            return
        if units or self._units:
            self._model = None
        self._units = units
        await self._owner.update_retained([self.target[1]])

    async def _publish_series(self, series: Sequence[EncodedSeries]) -> None:
        """Publish the forecasts that have changed. A series without one gets an error."""
        now = time.time()
        forecasts = {each.summary.column: each for each in series}
        versions: dict[str, object] = {}
        payloads = {}
        for name in self._units or ():
            forecast = forecasts.get(name)
            versions[name] = "unreadable"
            if forecast is not None:
                summary = forecast.summary
                versions[name] = (
                    hash(bytes(forecast.steps)),
                    summary.is_unusual,
                    summary.doubt,
                    now >= summary.stale_at,
                )
            if versions[name] != self._series.get(name):
                payloads[self._format_series_topic(name)] = format_forecast(forecast, now)
        if payloads and await self._submit("prediction", payloads):
            self._series = versions

    async def _answer(self, message: bytes) -> None:
        """Run the model on a row of features received as a JSON message over MQTT, and publish the
        prediction or an error.
        """
        try:
            values = msgspec.json.decode(message, type=dict[str, str | int | float | None])
        except msgspec.MsgspecError, UnicodeDecodeError:
            payload = format_withdrawal(INVALID_ROW_ERROR)
        else:
            payload = format_prediction(await self._owner.run_job(self._task, PredictRow(values)))
        await self._submit("prediction", {self._topic("prediction"): payload})
