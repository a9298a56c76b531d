"""Compare what a site gets by joining with scikit-learn's tree ensembles, alone and pooled.

    python -m benchmarks.default_model.joining [--baselines FILE]

This needs the extra `bench`. A score is accuracy or R² in points, and at least 0. scikit-learn gets
the same training rows and features. Its scores take most of the time, so FILE keeps them for later
runs on the same trials.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Sequence
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any, Final

import numpy as np
import pandas as pd

from peer.learning.metrics import Predictions
from peer.learning.model_selection import ModelVariants
from peer.worker.jobs import fit_local_model

from ..tree_baselines import BASELINES, predict_baseline
from .joining_trials import JoiningTrial, list_held_out_trials, list_tuning_trials

VARIANTS: Final = ("local", "shared", "best", "auto")

TOLERANCE: Final = 2.0
"""The loss in points from which a trial is counted."""


def score(trial: JoiningTrial, parts: Sequence[Predictions]) -> float:
    truth = np.concatenate([part.truth for part in parts])
    predicted = np.concatenate([part.predicted for part in parts])
    return 100 * max(trial.shared.score_predictions(truth, predicted), 0.0)


def score_baseline(trial: JoiningTrial, name: str) -> float:
    n_classes = len(trial.shared.task.target.classes)
    return score(trial, predict_baseline(name, n_classes, trial.sites, trial.tests))


def score_variants(trial: JoiningTrial) -> dict[str, float]:
    fit_local = partial(fit_local_model, trial.shared.task)
    sites = [ModelVariants(trial.shared, rows, fit_local) for rows in trial.sites]
    scores = {}
    for name in VARIANTS:
        pairs = zip(sites, trial.tests, strict=False)
        scores[name] = score(trial, [Predictions.from_model(s.get(name), t) for s, t in pairs])
    return scores


def print_summary(table: Any) -> None:
    """Print the mean scores of each group, and every trial in which `auto` is below `best`."""
    names = [*VARIANTS, *BASELINES]
    titles = ["group", "trials", *names, "below `best`", "below the forest alone"]
    print(f"| {' | '.join(titles)} |\n{'|---' * len(titles)}|")
    for group, rows in table.groupby("group", sort=False):
        means = [f"{rows[name].mean():.1f}" for name in names]
        losses = [
            (rows["auto"] < rows[name] - TOLERANCE).sum() for name in ("best", "forest alone")
        ]
        print(f"| {' | '.join(map(str, [group, len(rows), *means, *losses]))} |")
    print("\n| trial | group | shared | best | auto |\n|---|---|---|---|---|")
    for row in table[table["auto"] < table["best"] - TOLERANCE].itertuples():
        print(f"| {row.name} | {row.group} | {row.shared:.1f} | {row.best:.1f} | {row.auto:.1f} |")


def time_trees(trial: JoiningTrial, n_rows: int) -> float:
    """Return the CPU time that `auto` adds to `best` on `n_rows` rows that are drawn with jitter,
    relative to scikit-learn's forest on at most 5,000 of them.
    """
    random = np.random.default_rng(0)
    rows = trial.sites[0].take(random.integers(len(trial.sites[0]), size=n_rows))
    rows.X[:] += random.normal(0.0, 0.3, rows.X.shape) * np.nanstd(rows.X, axis=0)
    task = trial.shared.task
    variants = ModelVariants(trial.shared, rows, partial(fit_local_model, task))
    variants.get("best")
    started = time.process_time()
    variants.get("auto")
    between = time.process_time()
    predict_baseline(
        "forest alone", len(task.target.classes), [rows.take(slice(5000))], [rows.take(slice(1))]
    )
    return (between - started) / (time.process_time() - between)


def print_times(trials: Sequence[JoiningTrial]) -> None:
    print("\n| table | 300 rows | 5,000 rows | 50,000 rows |\n|---|---|---|---|")
    for trial in trials:
        if trial.group == "49 tables" and trial.name in (
            "banana",
            "magic",
            "optdigits",
            "MASS::Boston",
        ):
            ratios = [f"{time_trees(trial, n_rows):.2f}" for n_rows in (300, 5000, 50_000)]
            print(f"| {trial.name} | {' | '.join(ratios)} |")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--baselines", type=Path, help="a JSON file for scikit-learn's scores")
    path = parser.parse_args().baselines
    known = json.loads(path.read_text()) if path and path.exists() else {}
    trials = list(chain(list_tuning_trials(), list_held_out_trials()))
    results = []
    for number, trial in enumerate(trials, 1):
        print(f"{number} of {len(trials)}: {trial.name}", file=sys.stderr)
        key = f"{trial.group}: {trial.name}"
        if key not in known:
            known[key] = {name: score_baseline(trial, name) for name in BASELINES}
        results.append(
            {"group": trial.group, "name": trial.name, **score_variants(trial), **known[key]}
        )
    if path:
        path.write_text(json.dumps(known))
    print_summary(pd.DataFrame(results))
    print_times(trials)


if __name__ == "__main__":
    main()
