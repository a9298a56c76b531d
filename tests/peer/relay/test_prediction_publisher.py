"""End-to-end tests for publishing predictions from a daemon to a real MQTT broker."""

import asyncio
import contextlib
import json

import paho.mqtt.client as mqtt
import pytest

from peer.relay.home_assistant import PREFIX, build_discovery_messages
from peer.relay.published_tasks import PublishedTask
from tests.peer.daemon.local_daemons import (
    ONE,
    TASK,
    get,
    make_home,
    make_member,
    post,
    running,
    until,
)
from tests.peer.relay.mosquitto import Mosquitto

KNOWN = {
    "availability_topic", "device", "device_class", "entity_category", "json_attributes_topic",
    "name", "origin", "state_class", "state_topic", "unique_id", "value_template",
}  # fmt: skip
"""The subset of Home Assistant's MQTT sensor and binary sensor options that Chinwag may use."""


class Reader:
    """An MQTT client that subscribes to all topics and can request predictions."""

    def __init__(self, port):
        self.found = {}
        self.client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
        self.client.on_connect = lambda client, *_: client.subscribe("#")
        self.client.on_message = lambda client, data, message: self.found.update(
            {message.topic: message.payload}
        )
        self.client.connect("127.0.0.1", port)
        self.client.loop_start()

    async def reads(self, topic, predicate):
        """Wait until the latest payload on a topic satisfies the predicate."""
        async with asyncio.timeout(60):
            while not (self.found.get(topic) is not None and predicate(self.found[topic])):  # noqa: ASYNC110 — it comes in another thread
                await asyncio.sleep(0.05)

    async def hears(self, topic, predicate=lambda payload: True):
        await self.reads(topic, lambda message: message and predicate(json.loads(message)))
        return json.loads(self.found[topic])

    async def is_answered(self, question, predicate):
        """Request a prediction and return the response. Retry, because MQTT drops requests sent
        before the daemon subscribes.
        """
        while True:
            self.client.publish("home/pump/rows", question, qos=1)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(5):
                    return await self.hears("home/pump/prediction", predicate)


@pytest.fixture
def broker(tmp_path):
    found = Mosquitto(tmp_path)
    yield found
    found.kill()


@pytest.mark.slow
def test_publishing_follows_grant_lifecycle(tmp_path, broker):
    rows = [tmp_path / "laptop.csv", tmp_path / "pi.csv"]
    for path in rows:  # Warm pumps fail.
        path.write_text(
            "temp,rpm,fault\n"
            + "".join(
                f"{20 + n % 10},{1000 + 7 * n % 90},{'yes' if n % 10 > 4 else 'no'}\n"
                for n in range(60)
            )
        )

    async def run_scenario():
        home = Reader(broker.port)
        async with running(make_home(tmp_path / "laptop", ONE)) as laptop:
            where = (await get(laptop))["addresses"][0]
            async with running(
                make_home(tmp_path / "pi", make_member(ONE, b"q"), static=(where,))
            ) as pi:
                task = (await post(laptop, "/tasks", TASK))["id"]
                await post(laptop, f"/tasks/{task}/accept", {"source": str(rows[0])})
                await until(pi, lambda f: bool(f["tasks"]), "/tasks")
                await post(pi, f"/tasks/{task}/accept", {"source": str(rows[1])})
                await post(pi, "/relays", {"url": broker.url})
                assert (await get(pi))["published"] == []

                outlet = {"broker": broker.url, "topic": "home/pump"}
                await post(pi, f"/tasks/{task}/grant", {"publish": outlet})
                await home.reads("home/pump/available", lambda payload: payload == b"online")
                await home.hears(
                    "home/pump/model",
                    lambda payload: payload["is_ready"] and payload["devices"] == 2,
                )
                announced = [topic for topic in home.found if topic.startswith(PREFIX)]
                assert len(announced) == 6
                assert (await home.hears("home/pump/prediction"))["answer"] == "yes"
                with rows[1].open("a") as file:
                    file.write("20,1040,\n")
                await home.hears("home/pump/prediction", lambda payload: payload["answer"] == "no")
                assert (await get(pi))["published"][0] == {
                    "task": TASK["name"],
                    **outlet,
                    "is_asked": False,
                    "is_connected": True,
                    "is_confirmed": True,
                    "is_reading": False,
                    "trouble": None,
                }

                await post(pi, f"/tasks/{task}/grant", {"publish": outlet | {"is_asked": True}})
                await home.reads("home/pump/available", lambda payload: payload == b"online")
                await home.hears("home/pump/model", lambda payload: payload["is_ready"])
                for message, answer in (
                    (b'{"temp": "29", "rpm": 1000}', "yes"),
                    (b"[1]", None),
                    (b'{"temp": 21}', "no"),
                    (b'{"tmep": 1}', None),
                ):
                    payload = await home.is_answered(
                        message, lambda payload, answer=answer: payload["answer"] == answer
                    )
                    assert ("error" in payload) == (answer is None)

                await post(pi, "/pause")
                await home.reads("home/pump/available", lambda payload: payload == b"offline")
                await post(pi, "/resume")
                await home.reads("home/pump/available", lambda payload: payload == b"online")
                await post(pi, f"/tasks/{task}/grant", {})
                for topic in ("home/pump/available", "home/pump/prediction", *announced):
                    await home.reads(topic, lambda payload: payload == b"")
                assert {line["part"] for line in (await get(pi, "/sent?last=500"))["lines"]} >= {
                    "model",
                    "prediction",
                }
        home.client.loop_stop()

    asyncio.run(run_scenario())


