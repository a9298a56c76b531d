"""What local columns add to `auto` on real sites, and what they cost.

    python -m benchmarks.default_model.local_columns [--training NAME] [--scores FILE] [TABLE]...

This needs the extra `bench`. Only the tables whose card names local columns are scored, because all
others get the same model as without them. Both scores of a table rest on one shared model. FILE
keeps the results, and a later run measures only those that it lacks.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from peer.learning.errors import DataError
from peer.learning.metrics import Predictions
from peer.learning.variants.model_selection import ModelVariants
from peer.tabular.profiling.dataset_profile import profile_source
from peer.worker.jobs import fit_local_model

from . import shared_network
from .joining import score
from .joining_trials import load_real_sites
from .site_tables import SiteTable, list_site_tables

TRAININGS: Final[dict[str, shared_network.Training]] = {
    "gossip": shared_network.train_by_gossip,
    "secure": shared_network.train_by_secure_aggregation,
    "linear": lambda trial: [trial.shared] * len(trial.tests),
}


class Outcome(msgspec.Struct, frozen=True):
    """The scores and CPU seconds of `auto` at all sites, without and with the local columns."""

    named: tuple[str, ...]
    kept: list[str]
    scores: list[float]
    trees_s: list[float]
    training_s: float


def has_local_columns(table: SiteTable) -> bool:
    """Return True if the file of the site that drafts the task has any."""
    frame, keys = table.load()
    frame = frame[frame[table.site] == keys[0]].dropna(subset=table.target)
    frame = frame.drop(columns=["rownames", table.site, table.target], errors="ignore")
    texts = frame[len(frame) // 2 :].select_dtypes(exclude="number")
    if texts.columns.empty:
        return False
    with tempfile.TemporaryDirectory() as folder:
        texts.assign(y=0).to_csv(f"{folder}/0.csv", index=False)
        return bool(profile_source(f"{folder}/0.csv", "y").local_columns)


def measure(table: SiteTable, training: shared_network.Training) -> Outcome:
    trial = load_real_sites(table)
    named = trial.shared.task.local_columns or ()
    started = time.process_time()
    shared = training(trial)
    training_s = time.process_time() - started
    fit_local = partial(fit_local_model, shared[0].task)
    scores = []
    trees_s = []
    for allowed in ((), named):
        started = time.process_time()
        models = [
            ModelVariants(model, rows, fit_local).get("auto", local_columns=allowed)
            for model, rows in zip(shared, trial.sites, strict=True)
        ]
        trees_s.append(time.process_time() - started)
        parts = list(map(Predictions.from_model, models, trial.tests, strict=True))
        scores.append(score(trial, parts))
    kept = sorted({name for model in models for name in model.local_columns})
    return Outcome(named, kept, scores, trees_s, training_s)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("tables", nargs="*", metavar="TABLE", help="(default: all)")
    parser.add_argument("--training", choices=TRAININGS, default="gossip")
    parser.add_argument("--scores", type=Path, help="a JSON file that keeps the results")
    options = parser.parse_args()
    path = options.scores
    known: dict[str, Outcome] = {}
    if path and path.exists():
        known = msgspec.json.decode(path.read_bytes(), type=dict[str, Outcome])
    print("| table | named | kept | without | with | time of `auto` | time with training |")
    print("|---" * 7 + "|")
    total_gain = 0.0
    for table in list_site_tables():
        if options.tables and table.name not in options.tables:
            continue
        key = f"{table.name}: {options.training}"
        try:
            if key not in known and has_local_columns(table):
                known[key] = measure(table, TRAININGS[options.training])
        except DataError as error:
            print(f"| {table.name} | refused: {error.sentence} |")
        if key not in known:
            continue
        if path:
            path.write_bytes(msgspec.json.encode(known))
        outcome = known[key]
        before, after = outcome.scores
        plain_s, local_s = outcome.trees_s
        total_gain += after - before
        cells = [table.name, ", ".join(outcome.named), ", ".join(outcome.kept)]
        cells += [f"{before:.1f}", f"{after:.1f}", f"{local_s / plain_s:.2f}"]
        cells.append(f"{(outcome.training_s + local_s) / (outcome.training_s + plain_s):.2f}")
        print(f"| {' | '.join(cells)} |", flush=True)
    print(f"\nThe gains add up to {total_gain:.1f} points.")


if __name__ == "__main__":
    main()
