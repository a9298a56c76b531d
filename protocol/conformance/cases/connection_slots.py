"""Cases in which a listener must give back the slots of connections that have ended (SPEC 3.1.7 and
3.7.3).

A peer that leaks them passes every short test, and later refuses its own members. Each way of
ending is repeated more often than there are slots, because each takes another path through a
program. These cases fill all slots on purpose, so each gets a target of its own on loopback.
"""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from protocol.frames import message_frame
from protocol.messages import Close, CloseCode

from ..case import Level, case
from ..peer_test_harness import Trial
from ..transports import make_tls_context
from ..verdicts import Failed, Hung, Unclean, WrongCode
from .framing import frame_header
from .silent_partners import TLS_OPENINGS
from .tls import require_tcp

N_HANDSHAKES: Final = 40
"""More than the 32 unauthenticated connections of SPEC 3.1.7."""

N_CONNECTIONS: Final = 80
"""More than the 64 connections of the reference implementation (SPEC 8.2)."""

PATIENCE_S: Final = 60.0
"""Time for which a peer may refuse connections after so many (SPEC 3.7.4)."""

RETRY_S: Final = 1.0
"""Delay between attempts. Faster ones could themselves keep a rate limit in force."""

slot_case = partial(case, level=Level.SHOULD, is_slow=True, needs_own_target=True)


def expect_admission(t: Trial, history: str) -> None:
    """Connect as a new member, and leave the connection as the trial's last."""
    member = t.kit.new_member()
    deadline = t.clock() + PATIENCE_S
    while True:
        try:
            return t.handshake(member).expect_alive()
        except (Hung, Unclean, WrongCode) as refusal:
            if t.clock() > deadline:
                problem = f"no member is admitted for {PATIENCE_S:g} s after {history}"
                raise Failed(f"{problem}: {refusal}") from None
        time.sleep(RETRY_S)


def send_and_close(data: bytes, t: Trial) -> None:
    t.attach(require_tcp(t).open_tcp()).send(data)
    t.end()


def reset_connection(t: Trial) -> None:
    with require_tcp(t).open_tcp().socket as raw:
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


ABANDONED_HANDSHAKES: Final[Mapping[str, Callable[[Trial], object]]] = {
    **{f"closed {stage}": partial(send_and_close, data) for stage, data in TLS_OPENINGS.items()},
    "closed after an HTTP request": partial(send_and_close, b"GET / HTTP/1.1\r\n\r\n"),
    "reset": reset_connection,
    "closed after TLS without a certificate": lambda t: t.connector.open(None).close(),
    "closed after TLS without ALPN": lambda t: (
        require_tcp(t).open_tls(make_tls_context(None, alpn=())).close()
    ),
    "left to time out": lambda t: t.attach(require_tcp(t).open_tcp()),
}

ENDINGS: Final = {
    "without CLOSE": b"",
    "with CLOSE": message_frame(Close(int(CloseCode.NORMAL))),
    "within a frame": frame_header(0x80, 8),
    "after an invalid frame": frame_header(0x7F, 2**24 - 1),
}
"""The last bytes of a member's connection."""


@slot_case("3.1.7", "abandoned handshakes give their slots back")
def abandoned_handshakes(t: Trial) -> None:
    for way, abandon in ABANDONED_HANDSHAKES.items():
        for _ in range(N_HANDSHAKES):
            with suppress(Unclean):  # The target may refuse some of them.
                abandon(t)
        expect_admission(t, f"{N_HANDSHAKES} handshakes that were {way}")


@slot_case("3.7.3", "members' connections that have ended give their slots back")
def ended_connections(t: Trial) -> None:
    for _ in range(N_CONNECTIONS):
        with suppress(Unclean):
            t.dial(t.kit.new_member()).pause(0.01)
        t.end()
    expect_admission(t, f"{N_CONNECTIONS} connections that ended before HELLO")
    for way, data in ENDINGS.items():
        for count in range(1, N_CONNECTIONS + 1):
            t.wires[-1].send(data)
            t.end()
            expect_admission(t, f"{count} connections that ended {way}")
