"""The owner's limits on boosted trees, and the advice to try them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

import click

from protocol.model_registry import KINDS

from ...local_api.api_client import ControlError, Exit
from ...terminal.output import CommandOutput

if TYPE_CHECKING:
    from protocol.cards.tasks import Task

    from ...drafting.options import TaskOptions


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


def offer_better_model(
    out: CommandOutput, task: Task, options: TaskOptions, source: str, mapping: Mapping[str, str]
) -> str | None:
    """Say so if the default model falls short on the author's file, and return the model that the
    author chooses instead at the prompt.
    """
    from ...drafting.options import DraftError
    from ...drafting.rules import FLAGS, apply_rules
    from ...worker.linear_shortfall import suggest_model

    if options.model is not None or out.is_json or out.settings.is_quiet:
        return None
    suggested = suggest_model(task, source, mapping)
    if suggested.model is None:
        return None
    try:
        apply_rules(replace(options, model=suggested.model), FLAGS)
    except DraftError:
        return None  # The author's other options rule that model out.
    out.print_info(suggested.reason)
    if not options.is_interactive:
        out.print_info(f"To use that model, create a task with --model {suggested.model}.")
    elif click.confirm(f"Use {suggested.model} instead of {task.model}?", default=False, err=True):
        return suggested.model
    return None


def recommend_trees(models: Iterable[str]) -> list[str]:
    """Return tips that suggest the boosted-tree counterpart of each model in `models`, omitting
    counterparts that are already in use.
    """
    from ...learning.trees.privacy_limits import TREE_ADVICE, find_tree_alternative

    used = set(models)
    untried = {name for model in used if (name := find_tree_alternative(model))} - used
    return [f"{TREE_ADVICE}: chinwag task new NAME --model {name}" for name in sorted(untried)]
