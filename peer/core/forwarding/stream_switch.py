"""The table of streams that pass through this device or end at it (SPEC 23.3).

Each stream joins two ports. A port is a connection, or `LOCAL` for the transport of this device,
which runs TLS on the stream. Both kinds obey the same flow control, so forwarders and ends share
this code. The data is never interpreted.
"""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass
from typing import Final, NamedTuple

from protocol.forwarding.flow_control import ReceiveWindow, SendQueue, WindowBudget
from protocol.forwarding.messages import (
    StreamClose,
    StreamCredit,
    StreamData,
    StreamMessage,
    StreamOpen,
)

from ..events import LinkId

MAX_STREAMS: Final = 1024
"""Maximum number of streams, which connects all pairs of 45 devices. Their initial windows take
at most 16 MiB in each direction.
"""

MAX_STREAMS_PER_PORT: Final = MAX_STREAMS // 2
"""Maximum number of streams that one connection may open, so that it cannot take all of them."""

WINDOW_BUDGET_BYTES: Final = 8 * 1024 * 1024
"""The growth allowed to all windows together. Eight transfers can run at the full window."""

MIN_MEASURED_S: Final = 2.0
"""Seconds for which data must have waited for credit before a stream's speed counts as known."""

Port = LinkId | None

LOCAL: Final = None


class Output(NamedTuple):
    """A message to send on a port."""

    port: Port
    message: StreamMessage


@dataclass(slots=True, eq=False)
class _Side:
    """One port of a stream. `window` limits the data from it, and `queue` holds the data for it."""

    port: Port
    window: ReceiveWindow
    queue: SendQueue
    is_closed: bool = False
    queued_since: float | None = None
    """The time of the last progress, while data waits in the queue."""
    waited_s: float = 0.0
    waited_bytes: int = 0
    """The time for which data has waited since the last measurement, and the data sent in it."""

    def measure(self, size_bytes: int, now: float) -> None:
        """Count data that has just been sent to the port."""
        if self.queued_since is not None:
            self.waited_s += now - self.queued_since
            self.waited_bytes += size_bytes
        self.queued_since = now if self.queue else None


@dataclass(slots=True, eq=False)
class _Stream:
    id: bytes
    path: tuple[bytes, ...]
    source: _Side
    target: _Side

    @property
    def is_forwarded(self) -> bool:
        return self.source.port is not LOCAL and self.target.port is not LOCAL

    def get_opposite(self, side: _Side) -> _Side:
        return self.target if side is self.source else self.source


