"""Compare scenarios with real daemons and with the theory of pairwise averaging.

    python -m benchmarks.scenario_fidelity daemons NAME ...
    python -m benchmarks.scenario_fidelity averaging

`daemons` simulates a bundled scenario with all its seeds, and runs the first seed on real daemons
in network namespaces.

`averaging` writes the protocol of Jelasity, Montresor and Babaoglu (2005) as a choice of partners.
In each cycle, every peer in turn averages with a random other peer. In a large network, the
variance should fall by a factor of 1 / (2 sqrt(e)) per cycle.
"""

from __future__ import annotations

import math
import sys
import tempfile

import numpy as np

from chinwag import Scenario
from scenarios.reporting.result_comparison import estimate
from scenarios.runner import run_cell
from scenarios.scenario import expand_cells, load

PEERS = 32
CYCLES = 3
SEEDS = 8


def compare_backends(name: str) -> None:
    scenario = load(name)
    for cell in expand_cells(scenario):
        real = run_cell(cell, scenario.seeds[0], "lan")[0]
        simulated = ", ".join(f"{run_cell(cell, seed)[0].score:.4f}" for seed in scenario.seeds)
        print(
            f"{name} {cell.name}: daemons {real.score:.4f}, simulated {simulated}; failed checks: {real.faults_found}",
            flush=True,
        )


def schedule_exchanges(rng: np.random.Generator) -> dict[tuple[int, int], list[int]]:
    """Map (peer, round) to its partner. Exchanges without a common peer share a round, which does
    not change their result.
    """
    schedule = {}
    last_rounds = [0] * PEERS
    for _ in range(CYCLES):
        for peer in rng.permutation(PEERS).tolist():
            partner = (peer + int(rng.integers(1, PEERS))) % PEERS
            round = max(last_rounds[peer], last_rounds[partner]) + 1
            last_rounds[peer] = last_rounds[partner] = round
            schedule[peer, round] = [partner]
            schedule[partner, round] = [peer]
    return schedule


def measure_convergence_factor(seed: int) -> float:
    """Return the factor by which the variance falls per cycle. Peers start with unit vectors, which
    stand for all uncorrelated values.
    """
    schedule = schedule_exchanges(np.random.default_rng(seed))

    def train(model, X, y, peer, round):
        if round == 1:
            model["values"][peer] = 1.0

    def score(model, X, y):
        return np.square(model["values"] - 1 / PEERS).sum() / (1 - 1 / PEERS)

    def partners(peer, neighbours, round):
        return schedule.get((peer, round), [])

    scenario = Scenario(
        seeds=[seed],
        data={"source": "iris"},
        peers={"count": PEERS},
        model={"build": lambda: {"values": np.zeros(PEERS)}, "train": train, "score": score},
        algorithm={
            "partners": partners,
            "rounds": max(round for _, round in schedule),
            "train_s": 0.1,
        },
    )
    with tempfile.TemporaryDirectory() as folder:
        return scenario.run(folder).results.cells[0].score ** (1 / CYCLES)


def main(arguments: list[str]) -> None:
    match arguments:
        case ["daemons", *names]:
            for name in names:
                compare_backends(name)
        case ["averaging"]:
            factor = estimate(map(measure_convergence_factor, range(SEEDS)))
            print(
                f"variance per cycle: {factor.text(digits=3)}; published: {1 / (2 * math.sqrt(math.e)):.3f}"
            )
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main(sys.argv[1:])
