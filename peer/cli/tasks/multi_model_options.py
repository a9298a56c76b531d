"""The options of `chinwag task new` for clusters, several targets and optional columns (see `task_option_hooks.py`)."""

from __future__ import annotations

from typing import Any, Final

import click

from ..output import CommandOutput

_SHARE_RARE_COLUMNS: Final = click.option(
    "--share-rare-columns/--no-share-rare-columns",
    default=None,
    help="In a task with optional columns, also sum those that too few devices have or lack. Others can then derive sums of your rows.",
)

NEW_OPTIONS: Final = [
    click.option(
        "--clusters",
        metavar="K|auto|A,B",
        help="Train a model per cluster of devices: K clusters, as many as help, or named ones that owners declare with --cluster.",
    ),
    click.option("--cluster", metavar="NAME", help="Declare the cluster of this device, which then aggregates by itself."),
    click.option("--optional-columns", is_flag=True, help="Refit the model for devices that lack columns, and leave out rare columns."),
    _SHARE_RARE_COLUMNS,
]

ACCEPT_OPTIONS: Final = [_SHARE_RARE_COLUMNS]


def prepare(out: CommandOutput, chosen: dict[str, Any]) -> None:
    """Validate the --clusters, --target and --optional-columns options of `chinwag task new`, and normalize them in `chosen` in place."""
    from ...core.multi_model_task_options import parse_clusters

    try:
        fields = parse_clusters(chosen["clusters"])
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--clusters") from None
    if "cluster_names" in fields and chosen["cluster"] not in (None, *fields["cluster_names"]):
        raise click.UsageError("--cluster must be one of the names given to --clusters, as in --clusters north,south --cluster north.")
    chosen["target"], *extra = dict.fromkeys(chosen["target"] or [None])
    chosen |= {"extra_targets": extra, "drop": (*chosen["drop"], *extra), "submodel_fields": fields}
    if chosen["optional_columns"]:
        if chosen["has_gaps"] is False:
            raise click.UsageError("--optional-columns cannot be combined with --no-gaps.")
        fields["optional_columns"] = chosen["has_gaps"] = True


def edit_acceptance(out: CommandOutput, card: dict[str, Any], fields: dict[str, Any], chosen: dict[str, Any]) -> None:
    """Copy the --share-rare-columns option, if given, into `fields`, the body of the request that accepts a task."""
    if chosen.get("share_rare_columns") is not None:
        fields["share_rare_columns"] = chosen["share_rare_columns"]


def format_card(card: dict[str, Any]) -> list[str]:
    """Return display lines that say how a task groups devices, which extra targets it predicts and whether devices may lack columns."""
    return [f"  {sentence}" for sentence in card.get("structure", ())]
