"""A load generator that opens many concurrent hostile connections to a test daemon, for the flood
benchmark.

Usage: `python -m benchmarks.attackers KIND HOST PORT SECONDS COUNT FOLDER`.

FOLDER is the home directory of the network's founder, whose key issues certificates for attacks
that require membership. Each of the COUNT clients repeats its attack and reconnects whenever it is
disconnected. The numbers of connections and bytes sent are printed as JSON.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
import ssl
import struct
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

from peer.home.config import Home, load_identity
from peer.links.tls import create_join_context
from protocol.backward_compat import LATER_CARDS
from protocol.conformance.transports import make_tls_context
from protocol.frames import encode_frame, message_frame
from protocol.membership.identity import Identity, issue_leaf, key_from_seed
from protocol.membership.peer_records import PeerRecord, sign_record
from protocol.messages import (
    CHUNK_TYPE,
    Fetch,
    Hello,
    Join,
    Ping,
    Propose,
    Records,
    Renew,
    Resolve,
    TaskCard,
)
from protocol.signed_envelopes import sign_card

MAX_CONNECTIONS_PER_S = 50
"""The connection rate limit of one client. A hundred clients together match a fast computer on the
LAN.
"""

HELLO = message_frame(
    Hello(
        versions=(1,),
        agent="a",
        capabilities=(LATER_CARDS,),
        revocations=bytes(32),
        tasks=bytes(32),
    )
)


class Attacker:
    """One hostile client, with a method for each attack in `KINDS`."""

    def __init__(
        self, number: int, host: str, port: int, founder: Identity, tally: Counter[str]
    ) -> None:
        self.number = number
        self.host = host
        self.port = port
        self.founder = founder
        self.tally = tally
        self.turn = 0

    async def silent(self) -> None:
        """Open a TCP connection and send nothing."""
        reader, writer = await self.connect_tcp()
        await self.wait_until_closed(reader, writer)

    async def slowloris(self) -> None:
        """Send a TLS ClientHello at one byte per second."""
        reader, writer = await self.connect_tcp()
        for byte in client_hello():
            self.send(writer, bytes([byte]))
            if await self.is_closed_within(reader, 1.0):
                break
        writer.close()

    async def open_and_close(self) -> None:
        """Open a TCP connection and reset it immediately."""
        _, writer = await self.connect_tcp()
        raw = writer.get_extra_info("socket")
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        writer.transport.abort()

    async def handshakes(self) -> None:
        """Complete a TLS handshake without a client certificate, which costs the daemon one
        signature.
        """
        reader, writer = await self.connect_tls(create_join_context())
        await self.wait_until_closed(reader, writer)

    async def guessing(self) -> None:
        """Send a JOIN request with a random invite token."""
        reader, writer = await self.connect_tls(create_join_context())
        await reader.read(1)
        token = os.urandom(16)
        key = key_from_seed(os.urandom(32))
        request = Join(
            token=token, name="guest", key=key.public_key().public_bytes_raw(), proof=os.urandom(64)
        )
        self.send(writer, message_frame(request))
        await self.wait_until_closed(reader, writer)

    async def oversized(self) -> None:
        """Connect as a member and announce excessive sizes in proposals and frame headers."""
        reader, writer = await self.connect_as_member()
        xid = os.urandom(16)
        proposal = Propose(
            xid=xid,
            task=bytes(32),
            part="weights",
            epoch=2**53,
            starter=bytes(32),
            schema=bytes(32),
            encoding="f64",
            weight=2**40,
            size=2**40,
            digest=bytes(32),
        )
        for _ in range(50):
            self.send(
                writer, message_frame(proposal) + encode_frame(CHUNK_TYPE, xid + bytes(64 * 1024))
            )
        self.send(writer, bytes([CHUNK_TYPE]) + b"\xff\xff\xff" + bytes(65_536))
        await self.wait_until_closed(reader, writer)

    async def bombs(self) -> None:
        """Connect as a member and send frames that contain as many MessagePack objects as
        possible.
        """
        reader, writer = await self.connect_as_member()
        for filler in (b"\x90", b"\x80", b"\xc0"):
            count = 64 * 1024 - 5
            self.send(
                writer,
                encode_frame(TaskCard.TYPE, b"\xdd" + count.to_bytes(4, "big") + filler * count),
            )
        await self.wait_until_closed(reader, writer)

    async def deaf(self) -> None:
        """Connect as a member and send requests continuously without reading the responses."""
        _, writer = await self.connect_as_member(room=4096)
        xid = os.urandom(16)
        request = (
            Ping(),
            Renew(),
            Resolve(xid=xid, task=bytes(32)),
            Fetch(xid=xid, task=bytes(32), part="weights"),
        )
        payload = b"".join(map(message_frame, request)) * 20
        for _ in range(10_000):
            self.send(writer, payload)
            await writer.drain()
            await asyncio.sleep(0.01)

    async def cards(self) -> None:
        """Connect as a member and send a stream of new peer records and task cards."""
        reader, writer = await self.connect_as_member()
        for _ in range(200):
            self.turn += 1
            records = tuple(self.record(self.turn * 16 + k) for k in range(16))
            self.send(writer, message_frame(Records(cards=records)))
            self.send(
                writer, message_frame(TaskCard(card=sign_card("task", os.urandom(2000), self.key)))
            )
            await writer.drain()
            if await self.is_closed_within(reader, 0.01):
                break
        writer.close()

    # Shared helpers

    async def run(self, kind: str, until: float) -> None:
        attack: Callable[[], Awaitable[None]] = getattr(self, kind)
        while time.monotonic() < until:
            started = time.monotonic()
            with contextlib.suppress(OSError, ssl.SSLError, TimeoutError, EOFError):
                async with asyncio.timeout(max(until - started, 0.1)):
                    await attack()
            await asyncio.sleep(max(0.0, 1 / MAX_CONNECTIONS_PER_S - (time.monotonic() - started)))

    async def connect_tcp(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        self.tally["connections"] += 1
        return await asyncio.open_connection(self.host, self.port)

    async def connect_tls(
        self, tls: ssl.SSLContext
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        self.tally["connections"] += 1
        streams = await asyncio.open_connection(self.host, self.port, ssl=tls, server_hostname="")
        self.tally["handshakes"] += 1
        return streams

    async def connect_as_member(
        self, room: int = 65_536
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect with a valid member certificate and send HELLO."""
        if not hasattr(self, "key"):
            self.key = key_from_seed(os.urandom(32))
            assert self.founder.authority_key is not None
            assert self.founder.authority is not None
            leaf = issue_leaf(
                self.founder.authority_key,
                self.founder.authority,
                self.key.public_key(),
                time.time(),
            )
            self.tls = make_tls_context(
                Identity(self.key, self.founder.root, self.founder.authority, leaf)
            )
        self.tally["connections"] += 1
        reader, writer = await asyncio.open_connection(
            self.host, self.port, ssl=self.tls, server_hostname="", limit=room
        )
        if not await reader.read(4):
            raise EOFError
        self.tally["handshakes"] += 1
        self.send(writer, HELLO)
        return reader, writer

    def record(self, sequence: int) -> bytes:
        record = PeerRecord(
            sequence=sequence, name="x", addresses=(), tasks=(), expires=int(time.time()) + 3600
        )
        return sign_record(record, self.key)

    def send(self, writer: asyncio.StreamWriter, data: bytes) -> None:
        self.tally["bytes"] += len(data)
        writer.write(data)

    async def wait_until_closed(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            while await reader.read(65_536):
                pass
        finally:
            writer.close()

    async def is_closed_within(self, reader: asyncio.StreamReader, seconds: float) -> bool:
        """Return True if the daemon closes the connection within `seconds`."""
        try:
            async with asyncio.timeout(seconds):
                while await reader.read(65_536):
                    pass
            return True
        except TimeoutError:
            return False


KINDS = (
    "silent",
    "slowloris",
    "open_and_close",
    "handshakes",
    "guessing",
    "oversized",
    "bombs",
    "deaf",
    "cards",
)


def client_hello() -> bytes:
    """Return the bytes of an OpenSSL ClientHello."""
    into, out = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = create_join_context().wrap_bio(into, out)
    with contextlib.suppress(ssl.SSLWantReadError):
        tls.do_handshake()
    return out.read()


async def main(kind: str, host: str, port: int, seconds: float, count: int, folder: Path) -> None:
    founder, tally = load_identity(Home(folder)), Counter[str]()
    until = time.monotonic() + seconds
    attackers = [Attacker(k, host, port, founder, tally) for k in range(count)]
    await asyncio.gather(*(a.run(kind, until) for a in attackers))
    print(json.dumps(tally))


if __name__ == "__main__":
    kind, host, port, seconds, count, folder = sys.argv[1:]
    asyncio.run(main(kind, host, int(port), float(seconds), int(count), Path(folder)))
