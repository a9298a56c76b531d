"""Fair queuing of incoming events, so that a peer that floods this device with messages cannot
delay the others.

There is one FIFO queue (lane) per connection and one for local events, with no ordering between
them. The lane that has used the least processing time is served next. Under contention, received
data is split into short slices, because 256 KiB of small messages takes a second to process.

Pairwise averaging costs more than any other message, so cost alone would put an averaging partner
last. The few connections with such an exchange in progress therefore have priority, as do local
events.

A new connection starts at the highest current cost, so reconnecting gains nothing.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from ..core.events import Connected, Disconnected, Event, LinkId, Received

TIME_SLICE_S: Final = 0.002
"""Processing time in seconds that one link may use while others wait."""

MIN_SLICE_BYTES: Final = 2048
MAX_SLICE_BYTES: Final = 64 * 1024
"""Bounds on the slice size, which adapts to the link's recent cost per byte.

The minimum holds 400 of the smallest messages. Data is not sliced when no other lane is waiting.
"""

COST_HALF_LIFE_S: Final = 10.0
"""Half-life of a link's accumulated cost, in seconds."""

MAX_DOUBLINGS: Final = 64.0
"""Doublings after which costs are rescaled. Decay is implemented by scaling new costs up rather
than old costs down.
"""


class Inbox[A]:
    """An event queue that shares processing time fairly among connections.

    Connections for which the `is_awaited` callback returns True are served first.
    `count_missing_bytes` returns the size of the rest of a connection's current frame. That rest is
    never split, because only its last byte causes any work.
    """

    def __init__(
        self,
        is_awaited: Callable[[LinkId], bool] = lambda link: False,
        count_missing_bytes: Callable[[LinkId], int] = lambda link: 0,
    ) -> None:
        self._is_awaited = is_awaited
        self._count_missing_bytes = count_missing_bytes
        self._lanes: dict[LinkId | None, deque[tuple[Event, A]]] = {}
        """The non-empty lanes, least recently served first."""
        self._bytes: dict[LinkId, int] = {}
        self._costs: dict[LinkId | None, float] = {None: 0.0}
        self._slice_bytes: dict[LinkId, int] = {}
        """Size in bytes of each link's next slice."""
        self._began = 0.0
        self._is_filled = asyncio.Event()

    def put(self, event: Event, attachment: A) -> None:
        link = event.link if isinstance(event, Received | Connected | Disconnected) else None
        self._lanes.setdefault(link, deque()).append((event, attachment))
        if isinstance(event, Connected):
            self._costs[event.link] = max(self._costs.values())
        if isinstance(event, Received):
            self._bytes[event.link] = self.waiting_bytes(event.link) + len(event.data)
        self._is_filled.set()

    async def get(self) -> tuple[Event, A]:
        await self._is_filled.wait()
        return self.get_nowait()

    def get_nowait(self) -> tuple[Event, A]:
        """Remove and return the next event and its attached value. The inbox must not be empty."""
        link = min(self._lanes, key=self._rank)
        lane = self._lanes.pop(link)
        event, attachment = lane.popleft()
        if isinstance(event, Received):
            slice_bytes = self._slice_bytes.get(event.link, MIN_SLICE_BYTES)
            if len(event.data) > slice_bytes:
                slice_bytes = max(slice_bytes, self._count_missing_bytes(event.link))
            if self._lanes and len(event.data) > slice_bytes:
                # The core accepts a byte stream split at any point.
                lane.appendleft((Received(event.link, event.data[slice_bytes:]), attachment))
                event = Received(event.link, event.data[:slice_bytes])
            self._bytes[event.link] -= len(event.data)
            if not self._bytes[event.link]:
                del self._bytes[event.link]
        if lane:
            self._lanes[link] = lane  # Move the lane to the back.
        if not self._lanes:
            self._is_filled.clear()
        if isinstance(event, Disconnected):
            self._costs.pop(event.link, None)
            self._slice_bytes.pop(event.link, None)
        return event, attachment

    def _rank(self, lane: LinkId | None) -> tuple[bool, float]:
        return lane is not None and not self._is_awaited(lane), self._costs.get(lane, 0.0)

    def charge(self, event: Event, seconds: float, now: float) -> None:
        """Add the `seconds` spent on an event to the processing cost of its connection, which
        lowers that connection's priority.

        The measured speed also determines how many received bytes the connection may process in its
        next turn.
        """
        link = event.link if isinstance(event, Received | Connected) else None
        doublings = (now - self._began) / COST_HALF_LIFE_S
        if doublings > MAX_DOUBLINGS:
            self._costs = {lane: cost * 2.0**-doublings for lane, cost in self._costs.items()}
            self._began, doublings = now, 0.0
        if link not in self._costs:
            return
        self._costs[link] += seconds * 2.0**doublings
        if isinstance(event, Received):
            slice_bytes = len(event.data) * TIME_SLICE_S / max(seconds, 1e-6)
            self._slice_bytes[event.link] = min(
                max(int(slice_bytes), MIN_SLICE_BYTES), MAX_SLICE_BYTES
            )

    def waiting_bytes(self, link: LinkId) -> int:
        """Return the number of bytes received on a connection that are still waiting to be
        processed.
        """
        return self._bytes.get(link, 0)

    def discard_received(self, link: LinkId) -> None:
        """Discard the unprocessed data received on a connection, but keep its connect and
        disconnect events.
        """
        self._bytes.pop(link, None)
        if link in self._lanes:
            self._lanes[link] = deque(
                item for item in self._lanes[link] if not isinstance(item[0], Received)
            )
            if not self._lanes[link]:
                del self._lanes[link]
            if not self._lanes:
                self._is_filled.clear()

    def __bool__(self) -> bool:
        return bool(self._lanes)
