"""The owner's limits on boosted trees, and the advice to try them or to refine their bins."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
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


def advise_finer_bins(
    out: CommandOutput, task: Task, source: str, mapping: Mapping[str, str], n_rows: int
) -> list[str]:
    """Return a note if a new task's trees need more bins for a rare class in the author's file."""
    if task.model != "boosted-classifier" or task.epsilon is not None or task.setting("bins", None):
        return []
    if task.setting("refine_tails", False):
        return []

    from ...learning.errors import DataError
    from ...learning.trees.binning import LONG_TABLE_ROWS
    from ...learning.trees.extreme_classes import find_extreme_class
    from ...tabular.loader import read_rows

    if n_rows >= LONG_TABLE_ROWS:
        return []  # Reading a long table again would delay the command.
    try:
        found = find_extreme_class(read_rows(task, source, mapping))
    except DataError:
        return []  # Accepting the task reports the problem, together with its remedy.
    if found is None:
        return []
    command = out.settings.extend_command("--bins", "tails")
    return [
        f"The rows of {task.target.classes[found.label]} lie at one end of {task.columns[found.column].name}, "
        f"where the default bins may mix them with other rows. Finer bins send more, but can isolate them: {command}"
    ]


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
