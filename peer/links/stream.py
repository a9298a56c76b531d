"""Buffering, flow control and stall detection for one established TLS connection.

Sending never blocks. Data is queued and written one slice per event loop iteration, as fast as the
remote peer reads it. The link is dropped if the queue exceeds its limits, or if it makes no
progress for `stall_s` plus four times the expected time for one slice at the measured rate. Slow
links therefore survive, while dead links soon release their memory.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol, cast

from protocol.light_dataclasses import dataclass
from protocol.membership.identity import PeerId
from protocol.messages import MAX_PAYLOAD_BYTES

from ..core.events import Address, LinkId
from .connection_errors import describe_connection_error
from .handshake_limits import HandshakeSlot

STALL_FACTOR: Final = 4
"""Tolerated slowdown relative to the measured rate. Wi-Fi throughput can halve or double within
seconds.
"""

MEBIBYTE: Final = 1024 * 1024

TLS_RECORD_BYTES: Final = 16 * 1024
"""The largest payload of one TLS record. Joining messages beyond this size would only add a
copy.
"""


@dataclass(frozen=True, slots=True)
class Limits:
    """Per-link buffer limits in bytes and timeouts in seconds."""

    slice_bytes: int = 256 * 1024
    """Bytes per TLS write, which take 0.3 ms to encrypt. Writing 64 MiB at once would block the
    event loop for 223 ms.
    """

    crowded_bytes: int = 16 * 1024
    """Bytes per read (one TLS record) while many links are open. Forty full slices would block the
    event loop for 40 ms.
    """

    queue_bytes: int = MAX_PAYLOAD_BYTES + 2 * MEBIBYTE
    """Maximum queued bytes: one state of the maximum size, plus the messages of a busy minute."""

    queue_pieces: int = 16_384
    """Maximum queued writes.

    Each has 0.3 KiB of overhead, so a peer that pings without reading can occupy 5 MiB. The initial
    synchronization needs at most 4,400 writes, and a state needs 256.
    """

    stall_s: float = 30.0
    """Base timeout without write progress. The kernel reports progress only when a third of its
    buffer (up to 4 MiB) is free.
    """

    slowest_bytes_per_s: float = 16 * 1024.0
    """Initial value and lower bound of the throughput estimate."""

    linger_s: float = 5.0
    """Time allowed after the last write for the remote peer to read it and shut down TLS."""


class LinkOwner(Protocol):
    """The callbacks through which a TLS connection reports its opening, incoming data and closing
    to the connection manager.
    """

    def on_connected(self, link: TlsLink, transport: asyncio.Transport) -> str | None:
        """Handle a completed TLS handshake. Return a reason to reject the connection, or None to
        accept it.
        """

    def on_data(self, link: TlsLink, data: bytes) -> None: ...

    def is_crowded(self) -> bool:
        """Return True if so many connections are open that each must read in smaller chunks to keep
        the event loop responsive.
        """

    def on_disconnected(self, link: TlsLink, reason: str) -> None:
        """Handle a closed link. This is the final callback, made exactly once for every accepted
        link.
        """


class TlsLink(asyncio.BufferedProtocol):
    """The asyncio protocol for one TLS connection, with a bounded send queue.

    `dialled` is the address that this peer dialed, or None for an inbound link. `expected` is the
    peer that must answer, if any.
    """

    def __init__(
        self,
        owner: LinkOwner,
        limits: Limits,
        buffer: memoryview,
        remote: Address,
        dialled: Address | None = None,
        expected: PeerId | None = None,
    ) -> None:
        self.remote, self.dialled, self.expected = remote, dialled, expected
        self.number: LinkId | None = None
        self.slot: HandshakeSlot | None = None
        self.refusal: str | None = None
        """The reason why the owner rejected this connection, if it did."""
        self.is_other_peer = False
        """True if it was rejected because another member than the expected one answered."""
        self._owner, self._limits, self._buffer = owner, limits, buffer
        self._batch_bytes = min(TLS_RECORD_BYTES, limits.slice_bytes)
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._queue: deque[memoryview] = deque()
        self.queued_bytes = 0
        self.is_slow_reader = False
        self._is_paused = self._is_scheduled = self._is_closing = self._is_reading_paused = False
        self._close_reason: str | None = None
        self._rate = limits.slowest_bytes_per_s
        self._paused_at, self._paused_bytes = 0.0, 0
        self._timer: asyncio.TimerHandle | None = None

    # Methods for the transport

    @property
    def local_host(self) -> str | None:
        """The local IP address, without a zone. None if the connection has none or is closed."""
        name = self._transport.get_extra_info("sockname") if self._transport is not None else None
        return str(name[0]).partition("%")[0] if isinstance(name, tuple) else None

    def send(self, data: bytes) -> None:
        """Queue bytes for sending. A full queue drops the link, and a closing link ignores the
        call.
        """
        if self._transport is None or self._is_closing:
            return
        if self.queued_bytes + len(data) > self._limits.queue_bytes:
            return self._drop_slow_reader(
                f"the remote peer reads too slowly: more than {self._limits.queue_bytes / MEBIBYTE:.3g} MiB are queued"
            )
        if len(self._queue) >= self._limits.queue_pieces:
            return self._drop_slow_reader(
                f"the remote peer reads too slowly: {self._limits.queue_pieces} messages are queued"
            )
        self._queue.append(memoryview(data))
        self.queued_bytes += len(data)
        if self._is_scheduled:
            return
        if len(data) >= self._batch_bytes:
            self._write_slice()
        else:
            # Waiting for the next iteration lets the messages of one event share a TLS record, a
            # system call and a wake-up of the reader.
            self._schedule()

    def close(self, reason: str = "closed by this peer") -> None:
        """Stop delivering incoming data and close the connection once the send queue has
        drained.
        """
        if self._transport is None or self._is_closing:
            return
        self._is_closing, self._close_reason = True, reason
        pending_bytes = self.queued_bytes + self._transport.get_write_buffer_size()
        self._set_timer(self._limits.linger_s + STALL_FACTOR * pending_bytes / self._rate, reason)
        if not self._is_scheduled:
            self._write_slice()

    def drop(self, reason: str) -> None:
        """Abort the connection immediately and discard queued data."""
        self._is_closing, self._close_reason = True, reason
        self._queue.clear()
        self.queued_bytes = 0
        if self._transport is not None:
            self._transport.abort()

    def set_reading_paused(self, is_paused: bool) -> None:
        """Pause or resume reading, which applies backpressure to the remote peer."""
        if (
            is_paused != self._is_reading_paused
            and self._transport is not None
            and not self._transport.is_closing()
        ):
            self._is_reading_paused = is_paused
            if is_paused:
                self._transport.pause_reading()
            else:
                self._transport.resume_reading()

    # asyncio callbacks

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=self._limits.slice_bytes)
        self.refusal = self._owner.on_connected(self, self._transport)
        if self.refusal is not None:
            self.drop(self.refusal)

    def get_buffer(self, sizehint: int) -> memoryview:
        return (
            self._buffer[: self._limits.crowded_bytes] if self._owner.is_crowded() else self._buffer
        )

    def buffer_updated(self, nbytes: int) -> None:
        if not self._is_closing:
            self._owner.on_data(self, bytes(self._buffer[:nbytes]))

    def eof_received(self) -> None:
        """Handle EOF from the remote peer by setting a deadline for closing, since asyncio could
        wait indefinitely to flush unsent data.
        """
        if not self._is_closing:
            self._is_closing, self._close_reason = True, "the other side hung up"
            self._queue.clear()
            self._set_timer(self._limits.linger_s, self._close_reason)

    def pause_writing(self) -> None:
        assert self._transport is not None
        self._is_paused = True
        self._paused_at = self._loop.time()
        self._paused_bytes = self._transport.get_write_buffer_size()
        if not self._is_closing:
            timeout_s = self._limits.stall_s + STALL_FACTOR * self._limits.slice_bytes / self._rate
            self._set_timer(
                timeout_s,
                f"the remote peer read nothing for {timeout_s:.0f} s",
                self._drop_slow_reader,
            )
        elif not self._is_scheduled:
            self._schedule()

    def resume_writing(self) -> None:
        assert self._transport is not None
        self._is_paused = False
        drained_bytes = self._paused_bytes - self._transport.get_write_buffer_size()
        measured = drained_bytes / max(self._loop.time() - self._paused_at, 0.001)
        self._rate = max((self._rate + measured) / 2, self._limits.slowest_bytes_per_s)
        if not self._is_closing:
            self._cancel_timer()
        if not self._is_scheduled:
            self._schedule()

    def connection_lost(self, exc: Exception | None) -> None:
        self._cancel_timer()
        self._queue.clear()
        self.queued_bytes = 0
        self._transport = None
        self._is_closing = True
        if self.refusal is None:
            self._owner.on_disconnected(
                self,
                self._close_reason
                or ("the other side hung up" if exc is None else describe_connection_error(exc)),
            )

    # Draining the send queue

    def _schedule(self) -> None:
        self._is_scheduled = True
        self._loop.call_soon(self._write_slice)

    def _write_slice(self) -> None:
        """Write one chunk of the send queue, and schedule the next for a later event loop iteration
        so that other connections can run.
        """
        self._is_scheduled = False
        transport = self._transport
        if transport is None:
            return
        if self._queue and not self._is_paused and not transport.is_closing():
            piece = self._take_slice()
            self.queued_bytes -= len(piece)
            transport.write(piece)
        if self._queue and not self._is_paused and not self._is_scheduled:
            self._schedule()
        elif not self._queue and self._is_closing:
            self._finish(transport)

    def _take_slice(self) -> bytes | memoryview:
        """Remove and return the next bytes to write: a run of small messages, or up to
        `slice_bytes` of a large one.
        """
        first = self._queue.popleft()
        if len(first) > self._limits.slice_bytes:
            self._queue.appendleft(first[self._limits.slice_bytes :])
            return first[: self._limits.slice_bytes]
        pieces = [first]
        room = self._batch_bytes - len(first)
        while self._queue and len(self._queue[0]) <= room:
            room -= len(self._queue[0])
            pieces.append(self._queue.popleft())
        return first if len(pieces) == 1 else b"".join(pieces)

    def _finish(self, transport: asyncio.Transport) -> None:
        """Close the transport once the TLS write buffer is empty. Closing earlier would lose the
        buffered data.
        """
        if transport.is_closing():
            return
        if transport.get_write_buffer_size() == 0:
            transport.close()
            self._set_timer(self._limits.linger_s, self._close_reason or "")
        else:
            # With a zero limit, asyncio calls pause_writing or resume_writing when the buffer is
            # empty, which triggers another check.
            transport.set_write_buffer_limits(high=0)

    def _drop_slow_reader(self, reason: str) -> None:
        self.is_slow_reader = True
        self.drop(reason)

    def _set_timer(
        self, seconds: float, reason: str, callback: Callable[[str], None] | None = None
    ) -> None:
        """Restart this connection's single timer. After `seconds`, it calls `callback` or, by
        default, aborts the connection.
        """
        self._cancel_timer()
        self._timer = self._loop.call_later(seconds, callback or self.drop, reason)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
