"""Benchmark of a daemon that exchanges with a peer while it is flooded by a hundred hostile
connections.

The goals are at most 64 MiB of extra memory, at most twice the exchange latency, normal CPU use
within 5 s of the flood's end, and every refusal counted by reason. The attackers connect over
loopback, where only the global limits apply and the per-address limits do not. They run at low
priority, since remote attackers would not compete for the daemon's CPU.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
import time
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from peer.client import subprocesses
from peer.demo.peer_processes import READY_TIMEOUT_S, DemoNetwork, DemoPeer
from peer.home.config import Home, load_config, save_config
from peer.local_api.api_client import Control

from .attackers import KINDS
from .processes import read_cpu_seconds, read_rss_mib
from .table import Row

ATTACKERS: Final = 100
BASELINE_S: Final = 8.0
FLOOD_S: Final = 8.0
IDLE_S: Final = 5.0
"""The time within which CPU use must return to its baseline after a flood."""

PERIOD_S: Final = 0.1

IDLE_SLACK: Final = 0.15
"""The fraction of a core above the baseline that still counts as recovered, which allows for noise
on a busy machine.
"""

MAX_EXTRA_MIB = 64.0
"""The maximum extra memory during a flood, which equals the cost of one neighbour with a state of
the maximum size.
"""


@dataclass(frozen=True, slots=True)
class FloodResult:
    """The measured effect of one kind of flood on the daemon's memory, latency, throughput and CPU
    use.
    """

    kind: str
    connections: int
    more_mib: float
    calm_ms: float
    flood_ms: float
    calm_per_s: float
    flood_per_s: float
    cpu_share: float
    idle_after_s: float | None
    refused: dict[str, int]

    @property
    def slowdown(self) -> float:
        return self.flood_ms / self.calm_ms

    def row(self) -> Row:
        idle = "more than 5" if self.idle_after_s is None else f"{self.idle_after_s:.0f}"
        counted = (
            ", ".join(
                f"{n:,} {reason}" for reason, n in sorted(self.refused.items(), key=lambda i: -i[1])
            )
            or "none"
        )
        measured = (
            f"{self.connections:,} connections; {self.more_mib:+.0f} MiB; exchange {self.calm_ms:.0f} → {self.flood_ms:.0f} ms "
            f"({self.slowdown:.1f}×), {self.calm_per_s:.1f} → {self.flood_per_s:.1f} a second; {self.cpu_share:.0%} of a core; "
            f"idle after {idle} s; refused: {counted}"
        )
        return Row(
            f"flood: {self.kind.replace('_', ' ')}", measured, "≤ 64 MiB, ≤ 2×, ≤ 5 s, counted"
        )


def measure() -> list[Row]:
    """Run each kind of flood and return one result row for each."""
    return [flood(kind).row() for kind in KINDS]


def flood(
    kind: str,
    *,
    attackers: int = ATTACKERS,
    seconds: float = FLOOD_S,
    calm_s: float = BASELINE_S,
    awaited: Collection[str] = (),
    patience_s: float = IDLE_S,
) -> FloodResult:
    """Start two daemons that exchange with each other, flood one of them for `seconds` and measure
    the effect.

    On a busy machine the attackers may barely run. The flood is therefore repeated, for at most
    `patience_s` seconds, until the daemon has counted every refusal reason in `awaited`. The same
    timeout applies to CPU recovery.
    """
    with DemoNetwork(
        ["ada", "bob"], [[0, 1, 2, 3, 4], [5, 6, 7, 8, 9]], "logistic", False
    ) as network:
        network.create_homes()
        for peer in network.peers:
            home = Home(peer.home)
            config = load_config(home)
            save_config(
                home,
                msgspec.structs.replace(
                    config, peer=msgspec.structs.replace(config.peer, period_s=PERIOD_S)
                ),
            )
            peer.start()
        network.write_datasets()
        network.start_task()
        return _measure_flood(
            network.peers[0], kind, attackers, seconds, calm_s, awaited, patience_s
        )


def _measure_flood(
    peer: DemoPeer,
    kind: str,
    attackers: int,
    seconds: float,
    calm_s: float,
    awaited: Collection[str],
    patience_s: float,
) -> FloodResult:
    assert peer.process is not None
    pid, control, log = peer.process.pid, Control.of(peer.home), peer.home / "daemon.log"
    _wait_for_exchanges(log)
    if kind == "guessing":
        control.post("/invites", {"ttl_s": 600, "may_invite": False})
    before, cpu, started = time.time(), read_cpu_seconds(pid), time.monotonic()
    time.sleep(calm_s)
    baseline_share = (read_cpu_seconds(pid) - cpu) / (time.monotonic() - started)
    memory, refused = read_rss_mib(pid), control.get("/status")["refused"]

    args = [
        sys.executable,
        "-m",
        "benchmarks.attackers",
        kind,
        "127.0.0.1",
        str(control.get("/status")["port"]),
    ]
    root = str(Path(__file__).parents[1])
    flooding = time.time()
    peak_mib, connections, cpu, started = memory, 0, read_cpu_seconds(pid), time.monotonic()
    # Attackers that must provoke a rejection cannot wait for an idle core.
    niceness = "5" if awaited else "19"
    while True:
        attack = subprocess.Popen(
            ["nice", "-n", niceness, *args, str(seconds), str(attackers), str(peer.home)],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            cwd=root,
            env=subprocesses.environment(),
        )
        # On a busy machine, a short attempt can end before any handshake does.
        seconds = min(2 * seconds, 30.0)
        while attack.poll() is None:
            peak_mib = max(peak_mib, read_rss_mib(pid))
            time.sleep(0.1)
        assert attack.stdout is not None
        connections += json.loads(attack.stdout.read())["connections"]
        counted = control.get("/status", timeout_s=30.0)["refused"]
        is_flooded = connections >= attackers and all(
            counted.get(reason, 0) > refused.get(reason, 0) for reason in awaited
        )
        if is_flooded or time.monotonic() > started + patience_s:
            break
    share = (read_cpu_seconds(pid) - cpu) / (time.monotonic() - started)
    ended = time.time()
    idle_after_s = _wait_until_idle(pid, baseline_share + IDLE_SLACK, patience_s)
    counted = control.get("/status", timeout_s=30.0)["refused"]
    baseline = _read_exchange_durations(log, before, flooding)
    under_flood = _read_exchange_durations(log, flooding, ended)
    return FloodResult(
        kind,
        connections,
        peak_mib - memory,
        1000 * statistics.median(baseline),
        1000 * statistics.median(under_flood) if under_flood else float("inf"),
        len(baseline) / (flooding - before),
        len(under_flood) / (ended - flooding),
        share,
        idle_after_s,
        {
            reason: n - refused.get(reason, 0)
            for reason, n in counted.items()
            if n > refused.get(reason, 0)
        },
    )


def _wait_for_exchanges(log: Path) -> None:
    deadline = time.monotonic() + READY_TIMEOUT_S
    while len(_read_exchange_durations(log, 0.0, float("inf"))) < 10:
        if time.monotonic() > deadline:
            raise SystemExit(f"{log}: no exchanges within {READY_TIMEOUT_S:.0f} s")
        time.sleep(0.2)


def _read_exchange_durations(log: Path, since: float, until: float) -> list[float]:
    """Return the durations, in seconds, of the exchanges committed between `since` and `until`."""
    lines = [
        json.loads(line) for line in log.read_text().splitlines() if '"exchange.committed"' in line
    ]
    return [line["seconds"] for line in lines if since <= line["at"] < until]


def _wait_until_idle(pid: int, share: float, patience_s: float) -> float | None:
    """Return the seconds until CPU use over a full second is at most `share` of a core, or None on
    timeout.
    """
    for second in range(1, round(patience_s) + 1):
        cpu, started = read_cpu_seconds(pid), time.monotonic()
        time.sleep(1.0)
        if (read_cpu_seconds(pid) - cpu) / (time.monotonic() - started) <= share:
            return float(second)
    return None
