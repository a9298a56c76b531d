"""Compare the CPU time in which 100 simulated peers reach 90.5 % on Spambase: in gossipy, with
gossip learning as a scenario's algorithm, and with Chinwag's full protocol.

    python -m benchmarks.gossip.cpu_time [SEED]

All get the same rows and graph. A first run finds the round in which the peers' mean accuracy
reaches the target. Further runs, which are timed, stop there and record no learning curve. Imports
and loading the data are not timed, except in the row for the whole scenario.

gossipy (github.com/makgyver/gossipy) must be importable. It is given standardized columns and the
optimizer of its Spambase example.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections import defaultdict
from dataclasses import dataclass, replace
from importlib import import_module
from pathlib import Path
from statistics import fmean, median
from typing import Any, Final

import numpy as np
from sklearn.preprocessing import StandardScaler

from chinwag import Scenario
from peer.core.gossip.rounds import USUAL_PERIOD_S
from scenarios.datasets import concatenate_rows
from scenarios.scenario import build_world, expand_cells
from scenarios.sim.simulator import World

from .. import algorithms
from .measures import compute_curve, simulate
from .worlds import list_rows, load_rows

TARGET: Final = 0.905
MAX_CHINWAG_ROUNDS: Final = 24
MAX_ROUNDS: Final = 100
TICKS_PER_ROUND: Final = 100


@dataclass(frozen=True, slots=True)
class Timing:
    rounds: int
    score: float
    cpu_s: float


class GossipyRun:
    """Push gossip of whole logistic models in gossipy, on the rows and graph of a world."""

    def __init__(self, world: World, seed: int) -> None:
        self._torch = import_module("torch")
        core = import_module("gossipy.core")
        import_module("gossipy").set_seed(seed)
        shares = list_rows(world, 0.0)
        train = concatenate_rows(shares)
        scaler = StandardScaler().fit(train.X)
        self._test_features = self._torch.tensor(scaler.transform(world.test.X)).float()
        self._test_labels = world.test.y

        # Without a test set of its own, gossipy spends no time on evaluation.
        features = self._torch.tensor(scaler.transform(train.X)).float()
        data = import_module("gossipy.data.handler").ClassificationDataHandler(
            features, self._torch.tensor(train.y), test_size=0
        )
        dispatcher = import_module("gossipy.data").DataDispatcher(
            data, n=len(shares), eval_on_user=False, auto_assign=False
        )
        boundaries = np.cumsum([len(rows) for rows in shares[:-1]])
        dispatcher.set_assignments(
            [part.tolist() for part in np.split(np.arange(len(train)), boundaries)], None
        )

        adjacency = np.zeros((len(shares), len(shares)))
        for a, b in world.weather.topology or ():
            adjacency[a, b] = 1.0
        network = core.StaticP2PNetwork(len(shares), adjacency + adjacency.T)
        model = self._create_model(train.X.shape[1])
        self._nodes = import_module("gossipy.node").GossipNode.generate(
            dispatcher, network, model, TICKS_PER_ROUND, sync=True
        )
        self.simulator = import_module("gossipy.simul").GossipSimulator(
            self._nodes, dispatcher, TICKS_PER_ROUND, core.AntiEntropyProtocol.PUSH
        )
        self.simulator.init_nodes(seed=seed)

    def _create_model(self, feature_count: int) -> Any:
        return import_module("gossipy.model.handler").TorchModelHandler(
            net=import_module("gossipy.model.nn").LogisticRegression(feature_count, 2),
            optimizer=self._torch.optim.SGD,
            optimizer_params={"lr": 1.0, "weight_decay": 0.001},
            criterion=self._torch.nn.CrossEntropyLoss(),
        )

    def score(self) -> float:
        """Return the mean accuracy of all peers."""
        scores = []
        for node in self._nodes.values():
            predictions = node.model_handler.model(self._test_features).argmax(dim=1)
            scores.append(np.mean(predictions.numpy() == self._test_labels))
        return float(np.mean(scores))


def find_gossipy_rounds(world: World, seed: int) -> int:
    run = GossipyRun(world, seed)
    rounds = 0
    while run.score() < TARGET and rounds < MAX_ROUNDS:
        run.simulator.start(n_rounds=1)
        rounds += 1
    return rounds


def time_gossipy(world: World, seed: int, rounds: int) -> Timing:
    started = time.process_time()
    run = GossipyRun(world, seed)
    run.simulator.start(n_rounds=rounds)
    cpu_s = time.process_time() - started
    return Timing(rounds, run.score(), cpu_s)


def define_gossip_learning(table: Path, seed: int, rounds: int, sample_every_s: int) -> Scenario:
    """Define push gossip of whole models, with gossipy's learning rate and steps per message."""
    return Scenario(
        seeds=[seed],
        data={"source": table, "target": "spam"},
        peers={"count": 100, "topology": "regular", "degree": 20},
        model=algorithms.MODEL,
        algorithm={"peer": algorithms.GOSSIP_LEARNING},
        parameters={"fraction": 1.0, "learning_rate": 1.0, "local_steps": 2},
        stop={"seconds": rounds, "sample_every_s": sample_every_s},
    )


