"""The bandwidth, latency and packet loss of simulated links, for connections and for messages."""

from __future__ import annotations

import math
from collections.abc import Iterable
from random import Random
from typing import Final

from .event_queue import EventQueue
from .inputs_and_results import NetworkConditions

MIN_LATENCY_S: Final = 1e-5
"""The minimum packet latency, in seconds."""

PACKET_BYTES: Final = 1400
"""The packet size that the loss model assumes."""

RETRANSMIT_S: Final = 0.2
"""The initial retransmission timeout, which doubles with each consecutive loss."""

MAX_RETRANSMITS: Final = 7
"""The number of consecutive losses (25 s of retransmissions) that breaks a connection."""


class TrafficMeter:
    """Counts a write in its host's `bytes_sent` when its last byte leaves. A queue in front of a
    slow link is therefore no traffic.
    """

    def __init__(self, queue: EventQueue, n_hosts: int) -> None:
        self._queue = queue
        self.bytes_sent = [0] * n_hosts

    def count(self, source: int, size_bytes: int, departure: float) -> None:
        if departure > self._queue.now:
            self._queue.at(departure, self.count, (source, size_bytes, departure))
        else:
            self.bytes_sent[source] += size_bytes


class LinkModel:
    """Draws the delays of writes between hosts, which are identified by their indices."""

    def __init__(self, conditions: NetworkConditions, random: Random) -> None:
        self._conditions = conditions
        self._random = random
        self._seed = random.getrandbits(64)
        self._pair_factors: dict[tuple[int, int], float] = {}
        self._uplink_free_at: dict[int, float] = {}
        self._downlink_free_at: dict[int, float] = {}
        self._limits: dict[int, float | None] = {}

    def limit_hosts(self, hosts: Iterable[int], bytes_per_s: float | None) -> None:
        """Replace the bandwidth of some hosts in each direction, or with None restore it."""
        self._limits |= dict.fromkeys(hosts, bytes_per_s)

    def reserve_bandwidth(
        self,
        source: int,
        target: int,
        size_bytes: int,
        now: float,
        link_free_at: float,
        *,
        is_queued: bool = True,
    ) -> float:
        """Queue a write, and return the time at which its last byte leaves `source`.

        The write waits for the earlier writes of `source` on all its links, and for its own link,
        which is busy until `link_free_at`. It also waits for the earlier writes to a `target`
        with a limit. The slowest of these bandwidths sets its duration.
        """
        conditions = self._conditions
        start = now
        end = now
        uplink_bytes_per_s = conditions.uplink_bytes_per_s
        if conditions.uplinks_bytes_per_s is not None:
            uplink_bytes_per_s = conditions.uplinks_bytes_per_s[source]
        uplink_bytes_per_s = self._limits.get(source) or uplink_bytes_per_s
        if uplink_bytes_per_s is not None and is_queued:
            start = max(now, self._uplink_free_at.get(source, 0.0))
            end = start + size_bytes / uplink_bytes_per_s
            self._uplink_free_at[source] = end
        downlink_bytes_per_s = self._limits.get(target)
        if downlink_bytes_per_s is not None and is_queued:
            received_from = max(start, self._downlink_free_at.get(target, 0.0))
            self._downlink_free_at[target] = received_from + size_bytes / downlink_bytes_per_s
            end = max(end, self._downlink_free_at[target])
        if conditions.bytes_per_s is None:
            return end
        return max(end, max(start, link_free_at) + size_bytes / conditions.bytes_per_s)

    def draw_latency(self, source: int, target: int) -> float:
        """Draw the one-way delay of a packet, in seconds."""
        latency = self._conditions.latency_ms
        seconds = latency.median / 1000.0
        if latency.across > 0.0:
            pair = (min(source, target), max(source, target))
            if pair not in self._pair_factors:
                deviation = Random(f"{self._seed}/{pair}").gauss(0.0, 1.0)
                self._pair_factors[pair] = math.exp(latency.across * deviation)
            seconds *= self._pair_factors[pair]
        if latency.spread > 0.0:
            seconds *= math.exp(latency.spread * self._random.gauss(0.0, 1.0))
        return max(seconds, MIN_LATENCY_S)

    def draw_retransmission_delay(self, size_bytes: int) -> float | None:
        """Draw the seconds that packet loss adds to a write, or None if the connection breaks."""
        loss = self._conditions.loss
        if loss <= 0.0:
            return 0.0
        if self._random.random() >= 1.0 - (1.0 - loss) ** (1 + size_bytes // PACKET_BYTES):
            return 0.0
        losses = 1 + int(math.log(max(self._random.random(), 1e-300)) / math.log(loss))
        if losses >= MAX_RETRANSMITS:
            return None
        return RETRANSMIT_S * (2.0**losses - 1.0)
