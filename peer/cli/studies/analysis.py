"""The `chinwag study` commands that define variables and populations, and that write the report."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import Any, Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...terminal.output import get_output
from ...text.formatting import plural
from ..output_option import OUTPUT_FILE
from ..root_command import Command
from .display import connect, output_option, timeout_option
from .queries import event_option, partial_option, study_option, submit_question

dry_run_option: Final = click.option(
    "--dry-run", is_flag=True, help="Check the definition without adding it to the study."
)


@click.command(cls=Command, short_help="Derive a variable from the study's columns.")
@click.argument("name")
@click.argument("expression", required=False)
@click.option(
    "--where",
    metavar="FILTER",
    multiple=True,
    help="For a propensity score, the population or rows to fit it on.",
)
@event_option
@study_option
@dry_run_option
@timeout_option
def define(name: str, expression: str | None, **options: Any) -> None:
    """Define the variable NAME for later questions. Every owner sees the definition, and it cannot
    be changed.

    \b
    chinwag study define decade "age / 10"
    chinwag study define early "died == 1 and days <= 14"
    chinwag study define size "ifelse(mm > 20, 'large', 'small')"
    chinwag study define phase "recode(stage, (1, 2) = 'early', else = 'late')"
    chinwag study define ps "propensity(treated ~ age + sex)"
    """
    if expression is None:
        name, separator, expression = name.partition("=")
        if not separator:
            raise click.UsageError(
                'Give a name and an expression: chinwag study define decade "age / 10"'
            )
    submit_question("define", [], name=name.strip(), formula=expression, outputs=(), **options)


@click.command(cls=Command, short_help="Name a population and count its exclusions.")
@click.argument("name")
@click.argument("criteria", nargs=-1, required=True)
@study_option
@partial_option
@dry_run_option
@timeout_option
@output_option
def population(name: str, criteria: tuple[str, ...], **options: Any) -> None:
    """Define the population NAME as the rows that meet all CRITERIA, and show how many rows each
    excludes.

    Define it before the first question. Afterwards, criteria that exclude only a few rows are
    refused.

    \b
    chinwag study population eligible "age >= 18" "days > 0"
    chinwag ask describe --where eligible
    """
    submit_question("flow", criteria, name=name, **options)
    if not options["dry_run"]:
        chosen = ["--study", options["study"]] if options["study"] else []
        get_output().next(shlex.join(["chinwag", "ask", "describe", "--where", name, *chosen]))


@click.command(cls=Command, short_help="Write all results to one HTML file.")
@click.argument("name", required=False)
@click.option(
    "--output", "-o", "path", type=OUTPUT_FILE, help="The file (default: NAME-report.html)."
)
@click.option(
    "--round",
    "is_rounded",
    is_flag=True,
    help="For publication, round counts to 5 and estimates to 3 significant digits.",
)
def report(name: str | None, path: Path | None, is_rounded: bool) -> None:
    """Write the populations, tables, plots, methods and data sources of the study NAME to one
    self-contained HTML file.
    """
    from ...client.output_files import OutputWriter, has_signature
    from ...reports.study_report import POLICY, render_report

    out = get_output()
    client = connect(out, name)
    summary = routes.STUDY.call(client.control, client.reference)
    entries = client.fetch_answers()
    writer = OutputWriter(out.home)
    if path is None:
        path = Path(re.sub(r"[^\w-]+", "-", summary.name).lstrip("-") + "-report.html")
        writer.check_unnamed(path, is_own=has_signature(path, POLICY))
    report = render_report(unwrap_response(summary), entries, is_rounded=is_rounded)
    writer.write({path: report.encode()})
    count = sum(
        entry["answer"] is not None and entry["answer"]["kind"] not in ("discover", "define")
        for entry in entries
    )
    out.print_result(
        {"path": str(path), "answers": count}, f"Wrote {path} with {plural(count, 'answer')}."
    )
    if not is_rounded and summary.epsilon is None:
        out.print_info(
            "Its figures are exact. Before it leaves the study's members, write it again with --round."
        )


ANALYSIS_COMMANDS: Final = (define, population, report)
