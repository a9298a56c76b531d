"""Helpers that read the memory use and CPU time of other processes from /proc on Linux."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path


def read_rss_mib(pid: int) -> float:
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) / 1024
    raise SystemExit(f"process {pid} has no VmRSS")


def read_cpu_seconds(pid: int, *, with_children: bool = False) -> float:
    """Return a process's CPU time in seconds. If `with_children` is true, include its running and
    terminated descendants.
    """
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    seconds = sum(map(int, fields[11 : 15 if with_children else 13])) / os.sysconf("SC_CLK_TCK")
    if with_children:
        seconds += sum(read_cpu_seconds(child, with_children=True) for child in list_children(pid))
    return seconds


def list_children(pid: int) -> list[int]:
    pids = subprocess.run(
        ["ps", "-o", "pid=", "--ppid", str(pid)], capture_output=True, text=True, check=False
    ).stdout.split()
    return [int(p) for p in pids]
