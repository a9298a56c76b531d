"""The disk writes and the memory of a daemon that trains user-defined models.

Three real daemons run in network namespaces. Each function takes the source tree that the daemons
and the scripts import, so that an earlier release can be measured in the same way.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from scenarios.lan import Host, Lan
from scenarios.testbed.devices import Device, provision_network, until

N_DEVICES: Final = 3
ROUND_S: Final = 5.0
DAY_S: Final = 86_400
SMALL_MODEL_VALUES: Final = 1_000_000
SMALL_MODEL_BYTES: Final = 4 * SMALL_MODEL_VALUES
LARGE_MODEL_VALUES: Final = 11_000_000

WARM_UP_ROUNDS: Final = 2
MEASURED_ROUNDS: Final = 16

MIN_PAUSE_S: Final = 0.2
"""The time without writes after which a checkpoint is taken to be complete."""

REST_S: Final = 20.0
"""The pause before memory is read. A daemon keeps a model for some seconds after its last use."""

SCRIPT: Final = """
import sys, time
import numpy as np
import chinwag

name, protocol = sys.argv[1:3]
size, rounds, round_s = int(sys.argv[3]), int(sys.argv[4]), float(sys.argv[5])
options = {"protocol": protocol, "home": sys.argv[6], "verbose": False}
if name.endswith("monitored"):
    options["monitor"] = "loss"  # It falls in every round, so the best model always changes.
if protocol == "synchronous":
    options["optimizer"] = "damped-momentum"  # PyTorch modules get this one.
model = {"weights": np.zeros(size, np.float32)}
step = np.random.default_rng().normal(0, 0.01, size).astype(np.float32)
with chinwag.participate(name, model, **options) as run:
    for current in run.rounds(rounds):
        print(current.number, flush=True)
        model["weights"] += step
        time.sleep(round_s)
        current.submit(examples=100, metrics={"loss": 1 / current.number})
"""

COUNT_SAVES: Final = """
import sys
from peer.core.custom_models import checkpoints

if hasattr(checkpoints, "SaveSchedule"):
    schedule = checkpoints.SaveSchedule()
    saves = 0
    while schedule.due <= 86_400:
        schedule.record_save(int(sys.argv[1]), schedule.due)
        saves += 1
    print(saves)
