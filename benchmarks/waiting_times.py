"""How long a user waits for a simulated fit, for a first prediction, and for one beside training.

    python -m benchmarks.waiting_times fits|first|latency

The tables are generated, with twelve numeric columns and two classes. Each figure is from a single
run, and `benchmarks.compare` repeats it beside an earlier release. Daemons need the virtual LAN,
and `latency` needs Mosquitto.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from itertools import product
from pathlib import Path
from typing import Final

import numpy as np
import pandas as pd
from sklearn.datasets import make_classification
from sklearn.ensemble import HistGradientBoostingClassifier
from sklearn.linear_model import LogisticRegression

import chinwag
from scenarios.testbed.devices import until

from .prediction_client import INTERFACES, TOPIC
from .size.host_meter import HostMeter
from .size.tables import PATIENCE_S, TREES, Owner, create_owners, train_first_model
from .table import Row, print_table

ROOT: Final = Path(__file__).parents[1]

SIMULATIONS: Final = ((2000, 8), (20_000, 8), (2000, 32))
"""The numbers of rows and of peers."""


def make_table(n_rows: int) -> pd.DataFrame:
    X, y = make_classification(n_rows, 12, n_informative=8, flip_y=0.1, random_state=0)
    table = pd.DataFrame(X.round(3)).add_prefix("x")
    return table.assign(late=np.where(y, "yes", "no"))


def write_tables(folder: Path, sizes: list[int]) -> list[Path]:
    """Write disjoint parts of one table."""
    table = make_table(sum(sizes))
    paths = []
    for number, size in enumerate(sizes):
        paths.append(folder / f"{number}.csv")
        table[:size].to_csv(paths[-1], index=False)
        table = table[size:]
    return paths


def measure_fits(folder: Path) -> list[Row]:
    baselines = {"logistic": LogisticRegression, TREES: HistGradientBoostingClassifier}
    rows = []
    for model, (n_rows, n_peers) in product(baselines, SIMULATIONS):
        X = make_table(n_rows + 5000)
        y = X.pop("late")
        network = chinwag.Network.local(n_peers)
        estimators = {
            f"{n_peers} peers": chinwag.GossipClassifier(model, network=network, verbose=False),
            f"scikit-learn beside {n_peers}": baselines[model](),
        }
        for name, estimator in estimators.items():
            began = time.process_time()
            estimator.fit(X[:n_rows], y[:n_rows])
            cpu_s = time.process_time() - began
            score = estimator.score(X[n_rows:], y[n_rows:])
            label = f"{model}, {n_rows:,} rows, {name}"
            rows.append(Row(label, f"{cpu_s:.2f} CPU s, accuracy {score:.4f}"))
    return rows


def measure_first_prediction(folder: Path) -> list[Row]:
    """Time the first of three devices, from `setup` to a prediction with the joint model."""
    rows = []
    for n_rows in (20_000, 200_000):
        *tables, new_row = write_tables(folder, [n_rows, 2000, 2000, 1])
        with create_owners(ROOT) as owners:
            began = time.monotonic()
            train_first_model(owners, tables, "lda")
            owners[0].run("predict", new_row)
            seconds = time.monotonic() - began
        rows.append(Row(f"first prediction, {n_rows:,} rows", f"{seconds:.1f} s"))
    return rows


def measure_latency(folder: Path) -> list[Row]:
    """Time predictions of a default task, and again while a network trains on 200,000 rows."""
    rows = []
    for n_rows in (2000, 20_000):
        table, large = write_tables(folder, [n_rows, 200_000])
        with create_owners(ROOT) as [owner, *_]:
            owner.host.popen(["/usr/sbin/mosquitto"], stderr=subprocess.DEVNULL)
            owner.run("setup", "--data", table, "--yes")
            owner.run("task", "new", "late", "--target", "late", "--yes")
            owner.run("relay", "use", "mqtt://127.0.0.1")
            until(lambda: owner.read_task().get("alone"), owner.read_task, 300, 1.0)
            owner.run("publish", "late", "--topic", TOPIC, "--listen")
            meter = HostMeter(owner.host)
            meter.wait_for_rest()
            meter.stop()
            time_predictions(owner, "warming up", "REST")
            for interface in INTERFACES:
                rows += time_predictions(owner, f"{n_rows:,} rows, idle", interface)
            words = ["task", "new", "net", "--data", large, "--target", "late", "--yes"]
            command = [sys.executable, "-m", "chinwag", "--home", owner.home, "--quiet", *words]
            with owner.host.popen([*map(str, command), "--model", "mlp-classifier"], cwd=ROOT):
                until(
                    lambda: '"net"' in owner.run("task", "list", "--json"),
                    owner.read_task,
                    300,
                    0.2,
                )
                rows += time_predictions(owner, f"{n_rows:,} rows, beside training", *INTERFACES)
    return rows


def time_predictions(owner: Owner, name: str, *interfaces: str) -> list[Row]:
    """Time requests through the `interfaces` in turn. A single one also gets its CPU time."""
    command = [sys.executable, "-m", "benchmarks.prediction_client", str(owner.home), *interfaces]
    output = owner.host.run(command, timeout=PATIENCE_S, check=True, cwd=ROOT).stdout
    measured = json.loads(output)
    rows = []
    for interface, seconds in measured["times"].items():
        median, p99, longest = 1000 * np.quantile(seconds, [0.5, 0.99, 1.0])
        times = f"median {median:.1f} ms, p99 {p99:.1f} ms, longest {longest:.0f} ms"
        if len(interfaces) == 1:
            times += f", CPU {1000 * measured['cpu_s']:.1f} ms"
        rows.append(Row(f"a prediction by {interface}, {name}", times))
    return rows


BENCHMARKS: Final = {
    "fits": measure_fits,
    "first": measure_first_prediction,
    "latency": measure_latency,
}

if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        print_table(BENCHMARKS[sys.argv[1]](Path(directory)))
