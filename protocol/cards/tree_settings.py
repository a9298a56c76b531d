"""The hyperparameters of boosted trees, with their defaults and limits (SPEC 11.4)."""

from __future__ import annotations

from typing import Final, NamedTuple

from ..wire import OutOfBounds
from .task_record import TaskRecord
from .task_requirements import AUTO_BINS, TAIL_BINS

SPLITS_PER_LEVEL: Final = 4
"""Maximum number of nodes that a tree splits on one level. It bounds the size of the next level's
histograms.
"""

MAX_SPLITS: Final = 2**18
"""Maximum number of splits in a model. Their table takes at most 40 MiB, which fits one
transfer.
"""

ALTERNATIVES: Final = "With two devices or without masking, use mlp-classifier, mlp-regressor, rff-ridge-classifier or rff-ridge"


class TreeSettings(NamedTuple):
    """The hyperparameters of gradient-boosted trees, with defaults for those that a task does not
    set.

    Attributes
    ----------
    size
        Maximum number of boosting rounds. Each starts one tree per output.
    min_leaf
        Minimum number of training rows in a leaf, over all devices.
    column_fraction
        Fraction of the features that each level of a tree considers. None means a quarter, within a
        traffic budget.
    patience
        Rounds without a better validation loss before training stops. Zero disables early stopping.
    tail_bins
        Number of bins whose resolution the ends of a column get, or 0 for that of `bins`. It is not
        on the card: the devices agree on it under `refine_tails`.
    """

    size: int = 100
    seed: int = 0
    learning_rate: float = 0.2
    depth: int = 8
    bins: int = 32
    min_leaf: int = 20
    column_fraction: float | None = None
    patience: int = 15
    class_weight: str | None = None
    tail_bins: int = 0


PRIVATE_DEFAULTS: Final = TreeSettings(size=200, learning_rate=0.25, depth=4)
"""Defaults under differential privacy, where splits are random and more, shallower trees work
better.
"""


def resolve_tree_settings(task: TaskRecord) -> TreeSettings:
    """Return a task's boosted tree hyperparameters, with defaults for those that it does not
    set.
    """
    defaults = TreeSettings() if task.epsilon is None else PRIVATE_DEFAULTS
    names = [name for name in defaults._fields if name != "tail_bins"]
    return TreeSettings(**{name: task.setting(name, getattr(defaults, name)) for name in names})


def count_outputs(task: TaskRecord) -> int:
    """Return the number of raw scores that boosted trees output per row: one for regression or
    binary classification, and otherwise one per class.
    """
    return len(task.target.classes) if len(task.target.classes) > 2 else 1


def count_max_splits(task: TaskRecord) -> int:
    """Return an upper bound on the total number of split nodes in a task's boosted trees."""
    settings = resolve_tree_settings(task)
    widths = (
        1 << level if task.epsilon is not None else min(1 << level, SPLITS_PER_LEVEL)
        for level in range(settings.depth)
    )
    return settings.size * count_outputs(task) * sum(widths)


def accepts_sample_weights(task: TaskRecord) -> bool:
    """Return True if devices may weight their training rows.

    Differential privacy rules this out, because it bounds each row's influence. So does secure
    aggregation without an update policy, whose fixed-point precision assumes a weight of 1.
    """
    if task.has_private_sums and not task.uses_ledger:
        return False
    return task.epsilon is None and not task.extra_targets


def check_tree_task(task: TaskRecord) -> None:
    """Raise OutOfBounds if a task's privacy mode, minimum number of peers or hyperparameters are
    invalid for boosted trees.
    """
    if not task.uses_ledger or task.thresholds.min_peers < 3:
        raise OutOfBounds(
            f"{task.model} needs secure aggregation among three or more up-to-date devices, because a device's own histograms would "
            f"reveal its rows. {ALTERNATIVES}"
        )
    if (splits := count_max_splits(task)) > MAX_SPLITS:
        raise OutOfBounds(
            f"the trees could have {splits:,} splits, and {MAX_SPLITS:,} is the maximum; lower size or depth"
        )
    if zero := [
        name for name in ("learning_rate", "column_fraction") if task.setting(name, 1.0) == 0.0
    ]:
        raise OutOfBounds(f"{zero[0]} must be greater than 0")
    ignored = [
        name
        for name in ("bins", "min_leaf", "column_fraction", "patience", "class_weight")
        if task.setting(name, None) is not None
    ]
    if task.setting("auto_bins", False):
        _check_auto_bins(task)
    may_refine_tails = task.setting("auto_bins", False) and TAIL_BINS in (task.needs or ())
    if task.setting("refine_tails", False) and not may_refine_tails:
        raise OutOfBounds(f"finer tails need automatic bins, and must require {TAIL_BINS}")
    if task.epsilon is not None and ignored:
        raise OutOfBounds(
            f"differentially private trees have random splits and no setting {ignored[0]}"
        )


def _check_auto_bins(task: TaskRecord) -> None:
    if task.epsilon is not None or task.setting("bins", None) is not None:
        raise OutOfBounds("automatic bins rule out a fixed number of bins and differential privacy")
    if AUTO_BINS not in (task.needs or ()):
        raise OutOfBounds(f"a task with automatic bins must require {AUTO_BINS}")
