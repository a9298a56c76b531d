"""Benchmark of secure aggregation and gossip on real daemons, from the last task acceptance until
all have the federated model.

Each daemon runs on its own host of a virtual LAN, with Dirichlet(0.1) label skew. Times come from
the daemons' logs, traffic is the mean over the hosts' interfaces, and CPU time is the total of all
daemons and trainers. Closed-form models are also run without secure aggregation.

In one further case, three devices get new data while a fourth is killed, and the update carries the
killed device's statistics. The whole benchmark takes about ten minutes, most of it for starting
daemons. `python -m benchmarks.secagg MODEL DEVICES …` runs only one model.
"""

from __future__ import annotations

import argparse
import csv
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, Final

import numpy as np

from peer.core.node import TARGET_LINKS
from peer.learning.encoded_dataset import Rows
from peer.local_api.api_client import READ_TIMEOUT_S
from protocol.cards.tasks import Task
from protocol.model_registry import KINDS
from scenarios.lan import Lan
from scenarios.sources.partition import partition_rows
from scenarios.testbed.api_proxy import DeviceControl
from scenarios.testbed.devices import Device, provision_network

from .processes import read_cpu_seconds
from .table import Row, print_table

TASKS: Final = (
    ("lda", "digits", (3, 8, 16, 32), "≤ 1 s with 8"),
    ("ridge", "diabetes", (8,), ""),
    ("rff-ridge-classifier", "digits", (8,), ""),
    ("logistic", "digits", (8,), "≤ 3 s"),
    ("k-means", "digits", (8,), "≤ 15 s"),
)
"""The benchmark cases, as (model, dataset, device counts, goal)."""

TIMEOUT_S: Final = 60.0
"""The time after which a case is reported as not done."""

POLL_INTERVAL_S: Final = 0.1


@dataclass(frozen=True, slots=True)
class RunCost:
    """The elapsed time, traffic per device and total CPU time of one case. `seconds` is None if it
    timed out.
    """

    seconds: float | None
    kilobytes: float
    processor_s: float

    def __str__(self) -> str:
        if self.seconds is not None:
            done = f"{self.seconds:.1f} s"
        else:
            done = f"not done after {TIMEOUT_S:.0f} s"
        return f"{done}, {self.kilobytes:,.0f} KB, {self.processor_s:.1f} s"


def measure() -> list[Row]:
    if reason := Lan.why_not():
        return [Row("secure aggregation", f"not measured: {reason}")]
    rows = []
    for model, data, counts, goal in TASKS:
        for count in counts:
            rows += measure_case(
                model, data, count, goal, with_update=model == "lda" and count == 8
            )
    return rows


def measure_case(
    model: str, data: str, count: int, goal: str = "", *, with_update: bool = False
) -> list[Row]:
    """Measure one model on `count` devices."""
    print(f"  {model} on {count} devices", file=sys.stderr)
    label = f"{model} on {data}, {count} devices"
    with start_network(model, data, count) as peers:
        rows = [
            Row(
                f"{label}, secure aggregation: time, traffic per device, CPU time",
                str(peers.learn("sums")),
                goal,
            )
        ]
        if not (KINDS[model].is_stepwise or KINDS[model].is_trained):
            # Iterative models have no defined end under gossip.
            rows.append(
                Row(
                    f"{label}, gossip: time, traffic per device, CPU time", str(peers.learn("open"))
                )
            )
        if with_update:
            rows.append(
                Row(
                    "update after three devices get new data and a fourth is killed",
                    str(peers.learn_more()),
                )
            )
    return rows


