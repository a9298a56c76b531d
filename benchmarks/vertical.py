"""Benchmark of vertical learning on real daemons, each on its own host of a virtual LAN.

`measure_cost` joins two tables of 100,000 rows with 20 numeric columns each. CPU time covers both
daemons and their workers from the offer to the evaluated model, and traffic is counted on the
hosts' interfaces.
"""

from __future__ import annotations

import re
import statistics
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import numpy as np

from peer.local_api.api_client import READ_TIMEOUT_S
from scenarios.lan import Lan
from scenarios.testbed.api_proxy import DeviceControl
from scenarios.testbed.devices import Device, provision_network, until

from .processes import list_children, read_cpu_seconds
from .table import Row

ROWS: Final = 100_000


class Network:
    """Running daemons, of which the first is the lead."""

    def __init__(self, lan: Lan, folder: Path, stack: ExitStack) -> None:
        self.lan, self.folder = lan, folder
        self.devices = [Device(host, folder / host.name) for host in lan.hosts]
        provision_network(self.devices)
        for device in self.devices:
            device.start()
            stack.callback(device.kill)
        for device in self.devices:
            device.wait_until_up()
        self.controls = [
            stack.enter_context(closing(DeviceControl(device.host, device.home)))
            for device in self.devices
        ]
        until(
            lambda: all(
                len(d.read_events("peer.connected")) >= len(lan.hosts) - 1 for d in self.devices
            ),
            self.devices[0].read_log_tail,
        )

    def write(self, name: str, frame: Any) -> str:
        frame.to_csv(path := self.folder / f"{name}.csv", index_label="id")
        return str(path)

    def train(self, name: str, frames: Sequence[Any], target: str, **join: Any) -> dict[str, Any]:
        """Run a task on one data frame per party, and return the lead's final status."""
        tables = [
            {"source": self.write(f"{name}-{party}", frame), "join_on": "id", **join}
            for party, frame in enumerate(frames)
        ]
        lead, *partners = [host.name for host in self.lan.hosts[: len(frames)]]
        for party in range(1, len(frames)):
            offered = self.controls[party].post(
                "/vertical/offers", tables[party] | {"to": lead}, READ_TIMEOUT_S
            )
            self._wait_for(0, "offers", "columns", offered["columns"])
        options = {"name": name, "partners": partners, "target": target, "reuse_identifiers": True}
        task = self.controls[0].post("/vertical/tasks", tables[0] | options, READ_TIMEOUT_S)
        terms = {"predictions": "1000/day", "disclose_values": True, "reuse_identifiers": True}
        for party in range(1, len(frames)):
            self._wait_for(party, "tasks", "id", task["id"])
            self.controls[party].post(f"/vertical/tasks/{task['id']}/accept", terms)
        while (task := self._wait_for(0, "tasks", "id", task["id"]))["state"] != "ready":
            assert task["state"] != "failed", task["why"]
            time.sleep(0.5)
        return task

    def _wait_for(self, party: int, kind: str, key: str, value: object) -> Any:
        def find() -> Any:
            return next(
                (
                    item
                    for item in self.controls[party]
                    .get("/status")
                    .get("vertical", {})
                    .get(kind, ())
                    if item[key] == value
                ),
                None,
            )

        return until(find, self.devices[party].read_log_tail)

    def read_cpu_seconds(self) -> float:
        return sum(read_cpu_seconds(device.pid, with_children=True) for device in self.devices)

    def time_prediction(self, row: Any, expected: str) -> float:
        """Return the duration of `chinwag predict` for one row, including the start of the
        command.
        """
        source, started = self.write("new", row), time.monotonic()
        assert self.devices[0].chinwag("predict", source, "--json").json["used"] == expected
        return time.monotonic() - started


@contextmanager
def start_network(count: int) -> Iterator[Network]:
    with tempfile.TemporaryDirectory() as folder, Lan(count) as lan, ExitStack() as stack:
        yield Network(lan, Path(folder), stack)


def _find_obstacle(*packages: str) -> str | None:
    return (
        next(
            (f"{package} is not installed" for package in packages if find_spec(package) is None),
            None,
        )
        or Lan.why_not()
    )


def _read_peak_mb(pid: int) -> float:
    return (
        int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) * 1024 / 1e6
    )


def measure_cost() -> list[Row]:
    if reason := _find_obstacle("tenseal", "pandas"):
        return [Row("vertical learning", f"not measured: {reason}")]
    import pandas as pd

    table = pd.DataFrame(np.random.default_rng(0).normal(size=(ROWS, 40)).round(4)).add_prefix("x")
    lead = table.iloc[:, :20].assign(y=table.sum(axis=1) > 0)
    with start_network(2) as network:
        before = network.read_cpu_seconds()
        task = network.train("large", [lead, table.iloc[:, 20:]], "y")
        cpu_s, traffic = network.read_cpu_seconds() - before, sum(network.lan.bytes_sent())
        joint_s = statistics.median(
            network.time_prediction(lead[row : row + 1], "joint") for row in range(5)
        )
        peaks = [max(map(_read_peak_mb, list_children(device.pid))) for device in network.devices]
        network.devices[1].freeze()
        fallback_s = network.time_prediction(lead[:1], "local")
    return [
        Row("CPU time", f"{cpu_s:.0f} s (the card estimates {task['estimated_s']} s)", "≤ 120 s"),
        Row(
            "traffic",
            f"{traffic / 1e6:.0f} MB (the card estimates {task['estimated_bytes'] / 1e6:.0f} MB)",
            "≤ 150 MB",
        ),
        Row(
            "peak memory of a worker",
            f"lead {peaks[0]:.0f} MB, partner {peaks[1]:.0f} MB",
            "≤ 300 MB",
        ),
        Row("`chinwag predict` for one row, median of 5", f"{joint_s:.2f} s", "≤ 1 s"),
        Row("the same with a suspended partner", f"{fallback_s:.1f} s", "≤ 5 s"),
    ]
