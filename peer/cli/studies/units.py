"""The part of `chinwag study accept` that asks about the units that only the file or only the study
states.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal, InvalidOperation
from typing import TYPE_CHECKING

import click

from ...tabular.mapping.column_names import UNIT_KEY_SUFFIX
from ...terminal.output import CommandOutput

if TYPE_CHECKING:
    from ...web.routes.studies import UnconfirmedUnit


def ask_for_units(
    out: CommandOutput, unconfirmed: Sequence[UnconfirmedUnit], analyst: str
) -> dict[str, str]:
    """Ask for the missing side of each unit, and return the answers as mapping entries."""
    mapping = {}
    for unit in unconfirmed:
        column = unit.column
        if unit.given:
            out.note(
                f"This file has {column} in {unit.given}, but the study states no unit. Ask {analyst} which one it uses."
            )
            factor = click.prompt(
                "Multiply the values by (1 if the units are the same)",
                value_proc=_parse_factor,
                err=True,
            )
            declaration = f"{unit.given}*{factor}"
        else:
            out.note(f"The study has {column} in {unit.wanted}, but this file states no unit.")
            declaration = click.prompt(
                "Unit in this file (Enter if it is the same)",
                default=unit.wanted,
                show_default=False,
                err=True,
            )
        mapping[column + UNIT_KEY_SUFFIX] = declaration.strip()
    return mapping


def _parse_factor(text: str) -> str:
    try:
        factor = Decimal(text)
    except InvalidOperation:
        factor = Decimal(0)
    if not factor.is_finite() or factor <= 0:
        raise click.BadParameter("enter a positive number, such as 10 or 0.1")
    return f"{factor:f}"
