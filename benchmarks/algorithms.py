"""Measure the bundled decentralized algorithms and the simulator that runs them.

python -m benchmarks.algorithms papers    repeat four published comparisons on the digits
python -m benchmarks.algorithms scale     time gossip learning with 100 and 5,000 peers
python -m benchmarks.algorithms protocol  time Chinwag's own gossip with 50 and 1,000 peers
"""

from __future__ import annotations

import resource
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import product
from statistics import fmean

import numpy as np

from chinwag import Scenario
from scenarios.algorithms.simulation import AlgorithmSimulation
from scenarios.bundled.algorithms import softmax_model
from scenarios.experiments.local_training import build_training
from scenarios.experiments.user_code import load_functions
from scenarios.reporting.result_comparison import estimate
from scenarios.runner import run_cell
from scenarios.scenario import BUILTIN_DIRECTORY, build_world, expand_cells, partition_dataset
from scenarios.sim.inputs_and_results import Outcome

Table = Mapping[str, object]

LIBRARY = BUILTIN_DIRECTORY / "algorithms"
MODEL = {name: f"{LIBRARY}/softmax_model.py:{name}" for name in ("build", "train", "score")}
GOSSIP_LEARNING = f"{LIBRARY}/subsampled_gossip.py:SubsampledGossip"
TUNING_SEED = 0
SEEDS = (1, 2, 3, 4, 5)
LEARNING_RATES = (0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0)
PAIRS = 3
SCALE_ROUNDS = 10
ROWS_PER_PEER = 3
TEST_ROWS = 500


@dataclass(frozen=True, slots=True)
class Method:
    """One side of a comparison: an algorithm of the library on a graph of 16 peers."""

    label: str
    peer: str
    topology: object
    rounds: int = 60
    has_local_momentum: bool = False
    consensus_rates: tuple[float | None, ...] = (None,)


@dataclass(frozen=True, slots=True)
class Rates:
    learning: float
    consensus: float | None

    def __str__(self) -> str:
        return ", ".join(f"{rate:g}" for rate in (self.learning, self.consensus) if rate)


