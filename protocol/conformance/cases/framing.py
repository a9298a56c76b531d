"""Cases for frame length limits, unknown frame types and stream fragmentation (SPEC 3.2)."""

from __future__ import annotations

from protocol.frames import message_frame
from protocol.messages import MAX_CONTROL_BYTES, MESSAGES, CloseCode, Ping, Pong

from ..case import add_case, case
from ..peer_test_harness import Trial


def frame_header(kind: int, length: int) -> bytes:
    return bytes([kind]) + length.to_bytes(3, "big")


def _add_oversize_case(kind: int, length: int) -> None:
    def run(t: Trial) -> None:
        t.handshake().expect_rejection(frame_header(kind, length), CloseCode.FRAME_TOO_LARGE)

    name = MESSAGES[kind].__name__ if kind in MESSAGES else "chunk" if kind == 0x30 else "type"
    add_case(
        "3.2.2",
        f"the header of a {name} (0x{kind:02x}) of {length:,} bytes, without its payload",
        run,
    )


for kind in sorted(MESSAGES):
    _add_oversize_case(kind, MAX_CONTROL_BYTES + 1)
for kind, length in (
    (0x30, 262_161),
    (0x80, MAX_CONTROL_BYTES + 1),
    (0xFF, 2**24 - 1),
    (0x03, 2**24 - 1),
):
    _add_oversize_case(kind, length)


def _add_unknown_type_case(kind: int) -> None:
    def run(t: Trial) -> None:
        t.handshake().expect_rejection(frame_header(kind, 5), CloseCode.UNKNOWN_TYPE)

    add_case("3.2.3", f"a header with the unknown type 0x{kind:02x}", run)


for kind in (0x00, 0x08, 0x17, 0x1A, 0x24, 0x2F, 0x31, 0x7F):
    _add_unknown_type_case(kind)


@case("3.2.4", "PING byte by byte")
def byte_by_byte(t: Trial) -> None:
    wire = t.handshake()
    wire.send_bytewise(message_frame(Ping()))
    wire.expect(Pong)


@case("3.2.4", "100 PINGs in one write")
def coalesced_frames(t: Trial) -> None:
    wire = t.handshake()
    wire.send(message_frame(Ping()) * 100)
    for _ in range(100):
        wire.expect(Pong)


def _add_skippable_case(kind: int, size: int) -> None:
    def run(t: Trial) -> None:
        wire = t.handshake()
        wire.send(frame_header(kind, size) + bytes(size))
        wire.expect_alive()

    add_case(
        "3.2.6", f"a frame of type 0x{kind:02x} and {size:,} bytes, on an open connection", run
    )


for kind, size in ((0x80, 0), (0x9C, 1), (0xFF, MAX_CONTROL_BYTES)):
    _add_skippable_case(kind, size)
