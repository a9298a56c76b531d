"""Baselines for a scenario, computed on the same data partition and with the same amount of local
work.

    alone      The mean score of models that each peer trains on its own data only.
    pooled     The score of a centralised model trained on all training data, which is the target to
               reach.
    fedavg     Server-based federated averaging of the same model, under the same availability
               (`server_baselines.py`).
    scaffold   FedAvg with server and client control variates.
    best       With the sites partition: the mean score of each site's choice among its local,
               personalized and pooled models.

A server fits a model from sufficient statistics exactly in one round, so both server baselines of
such a model equal `pooled`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from statistics import fmean
from typing import Any, Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.variants.model_selection import ModelVariants
from peer.worker.jobs import fit_local_model

from ..datasets import concatenate_rows
from ..experiments import forecasts
from ..experiments.local_training import BuiltinTraining
from ..scenario import Cell, Split, build_world, partition_dataset
from ..settings import BaselineName
from ..sim.inputs_and_results import World
from ..sources import heterogeneous_data
from .baseline_cache import BaselineCache
from .server_baselines import Cohort, LearningCurve, run_fedavg, run_scaffold, schedule_cohorts

PeerScores = tuple[float | None, ...]

MAX_ROUNDS: Final = 320
"""The maximum number of server rounds per peer. No measured learning curve improved by more than
its noise after this point.
"""


@dataclass(frozen=True, slots=True)
class Baselines:
    """The baseline results for one experiment configuration and seed.

    `scores` maps baseline names to final scores, as in result.json. `each` holds the local baseline
    score of every peer (None for a peer without data), and `courses` the learning curves of FedAvg
    and SCAFFOLD. `notes` explains why a baseline is missing or incomplete.
    """

    scores: Mapping[str, float]
    each: tuple[float | None, ...]
    courses: Mapping[str, LearningCurve] = field(default_factory=dict)
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class BaselineSelection:
    """Computes the baselines that a cell selects, unless another cell has computed equal ones.

    `parameters` are those that the functions of the user's model and partition take. Without
    `is_partitioned`, a baseline does not depend on how the rows are divided among the peers.
    """

    cell: Cell
    seed: int
    cache: BaselineCache
    parameters: Mapping[str, Any] = field(default_factory=dict)
    is_partitioned: bool = True

    def compute[T](
        self, name: BaselineName, kind: Any, function: Callable[[], T], *inputs: object
    ) -> T | None:
        """Return the result of `function`, of the type `kind`, or None if it is not selected.

        `inputs` are the values on which it depends, apart from the partition and the model.
        """
        cell = self.cell
        if not cell.wants_baseline(name):
            return None
        protocol = cell.protocol
        # The partition by files also orders the pooled rows.
        partition: object = (self.seed, cell.identify_data(), cell.data.partition == "files")
        if self.is_partitioned:
            partition = (self.seed, cell.data, cell.peers.count, cell.peers.relays)
        settings = protocol.to_options().settings
        model = (protocol.model, protocol.alpha, settings, cell.model, cell.metric)
        return self.cache.compute(name, (partition, model, self.parameters, inputs), function, kind)

    def compute_curve(
        self,
        name: BaselineName,
        function: Callable[[], LearningCurve],
        world: World,
        cohorts: Sequence[Cohort],
        seconds: float,
    ) -> LearningCurve | None:
        """Return a server baseline's learning curve, or None if it is not selected."""
        sizes = [{peer: len(rows) for peer, rows in cohort.items()} for cohort in cohorts]
        # After an edit, the rows of a cohort depend on the time of its round.
        edits = [(f.at, f.peers, seconds) for f in world.faults if f.kind == "rows_change"]
        return self.compute(name, LearningCurve, function, sizes, edits)