class Network:
    """A network of running daemons, each with its own host and data partition."""

    def __init__(self, lan: Lan, folder: Path, model: str, data: str, cleanup: ExitStack) -> None:
        self.lan, self.model = lan, model
        self.devices = [Device(host, folder / host.name) for host in lan.hosts]
        self.rows, self.classes = _load_data(data, model)
        self.shares = partition_rows(
            self.rows,
            len(self.devices),
            "dirichlet",
            alpha=0.1,
            shards=2,
            min_rows=25,
            rng=np.random.default_rng(0),
        )
        provision_network(self.devices)
        for k, share in enumerate(self.shares):
            self._write(k, share)
        for device in self.devices:
            device.start()
        self.clients = [
            cleanup.enter_context(closing(DeviceControl(device.host, device.home)))
            for device in self.devices
        ]
        for device in self.devices:
            device.wait_until_up()
        # Devices do not open more links than this unprompted.
        min_links = min(len(self.devices), TARGET_LINKS) - 1
        _wait_until(
            lambda: all(client.get("/status")["live_peers"] >= min_links for client in self.clients)
        )
        with self._task(self._card("open") | {"name": "first"}):
            pass  # This warm-up task starts every trainer process, which takes seconds.

    def learn(self, privacy: str) -> RunCost:
        """Run one task in the given privacy mode and measure the cost until every device has the
        federated model.
        """
        before = self._read_usage()
        with self._task(self._card(privacy)) as clients:
            accepted = max(
                self._find_event_time(k, "task.accepted", privacy) or 0.0
                for k in range(len(clients))
            )

            def done(k: int) -> float | None:
                if privacy == "sums":
                    return self._find_aggregate_time(k, accepted)
                return self._poll_convergence(clients[k])

            return self._measure_cost(done, accepted, before, len(clients))

    @contextmanager
    def _task(self, card: dict[str, Any]) -> Iterator[list[DeviceControl]]:
        """Create a task, accept it on all devices and yield their API clients. All devices leave
        the task on exit.
        """
        clients = self.clients
        with ThreadPoolExecutor(len(self.devices)) as pool:
            task = str(clients[0].post("/tasks", card)["id"])
            _wait_until(
                lambda: all(
                    any(known["id"] == task for known in client.get("/tasks")["tasks"])
                    for client in clients
                )
            )

            def accept(k: int) -> None:
                clients[k].post(
                    f"/tasks/{task}/accept", {"source": str(self._file(k))}, READ_TIMEOUT_S
                )

            list(pool.map(accept, range(len(clients))))
            yield clients
            for client in clients:
                client.post(f"/tasks/{task}/leave", {})

    def learn_more(self) -> RunCost:
        """Give three devices new data, kill another and measure the cost of updating the model."""
        clients = self.clients
        task = next(
            known["id"] for known in clients[0].get("/tasks")["tasks"] if known["name"] == "sums"
        )
        for k, client in enumerate(clients):
            client.post(f"/tasks/{task}/accept", {"source": str(self._file(k))}, READ_TIMEOUT_S)
        started = time.time()
        for k in range(3):
            # An update needs 20 new training rows per device, after some rows have been held out.
            self._write(
                k, np.concatenate([self.shares[k], np.concatenate(self.shares[3:])[k::3][:50]])
            )
        self.devices[-1].kill()
        before = self._read_usage()
        return self._measure_cost(
            lambda k: self._find_aggregate_time(k, started), started, before, len(clients) - 1
        )

    def _find_aggregate_time(self, k: int, since: float) -> float | None:
        """Return the time at which device `k` obtained its first final aggregate after `since`, or
        None.
        """
        last = "weights" if KINDS[self.model].is_trained else "statistics"
        events = self.devices[k].read_events("sum.added")
        return next(
            (
                e["at"]
                for e in events
                if e["task"] == "sums" and e["part"] == last and e["at"] > since
            ),
            None,
        )

    def _poll_convergence(self, client: DeviceControl) -> float | None:
        """Return the current time if this device's gossip task has converged over all devices, or
        None otherwise.
        """
        (task,) = (known for known in client.get("/status")["tasks"] if known["name"] == "open")
        return time.time() if task["is_settled"] and task["peers"] == len(self.devices) else None

    def _measure_cost(
        self,
        done: Callable[[int], float | None],
        started: float,
        before: tuple[float, float],
        count: int,
    ) -> RunCost:
        ends: list[float | None] = [None] * count
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline and None in ends:
            ends = [end if end is not None else done(k) for k, end in enumerate(ends)]
            time.sleep(POLL_INTERVAL_S)
        after = self._read_usage()
        kilobytes = after[0] - before[0]
        cpu_s = after[1] - before[1]
        known = [end for end in ends if end is not None]
        return RunCost(
            max(known) - started if len(known) == count else None,
            kilobytes / len(self.devices),
            cpu_s,
        )

    def _read_usage(self) -> tuple[float, float]:
        """Return the total kilobytes sent and CPU seconds used by all devices so far."""
        cpu_times = [
            read_cpu_seconds(device.pid, with_children=True)
            for device in self.devices
            if device.is_up
        ]
        return sum(self.lan.bytes_sent()) / 1000, sum(cpu_times)

    def _find_event_time(self, k: int, event: str, task: str) -> float | None:
        events = [e["at"] for e in self.devices[k].read_events(event) if e["task"] == task]
        return events[-1] if events else None

    def _card(self, privacy: str) -> dict[str, Any]:
        is_private = privacy == "sums"
        columns = [{"name": f"c{k}", "is_gappy": False} for k in range(self.rows.X.shape[1])]
        target_spec: dict[str, Any] = (
            {"name": "y", "classes": self.classes} if KINDS[self.model].has_target else {}
        )
        secure_fields: dict[str, Any] = {
            "updates": "batched",
            "expected": [device.identity().peer.hex() for device in self.devices],
        }
        # `compare.py` also runs this benchmark on release 0.3.0, which has no such setting.
        if any(field.name == "wait_for_absent" for field in fields(Task)):
            from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S

            secure_fields["wait_for_absent"] = DEFAULT_WAIT_FOR_ABSENT_S
        return {
            "name": privacy,
            "model": self.model,
            "columns": columns,
            "privacy": privacy,
            **(secure_fields if is_private else {}),
            "thresholds": {
                "min_rows": 20,
                "min_peers": len(self.devices) - 1 if is_private and len(self.devices) > 3 else 3,
            },
            **({"target": target_spec} if target_spec else {}),
            **({"settings": {"size": 10}} if self.model == "k-means" else {}),
        }

    def _file(self, k: int) -> Path:
        return self.devices[k].home.with_suffix(".csv")

    def _write(self, k: int, share: Any) -> None:
        rows, part = self.rows.take(share), self._file(k).with_suffix(".part")
        with part.open("w", newline="") as file:
            writer = csv.writer(file)
            writer.writerow([*(f"c{n}" for n in range(rows.X.shape[1])), "y"])
            writer.writerows(
                [*x, self.classes[int(y)] if self.classes else y]
                for x, y in zip(rows.X.tolist(), rows.y.tolist(), strict=True)
            )
        part.replace(self._file(k))


