"""The options of `chinwag task new` for boosted trees, and the advice to try them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import click

from protocol.model_registry import KINDS

from ..output import CommandOutput
from .evaluation_options import get_evaluation_fields

FRACTION: Final = click.FloatRange(0, 1, min_open=True)

NEW_OPTIONS: Final = [
    click.option("--learning-rate", type=FRACTION, help="Trees: shrinkage of each tree (default: 0.2)."),
    click.option("--depth", type=click.IntRange(1, 16), help="Trees: maximum depth (default: 8)."),
    click.option("--bins", type=click.IntRange(2, 255), help="Trees: histogram bins per numeric column (default: 32)."),
    click.option("--min-leaf", type=click.IntRange(1), help="Trees: minimum rows per leaf, over all devices (default: 20)."),
    click.option("--column-fraction", type=FRACTION, help="Trees: fraction of the columns tried on each level (default: about 0.25)."),
    click.option("--patience", type=click.IntRange(0), help="Trees: stop after this many rounds without gain; 0 never (default: 15)."),
    click.option("--balance-classes", is_flag=True, help="Trees: give every class the same total weight in training."),
]


def prepare(out: CommandOutput, chosen: dict[str, Any]) -> None:
    """Exclude the column of sample weights from a new task's features."""
    if column := get_evaluation_fields().get("sample_weight"):
        chosen["drop"] = (*chosen["drop"], column)


def edit_card(out: CommandOutput, card: dict[str, Any], chosen: dict[str, Any]) -> None:
    """Validate the boosted-tree options of a new task, and add balanced class weights to its definition (`card`) if requested."""
    from ...learning.trees.privacy_limits import suggest_tree_model
    from ...tabular.sample_weights import UNSUPPORTED

    sums_histograms = KINDS[card["model"]].is_boosted and card.get("epsilon") is None
    if sums_histograms:
        _check_own_limits(out, card.get("settings", {}))
    if get_evaluation_fields().get("sample_weight") and (not sums_histograms or card.get("extra_targets")):
        raise click.UsageError(UNSUPPORTED)
    if chosen.get("balance_classes"):
        card["settings"] = {**card.get("settings", {}), "class_weight": "balanced"}
    if chosen["model"] is None and suggest_tree_model(card):
        out.print_info(*recommend_trees([card["model"]]))


def _check_own_limits(out: CommandOutput, settings: dict[str, Any]) -> None:
    """Raise ControlError if a new task's tree depth, leaf size or bin count violates this device's privacy limits."""
    from protocol.tree_settings import TreeSettings

    from ...api_client import ControlError, Exit
    from ...home.config import Home, load_config
    from ...learning.trees.privacy_limits import find_exceeded_limits, format_options

    peer = load_config(Home(out.home)).peer
    trees = TreeSettings(**{name: value for name, value in settings.items() if name in TreeSettings._fields})
    if exceeded := find_exceeded_limits(trees, peer.tree_min_leaf, peer.tree_max_bins, peer.tree_max_depth):
        remedy = out.settings.extend_command(*format_options(exceeded).split())
        raise ControlError("These trees are finer than this device's own limits allow.", remedy, Exit.USAGE)


def recommend_trees(models: Iterable[str]) -> list[str]:
    """Return tips that suggest the boosted-tree counterpart of each model in `models`, omitting counterparts that are already in use."""
    from ...learning.trees.privacy_limits import TREE_ADVICE, find_tree_alternative

    used = set(models)
    untried = {name for model in used if (name := find_tree_alternative(model))} - used
    return [f"{TREE_ADVICE}: chinwag task new NAME --model {name}" for name in sorted(untried)]
