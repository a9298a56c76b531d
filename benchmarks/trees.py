"""Boosted trees against scikit-learn's HistGradientBoosting (HGB).

python -m benchmarks.trees quality [TABLE …]    scores and CPU time on pooled rows, which give the
                                                same trees as any partition
python -m benchmarks.trees bins [TABLE …]       scores with 32 bins and --bins tails, on at most
                                                9,000 pooled rows
python -m benchmarks.trees daemons [TABLE …]    score, sums, traffic and time on eight real daemons
                                                with Dirichlet(0.1) label skew
python -m benchmarks.trees private [TABLE …]    scores under differential privacy, with the noise of
                                                eight devices
python -m benchmarks.trees sites                personalized trees against each real site's own HGB
python -m benchmarks.trees yes-no               AUC on generated tables of few distinct rows
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from importlib import import_module
from typing import Any, Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Classifier, Model
from peer.learning.metrics import Predictions
from peer.learning.stats.sufficient_statistics import Floats
from peer.learning.variants.model_selection import ModelVariants
from peer.tabular.loader import read_rows
from peer.text.errors import ControlError
from peer.worker.jobs import fit_local_model
from protocol.cards.task_drafts import draft_task, replace_task
from protocol.cards.tasks import Column, Settings, Target, Task
from protocol.cards.tree_settings import count_outputs
from protocol.model_registry import KINDS
from protocol.secagg.masking import hash_arrays
from scenarios.datasets import concatenate_rows
from scenarios.testbed.devices import Device

from . import real_sites
from .loopback import start_daemons, train_task, write_table
from .private_models import fit_privately
from .tree_tables import EXTRA_TABLES, TABLES, TreeTable, score_model

DEVICES: Final = 8
MAX_BIN_ROWS: Final = 9000
EPSILONS: Final = (1.0, 3.0)

Lines = Iterator[Sequence[object]]


def measure_quality(names: Sequence[str], splits: int) -> Lines:
    yield "table", "trees", "pooled HGB", "HGB on a fifth", "CPU / HGB"
    for name in names or TABLES:
        table, results = TreeTable(name), []
        for seed in range(splits):
            shares, test = table.split(seed, DEVICES)
            rows = np.random.default_rng(seed).permutation(np.concatenate(shares))
            started = time.process_time()
            model = fit_local_model(table.task, table.rows.take(rows))
            cpu_s = time.process_time() - started
            (pooled, pooled_cpu_s) = table.score_sklearn(rows, test)
            (fifth, _) = table.score_sklearn(rows[::5], test)
            results.append(
                (score_model(model, table.rows.take(test)), pooled, fifth, cpu_s / pooled_cpu_s)
            )
        yield name, *np.mean(results, axis=0)


def measure_bins(names: Sequence[str], splits: int) -> Lines:
    yield "table", "rows", "32 bins", "tails", "pooled HGB"
    for name in names or (*EXTRA_TABLES, *TABLES):
        table = TreeTable(name)
        automatic = replace_task(table.task, settings=Settings(auto_bins=True, refine_tails=True))
        results = []
        for seed in range(splits):
            shares, test = table.split(seed, DEVICES)
            rows = np.random.default_rng(seed).permutation(np.concatenate(shares))[:MAX_BIN_ROWS]
            models = [
                fit_local_model(task, table.rows.take(rows)) for task in (table.task, automatic)
            ]
            scores = [score_model(model, table.rows.take(test)) for model in models]
            results.append([*scores, table.score_sklearn(rows, test)[0]])
        yield name, f"{len(rows):,}", *np.mean(results, axis=0)


def measure_daemons(names: Sequence[str], splits: int) -> Lines:
    """Train boosted trees on real daemons, and yield a header followed by each dataset's score,
    traffic and time.

    Failures are raised only after the remaining datasets have been measured.
    """
    yield (
        "table",
        "outputs",
        "trees",
        "pooled HGB",
        "sums",
        "MB sent",
        "seconds",
        "trainer CPU / HGB",
    )
    failures = []
    with start_daemons(DEVICES) as devices:
        for name in names or TABLES:
            table = TreeTable(name)
            try:
                results = [
                    _train_on_daemons(devices, table, f"{name}-{seed}", seed)
                    for seed in range(splits)
                ]
            except (AssertionError, ControlError) as error:
                failures.append(f"{name} failed: {error}")
                yield name, "failed"
            else:
                yield name, count_outputs(table.task), *np.mean(results, axis=0)
    if failures:
        raise SystemExit("\n".join(failures))


def _train_on_daemons(
    devices: Sequence[Device], table: TreeTable, label: str, seed: int
) -> tuple[float, ...]:
    """Train boosted trees on one random partition of a dataset among `devices`, and measure the
    run.

    Return the score, scikit-learn's pooled score, the number of secure sums, MB sent, seconds, and
    CPU time relative to scikit-learn.
    """
    shares, test = table.split(seed, len(devices))
    shares.sort(key=len, reverse=True)
    files = [
        write_table(device, label, table.frame.iloc[share])
        for device, share in zip(devices, shares, strict=True)
    ]
    run = train_task(
        devices, label, files, "--model", table.task.model, "--target", table.task.target.name
    )
    assert len({hash_arrays(model.arrays()) for model in run.models}) == 1, (
        "the devices have different models"
    )
    rows = read_rows(
        run.models[0].task,
        write_table(devices[0], "test", table.frame.iloc[test]),
        {},
        allow_missing=True,
    )
    pooled, cpu_s = table.score_sklearn(np.concatenate(shares), test)
    return (
        score_model(run.models[0], rows),
        pooled,
        run.sums,
        run.megabytes,
        run.seconds,
        run.trainer_cpu_s / cpu_s,
    )


def measure_private(names: Sequence[str], splits: int) -> Lines:
    """Yield a header followed by each dataset's test scores for differentially private boosted
    trees, one per epsilon.

    Each column's observed range is treated as public knowledge.
    """
    yield "table", *(f"ε = {epsilon:g}" for epsilon in EPSILONS)
    for name in names or TABLES:
        table, results = TreeTable(name), []
        task, rows = table.task, table.rows
        bounds = zip(
            task.columns,
            np.nanmin(rows.X, axis=0).tolist(),
            np.nanmax(rows.X, axis=0).tolist(),
            strict=True,
        )
        columns = tuple(
            column if column.source else replace(column, low=low, high=high)
            for column, low, high in bounds
        )
        if task.is_classification:
            target = task.target
        else:
            target = replace(task.target, low=float(rows.y.min()), high=float(rows.y.max()))
        card = partial(
            replace_task,
            task,
            columns=columns,
            target=target,
            updates="batched",
            has_adaptive_clipping=True,
        )
        for seed in range(splits):
            shares, test = table.split(seed, DEVICES)
            models = (
                fit_privately(
                    card(epsilon=e), rows.take(np.concatenate(shares)), seed=seed, devices=DEVICES
                )[0]
                for e in EPSILONS
            )
            results.append([score_model(model, rows.take(test)) for model in models])
        yield name, *np.mean(results, axis=0)


@dataclass(frozen=True, slots=True, eq=False)
class _SklearnRegressor(Model):
    def predict(self, X: Floats) -> Any:
        return self.about["estimator"].predict(X)

    def arrays(self) -> dict[str, Floats]:
        return {}


@dataclass(frozen=True, slots=True, eq=False)
class _SklearnClassifier(Classifier):
    def decision(self, X: Floats) -> Floats:
        return np.where(
            self.is_known,
            np.outer(self.about["estimator"].decision_function(X), [0.0, 1.0]),
            -np.inf,
        )

    def arrays(self) -> dict[str, Floats]:
        return {}


def _fit_sklearn(task: Task, rows: Rows) -> Model:
    from sklearn.ensemble import HistGradientBoostingClassifier, HistGradientBoostingRegressor

    kind = (
        HistGradientBoostingClassifier if task.is_classification else HistGradientBoostingRegressor
    )
    fields = task, rows.X.mean(axis=0), {"estimator": kind().fit(rows.X, rows.y)}
    if task.is_classification:
        return _SklearnClassifier(*fields, np.isin([0, 1], rows.y))
    return _SklearnRegressor(*fields)


def measure_sites(names: Sequence[str], splits: int) -> Lines:
    yield "table, site", "each site's HGB", "pooled HGB", "shared trees", "personalized trees"
    for table in (
        each for each in real_sites.TABLES if not names or each.name.partition("::")[2] in names
    ):
        model = "boosted-classifier" if real_sites.is_classification(table) else "boosted-regressor"
        results = []
        for seed in range(splits):
            task, sites = real_sites.load_sites(table, model, seed)
            trains, tests = map(list, zip(*sites, strict=True))
            shared = fit_local_model(task, concatenate_rows(trains))
            personalized = [
                ModelVariants(shared, rows, partial(fit_local_model, task)).get("personalized")
                for rows in trains
            ]
            pooled = _fit_sklearn(task, concatenate_rows(trains))
            candidates = (
                [_fit_sklearn(task, rows) for rows in trains],
                [pooled] * len(sites),
                [shared] * len(sites),
                personalized,
            )
            results.append(
                [
                    100
                    * real_sites.score_sites(
                        list(map(Predictions.from_model, models, tests, strict=True))
                    )[0]
                    for models in candidates
                ]
            )
        yield f"{table.name}, {table.site}", *np.mean(results, axis=0)


def measure_yes_no(names: Sequence[str], splits: int) -> Lines:
    """Score eight tables of yes/no columns for each split and size, on 2,000 further rows."""
    yield "columns", "rows", "trees", "HGB", "tables over 3 points behind", "tables without a tree"
    for n_columns, n_rows in ((2, 600), (3, 1000), (6, 1000), (10, 3000)):
        columns = tuple(Column(f"x{k}", False) for k in range(n_columns))
        model = "boosted-classifier"
        task = draft_task(columns, Target("y", ("no", "yes")), model, KINDS[model].alpha)
        scores = []
        n_empty = 0
        for seed in range(8 * splits):
            random = np.random.default_rng([n_columns, seed])
            X = random.integers(0, 2, (n_rows + 2000, n_columns)).astype(float)
            logits = (X - 0.5) @ random.normal(0, 1.2, n_columns) - 0.7
            rows = Rows(X, (logits > random.logistic(size=len(X))).astype(np.int64))
            models = [
                fit(task, rows.take(slice(n_rows))) for fit in (fit_local_model, _fit_sklearn)
            ]
            scores.append([score_model(each, rows.take(slice(n_rows, None))) for each in models])
            n_empty += not models[0].about["trees"]
        n_behind = sum(ours < theirs - 3.0 for ours, theirs in scores)
        yield n_columns, n_rows, *np.mean(scores, axis=0), n_behind, n_empty


BENCHMARKS: Final = {
    "yes-no": measure_yes_no,
    "quality": measure_quality,
    "bins": measure_bins,
    "daemons": measure_daemons,
    "private": measure_private,
    "sites": measure_sites,
}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("benchmark", choices=BENCHMARKS)
    parser.add_argument("tables", nargs="*", metavar="TABLE", help=", ".join(TABLES))
    parser.add_argument("--splits", type=int, help="default: 1 for daemons, otherwise 3")
    options = parser.parse_args()
    splits = options.splits or (1 if options.benchmark == "daemons" else 3)
    import_module("sklearn.ensemble")  # Its thread pool must be loaded before it can be limited.
    with import_module("threadpoolctl").threadpool_limits(1):
        for number, line in enumerate(BENCHMARKS[options.benchmark](options.tables, splits)):
            cells = " | ".join(
                f"{cell:.1f}" if isinstance(cell, float) else str(cell) for cell in line
            )
            print(f"| {cells} |" + ("" if number else f"\n{'|---' * len(line)}|"), flush=True)


if __name__ == "__main__":
    main()