"""
"""A program that runs a source tree's schedule of checkpoints for a day, and prints their number.
It prints nothing for a release that saves at a constant rate.
"""


@dataclass(frozen=True, slots=True)
class DayOfWrites:
    """The gigabytes that one daemon writes in a day, extrapolated from a short run.

    `other_gb` covers the database, the audit log and the daemon's log.
    """

    checkpoints_gb: float
    other_gb: float

    @property
    def total_gb(self) -> float:
        return self.checkpoints_gb + self.other_gb


@dataclass(frozen=True, slots=True)
class DailyWrites:
    masked: DayOfWrites
    gossip: DayOfWrites


def measure_daily_writes(tree: Path, *, is_monitored: bool = False) -> DailyWrites:
    """Estimate a daemon's writes in a day of training a 4 MB model in rounds of 5 s.

    The kernel counts the bytes that the daemon writes during some rounds at that pace. The
    checkpoints among them are replaced by those that the tree's schedule gives for a whole day, and
    the rest grows in proportion to the rounds. The file system's own journal is not counted.
    With `is_monitored`, every checkpoint comes with a new best model.
    """
    with _start_network(tree) as devices:
        masked = _measure_day(tree, devices, "synchronous", is_monitored)
        gossip = _measure_day(tree, devices, "gossip", is_monitored)
    return DailyWrites(masked, gossip)


def measure_resting_memory_mb(tree: Path) -> float:
    """Return a daemon's megabytes after three finished masked tasks of 44 MB.

    The figure is the resident memory that the system cannot reclaim, so it omits program files.
    """
    with _start_network(tree) as devices:
        for name in ("first", "second", "third"):
            arguments = [name, "synchronous", str(LARGE_MODEL_VALUES), "2", "0"]
            _wait_for_scripts(_start_scripts(devices, arguments))
        time.sleep(REST_S)
        status = Path(f"/proc/{devices[0].pid}/status").read_text()
    sizes_kib = re.findall(r"Rss(?:Anon|Shmem):\s+(\d+)", status)
    return sum(map(int, sizes_kib)) * 1024 / 1e6


def _measure_day(
    tree: Path, devices: Sequence[Device], protocol: str, is_monitored: bool
) -> DayOfWrites:
    device = devices[0]
    earlier_files = set(device.home.glob("checkpoints/*.latest"))
    # The final model is written after the measurement.
    rounds = WARM_UP_ROUNDS + MEASURED_ROUNDS + 2
    name = f"{protocol}-monitored" if is_monitored else protocol
    arguments = [name, protocol, str(SMALL_MODEL_VALUES), str(rounds), str(ROUND_S)]
    scripts = _start_scripts(devices, arguments)
    _wait_for_rounds(scripts[0], WARM_UP_ROUNDS + 1)
    first_bytes = _read_written_bytes(device.pid)
    _wait_for_rounds(scripts[0], MEASURED_ROUNDS)
    written_bytes = _read_written_bytes(device.pid) - first_bytes
    [path] = set(device.home.glob("checkpoints/*.latest")) - earlier_files
    size_bytes = path.stat().st_size
    if is_monitored:
        size_bytes += path.with_suffix(".best").stat().st_size
    _wait_for_scripts(scripts)

    # Each file holds whole copies of the model, and all other writes together are far smaller.
    other_bytes = written_bytes % SMALL_MODEL_BYTES
    assert other_bytes < SMALL_MODEL_BYTES / 2, "a checkpoint overlapped an end of the measurement"
    # No release saves more than once in 5 s, but a busy computer makes the rounds longer.
    saves = min((written_bytes - other_bytes) / size_bytes, MEASURED_ROUNDS)
    factor = DAY_S / ROUND_S / MEASURED_ROUNDS
    daily_saves = _count_scheduled_saves(tree, size_bytes) or saves * factor
    return DayOfWrites(daily_saves * size_bytes / 1e9, other_bytes * factor / 1e9)


def _count_scheduled_saves(tree: Path, size_bytes: int) -> int | None:
    command = [sys.executable, "-P", "-c", COUNT_SAVES, str(size_bytes)]
    output = subprocess.check_output(command, env=_build_environment(tree), text=True)
    return int(output) if output else None


def _read_written_bytes(pid: int) -> int:
    """Return the bytes that a process has caused to be written to disk, once it pauses."""
    previous = -1
    while True:
        counters = Path(f"/proc/{pid}/io").read_text().split()
        written = int(counters[counters.index("write_bytes:") + 1])
        if written == previous:
            return written
        previous = written
        time.sleep(MIN_PAUSE_S)


class _TreeHost:
    """A host of the virtual LAN whose processes import Chinwag from the source tree `tree`."""

    def __init__(self, host: Host, tree: Path) -> None:
        self.name = host.name
        self._host = host
        self._tree = tree

    def popen(self, argv: Sequence[str], **kw: Any) -> subprocess.Popen[Any]:
        kw["env"] = _build_environment(self._tree)
        return self._host.popen(argv, **kw)

    def run(self, argv: Sequence[str], **kw: Any) -> subprocess.CompletedProcess[str]:
        kw["env"] = _build_environment(self._tree)
        return self._host.run(argv, **kw)


def _build_environment(tree: Path) -> dict[str, str]:
    return os.environ | {"PYTHONPATH": str(tree.resolve())}


@contextmanager
def _start_network(tree: Path) -> Iterator[list[Device]]:
    # The kernel counts no writes to a file system in memory, which /tmp often is.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, Lan(N_DEVICES) as lan:
        devices = [Device(_TreeHost(host, tree), Path(folder, host.name)) for host in lan.hosts]
        provision_network(devices)
        for device in devices:
            device.start()
            device.wait_until_up()
        yield devices


def _start_scripts(devices: Sequence[Device], arguments: list[str]) -> list[subprocess.Popen[str]]:
    """Start a script on each device. The first creates the task, and the others accept it."""
    scripts: list[subprocess.Popen[str]] = []
    for device in devices:
        if scripts:
            _accept_task(device, arguments[0])
        command = [sys.executable, "-P", "-c", SCRIPT, *arguments, str(device.home)]
        scripts.append(device.host.popen(command, stdout=subprocess.PIPE, text=True))
    return scripts


def _accept_task(device: Device, name: str) -> None:
    until(
        lambda: device.chinwag("task", "accept", name, "--yes", code=None).code == 0,
        device.read_log_tail,
    )


def _wait_for_rounds(script: subprocess.Popen[str], count: int) -> None:
    """Wait until a script has started `count` more rounds."""
    assert script.stdout is not None
    for _ in range(count):
        assert script.stdout.readline(), "a training script has ended early"


def _wait_for_scripts(scripts: Sequence[subprocess.Popen[str]]) -> None:
    for script in scripts:
        script.communicate(timeout=300)
        assert script.returncode == 0, "a training script has failed"
