"""A daemon in this process, which learns from a pump's log and publishes to Mosquitto.

It polls more often than usual, and judges the age of readings by the pump's clock.
"""

import asyncio
import json
import time
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from io import BytesIO, TextIOWrapper
from threading import Thread
from types import SimpleNamespace

import paho.mqtt.client as mqtt
import pytest

from peer.cli import main
from peer.cli.tasks import wait
from peer.daemon import forecast_cache, runtime
from peer.home.config import Config, Home, PeerTable, load_config, save_config, save_identity
from peer.learning.forecasting.report import ForecastSummary
from peer.local_api.api_client import Control
from peer.peer_process import create_daemon
from peer.relay import prediction_publisher
from peer.tabular.io.source_spec import stat_source
from protocol.membership.identity import Identity, found_network, issue_leaf, key_from_seed
from tests.peer.relay.mosquitto import Mosquitto

from .faults import Pump

PATIENCE_S = 60.0

RIDGE = "--target power --drop time --drop humidity --model ridge"
TASKS = {
    "newest": f"{RIDGE} --privacy open",
    "asked": RIDGE,
    "outlook": "--forecast temp --horizon 1h",
}


def until(condition):
    """Return the first true result of `condition`."""
    deadline = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return result


class Device:
    """A daemon in a thread of its own, and its owner's terminal."""

    def __init__(self, folder, identity, static=()):
        folder.mkdir()
        self.pump = Pump(folder / "log.csv", seed=len(static))
        self.home = Home(folder / "home")
        peer = PeerTable(
            name=folder.name,
            port=0,
            discovery=("static",),
            interfaces=("127.0.0.1",),
            period_s=0.2,
            static=tuple(static),
        )
        save_config(self.home, Config(peer=peer))
        save_identity(self.home, identity)

    def start(self):
        async def serve():
            self._loop = asyncio.get_running_loop()
            self._daemon = create_daemon(self.home, load_config(self.home))
            await self._daemon.run()

        self._thread = Thread(target=asyncio.run, args=(serve(),))
        self._thread.start()
        until(self.home.control.exists)
        self.control = Control.of(self.home.path)

    def stop(self):
        self._loop.call_soon_threadsafe(self._daemon.stop)
        self._thread.join()

    def run(self, *words):
        """Type a command, and return its `code`, `out` and `err`."""
        out, err = (TextIOWrapper(BytesIO(), "utf-8", write_through=True) for _ in range(2))
        with redirect_stdout(out), redirect_stderr(err):
            code = main(["--home", str(self.home.path), *map(str, words)])
        texts = [stream.buffer.getvalue().decode() for stream in (out, err)]
        return SimpleNamespace(code=int(code), out=texts[0], err=texts[1])

    def type_in(self, *words):
        ran = self.run(*words)
        assert ran.code == 0, ran.err
        return ran


class PublishingDevice(Device):
    """A device with a subscriber, whose last message on each topic is in `heard`."""

    def subscribe(self, broker):
        self.heard = {}
        self.client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
        self.client.on_message = lambda client, data, message: self.heard.update(
            {message.topic: message.payload}
        )
        self.client.connect("127.0.0.1", broker.port)
        self.client.subscribe("#")
        self.client.loop_start()

    def await_forecasts(self):
        """Wait until the daemon has by itself taken in the present state of the log."""
        entries = self._daemon.forecasts._entries.values()
        stamp = stat_source(str(self.pump.path))
        until(lambda: all(entry.version and entry.version[1] == stamp for entry in entries))

    def read_retained(self, task, part="prediction"):
        """Return the payload that the broker holds once the task's publisher has caught up."""
        publisher = until(lambda: self._find_publisher(task))
        # The first round may have begun earlier, and the second one takes the file to be growing.
        goal = publisher.n_rounds + 3
        until(lambda: publisher.n_rounds >= goal)
        assert asyncio.run_coroutine_threadsafe(publisher._broker.flush(), self._loop).result()
        self.heard.pop("test/marker", None)
        self.client.publish("test/marker", "sent")
        until(lambda: "test/marker" in self.heard)
        return json.loads(self.heard.get(f"{task}/{part}", "null"))

    def _find_publisher(self, task):
        publishers = self._daemon.runtimes.active.brokers._publishers
        running = list(publishers._publishers.values()) if publishers else []
        return next((each for each in running if each.card.name == task), None)


class CountedPublisher(prediction_publisher._TaskPublisher):
    """A publisher that counts its polls, so that a test can tell a kept value from a late one."""

    n_rounds = 0

    async def _follow_series(self):
        self.n_rounds += 1
        await super()._follow_series()


@contextmanager
def run_device(folder):
    """Yield a device that publishes the `TASKS`, and learns the first with a partner."""
    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        broker = Mosquitto(folder)
        stack.callback(broker.kill)
        founder = found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time())
        device = PublishingDevice(folder / "pi", founder)
        _inject_time(patch, device.pump)
        device.subscribe(broker)
        stack.callback(device.client.loop_stop)
        device.start()
        stack.callback(device.stop)
        device.type_in("relay", "use", broker.url)
        for name, options in TASKS.items():
            device.type_in(
                "task", "new", name, "--data", device.pump.path, "--yes", *options.split()
            )
            if name == "asked":  # The partner does not join it.
                device.type_in("model", "use", name, "local")
            device.type_in("publish", name, "--topic", name, *["--listen"] * (name == "asked"))

        addresses = device.control.get("/status")["addresses"]
        partner = Device(folder / "laptop", _issue_identity(founder), addresses)
        partner.start()
        stack.callback(partner.stop)
        until(lambda: "newest" in partner.run("task", "list").out)
        partner.type_in("task", "accept", "newest", "--data", partner.pump.path, "--yes")
        device.type_in("task", "wait", "newest", "--timeout", "60s")
        until(lambda: device.read_retained("newest") and device.read_retained("outlook"))
        yield device


def _issue_identity(founder, seed=b"q"):
    key = key_from_seed(seed * 32)
    leaf = issue_leaf(founder.authority_key, founder.authority, key.public_key(), time.time())
    return Identity(key, founder.root, founder.authority, leaf)


def _inject_time(patch, pump):
    clock = SimpleNamespace(time=lambda: pump.now, monotonic=time.monotonic)
    patch.setattr(prediction_publisher, "time", clock)
    as_of = ForecastSummary.as_of
    patch.setattr(ForecastSummary, "as_of", lambda summary, now: as_of(summary, pump.now))
    patch.setattr(prediction_publisher, "_TaskPublisher", CountedPublisher)
    patch.setattr(prediction_publisher, "POLL_INTERVAL_S", 0.05)
    patch.setattr(prediction_publisher, "MAX_READ_TIME_FRACTION", float("inf"))
    patch.setattr(forecast_cache, "MAX_BUSY_FRACTION", float("inf"))
    patch.setattr(forecast_cache, "MAX_FOLLOWING_FRACTION", float("inf"))
    patch.setattr(runtime, "POLL_S", 0.5)
    patch.setattr(wait, "SOURCE_GRACE_S", 0.2)
    patch.setattr(wait, "POLL_S", 0.05)
