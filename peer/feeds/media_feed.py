"""A feed that watches a folder or a table of texts, and has its vectors updated when it changes."""

from __future__ import annotations

import asyncio
import shlex
import time
from contextlib import suppress
from typing import Final

from ..learning.errors import DataError
from ..text.errors import ControlError
from .encoder_process import get_encoder_process
from .media_sources import compute_stamp
from .storage import Feed, MediaSettings
from .taught_examples import TaughtExamples

POLL_S: Final = 5.0

MAX_SCAN_SHARE: Final = 0.01
"""The share of a core that looking for changes may take. A large folder is polled less often."""

MAX_SETTLING_S: Final = 60.0
"""Seconds for which an update waits for the source to stop changing, as a copy in progress does."""

RETRY_S: Final = 300.0
"""Seconds after which a failed update is tried again, unless the source changes before that."""


class MediaFeed:
    """Keeps the table of one media feed up to date."""

    def __init__(self, feed: Feed, settings: MediaSettings, name: str) -> None:
        self.name = name
        self.settings = settings
        self.state = feed.load_state()
        self._feed = feed
        self._lock = asyncio.Lock()
        self._scan_s = 0.0
        self._taught = TaughtExamples.of_feed(feed, settings)
        self._seen_taught = ""
        self._encoded_taught = ""
        """The stamp of the taught examples in the table. It is not stored, so a daemon that was
        stopped in the middle of teaching updates the table when it starts.
        """

    async def run(self) -> None:
        attempted = None
        retry_at = 0.0
        while True:
            try:
                stamp = await self._scan()
                if self.state.error is None:
                    is_due = self._is_outdated(stamp)
                else:
                    is_due = stamp != attempted or time.monotonic() >= retry_at
                if is_due:
                    attempted = await self._wait_until_settled(stamp)
                    retry_at = time.monotonic() + RETRY_S
                    await self._update()
            except DataError as error:
                attempted = None  # The folder may come back unchanged.
                self._record_failure(error.sentence, error.next)
            except ControlError as error:
                self._record_failure(error.sentence, error.next)
            await asyncio.sleep(max(POLL_S, self._scan_s / MAX_SCAN_SHARE))

    async def catch_up(self) -> None:
        # The regular loop meets the same error, and reports it.
        with suppress(DataError, ControlError):
            if self.state.error is None and self._is_outdated(await self._scan()):
                await self._update()

    def _is_outdated(self, stamp: str) -> bool:
        return stamp != self.state.stamp or self._seen_taught != self._encoded_taught

    async def _scan(self) -> str:
        def scan() -> str:
            started = time.thread_time()
            stamp = compute_stamp(self.settings)
            self._seen_taught = self._taught.compute_stamp()
            self._scan_s = time.thread_time() - started
            return stamp

        return await asyncio.to_thread(scan)

    async def _wait_until_settled(self, stamp: str) -> str:
        deadline = time.monotonic() + MAX_SETTLING_S
        while time.monotonic() < deadline:
            await asyncio.sleep(max(1.0, 10 * self._scan_s))
            previous = (stamp, self._seen_taught)
            stamp = await self._scan()
            if (stamp, self._seen_taught) == previous:
                break
        return stamp

    async def _update(self) -> None:
        process = get_encoder_process(self._feed.folder.parent.parent)
        async with self._lock:
            taught = self._seen_taught
            self.state = await process.update(self._feed, self.settings)
            self._encoded_taught = taught
            self._feed.save_state(self.state)

    def _record_failure(self, problem: str, advice: str | None) -> None:
        if problem == self.state.error:
            return
        refresh = shlex.join(["chinwag", "data", "refresh", self.name])
        self.state.record_failure(problem, advice or refresh, time.time())
        self._feed.save_state(self.state)
