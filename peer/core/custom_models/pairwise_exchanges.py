"""The pairwise exchanges of asynchronous gossip, and the choice of partners (SPEC 14.10).

An exchange is two simultaneous downloads. Each side applies it when it has the partner's payload
and the partner has acknowledged its own, so only a lost acknowledgement leaves it one-sided. That
costs a little accuracy, whereas an atomic exchange would cost a durable copy of the model.

A device runs one exchange at a time. An exchange that takes much longer than usual continues in the
background and no longer counts, so a slow link or a vanished partner holds nobody else up.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from protocol.custom_models.gossip_messages import (
    MAX_EXCHANGES,
    ExchangeHeader,
    MetricAverage,
    PayloadRequest,
)
from protocol.membership.identity import PeerId
from protocol.wire import WireError, decode

from ..events import Action, Seconds
from ..overlay.connection_table import Link
from .gossip_replica import Replica
from .model_transfers import RETRY_S, STALLED_RETRY_S
from .payload_transfers import Download, Upload, open_upload
from .peer_messaging import Channel

PATIENCE: Final = 3.0
"""The multiple of the fastest partner's duration after which an exchange is overdue."""

MIN_PATIENCE_S: Final = 0.25
FIRST_PATIENCE_S: Final = 2.0
"""The shortest patience, which absorbs the jitter of a busy device, and the patience before any
exchange has been timed.
"""

MIN_BACKOFF_S: Final = 0.02
"""The shortest pause after a refusal, which keeps the requests within the message rate limit."""


@dataclass(slots=True)
class _Exchange:
    download: Download
    started_at: float
    overdue_at: float
    upload: Upload | None = None
    header: ExchangeHeader | None = None
    """The header that this device has sent."""
    offered_at: float = 0.0

    @property
    def is_background(self) -> bool:
        """True if the partner was known to be slow from the start."""
        return self.overdue_at == self.started_at


