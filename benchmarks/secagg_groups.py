"""Benchmark of grouped secure aggregation: the virtual time until a network larger than one cohort
shares one model.

It runs in the simulator with LDA on four features, three classes and 40 rows per device. In the
churn case with 100 devices, 15 join late, 15 crash and 40 change their data within one minute, and
the models are inspected a minute later. `python -m benchmarks.secagg_groups 1000` runs the churn
case with the given number of devices and prints its progress.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Final

from peer.core.events import RowsChanged
from protocol.cards.tasks import Thresholds
from protocol.secagg.cohort import MAX_COHORT_SIZE
from protocol.secagg.masking import hash_arrays
from scenarios.sim.host import SimulatedHost
from scenarios.sim.simulator import PeerPlan, Simulation, World
from scenarios.soak import generate_rows, make_secagg_card

from .table import Row

VIEW: Final = 512
"""The maximum number of neighbours per device, which matches the daemon's default."""

SMALL_VIEW: Final = 90

POLL_INTERVAL_S: Final = 0.5
TIMEOUT_S: Final = 30.0

DIE_AT_S: Final = 15.0
LATE_S: Final = (20.0, 50.0)
"""The time interval during which late devices join."""

CHANGED_S: Final = (50.0, 75.0)
"""The time interval during which devices change their data."""

INSPECT_AT_S: Final = 135.0
REPORT_INTERVAL_S: Final = 5.0


def measure() -> list[Row]:
    runs = [(100, VIEW), (200, VIEW), (200, SMALL_VIEW)]
    results = [
        Row(
            f"{count} devices, view size {view}: time to one global model",
            _measure_convergence(count, view),
        )
        for count, view in runs
    ]
    return [
        *results,
        Row(
            "100 devices, of which 15 join late, 15 crash and 40 change their data",
            _measure_churn(100),
        ),
    ]


def _build_simulation(count: int, view: int, late: int = 0) -> Simulation:
    joins_at = [0.0] * (count - late) + _space_evenly(LATE_S, late)
    peers = tuple(
        PeerPlan(f"peer-{k}", generate_rows(k, 40, "lda"), joins_at=at)
        for k, at in enumerate(joins_at)
    )
    card = replace(make_secagg_card("lda"), thresholds=Thresholds(1, MAX_COHORT_SIZE))
    simulation = Simulation(
        World(
            peers=peers,
            test=generate_rows(99, 60, "lda"),
            classes=("a", "b", "c"),
            card=card,
            view=view,
            lost_after_s=15.0,
        ),
        1,
    )
    for host, plan in zip(simulation.hosts, peers, strict=True):
        simulation.queue.at(plan.joins_at, simulation.start, (host,))
    return simulation


def _space_evenly(between: tuple[float, float], count: int) -> list[float]:
    first, last = between
    return [first + (last - first) * k / count for k in range(count)]


def _collect_models(simulation: Simulation) -> set[tuple[int, bytes]]:
    """Return the distinct models in use on running devices, as (number of contributors, digest)
    pairs.
    """
    results = [
        host.disk.results.get((simulation.task_id, "statistics"))
        for host in simulation.hosts
        if host.is_up
    ]
    return {
        (round(r.facts["peers"]), hash_arrays(r.arrays)) if r is not None else (0, b"")
        for r in results
    }


def _measure_convergence(count: int, view: int) -> str:
    simulation = _build_simulation(count, view)
    while simulation.queue.now < TIMEOUT_S:
        simulation.queue.run(simulation.queue.now + POLL_INTERVAL_S)
        if len(models := _collect_models(simulation)) == 1 and next(iter(models))[0] == count:
            return f"after {simulation.queue.now:.1f} s, {sum(simulation.network.bytes_sent) / count / 1000:,.0f} KB sent per device"
    return f"after {TIMEOUT_S:.0f} s, {_describe_models(simulation)}"


def _measure_churn(count: int, report: Callable[[str], None] = lambda message: None) -> str:
    late, changed = count * 15 // 100, count * 40 // 100
    simulation, rng = _build_simulation(count, VIEW, late), Random(1)

    def die(host: SimulatedHost) -> None:
        host.power_off(is_silent=True)

    def change(host: SimulatedHost) -> None:
        host.trainer.keep(0.5)
        host.feed(RowsChanged(simulation.task_id))

    dead = rng.sample(simulation.hosts[: count - late], late)
    for host in dead:
        simulation.queue.at(DIE_AT_S, die, (host,))
    for at, host in zip(
        _space_evenly(CHANGED_S, changed),
        rng.sample([h for h in simulation.hosts if h not in dead], changed),
        strict=True,
    ):
        simulation.queue.at(at, change, (host,))
    while simulation.queue.now < INSPECT_AT_S:
        simulation.queue.run(simulation.queue.now + REPORT_INTERVAL_S)
        report(
            f"{simulation.queue.now:.0f} of {INSPECT_AT_S:.0f} virtual seconds: {_describe_models(simulation)}"
        )
    return _describe_models(simulation)


def _describe_models(simulation: Simulation) -> str:
    running = sum(host.is_up for host in simulation.hosts)
    models = sorted(_collect_models(simulation), reverse=True)
    if len(models) > 1:
        return f"{running} running devices use {len(models)} models; the largest has {models[0][0]} contributors"
    return f"{running} running devices use one model with {models[0][0]} contributors"


if __name__ == "__main__":
    gc.disable()  # The collector would repeatedly scan the long-lived simulated devices.
    print(_measure_churn(int(sys.argv[1]), lambda line: print(line, file=sys.stderr, flush=True)))
