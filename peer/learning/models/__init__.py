"""Registry that maps each model name in `protocol/model_registry.py` to its implementation."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from importlib import import_module
from typing import Any, Final

from protocol import model_registry
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..fitted_models import REGIONS, Bayes, Classifier, Linear, Model, Regression, Transformer
from ..learned_ranges import compute_learned_ranges
from ..learners.layers import Learner
from ..model_plugins import find_plugin
from ..pooled_classes import POOLED_CLASSES, PooledClasses
from ..stats.alarm_classes import ALARM_CLASSES, list_alarm_classes
from ..stats.class_ranges import compute_class_ranges
from ..stats.pooled_moments import counts_of
from ..stats.sufficient_statistics import estimate_peer_count, pooled_rows
from ..unfamiliar_inputs import fit_regions
from .base import CompositeKind, Kind


def _load_kind(learned_by: str) -> Kind:
    """Instantiate the model family named by "module:Class". Families are stateless, so one instance
    serves all tasks.
    """
    file, _, name = learned_by.partition(":")
    kind: Kind = getattr(import_module(f"{__name__}.{file}"), name)()
    return kind


KINDS: Final[Mapping[str, Kind]] = {
    name: _load_kind(kind.learned_by) for name, kind in model_registry.KINDS.items()
}
"""The built-in model families by name. They are imported eagerly because the core must not read
files while it handles an event.
"""

LEARNERS: Final[Mapping[str, Learner]] = {
    name: kind.learner for name, kind in KINDS.items() if kind.learner is not None
}


@cache
def _load_composite(is_secure: bool) -> CompositeKind:
    """Instantiate a family of tasks with submodels. They are built from the ordinary families, so
    they load after this registry.
    """
    kind = _load_kind("multi_model:SecureComposite" if is_secure else "multi_model:GossipComposite")
    assert isinstance(kind, CompositeKind)
    return kind


def get_composite(task: Task) -> CompositeKind:
    """Return the model family of a task with submodels."""
    return _load_composite(task.has_private_sums)


def kind_of(task: Task) -> Kind:
    """Return the model family of a task."""
    return get_composite(task) if task.has_submodels else _get_family(task.model)


def _get_family(model: str) -> Kind:
    if model in KINDS:
        return KINDS[model]
    plugin = find_plugin(model)
    if plugin is None:
        raise KeyError(model)
    return plugin.implementation


def learner_of(task: Task) -> Learner:
    """Return the architecture, loss and optimizer settings of a task's gradient-trained model."""
    learner = _get_family(task.model).learner
    assert learner is not None, f"{task.model} is not gradient-trained"
    return learner


def fit(
    task: Task, statistics: Arrays, weights: Arrays | None = None, rows: Rows | None = None
) -> Model:
    """Build a task's fitted model from network-averaged sufficient statistics and, for
    gradient-trained models, the trained `weights`.

    If the task trains several alternative models, the local training `rows` choose among them.
    Raises NothingLearned if the statistics cover no rows.
    """
    if task.has_submodels:
        return get_composite(task).select(task, statistics, rows)
    about: dict[str, Any] = {
        "peers": estimate_peer_count(statistics),
        "rows": pooled_rows(statistics),
    }
    regions = fit_regions(task, statistics)
    if regions is not None:
        about[REGIONS] = regions
    about |= compute_learned_ranges(task, statistics)
    about |= compute_class_ranges(task, statistics)
    kind = kind_of(task)
    if task.is_classification and "counts" in statistics:
        counts = counts_of(statistics)
        shares = counts / counts.sum()
        scores = kind.score_priors(task, shares)
        about[POOLED_CLASSES] = PooledClasses(tuple(shares.tolist()), tuple(scores.tolist()))
        about[ALARM_CLASSES] = list_alarm_classes(counts)
    return kind.fit(task, statistics, weights, about)


# Estimators pickled by the first release look up the classes of `fitted_models.py` in this module.
__all__ = [
    "KINDS", "LEARNERS", "Bayes", "Classifier", "Kind", "Linear", "Model", "Regression",
    "Transformer", "fit", "kind_of", "learner_of",
]  # fmt: skip
