"""The option `--readings`, and the question about a series whose kind is only a guess."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from ...terminal.output import CommandOutput
from ...text.formatting import format_list

if TYPE_CHECKING:
    from ...learning.forecasting.report import SeriesKind
    from ...tabular.series.forecast_proposal import KindQuestion

KIND_EXAMPLES: Final[dict[SeriesKind, str]] = {
    "level": "The state at that moment, such as power or temperature",
    "amount": "What was used since the previous reading",
    "total": "A meter's count, which only rises",
    "angle": "A direction, such as that of the wind",
}


class KindChoice(NamedTuple):
    """One value of `--readings`. `series` is a name or a pattern, or None for all series."""

    series: str | None
    kind: SeriesKind


class KindChoiceParam(click.Choice):  # type: ignore[type-arg]
    """A click parameter type for KIND or SERIES=KIND."""

    def __init__(self) -> None:
        super().__init__(list(KIND_EXAMPLES))

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:
        return "[SERIES=]KIND"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> KindChoice:
        if isinstance(value, KindChoice):
            return value
        series, _, text = str(value).rpartition("=")
        for kind in KIND_EXAMPLES:
            if text == kind:
                return KindChoice(series or None, kind)
        self.fail(f"{text!r} is not one of {', '.join(KIND_EXAMPLES)}.", param, ctx)


readings_option = click.option(
    "--readings",
    type=KindChoiceParam(),
    multiple=True,
    help="What a forecast's series measures: a level is averaged, an amount is added up, a total is differenced, and an angle is a "
    "direction in degrees (default: detected). SERIES=KIND applies to one series on this device.",
)


def build_kind_entries(choices: Iterable[KindChoice]) -> dict[str, str]:
    """Return the entries of a mapping that state the kinds on this device."""
    from ...tabular.mapping.column_names import KIND_KEY_SUFFIX

    return {(choice.series or "*") + KIND_KEY_SUFFIX: choice.kind for choice in choices}


def require_series(choices: Iterable[KindChoice], names: Collection[str]) -> None:
    """Raise UsageError if a choice applies to none of the series with these names."""
    from ...tabular.series.series_selection import matches

    for choice in choices:
        if not any(matches(choice.series or "*", name) for name in names):
            raise click.UsageError(
                f"--readings names {choice.series}, but the series are {format_list(names)}."
            )


def ask_for_kind(out: CommandOutput, question: KindQuestion) -> KindChoice:
    """Ask what a series measures, showing the consequence of each answer.

    There is no default, because accepting the doubtful guess would also silence its warning.
    """
    out.print_info(out.strong(f"What is each reading of {question.series}?"))
    kinds = list(KIND_EXAMPLES)
    for number, kind in enumerate(kinds, start=1):
        out.print_info(f"  {number}  {KIND_EXAMPLES[kind]}")
        out.print_info(f"     It {question.consequences[kind]}.")
    answer: int = click.prompt(
        f"Choose 1 to {len(kinds)}", type=click.IntRange(1, len(kinds)), err=True
    )
    return KindChoice(question.series, kinds[answer - 1])
