"""How much of a fleet's data the model holds while its devices come and go, in the simulator.

    python -m benchmarks.absent_devices {fleet,loggers,restarts} [--seeds N] [--days D] [--updates POLICY]

    fleet       20 devices with fixed files, each online 30 % of the time
    loggers     8 devices, each online half the time, that append rows every hour
    restarts    8 devices train trees over slow links, while one restarts every minute

Online periods are log-normal with a median of 30 minutes. The simulator also checks every carried total against its snapshots.
"""

from __future__ import annotations

import argparse
import math
from random import Random
from typing import Final

import numpy as np

from peer.core import events as ev
from peer.core.events import TaskId
from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit
from peer.worker.jobs import fit_local_model
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.tasks import UPDATE_POLICIES
from scenarios import scenario
from scenarios.sim.secagg_test_network import DAY_S, MIN_ROWS, Consortium, Device
from scenarios.sim.simulator import Simulation

HOUR_S: Final = 3600.0
MEDIAN_ONLINE_S: Final = 1800.0

RESTART_SCENARIO: Final = """
[data]
source = "breast_cancer"
[peers]
count = 8
[network]
latency_ms = 150
bytes_per_s = 178571
[protocol]
model = "boosted-classifier"
privacy = "sums"
min_rows = 20
[stop]
seconds = 300
sample_every_s = 300
"""


class Fleet:
    """One ridge task among devices that sleep independently. A device accepts the task when it first hears of it."""

    def __init__(self, size: int, online: float, updates: str, seed: int) -> None:
        self.world = Consortium(size, seed)
        self._online = online
        self._random = Random(f"fleet/{seed}")
        author, *others = self.world.devices
        for device in others:
            if self._random.random() > online:
                device.power_off(is_silent=False)
        self.task: TaskId = self.world.create_task(self.world.online, updates, wait_for_absent=DEFAULT_WAIT_FOR_ABSENT_S)
        self._card = author.disk.tasks[self.task].card
        for device in self.world.devices:
            self._schedule_switch(device)

    def _schedule_switch(self, device: Device) -> None:
        duration_s = self._random.lognormvariate(math.log(MEDIAN_ONLINE_S), 1.0)
        if not device.is_up:
            duration_s *= (1.0 - self._online) / self._online
        self.world.queue.after(duration_s, self._switch, (device,))

    def _switch(self, device: Device) -> None:
        if device.is_up:
            device.power_off(is_silent=False)
        else:
            self.world.wake(device)
            if len(self.world.online) > 1 and not device.has_accepted(self.task):
                device.feed(ev.AddTask(self._card))
                device.feed(ev.AcceptTask(self.task))
        self._schedule_switch(device)

    def get_newest_statistics(self) -> dict[str, np.ndarray]:
        """Return the statistics of the newest model on any device."""
        results = [device.disk.results.get((self.task, "statistics")) for device in self.world.devices]
        return dict(max((result for result in results if result is not None), key=lambda result: result.epoch).arrays)

    def count_devices(self) -> int:
        return round(1.0 / float(self.get_newest_statistics()["starter"]))

    def count_drops(self) -> int:
        """Count the updates that held fewer devices than the one before."""
        sizes = {facts["number"]: facts["devices"] for _, _, kind, facts in self.world.events if kind == "sum.added"}
        ordered = [sizes[number] for number in sorted(sizes)]
        return int((np.diff(ordered) < 0).sum())

    def measure_error(self) -> float:
        """Return the largest difference between the predictions of the newest model and of a fit on all devices' rows."""
        tables = [device.rows for device in self.world.devices]
        pooled = Rows(np.concatenate([rows.X for rows in tables]), np.concatenate([rows.y for rows in tables]))
        card = self.world.tasks[self.task]
        federated = fit(card, self.get_newest_statistics(), None).predict(pooled.X)
        return float(np.abs(federated - fit_local_model(card, pooled).predict(pooled.X)).max())


def measure_fleet(updates: str, seed: int, days: float) -> str:
    fleet = Fleet(20, 0.3, updates, seed)
    fleet.world.run(days * DAY_S)
    return f"{fleet.count_devices()} of 20 devices, {fleet.measure_error():.1e} from the pooled fit"


def measure_loggers(updates: str, seed: int, days: float) -> str:
    fleet = Fleet(8, 0.5, updates, seed)
    for _ in range(round(24 * days)):
        for device in fleet.world.devices:
            fleet.world.edit(device, add=MIN_ROWS)
        fleet.world.run(HOUR_S)
    rows = float(fleet.get_newest_statistics()["rows"]) * fleet.count_devices()
    share = rows / sum(len(device.rows) for device in fleet.world.devices)
    return f"{share:.1%} of all rows, {fleet.count_drops()} updates dropped a device"


def time_trees(seed: int, *, is_disturbed: bool) -> float:
    """Return the simulated seconds until the first device has the trees, or infinity."""
    text = RESTART_SCENARIO
    if is_disturbed:
        text += "".join(f'[[fault]]\nkind = "restart"\nat_s = {at}\nuntil_s = {at + 5}\npeers = [7]\n' for at in range(6, 290, 60))
    world = scenario.build_world(scenario.expand_cells(scenario.parse(text, "restarts"))[0], seed)
    trace = Simulation(world, seed).run().trace
    return min((event["at"] for event in trace if event["kind"] == "sum.added"), default=math.inf)


def main() -> None:
    parser = argparse.ArgumentParser(description="Measure secure aggregation among devices that come and go.")
    parser.add_argument("situation", choices=("fleet", "loggers", "restarts"))
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--days", type=float, help="simulated days (default: 2 for fleet, 30 for loggers)")
    parser.add_argument("--updates", choices=UPDATE_POLICIES, default="batched")
    options = parser.parse_args()
    for seed in range(1, options.seeds + 1):
        if options.situation == "fleet":
            result = measure_fleet(options.updates, seed, options.days or 2)
        elif options.situation == "loggers":
            result = measure_loggers(options.updates, seed, options.days or 30)
        else:
            result = f"{time_trees(seed, is_disturbed=True):.0f} s with restarts, {time_trees(seed, is_disturbed=False):.0f} s without"
        print(f"seed {seed}: {result}", flush=True)


if __name__ == "__main__":
    main()
