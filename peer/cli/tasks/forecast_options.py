"""The options of `chinwag task new` that define a forecast, and the schema that they yield."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import click

from ...terminal.output import CommandOutput
from ..duration_option import DurationOption
from ..root_command import is_given
from .series_kinds import (
    KindChoice,
    ask_for_kind,
    build_kind_entries,
    readings_option,
    require_series,
)

if TYPE_CHECKING:
    from protocol.cards.forecasts import Forecast, ReadingKind

    from ...tabular.series.forecast_proposal import KindQuestion
    from .option_records import NewOptions
    from .schema import TableSchema

MAX_QUESTIONS: Final = 8
"""With more series in doubt, a pattern in --readings is quicker than a question about each."""


def _join_columns(
    context: click.Context, parameter: click.Parameter, columns: tuple[str, ...]
) -> str | None:
    """Combine repeated --forecast options into one selection of series."""
    from ...tabular.series.series_selection import OR

    return OR.join(dict.fromkeys(columns)) if columns else None


FORECAST_OPTIONS: Final = (
    click.option(
        "--forecast",
        metavar="COLUMN",
        multiple=True,
        callback=_join_columns,
        help='Forecast this column of a log of readings, or all that match a pattern such as "*.temperature".',
    ),
    click.option(
        "--by",
        metavar="COLUMN",
        help="Column that names the sensor of each row. Each sensor gets its own forecast.",
    ),
    click.option(
        "--horizon",
        type=DurationOption(),
        help="How far ahead to forecast (default: 24h, or 7d for daily readings).",
    ),
    click.option(
        "--step",
        type=DurationOption(),
        help="Time between forecast values, from 1m to 1d (default: that of the readings).",
    ),
    click.option(
        "--time",
        "time_column",
        metavar="COLUMN",
        help="Column with the time of each reading (default: detected).",
    ),
    readings_option,
    click.option(
        "--counter/--no-counter",
        "is_counter",
        default=None,
        help="Whether the column is a running total, of which the increase per step is forecast (default: detected).",
    ),
)

FORECAST_PARAMETERS: Final = ("by", "horizon", "step", "time_column", "readings", "is_counter")

TABLE_ONLY_PARAMETERS: Final = (
    "target", "model", "drop", "ranges", "classes", "texts", "parts", "propose", "has_gaps", "test",
    "holdout", "split_by", "split_time", "sample_weight", "threshold", "class_weight", "define",
    "where", "keep", "positive",
)  # fmt: skip
"""The parameters that concern independent rows. The rules in `peer/drafting/` cover the others that
a forecast does not support.
"""


def check_forecast_options(chosen: NewOptions) -> None:
    """Raise UsageError if options for forecasts are given without --forecast, or options for other
    tasks with it.
    """
    context = click.get_current_context()
    for parameter in context.command.params:
        if not is_given(str(parameter.name)):
            continue
        if chosen.forecast is None and parameter.name in FORECAST_PARAMETERS:
            raise click.UsageError(f"{parameter.opts[0]} needs --forecast COLUMN.")
        if chosen.forecast is not None and parameter.name in TABLE_ONLY_PARAMETERS:
            raise click.UsageError(
                f"{parameter.opts[0]} does not apply to a forecast, which reads only a time and one column."
            )
    if chosen.forecast is not None and any(column != chosen.forecast for column, _ in chosen.units):
        raise click.UsageError("--unit applies only to the column that is forecast.")


def infer_forecast_schema(
    out: CommandOutput, source: str, chosen: NewOptions
) -> tuple[TableSchema, Forecast, tuple[KindQuestion, ...]]:
    """Read the log `source`, and infer the columns, step and horizon of a forecast task.

    Also return the questions about its series that nobody has answered. Raises DataError.
    """
    from ...tabular.mapping.unit_conversion import UNIT_KEY_SUFFIX
    from ...tabular.series.forecast_proposal import ForecastChoices, build_proposal
    from ...tabular.series.series_selection import BY, select_series
    from ..datasets.profile_cache import load_profile
    from .schema import TableSchema, leave_out_withheld, separate_withheld

    chosen, shared, withheld = separate_withheld(out, chosen)
    assert chosen.forecast is not None
    unit = dict(chosen.units).get(chosen.forecast)
    column = chosen.forecast
    if chosen.by is not None:
        column += BY + chosen.by
    shared_kind, own_kinds = _split_kind_choices(chosen.readings)
    choices = ForecastChoices(
        column,
        chosen.time_column,
        chosen.step,
        chosen.horizon,
        chosen.is_counter,
        shared_kind,
        unit,
    )
    meanings = dict(chosen.meanings)
    profile = load_profile(out, source, None, dict(chosen.kinds), meanings)
    names = [each.name for each in profile.columns]
    if chosen.by not in (None, *names):
        raise click.UsageError(f"--by takes one of the columns {', '.join(names[:12])}.")
    if unit is not None and select_series(column, names) is not None:
        raise click.UsageError(
            "--unit applies to a single series. Several series each keep the unit of the file."
        )
    meanings |= build_kind_entries(own_kinds)
    proposal = build_proposal(profile, choices, meanings)
    require_series(own_kinds, proposal.series)
    is_prompted = out.is_terminal and not chosen.is_sure
    if is_prompted and 0 < len(proposal.questions) <= MAX_QUESTIONS:
        meanings |= build_kind_entries(ask_for_kind(out, each) for each in proposal.questions)
        proposal = build_proposal(profile, choices, meanings)
    fields = proposal.fields
    needed = [chosen.forecast, chosen.by, *(each.origin for each in fields.columns)]
    needed += proposal.series
    leave_out_withheld(out, withheld.select(name for name in names if name in needed), needed)
    if fields.columns[1].name != column:
        meanings[fields.columns[1].name] = column
    if unit is not None and fields.columns[1].unit != unit:
        # This states or corrects the unit of the file, so the values must not be converted, and the
        # dataset keeps it.
        meanings[choices.column + UNIT_KEY_SUFFIX] = unit
    return (
        TableSchema(profile, fields, frozenset(), meanings | shared),
        proposal.settings,
        proposal.questions,
    )


def _split_kind_choices(
    choices: Sequence[KindChoice],
) -> tuple[ReadingKind | None, list[KindChoice]]:
    """Return the kind that the card states for all devices, and the choices for this one alone."""
    shared_kind = None
    own_kinds = []
    for choice in choices:
        if choice.series is None and choice.kind != "angle":
            shared_kind = choice.kind
        else:
            own_kinds.append(choice)
    return shared_kind, own_kinds
