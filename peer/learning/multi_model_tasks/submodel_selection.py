"""The choice of the submodels that one device serves. It uses the device's training rows and sends
nothing.
"""

from __future__ import annotations

from dataclasses import replace
from statistics import fmean

from protocol.cards.multi_model_tasks import list_submodel_tasks, list_target_tasks
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..fitted_models import Model
from ..models.base import CohortInfo
from ..secagg.multi_step_algorithm import run_locally
from ..stats.pooled_moments import NothingLearned
from .cluster_criteria import choose_cluster
from .device_subset_training import train_subset
from .gossip_training import unpack_average
from .missing_features import (
    REFITTED_MODELS,
    find_observed_columns,
    list_sources,
    restrict_statistics,
)
from .multi_target import select_target
from .parameter_packing import Submodel, unflatten_parts


def select_models(task: Task, statistics: Arrays, rows: Rows | None) -> dict[int, Model]:
    """Return the model for each target that has one, by index. Raises NothingLearned if none has.

    A device without rows gets the global models, which also stand in for a target that a cluster
    lacks. A target that could not be aggregated securely is fitted on the device's own rows.
    """
    overall, *clusters = group_submodels(task, statistics)
    models = _fit_group(task, overall, rows)
    if rows:
        candidates = {
            k: models | own
            for k, group in enumerate(clusters, 1)
            if (own := _fit_group(task, group, rows, cluster=str(k)))
        }
        models = dict(candidates[choose_cluster(candidates, rows)]) if candidates else models
        for index, each in enumerate(list_target_tasks(task)):
            if (
                index not in models
                and task.has_private_sums
                and (labelled := select_target(task, rows, index))
            ):
                models[index] = run_locally([train_subset(each, labelled, CohortInfo(1, 0), 1)])[
                    0
                ].fit(each)
    if not models:
        raise NothingLearned("Too few devices have labels for any target yet.")
    return dict(sorted(models.items()))


def unpack_submodels(task: Task, statistics: Arrays) -> list[Submodel]:
    """Split a task's aggregated arrays into one model per target and cluster, in the order of
    `list_submodel_tasks`.
    """
    if not task.has_private_sums:
        return unpack_average(task, statistics)
    models = enumerate(unflatten_parts(list_submodel_tasks(task), statistics["submodels"]))
    return [
        Submodel(round(statistics["devices"][k]), parts if statistics["trained"][k] else None)
        for k, parts in models
    ]


def group_submodels(task: Task, statistics: Arrays) -> list[list[Submodel]]:
    """Unpack a task's aggregated arrays into lists of one model per target: first the global list,
    then one for each cluster.
    """
    submodels, targets = unpack_submodels(task, statistics), len(list_target_tasks(task))
    return [submodels[start : start + targets] for start in range(0, len(submodels), targets)]


def score_targets(task: Task, models: dict[int, Model], test: Rows) -> dict[int, float]:
    """Score the model of each target that has labelled test rows."""
    return {
        index: model.score(labelled)
        for index, model in models.items()
        if (labelled := select_target(task, test, index))
    }


def compute_mean_score(task: Task, statistics: Arrays, train: Rows | None, test: Rows) -> float:
    """Return a device's mean test score over the targets, or 0 if none can be scored."""
    return fmean(
        score_targets(task, select_models(task, statistics, train), test).values() or [0.0]
    )


def _fit_group(
    task: Task, group: list[Submodel], rows: Rows | None, **about: str
) -> dict[int, Model]:
    """Build {target index: fitted model} from the aggregated training results in `group`, adding
    `about` to each model's metadata.
    """
    models = {}
    for index, (each, submodel) in enumerate(zip(list_target_tasks(task), group, strict=True)):
        if submodel.parts is not None:
            is_refitted = task.optional_columns and each.model in REFITTED_MODELS
            if rows and is_refitted:
                model = _refit_on_held_columns(each, submodel, rows)
            else:
                model = submodel.fit(each)
            models[index] = replace(model, about=model.about | about)
    return models


def _refit_on_held_columns(task: Task, submodel: Submodel, rows: Rows) -> Model:
    is_held = find_observed_columns(task, rows)
    if submodel.parts is None or is_held.all() or not is_held.any():
        return submodel.fit(task)
    model = Submodel(
        submodel.devices,
        {"statistics": restrict_statistics(task, submodel.parts["statistics"], is_held)},
    ).fit(task)
    return replace(model, about=model.about | {"refitted_without": list_sources(task, ~is_held)})
