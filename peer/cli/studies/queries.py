"""The `chinwag ask` commands, which run statistical queries over the data of several devices."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click

from ..output import get_output
from ..root_command import Group
from .display import connect, format_budget, output_option, print_answer, timeout_option, wait_for_answer

by_option = click.option("--by", metavar="COLUMN", multiple=True, help='Group by up to two columns, such as sex or "cut(age,60,70)".')
bins_option = click.option("--bins", type=click.IntRange(2, 256), help="Approximate maximum number of intervals.")

SHARED_OPTIONS = (
    click.option("--where", metavar="FILTER", multiple=True, help="Use only matching rows, such as \"age >= 65 and sex == 'F'\"."),
    click.option("--study", metavar="NAME", envvar="CHINWAG_STUDY", help="The study (default: $CHINWAG_STUDY, or the only open one)."),
    click.option("--partial", is_flag=True, help="Do not wait for optional devices."),
    click.option("--spend", type=click.FloatRange(0, 1, min_open=True), help="Fraction of the study's privacy budget to spend."),
    click.option("--dry-run", is_flag=True, help="Check the question and show the expected noise, without asking it."),
    click.option("--yes", "-y", is_flag=True, expose_value=False, hidden=True, help="Questions need no confirmation."),
    timeout_option,
    output_option,
)


@click.group(cls=Group, short_help="Ask a statistical question over all sites.")
def ask() -> None:
    """Ask a question in a study that this device has created and started. Every owner sees the question and its answer.

    A column may be an expression: "log(x)", "x^2", "cut(x,10,20)", "C(x)" or a comparison such as "status == 2". For dates, use
    "year(d)", "month(d)", "days(start,end)", "years(start,end)" or "d >= 2024-01-01".
    """


def add_question(function: Callable[..., None]) -> click.Command:
    """Register `function` as a `chinwag ask` subcommand, with the options that all statistical queries share."""
    command = ask.command()(function)
    for option in SHARED_OPTIONS:
        option(command)
    return command


def _submit(
    kind: str,
    columns: Sequence[str],
    *,
    study: str | None,
    dry_run: bool,
    timeout_s: float | None,
    outputs: tuple[Path, ...],
    **fields: Any,
) -> None:
    from ...analytics.request_schemas import QuestionRequest

    out = get_output()
    client = connect(out, study)
    fields |= {"kind": kind, "columns": columns}
    print_answer(out, wait_for_answer(out, client, client.submit(QuestionRequest(**fields), dry_run=dry_run), timeout_s), outputs)
    out.print_info(format_budget(client.get()))


@add_question
@click.argument("columns", nargs=-1)
@by_option
def describe(**options: Any) -> None:
    """Summarize COLUMNS, by default all, as a Table 1."""
    _submit("describe", **options)


@add_question
@click.argument("columns", nargs=-1)
@by_option
def count(**options: Any) -> None:
    """Count the rows, in total or by COLUMNS."""
    _submit("count", **options)


@add_question
@click.argument("columns", nargs=-1, required=True)
@by_option
def mean(**options: Any) -> None:
    """Compute means with confidence intervals."""
    _submit("mean", **options)


@add_question
@click.argument("columns", nargs=-1, required=True)
@click.option("--at", metavar="P,…", default="", help="Probabilities, such as 0.05,0.5,0.95 (default: the quartiles).")
@by_option
def quantiles(at: str, **options: Any) -> None:
    """Compute medians and other quantiles."""
    try:
        probabilities = [float(text) for text in at.split(",") if text]
    except ValueError:
        raise click.UsageError("--at takes probabilities such as 0.05,0.5,0.95.") from None
    _submit("quantiles", probabilities=probabilities, **options)


@add_question
@click.argument("column")
@by_option
@bins_option
def histogram(column: str, **options: Any) -> None:
    """Show the distribution of a numeric column."""
    _submit("histogram", [column], **options)


@add_question
@click.argument("rows")
@click.argument("columns")
def crosstab(rows: str, columns: str, **options: Any) -> None:
    """Cross-tabulate two columns, with a chi-square test."""
    _submit("crosstab", [rows, columns], **options)


@add_question
@click.argument("column")
@by_option
def ttest(column: str, **options: Any) -> None:
    """Compare the means of two groups with Welch's t-test."""
    _submit("ttest", [column], **options)


@add_question
@click.argument("columns", nargs=-1)
def corr(**options: Any) -> None:
    """Compute Pearson correlations."""
    _submit("corr", **options)


@add_question
@click.argument("formula")
@click.option("--family", type=click.Choice(["gaussian", "binomial", "poisson"]), help="Distribution of the outcome (default: gaussian).")
def glm(**options: Any) -> None:
    """Fit a linear, logistic or Poisson regression.

    FORMULA is written as in R: "death ~ age*sex + log(kappa)".
    """
    _submit("glm", [], **options)


@add_question
@click.argument("time")
@click.argument("event")
@by_option
@bins_option
def km(time: str, event: str, **options: Any) -> None:
    """Estimate survival curves, with a log-rank test."""
    _submit("km", [time, event], **options)


@add_question
@click.argument("time")
@click.argument("event")
@click.argument("formula")
@click.option(
    "--baseline",
    type=click.Choice(["stratified", "common"]),
    default="stratified",
    show_default=True,
    help="One baseline hazard per device, or a common piecewise constant one.",
)
def cox(time: str, event: str, **options: Any) -> None:
    """Fit a proportional hazards model.

    FORMULA lists the terms: "age + sex".
    """
    _submit("cox", [time, event], **options)
