"""Tests of MQTT feeds against Mosquitto, with payloads in the shapes that Tasmota, Zigbee2MQTT and
ESPHome send.
"""

import asyncio
import csv
import json
import subprocess
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from peer.feeds import mqtt_feed, mqtt_rows
from peer.feeds.mqtt_feed import MqttFeed
from peer.feeds.storage import MqttSettings, choose_folder
from peer.home.mqtt_settings import parse_broker_url
from peer.relay import mqtt_client
from peer.relay.mqtt_client import MqttClient
from tests.peer.relay.mosquitto import Mosquitto
from tests.peer.tabular.device_logs import (
    TRANSPORTED_LOGS,
    list_wrong_days,
    make_log,
    read_as_new_task,
)

pytestmark = pytest.mark.slow_file

TASMOTA = {
    "Time": "2026-01-05T10:00:00",
    "ENERGY": {"TotalStartTime": "2025-01-01T00:00:00", "Total": 12.345, "Power": 41},
}
ZIGBEE = {
    "battery": 97,
    "temperature": 21.37,
    "occupancy": False,
    "last_seen": "2026-01-05T10:00:00Z",
    "update": {"state": "idle"},
}


@pytest.fixture
def start_broker(tmp_path, monkeypatch):
    monkeypatch.setattr(mqtt_feed, "WRITE_INTERVAL_S", 0.02)
    monkeypatch.setattr(mqtt_client, "FIRST_WAIT_S", 0.05)
    brokers = []

    def start(*lines):
        brokers.append(Mosquitto(tmp_path, "user root", *(lines or ["allow_anonymous true"])))
        return brokers[-1]

    yield start
    for broker in brokers:
        broker.kill()


@pytest.fixture
def feed(tmp_path):
    created = choose_folder(tmp_path / "home", "mqtt", "sensors")
    created.create_folder()
    return created


def make_settings(broker, *topics):
    return MqttSettings(broker=parse_broker_url(broker.url), topics=topics, max_bytes=2**20)


async def wait_until(condition):
    async with asyncio.timeout(60):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.02)


async def wait_until_subscribed(runner):
    await wait_until(lambda: runner._client.is_connected)
    assert await runner._client.flush()


@asynccontextmanager
async def run_feed(feed, settings):
    runner = MqttFeed(feed, settings, "sensors")
    running = asyncio.create_task(runner.run())
    try:
        yield runner
    finally:
        running.cancel()
        await asyncio.wait([running])


async def publish(broker, messages, *, retain=False):
    client = MqttClient(parse_broker_url(broker.url))
    assert await client.connect()
    for topic, payload in messages:
        client.publish(
            topic,
            (payload if isinstance(payload, str) else json.dumps(payload)).encode(),
            retain=retain,
        )
    assert await client.flush()
    await client.close()


def read_values(feed):
    with feed.table.open(newline="") as file:
        return [
            {name: cell for name, cell in row.items() if cell and name != "time"}
            for row in csv.DictReader(file)
        ]


@pytest.mark.parametrize(
    ("topic_filter", "topic", "payload", "expected"),
    [
        (
            "tele/plug/SENSOR",
            "tele/plug/SENSOR",
            TASMOTA,
            {
                "sender_time": TASMOTA["Time"],
                "ENERGY.TotalStartTime": "2025-01-01T00:00:00",
                "ENERGY.Total": "12.345",
                "ENERGY.Power": "41",
            },
        ),
        (
            "zigbee2mqtt/+",
            "zigbee2mqtt/hall",
            ZIGBEE,
            {
                "hall.battery": "97",
                "hall.temperature": "21.37",
                "hall.occupancy": "false",
                "hall.last_seen": ZIGBEE["last_seen"],
                "hall.update.state": "idle",
            },
        ),
        ("node/sensor/+/state", "node/sensor/pressure/state", "1013.2", {"pressure": "1013.2"}),
    ],
)
def test_reading_is_recorded_once_although_it_is_retained(
    start_broker, feed, topic_filter, topic, payload, expected
):
    broker = start_broker()

    async def run_scenario():
        for count in (1, 2):  # The second start is offered the first message again.
            async with run_feed(feed, make_settings(broker, topic_filter)) as runner:
                await wait_until_subscribed(runner)
                await publish(broker, [(topic, payload)], retain=True)
                await publish(broker, [(topic, '{"mark": 1}')])
                await wait_until(
                    lambda count=count: (
                        sum(any("mark" in name for name in row) for row in read_values(feed))
                        == count
                    )
                )

    asyncio.run(run_scenario())
    assert read_values(feed)[::2] == [expected, expected]
    assert feed.load_state().rows == 4


