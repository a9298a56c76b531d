"""The `--protocol` option of `chinwag task new` and the `--cluster` option of `chinwag task accept` (see `task_option_hooks.py`)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import click

from ..output import CommandOutput

PRIVACY_OF: Final = {"gossip": "open", "synchronous": "sums", "robust": "open"}

NEW_OPTIONS: Final = [
    click.option(
        "--protocol",
        type=click.Choice(list(PRIVACY_OF)),
        help="gossip: open pairwise averaging. synchronous: secure aggregation. robust: open training that tolerates poisoned weights.",
    )
]

ACCEPT_OPTIONS: Final = [
    click.option("--cluster", metavar="NAME", help='Train only with the devices that declare the same cluster. "" removes the declaration.')
]


def prepare(out: CommandOutput, chosen: dict[str, Any]) -> None:
    if (protocol := chosen.get("protocol")) is not None:
        if chosen["privacy"] not in (None, PRIVACY_OF[protocol]):
            raise click.UsageError(f"--protocol {protocol} implies --privacy {PRIVACY_OF[protocol]}.")
        chosen["privacy"] = PRIVACY_OF[protocol]


def edit_card(out: CommandOutput, card: dict[str, Any], chosen: Mapping[str, Any]) -> None:
    if chosen.get("protocol") == "robust":
        card["protocol"] = "robust"


def edit_acceptance(out: CommandOutput, card: Mapping[str, Any], fields: dict[str, Any], chosen: Mapping[str, Any]) -> None:
    if chosen.get("cluster") is not None:
        fields["cluster"] = cluster = chosen["cluster"]
        if cluster:
            out.print_info(f"This device will train only with cluster {cluster}. Every member sees that name, and any member may join it.")
        if card.get("epsilon") and card["decision"] != "offered" and cluster != card.get("cluster", ""):
            out.print_info(f"Training in another cluster spends epsilon {card['epsilon']:g} again from this dataset's privacy budget.")


def format_card(card: Mapping[str, Any]) -> list[str]:
    lines = [f"  cluster   {card['cluster']}: this device trains only with that cluster"] if card.get("cluster") else []
    if card.get("protocol") == "robust":
        lines.append("  protocol  robust: devices count equally, and outlying weights are discarded")
    return lines
