"""Measure the README's results: the neural network beside random forests on the raw columns.

    python -m benchmarks.default_model.does_joining_help

This needs the extra `bench`. A score is accuracy or R² in points, and at least 0. Every Chinwag
score is that of `auto`. The small sites are dealt from every third table of the second list.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean
from typing import Final

from . import joining_trials, raw_forests, shared_network
from .joining import TOLERANCE, score_variants
from .joining_trials import JoiningTrial
from .site_tables import list_site_tables

SMALL_SITES_EVERY: Final = 3

HEADER: Final = (
    "sites",
    "tables",
    "Chinwag alone",
    "by gossip",
    "secure aggregation",
    "forest alone",
    "forest pooled",
    "secure gains, loses against Chinwag alone",
    "gossip gains, loses against Chinwag alone",
    "secure gains, loses against the forest alone",
)


@dataclass(frozen=True, slots=True)
class Result:
    """The scores on one table."""

    alone: float
    gossip: float
    secure: float
    forest_alone: float
    forest_pooled: float


def measure(trial: JoiningTrial) -> Result:
    def score_auto(train: shared_network.Training) -> float:
        return score_variants(trial, train(trial), ["auto"])["auto"]

    assert trial.files is not None
    result = Result(
        alone=score_auto(shared_network.train_alone),
        gossip=score_auto(shared_network.train_by_gossip),
        secure=score_auto(shared_network.train_by_secure_aggregation),
        forest_alone=raw_forests.score_alone(trial.files),
        forest_pooled=raw_forests.score_pooled(trial.files),
    )
    print(trial.name, result, file=sys.stderr)
    return result


def count_changes(changes: Sequence[float]) -> str:
    """Count the gains and the losses of more than TOLERANCE points."""
    n_gains = sum(change > TOLERANCE for change in changes)
    n_losses = sum(change < -TOLERANCE for change in changes)
    return f"{n_gains}, {n_losses}"


def format_row(title: str, results: Sequence[Result]) -> str:
    """Format the means of some tables, and their numbers of gains and losses."""
    cells = [
        title,
        str(len(results)),
        f"{fmean(each.alone for each in results):.1f}",
        f"{fmean(each.gossip for each in results):.1f}",
        f"{fmean(each.secure for each in results):.1f}",
        f"{fmean(each.forest_alone for each in results):.1f}",
        f"{fmean(each.forest_pooled for each in results):.1f}",
        count_changes([each.secure - each.alone for each in results]),
        count_changes([each.gossip - each.alone for each in results]),
        count_changes([each.secure - each.forest_alone for each in results]),
    ]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.parse_args()
    print(f"| {' | '.join(HEADER)} |\n{'|---' * len(HEADER)}|")

    real = [measure(trial) for trial in joining_trials.list_real_site_trials()]
    print(format_row("real sites", real), flush=True)

    trials = joining_trials.list_held_out_small_site_trials(every=SMALL_SITES_EVERY)
    small = [measure(trial) for trial in trials]
    print(format_row("ten small sites, a third", small))
    n_tables = len(list_site_tables())
    print(f"\nChinwag refuses {n_tables - len(real)} of the {n_tables} tables with real sites.")


if __name__ == "__main__":
    main()
