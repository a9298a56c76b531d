"""A feed that logs the messages of an MQTT broker."""

from __future__ import annotations

import asyncio
import shlex
import time
from contextlib import suppress
from typing import Final

from ..background_loops import start_loop
from ..relay.mqtt_client import CERTIFICATE_REMEDIES, MqttClient
from ..text.errors import ControlError, Exit
from ..text.user_messages import UserMessage, get_cause
from .mqtt_rows import RowAssembler
from .own_topics import OwnTopics
from .reading_log import ReadingLog
from .storage import Feed, MqttSettings

WRITE_INTERVAL_S: Final = 1.0

STATE_INTERVAL_S: Final = 600.0
"""Seconds between writes of a state that has only newer times. Each write is synchronous, which
wears out memory cards.
"""

FLOOD_PAUSE_S: Final = 60.0
"""Seconds for which the feed disconnects after a flood. Merely dropping the messages would still
keep the daemon busy.
"""

SUBSCRIBE_TIMEOUT_S: Final = 10.0


async def probe_topics(settings: MqttSettings, name: str) -> None:
    """Connect and subscribe once. Raises ControlError if the broker cannot be reached or
    refuses.
    """
    client = MqttClient(settings.broker)
    try:
        if await client.connect():
            client.subscribe(settings.topics)
            with suppress(TimeoutError):
                if await asyncio.wait_for(client.flush(), SUBSCRIBE_TIMEOUT_S):
                    return
    finally:
        await client.close()
    raise _explain_failure(
        settings,
        name,
        client.error or UserMessage("it does not confirm the subscription", cause="subscription"),
    )


def _explain_failure(settings: MqttSettings, name: str, reason: str) -> ControlError:
    """Describe a failure. `name` is that of the dataset, or empty if the feed is still being
    added.
    """
    advice = "check the address and that the broker is running"
    cause = get_cause(reason)
    if cause == "login":
        if name:
            advice = shlex.join(["chinwag", "data", "refresh", name, "--new-password"])
        else:
            advice = "check the user name and the password"
    elif cause == "subscription":
        advice = "allow this user to read the topic at the broker"
    elif cause == "certificate":
        advice = "pass the certificate of the broker's authority with --ca"
    elif cause in CERTIFICATE_REMEDIES:
        advice = CERTIFICATE_REMEDIES[cause]
    return ControlError(
        f"Cannot read from the broker {settings.address}: {reason}.", advice, Exit.FAILED
    )


class MqttFeed:
    """Records the messages of one feed until its `run` is cancelled. `name` is that of its
    dataset.
    """

    def __init__(self, feed: Feed, settings: MqttSettings, name: str) -> None:
        self.name = name
        self.settings = settings
        self.state = feed.load_state()
        self._feed = feed
        self._log = ReadingLog(feed.table, settings.max_bytes)
        self._rows = RowAssembler(settings, self.state, time.time())
        self._own_topics = OwnTopics(feed.folder.parent.parent, settings)
        self._client = MqttClient(settings.broker, ignores_retained=True)
        self._client.on_connect = lambda: self._client.subscribe(settings.topics)
        self._client.on_message = self._receive
        self._lock = asyncio.Lock()
        self._flood = asyncio.Event()
        self._flood_ends_at = 0.0
        self._write_error: OSError | None = None
        self._saved: tuple[object, ...] = ()

    async def run(self) -> None:
        """Keep the connection and write the rows that arrive."""
        with suppress(OSError):  # The first write tries again, and reports the error.
            await asyncio.to_thread(self._log.open)
            self.state.rows = self._log.rows
        listening = asyncio.create_task(self._listen(), name="feed connection")
        writing: asyncio.Future[None] | None = None
        try:
            while not listening.done():
                await asyncio.sleep(WRITE_INTERVAL_S)
                self._rows.close_period(time.time())
                writing = asyncio.ensure_future(self.catch_up())
                # Its thread cannot be cancelled, and two writers would corrupt the log.
                await asyncio.shield(writing)
            listening.result()
        finally:
            listening.cancel()
            await asyncio.wait([listening] if writing is None else [listening, writing])
            self._rows.close_period(time.time(), is_final=True)
            self._saved = ()
            await self.catch_up()

    async def catch_up(self) -> None:
        async with self._lock:
            await self._write()

    async def _listen(self) -> None:
        while True:
            connection = start_loop(f"broker of the feed {self.name}", self._client.run)
            try:
                await self._flood.wait()
            finally:
                connection.cancel()
                await asyncio.wait([connection])
            await asyncio.sleep(FLOOD_PAUSE_S)
            self._flood.clear()

    def _receive(self, topic: str, payload: bytes) -> None:
        if topic in self._own_topics:
            return
        now = time.time()
        if not self._flood.is_set() and self._rows.admit(now):
            self._rows.add(topic, payload, now)
            return
        self._rows.skip(topic, "a message in a flood")
        self._flood.set()
        # The flood counts as over only once a whole pause has passed after reconnecting.
        self._flood_ends_at = time.monotonic() + 2 * FLOOD_PAUSE_S

    async def _write(self) -> None:
        """Append the pending rows, and bring the state up to date."""
        rows = list(self._rows.pending)
        self._rows.pending.clear()
        if rows:
            try:
                await asyncio.to_thread(self._log.append, rows)
            except OSError as error:
                self._write_error = error
                rows += self._rows.pending
                self._rows.pending.clear()
                self._rows.enqueue(rows)
            else:
                self._write_error = None
                self.state.rows = self._log.rows
        now = time.time()
        failure = self._find_failure()
        if failure is not None:
            self.state.record_failure(failure.sentence, failure.next, now)
        elif self._client.is_connected:
            self.state.clear_failure()
        self.state.warning = self._rows.find_warning(now)
        summary = (
            self.state.error,
            self.state.warning,
            len(self.state.sources),
            self.state.skipped > 0,
            now // STATE_INTERVAL_S,
        )
        if summary != self._saved:
            self._saved = summary
            await asyncio.to_thread(self._feed.save_state, self.state)

    def _find_failure(self) -> ControlError | None:
        if self._write_error is not None:
            problem = f"{self._feed.table} cannot be written: {self._write_error.strerror}."
            return ControlError(
                problem,
                "free some disk space, and close programs that have the file open",
                Exit.FAILED,
            )
        if time.monotonic() < self._flood_ends_at:
            problem = f"More than {self._rows.max_rate} messages arrive per second, so the feed pauses and readings are lost."
            if self.settings.every_s:
                option = "a narrower --topic"
            else:
                option = "--every 1m or a narrower --topic"
            return ControlError(
                problem, f"add the feed again with --replace and {option}", Exit.FAILED
            )
        if self._client.error is not None:
            return _explain_failure(self.settings, self.name, self._client.error)
        return None
