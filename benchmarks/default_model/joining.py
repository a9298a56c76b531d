"""Compare what a site gets by joining with scikit-learn's tree ensembles, alone and pooled.

    python -m benchmarks.default_model.joining [--scores FILE] [--group NAME]... [--measure NAME]...

This needs the extra `bench`. A score is accuracy or R² in points, and at least 0, or the average
precision of rare faults. scikit-learn gets the same training rows and features. Gossip takes most
of the time. FILE keeps the scores, and a later run measures only those that it lacks.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any, Final

import numpy as np
import pandas as pd
from sklearn.metrics import average_precision_score

from peer.learning.fitted_models import Model
from peer.learning.metrics import Predictions
from peer.learning.variants.model_selection import ModelVariants
from peer.worker.jobs import fit_local_model

from ..tree_baselines import predict_baseline
from . import joining_trials, shared_network
from .joining_trials import JoiningTrial

Scores = dict[str, float]

TOLERANCE: Final = 2.0
"""The loss in points from which a trial is counted."""

LOSSES: Final = (("auto", "forest alone"), ("secure auto", "auto"), ("gossip auto", "auto"))
"""The pairs of scores for which the trials are counted in which the first is clearly lower."""


def score(trial: JoiningTrial, parts: Sequence[Predictions]) -> float:
    truth = np.concatenate([part.truth for part in parts])
    if trial.fault is not None:
        [part] = parts
        assert part.probabilities is not None
        risks = part.probabilities[:, trial.fault]
        return 100 * float(average_precision_score(truth == trial.fault, risks))
    predicted = np.concatenate([part.predicted for part in parts])
    return 100 * max(trial.shared.score_predictions(truth, predicted), 0.0)


def score_variants(
    trial: JoiningTrial, shared: Sequence[Model], names: Sequence[str], prefix: str = ""
) -> Scores:
    """Score the named variants, given the shared model of each tested site."""
    fit_local = partial(fit_local_model, shared[0].task)
    pairs = zip(shared, trial.sites, strict=False)
    sites = [ModelVariants(model, rows, fit_local) for model, rows in pairs]
    scores = {}
    for name in names:
        tested = zip(sites, trial.tests, strict=True)
        parts = [
            Predictions.from_model(site.get(name, local_columns=tuple(test.local_values)), test)
            for site, test in tested
        ]
        scores[prefix + name] = score(trial, parts)
    return scores


def measure_linear(trial: JoiningTrial) -> Scores:
    return score_variants(trial, [trial.shared] * len(trial.tests), ("shared", "best", "auto"))


def measure_without_network(trial: JoiningTrial) -> Scores:
    """Score `auto` on a device whose shared model has only its own rows."""
    own = [fit_local_model(trial.shared.task, rows) for rows in trial.sites[: len(trial.tests)]]
    return score_variants(trial, own, ("auto",), "alone ")


def measure_secure(trial: JoiningTrial) -> Scores:
    networks = shared_network.train_by_secure_aggregation(trial)
    return score_variants(trial, networks, ("shared", "auto"), "secure ")


def measure_gossip(trial: JoiningTrial) -> Scores:
    networks = shared_network.train_by_gossip(trial)
    return score_variants(trial, networks, ("shared", "auto"), "gossip ")


def measure_decisions(trial: JoiningTrial) -> Scores:
    """Measure the percentages of the faults and of the other rows that `auto` flags."""
    if trial.fault is None:
        return {}
    site = ModelVariants(trial.shared, trial.sites[0], partial(fit_local_model, trial.shared.task))
    [test] = trial.tests
    is_fault = test.y == trial.fault
    scores = {}
    for weight, prefix in (("none", ""), ("balanced", "balanced ")):
        is_flagged = site.get("auto", weight).predict(test.X) == trial.fault
        scores[f"{prefix}recall"] = 100 * float(is_flagged[is_fault].mean())
        scores[f"{prefix}false alarms"] = 100 * float(is_flagged[~is_fault].mean())
    return scores


def measure_ensembles(family: str, trial: JoiningTrial) -> Scores:
    n_classes = len(trial.shared.task.target.classes)
    scores = {}
    for name in (f"{family} alone", f"{family} pooled"):
        scores[name] = score(trial, predict_baseline(name, n_classes, trial.sites, trial.tests))
    if trial.whole_file is not None:
        parts = predict_baseline(f"{family} alone", n_classes, [trial.whole_file], trial.tests)
        scores[f"{family} whole file"] = score(trial, parts)
    return scores


MEASURES: Final[dict[str, Callable[[JoiningTrial], Scores]]] = {
    "linear": measure_linear,
    "decisions": measure_decisions,
    "alone": measure_without_network,
    "secure": measure_secure,
    "gossip": measure_gossip,
    "forest": partial(measure_ensembles, "forest"),
    "boosting": partial(measure_ensembles, "boosting"),
    "log": lambda trial: {"log": 100.0 * shared_network.is_log(trial)},
}


def print_summary(table: Any) -> None:
    """Print each group's mean of the scores that all its trials have.

    `--mine` is what the prompt preselects there: `auto` for a log, and `gossip auto` otherwise.
    """
    if {"log", "auto", "gossip auto"} <= set(table):
        table["--mine"] = table["auto"].where(table["log"] > 0.0, table["gossip auto"])
    names = list(table.drop(columns="group"))
    losses = [pair for pair in LOSSES if set(pair) <= set(names)]
    titles = ["group", "trials", *names, *(f"{ours} below {theirs}" for ours, theirs in losses)]
    print(f"| {' | '.join(titles)} |\n{'|---' * len(titles)}|")
    for group, rows in table.groupby("group", sort=False):
        means = [f"{rows[name].mean(skipna=False):.1f}".replace("nan", "–") for name in names]
        counts = [(rows[ours] < rows[theirs] - TOLERANCE).sum() for ours, theirs in losses]
        print(f"| {' | '.join(map(str, [group, len(rows), *means, *counts]))} |")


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
    parser.add_argument("--scores", type=Path, help="a JSON file that keeps the scores")
    parser.add_argument("--group", action="append", help="a group of trials (default: all)")
    parser.add_argument("--measure", action="append", choices=MEASURES, help="(default: all)")
    options = parser.parse_args()
    path = options.scores
    known = json.loads(path.read_text()) if path and path.exists() else {}
    listed = chain(
        joining_trials.list_small_site_trials(),
        joining_trials.list_fault_trials(),
        joining_trials.list_tuning_trials(),
        joining_trials.list_real_site_trials(),
        joining_trials.list_held_out_trials(),
    )
    trials = [trial for trial in listed if not options.group or trial.group in options.group]
    results = []
    for number, trial in enumerate(trials, 1):
        print(f"{number} of {len(trials)}: {trial.name}", file=sys.stderr)
        row: dict[str, str | float] = {"group": trial.group}
        for measure in options.measure or MEASURES:
            key = f"{trial.group}: {trial.name}: {measure}"
            if key not in known:
                known[key] = MEASURES[measure](trial)
            row |= known[key]
        results.append(row)
        if path:
            path.write_text(json.dumps(known))
    print_summary(pd.DataFrame(results))
    print_times(trials)


if __name__ == "__main__":
    main()
