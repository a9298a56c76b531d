"""Accuracy of clusters and of several targets on the data of the shipped scenarios, and the speed
of clustering on real daemons.

    python -m benchmarks.submodels [--daemons]

The accuracy runs use the production algorithms with exact sums and averages in one process.
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from itertools import permutations, product
from pathlib import Path
from statistics import fmean
from typing import Any, Final

import numpy as np

from peer.client.models import load_stored_model
from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.models import fit
from peer.learning.multi_model_tasks.submodel_selection import compute_mean_score
from protocol.cards.multi_model_tasks import AUTO_CLUSTERS, draft_submodels
from protocol.cards.tasks import Task
from scenarios.datasets import Dataset
from scenarios.lan import Lan
from scenarios.scenario import expand_cells, load, partition_dataset
from scenarios.sources.heterogeneous_data import GROUPS, score_alone, score_oracle

from .in_process_training import train_in_process
from .secagg import Network

SEEDS: Final = range(1, 11)


def fit_clusters(
    task: Task, sites: Sequence[Rows], clusters: int | None = None, privacy: str = "sums"
) -> list[Model]:
    """Return the model that each site uses with a fixed number of clusters, or by default with
    `--clusters auto`.
    """
    task = draft_submodels(
        task, privacy=privacy, clusters=clusters or AUTO_CLUSTERS, prunes_clusters=clusters is None
    )
    statistics = train_in_process(task, sites)
    return [fit(task, statistics, rows=rows) for rows in sites]


def _measure_recovery(models: Sequence[Model]) -> float:
    """Return the fraction of devices in the right cluster, under the best one-to-one matching of
    groups and clusters.
    """
    matchings = permutations(map(str, range(1, AUTO_CLUSTERS + 1)), GROUPS)
    return max(
        fmean(model.about.get("cluster") == names[k % GROUPS] for k, model in enumerate(models))
        for names in matchings
    )


def _measure_accuracy(data: Dataset, privacy: str) -> dict[str, float]:
    baselines = {"alone": fmean(score_alone(data)), "oracle": score_oracle(data)}
    if data.task.extra_targets:
        task = draft_submodels(data.task, privacy=privacy)
        sites = zip(data.batches, data.site_tests, strict=True)
        statistics = train_in_process(task, data.batches)
        return baselines | {
            "together": fmean(compute_mean_score(task, statistics, *site) for site in sites)
        }
    return (
        baselines
        | _measure_clusters(data, GROUPS, privacy)
        | _measure_clusters(data, None, privacy)
    )


def _measure_clusters(data: Dataset, clusters: int | None, privacy: str) -> dict[str, float]:
    models = fit_clusters(data.task, data.batches, clusters, privacy)
    name = f"--clusters {clusters or 'auto'}"
    return {
        name: fmean(map(Model.score, models, data.site_tests, strict=True)),
        f"{name} recovery": _measure_recovery(models),
    }


class _ClusteredNetwork(Network):
    """Daemons with equal shares of the rows, whose target is multiplied by a factor that depends on
    their hidden group.
    """

    def _write(self, k: int, share: Any) -> None:
        original = self.rows
        self.rows = replace(original, y=original.y * (1 + k % GROUPS))
        super()._write(k, np.arange(k, len(original), len(self.devices)))
        self.rows = original

    def _card(self, privacy: str) -> dict[str, Any]:
        clustered = {
            "clusters": GROUPS,
            "updates": "batched",
            "thresholds": {"min_peers": len(self.devices)},
        }
        return super()._card(privacy) | (clustered if privacy == "sums" else {})


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--daemons", action="store_true", help="time nine daemons instead")
    if parser.parse_args().daemons:
        with tempfile.TemporaryDirectory() as folder, Lan(9) as lan, ExitStack() as cleanup:
            network = _ClusteredNetwork(lan, Path(folder), "ridge", "diabetes", cleanup)
            print(f"time, traffic per device, CPU time: {network.learn('sums')}")
            print(
                f"right cluster: {_measure_recovery([load_stored_model(each.home, 'sums').model for each in network.devices]):.3f}"
            )
        return
    for cell, privacy in product(
        (*expand_cells(load("clustered")), *expand_cells(load("multi-task"))), ("sums", "open")
    ):
        runs = [_measure_accuracy(partition_dataset(cell, seed).dataset, privacy) for seed in SEEDS]
        figures = ", ".join(f"{name} {fmean(run[name] for run in runs):.3f}" for name in runs[0])
        print(f"{cell.data.partition}, {privacy}: {figures}", flush=True)


if __name__ == "__main__":
    main()
