"""Running the feeds of a home folder in the daemon. The daemon imports this module only if the
folder has feeds.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final, Protocol

from ..background_loops import start_loop
from ..home.datasets import Dataset, DatasetRegistry, find_by_source, find_successor
from ..text.errors import ControlError
from .storage import (
    Feed,
    FeedState,
    MediaSettings,
    Settings,
    SqlSettings,
    describe_feed,
    list_feeds,
)

log = logging.getLogger(__name__)

POLL_S: Final = 5.0
"""Seconds between checks for datasets that were removed, renamed or pointed at another file."""


class Runner(Protocol):
    """The interface of `SqlFeed`, `MqttFeed` and `MediaFeed`."""

    name: str
    state: FeedState

    @property
    def settings(self) -> Settings: ...

    async def run(self) -> None: ...

    async def catch_up(self) -> None:
        """Add whatever the source holds now to the table, unless the feed is failing."""


@dataclass(slots=True)
class _Running:
    runner: Runner
    task: asyncio.Task[None]
    has_started: bool = False
    logged_problem: str | None = None


class FeedSupervisor:
    """Keeps one runner going for each active feed."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._running: dict[Feed, _Running] = {}
        self._unreadable: dict[Feed, dict[str, Any]] = {}
        """The status of each feed whose settings cannot be read."""
        self._lock = asyncio.Lock()
        self._polling = start_loop("feeds", self._poll)

    def describe(self) -> list[dict[str, Any]]:
        """Return the status of every feed as JSON values."""
        runners = {feed: running.runner for feed, running in self._running.items()}
        described = [
            describe_feed(feed, runner.name, runner.settings, runner.state)
            for feed, runner in runners.items()
        ]
        return [*described, *self._unreadable.values()]

    async def synchronize(self) -> None:
        """Start, restart and stop runners until they match the stored settings and the datasets."""
        async with self._lock:
            try:
                datasets = DatasetRegistry(self._home).load()
            except ControlError:
                # The feeds go on recording. Commands on datasets report the error.
                datasets = []
            for feed in list_feeds(self._home):
                if _is_abandoned(feed, datasets):
                    with suppress(OSError):
                        feed.deactivate()
            feeds = list_feeds(self._home)
            for feed in self._running.keys() - set(feeds):
                await self._stop(feed)
            self._unreadable = {
                feed: status for feed, status in self._unreadable.items() if feed in feeds
            }
            for feed in feeds:
                dataset = find_by_source(datasets, str(feed.table))
                await self._keep_running(feed, feed.table.stem if dataset is None else dataset.name)

    async def catch_up(self, source: str | None) -> None:
        """Bring the table `source` up to date, if a feed keeps it."""
        for feed, running in list(self._running.items()):
            if str(feed.table) == source:
                # An update must not be torn by a client that gives up.
                await asyncio.shield(running.runner.catch_up())

    async def close(self) -> None:
        """Stop all feeds, after they have written what they hold."""
        async with self._lock:
            self._polling.cancel()
            await asyncio.gather(*map(self._stop, list(self._running)))

    async def _poll(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            await self.synchronize()

    async def _keep_running(self, feed: Feed, name: str) -> None:
        try:
            settings = feed.load_settings()
        except ControlError as error:
            if feed not in self._running and feed not in self._unreadable:
                state = feed.load_state()
                state.record_failure(error.sentence, error.next, time.time())
                self._unreadable[feed] = describe_feed(feed, name, None, state)
            return
        self._unreadable.pop(feed, None)
        running = self._running.get(feed)
        if running is not None and running.runner.settings == settings:
            running.runner.name = name
            _log_change(running)
            return
        await self._stop(feed)
        runner = _create_runner(feed, settings, name)
        task = start_loop(f"feed {name}", partial(self._run_feed, feed))
        self._running[feed] = _Running(runner, task)

    async def _run_feed(self, feed: Feed) -> None:
        running = self._running[feed]
        if running.has_started:
            # The runner that failed may hold the state that made it fail.
            running.runner = _create_runner(feed, running.runner.settings, running.runner.name)
        running.has_started = True
        await running.runner.run()

    async def _stop(self, feed: Feed) -> None:
        running = self._running.pop(feed, None)
        if running is None:
            return
        running.task.cancel()
        await asyncio.wait([running.task])


def _is_abandoned(feed: Feed, datasets: Sequence[Dataset]) -> bool:
    """Return True if the owner has removed the feed's dataset, or pointed it at another file."""
    source = str(feed.table)
    if (
        find_by_source([dataset for dataset in datasets if not dataset.is_removed], source)
        is not None
    ):
        return False
    return (
        find_by_source(datasets, source) is not None or find_successor(datasets, source) is not None
    )


def _create_runner(feed: Feed, settings: Settings, name: str) -> Runner:
    # Each kind loads its own libraries, which a device with only other kinds does not need.
    if isinstance(settings, SqlSettings):
        from .sql_feed import SqlFeed

        return SqlFeed(feed, settings, name)
    if isinstance(settings, MediaSettings):
        from .media_feed import MediaFeed

        return MediaFeed(feed, settings, name)
    from .mqtt_feed import MqttFeed

    return MqttFeed(feed, settings, name)


def _log_change(running: _Running) -> None:
    runner = running.runner
    problem = runner.state.error or runner.state.warning
    if problem == running.logged_problem:
        return
    running.logged_problem = problem
    if problem is None:
        log.info("the feed %s works again", runner.name)
    else:
        log.warning("feed %s: %s", runner.name, problem)
