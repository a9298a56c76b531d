"""The rules for a card with submodels, and its split into one card per target (SPEC 17)."""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Final

from ..model_registry import KINDS
from ..wire import OutOfBounds
from .task_fields import Target
from .task_record import TaskRecord
from .task_requirements import SUBMODEL_OPTIONS, SUBMODELS

MAX_OUTPUTS: Final = 256
"""Maximum number of classes and numeric targets in a task with several targets."""


_MODEL_PAIRS: Final = (
    ("logistic", "linear-sgd"),
    ("mlp-classifier", "mlp-regressor"),
    ("boosted-classifier", "boosted-regressor"),
    ("rff-ridge-classifier", "rff-ridge"),
)


def split_by_target[T: TaskRecord](task: T) -> tuple[T, ...]:
    """Return a copy of the task without submodels for each of its targets."""
    if not task.has_submodels:
        return (task,)
    needs = (
        tuple(name for name in task.needs or () if name not in (SUBMODELS, SUBMODEL_OPTIONS))
        or None
    )
    first = replace(
        task,
        needs=needs,
        is_evaluated=None,
        clusters=None,
        prunes_clusters=None,
        extra_targets=None,
        optional_columns=False if task.refuses_gaps else None,
    )
    return first, *(_replace_target(first, target) for target in task.extra_targets or ())


def _replace_target[T: TaskRecord](task: T, target: Target) -> T:
    """Return a copy of the task that predicts `target`, switching between a classifier and a
    regressor if necessary.
    """
    if bool(target.classes) == task.is_classification:
        return replace(task, target=target)
    classifier, regressor = next(
        (pair for pair in _MODEL_PAIRS if task.model in pair), ("lda", "ridge")
    )
    model, settings = classifier if target.classes else regressor, task.settings
    if settings is not None:
        settings = replace(
            settings,
            **{name: None for name in asdict(settings) if name not in KINDS[model].settings},
        )
    return replace(task, target=target, model=model, alpha=KINDS[model].alpha, settings=settings)


def check_submodels(task: TaskRecord) -> None:
    """Validate the settings of a task that trains several models, such as one per cluster of
    devices or per target. Raises OutOfBounds.
    """
    if task.clusters is None and task.prunes_clusters:
        raise OutOfBounds("prunes_clusters requires clusters")
    if not task.has_submodels:
        return
    if task.clusters:
        feature = "clusters"
    elif task.extra_targets:
        feature = "several targets"
    else:
        feature = "optional columns"
    if task.epsilon is not None or task.protocol == "robust":
        raise OutOfBounds(
            f"{feature} cannot be combined with differential privacy or the robust protocol"
        )
    is_extended = task.is_evaluated or (task.extra_targets and task.is_extensible)
    if is_extended and SUBMODEL_OPTIONS not in (task.needs or ()):
        raise OutOfBounds(
            f"a task with {feature} and shared scores or proposals must require {SUBMODEL_OPTIONS}"
        )
    if SUBMODELS not in (task.needs or ()):
        raise OutOfBounds(f"a task with {feature} must require {SUBMODELS}")
    if task.has_private_sums and not task.uses_ledger:
        raise OutOfBounds(f"securely aggregated {feature} need an update policy")
    if not task.has_target:
        raise OutOfBounds(f"{feature} need a classifier or a regressor")
    if (
        task.clusters
        and task.has_private_sums
        and not task.prunes_clusters
        and task.thresholds.min_peers < task.clusters * task.quorum
    ):
        raise OutOfBounds(
            f"{task.clusters} clusters need at least {task.clusters * task.quorum} devices, {task.quorum} in each"
        )
    if task.extra_targets is not None:
        _check_targets(task)
    if task.optional_columns and not all(
        column.is_gappy or column.texts for column in task.columns
    ):
        raise OutOfBounds("optional columns need a task that allows missing values in every column")


def _check_targets(task: TaskRecord) -> None:
    targets = [each.target for each in split_by_target(task)]
    if len({target.name for target in targets}) < len(targets):
        raise OutOfBounds("a target is named twice")
    if (outputs := sum(len(target.classes) or 1 for target in targets)) > MAX_OUTPUTS:
        raise OutOfBounds(f"{outputs:,} classes in all targets; {MAX_OUTPUTS} is the maximum")
