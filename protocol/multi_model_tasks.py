"""Definition and validation of tasks with submodels: separate models for clusters, targets or sets of columns (SPEC 17)."""

from __future__ import annotations

from dataclasses import asdict, replace
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from .model_registry import KINDS
from .wire import OutOfBounds

if TYPE_CHECKING:
    from .tasks import Target, Task

SUBMODELS: Final = "submodels"
"""The capability to train and serve submodels."""

SUBMODEL_OPTIONS: Final = "submodel-options"
"""The capability to share the scores of a task with submodels, and to extend a task with several targets by proposals."""

MAX_CLUSTERS: Final = 8
MAX_TARGETS: Final = 16

MAX_OUTPUTS: Final = 256
"""Maximum number of classes and numeric targets in a task with several targets."""

AUTO_CLUSTERS: Final = 6
"""The most clusters that `--clusters auto` tries. Trying K clusters trains 2K - 1 models."""

MIN_PATTERN_ROWS: Final = 5
"""Minimum local rows with the same set of labelled targets. The difference of two targets' totals could isolate a rarer row."""

_MODEL_PAIRS: Final = (
    ("logistic", "linear-sgd"),
    ("mlp-classifier", "mlp-regressor"),
    ("boosted-classifier", "boosted-regressor"),
    ("rff-ridge-classifier", "rff-ridge"),
)


@lru_cache(maxsize=32)
def list_target_tasks(task: Task) -> tuple[Task, ...]:
    """Return one task definition per prediction target of `task`, each describing a single model shared by all devices."""
    if not task.has_submodels:
        return (task,)
    needs = tuple(name for name in task.needs or () if name not in (SUBMODELS, SUBMODEL_OPTIONS)) or None
    first = replace(task, needs=needs, is_evaluated=None, clusters=None, prunes_clusters=None, extra_targets=None, optional_columns=None)
    return first, *(_replace_target(first, target) for target in task.extra_targets or ())


def list_submodel_tasks(task: Task) -> tuple[Task, ...]:
    """Return one single-target task definition for each model that a multi-target or clustered task trains.

    The global models come first, one per target. The same sequence then repeats for each cluster of devices.
    """
    return list_target_tasks(task) * (1 + (task.clusters or 0))


def get_min_cluster_size(task: Task) -> int:
    """Return the minimum number of devices in a cluster: the quorum under secure aggregation, and otherwise two."""
    return task.quorum if task.has_private_sums else 2


def _replace_target(task: Task, target: Target) -> Task:
    """Return a copy of the task that predicts `target`, switching between a classifier and a regressor if necessary."""
    if bool(target.classes) == task.is_classification:
        return replace(task, target=target)
    classifier, regressor = next((pair for pair in _MODEL_PAIRS if task.model in pair), ("lda", "ridge"))
    model, settings = classifier if target.classes else regressor, task.settings
    if settings is not None:
        settings = replace(settings, **{name: None for name in asdict(settings) if name not in KINDS[model].settings})
    return replace(task, target=target, model=model, alpha=KINDS[model].alpha, settings=settings)


def draft_submodels(task: Task, *, privacy: str = "sums", **fields: Any) -> Task:
    """Return a copy of a task that is configured to train several models, such as one per cluster of devices or per target.

    `fields` holds the Task fields to set, such as `clusters` or `extra_targets`.
    """
    from .task_drafts import replace_task  # `tasks.py` imports this module.

    if privacy == "open":
        return replace_task(task, **fields)
    clusters = 1 if fields.get("prunes_clusters") else fields.get("clusters", 1)
    thresholds = replace(task.thresholds, min_peers=max(task.thresholds.min_peers, task.quorum * clusters))
    return replace_task(task, privacy=privacy, updates=task.updates or "immediate", thresholds=thresholds, **fields)


def check_submodels(task: Task) -> None:
    """Validate the settings of a task that trains several models, such as one per cluster of devices or per target. Raises OutOfBounds."""
    if task.clusters is None and task.prunes_clusters:
        raise OutOfBounds("prunes_clusters requires clusters")
    if not task.has_submodels:
        return
    feature = "clusters" if task.clusters else "several targets" if task.extra_targets else "optional columns"
    if task.epsilon is not None or task.protocol == "robust":
        raise OutOfBounds(f"{feature} cannot be combined with differential privacy or the robust protocol")
    is_extended = task.is_evaluated or (task.extra_targets and task.is_extensible)
    if is_extended and SUBMODEL_OPTIONS not in (task.needs or ()):
        raise OutOfBounds(f"a task with {feature} and shared scores or proposals must require {SUBMODEL_OPTIONS}")
    if SUBMODELS not in (task.needs or ()):
        raise OutOfBounds(f"a task with {feature} must require {SUBMODELS}")
    if task.has_private_sums and not task.uses_ledger:
        raise OutOfBounds(f"securely aggregated {feature} need an update policy")
    if not task.has_target:
        raise OutOfBounds(f"{feature} need a classifier or a regressor")
    if task.clusters and task.has_private_sums and not task.prunes_clusters and task.thresholds.min_peers < task.clusters * task.quorum:
        raise OutOfBounds(f"{task.clusters} clusters need at least {task.clusters * task.quorum} devices, {task.quorum} in each")
    if task.extra_targets is not None:
        _check_targets(task)
    if task.optional_columns and not all(column.is_gappy or column.texts for column in task.columns):
        raise OutOfBounds("optional columns need a task that allows missing values in every column")


def _check_targets(task: Task) -> None:
    targets = [each.target for each in list_target_tasks(task)]
    if len({target.name for target in targets}) < len(targets):
        raise OutOfBounds("a target is named twice")
    if (outputs := sum(len(target.classes) or 1 for target in targets)) > MAX_OUTPUTS:
        raise OutOfBounds(f"{outputs:,} classes in all targets; {MAX_OUTPUTS} is the maximum")
