"""The `--min-version` option of `chinwag task new`, which excludes devices that run older software from a task."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import click

from protocol.versions import parse_version

from ..output import CommandOutput

NEW_OPTIONS: Final = [click.option("--min-version", metavar="X.Y.Z", help="Exclude devices that run an older version of Chinwag.")]


def prepare(out: CommandOutput, chosen: dict[str, Any]) -> None:
    """Raise UsageError if --min-version is malformed or is given for a vertical federated learning task."""
    if chosen.get("min_version") is None:
        return
    if not parse_version(chosen["min_version"]):
        raise click.UsageError("--min-version takes a version with three numbers, such as 1.2.3.")
    if chosen.get("join_on"):
        raise click.UsageError("--min-version cannot be combined with --join-on.")


def format_card(card: Mapping[str, Any]) -> list[str]:
    """Return a display line with the minimum software version that a task requires, or no lines if it has none."""
    return [f"  requires  Chinwag {card['min_version']} or newer"] if card.get("min_version") else []
