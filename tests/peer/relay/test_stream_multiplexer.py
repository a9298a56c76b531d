"""Tests for relayed byte streams over a real Mosquitto broker."""

import asyncio
import hashlib
import os
import socket
import time
from unittest.mock import AsyncMock

import pytest

from peer.home.mqtt_settings import parse_broker_url
from peer.relay.mqtt_client import MqttClient
from peer.relay.stream_multiplexer import StreamMultiplexer
from protocol.relay.topics import TopicNamespace
from tests.peer.relay.mosquitto import Mosquitto

ROOM = TopicNamespace(bytes(range(32)))
ADA, BOB = bytes(16), b"b" * 16


@pytest.fixture
def mosquitto(tmp_path):
    broker = Mosquitto(tmp_path)
    yield broker
    broker.kill()


class Endpoint:
    """One device's MQTT client and stream multiplexer."""

    def __init__(self, url, own):
        self.broker, self.own = MqttClient(parse_broker_url(url)), own
        self.came = asyncio.Queue()
        self.pipes = StreamMultiplexer(
            self.broker, lambda pipe, room, mailbox: self.came.put_nowait(pipe)
        )
        self.is_there = asyncio.Event()
        self.broker.on_message = lambda topic, message: (
            self.is_there.set()
            if message == b"there?"
            else self.pipes.handle_message(ROOM, own, message)
        )
        self.broker.on_connect = lambda: self.broker.subscribe([ROOM.inbox(own)])
        self.broker.on_disconnect = self.pipes.close

    async def __aenter__(self):
        assert await self.broker.connect(), self.broker.error
        self.staying = asyncio.create_task(self.broker.wait_closed())
        self.broker.publish(ROOM.inbox(self.own), b"there?")
        await self.is_there.wait()
        return self

    async def __aexit__(self, *_):
        self.staying.cancel()
        await asyncio.gather(self.staying, return_exceptions=True)


async def open_stream(ada, bob):
    async with asyncio.timeout(5):
        return await ada.pipes.connect(ROOM, ada.own, bob.own), await bob.came.get()


async def hash_until_eof(pipe):
    hasher = hashlib.sha256()
    while data := await asyncio.get_running_loop().sock_recv(pipe, 1 << 20):
        hasher.update(data)
    return hasher.digest()


def run(work):
    asyncio.run(asyncio.wait_for(work, 60))


@pytest.mark.slow
def test_stream_delivers_bytes_in_order_in_both_directions(mosquitto):
    async def work():
        async with Endpoint(mosquitto.url, ADA) as ada, Endpoint(mosquitto.url, BOB) as bob:
            client, server = await open_stream(ada, bob)
            data = os.urandom(20_000_000)
            reading = asyncio.create_task(hash_until_eof(server))
            await asyncio.get_running_loop().sock_sendall(server, b"hello")
            assert await asyncio.get_running_loop().sock_recv(client, 10) == b"hello"
            await asyncio.get_running_loop().sock_sendall(client, data)
            client.close()
            assert await reading == hashlib.sha256(data).digest()
            server.close()
            await asyncio.sleep(0.2)
            assert len(ada.pipes) == len(bob.pipes) == 0

    run(work())


def test_connect_to_absent_peer_times_out(mosquitto):
    async def work():
        async with Endpoint(mosquitto.url, ADA) as ada:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.3):
                    await ada.pipes.connect(ROOM, ADA, BOB)
            assert len(ada.pipes) == 0

    run(work())


def test_slow_reader_applies_backpressure(mosquitto):
    async def work():
        async with Endpoint(mosquitto.url, ADA) as ada, Endpoint(mosquitto.url, BOB) as bob:
            client, _there = await open_stream(ada, bob)
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(2):
                    await asyncio.get_running_loop().sock_sendall(client, bytes(20_000_000))

    run(work())


def test_broker_failure_closes_streams(mosquitto):
    async def work():
        async with Endpoint(mosquitto.url, ADA) as ada, Endpoint(mosquitto.url, BOB) as bob:
            client, server = await open_stream(ada, bob)
            mosquitto.kill()
            for pipe in (client, server):
                assert await hash_until_eof(pipe) == hashlib.sha256().digest()
            mosquitto.start()

    run(work())


def test_unresponsive_broker_does_not_delay_shutdown():
    """This simulates a firewalled broker or a port that belongs to another service."""
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        silent.listen()

        async def work():
            broker = MqttClient(parse_broker_url(f"mqtt://127.0.0.1:{silent.getsockname()[1]}"))
            trying = asyncio.create_task(broker.connect())
            await asyncio.sleep(0.2)
            trying.cancel()
            await asyncio.gather(trying, return_exceptions=True)
            await broker.close()
            return time.monotonic()

        began = asyncio.run(work())
    assert time.monotonic() - began < 2


def test_unexpected_error_closes_the_stream_at_both_ends(mosquitto, caplog):
    async def work():
        async with Endpoint(mosquitto.url, ADA) as ada, Endpoint(mosquitto.url, BOB) as bob:
            client, server = await open_stream(ada, bob)
            ada.broker.publish_throttled = AsyncMock(side_effect=KeyError)
            client.send(b"hello")
            for pipe in (client, server):
                assert await hash_until_eof(pipe) == hashlib.sha256().digest()

    run(work())
    assert "KeyError" in caplog.text
