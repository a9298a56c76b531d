"""The time until eight daemons hold a good neural network, and the CPU time of a large device.

    python -m benchmarks.default_model.network_costs daemons|gossip|cpu

`daemons` runs eight daemons with 2,000 training rows each on a virtual LAN, in each privacy mode.
The time runs from the last acceptance until every device is within one point of its final score.
`gossip` runs only that mode, for `benchmarks.compare`.
`cpu` trains on 100,000 rows in this process, beside scikit-learn's MLP with its defaults.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
from sklearn.datasets import make_friedman1
from sklearn.neural_network import MLPRegressor
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from peer.core.gossip.state.training_pace import FULL_RATE_EXCHANGES
from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.learning.training import gossip_sgd
from protocol.cards.open_revisions import make_open
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Settings, Target, Task, Thresholds
from scenarios.sim.inputs_and_results import PeerPlan, World
from scenarios.testbed.runner import run_live

from ..table import Row, print_table
from .joining_trials import train_securely

N_FEATURES: Final = 10
N_DAEMONS: Final = 8
DURATION_S: Final = 90.0

TASK: Final = draft_task(
    tuple(Column(f"x{k}", False) for k in range(N_FEATURES)),
    Target("y", ()),
    "mlp-regressor",
    settings=Settings(auto_tune=True),
    privacy="sums",
    updates="immediate",
    thresholds=Thresholds(20, N_DAEMONS),
)


def draw_rows(n_rows: int, seed: int) -> Rows:
    """Draw rows of Friedman's first regression problem."""
    return Rows(*make_friedman1(n_rows, N_FEATURES, noise=1.0, random_state=seed))


def time_daemons(task: Task) -> str:
    """Train a task on real daemons, and describe the time and the scores."""
    rows = draw_rows(2000 * N_DAEMONS, 0)
    # Each device has its own range of one feature, or its local model would be good enough already.
    shares = np.array_split(np.argsort(rows.X[:, 0]), N_DAEMONS)
    plans = tuple(PeerPlan(f"peer-{k}", rows.take(share)) for k, share in enumerate(shares))
    world = World(plans, draw_rows(1000, N_DAEMONS), TASK.model, seconds=DURATION_S)
    outcome = run_live(replace(world, card=task), 0, "lan")
    if any(peer["score"] in (None, peer["alone"]) for peer in outcome.peers):
        return f"no joint model within {DURATION_S:.0f} s"
    final = [peer["score"] for peer in outcome.peers]
    late = [
        sample.at
        for sample in outcome.samples
        if sample.score is None or sample.score < final[sample.peer] - 0.01
    ]
    seconds = max(late, default=0.0) + world.sample_every_s
    alone = np.mean([peer["alone"] for peer in outcome.peers])
    return f"{seconds:.0f} s; R² {np.mean(final):.3f}, alone {alone:.3f}"


def report_daemons(*tasks: Task) -> None:
    print_table([Row(f"privacy {task.privacy}", time_daemons(task)) for task in tasks])


def train_as_by_gossip(rows: Rows) -> Model:
    """Make the local updates of a gossip run at its full rate, without any partner."""
    statistics = {**compute_statistics(TASK, rows), "starter": np.array(1.0)}
    weights = gossip_sgd.initial_weights(TASK)
    control = gossip_sgd.zero_control_variate(TASK)
    average = weights
    for update in range(FULL_RATE_EXCHANGES):
        weights = gossip_sgd.train(TASK, rows, statistics, weights, control, update, update)
        average = gossip_sgd.update_average(average, weights)
    return fit(TASK, statistics, average)


def time_large_device() -> None:
    rows = draw_rows(100_000, 0)
    test = draw_rows(10_000, 1)
    reference = make_pipeline(StandardScaler(), MLPRegressor(random_state=0))
    trainings: dict[str, Callable[[], float]] = {
        "secure aggregation": lambda: train_securely(TASK, [rows]).score(test),
        "gossip": lambda: train_as_by_gossip(rows).score(test),
        "scikit-learn": lambda: reference.fit(rows.X, rows.y).score(test.X, test.y),
    }
    for name, train in trainings.items():
        started = time.process_time()
        score = train()
        print(f"{name}: {time.process_time() - started:.1f} CPU seconds, R² {score:.3f}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    measures: dict[str, Callable[[], None]] = {
        "daemons": partial(report_daemons, TASK, make_open(TASK)),
        "gossip": partial(report_daemons, make_open(TASK)),
        "cpu": time_large_device,
    }
    parser.add_argument("measure", choices=measures)
    measures[parser.parse_args().measure]()


if __name__ == "__main__":
    main()
