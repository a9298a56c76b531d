"""Benchmark of daemon memory, the latency of common CLI commands and the installed size."""

from __future__ import annotations

import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np

from peer.daemon.trainer import IDLE_S
from scenarios.lan import Lan
from scenarios.testbed.devices import Device, provision_network, until

from .processes import list_children, read_cpu_seconds, read_rss_mib
from .table import Row

RUNS = 7
CPU_WINDOW_S = 60.0
MODELS = ("lda", "ridge-classifier", "gaussian-nb", "logistic", "svm")


def measure() -> list[Row]:
    """Measure an idle device with five trained tasks and two neighbours, the latency of common
    commands, and the installed size.
    """
    with tempfile.TemporaryDirectory() as folder, Lan(3) as lan:
        ada, *others = devices = [Device(host, Path(folder, host.name)) for host in lan.hosts]
        provision_network(devices)
        for seed, device in enumerate(devices):
            X = np.random.default_rng(seed).normal(size=(2000, 10))
            np.savetxt(
                device.home / "rows.csv",
                np.c_[X, X[:, 0] > X[:, 1]],
                "%g",
                ",",
                header=",".join("abcdefghijy"),
                comments="",
            )
            device.start()
        ada.wait_until_up()
        until(lambda: ada.status()["summing_peers"] == 2, ada.read_log_tail, every_s=0.5)
        for model in MODELS:
            ada.chinwag(
                "task",
                "new",
                model,
                "--model",
                model,
                "--data",
                str(ada.home / "rows.csv"),
                "--target",
                "y",
                "--yes",
            )
            for device in others:
                device.chinwag(
                    "task", "accept", model, "--data", str(device.home / "rows.csv"), "--yes"
                )
        until(
            lambda: all(task["peers"] == 3 for task in ada.status()["tasks"]),
            ada.status,
            every_s=0.5,
        )
        pid = ada.pid
        active = _read_total_rss_mb(pid)
        time.sleep(IDLE_S * 1.5)
        before = read_cpu_seconds(pid, with_children=True)
        time.sleep(CPU_WINDOW_S)
        load = (read_cpu_seconds(pid, with_children=True) - before) / CPU_WINDOW_S
        idle = _read_total_rss_mb(pid)
        times = {args: _time_command(ada, args) for args in ("--help", "status", "peers")}
    rows = [
        Row("RSS of daemon and trainer right after training five tasks", f"{active:.0f} MB"),
        Row("RSS of the idle device", f"{idle:.1f} MB", "≤ 90 MB"),
        Row("CPU use of the idle device", f"{load:.2%} of a core", "< 0.5%"),
    ]
    rows += [
        Row(f"`chinwag {args}`, median of {RUNS}", f"{seconds * 1000:.0f} ms", "≤ 250 ms")
        for args, seconds in times.items()
    ]
    return [*rows, Row("installed size with dependencies", f"{_installed_mb():.0f} MB")]


def _read_total_rss_mb(pid: int) -> float:
    return sum(map(read_rss_mib, [pid, *list_children(pid)])) * 2**20 / 1e6


def _time_command(device: Device, *args: str) -> float:
    durations = []
    for _ in range(RUNS):
        started = time.perf_counter()
        device.chinwag(*args)
        durations.append(time.perf_counter() - started)
    return statistics.median(durations)


def _installed_mb() -> float:
    with tempfile.TemporaryDirectory() as folder:
        root = str(Path(__file__).parents[1])
        args = [
            sys.executable,
            "-m",
            "pip",
            "install",
            "-q",
            "--no-compile",
            "--target",
            folder,
            root,
        ]
        subprocess.run(args, check=True, stdout=subprocess.DEVNULL)
        return sum(f.stat().st_size for f in Path(folder).rglob("*") if f.is_file()) / 1e6
