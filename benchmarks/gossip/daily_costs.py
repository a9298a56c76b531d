"""The CPU time and disk writes of a gossip task on one of two real daemons, over a day.

    python -m benchmarks.gossip.daily_costs neural|linear

Each device starts with 500 rows of 25 columns. The idle day is extrapolated from `IDLE_S`. For the
busy day, both devices log a row a minute. Updates are measured at the start, in the middle and at
the end of that day, and are counted as often as pacing allows. The temporary folder must be on a
disk, because tmpfs counts no writes.
"""

from __future__ import annotations

import argparse
import math
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import numpy as np
from numpy.typing import NDArray

from peer.core.update_pacing import GROWTH_FRACTION
from scenarios.lan import Lan
from scenarios.testbed.devices import provision_network

from ..logger_costs import DAY_MINUTES, PATIENCE_S, Logger

MODELS: Final = {"neural": ("mlp-regressor", "--auto-tune"), "linear": ("ridge",)}
N_COLUMNS: Final = 25
N_ROWS: Final = 500

N_REPEATS: Final = 3
"""Consecutive updates at each size. Their exchanges, and hence their writes, vary twofold."""

IDLE_S: Final = 240.0
CALM_S: Final = 30.0
"""Seconds after the trainer's exit until the statistics are exchanged at their lowest rate."""


class TableLogger(Logger):
    """A device whose target is a nonlinear function of normally distributed columns."""

    def __init__(self, lan: Lan, number: int, folder: Path) -> None:
        super().__init__(lan, number, folder, days=0)
        self.n_rows = 0
        names = [f"x{k}" for k in range(N_COLUMNS)]
        self.data.write_text(",".join(names) + ",load\n")
        self.grow_to(N_ROWS)

    def grow_to(self, n_rows: int) -> None:
        X = self._generator.normal(size=(n_rows - self.n_rows, N_COLUMNS))
        y = X[:, 0] * X[:, 1] + X[:, 2]
        with self.data.open("a") as file:
            np.savetxt(file, np.column_stack([X, y]), "%.3f", ",")
        self.n_rows = n_rows


def wait_for_rest(devices: Sequence[TableLogger]) -> None:
    """Wait until the trainers have run and exited, and check that the model has converged."""
    deadline = time.monotonic() + PATIENCE_S
    for is_running in (True, False):
        while any(device.list_trainers() for device in devices) != is_running:
            assert time.monotonic() < deadline, devices[0].read_log_tail()
            time.sleep(1.0)
    task = devices[0].read_task()
    assert task["is_settled"], task
    assert round(task["peers"]) == len(devices), task


def measure_growth(devices: Sequence[TableLogger], n_rows: int) -> NDArray[np.float64]:
    """Let every table grow to `n_rows`, and return the first device's costs."""
    before = devices[0].read_costs()
    for device in devices:
        device.grow_to(n_rows)
    wait_for_rest(devices)
    return devices[0].read_costs() - before


def find_next_update(n_rows: int) -> int:
    """Return the length at which a table of `n_rows` is read again."""
    return n_rows + math.ceil(GROWTH_FRACTION * n_rows)


def measure_updates(devices: Sequence[TableLogger]) -> NDArray[np.float64]:
    """Return the costs of all updates of a day with one new row a minute."""
    sizes = [N_ROWS, N_ROWS + DAY_MINUTES // 2, N_ROWS + DAY_MINUTES]
    measured = []
    for n_rows in sizes:
        if n_rows > N_ROWS:
            measure_growth(devices, n_rows)
        repeats = [
            measure_growth(devices, find_next_update(devices[0].n_rows)) for _ in range(N_REPEATS)
        ]
        measured.append(np.mean(repeats, axis=0))
        report(f"an update of {n_rows} rows", measured[-1])
    reads = [N_ROWS]
    while reads[-1] < sizes[-1]:
        reads.append(find_next_update(reads[-1]))
    return np.array([np.interp(reads, sizes, costs).sum() for costs in np.transpose(measured)])


def report(name: str, costs: NDArray[np.float64]) -> None:
    cpu_s, written_mb, sent_mb = costs / (1, 1e6, 1e6)
    print(f"{name}: {cpu_s:.1f} CPU s, {written_mb:.1f} MB written, {sent_mb:.1f} MB sent")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("model", choices=MODELS)
    model = MODELS[parser.parse_args().model]
    with tempfile.TemporaryDirectory() as folder, Lan(2) as lan:
        devices = [TableLogger(lan, number, Path(folder)) for number in range(2)]
        provision_network(devices)
        for device in devices:
            device.start()
            device.wait_until_up()
        creation = ("new", "pumps", "--target", "load", "--privacy", "open", "--model", *model)
        for device, command in zip(devices, (creation, ("accept", "pumps")), strict=True):
            options = ("--data", str(device.data), "--use", "auto", "--yes")
            device.chinwag("task", *command, *options, timeout_s=PATIENCE_S)
        wait_for_rest(devices)
        report("the first training", devices[0].read_costs())

        time.sleep(CALM_S)
        before = devices[0].read_costs()
        time.sleep(IDLE_S)
        idle_day = (devices[0].read_costs() - before) * 60 * DAY_MINUTES / IDLE_S
        report("an idle day", idle_day)
        report("a day with a row a minute", idle_day + measure_updates(devices))


if __name__ == "__main__":
    main()
