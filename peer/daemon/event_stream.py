"""A ring buffer of recent events, streamed as server-sent events.

Each reader has a position in the buffer rather than a queue, so a slow reader uses no extra memory.
A `gap` event tells it how many events it missed.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Mapping
from typing import Any

import msgspec

MAX_EVENTS = 10_000
"""Number of events kept for reconnecting readers: about 4 MB, or three hours at one exchange per
second.
"""

PING_S = 15.0
"""Seconds of silence before a keep-alive comment is sent, so that readers can detect a dead
daemon.
"""


class EventRing:
    """A buffer of the latest `MAX_EVENTS` events. Ids begin at the start time in milliseconds, so
    they increase across restarts.
    """

    def __init__(self, start_ms: int) -> None:
        self._events: deque[bytes] = deque(maxlen=MAX_EVENTS)
        self._next = start_ms
        self._changed = asyncio.Event()
        self._is_closed = False

    @property
    def newest(self) -> int:
        """The id of the latest event, or one less than the first id if there are no events yet."""
        return self._next - 1

    def publish(self, kind: str, facts: Mapping[str, Any]) -> None:
        """Append one event and wake the readers."""
        self._events.append(_encode_event(self._next, kind, facts))
        self._next += 1
        self._wake()

    def close(self) -> None:
        """End every stream once it has delivered the remaining events."""
        self._is_closed = True
        self._wake()

    async def follow(self, after: int | None) -> AsyncGenerator[bytes]:
        """Yield server-sent events with ids above `after` until the buffer is closed. If `after` is
        None, yield only new events.
        """
        position = self._next if after is None else after + 1
        yield b"retry: 1000\n\n"
        while True:
            oldest = self._next - len(self._events)
            if not oldest <= position <= self._next:
                missed = oldest - position if position < oldest else None
                yield _encode_event(oldest - 1, "gap", {"missed": missed})
                position = oldest
            while position < self._next:
                skipped = self._next - len(self._events)
                if position < skipped:
                    break
                event = self._events[position - skipped]
                position += 1
                yield event
            else:
                if self._is_closed:
                    return
                changed = self._changed
                try:
                    async with asyncio.timeout(PING_S):
                        await changed.wait()
                except TimeoutError:
                    yield b": ping\n\n"

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


def _encode_event(event_id: int, kind: str, facts: Mapping[str, Any]) -> bytes:
    return b"id: %d\nevent: %s\ndata: %s\n\n" % (
        event_id,
        kind.encode(),
        msgspec.json.encode(facts, enc_hook=str),
    )