class Exchanges:
    """The exchanges of one replica. `timeout_s` is the time for which a download may stall."""

    def __init__(self, channel: Channel, replica: Replica, timeout_s: float) -> None:
        self.shared_at = -math.inf
        """The time of the newest weights that have been through a complete exchange."""
        self.reports: dict[PeerId, MetricAverage | None] = {}
        """The last metrics of each partner."""
        self._channel = channel
        self._replica = replica
        self._timeout_s = timeout_s
        self._open: dict[PeerId, _Exchange] = {}
        self._durations: dict[PeerId, float] = {}
        self._retry_at: dict[PeerId, float] = {}
        self._backoffs: dict[PeerId, float] = {}
        self._not_before = 0.0

    def list_downloads(self) -> list[Download]:
        return [exchange.download for exchange in self._open.values()]

    def find_deadline(self, now: Seconds) -> float:
        """Return the next time at which an exchange can expire or start."""
        times = [self._not_before, self._channel.next_update_at, *self._retry_at.values()]
        for exchange in self._open.values():
            times += [exchange.overdue_at, exchange.download.expires_at]
            if exchange.upload is not None:
                times.append(exchange.upload.expires_at)
        return min((time for time in times if time > now), default=math.inf)

    def seek(self, partners: Sequence[PeerId], now: Seconds) -> list[Action]:
        """Start an exchange with a random one of `partners`, unless one is under way.

        If the choice is slow, its exchange runs in the background and another is chosen.
        """
        actions = []
        while now >= self._not_before and self._is_free(now):
            available = [
                peer for peer in partners if peer not in self._open and peer not in self._retry_at
            ]
            if not available:
                break
            exchange = self._create(self._channel.context.random.choice(available), now)
            actions.append(exchange.download.start(now))
        return actions

    def on_request(self, link: Link, request: PayloadRequest, now: Seconds) -> list[Action]:
        """Handle a partner's request. A first request opens an exchange or completes the pair of
        downloads of one that this device has opened.
        """
        assert link.peer is not None
        exchange = self._open.get(link.peer)
        if exchange is not None and exchange.upload is not None:
            actions = exchange.upload.serve(request, now)
            self._finish(exchange, now)
            return actions
        if request.offset or (exchange is None and not self._is_free(now)):
            return [self._channel.refuse(link, request.xid)]
        actions = []
        if exchange is None:
            exchange = self._create(link.peer, now)
            # The request goes first, so that both payloads travel at the same time.
            actions.append(exchange.download.start(now))
        alike = [other for other in self._open.values() if other.upload is not None]
        alike = [other for other in alike if other.is_background == exchange.is_background]
        exchange.header = self._replica.describe(concurrent=1 + len(alike))
        exchange.offered_at = now
        # Both sides derive the same seed, so most of their rounding errors cancel.
        seed = int.from_bytes(request.xid) ^ int.from_bytes(exchange.download.xid)
        payload = self._replica.codec.encode(self._replica.weights, seed)
        header = exchange.header.encode()
        exchange.upload = open_upload(self._channel, link, request, header, payload, now)
        if exchange.upload is None:
            self._drop(link.peer, now + RETRY_S)
            return [self._channel.refuse(link, request.xid)]
        return actions + exchange.upload.serve(request, now)

    def on_download(self, download: Download, now: Seconds) -> list[Action]:
        """Acknowledge a partner's complete payload, and apply the exchange if it has done the
        same.
        """
        exchange = self._open[download.peer]
        if exchange.upload is None:
            # The partner must request this device's payload before it sends its own.
            self._drop(download.peer, now + RETRY_S)
            return []
        self._finish(exchange, now)
        return [download.request()]

    def on_refusal(self, peer: PeerId, xid: bytes, now: Seconds) -> list[Action]:
        exchange = self._open.get(peer)
        if exchange is None:
            return []
        if exchange.upload is not None and xid == exchange.upload.xid:
            exchange.upload = None
        elif xid != exchange.download.xid:
            return []
        # The partner is busy. Devices that train in step all ask at once, and random pauses
        # separate them.
        pause_s = max(min(self._durations.values(), default=0.0) / 4, MIN_BACKOFF_S)
        pause_s *= 0.5 + self._channel.context.random.random()
        self._not_before = now + pause_s
        # One that keeps refusing has a slow link or a limit on its rate.
        backoff_s = min(2 * self._backoffs.get(peer, pause_s), max(RETRY_S, 2 * pause_s))
        self._backoffs[peer] = backoff_s
        return self._drop(peer, now + backoff_s)

    def expire(self, now: Seconds) -> list[Action]:
        """End the exchanges that have stalled or whose partner has gone."""
        peers = self._channel.peers
        self._retry_at = {peer: at for peer, at in self._retry_at.items() if at > now}
        for peer in self._durations.keys() - peers.keys():
            del self._durations[peer]
            del self.reports[peer]
        actions = []
        for peer, exchange in list(self._open.items()):
            download = exchange.download
            has_upload_failed = exchange.upload is not None and exchange.upload.has_failed(now)
            if download.has_failed(now) or has_upload_failed:
                has_stalled = now >= download.expires_at and len(peers) > 1
                actions += self._drop(peer, now + (STALLED_RETRY_S if has_stalled else RETRY_S))
        return actions

    def cancel(self, now: Seconds) -> list[Action]:
        actions = []
        for peer in list(self._open):
            actions += self._drop(peer, now)
        return actions

    def _is_free(self, now: Seconds) -> bool:
        if len(self._open) >= MAX_EXCHANGES or now < self._channel.next_update_at:
            return False
        return all(now >= exchange.overdue_at for exchange in self._open.values())

    def _create(self, peer: PeerId, now: Seconds) -> _Exchange:
        patience_s = FIRST_PATIENCE_S
        if self._durations:
            patience_s = max(PATIENCE * min(self._durations.values()), MIN_PATIENCE_S)
        if self._durations.get(peer, 0.0) > patience_s:
            patience_s = 0.0
        size = self._replica.codec.size
        download = Download(self._channel, peer, "update", size, self._timeout_s)
        self._open[peer] = _Exchange(download, now, now + patience_s)
        return self._open[peer]

    def _drop(self, peer: PeerId, retry_at: float) -> list[Action]:
        """Abandon an exchange, and tell the partner not to apply it."""
        upload = self._open.pop(peer).upload
        self._retry_at[peer] = retry_at
        if upload is None or upload.link.id not in self._channel.extension.links:
            return []
        return [self._channel.refuse(upload.link, upload.xid)]

    def _finish(self, exchange: _Exchange, now: Seconds) -> None:
        download = exchange.download
        upload = exchange.upload
        if not download.is_complete or upload is None or not upload.is_acknowledged:
            return
        assert exchange.header is not None
        del self._open[download.peer]
        try:
            other = decode(ExchangeHeader, download.header)
            if other.reference != self._replica.digest:
                raise WireError("the partner started from other weights")
            received = self._replica.codec.decode(download.payload)
            sent = self._replica.codec.decode(upload.payload)
        except WireError:
            self._retry_at[download.peer] = now + STALLED_RETRY_S
            return
        self._replica.apply_exchange(exchange.header, other, sent, received, now)
        self.shared_at = max(self.shared_at, exchange.offered_at)
        self._backoffs.pop(download.peer, None)
        self.reports[download.peer] = other.metrics
        self._durations[download.peer] = now - exchange.started_at
        self._channel.context.view.record_exchange(download.peer)
