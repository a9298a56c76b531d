"""The status of a task with submodels on this device: its cluster, its scores per target and its
unused columns.
"""

from __future__ import annotations

import numpy as np

from protocol.cards.multi_model_tasks import (
    MIN_PATTERN_ROWS,
    get_min_cluster_size,
    list_target_tasks,
)
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..core.jobs import ModelScored
from ..learning.encoded_dataset import Rows
from ..learning.evaluation import compute_evaluation
from ..learning.fitted_models import Model
from ..learning.model_diagnostics import compute_error_metrics
from ..learning.multi_model_tasks.consent_text import warn_of_lacking_targets
from ..learning.multi_model_tasks.gossip_clustering import SEARCH_STEPS
from ..learning.multi_model_tasks.missing_features import find_observed_columns, list_sources
from ..learning.multi_model_tasks.multi_target import find_rare_patterns, select_target
from ..learning.multi_model_tasks.parameter_packing import Submodel
from ..learning.multi_model_tasks.submodel_selection import (
    group_submodels,
    score_targets,
    select_models,
)
from ..learning.score_fields import Submodels, TargetScore


def score_submodels(task: Task, statistics: Arrays, train: Rows, test: Rows) -> ModelScored:
    """Evaluate a task with several models, such as one per target, on the local test rows."""
    models = select_models(task, statistics, train)
    (overall, *clusters) = group_submodels(task, statistics)
    scores = score_targets(task, models, test)
    targets = []
    for k, each in enumerate(list_target_tasks(task)):
        assert each.metric is not None, "only classifiers and regressors have submodels"
        target = TargetScore(
            name=each.target.name,
            metric=each.metric,
            score=scores.get(k),
            devices=overall[k].devices,
            has_model=k in models,
            is_shared=overall[k].parts is not None,
        )
        targets.append(target)
    cluster = next(
        (model.about["cluster"] for model in models.values() if "cluster" in model.about), None
    )
    summary = (
        _describe_cluster(task, statistics, cluster, overall, clusters) if task.clusters else []
    )
    if task.extra_targets:
        summary += [
            _describe_target(task, target, submodel)
            for target, submodel in zip(targets, overall, strict=True)
        ]
        summary += (
            _describe_withheld(task, statistics, overall, train) if task.has_private_sums else []
        )
    if task.optional_columns:
        summary += _describe_columns(task, next(iter(models.values())), statistics, train)
    report: Submodels | None = None
    if statistics["starter"] < 1.0:
        report = Submodels(cluster=cluster, targets=targets, summary=summary)
    if 0 not in scores:
        return ModelScored(now=None, submodels=report)
    labelled = select_target(task, test)
    detail = compute_error_metrics(models[0], labelled)
    return ModelScored(scores[0], detail, submodels=report)


def evaluate_submodels(task: Task, statistics: Arrays, train: Rows, test: Rows) -> Arrays:
    """Return the evaluation statistics of the model that this device serves for the first target,
    to be summed over all devices.

    The result is empty if that target has no labelled test rows, or no joint model, whose absence
    means that too few devices have labels to hide this one's scores.
    """
    labelled = select_target(task, test)
    overall = group_submodels(task, statistics)[0]
    if not labelled or overall[0].parts is None:
        return {}
    return dict(compute_evaluation(task, select_models(task, statistics, train)[0], labelled))


def _describe_cluster(
    task: Task,
    statistics: Arrays,
    cluster: str | None,
    overall: list[Submodel],
    clusters: list[list[Submodel]],
) -> list[str]:
    size, devices = get_min_cluster_size(task), max(each.devices for each in overall)
    if cluster is None and devices < 2 * size:
        return [
            f"Uses the global model: two clusters need {2 * size} devices, and {devices} take part."
        ]
    if cluster is None and statistics.get("step", SEARCH_STEPS) < SEARCH_STEPS:
        return ["Uses the global model while the search for clusters is running."]
    if cluster is None:
        return [
            f"Uses the global model: no useful split into clusters of {size} or more devices was found."
        ]
    found = sum(any(each.parts for each in group) for group in clusters)
    members = max(each.devices for each in clusters[int(cluster) - 1])
    lines = [f"Uses the model of cluster {cluster} ({members} devices). Clusters in all: {found}."]
    if found != task.clusters and not task.prunes_clusters:
        lines.append(f"The devices do not form {task.clusters} clusters of {size} or more.")
    return lines


def _describe_target(task: Task, target: TargetScore, submodel: Submodel) -> str:
    metric = "R²" if target.metric == "r2" else target.metric
    score = "no labelled test rows here" if target.score is None else f"{metric} {target.score:.3f}"
    if submodel.parts is not None:
        return f"{target.name}: {score}; trained by {submodel.devices} device{'' if submodel.devices == 1 else 's'}."
    if not task.has_private_sums:
        reason = "no device contributes labels for it"
    elif submodel.devices < task.quorum:
        reason = f"it needs labels on {task.quorum} devices and has them on {submodel.devices}"
    else:
        reason = f"its total, compared with the others, would single out fewer than {task.quorum} devices"
    return f"{target.name}: {f'{score}; stays local' if target.has_model else 'no model'}, because {reason}."


def _describe_withheld(
    task: Task, statistics: Arrays, overall: list[Submodel], train: Rows
) -> list[str]:
    lines: list[str] = []
    size = round(1.0 / float(statistics["starter"]))
    if any(each.parts is None and each.devices >= task.quorum for each in overall):
        lines.append(warn_of_lacking_targets(task, "A target is withheld."))
    elif task.hides_device_totals and all(each.devices < size for each in overall):
        lines.append(warn_of_lacking_targets(task, f"No target is trained by all {size} devices."))
    if withheld := int(find_rare_patterns(train).sum()):
        lines.append(
            f"Rows withheld because fewer than {MIN_PATTERN_ROWS} here are labelled for the same targets: {withheld:,}."
        )
    return lines


def _describe_columns(task: Task, model: Model, statistics: Arrays, train: Rows) -> list[str]:
    lines, is_common = [], statistics.get("summed", np.ones(len(task.columns))) > 0.0
    if rare := list_sources(task, ~is_common):
        verb = "have or lack" if task.hides_device_totals else "have"
        lines.append(
            f"Columns left out because fewer than {task.quorum} devices {verb} them: {', '.join(rare)}."
        )
        lines.append(
            "Those devices can include them with chinwag task accept --share-rare-columns, which exposes their sums."
        )
    if absent := list_sources(task, is_common & ~find_observed_columns(task, train)):
        if "refitted_without" in model.about:
            treatment = "is refitted without"
        else:
            treatment = "gets missing values for"
        lines.append(
            f"The model {treatment} the columns that this device lacks: {', '.join(absent)}."
        )
    return lines
