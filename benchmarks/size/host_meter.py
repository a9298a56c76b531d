"""The CPU time, resident memory and disk writes of all processes in a network namespace.

They are sampled from /proc, because a daemon in the background is no child of the benchmark.
"""

from __future__ import annotations

import os
import re
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from scenarios.lan import Host

PERIOD_S: Final = 0.04

FORKED_WITHOUT_EXEC: Final = 0x40
"""The flag of a process that still shares the memory of its parent."""

IDLE_SHARE: Final = 0.04
"""The share of a core below which a host is at rest."""


class Cost(NamedTuple):
    """`peak_mb` sums the resident sizes, so shared libraries count once per process."""

    cpu_s: float
    peak_mb: float
    written_mb: float


class HostMeter:
    """Samples one host in a thread until `stop` is called."""

    def __init__(self, host: Host) -> None:
        self._namespace = host.run(["readlink", "/proc/self/ns/net"]).stdout.strip()
        self._cpu_s: dict[str, float] = {}
        self._written_bytes: dict[str, int] = {}
        self._peak_bytes = 0
        self._before = Cost(0.0, 0.0, 0.0)
        self._is_stopped = threading.Event()
        threading.Thread(target=self._watch, daemon=True).start()

    def stop(self) -> None:
        self._is_stopped.set()

    def wait_for_rest(self, quiet_s: float = 5.0) -> None:
        """Wait until the host has been idle for `quiet_s` seconds."""
        while True:
            before_s = self._read_totals().cpu_s
            time.sleep(quiet_s)
            if self._read_totals().cpu_s - before_s < IDLE_SHARE * quiet_s:
                return

    def take_lap(self) -> Cost:
        """Return the cost since the last call."""
        time.sleep(2 * PERIOD_S)
        now = self._read_totals()
        before = self._before
        self._before = now
        self._peak_bytes = 0
        return Cost(now.cpu_s - before.cpu_s, now.peak_mb, now.written_mb - before.written_mb)

    def _read_totals(self) -> Cost:
        cpu_s = sum(self._cpu_s.copy().values())
        written_bytes = sum(self._written_bytes.copy().values())
        return Cost(cpu_s, self._peak_bytes / 1e6, written_bytes / 1e6)

    def _watch(self) -> None:
        while not self._is_stopped.wait(PERIOD_S):
            resident_bytes = 0
            for pid in filter(str.isdigit, os.listdir("/proc")):
                with suppress(OSError, IndexError):  # The process has ended.
                    resident_bytes += self._sample(pid)
            self._peak_bytes = max(self._peak_bytes, resident_bytes)

    def _sample(self, pid: str) -> int:
        """Record the counters of a process on the host, and return its resident bytes."""
        if os.readlink(f"/proc/{pid}/ns/net") != self._namespace:
            return 0
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        if int(fields[6]) & FORKED_WITHOUT_EXEC:
            return 0
        self._cpu_s[pid] = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
        # The counter of the whole process would also include the children that have ended.
        for thread in Path(f"/proc/{pid}/task").iterdir():
            counts = re.findall(r"^write_bytes: (\d+)", (thread / "io").read_text(), re.MULTILINE)
            self._written_bytes[thread.name] = int(counts[0])
        return int(fields[21]) * os.sysconf("SC_PAGE_SIZE")