BINARY_TREE = [((node - 1) // 2, node) for node in range(1, 16)]

COMPARISONS = {
    "Vogels et al.": (
        Method("RelaySum on a binary tree", "relay_sum.py:RelaySum", BINARY_TREE),
        Method("D-PSGD on that tree", "d_psgd.py:DPSGD", BINARY_TREE),
    ),
    "Lin et al.": (
        Method(
            "quasi-global momentum on a ring",
            "quasi_global_momentum.py:QuasiGlobalMomentum",
            "ring",
        ),
        Method("D-PSGD with local momentum", "d_psgd.py:DPSGD", "ring", has_local_momentum=True),
    ),
    "de Vos et al.": (
        Method("Epidemic Learning, two messages", "epidemic_learning.py:EpidemicLearning", "full"),
        Method("D-PSGD on a ring", "d_psgd.py:DPSGD", "ring"),
    ),
    "Koloskova et al.": (
        Method(
            "CHOCO-SGD on a ring", "choco_sgd.py:ChocoSGD", "ring", consensus_rates=(0.2, 0.4, 0.8)
        ),
        Method("D-PSGD for the same bytes", "d_psgd.py:DPSGD", "ring", rounds=10),
    ),
}


def simulate(scenario: Scenario, seed: int) -> tuple[Outcome, float]:
    """Run a scenario's only cell without baselines. Return its outcome and CPU seconds."""
    [cell] = expand_cells(scenario._scenario)
    dataset = partition_dataset(cell, seed).dataset
    world = build_world(cell, seed)
    started = time.process_time()
    with load_functions(cell, seed) as functions:
        training = build_training(cell, dataset, seed, len(world.peers), functions)
        outcome = AlgorithmSimulation(cell, world, seed, dataset.task, training, functions).run()
    return outcome, time.process_time() - started


def average(outcome: Outcome, key: str) -> float:
    return fmean(peer[key] or 0.0 for peer in outcome.peers)


def train_with_momentum(model, X, y, rng, state, learning_rate):
    """Take the library's training step with a local heavy-ball momentum of 0.9."""
    before = {name: array.copy() for name, array in model.items()}
    softmax_model.train(model, X, y, rng, learning_rate)
    for name in model:
        model[name] += 0.9 * state.get(name, 0.0)
        state[name] = model[name] - before[name]


def run_method(method: Method, rates: Rates, seed: int) -> Outcome:
    model = MODEL | {"train": train_with_momentum} if method.has_local_momentum else MODEL
    scenario = Scenario(
        data={"source": "digits", "partition": "dirichlet", "alpha": 0.01},
        peers={"count": 16, "topology": method.topology},
        model=model,
        algorithm={"peer": f"{LIBRARY}/{method.peer}", "rounds": method.rounds},
        parameters={"learning_rate": rates.learning, "consensus_rate": rates.consensus},
        stop={"seconds": 1000, "sample_every_s": 1000},
    )
    return simulate(scenario, seed)[0]


def tune(method: Method) -> Rates:
    """Return the method's best rates on a seed that is not reported."""
    grid = [Rates(*pair) for pair in product(LEARNING_RATES, method.consensus_rates)]
    return max(grid, key=lambda rates: average(run_method(method, rates, TUNING_SEED), "score"))


def repeat_papers() -> None:
    print("| paper | method | rate | kB per peer | accuracy | lead |\n|---|---|---|---|---|---|")
    for paper, methods in COMPARISONS.items():
        rates = [tune(method) for method in methods]
        outcomes = [
            [run_method(method, rate, seed) for seed in SEEDS]
            for method, rate in zip(methods, rates, strict=True)
        ]
        scores = np.array([[average(each, "score") for each in runs] for runs in outcomes])
        leads = [estimate(scores[0] - scores[1]).text(100, sign="+"), ""]
        for k, method in enumerate(methods):
            kilobytes = average(outcomes[k][0], "bytes_sent") / 1000
            accuracy = 100 * scores[k].mean()
            print(
                f"| {paper} | {method.label} | {rates[k]} | {kilobytes:.0f} | {accuracy:.1f} | {leads[k]} |",
                flush=True,
            )


def measure_scale() -> None:
    """Print the cost of each run. The small network runs before and after the large one."""
    for n_peers in (100, 100, 5000, 100):
        n_rows = ROWS_PER_PEER * n_peers + TEST_ROWS
        scenario = Scenario(
            data={"source": "synthetic", "rows": n_rows, "test": TEST_ROWS / n_rows},
            peers={"count": n_peers, "topology": "regular", "degree": 20},
            model=MODEL,
            algorithm={"peer": GOSSIP_LEARNING, "rounds": SCALE_ROUNDS},
            parameters={"fraction": 1.0},
            stop={"sample_every_s": SCALE_ROUNDS},
        )
        started = time.process_time()
        _, simulation_s = simulate(scenario, 1)
        setup_s = time.process_time() - started - simulation_s
        cost_ms = 1000 * simulation_s / (n_peers * SCALE_ROUNDS)
        peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000
        print(
            f"{n_peers} peers: {cost_ms:.3f} ms per peer and round, "
            f"{setup_s:.1f} s for the rows and the graph, peak {peak_mb:.0f} MB",
            flush=True,
        )


def measure_protocol() -> None:
    """Print the cost of the full protocol on the same rows, including each peer's start."""
    for n_peers, seconds in ((50, 10), (1000, 3)):
        scenario = Scenario(
            baselines=[],
            data={"source": "synthetic", "rows": 8000},
            peers={"count": n_peers, "topology": "regular", "degree": 4},
            protocol={"model": "logistic"},
            stop={"seconds": seconds},
        )
        started = time.process_time()
        result, _ = run_cell(expand_cells(scenario._scenario)[0], 1)
        cpu_s = time.process_time() - started
        # Both partners count an exchange.
        n_exchanges = sum(peer.exchanges for peer in result.peers) / 2
        print(
            f"{n_peers} peers, {seconds} virtual s: {n_exchanges:,.0f} exchanges in {cpu_s:.0f} "
            f"CPU s, {1000 * cpu_s / n_exchanges:.1f} ms each",
            flush=True,
        )


if __name__ == "__main__":
    {"papers": repeat_papers, "scale": measure_scale, "protocol": measure_protocol}[sys.argv[1]]()
