"""Benchmark of the exchange rate between two real daemons with a small model, including TLS and
durable writes.

The exchange period is 10 ms, and both peers run a local update after each exchange. Only the first
weight exchanges are counted, because a peer deliberately slows down after 320.
"""

from __future__ import annotations

import json
import time
from pathlib import Path

import msgspec

from peer.demo.peer_processes import DemoNetwork
from peer.home.config import Home, load_config, save_config
from peer.home.mqtt_settings import BrokerSettings, save_brokers

from .relay import run_mosquitto
from .table import Row

SAMPLE_COUNT = 250
TIMEOUT_S = 60.0


def measure() -> list[Row]:
    """Measure committed exchanges per second for logistic regression on digits, directly and
    through an MQTT broker.
    """
    label = "exchanges per second, two daemons, logistic on digits (0.7 KB each way), including local updates"
    rows = [Row(label, f"{_measure_rate(None):.0f}")]
    with run_mosquitto() as settings:
        if settings is not None:
            return [
                *rows,
                Row(
                    "exchanges per second through an MQTT broker", f"{_measure_rate(settings):.0f}"
                ),
            ]
        return rows


def _measure_rate(broker: BrokerSettings | None) -> float:
    with DemoNetwork(
        ["ada", "bob"], [[0, 1, 2, 3, 4], [5, 6, 7, 8, 9]], "logistic", False
    ) as network:
        network.create_homes()
        for peer in network.peers:
            home = Home(peer.home)
            config = load_config(home)
            table = msgspec.structs.replace(config.peer, period_s=0.01)
            if broker is not None:  # Also disable direct connections.
                table = msgspec.structs.replace(
                    table, discovery=("static",), static=(), interfaces=("none",)
                )
                save_brokers(home.path, (broker,))
            save_config(home, msgspec.structs.replace(config, peer=table))
            peer.start()
        network.write_datasets()
        network.start_task()
        times = _read_commit_times(network.peers[0].home / "daemon.log")
    return (len(times) - 1) / (times[-1] - times[0])


def _read_commit_times(log: Path) -> list[float]:
    """Wait for the first `SAMPLE_COUNT` weight exchanges and return their commit times."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        lines = [
            json.loads(line)
            for line in log.read_text().splitlines()
            if '"exchange.committed"' in line
        ]
        times = [float(line["at"]) for line in lines if line["part"] == "weights"]
        if len(times) >= SAMPLE_COUNT:
            return times[:SAMPLE_COUNT]
        time.sleep(0.2)
    raise SystemExit(f"{log}: fewer than {SAMPLE_COUNT} exchanges within {TIMEOUT_S:.0f} s")
