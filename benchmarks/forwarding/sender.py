"""Members that send filler to a daemon: `python -m benchmarks.forwarding.sender HUB HOME …`.

Each runs the real core, driver and transport, without a store. For a line `PEER_ID MEBIBYTES` on
standard input, all of them send that much to the peer, followed by PING. The process prints the
seconds until the last PONG. The filler consists of frames of an unknown optional type, which a
daemon reads and skips.
"""

from __future__ import annotations

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import SystemRandom

from peer.core.events import Address, Event, FromStreamEnd, LinkId, Received, Train, Trained
from peer.core.jobs import JobFailed
from peer.core.node import Node, NodeConfig
from peer.core.persisted_records import Saved
from peer.daemon.core_event_loop import Driver, MonotonicWallClock
from peer.home.config import Home, load_identity
from peer.links.forwarded_streams import ForwardedCarrier
from peer.links.transport import Transport
from protocol.forwarding.addresses import SCHEME
from protocol.frames import encode_frame, message_frame
from protocol.membership.identity import PeerId
from protocol.membership.peer_records import parse_address
from protocol.messages import MAX_CONTROL_BYTES, Ping, Pong

MEBIBYTE_OF_FILLER = 16 * encode_frame(0xFF, bytes(MAX_CONTROL_BYTES - 4))
PONG = message_frame(Pong())


class Sender:
    """A member without tasks that dials the hub."""

    def __init__(self, home: Path, hub: Address) -> None:
        identity = load_identity(Home(home))
        self._node = Node(identity, NodeConfig(home.name, static=(hub,)), Saved(), SystemRandom())
        self._transport = Transport(identity, self._deliver)
        self._streams = ForwardedCarrier(
            identity.peer, lambda message: self._deliver(FromStreamEnd(message))
        )
        self._driver = Driver(
            self._node,
            self._transport,
            commit=lambda records: None,
            writer=ThreadPoolExecutor(1),
            train=_refuse_job,
            publish=lambda notice: self._has_news.set(),
            on_persisted=lambda records: None,
            on_prediction=lambda prediction: None,
            clock=MonotonicWallClock(),
            to_stream_end=self._streams.receive,
        )
        self._awaited: LinkId | None = None
        self._has_news = asyncio.Event()
        self._has_pong = asyncio.Event()

    async def run(self) -> None:
        await self._transport.add_carrier(SCHEME, self._streams)
        await self._driver.run()

    async def send(self, peer: PeerId, mebibytes: int) -> None:
        while (link := self._node.forwarding.link_to(peer)) is None:
            self._has_news.clear()
            await self._has_news.wait()
        self._awaited = link.id
        self._has_pong.clear()
        for _ in range(mebibytes):
            self._transport.send(link.id, MEBIBYTE_OF_FILLER)
        self._transport.send(link.id, message_frame(Ping()))
        await self._has_pong.wait()

    def _deliver(self, event: Event) -> None:
        if isinstance(event, Received) and event.link == self._awaited and PONG in event.data:
            self._has_pong.set()
        self._driver.enqueue(event)


async def _refuse_job(job: Train) -> Trained:
    return job.answer(JobFailed("This member has no trainer."))


async def main(hub: str, *homes: str) -> None:
    senders = [Sender(Path(home), parse_address(hub)) for home in homes]
    running = [asyncio.create_task(sender.run()) for sender in senders]
    while line := await asyncio.to_thread(sys.stdin.readline):
        peer_text, mebibytes = line.split()
        peer = PeerId(bytes.fromhex(peer_text))
        started_at = time.perf_counter()
        await asyncio.gather(*(sender.send(peer, int(mebibytes)) for sender in senders))
        print(time.perf_counter() - started_at, flush=True)
    for task in running:
        task.cancel()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
