"""The owner's limits on boosted trees, and the advice to try them or to refine their bins."""

from __future__ import annotations

from typing import TYPE_CHECKING

from protocol.model_registry import KINDS

from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit

if TYPE_CHECKING:
    from protocol.cards.tasks import Task


def check_own_tree_limits(out: CommandOutput, task: Task) -> None:
    """Raise ControlError if a new task's tree depth, leaf size or bin count violates this device's
    privacy limits.
    """
    from protocol.cards.tree_settings import resolve_tree_settings

    from ...learning.trees.privacy_limits import TreeLimits, find_exceeded_limits, format_options

    if not KINDS[task.model].is_boosted or task.epsilon is not None:
        return
    peer = out.load_config().peer
    limits = TreeLimits(
        min_leaf=peer.tree_min_leaf, max_bins=peer.tree_max_bins, max_depth=peer.tree_max_depth
    )
    exceeded = find_exceeded_limits(resolve_tree_settings(task), limits)
    if exceeded:
        remedy = out.settings.extend_command(*format_options(exceeded).split())
        raise ControlError(
            "These trees are finer than this device's own limits allow.", remedy, Exit.USAGE
        )
