"""The kit's end of a forwarded stream (SPEC 23.3), and the TLS connection that runs on one."""

from __future__ import annotations

import ssl
from dataclasses import dataclass
from typing import Final

from protocol.forwarding.messages import (
    INITIAL_WINDOW_BYTES,
    StreamClose,
    StreamCredit,
    StreamData,
)

from .peer_test_harness import Wire
from .transports import READ_BYTES, describe_error
from .verdicts import Failed, Unclean

GRANT_BYTES: Final = 1000
"""The size of each grant. Several are sent in a row, and the tested peer has to add them up."""


@dataclass(slots=True)
class StreamEnd:
    """One hop of a stream, with the credit of both directions."""

    wire: Wire
    stream: bytes
    own_credit: int = INITIAL_WINDOW_BYTES
    target_credit: int = INITIAL_WINDOW_BYTES
    unread: bytes = b""

    def send(self, data: bytes) -> None:
        """Send data, waiting for credit where necessary."""
        while data:
            while not self.own_credit:
                self._process_next(f"credit for {len(data)} more bytes")
            piece = data[: min(self.own_credit, INITIAL_WINDOW_BYTES)]
            self.wire.send_messages(StreamData(self.stream, piece))
            self.own_credit -= len(piece)
            data = data[len(piece) :]

    def receive(self) -> bytes:
        """Wait for data, and return it."""
        while not self.unread:
            self._process_next(f"data, with a credit of {self.target_credit} bytes")
        data = self.unread
        self.unread = b""
        while self.target_credit < INITIAL_WINDOW_BYTES:
            self.wire.send_messages(StreamCredit(self.stream, GRANT_BYTES))
            self.target_credit += GRANT_BYTES
        return data

    def _process_next(self, what: str) -> None:
        message = self.wire.expect_any(StreamData | StreamCredit | StreamClose, what)
        if isinstance(message, StreamClose):
            raise Failed(f"the target sent StreamClose instead of {what}")
        if isinstance(message, StreamCredit):
            self.own_credit += message.size
            return
        if len(message.data) > self.target_credit:
            raise Failed(
                f"the target sent {len(message.data)} bytes with a credit of {self.target_credit}"
            )
        self.target_credit -= len(message.data)
        self.unread += message.data


class TlsStream:
    """A `ByteStream` that dials the tested peer on a stream. Each wait has the hop's timeout."""

    def __init__(self, end: StreamEnd, context: ssl.SSLContext) -> None:
        self._end = end
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing)

    def send(self, data: bytes) -> None:
        self._tls.write(data)
        self._end.send(self._outgoing.read())

    def receive(self, timeout_s: float) -> bytes | None:
        # The first read also performs the handshake.
        while True:
            try:
                return self._tls.read(READ_BYTES)
            except ssl.SSLWantReadError:
                self._end.send(self._outgoing.read())
            except ssl.SSLError as error:
                raise Unclean(f"TLS failed on the stream: {describe_error(error)}") from None
            self._incoming.write(self._end.receive())

    def close(self) -> None:
        self._end.wire.send_messages(StreamClose(self._end.stream))
