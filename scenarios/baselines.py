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

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from statistics import fmean
from typing import Final

from peer.learning.fitted_models import Model
from peer.learning.model_selection import ModelVariants
from peer.worker.jobs import fit_local_model

from . import forecasts, heterogeneous_data
from .datasets import concatenate_rows
from .local_training import BuiltinTraining
from .scenario import Cell, Split, build_world, partition_dataset
from .server_baselines import LearningCurve, run_fedavg, run_scaffold, schedule_cohorts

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


def compute_baselines(
    cell: Cell, seed: int, exchanges: float, seconds: float | None = None
) -> Baselines:
    """Compute the local, centralised, FedAvg and SCAFFOLD baselines for one experiment
    configuration and seed.

    In FedAvg and SCAFFOLD, the average peer takes part in one round for each of the `exchanges`
    that it made in the gossip run, which lasted `seconds`. They are skipped under secure
    aggregation. A model without a score has no baselines.
    """
    data_split = partition_dataset(cell, seed)
    if data_split.dataset.task.forecast is not None:
        return Baselines(*forecasts.score_baselines(data_split.dataset))
    if data_split.dataset.task.metric is None:
        return Baselines({}, (None,) * len(data_split.shares))
    if cell.data.partition in heterogeneous_data.PARTITIONS:
        alone = heterogeneous_data.score_alone(data_split.dataset)
        oracle = heterogeneous_data.score_oracle(data_split.dataset)
        return Baselines({"alone": round(fmean(alone), 9), "pooled": round(oracle, 9)}, alone)
    each = score_local_baselines(data_split)
    local_scores = [score for score in each if score is not None]
    courses = {}
    if not cell.is_closed_form and cell.protocol.privacy == "open":
        world = build_world(cell, seed)
        training = BuiltinTraining(data_split.dataset.task, data_split.dataset.train, seed)
        cohorts = schedule_cohorts(world, min(exchanges, MAX_ROUNDS), seconds or world.seconds)
        curves = {
            "fedavg": run_fedavg(training, world, cohorts),
            "scaffold": run_scaffold(training, world, cohorts),
        }
        courses = {name: curve for name, curve in curves.items() if curve}
    pooled = score_pooled_baseline(data_split)
    last = {name: course[-1][2] for name, course in courses.items()}
    if cell.is_closed_form and cell.protocol.privacy == "open":
        last = {"fedavg": pooled, "scaffold": pooled}
    if data_split.dataset.site_tests and data_split.dataset.task.has_target:
        last["best"] = score_best_per_site(data_split)
    return Baselines(
        {
            "alone": round(sum(local_scores) / len(local_scores), 9),
            "pooled": pooled,
            **last,
        },
        each,
        courses,
    )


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
            scores.append(round(model.score(dataset.get_test_rows(k)), 9))
    return tuple(scores)


def score_pooled_baseline(data_split: Split) -> float:
    """Return the test score of a centralised model trained on all peers' data. With per-site test
    sets, return the mean score.
    """
    return round(
        fmean(
            map(
                _fit_pooled(data_split).score,
                data_split.dataset.site_tests or [data_split.dataset.test],
            )
        ),
        9,
    )


def score_best_per_site(data_split: Split) -> float:
    """Return the mean test score when each site selects its local, personalized or centralised
    model by cross-validation.
    """
    pooled, fit_local = _fit_pooled(data_split), partial(fit_local_model, data_split.dataset.task)
    sites = zip(data_split.shares, data_split.dataset.site_tests, strict=True)
    return round(
        fmean(
            ModelVariants(pooled, train, fit_local).get("best").score(test)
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
