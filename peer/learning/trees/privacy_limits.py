"""Privacy warnings for boosted-tree tasks, and enforcement of a device owner's limits on tree
depth, bins and leaf size.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from protocol.cards.tasks import Task
from protocol.cards.tree_settings import TreeSettings, resolve_tree_settings
from protocol.model_registry import KINDS

from ..errors import DataError
from .binning import AUTO_BINS

TREE_ADVICE: Final = (
    "Boosted trees often predict tables better, but their totals can reveal single rows"
)


class TreeLimits(Struct, frozen=True, kw_only=True):
    """The owner's privacy limits on boosted trees: the fewest rows per leaf, the most bins per
    column and the greatest depth.
    """

    min_leaf: int
    max_bins: int
    max_depth: int


def suggest_tree_model(card: Mapping[str, Any]) -> str | None:
    """Return the name of a boosted-tree model to suggest for the draft task definition `card`, or
    None.

    Trees are suggested only for tasks that use secure aggregation without differential privacy.
    """
    if not card.get("updates") or card.get("epsilon") is not None:
        return None
    return find_tree_alternative(card["model"])


def find_tree_alternative(model: str) -> str | None:
    """Return the boosted model that solves the same kind of problem as `model`, or None if there is
    no other one.
    """
    for name, kind in KINDS.items():
        if kind.is_boosted and kind.does == KINDS[model].does and name != model:
            return name
    return None


def describe_bins(task: Task) -> str:
    """Describe the number of bins that a task's trees use per column."""
    if task.setting("auto_bins", False):
        return f"up to {AUTO_BINS[-1]} bins (or your limit)"
    return f"{resolve_tree_settings(task).bins} bins"


def find_exceeded_limits(settings: TreeSettings, limits: TreeLimits) -> dict[str, int]:
    """Check the leaf size, bin count and depth of boosted trees against the device owner's privacy
    limits, and return {setting name: limit} for each violation.
    """
    allowed = {
        "min_leaf": max(settings.min_leaf, limits.min_leaf),
        "bins": min(settings.bins, limits.max_bins),
        "depth": min(settings.depth, limits.max_depth),
    }
    return {name: limit for name, limit in allowed.items() if limit != getattr(settings, name)}


def format_options(settings: Mapping[str, int]) -> str:
    """Format tree settings as options of `chinwag task new`."""
    return " ".join(f"--{name.replace('_', '-')} {value}" for name, value in settings.items())


def check_tree_limits(task: Task, limits: TreeLimits) -> None:
    """Raise DataError if a boosted-tree task uses smaller leaves, more bins or deeper trees than
    this device's privacy limits allow.
    """
    if not KINDS[task.model].is_boosted or task.epsilon is not None:
        return
    settings = resolve_tree_settings(task)
    if task.setting("auto_bins", False):  # The devices agree on a number within all their limits.
        limits = msgspec.structs.replace(limits, max_bins=settings.bins)
    if exceeded := find_exceeded_limits(settings, limits):
        details = ", ".join(
            f"{name} {getattr(settings, name)} (the limit is {limit})"
            for name, limit in exceeded.items()
        )
        raise DataError(
            f"The trees of {task.name} are finer than this device allows: {details}.",
            f"ask the author to close the task and create it again with {format_options(exceeded)}",
        )