@pytest.mark.parametrize("classes", [["no", "yes"], []])
def test_discovery_messages_follow_home_assistant_schema(classes):
    card = {"id": "ab" * 32, "name": "pumps", "model": "lda", "target": "fault", "classes": classes}
    found = build_discovery_messages(
        "cd" * 32, "pi", PublishedTask(**card, grant=None), "home/pump"
    )
    assert len({payload["unique_id"] for payload in found.values()}) == len(found) == 6
    for topic, payload in found.items():
        prefix, kind, node, _, last = topic.split("/")
        assert (prefix, last) == ("homeassistant", "config")
        assert kind in ("sensor", "binary_sensor")
        assert node.replace("_", "").isalnum()
        assert payload["device"]["name"] == "pumps on pi"
        assert payload.keys() <= KNOWN
        assert payload["state_topic"].startswith("home/pump/")
    answers = next(payload for topic, payload in found.items() if "/prediction/" in topic)
    assert ("state_class" in answers) == (not classes)


@pytest.mark.slow
def test_forecast_and_unusual_reading_are_published(tmp_path, broker):
    log = tmp_path / "log.csv"
    log.write_text(
        "time,kwh\n"
        + "".join(
            f"2026-03-{1 + n // 24:02} {n % 24:02}:00,{1 + abs(n % 24 - 12) / 10 + n % 7 / 100}\n"
            for n in range(240)
        )
    )

    async def run_scenario():
        home = Reader(broker.port)
        async with running(make_home(tmp_path / "pi", ONE)) as pi:
            columns = [
                {"name": "time: years", "is_gappy": True, "source": "time", "part": "years"},
                {"name": "kwh", "unit": "kWh"},
            ]
            card = {
                "name": "load",
                "model": "forecast",
                "privacy": "open",
                "columns": columns,
                "forecast": {"step": 3600, "horizon": 24},
            }
            task = (await post(pi, "/tasks", card))["id"]
            await post(pi, f"/tasks/{task}/accept", {"source": str(log)})
            await post(pi, "/relays", {"url": broker.url})
            await post(
                pi,
                f"/tasks/{task}/grant",
                {"publish": {"broker": broker.url, "topic": "home/load"}},
            )
            payload = await home.hears("home/load/prediction")
            assert (payload["time"], len(payload["forecast"]), payload["is_unusual"]) == (
                "2026-03-11T00:00:00",
                24,
                False,
            )
            [unusual] = [
                json.loads(message)
                for topic, message in home.found.items()
                if topic.endswith("/unusual/config")
            ]
            assert (unusual["device_class"], unusual["state_topic"]) == (
                "problem",
                "home/load/prediction",
            )

            with log.open("a") as file:
                file.write("2026-03-11 00:00,41.5\n")
            assert (await get(pi, "/forecast/load"))["summary"]["unusual"][-1]["value"] == 41.5
            await home.hears("home/load/prediction", lambda payload: payload["is_unusual"])
        home.client.loop_stop()

    asyncio.run(run_scenario())