@pytest.mark.slow
@pytest.mark.parametrize("device", TRANSPORTED_LOGS, ids=str)
def test_known_signal_survives_the_broker(start_broker, feed, device):
    log = make_log(0, *device)
    broker = start_broker("allow_anonymous true", "max_queued_messages 5000")

    async def run_scenario():
        async with run_feed(feed, make_settings(broker, "meter")) as runner:
            await wait_until_subscribed(runner)
            await publish(
                broker,
                [
                    ("meter", {"Time": moment.isoformat(), log.column: float(value)})
                    for moment, value in log.rows
                ],
            )
            await wait_until(lambda: runner.state.rows == len(log.rows))

    asyncio.run(run_scenario())
    assert not list_wrong_days(
        log, read_as_new_task(str(feed.table), log.column, 3600, "sender_time")
    )


def test_lost_broker_is_reported_until_it_returns(start_broker, feed):
    broker = start_broker()

    async def run_scenario():
        async with run_feed(feed, make_settings(broker, "power")) as runner:
            await wait_until_subscribed(runner)
            await publish(broker, [("power", "1")])
            await wait_until(lambda: runner.state.rows == 1)
            broker.kill()
            await wait_until(lambda: feed.load_state().failing_since is not None)
            assert runner.state.error.startswith(f"Cannot read from the broker {broker.url}: ")
            broker.start()
            await wait_until_subscribed(runner)
            await publish(broker, [("power", "2")])
            await wait_until(lambda: runner.state.rows == 2 and runner.state.error is None)

    asyncio.run(run_scenario())
    assert read_values(feed) == [{"power": "1"}, {"power": "2"}]


def test_wrong_password_is_reported_with_the_command_that_replaces_it(start_broker, feed, tmp_path):
    subprocess.run(
        ["mosquitto_passwd", "-b", "-c", tmp_path / "passwords", "reader", "right"],
        check=True,
        capture_output=True,
    )
    settings = make_settings(start_broker(f"password_file {tmp_path / 'passwords'}"), "power")

    async def run_scenario():
        await mqtt_feed.probe_topics(
            replace(settings, broker=replace(settings.broker, user="reader", password="right")), ""
        )
        async with run_feed(
            feed,
            replace(settings, broker=replace(settings.broker, user="reader", password="wr0ng")),
        ) as runner:
            await wait_until(lambda: runner.state.error)

    asyncio.run(run_scenario())
    state = feed.load_state()
    assert state.error.endswith("it refuses this user and password.")
    assert state.next == "chinwag data refresh sensors --new-password"


def test_flood_pauses_the_feed_and_keeps_its_rows(start_broker, feed, monkeypatch):
    monkeypatch.setattr(mqtt_rows, "MAX_BURST_MESSAGES", 20)
    monkeypatch.setattr(mqtt_rows, "MAX_ROWS_PER_S", 1)
    monkeypatch.setattr(mqtt_feed, "FLOOD_PAUSE_S", 1.0)
    broker = start_broker()

    async def run_scenario():
        async with run_feed(feed, make_settings(broker, "power")) as runner:
            await wait_until_subscribed(runner)
            await publish(broker, [("power", str(k)) for k in range(300)])
            await wait_until(lambda: runner.state.error)
            assert "messages arrive per second" in runner.state.error
            await wait_until(lambda: runner.state.error is None)
            await wait_until_subscribed(runner)
            await publish(broker, [("power", "-1")])
            await wait_until(lambda: read_values(feed)[-1] == {"power": "-1"})

    asyncio.run(run_scenario())
    values = [int(row["power"]) for row in read_values(feed)]
    assert 20 < len(values) < 100
    assert values[:-1] == list(range(len(values) - 1))
