"""Benchmark of what a day of logging costs a device, on three real daemons in network namespaces.

    python -m benchmarks.logger_costs FOLDER [CELL …]

A cell is named like `ridge-batched-365`: the task, the update policy and the days of readings on
the measured device. The other two devices have a week. The cell `scaling` compares one reading
after ten years and after one. Each result is stored in FOLDER, and is not measured again. The
temporary folder must be on a disk, because tmpfs counts no writes.

A day is extrapolated as 1,440 measured minutes with one reading each, plus the measured update as
often as pacing allows it.
"""

from __future__ import annotations

import json
import math
import re
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import product
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from peer.core.update_pacing import GROWTH_FRACTION
from scenarios.lan import Lan
from scenarios.testbed.devices import Device, provision_network

from .processes import read_cpu_seconds, read_rss_mib

TASKS: Final = {
    "forecast": ["--forecast", "co2", "--horizon", "24h"],
    "ridge": ["--target", "co2", "--model", "ridge"],
    "auto": ["--target", "co2", "--model", "ridge", "--use", "auto"],
    "trees": ["--target", "co2", "--model", "boosted-regressor"],
}
CELLS: Final = [*map("-".join, product(TASKS, ("immediate", "batched"), ("7", "365"))), "scaling"]

DAY_MINUTES: Final = 1440
WEEK_DAYS: Final = 7
PATIENCE_S: Final = 1800.0


