"""Tests for member discovery at a broker with forged records or silent message loss."""

import asyncio
import time
from contextlib import asynccontextmanager
from unittest.mock import Mock

import paho.mqtt.client as mqtt
import pytest

from peer.home.mqtt_settings import parse_broker_url
from peer.relay import member_discovery as module
from peer.relay.member_discovery import KIND, RelayCarrier
from peer.relay.mqtt_client import MqttClient
from protocol.membership.certificates import DAY_S
from protocol.membership.peer_records import PeerRecord, sign_record
from tests.peer.daemon.local_daemons import ONE, make_member
from tests.peer.relay.mosquitto import Mosquitto

pytestmark = pytest.mark.slow_file

TWO = make_member(ONE, b"q")


@pytest.fixture
def broker(tmp_path):
    found = Mosquitto(tmp_path)
    yield found
    found.kill()


def make_signed_record(identity, sequence=1):
    return sign_record(PeerRecord(sequence, "x", (), (), int(time.time()) + 3600), identity.key)


class RelayDevice:
    """One device connected to the broker. `met` collects the addresses it discovers."""

    def __init__(self, identity):
        self.met, self.sequence = [], 1
        self.members = RelayCarrier(
            identity,
            lambda: make_signed_record(identity, self.sequence),
            self.met.append,
            lambda peer: False,
        )

    @property
    def is_there(self):
        return self.members.status()[0]["is_connected"]


@asynccontextmanager
async def connect_devices(url, *identities):
    found = [RelayDevice(identity) for identity in identities]
    for one in found:
        one.members.start((parse_broker_url(url),))
    try:
        yield found
    finally:
        await asyncio.gather(*(one.members.stop() for one in found))


async def wait_until(holds):
    async with asyncio.timeout(30):
        while not holds():  # noqa: ASYNC110 (no event to await)
            await asyncio.sleep(0.02)


@pytest.mark.slow
def test_forged_presence_records_do_not_change_members(broker):
    async def run_scenario():
        kept = {}
        stranger = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
        stranger.on_connect = lambda client, *_: client.subscribe("#", 1)
        stranger.on_message = lambda client, data, message: (
            message.payload and kept.setdefault(message.topic, message.payload)
        )
        stranger.connect("127.0.0.1", broker.port)
        stranger.loop_start()
        async with connect_devices(broker.url, ONE, TWO) as (one, two):
            await wait_until(lambda: one.met and two.met and len(kept) >= 2)
            (first, sealed), (second, _), *_ = [
                (topic, message) for topic, message in kept.items() if not topic.endswith("/in")
            ]
            room = first.rpartition("/")[0]
            lies = {
                first: sealed[:-1],
                second: sealed,
                f"{room}/{'00' * 16}": sealed,
                f"{room}/x": b"?" * 1_000_000,
                f"{first}/in": sealed,
            }
            for topic, lie in lies.items():
                stranger.publish(topic, lie, qos=1, retain=True).wait_for_publish(10)
            await asyncio.sleep(0.5)
            assert [one.members.status()[0]["members"], two.members.status()[0]["members"]] == [
                1,
                1,
            ]
            assert one.is_there
            assert two.is_there
            async with connect_devices(broker.url, make_member(ONE, b"n")) as (
                newcomer,
            ):  # It sees only forgeries until the members republish.
                one.sequence = two.sequence = 2
                await wait_until(lambda: len(newcomer.met) >= 2)
                assert {address for address, _ in newcomer.met} == {
                    f"{KIND}://{peer.peer.hex()}" for peer in (ONE, TWO)
                }
        stranger.loop_stop()

    asyncio.run(run_scenario())


