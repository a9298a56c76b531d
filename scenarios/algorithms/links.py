"""The delivery of whole messages under a scenario's network conditions and faults.

As over TCP, the messages from one peer to another arrive in order, and a partition holds them back
until it heals. A message is lost if its connection breaks.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from random import Random
from typing import Final

from ..cells import ScenarioError
from ..sim.event_queue import EventQueue
from ..sim.inputs_and_results import NetworkConditions
from ..sim.link_model import LinkModel, TrafficMeter
from ..sim.network import Barrier
from .messages import HEADER_BYTES

MAX_PENDING_MESSAGES: Final = 2_000_000
"""The number of undelivered messages that takes about a gigabyte. An algorithm that answers every
message with several would otherwise exhaust the memory.
"""

Delivery = Callable[[], None]


@dataclass(slots=True)
class _Channel:
    """One direction of a link. `breaks` counts how often its connection has broken."""

    sent_until: float = 0.0
    arrival: float = 0.0
    breaks: int = 0
    held: list[tuple[int, Delivery]] = field(default_factory=list)


class MessageLinks:
    """The links between `n_peers` peers. `bytes_sent` counts the traffic of each sender."""

    def __init__(
        self, conditions: NetworkConditions, queue: EventQueue, random: Random, n_peers: int
    ) -> None:
        self.model = LinkModel(conditions, random)
        self._queue = queue
        self._random = random
        self._channels: dict[tuple[int, int], _Channel] = defaultdict(_Channel)
        self._barriers: list[Barrier] = []
        self._n_pending = 0
        self._meter = TrafficMeter(queue, n_peers)
        self.bytes_sent = self._meter.bytes_sent

    def send(self, source: int, target: int, size_bytes: int, deliver: Delivery) -> None:
        """Queue a message of `source`, and call `deliver` when it arrives at `target`."""
        self._n_pending += 1
        if self._n_pending > MAX_PENDING_MESSAGES:
            raise ScenarioError(
                f"More than {MAX_PENDING_MESSAGES:,} messages are in transit.",
                "send fewer messages, or choose a sparser graph",
            )
        self._transmit(source, target, size_bytes, deliver)

    def is_blocked(self, source: int, target: int) -> bool:
        return any(barrier.stops(source, target) for barrier in self._barriers)

    def is_transmitting(self, source: int, target: int) -> bool:
        """Return True if a message from `source` is on its way to `target`."""
        return self._channels[source, target].arrival > self._queue.now

    def raise_barrier(self, barrier: Barrier) -> None:
        self._barriers.append(barrier)

    def lift_barrier(self, barrier: Barrier) -> None:
        """End a blockage, and send the messages that it held back."""
        self._barriers.remove(barrier)
        for (source, target), channel in self._channels.items():
            held = channel.held
            channel.held = []
            for size_bytes, deliver in held:
                self._transmit(source, target, size_bytes, deliver)

    def break_links(self, peers: Collection[int], share: float) -> None:
        """Drop the messages in transit on each link of `peers`, with probability `share`."""
        for (source, target), channel in self._channels.items():
            if (source in peers or target in peers) and self._random.random() < share:
                channel.breaks += 1

    def _transmit(self, source: int, target: int, size_bytes: int, deliver: Delivery) -> None:
        channel = self._channels[source, target]
        if self._barriers and self.is_blocked(source, target):
            channel.held.append((size_bytes, deliver))
            return
        # A real uplink interleaves the packets of its connections, so a request or an announcement
        # does not wait for the models that go to other peers.
        has_payload = size_bytes > HEADER_BYTES
        departure = self.model.reserve_bandwidth(
            source, target, size_bytes, self._queue.now, channel.sent_until, is_queued=has_payload
        )
        channel.sent_until = departure
        self._meter.count(source, size_bytes, departure)
        delay_s = self.model.draw_retransmission_delay(size_bytes)
        if delay_s is None:
            self._n_pending -= 1
            return
        delay_s += self.model.draw_latency(source, target)
        channel.arrival = max(departure + delay_s, channel.arrival)
        self._queue.at(channel.arrival, self._arrive, (channel, channel.breaks, deliver))

    def _arrive(self, channel: _Channel, breaks: int, deliver: Delivery) -> None:
        self._n_pending -= 1
        if channel.breaks == breaks:
            deliver()
