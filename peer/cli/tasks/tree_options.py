"""The owner's limits on boosted trees, and the advice to try them or to refine their bins."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from protocol.model_registry import KINDS

from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit

if TYPE_CHECKING:
    from protocol.cards.tasks import Task

    from ...home.config import TaskTable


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


def recommend_trees(task: Task, table: TaskTable) -> str | None:
    """Return a tip with the command that tries boosted trees on a task's file and target.

    Return None if there are no such trees, or if the task's rows are not simply those of its file.
    """
    from ...learning.trees.privacy_limits import TREE_ADVICE, find_tree_alternative
    from ...learning.variants.local_trees import can_have_trees

    model = find_tree_alternative(task.model)
    if model is None or task.definitions or not can_have_trees(task):
        return None
    target = table.map.get(task.target.name, task.target.name)
    options = ["--data", str(table.source), "--target", target, "--model", model]
    command = shlex.join(["chinwag", "task", "new", f"{task.name}-trees", *options])
    return f"{TREE_ADVICE}: {command}"
