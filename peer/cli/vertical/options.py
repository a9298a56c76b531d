"""The click options of vertical tasks, and the checks that keep them apart from those of horizontal
tasks.

An option that does not apply to a task is an error, so that no privacy setting is silently ignored.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, Final

import click

from ...client.vertical import parse_bucket
from ..root_command import is_given

TABLE_PARAMETERS: Final = ("source", "sheet", "header", "pivot", "carry")
"""The names of the parameters that select a table, for either kind of task."""


class VerticalOption(click.Option):
    """An option that applies only to vertical tasks."""


def _vertical_option(*names: str, **settings: Any) -> Callable[[Any], Any]:
    return click.option(*names, cls=VerticalOption, **settings)


id_kind_option: Final = _vertical_option(
    "--id-kind",
    type=click.Choice(["text", "exact", "integer"]),
    help="How to compare identifiers: text ignores case, and integer ignores leading zeros (default: as offered; an offer uses integer "
    "for padded numbers, and otherwise text).",
)
bucket_option: Final = _vertical_option(
    "--bucket",
    "bucket_s",
    metavar="DURATION",
    callback=lambda context, parameter, text: parse_bucket(text),
    help="Join by time in buckets, e.g. 15m.",
)
timezone_option: Final = _vertical_option(
    "--timezone",
    metavar="ZONE",
    help="Time zone of joined times that state none, e.g. Europe/Berlin.",
)
duplicates_option: Final = _vertical_option(
    "--duplicates",
    type=click.Choice(["first", "last", "mean"]),
    help="How to merge rows with the same identifier (default: refuse them; with --bucket, mean).",
)
reuse_option: Final = _vertical_option(
    "--reuse-identifiers",
    is_flag=True,
    help="Use rows that another vertical task has used, although that can expose them.",
)
require_all_option: Final = _vertical_option(
    "--require-all",
    is_flag=True,
    help="In a vertical task, fail if any row would fall back on the local model.",
)

VERTICAL_NEW_OPTIONS: Final = (
    _vertical_option(
        "--join-on",
        metavar="COLUMN",
        help="Create a vertical task: join other devices' columns on this identifier or time.",
    ),
    _vertical_option(
        "--with",
        "partners",
        metavar="DEVICE",
        multiple=True,
        help="Device that has offered columns with `chinwag data offer`.",
    ),
    _vertical_option(
        "--splines", is_flag=True, help="Fit a piecewise linear curve to each numeric column."
    ),
    id_kind_option,
    bucket_option,
    timezone_option,
    duplicates_option,
    reuse_option,
)

VERTICAL_ACCEPT_OPTIONS: Final = (
    _vertical_option(
        "--predictions",
        metavar="never|ask|N/day",
        help="Whether the task's lead gets scores of single rows.",
    ),
    _vertical_option(
        "--disclose-values",
        is_flag=True,
        help="Allow such scores even if they reveal the approximate values of few columns.",
    ),
    timezone_option,
    duplicates_option,
    reuse_option,
)


def reject_vertical_options() -> None:
    """Raise UsageError if the command line has an option that applies only to vertical tasks."""
    for option in _list_given_options():
        if isinstance(option, VerticalOption):
            raise click.UsageError(
                f"{max(option.opts, key=len)} applies only to vertical tasks (see --join-on of chinwag task new)."
            )


def reject_horizontal_options(shared: Collection[str] = ()) -> None:
    """Raise UsageError if the command line has an option that is neither for vertical tasks nor one
    of the `shared` parameters.
    """
    for option in _list_given_options():
        if not isinstance(option, VerticalOption) and option.name not in shared:
            raise click.UsageError(f"{max(option.opts, key=len)} does not apply to vertical tasks.")


def _list_given_options() -> list[click.Option]:
    """Return the options on the command line, except for the global ones, which commands hide."""
    context = click.get_current_context()
    options = [
        parameter
        for parameter in context.command.params
        if isinstance(parameter, click.Option) and not parameter.hidden
    ]
    return [option for option in options if is_given(str(option.name))]