class StreamSwitch:
    """Passes the messages of each stream between its two ports."""

    def __init__(self) -> None:
        self._streams: dict[bytes, _Stream] = {}
        self._budget = WindowBudget(WINDOW_BUDGET_BYTES)
        self.forwarded_bytes = 0
        """The data received for other members since this device started."""

    def __len__(self) -> int:
        return len(self._streams)

    def count_forwarded(self) -> int:
        """Count the streams that this device carries for other members."""
        return sum(stream.is_forwarded for stream in self._streams.values())

    def count_queued_bytes(self) -> int:
        """Count the data that waits for credit."""
        streams = self._streams.values()
        return sum(len(stream.source.queue) + len(stream.target.queue) for stream in streams)

    def list_ports(self) -> set[Port]:
        """Return the ports that carry a stream."""
        streams = self._streams.values()
        return {side.port for stream in streams for side in (stream.source, stream.target)}

    def list_destinations(self) -> set[bytes]:
        """Return the members to which this device has opened a stream that is still open."""
        own = [stream for stream in self._streams.values() if stream.source.port is LOCAL]
        return {stream.path[-1] for stream in own if not stream.source.is_closed}

    def take_speeds(self) -> dict[tuple[bytes, ...], float]:
        """Return the bytes per second at which this device's own data has left, by the path from
        this device. A stream is listed once its data has had to wait for long enough.
        """
        speeds = {}
        for stream in self._streams.values():
            side = stream.target if stream.source.port is LOCAL else stream.source
            if stream.is_forwarded or side.waited_s < MIN_MEASURED_S:
                continue
            path = stream.path if side is stream.target else stream.path[::-1]
            speeds[path] = side.waited_bytes / side.waited_s
            side.waited_s = 0.0
            side.waited_bytes = 0
        return speeds

    def open(self, source: Port, target: Port, message: StreamOpen, now: float) -> list[Output]:
        """Join two ports by a new stream, or refuse it if there is no room."""
        n_from_source = sum(stream.source.port == source for stream in self._streams.values())
        is_full = len(self._streams) >= MAX_STREAMS or n_from_source >= MAX_STREAMS_PER_PORT
        if is_full or source == target or message.stream in self._streams:
            return [Output(source, StreamClose(message.stream))]
        self._streams[message.stream] = _Stream(
            message.stream,
            message.path,
            _Side(source, ReceiveWindow(self._budget, now), SendQueue(message.stream)),
            _Side(target, ReceiveWindow(self._budget, now), SendQueue(message.stream)),
        )
        return [Output(target, message)]

    def receive(
        self, port: Port, message: StreamData | StreamCredit | StreamClose, now: float
    ) -> list[Output]:
        """Handle a message of an open stream. Others are ignored, because a message may cross the
        end of its stream.
        """
        stream = self._streams.get(message.stream)
        if stream is None:
            return []
        side = stream.source if stream.source.port == port else stream.target
        if side.port != port or side.is_closed:
            return []
        if isinstance(message, StreamData):
            return self._receive_data(stream, side, message.data, now)
        if isinstance(message, StreamCredit):
            return self._pass_on(stream, side, side.queue.add_credit(message.size), now)
        return self._close_side(stream, side)

    def close_lost(self, links: Container[LinkId]) -> list[Output]:
        """End the streams whose connection is no longer among `links`."""
        outputs = []
        for stream in list(self._streams.values()):
            for side in (stream.source, stream.target):
                is_lost = side.port is not None and side.port not in links
                if is_lost and not side.is_closed and stream.id in self._streams:
                    outputs += self._close_side(stream, side)
        return outputs

    def close_forwarded(self) -> list[Output]:
        """End all streams of other members, and discard their queued data."""
        forwarded = [stream for stream in self._streams.values() if stream.is_forwarded]
        return [output for stream in forwarded for output in self._remove(stream)]

    def _receive_data(self, stream: _Stream, side: _Side, data: bytes, now: float) -> list[Output]:
        if not side.window.spend(len(data)):
            return self._remove(stream)
        receiver = stream.get_opposite(side)
        if receiver.is_closed:
            return []
        if stream.is_forwarded:
            self.forwarded_bytes += len(data)
        return self._pass_on(stream, receiver, receiver.queue.send(data), now)

    def _pass_on(
        self, stream: _Stream, receiver: _Side, segments: list[StreamData], now: float
    ) -> list[Output]:
        """Send segments to one side, and grant the other side the room that they leave."""
        outputs = [Output(receiver.port, segment) for segment in segments]
        sender = stream.get_opposite(receiver)
        if sender.is_closed:
            if not receiver.queue:
                outputs += self._remove(stream)
            return outputs
        size_bytes = sum(len(segment.data) for segment in segments)
        receiver.measure(size_bytes, now)
        grant_bytes = sender.window.release(size_bytes, now)
        if grant_bytes:
            outputs.append(Output(sender.port, StreamCredit(stream.id, grant_bytes)))
        return outputs

    def _close_side(self, stream: _Stream, side: _Side) -> list[Output]:
        """Close one side. The other one first gets the queued data, which may end with a CLOSE or a
        revocation of the connection inside.
        """
        side.is_closed = True
        other = stream.get_opposite(side)
        if other.queue and not other.is_closed:
            return []
        return self._remove(stream)

    def _remove(self, stream: _Stream) -> list[Output]:
        del self._streams[stream.id]
        outputs = []
        for side in (stream.source, stream.target):
            side.window.close()
            if not side.is_closed:
                outputs.append(Output(side.port, StreamClose(stream.id)))
        return outputs
