"""Tests that client ids and late wills never leave a running device marked as offline."""

import asyncio
import re
import time
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest

from peer.home.mqtt_settings import parse_broker_url
from peer.relay import member_discovery, mqtt_client, prediction_publisher
from peer.relay.broker_probe import probe_broker
from peer.relay.mqtt_client import MqttClient, derive_client_id
from peer.relay.running_clients import reconnect_from
from protocol.membership.certificates import DAY_S

from .mosquitto import Mosquitto
from .test_member_discovery import ONE, TWO, connect_devices
from .test_mqtt_client import start_publishing, wait_until

AVAILABLE = "home/pump/available"


@pytest.fixture
def settings(tmp_path, monkeypatch):
    monkeypatch.setattr(member_discovery, "POLL_INTERVAL_S", 0.02)
    monkeypatch.setattr(prediction_publisher, "POLL_INTERVAL_S", 0.02)
    monkeypatch.setattr(mqtt_client, "FIRST_WAIT_S", 0.02)
    log = f"log_dest file {tmp_path / 'broker.log'}"
    broker = Mosquitto(tmp_path, "allow_anonymous true", "user root", log)
    yield parse_broker_url(broker.url)
    broker.kill()


def read_ids(folder):
    """Return the client id of each connection in the broker's log."""
    return re.findall(r"connected from \S+ as (\S+)", (folder / "broker.log").read_text())


@asynccontextmanager
async def observe(settings, topic):
    messages = []
    client = MqttClient(settings)
    client.on_message = lambda _, message: messages.append(message)
    await client.connect()
    client.subscribe([topic])
    yield client, messages
    await client.close()


def test_id_depends_on_the_secret_the_url_and_the_topic():
    inputs = [(b"a", "b", "c"), (b"x", "b", "c"), (b"a", "x", "c"), (b"a", "b", "x")]
    assert len({derive_client_id(*each) for each in inputs}) == 4


def test_ids_are_valid_distinct_and_survive_a_restart(settings, tmp_path):
    async def run_devices():
        async with connect_devices(settings.url, ONE, TWO) as (one, two):
            publishers = await start_publishing(tmp_path, settings)
            await wait_until(lambda: one.is_there and two.is_there)
            await wait_until(lambda: publishers.status()[0]["is_confirmed"])
            assert await probe_broker(settings) is None
            await publishers.stop()

    asyncio.run(run_devices())
    asyncio.run(run_devices())
    ids = read_ids(tmp_path)
    assert all(re.fullmatch("[0-9a-zA-Z]{1,23}", each) for each in ids)
    assert len(ids) == 8  # Nobody had to reconnect.
    assert set(ids[:3]) == set(ids[4:7])
    assert len(set(ids)) == 5  # Each probe has its own id.


def test_id_follows_the_will_to_the_next_day(settings, tmp_path):
    async def run_scenario():
        async with connect_devices(settings.url, ONE) as (one,):
            await wait_until(lambda: one.is_there)
            one.members._wall = lambda: time.time() + DAY_S
            await wait_until(lambda: len(read_ids(tmp_path)) == 2)
            one.members._wall = time.time
            await wait_until(lambda: one.members._sessions[0].will_keeper.done())
            one.members._wall = lambda: time.time() + DAY_S
            await wait_until(lambda: len(read_ids(tmp_path)) == 3)
            reconnect_from({"127.0.0.1"})
            await wait_until(lambda: len(read_ids(tmp_path)) >= 4)

    asyncio.run(run_scenario())
    today, *tomorrow = read_ids(tmp_path)
    assert today not in tomorrow
    assert len(set(tomorrow)) == 1


def test_record_is_restored_after_a_late_will(settings):
    async def run_scenario():
        async with connect_devices(settings.url, ONE) as (one,):
            topic, will = one.members._make_will()
            async with observe(settings, topic) as (client, messages):
                await wait_until(lambda: messages)
                # The record must not be published again merely because it has changed.
                record = one.members._sessions[0].published[1]
                one.members._record = lambda: record
                client.publish(topic, will, retain=True)
                await wait_until(lambda: will in messages and messages[-1])

    asyncio.run(run_scenario())


def test_publisher_stays_online_until_it_stops(settings, tmp_path):
    async def run_scenario():
        async with observe(settings, AVAILABLE) as (client, messages):
            publishers = await start_publishing(tmp_path, settings)
            await wait_until(lambda: messages)
            client.publish(AVAILABLE, b"offline", retain=True)
            await wait_until(lambda: messages == [b"online", b"offline", b"online"])
            reconnect_from({"127.0.0.1"})
            await wait_until(lambda: len(messages) > 3 and messages[-1] == b"online")
            await publishers.stop()
        async with observe(settings, AVAILABLE) as (_, messages):
            await wait_until(lambda: messages)
            assert messages == [b"offline"]

    asyncio.run(run_scenario())


@pytest.mark.parametrize(("stable_s", "backs_off"), [(60.0, True), (-1.0, False)])
def test_only_a_lasting_connection_resets_the_backoff(monkeypatch, stable_s, backs_off):
    sleep = AsyncMock(side_effect=[None, None, asyncio.CancelledError])
    monkeypatch.setattr(asyncio, "sleep", sleep)
    monkeypatch.setattr(mqtt_client, "STABLE_CONNECTION_S", stable_s)
    monkeypatch.setattr(MqttClient, "connect", AsyncMock(return_value=True))
    monkeypatch.setattr(MqttClient, "wait_closed", AsyncMock())

    async def run_scenario():
        with pytest.raises(asyncio.CancelledError):
            await MqttClient(parse_broker_url("mqtt://127.0.0.1")).run()

    asyncio.run(run_scenario())
    assert (sleep.call_args.args[0] > mqtt_client.FIRST_WAIT_S) is backs_off
