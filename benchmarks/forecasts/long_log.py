"""A forecast from a year of readings at one per minute: `python -m benchmarks.forecasts.long_log`.

Three daemons on loopback train the task by secure aggregation. The first has the long log. Its
forecast is timed after its trainer has exited.
"""

from __future__ import annotations

import resource
import statistics
import time
from functools import partial

import numpy as np
import pandas as pd

from peer.local_api.api_client import Control
from scenarios.sources.synthetic_readings import generate_load
from scenarios.testbed.devices import Device, until

from ..loopback import get_task_status, run_command, start_daemons, write_table
from ..processes import list_children, read_rss_mib

DAYS = (365, 10, 10)
RUNS = 5


def make_log(days: int, seed: int) -> pd.DataFrame:
    rng = np.random.default_rng(seed)
    watts = (
        1000 * np.repeat(generate_load(24 * days, rng), 60) * rng.lognormal(0.0, 0.1, 1440 * days)
    )
    times = pd.date_range(end=pd.Timestamp.now().floor("min"), periods=len(watts), freq="min")
    return pd.DataFrame({"time": times, "watts": watts.round(1)})


def time_command(device: Device) -> str:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    durations = []
    for _ in range(RUNS):
        started = time.perf_counter()
        device.chinwag("forecast", "load")
        durations.append(time.perf_counter() - started)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    cpu_s = (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) / RUNS
    return f"{statistics.median(durations):.2f} s ({cpu_s:.2f} s of CPU)"


def measure_memory_mb(pid: int) -> float:
    """Return the resident memory of a daemon and its trainer."""
    return sum(map(read_rss_mib, [pid, *list_children(pid)])) * 2**20 / 1e6


def main() -> None:
    with start_daemons(len(DAYS)) as devices:
        first = devices[0]
        pid = first.pid
        print(f"memory without a task: {measure_memory_mb(pid):.1f} MB")
        files = [
            write_table(device, "log", make_log(days, seed))
            for seed, (device, days) in enumerate(zip(devices, DAYS, strict=True))
        ]
        run_command(
            first,
            "task",
            "new",
            "load",
            "--data",
            files[0],
            "--forecast",
            "watts",
            "--horizon",
            "24h",
            "--yes",
        )
        for device, file in zip(devices[1:], files[1:], strict=True):
            until(partial(get_task_status, device, "load"), device.read_log_tail)
            run_command(device, "task", "accept", "load", "--data", file, "--yes")
        until(
            lambda: "model" in (get_task_status(first, "load")["forecast"] or {}).get("errors", {}),
            first.read_log_tail,
            240,
            1.0,
        )
        until(lambda: not list_children(pid), first.read_log_tail, 120, 1.0)

        started = time.perf_counter()
        n_steps = len(Control.of(first.home).get("/forecast/load")["steps"])
        print(f"GET /forecast, {n_steps:,} steps: {time.perf_counter() - started:.3f} s")
        print(f"chinwag forecast, median of {RUNS}: {time_command(first)}")
        print(f"idle memory: {measure_memory_mb(pid):.1f} MB", flush=True)


if __name__ == "__main__":
    main()