def find_learning_rounds(table: Path, seed: int) -> int:
    outcome, _ = algorithms.simulate(define_gossip_learning(table, seed, MAX_ROUNDS, 1), seed)
    for rounds in range(1, MAX_ROUNDS):
        if fmean(sample.score for sample in outcome.samples if sample.at == rounds) >= TARGET:
            return rounds
    return MAX_ROUNDS


def time_gossip_learning(table: Path, seed: int, rounds: int) -> Timing:
    scenario = define_gossip_learning(table, seed, rounds, rounds)
    outcome, cpu_s = algorithms.simulate(scenario, seed)
    return Timing(rounds, algorithms.average(outcome, "score"), cpu_s)


def time_whole_scenario(table: Path, seed: int, rounds: int) -> Timing:
    started = time.process_time()
    with tempfile.TemporaryDirectory() as folder:
        [cell] = define_gossip_learning(table, seed, rounds, rounds).run(folder).results.cells
    return Timing(rounds, cell.score, time.process_time() - started)


def time_full_protocol(world: World, seed: int) -> Timing:
    world = replace(
        world, seconds=MAX_CHINWAG_ROUNDS * USUAL_PERIOD_S, sample_every_s=USUAL_PERIOD_S
    )
    _, outcome = simulate(world, seed)
    curve = compute_curve(world, outcome)
    seconds = min((at for at, score in curve.items() if score >= TARGET), default=world.seconds)
    world = replace(world, seconds=seconds, sample_every_s=seconds)
    started = time.process_time()
    _, outcome = simulate(world, seed)
    cpu_s = time.process_time() - started
    score = compute_curve(world, outcome)[seconds]
    return Timing(round(seconds / USUAL_PERIOD_S), score, cpu_s)


def write_table(path: Path) -> None:
    rows = load_rows("spambase")
    header = ",".join([*(f"x{k}" for k in range(rows.X.shape[1])), "spam"])
    np.savetxt(path, np.column_stack([rows.X, rows.y]), "%g", ",", header=header, comments="")


def compare(table: Path, seed: int) -> dict[str, list[Timing]]:
    [cell] = expand_cells(define_gossip_learning(table, seed, 1, 1)._scenario)
    world = build_world(cell, seed)
    gossipy_rounds = find_gossipy_rounds(world, seed)
    learning_rounds = find_learning_rounds(table, seed)
    timings = defaultdict(list)
    for _ in range(algorithms.PAIRS):
        timings["gossipy"].append(time_gossipy(world, seed, gossipy_rounds))
        timings["gossip learning"].append(time_gossip_learning(table, seed, learning_rounds))
        timings["its whole scenario"].append(time_whole_scenario(table, seed, learning_rounds))
    timings["the full protocol"].append(time_full_protocol(world, seed))
    return timings


def main(seed: int = 0) -> None:
    with tempfile.TemporaryDirectory() as folder:
        table = Path(folder) / "spambase.csv"
        write_table(table)
        timings = compare(table, seed)
    print("| simulation | rounds | accuracy | CPU s |\n|---|---|---|---|")
    for name, runs in timings.items():
        cpu_s = median(run.cpu_s for run in runs)
        print(f"| {name} | {runs[0].rounds} | {100 * runs[0].score:.1f} | {cpu_s:.1f} |")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
