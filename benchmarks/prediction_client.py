"""A client of `waiting_times.py`, which times predictions through each interface in turn.

    python -m benchmarks.prediction_client HOME INTERFACE …

It runs on the daemon's host, and prints the seconds of each request and the device's CPU time as
JSON. For the page, it makes the page's two concurrent requests, without a browser.
"""

from __future__ import annotations

import json
import queue
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion

from peer.local_api.api_client import Control

from .processes import read_cpu_seconds

INTERFACES: Final = ("REST", "the page", "MQTT")
N_REQUESTS: Final = 100
PATIENCE_S: Final = 600.0
ROW: Final = {f"x{number}": 0.5 for number in range(12)}
TOPIC: Final = "late"


def main(home: Path, names: list[str]) -> None:
    control = Control.of(home)
    pool = ThreadPoolExecutor(1)
    answers: queue.Queue[bytes] = queue.Queue()
    client = Client(CallbackAPIVersion.VERSION2)
    client.on_message = lambda _, __, message: message.retain or answers.put(message.payload)
    client.connect("127.0.0.1")
    client.subscribe(f"{TOPIC}/prediction")
    client.loop_start()

    def ask_by_rest() -> None:
        control.post("/predict/late", {"values": ROW}, timeout_s=PATIENCE_S)

    def ask_by_page() -> None:
        status = pool.submit(Control.of(home).get, "/status")
        ask_by_rest()
        status.result()

    def ask_by_mqtt() -> None:
        client.publish(f"{TOPIC}/rows", json.dumps(ROW))
        assert json.loads(answers.get(timeout=PATIENCE_S))["answer"] is not None

    interfaces = dict(zip(INTERFACES, (ask_by_rest, ask_by_page, ask_by_mqtt), strict=True))
    times: dict[str, list[float]] = {name: [] for name in names}
    pid = control.get("/status")["pid"]
    before_s = read_cpu_seconds(pid, with_children=True)
    for _ in range(N_REQUESTS):
        for name in names:
            began = time.perf_counter()
            interfaces[name]()
            times[name].append(time.perf_counter() - began)
            time.sleep(0.01)
    cpu_s = read_cpu_seconds(pid, with_children=True) - before_s
    print(json.dumps({"times": times, "cpu_s": cpu_s / N_REQUESTS}))


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
