"""Benchmark of links relayed through an MQTT broker, compared with direct links and with plain
MQTT.

The benchmark starts Mosquitto and sends the same payloads over loopback from one process. It
measures one-way throughput and the rate of 1 KiB round trips, of which an exchange needs two or
three.
"""

from __future__ import annotations

import asyncio
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path

from peer.core.events import Address, Connected, Event, LinkId, Received
from peer.home.mqtt_settings import BrokerSettings, parse_broker_url
from peer.links.transport import Transport
from peer.relay.member_discovery import KIND, RelayCarrier
from peer.relay.mqtt_client import MqttClient
from protocol.membership.identity import Identity, found_network, issue_leaf, key_from_seed
from protocol.membership.peer_records import PeerRecord, sign_record
from protocol.relay.stream import SEGMENT_BYTES

from .table import Row

MIB = 1024 * 1024
SIZE = 16 * MIB
RUNS = 7
ROUND_TRIPS = 100

SendFunction = Callable[[bytes], Awaitable[None]]


def measure() -> list[Row]:
    """Measure the median throughput and round-trip rate of each transport over interleaved runs."""
    with run_mosquitto() as settings:
        if settings is None:
            return [Row("links through a broker", "not measured: mosquitto is not installed")]
        return asyncio.run(_measure(settings))


@contextmanager
def run_mosquitto() -> Iterator[BrokerSettings | None]:
    """Run Mosquitto on loopback and yield its connection settings, or yield None if it is not
    installed.
    """
    program = shutil.which("mosquitto") or "/usr/sbin/mosquitto"
    if not Path(program).exists():
        yield None
        return
    with socket.socket() as free, tempfile.TemporaryDirectory() as folder:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
        free.close()
        config = Path(folder) / "mosquitto.conf"
        config.write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\n")
        broker = subprocess.Popen(
            [program, "-c", str(config)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        try:
            time.sleep(0.5)
            yield parse_broker_url(f"mqtt://127.0.0.1:{port}")
        finally:
            broker.kill()
            broker.wait()


async def _measure(settings: BrokerSettings) -> list[Row]:
    async with AsyncExitStack() as stack:
        transports = {
            "relayed": await _open_link(stack, settings),
            "direct": await _open_link(stack, None),
            "plain MQTT": await _open_plain_mqtt(stack, settings),
        }
        rows = []
        for metric, payload, count in (
            ("MiB/s", b"\x5a" * SIZE, 1),
            ("1 KiB round trips per second", b"\x5a" * 1024, ROUND_TRIPS),
        ):
            speeds: dict[str, list[float]] = {name: [] for name in transports}
            for _ in range(RUNS):
                for name, send in transports.items():
                    started = time.perf_counter()
                    for _ in range(count):
                        await send(payload)
                    elapsed = time.perf_counter() - started
                    speeds[name].append(SIZE / MIB / elapsed if count == 1 else count / elapsed)
            measured = ", ".join(
                f"{name} {statistics.median(samples):,.0f}" for name, samples in speeds.items()
            )
            rows.append(Row(f"links through a broker: {metric}, medians of {RUNS}", measured))
        return rows


class _Endpoint:
    """A benchmark endpoint that counts received bytes and can echo small messages."""

    def __init__(self, identity: Identity, *, answers: bool) -> None:
        self.identity, self._answers = identity, answers
        self.transport = Transport(identity, self._deliver)
        self.link: asyncio.Future[LinkId] = asyncio.get_running_loop().create_future()
        self.arrived, self.wanted, self.complete = 0, 0, asyncio.Event()
        self.met: asyncio.Queue[Address] = asyncio.Queue()

    def _deliver(self, event: Event) -> None:
        if isinstance(event, Connected) and not self.link.done():
            self.link.set_result(event.link)
        elif isinstance(event, Received):
            self.arrived += len(event.data)
            if self._answers and len(event.data) <= 1024:
                self.transport.send(event.link, event.data)
            if self.arrived >= self.wanted:
                self.complete.set()

    async def connect_broker(self, settings: BrokerSettings, stack: AsyncExitStack) -> None:
        record = PeerRecord(
            sequence=1, name="x", addresses=(), tasks=(), expires=int(time.time()) + 3600
        )
        card = sign_record(record, self.identity.key)
        members = RelayCarrier(self.identity, lambda: card, self.met.put_nowait, lambda peer: False)
        await self.transport.add_carrier(KIND, members)
        members.start((settings,))
        stack.push_async_callback(members.stop)


async def _open_link(stack: AsyncExitStack, settings: BrokerSettings | None) -> SendFunction:
    now = time.time()
    founder = found_network(b"r" * 32, b"a" * 32, b"p" * 32, now)
    assert founder.authority_key is not None
    assert founder.authority is not None
    key = key_from_seed(b"q" * 32)
    other = Identity(
        key,
        founder.root,
        founder.authority,
        issue_leaf(founder.authority_key, founder.authority, key.public_key(), now),
    )
    sender, receiver = _Endpoint(other, answers=False), _Endpoint(founder, answers=True)
    for end in (sender, receiver):
        stack.push_async_callback(end.transport.close)
        if settings is not None:
            await end.connect_broker(settings, stack)
    if settings is not None:
        address = (f"{KIND}://{founder.peer.hex()}", 0)
    else:
        address = ("127.0.0.1", await receiver.transport.listen("127.0.0.1", 0))
    if settings is not None:
        assert await sender.met.get() == address
    sender.transport.dial(address, founder.peer)
    link = await sender.link

    async def send(payload: bytes) -> None:
        waiter = sender if len(payload) <= 1024 else receiver
        waiter.arrived, waiter.wanted = 0, len(payload)
        waiter.complete.clear()
        for start in range(0, len(payload), MIB):
            sender.transport.send(link, payload[start : start + MIB])
        await waiter.complete.wait()

    return send


async def _open_plain_mqtt(stack: AsyncExitStack, settings: BrokerSettings) -> SendFunction:
    """Return a function that sends payloads as plain MQTT messages, which measures the cost of the
    broker and its client library.
    """
    sender, receiver = MqttClient(settings), MqttClient(settings)
    arrived, wanted, complete = 0, 0, asyncio.Event()

    def count(message: bytes) -> None:
        nonlocal arrived
        arrived += len(message)
        if arrived >= wanted:
            complete.set()

    for broker in (sender, receiver):
        assert await broker.connect(), broker.error
        stack.push_async_callback(broker.close)
    receiver.on_message = lambda topic, message: (
        receiver.publish("chinwag/back", message) if len(message) <= 1024 else count(message)
    )
    sender.on_message = lambda topic, message: count(message)
    receiver.subscribe(["chinwag/there"])
    sender.subscribe(["chinwag/back"])
    await asyncio.sleep(0.5)

    async def send(payload: bytes) -> None:
        nonlocal arrived, wanted
        arrived, wanted = 0, len(payload)
        complete.clear()
        for start in range(0, len(payload), SEGMENT_BYTES):
            await sender.publish_throttled("chinwag/there", payload[start : start + SEGMENT_BYTES])
        await complete.wait()

    return send
