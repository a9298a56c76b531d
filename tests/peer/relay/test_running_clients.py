"""Tests that a lost address ends the broker connections from it, also those of feeds."""

import asyncio
from unittest.mock import Mock

from peer.feeds.mqtt_feed import MqttFeed
from peer.feeds.storage import MqttSettings, choose_folder
from peer.home.mqtt_settings import parse_broker_url
from peer.relay import mqtt_client
from peer.relay.running_clients import reconnect_from, running_clients

from .mosquitto import Mosquitto


def test_feed_reconnects_only_from_a_lost_address(tmp_path, monkeypatch):
    monkeypatch.setattr(mqtt_client, "FIRST_WAIT_S", 0.01)
    feed = choose_folder(tmp_path / "home", "mqtt", "sensors")
    feed.create_folder()
    broker = Mosquitto(tmp_path, "user root", "allow_anonymous true")
    settings = MqttSettings(broker=parse_broker_url(broker.url), topics=("a",), max_bytes=2**20)

    async def run_scenario():
        runner = MqttFeed(feed, settings, "sensors")
        client = runner._client
        connected = asyncio.Semaphore(0)
        client.on_connect = connected.release
        client.force_reconnect = Mock(wraps=client.force_reconnect)
        running = asyncio.create_task(runner.run())
        await asyncio.wait_for(connected.acquire(), 60)
        reconnect_from({"192.0.2.1"})
        assert not client.force_reconnect.called
        reconnect_from({"127.0.0.1"})
        await asyncio.wait_for(connected.acquire(), 60)
        running.cancel()
        await asyncio.wait([running])
        assert client not in running_clients

    try:
        asyncio.run(run_scenario())
    finally:
        broker.kill()
