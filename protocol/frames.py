"""Length-prefixed message framing (SPEC 3.2).

    u8 type | u24 payload length, big-endian | payload

A frame is validated from its four-byte header, so a peer never waits for or buffers a payload of a
type or size that it would reject. Types from 0x80 up are optional, and older peers may skip them.
Any other unknown type is an error.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from .light_dataclasses import dataclass
from .messages import CHUNK_TYPE, MAX_CONTROL_BYTES, MESSAGES, Message
from .tensors import MAX_CHUNK_BYTES

HEADER_BYTES: Final = 4

XID_BYTES: Final = 16
"""Length of the transfer id that starts every chunk payload."""

FIRST_OPTIONAL_TYPE: Final = 0x80
"""First optional frame type. A peer skips unknown types at or above this value."""


class FrameError(ValueError):
    """A framing error after which the stream cannot be parsed further."""


class FrameTooLarge(FrameError):
    """A frame header declares a length above the limit for its type."""


class UnknownType(FrameError):
    """A frame has a mandatory type (below 0x80) that this version does not know."""


class OverBudget(FrameError):
    """The remote side exceeded the byte limit that applies before the handshake completes."""


@dataclass(frozen=True, slots=True)
class Frame:
    """A frame's type and raw payload, which `messages.py` decodes."""

    type: int
    payload: bytes


_LIMITS: Final = {
    CHUNK_TYPE: XID_BYTES + MAX_CHUNK_BYTES,
    **dict.fromkeys((*MESSAGES, *range(FIRST_OPTIONAL_TYPE, 0x100)), MAX_CONTROL_BYTES),
}


def max_payload_size(type: int) -> int:
    """Return the maximum payload size in bytes for a frame type. Raises UnknownType."""
    if type not in _LIMITS:
        raise UnknownType(f"type 0x{type:02x}")
    return _LIMITS[type]


def encode_frame(type: int, payload: bytes) -> bytes:
    """Encode a frame by prefixing the payload with its type and length."""
    assert len(payload) <= max_payload_size(type), (
        "every sender keeps its own messages within the limits"
    )
    return b"".join(((type << 24 | len(payload)).to_bytes(HEADER_BYTES, "big"), payload))


def chunk_frame(xid: bytes, data: bytes | memoryview) -> bytes:
    """Encode one chunk of the transfer `xid` as a frame, copying its data only once."""
    assert len(data) <= MAX_CHUNK_BYTES, "every sender keeps its own messages within the limits"
    header = (CHUNK_TYPE << 24 | XID_BYTES + len(data)).to_bytes(HEADER_BYTES, "big")
    return b"".join((header, xid, data))


def message_frame(message: Message) -> bytes:
    """Encode a message as a complete frame."""
    return encode_frame(message.TYPE, message.encode())


class FrameReader:
    """An incremental parser that splits a byte stream into frames."""

    def __init__(self) -> None:
        self.budget: int | None = None
        """Remaining byte allowance, charged per complete frame, or None for no limit."""
        self._buffer = bytearray()

    def receive(self, data: bytes | bytearray | memoryview) -> Iterator[Frame]:
        """Buffer incoming bytes and return an iterator over the complete frames.

        The iterator yields all valid frames before it raises FrameError, so the outcome does not
        depend on how the stream was segmented. The reader cannot be used after an error.
        """
        self._buffer += data
        return self._frames()

    @property
    def pending_bytes(self) -> int:
        """Number of buffered bytes that have not been returned as frames yet."""
        return len(self._buffer)

    @property
    def missing_bytes(self) -> int:
        """Number of bytes that the current frame still lacks, or 0 if its header has not
        arrived.
        """
        buffer = self._buffer
        if len(buffer) >= HEADER_BYTES:
            return HEADER_BYTES + int.from_bytes(buffer[1:HEADER_BYTES], "big") - len(buffer)
        return 0

    def _frames(self) -> Iterator[Frame]:
        buffer = self._buffer
        while len(buffer) >= HEADER_BYTES:
            type, length = buffer[0], int.from_bytes(buffer[1:HEADER_BYTES], "big")
            if length > max_payload_size(type):
                raise FrameTooLarge(
                    f"a frame of type 0x{type:02x} with {length} bytes; {max_payload_size(type)} at most"
                )
            end = HEADER_BYTES + length
            if self.budget is not None and end > self.budget:
                raise OverBudget("too many bytes before the connection is open")
            if len(buffer) < end:
                return
            payload = bytes(memoryview(buffer)[HEADER_BYTES:end])
            del buffer[:end]
            if self.budget is not None:
                self.budget -= end
            yield Frame(type, payload)
