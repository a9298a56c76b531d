"""The `chinwag ask` commands, which run statistical queries over the data of several devices."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click

from ...client import routes
from ...client.responses import view_response
from ...terminal.output import get_output
from ..root_command import Group, combine_options
from .display import (
    connect,
    format_budget,
    output_option,
    print_answer,
    timeout_option,
    wait_for_answer,
)

by_option = click.option(
    "--by",
    metavar="COLUMN",
    multiple=True,
    help='Group by up to two columns, such as sex or "cut(age,60,70)".',
)
quantile_bins_option = click.option(
    "--bins",
    type=click.IntRange(2, 256),
    help="With an epsilon, the intervals from which quantiles are read (default: up to 20).",
)
bins_option = click.option(
    "--bins", type=click.IntRange(2, 256), help="Approximate maximum number of intervals."
)

event_option = click.option(
    "--event",
    metavar="VALUE",
    help="The value that counts as the event (default: as the labels say).",
)
entry_option = click.option(
    "--entry", metavar="COLUMN", help="The time from which each row is at risk (delayed entry)."
)
weights_option = click.option(
    "--weights",
    metavar="COLUMN",
    help='Case weights, such as "ipw(ps)" for the propensity score ps.',
)
study_option = click.option(
    "--study",
    metavar="NAME",
    envvar="CHINWAG_STUDY",
    help="The study (default: $CHINWAG_STUDY, or the only open one).",
)
partial_option = click.option("--partial", is_flag=True, help="Do not wait for optional devices.")

add_model_options = combine_options(
    event_option,
    weights_option,
    click.option(
        "--cov-type",
        type=click.Choice(["nonrobust", "HC0", "HC1", "cluster"]),
        help="Standard errors (default: HC0 for risk ratios and differences, ipw() and weighted Cox models, otherwise nonrobust).",
    ),
    click.option(
        "--cluster",
        metavar="COLUMN",
        help="Use cluster-robust errors, with this column identifying the clusters.",
    ),
    click.option(
        "--test",
        "tests",
        metavar="TERMS",
        multiple=True,
        help='Test terms jointly, such as "arm + arm:sex". Repeatable.',
    ),
    click.option(
        "--by",
        metavar="COLUMN",
        multiple=True,
        help="Fit the model in each group, such as site, and pool the results.",
    ),
    click.option(
        "--pooling",
        type=click.Choice(["reml", "dl"]),
        help="With --by, estimate heterogeneity by REML (default) or DL.",
    ),
)

SHARED_OPTIONS = (
    click.option(
        "--where",
        metavar="FILTER",
        multiple=True,
        help="Use a population or matching rows: \"age >= 65 and sex == 'F'\".",
    ),
    study_option,
    partial_option,
    click.option(
        "--spend",
        type=click.FloatRange(0, 1, min_open=True),
        help="Fraction of the study's privacy budget to spend.",
    ),
    click.option(
        "--dry-run",
        is_flag=True,
        help="Check the question and show the expected noise, without asking it.",
    ),
    click.option(
        "--yes",
        "-y",
        is_flag=True,
        expose_value=False,
        hidden=True,
        help="Questions need no confirmation.",
    ),
    timeout_option,
    output_option,
)


@click.group(cls=Group, short_help="Ask a statistical question over all sites.")
def ask() -> None:
    """Ask a question in a study that this device has created and started. Every owner sees the
    question and its answer.

    A column may be an expression: "log(x)", "x / 10", "cut(x,10,20)", "C(x)" or a condition such as
    "status == 2". For dates, use "year(d)", "month(d)", "days(start,end)", "years(start,end)" or "d
    >= 2024-01-01". Name variables with `chinwag study define`, and populations with
    `chinwag study population`.
    """


def add_question(function: Callable[..., None]) -> click.Command:
    """Register `function` as a `chinwag ask` subcommand, with the options that all statistical
    queries share.
    """
    command = ask.command()(function)
    for option in SHARED_OPTIONS:
        option(command)
    return command


def _parse_numbers(text: str, example: str) -> list[float]:
    try:
        return [float(item) for item in text.split(",") if item]
    except ValueError:
        raise click.UsageError(f"--at takes {example}.") from None


def submit_question(
    kind: str,
    columns: Sequence[str],
    *,
    study: str | None,
    dry_run: bool,
    timeout_s: float | None,
    outputs: tuple[Path, ...],
    **fields: Any,
) -> None:
    """Ask a question, wait for its answer and print it. `fields` are those of `QuestionRequest`."""
    from ...analytics.queries.request_schemas import QuestionRequest
    from ...client.output_files import OutputWriter

    out = get_output()
    OutputWriter(out.home).check(*outputs)  # A refusal must not cost a question.
    client = connect(out, study)
    fields |= {"kind": kind, "columns": columns}
    entry = view_response(client.submit(QuestionRequest(**fields), dry_run=dry_run))
    print_answer(out, wait_for_answer(out, client, entry, timeout_s), outputs)
    out.print_info(format_budget(routes.STUDY.call(client.control, client.reference)))


@add_question
@click.argument("columns", nargs=-1)
@by_option
@quantile_bins_option
def describe(**options: Any) -> None:
    """Summarize COLUMNS, by default all, as a Table 1."""
    submit_question("describe", **options)


@add_question
@click.argument("columns", nargs=-1)
@by_option
def count(**options: Any) -> None:
    """Count the rows, in total or by COLUMNS."""
    submit_question("count", **options)


@add_question
@click.argument("columns", nargs=-1, required=True)
@by_option
def mean(**options: Any) -> None:
    """Compute means with confidence intervals."""
    submit_question("mean", **options)


@add_question
@click.argument("columns", nargs=-1, required=True)
@click.option(
    "--at",
    metavar="P,…",
    default="",
    help="Probabilities, such as 0.05,0.5,0.95 (default: the quartiles).",
)
@by_option
@quantile_bins_option
def quantiles(at: str, **options: Any) -> None:
    """Compute medians and other quantiles."""
    submit_question(
        "quantiles",
        probabilities=_parse_numbers(at, "probabilities such as 0.05,0.5,0.95"),
        **options,
    )


@add_question
@click.argument("column")
@by_option
@bins_option
def histogram(column: str, **options: Any) -> None:
    """Show the distribution of a numeric column."""
    submit_question("histogram", [column], **options)


@add_question
@click.argument("rows")
@click.argument("columns")
def crosstab(rows: str, columns: str, **options: Any) -> None:
    """Cross-tabulate two columns, with a chi-square test."""
    submit_question("crosstab", [rows, columns], **options)


@add_question
@click.argument("column")
@by_option
def ttest(column: str, **options: Any) -> None:
    """Compare the means of two groups with Welch's t-test."""
    submit_question("ttest", [column], **options)