def test_second_broker_takes_over_when_the_first_fails(broker, tmp_path_factory, request):
    spare = Mosquitto(tmp_path_factory.mktemp("spare"))
    request.addfinalizer(spare.kill)

    async def run_scenario():
        one, two = (
            RelayCarrier(
                who, Mock(return_value=make_signed_record(who)), Mock(), lambda peer: False
            )
            for who in (ONE, TWO)
        )
        for carrier in (one, two):
            carrier.start([parse_broker_url(broker.url), parse_broker_url(spare.url)])
        await wait_until(
            lambda: [relay["members"] for relay in one.status() + two.status()] == [1] * 4
        )
        broker.kill()
        await wait_until(lambda: not one.status()[0]["is_connected"])
        sock, _ = await one.connect((f"{KIND}://{TWO.peer.hex()}", 0), 30)
        with sock:
            assert [relay["links"] for relay in one.status()] == [0, 1]
        await asyncio.gather(one.stop(), two.stop())

    asyncio.run(run_scenario())


def test_missing_echo_triggers_reconnect(broker, monkeypatch):
    monkeypatch.setattr(module, "ECHO_EVERY_S", 0.2)
    monkeypatch.setattr(module, "ECHO_WITHIN_S", 0.5)
    monkeypatch.setattr(module, "POLL_INTERVAL_S", 0.1)

    async def run_scenario():
        is_mute, came = False, 0

        async def forward_bytes(reader, writer, *, is_answer):
            while data := await reader.read(65536):
                if not (is_answer and is_mute):
                    writer.write(data)
            writer.close()

        async def serve(reader, writer):
            nonlocal came
            came += 1
            there, back = await asyncio.open_connection("127.0.0.1", broker.port)
            await asyncio.gather(
                forward_bytes(reader, back, is_answer=False),
                forward_bytes(there, writer, is_answer=True),
                return_exceptions=True,
            )

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        async with connect_devices(
            f"mqtt://127.0.0.1:{server.sockets[0].getsockname()[1]}", ONE
        ) as (one,):
            await wait_until(lambda: one.is_there)
            await asyncio.sleep(1.5)
            assert came == 1  # Every echo has been answered so far.
            is_mute = True
            await wait_until(lambda: not one.is_there)
            is_mute = False
            await wait_until(lambda: one.is_there)
            assert came > 1
        server.close()

    asyncio.run(run_scenario())


def test_echo_may_wait_behind_data_that_makes_progress():
    session = module._BrokerSession(Mock(progress_at=95.0), Mock(), is_echo_due=True)
    carrier = RelayDevice(ONE).members
    carrier._check_echo(session, 100.0)
    session.broker.force_reconnect.assert_not_called()
    carrier._check_echo(session, 96.0 + module.ECHO_WITHIN_S)
    session.broker.force_reconnect.assert_called_once()


def test_crash_after_midnight_leaves_no_record(broker, monkeypatch):
    monkeypatch.setattr(module, "POLL_INTERVAL_S", 0.05)

    async def run_scenario():
        upstreams = []

        async def forward_bytes(reader, writer):
            while data := await reader.read(65536):
                writer.write(data)

        async def serve(reader, writer):
            there, back = await asyncio.open_connection("127.0.0.1", broker.port)
            greeting = await reader.read(65536)
            back.write(greeting)
            writer.write(await there.read(65536))
            upstreams.append(back)
            await asyncio.gather(
                forward_bytes(reader, back), forward_bytes(there, writer), return_exceptions=True
            )

        retained = {}
        observer = MqttClient(parse_broker_url(broker.url))
        observer.on_message = retained.__setitem__
        await observer.connect()
        observer.subscribe(["chinwag/+/+"])
        await observer.flush()

        def list_records():
            return [topic for topic, message in retained.items() if message]

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        url = f"mqtt://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with connect_devices(url, ONE) as (one,):
            await wait_until(list_records)
            yesterdays = list_records()
            one.members._wall = lambda: time.time() + DAY_S
            await wait_until(lambda: len(upstreams) == 2 and list_records() not in ([], yesterdays))
            assert one.is_there
            server.close()
            for upstream in upstreams:
                upstream.transport.abort()
            await wait_until(lambda: not list_records())
        await observer.close()

    asyncio.run(run_scenario())