def compute_baselines(
    cell: Cell,
    seed: int,
    exchanges: float,
    seconds: float | None = None,
    cache: BaselineCache | None = None,
) -> Baselines:
    """Compute the local, centralised, FedAvg and SCAFFOLD baselines for one experiment
    configuration and seed.

    In FedAvg and SCAFFOLD, the average peer takes part in one round for each of the `exchanges`
    that it made in the gossip run, which lasted `seconds`. They are skipped under secure
    aggregation. A model without a score has no baselines.
    """
    data_split = partition_dataset(cell, seed)
    dataset = data_split.dataset
    no_scores = (None,) * len(data_split.shares)
    if cell.baselines == ():
        return Baselines({}, no_scores)
    if dataset.task.forecast is not None:
        return Baselines(*forecasts.score_baselines(dataset))
    if dataset.task.metric is None:
        return Baselines({}, no_scores)
    selection = BaselineSelection(cell, seed, cache or BaselineCache(), cell.parameters)
    is_heterogeneous = cell.data.partition in heterogeneous_data.PARTITIONS
    score_alone: Callable[[], PeerScores] = partial(score_local_baselines, data_split)
    score_pooled = partial(score_pooled_baseline, data_split)
    if is_heterogeneous:
        score_alone = partial(heterogeneous_data.score_alone, dataset)
        score_pooled = partial(heterogeneous_data.score_oracle, dataset)

    scores = {}
    each = selection.compute("alone", PeerScores, score_alone)
    if each is not None:
        known = [score for score in each if score is not None]
        scores["alone"] = round(sum(known) / len(known), 9)
    pooled = selection.compute("pooled", float, score_pooled)
    if pooled is not None:
        scores["pooled"] = round(pooled, 9)
    if is_heterogeneous:
        return Baselines(scores, each or no_scores)

    courses = {}
    if cell.protocol.privacy == "open" and cell.is_closed_form:
        for name in filter(cell.wants_baseline, ("fedavg", "scaffold")):
            scores[name] = score_pooled() if pooled is None else pooled
    elif cell.protocol.privacy == "open":
        courses = _run_server_baselines(selection, data_split, exchanges, seconds)
        scores |= {name: course[-1][2] for name, course in courses.items()}
    if dataset.site_tests and dataset.task.has_target:
        best = selection.compute("best", float, partial(score_best_per_site, data_split))
        if best is not None:
            scores["best"] = best
    return Baselines(scores, each or no_scores, courses)


def _run_server_baselines(
    selection: BaselineSelection, data_split: Split, exchanges: float, seconds: float | None
) -> dict[str, LearningCurve]:
    world = build_world(selection.cell, selection.seed)
    seconds = seconds or world.seconds
    dataset = data_split.dataset
    training = BuiltinTraining(dataset.task, dataset.train, selection.seed, data_split.scorer)
    cohorts = schedule_cohorts(world, min(exchanges, MAX_ROUNDS), seconds)
    fedavg = partial(run_fedavg, training, world, cohorts)
    scaffold = partial(run_scaffold, training, world, cohorts)
    curves = {
        "fedavg": selection.compute_curve("fedavg", fedavg, world, cohorts, seconds),
        "scaffold": selection.compute_curve("scaffold", scaffold, world, cohorts, seconds),
    }
    return {name: curve for name, curve in curves.items() if curve}


def score_local_baselines(data_split: Split) -> tuple[float | None, ...]:
    """Return each peer's test score when it trains on its own data only, or None for a peer without
    data.
    """
    dataset = data_split.dataset
    scores: list[float | None] = []
    for k, rows in enumerate(data_split.shares):
        if rows is None:
            scores.append(None)
        else:
            model = fit_local_model(dataset.task, rows)
            scores.append(round(data_split.scorer.score(model, dataset.get_test_rows(k)), 9))
    return tuple(scores)


def score_pooled_baseline(data_split: Split) -> float:
    """Return the test score of a centralised model trained on all peers' data. With per-site test
    sets, return the mean score.
    """
    return round(
        fmean(
            map(
                partial(data_split.scorer.score, _fit_pooled(data_split)),
                data_split.dataset.site_tests or [data_split.dataset.test],
            )
        ),
        9,
    )


def score_constant_answer(metric: str, tests: Sequence[Rows]) -> float | None:
    """Return the mean score of peers that always give the best single answer for their test rows.

    Return None for several targets, and for a metric other than accuracy and R².
    """
    if metric not in ("accuracy", "r2") or tests[0].y.ndim > 1:
        return None
    if metric == "r2":
        return 0.0  # R² is defined relative to the mean.
    shares = [np.unique(rows.y, return_counts=True)[1].max() / len(rows) for rows in tests]
    return round(fmean(shares), 9)


def score_best_per_site(data_split: Split) -> float:
    """Return the mean test score when each site selects its local, personalized or centralised
    model by cross-validation.
    """
    pooled, fit_local = _fit_pooled(data_split), partial(fit_local_model, data_split.dataset.task)
    sites = zip(data_split.shares, data_split.dataset.site_tests, strict=True)
    return round(
        fmean(
            data_split.scorer.score(ModelVariants(pooled, train, fit_local).get("best"), test)
            for train, test in sites
            if train
        ),
        9,
    )


def _fit_pooled(data_split: Split) -> Model:
    return fit_local_model(
        data_split.dataset.task,
        concatenate_rows([rows for rows in data_split.shares if rows is not None]),
    )