@contextmanager
def start_network(model: str, data: str, count: int) -> Iterator[Network]:
    with tempfile.TemporaryDirectory() as folder, Lan(count) as lan, ExitStack() as cleanup:
        network = Network(lan, Path(folder), model, data, cleanup)
        try:
            yield network
        finally:
            for device in network.devices:
                if device.is_up:
                    device.kill()


def _load_data(name: str, model: str) -> tuple[Rows, list[str]]:
    from sklearn.datasets import load_diabetes, load_digits

    data = load_digits() if name == "digits" else load_diabetes()
    classes = [str(c) for c in range(10)] if name == "digits" else []
    return Rows(
        data.data.astype(float), data.target.astype(np.int64 if classes else float)
    ), classes


def _wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "timed out waiting for the devices to connect"
        time.sleep(POLL_INTERVAL_S)


def main() -> None:
    datasets = {model: data for model, data, _, _ in TASKS}
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.secagg", description="Measure one model on real daemons."
    )
    parser.add_argument("model", choices=datasets)
    parser.add_argument("devices", type=int, nargs="+", help="the sizes of the networks")
    options = parser.parse_args()
    if reason := Lan.why_not():
        sys.exit(f"Nothing was measured: {reason}")
    rows = []
    for count in options.devices:
        rows += measure_case(options.model, datasets[options.model], count)
    print_table(rows)


if __name__ == "__main__":
    main()