@add_question
@click.argument("columns", nargs=-1)
def corr(**options: Any) -> None:
    """Compute Pearson correlations."""
    submit_question("corr", **options)


@add_question
@click.argument("formula")
@click.option(
    "--family",
    type=click.Choice(["gaussian", "binomial", "poisson"]),
    help="Distribution of the outcome (default: gaussian).",
)
@click.option(
    "--effect",
    type=click.Choice(["odds-ratio", "risk-ratio", "risk-difference"]),
    help="The effect measure for a two-valued outcome. Implies --family binomial.",
)
@add_model_options
def glm(effect: str | None, **options: Any) -> None:
    """Fit a linear, logistic or Poisson regression.

    FORMULA is written as in R: "death ~ age*sex + ns(kappa, 3)". Add "(1 | site)" for a random
    intercept.
    """
    submit_question("glm", [], effect=effect and effect.replace("-", "_"), **options)


@add_question
@click.argument("columns", nargs=-1, required=True)
@click.option(
    "--by", metavar="COLUMN", multiple=True, required=True, help="The treatment, with two values."
)
@weights_option
def balance(**options: Any) -> None:
    """Compare the covariates of two groups, before and after weighting."""
    submit_question("balance", **options)


@add_question
@click.argument("time")
@click.argument("status", metavar="EVENT")
@by_option
@bins_option
@click.option(
    "--at",
    metavar="T,…",
    default="",
    help="Give the estimates and numbers at risk at these times, such as 30,180.",
)
@event_option
@click.option(
    "--competing",
    metavar="VALUE",
    multiple=True,
    help="A value that rules out the event, such as dead. Repeatable.",
)
@entry_option
def km(time: str, status: str, at: str, **options: Any) -> None:
    """Estimate survival curves, with a log-rank test.

    With --competing, estimate the event's cumulative incidence instead.
    """
    options["competing"] = list(options["competing"])
    submit_question(
        "km", [time, status], times=_parse_numbers(at, "times such as 30,180"), **options
    )


@add_question
@click.argument("time")
@click.argument("status", metavar="EVENT")
@click.argument("formula")
@click.option(
    "--baseline",
    type=click.Choice(["stratified", "common"]),
    default="stratified",
    show_default=True,
    help="One baseline hazard per device, or a common piecewise constant one.",
)
@click.option(
    "--strata",
    metavar="COLUMN",
    multiple=True,
    help="Give each value of this column its own baseline hazard.",
)
@entry_option
@click.option("--ph-test", is_flag=True, help="Test the assumption of proportional hazards.")
@click.option(
    "--ph-scale",
    type=click.Choice(["km", "identity", "log"]),
    help="The time scale of --ph-test (default: km with exact times, otherwise identity).",
)
@add_model_options
def cox(time: str, status: str, ph_test: bool, ph_scale: str | None, **options: Any) -> None:
    """Fit a proportional hazards model.

    FORMULA lists the terms: "age + sex".
    """
    submit_question(
        "cox", [time, status], ph_test=ph_scale or ("auto" if ph_test else None), **options
    )
