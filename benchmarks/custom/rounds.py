"""The time, traffic and memory of synchronous rounds without training, with one daemon and one
script process per device.
"""

from __future__ import annotations

import json
import re
import statistics
import subprocess
import sys
import time
from pathlib import Path

import numpy as np

import chinwag
from peer.home.config import Home
from peer.local_api.api_client import Control

from ..processes import read_rss_mib
from ..table import Row

MILLION = 1_000_000


def measure_traffic() -> list[Row]:
    return [
        Row(
            "bytes sent per device and round, 16 devices",
            f"{run_rounds(16, MILLION, 5)['traffic']:.2f} × the model",
            "≤ 1.1",
        )
    ]


def measure_large_model() -> list[Row]:
    result = run_rounds(4, 25 * MILLION, 6)
    return [
        Row(
            "round of 25 million parameters, 4 devices",
            f"{result['seconds']:.2f} s",
            "≤ 25 × the round of 1 million",
        ),
        Row(
            "the daemon's extra peak memory, with outer momentum",
            f"{result['memory']:.2f} × the model",
            "≤ 3",
        ),
    ]


def run_rounds(devices: int, size: int, rounds: int) -> dict[str, float]:
    """Return the median round time, the traffic and the extra memory, each for the device on which
    it is highest.
    """
    from chinwag.custom_models.local_test_network import run_scripts, start_local_peers

    lines: list[str] = []
    with start_local_peers(devices) as peers:
        run_scripts(
            peers, [sys.executable, "-m", __name__, str(size), str(rounds)], {}, lines.append
        )
    results = [json.loads(line.partition("|")[2]) for line in lines]
    return {name: max(result[name] for result in results) for name in results[0]}


def count_sent_bytes(control: Control) -> int:
    """Return the kernel's count of the bytes that a daemon has sent to other peers, including
    TLS.
    """
    sockets = subprocess.run(
        ["ss", "-tinpOH", f"sport != :{control.port}"], capture_output=True, text=True, check=True
    ).stdout
    return sum(map(int, re.findall(rf"pid={control.pid},.*?bytes_acked:(\d+)", sockets)))


def run_script(size: int, rounds: int) -> None:
    control, model = Control.of(Home.find().path), {"weights": np.zeros(size, np.float32)}
    idle_mib = read_rss_mib(control.pid)
    change = np.random.default_rng().random(size, np.float32)
    starts = []
    with chinwag.participate(
        "benchmark", model, optimizer="momentum", bits=16, verbose=False
    ) as run:
        for current in run.rounds(rounds):
            if current.number == 2:  # The first round also distributes the initial weights.
                sent_before = count_sent_bytes(control)
            starts.append(time.perf_counter())
            model["weights"] += change
            current.submit(examples=100)
    peak_kib = int(
        re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{control.pid}/status").read_text())[0]
    )
    traffic = (count_sent_bytes(control) - sent_before) / (rounds - 1)
    memory = (peak_kib - 1024 * idle_mib) * 1024
    print(
        json.dumps(
            {
                "seconds": statistics.median(np.diff(starts[1:])),
                "traffic": traffic / size / 4,
                "memory": memory / size / 4,
            }
        )
    )


if __name__ == "__main__":
    run_script(*map(int, sys.argv[1:]))