class Logger(Device):
    """A device that logs four generated sensors once a minute."""

    def __init__(self, lan: Lan, number: int, folder: Path, days: int) -> None:
        super().__init__(lan.hosts[number], folder / f"home-{number}")
        self.data = folder / f"readings-{number}.csv"
        self.peak_mb = 0.0
        self._lan = lan
        self._number = number
        self._generator = np.random.default_rng(number)
        self._next_minute = int(time.time() // 60) - days * DAY_MINUTES
        self.data.write_text("time,co2,temperature,humidity,light\n")
        for _ in range(days):
            self.append(DAY_MINUTES)

    def append(self, n_rows: int, co2_decimals: int = 0) -> None:
        minutes = self._next_minute + np.arange(n_rows)
        self._next_minute += n_rows
        times = np.datetime_as_string((60 * minutes).astype("datetime64[s]")).tolist()
        cycle = np.outer(np.sin(2 * np.pi * minutes / DAY_MINUTES), [200, 2, 5, 150])
        values = cycle + self._generator.normal(
            [700, 21, 40, 200], [20, 0.2, 1, 10], size=(n_rows, 4)
        )
        with self.data.open("a") as file:
            for moment, (co2, temperature, humidity, light) in zip(
                times, values.tolist(), strict=True
            ):
                file.write(
                    f"{moment},{co2:.{co2_decimals}f},{temperature:.2f},{humidity:.1f},{light:.0f}\n"
                )

    def list_trainers(self) -> list[int]:
        return [
            int(pid)
            for pid in Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text().split()
        ]

    def sample_memory(self) -> None:
        """Update `peak_mb` with the sum of the daemon's and the trainer's own peaks, which need not
        coincide.
        """
        with suppress(OSError, IndexError):  # The trainer is exiting.
            peak_kib = sum(
                _read_counter(pid, "status", "VmHWM") for pid in (self.pid, *self.list_trainers())
            )
            self.peak_mb = max(self.peak_mb, peak_kib * 1024 / 1e6)

    def read_costs(self) -> NDArray[np.float64]:
        """Return the CPU seconds, written bytes and sent bytes so far. Linux adds an ended
        trainer's to those of the daemon.
        """
        written_bytes = sum(
            _read_counter(pid, "io", "write_bytes") for pid in (self.pid, *self.list_trainers())
        )
        return np.array(
            [
                read_cpu_seconds(self.pid, with_children=True),
                written_bytes,
                self._lan.bytes_sent()[self._number],
            ]
        )

    def read_task(self) -> dict[str, Any]:
        return dict(self.status()["tasks"][0])


def _read_counter(pid: int, file: str, name: str) -> int:
    return int(
        re.findall(rf"^{name}:\s*(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)[0]
    )


def _wait(loggers: Sequence[Logger], is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(loggers[0].read_log_tail())
        loggers[0].sample_memory()
        time.sleep(1.0)


def _wait_for_model(loggers: Sequence[Logger], n_earlier_rows: int) -> None:
    """Wait until the trainers have exited, and check that the model has gained rows."""
    _wait(loggers, lambda: not any(logger.list_trainers() for logger in loggers))
    task = loggers[0].read_task()
    assert task["peers"] == len(loggers), task
    assert task["is_current"], task
    assert task["rows_total"] > n_earlier_rows, task


@contextmanager
def _start_fleet(options: Sequence[str], days: Sequence[int]) -> Iterator[list[Logger]]:
    with tempfile.TemporaryDirectory() as folder, Lan(len(days)) as lan:
        loggers = [Logger(lan, number, Path(folder), each) for number, each in enumerate(days)]
        provision_network(loggers)
        for logger in loggers:
            logger.start()
        author, *others = loggers
        author.wait_until_up()
        _wait(loggers, lambda: author.status()["summing_peers"] == len(others))
        author.chinwag(
            "task",
            "new",
            "air",
            *options,
            "--data",
            str(author.data),
            "--yes",
            timeout_s=PATIENCE_S,
        )
        for logger in others:
            logger.chinwag(
                "task", "accept", "air", "--data", str(logger.data), "--yes", timeout_s=PATIENCE_S
            )
        _wait_for_model(loggers, 0)
        yield loggers


def _measure_minutes(loggers: Sequence[Logger], n_minutes: int, n_rows: int) -> NDArray[np.float64]:
    """Append `n_rows` a minute on every device, and return each device's costs per minute."""
    before = np.array([logger.read_costs() for logger in loggers])
    for _ in range(n_minutes):
        for logger in loggers:
            logger.append(n_rows)
        time.sleep(60.0)
    costs: NDArray[np.float64] = np.array([logger.read_costs() for logger in loggers]) - before
    return costs / n_minutes


def _measure_update(loggers: Sequence[Logger], days: int, co2_decimals: int) -> NDArray[np.float64]:
    """Cause one update with new rows from every device, and return its costs on the first."""
    first = loggers[0]
    n_earlier_rows = first.read_task()["rows_total"]
    before = first.read_costs()
    for logger in loggers:
        logger.append(90)
    time.sleep(12.0)
    # Another number of decimals makes a forecast read its whole log, which it otherwise does once a
    # day.
    if days == WEEK_DAYS:
        first.append(15, co2_decimals)
    else:
        first.append(DAY_MINUTES - 90, co2_decimals)
        for logger in loggers:
            logger.chinwag("reload")  # This stands in for the end of the day's wait.
    _wait(loggers, first.list_trainers)
    _wait_for_model(loggers, n_earlier_rows)
    return first.read_costs() - before


def measure_day(task: str, updates: str, days: int) -> dict[str, float]:
    """Return the costs of a day on a device whose log has `days` of readings."""
    with _start_fleet(
        [*TASKS[task], "--updates", updates], [days, WEEK_DAYS, WEEK_DAYS]
    ) as loggers:
        first = loggers[0]
        update = _measure_update(loggers, days, co2_decimals=1)
        if days > WEEK_DAYS:
            # Later updates need more memory than the first, because they load the stored history of
            # released rows.
            update = _measure_update(loggers, days, co2_decimals=2)
        minute = _measure_minutes(loggers, 2, 1)[0]
        assert first.read_task()["unread"]["rows"] == 2
        n_updates = math.ceil(math.log1p(1 / days) / math.log1p(GROWTH_FRACTION))
        cpu_s, written_bytes, sent_bytes = DAY_MINUTES * minute + n_updates * update
        home_bytes = sum(path.stat().st_size for path in first.home.rglob("*") if path.is_file())
        return {
            "minute_cpu_s": minute[0],
            "update_cpu_s": update[0],
            "updates": n_updates,
            "cpu_min": cpu_s / 60,
            "written_mb": written_bytes / 1e6,
            "sent_mb": sent_bytes / 1e6,
            "peak_mb": first.peak_mb,
            "idle_mb": sum(map(read_rss_mib, [first.pid, *first.list_trainers()])) * 2**20 / 1e6,
            "home_mb": home_bytes / 1e6,
            "log_mb": first.data.stat().st_size / 1e6,
        }


def measure_scaling() -> dict[str, float]:
    """Return the CPU time of serving one reading, net of idling, with logs of one year and of
    ten.
    """
    with _start_fleet([*TASKS["forecast"], "--step", "15m"], [WEEK_DAYS, 365, 3650]) as loggers:
        idle = _measure_minutes(loggers, 6, 0)
        _measure_minutes(loggers, 1, 1)  # The first reading loads the table reader.
        _, year_s, decade_s = (_measure_minutes(loggers, 8, 1) - idle)[:, 0]
        return {"year_cpu_s": year_s, "decade_cpu_s": decade_s, "ratio": decade_s / year_s}


def _measure_cell(cell: str) -> dict[str, float]:
    if cell == "scaling":
        return measure_scaling()
    task, updates, days = cell.split("-")
    return measure_day(task, updates, int(days))


def main(arguments: Sequence[str]) -> None:
    if not arguments or not set(arguments[1:]) <= set(CELLS):
        raise SystemExit(
            f"usage: python -m benchmarks.logger_costs FOLDER [CELL …]\ncells: {' '.join(CELLS)}"
        )
    folder = Path(arguments[0])
    folder.mkdir(parents=True, exist_ok=True)
    for cell in arguments[1:] or CELLS:
        path = folder / f"{cell}.json"
        if not path.exists():
            path.write_text(json.dumps(_measure_cell(cell)))
        print(
            cell,
            *(f"{name}={value:.3g}" for name, value in json.loads(path.read_text()).items()),
            flush=True,
        )


if __name__ == "__main__":
    main(sys.argv[1:])
