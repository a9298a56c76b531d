"""A readable record of the frames of one conformance case."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import fields, is_dataclass
from typing import Final, Literal

from protocol.frames import FrameError, FrameReader
from protocol.messages import CHUNK_TYPE, EXTENSION_MESSAGES, MESSAGES, OPTIONAL, decode_message
from protocol.wire import WireError

SHOWN_BYTES: Final = 32
"""Length after which a byte string is cut off. Ids, keys and digests are shown whole."""


class FrameTrace:
    """Collects one line per frame: the time, the connection's number, the sender and the
    contents.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self.lines: list[str] = []
        self._clock = clock
        self._began = clock()
        self._connections = 0

    def add_connection(self) -> TracedConnection:
        self._connections += 1
        return TracedConnection(self, self._connections)

    def add_line(self, connection: int, sender: str, text: str) -> None:
        self.lines.append(f"{self._clock() - self._began:7.3f} #{connection} {sender:6} {text}")


class TracedConnection:
    """Splits both directions of a connection into frames. Cases also send invalid and partial ones,
    which are shown as bytes.
    """

    def __init__(self, trace: FrameTrace, number: int) -> None:
        self._trace = trace
        self._number = number
        self._readers = {"kit": FrameReader(), "target": FrameReader()}

    def record(self, sender: Literal["kit", "target"], data: bytes) -> None:
        try:
            texts = [
                _describe_frame(frame.type, frame.payload)
                for frame in self._readers[sender].receive(data)
            ]
        except FrameError as error:
            self._readers[sender] = FrameReader()
            texts = [f"invalid frame ({error}): {_describe_value(data)}"]
        for text in texts or [f"part of a frame: {_describe_value(data)}"]:
            self._trace.add_line(self._number, sender, text)


def _describe_frame(kind: int, payload: bytes) -> str:
    if kind == CHUNK_TYPE:
        return f"Chunk(xid={payload[:16].hex()}, data={_describe_value(payload[16:])})"
    if kind not in MESSAGES and kind not in OPTIONAL and kind not in EXTENSION_MESSAGES:
        return f"type 0x{kind:02x}: {_describe_value(payload)}"
    try:
        return _describe_value(decode_message(kind, payload))
    except WireError as error:
        return f"type 0x{kind:02x}, malformed ({type(error).__name__}): {_describe_value(payload)}"


def _describe_value(value: object) -> str:
    if isinstance(value, bytes) and len(value) > SHOWN_BYTES:
        return f"{value[:SHOWN_BYTES].hex()}… ({len(value)} bytes)"
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, tuple):
        return f"[{', '.join(map(_describe_value, value))}]"
    if is_dataclass(value):
        contents = {field.name: getattr(value, field.name) for field in fields(value)}
        present = [
            f"{name}={_describe_value(item)}" for name, item in contents.items() if item is not None
        ]
        return f"{type(value).__name__}({', '.join(present)})"
    return repr(value)
