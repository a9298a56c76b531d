"""Tests of the MQTT client, the broker probe and retained messages against Mosquitto, on both event
loop arrangements.
"""

import asyncio
from unittest.mock import AsyncMock

import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.reasoncodes import ReasonCode

from peer.consent.grants import PublishTarget
from peer.core.events import PublishToBroker
from peer.home.mqtt_settings import BadUrl, parse_broker_url
from peer.relay import broker_probe, mqtt_client, prediction_publisher
from peer.relay.mqtt_client import MqttClient
from peer.relay.published_tasks import ModelState, PublishedTask, PublishingGrant

from .mosquitto import Mosquitto

pytestmark = pytest.mark.slow_file


@pytest.fixture(params=[False, True], ids=["same loop", "selector thread"])
def start_broker(request, tmp_path, monkeypatch):
    monkeypatch.setattr(mqtt_client, "NEEDS_SELECTOR_THREAD", request.param)
    brokers = []

    def start(*lines):
        brokers.append(Mosquitto(tmp_path, "allow_anonymous true", "user root", *lines))
        return brokers[-1], parse_broker_url(brokers[-1].url)

    yield start
    for broker in brokers:
        broker.kill()


async def wait_until(condition):
    async with asyncio.timeout(60):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.02)


def test_burst_arrives_in_order_after_a_reconnection(start_broker):
    broker, settings = start_broker()

    async def run_scenario():
        client, received = MqttClient(settings), []
        client.on_connect = lambda: client.subscribe(["numbers"])
        client.on_message = lambda topic, message: received.append(int(message))
        running = asyncio.create_task(client.run())
        await wait_until(lambda: client.is_connected)
        broker.kill()
        await wait_until(lambda: not client.is_connected)
        broker.start()
        await wait_until(lambda: client.is_connected)
        for number in range(400):
            await client.publish_throttled("numbers", b"%d" % number)
        await wait_until(lambda: len(received) == 400)
        running.cancel()
        await asyncio.wait([running])
        return received

    assert asyncio.run(run_scenario()) == list(range(400))


@pytest.mark.parametrize(
    ("line", "problem"),
    [("", "None"), ("max_packet_size 4096", "192 KiB"), ("retain_available false", "retained")],
)
def test_probe_names_the_failed_requirement(start_broker, line, problem):
    assert problem in str(asyncio.run(broker_probe.probe_broker(start_broker(line)[1])))


async def start_publishing(home, settings):
    """Start a publisher whose messages all pass the egress check."""

    async def submit(event):
        for topic in event.facts:
            publishers.publish(PublishToBroker(event.task, topic, b"{}"))

    state = ModelState()
    publishers = prediction_publisher.PredictionPublishers(
        home, "cd" * 32, "pi", submit, AsyncMock(), lambda task: state, None, id_secret=b"pi"
    )
    grant = PublishingGrant(PublishTarget(settings.url, "home/pump", is_asked=True))
    await publishers.reconcile(
        [PublishedTask("ab" * 32, "pumps", "lda", "y", [], grant)], [settings]
    )
    return publishers


def test_retained_messages_are_deleted_after_a_restart_and_an_outage(
    start_broker, tmp_path, monkeypatch
):
    monkeypatch.setattr(prediction_publisher, "POLL_INTERVAL_S", 0.05)
    _, settings = start_broker()

    async def run_scenario():
        reader, retained = MqttClient(settings), {}
        reader.on_message = retained.__setitem__
        await reader.connect()
        reader.subscribe(["#"])
        publishers = await start_publishing(tmp_path, settings)
        await wait_until(lambda: len(retained) == 8 and publishers.status()[0]["is_confirmed"])
        await publishers.stop()

        restarted = prediction_publisher.PredictionPublishers(
            tmp_path, "cd" * 32, "pi", None, None, None, None, id_secret=b"pi"
        )
        with monkeypatch.context() as outage:
            outage.setattr(
                mqtt_client, "open_socket", AsyncMock(side_effect=ConnectionRefusedError)
            )
            await restarted.reconcile([], [settings])
        assert [entry["is_stopping"] for entry in restarted.status()] == [True]
        await restarted.reconcile([], [settings])
        assert restarted.status() == []
        await wait_until(lambda: not any(retained.values()))
        await reader.close()

    asyncio.run(run_scenario())


def test_topic_denied_by_the_acl_is_reported(start_broker, tmp_path, monkeypatch):
    monkeypatch.setattr(prediction_publisher, "POLL_INTERVAL_S", 0.05)
    monkeypatch.setattr(prediction_publisher, "READ_BACK_S", 0.3)
    (tmp_path / "acl").write_text("topic readwrite chinwag/#\n")
    _, settings = start_broker(f"acl_file {tmp_path / 'acl'}")

    async def run_scenario():
        publishers = await start_publishing(tmp_path, settings)
        await wait_until(lambda: publishers.status()[0]["trouble"])
        assert "home/pump/#" in publishers.status()[0]["trouble"]
        await publishers.stop()

    asyncio.run(run_scenario())


def test_url_password_is_decoded_and_never_shown():
    assert [parse_broker_url(f"mqtts://user:{text}@nas").password for text in ("p%77", "p@w")] == [
        "pw",
        "p@w",
    ]
    for url in ("mqtts://user:se@cret@nas:99999", "user:se@cret@no host"):
        with pytest.raises(BadUrl) as error:
            parse_broker_url(url)
        assert "cret" not in error.value.why


@pytest.mark.parametrize(("code", "is_granted"), [(1, True), (0x80, False)])
def test_refused_subscription_is_not_acknowledged_and_names_its_topic(code, is_granted):
    async def run_scenario():
        client = MqttClient(parse_broker_url("mqtt://127.0.0.1"))
        client._session = AsyncMock()
        client._session.subscribe.return_value = [
            ReasonCode(PacketTypes.SUBACK, identifier=value) for value in (1, code)
        ]
        client.subscribe(["open", "closed"])
        assert await client.flush() is is_granted
        assert client.error == (None if is_granted else "it refuses the subscription to closed")

    asyncio.run(run_scenario())
