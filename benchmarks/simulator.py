"""Benchmark of the throughput of the discrete-event simulator and the vectorized engine.

Each case runs single-threaded in its own process and reports CPU time and peak memory. The model is
LDA with 20 features and 4 classes, whose state is 2.5 KB.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from scenarios.sim.simulator import (
    NetworkConditions,
    PeerPlan,
    Simulation,
    World,
    build_task,
    make_member_identity,
)
from scenarios.topology import build_regular_graph
from scenarios.vectorized.engine import average, moments
from scenarios.vectorized.schedule import FullView, meetings

from .table import Row

COLUMNS: Final = 20
CLASSES: Final = ("a", "b", "c", "d")
ROWS_EACH: Final = 10

SIMULATED_PEERS: Final = 1000
EXCHANGES: Final = 100
DEGREE: Final = 8
"""The number of neighbours per peer in the regular topology."""

COMPLETE_GRAPH_S: Final = 50.0
"""The virtual duration of the fully connected case. It gives about 100 exchanges per peer, after
which peers converge and slow down.
"""

VECTORIZED_PEERS: Final = 100_000
ROUNDS: Final = 60


PACE: Final[dict[str, Any]] = {"period_s": 1.0, "sample_every_s": 1000.0}


def measure() -> list[Row]:
    """Measure the CPU time, peak memory and exchange rate of both simulation engines."""
    sparse = _run_in_subprocess("regular", SIMULATED_PEERS)
    complete = _run_in_subprocess("complete", SIMULATED_PEERS)
    vectorized = _run_in_subprocess("vectorized", VECTORIZED_PEERS)
    return [
        Row(
            f"simulator, {SIMULATED_PEERS:,} peers × {EXCHANGES} exchanges of LDA (2.5 KB), {DEGREE} neighbours each",
            _format_cost(sparse),
            "≤ 60 s, ≤ 2 GB",
        ),
        Row("simulator, peer-exchanges per second", _format_rate(sparse), "≥ 3,000"),
        Row(
            f"simulator, {SIMULATED_PEERS:,} peers that can all reach each other, {COMPLETE_GRAPH_S:.0f} periods",
            _format_cost(complete),
            "≤ 60 s, ≤ 2 GB",
        ),
        Row("simulator, peer-exchanges per second", _format_rate(complete), "≥ 3,000"),
        Row(
            f"vectorized engine, {VECTORIZED_PEERS:,} peers × {ROUNDS} rounds of LDA (2.5 KB), including local statistics",
            _format_cost(vectorized),
            "≤ 120 s",
        ),
        Row("vectorized engine, peer-exchanges per second", _format_rate(vectorized)),
    ]


def run_regular_graph(count: int) -> dict[str, float]:
    """Simulate `count` complete nodes on a regular graph until each has committed `EXCHANGES`
    exchanges.
    """
    topology = build_regular_graph(count, DEGREE, np.random.Generator(np.random.PCG64(1)))
    return _time_simulation(
        _build_world(
            count,
            weather=NetworkConditions(topology=topology),
            exchanges=EXCHANGES,
            seconds=1000.0,
            **PACE,
        )
    )


def run_complete_graph(count: int) -> dict[str, float]:
    """Simulate `count` complete nodes on a complete graph, where connections open and close as
    partners are drawn.
    """
    return _time_simulation(_build_world(count, seconds=COMPLETE_GRAPH_S, **PACE))


def _time_simulation(world: World) -> dict[str, float]:
    started = time.process_time()
    outcome = Simulation(world, seed=1).run()
    done = sum(int(peer["exchanges"]) for peer in outcome.peers)
    return {"seconds": time.process_time() - started, "exchanges": done, "mb": _read_peak_mb()}


def run_vectorized(count: int) -> dict[str, float]:
    """Run the vectorized engine for `count` peers, including their local statistics, and return its
    cost and final error.
    """
    world = _build_world(count)
    task = build_task(world, make_member_identity(0))
    started = time.process_time()
    own = moments(task, [peer.rows for peer in world.peers if peer.rows is not None])
    history = average(
        task,
        own,
        list(meetings(count, FullView(count), ROUNDS, seed=1)),
        np.arange(0, count, count // 10),
    )
    seconds = time.process_time() - started
    return {
        "seconds": seconds,
        "exchanges": float(history.exchanges[-1]) * count,
        "mb": _read_peak_mb(),
        "error": float(history.error[-1].max()),
    }


def _build_world(count: int, **fields: Any) -> World:
    random = np.random.Generator(np.random.PCG64(0))
    y = random.integers(0, len(CLASSES), (count, ROWS_EACH))
    X = random.normal(size=(count, ROWS_EACH, COLUMNS)) + 2.0 * np.eye(len(CLASSES), COLUMNS)[y]
    peers = tuple(PeerPlan(f"peer-{k}", Rows(X=X[k], y=y[k])) for k in range(count))
    return World(peers=peers, test=Rows(X=X[0], y=y[0]), classes=CLASSES, **fields)


def _format_cost(metrics: dict[str, float]) -> str:
    return f"{metrics['seconds']:.0f} s of one core, {metrics['mb']:,.0f} MB"


def _format_rate(metrics: dict[str, float]) -> str:
    return f"{metrics['exchanges'] / metrics['seconds']:,.0f}"


def _run_in_subprocess(name: str, count: int) -> dict[str, float]:
    """Run the named case in a single-threaded subprocess and return its measurements."""
    single_thread = dict.fromkeys(
        ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"), "1"
    )
    args = [sys.executable, "-m", "benchmarks.simulator", name, str(count)]
    done = subprocess.run(
        args,
        capture_output=True,
        text=True,
        check=True,
        env={**os.environ, **single_thread},
        cwd=Path(__file__).parents[1],
    )
    metrics: dict[str, float] = json.loads(done.stdout)
    return metrics


def _read_peak_mb() -> float:
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) / 1024
    raise SystemExit("this process has no VmHWM")


if __name__ == "__main__":
    print(
        json.dumps(
            {
                "regular": run_regular_graph,
                "complete": run_complete_graph,
                "vectorized": run_vectorized,
            }[sys.argv[1]](int(sys.argv[2]))
        )
    )
