"""The command `chinwag data withhold`, and the warning about work that still reads a column."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...tabular.mapping.column_names import ABSENT
from ...terminal.output import CommandOutput, get_output
from ..root_command import Command

if TYPE_CHECKING:
    from ...operations.withholding import ColumnReader


@click.command(cls=Command, short_help="Keep columns on this device, or list them.")
@click.argument("columns", metavar="[COLUMN]...", nargs=-1)
@click.option("--remove", is_flag=True, help="Stop withholding the columns from later work.")
def withhold(columns: tuple[str, ...], remove: bool) -> None:
    """Withhold each COLUMN from every later task and study, whichever file it reads. Without a
    column, list those that are withheld.

    Names match in any case. Running work that still reads one is named, with the command that ends
    that. To share a withheld column with one task or study, accept it with --map COLUMN=COLUMN.
    """
    from ...home.datasets import DatasetRegistry, WithheldColumns

    out = get_output()
    out.load_config()
    registry = DatasetRegistry(out.home)
    if "" in columns or (remove and not columns):
        raise click.UsageError("Name a column.")
    unknown = [name for name in columns if remove and name not in registry.load_withheld()]
    if unknown:
        out.note(f"Not withheld: {', '.join(unknown)}.")
    added = () if remove else columns
    removed = columns if remove else ()
    # The restriction must hold even if the daemon does not answer.
    registry.change_withheld(added, removed)
    names = registry.load_withheld().names
    summary = f"Withheld on this device: {', '.join(names)}." if names else "No column is withheld."
    control = Control.find(out.home)
    if control is None:
        out.print_result({"columns": names, "readers": None}, summary)
        out.next("chinwag start", "then repeat this, to see the running work that reads them")
        return
    route = routes.CHANGE_WITHHELD if columns else routes.WITHHELD
    result = route.call(control)
    out.print_result(unwrap_response(result), summary)
    known = WithheldColumns.from_names(name for each in registry.load() for name in each.columns)
    absent = [name for name in added if name not in known]
    if absent:
        out.note(f"No dataset has a column {', '.join(absent)} now. Check the spelling.")
    _warn(out, result.readers)


def warn_of_readers(out: CommandOutput, entries: Mapping[str, str]) -> None:
    """Name the running work that still reads a column, if the owner's entries withhold any."""
    control = Control.find(out.home)
    if control is not None and ABSENT in entries.values():
        _warn(out, routes.WITHHELD.call(control).readers)


def _warn(out: CommandOutput, readers: Sequence[ColumnReader]) -> None:
    for reader in readers:
        columns = ", ".join(reader.columns)
        out.note(f"warning: {reader.name} still reads {columns}, until you run: {reader.next}")
