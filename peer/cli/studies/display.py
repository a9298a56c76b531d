"""Terminal output and file export for federated analytics studies and their query results."""

from __future__ import annotations

import json
import math
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, UserText, align_columns
from ..output_option import OUTPUT_FILE

if TYPE_CHECKING:
    from ...analytics.study_api_client import StudyClient
    from ...schemas.study_schemas import StudyProposal, StudyQuestion, StudySummary

EXPORT_SUFFIXES: Final = (".csv", ".json", ".svg")

MAX_LISTED_LEVELS: Final = 8


def _check_outputs(
    context: click.Context, parameter: click.Parameter, paths: tuple[Path, ...]
) -> tuple[Path, ...]:
    for path in paths:
        if path.suffix.lower() not in EXPORT_SUFFIXES or not path.parent.is_dir():
            raise click.BadParameter(
                f"{path} must end in .csv, .json or .svg and be in an existing folder"
            )
    return paths


output_option: Final = click.option(
    "--output",
    "-o",
    "outputs",
    type=OUTPUT_FILE,
    multiple=True,
    callback=_check_outputs,
    help="Save the table as .csv or .json, or the plot as .svg. Repeatable.",
)

timeout_option: Final = click.option(
    "--timeout",
    "timeout_s",
    type=click.FloatRange(min=0),
    metavar="SECONDS",
    help="Stop waiting; the question stays queued (default: no limit, or 120 if not interactive).",
)


def connect(out: CommandOutput, reference: str | None) -> StudyClient:
    from ...analytics.study_api_client import StudyClient

    return StudyClient.find(Control.of(out.home), reference)


def fetch_study(out: CommandOutput, reference: str | None) -> StudySummary:
    """Fetch the study with a name or id, or without one the only open study."""
    client = connect(out, reference)
    return routes.STUDY.call(client.control, client.reference)


def wait_for_answer(
    out: CommandOutput, client: StudyClient, entry: StudyQuestion, timeout_s: float | None
) -> StudyQuestion:
    default_s = math.inf if out.is_terminal else 120.0
    label = f"question {entry.number}: {entry.text}"
    with out.busy(label) if out.is_terminal else nullcontext():
        fields = client.wait(
            unwrap_response(entry), default_s if timeout_s is None else timeout_s, out.note
        )
    answered: StudyQuestion = view_response(fields)
    return answered


def format_terms(out: CommandOutput, study: StudyProposal) -> list[str]:
    """Return the lines that an owner reads before joining a federated analytics study: its title,
    columns and disclosures.
    """
    *sentences, warning = study.disclosure
    title = out.strong(f"Study {study.name}") + (f": {study.about}" if study.about else "")
    return [UserText(title), *format_columns(study), *sentences, out.strong(warning)]


def format_columns(study: StudyProposal) -> list[str]:
    rows = []
    for column in study.columns:
        levels, kind = column.levels, "number" if column.is_numeric else "category"
        values = ", ".join(levels[:MAX_LISTED_LEVELS])
        if len(levels) > MAX_LISTED_LEVELS:
            if column.is_numeric:
                values = ""
            else:
                values = f"{values} and {len(levels) - MAX_LISTED_LEVELS} more"
        if not values and column.low is not None:
            values = f"{column.low:g} to {column.high:g}"
        if unit := column.unit:
            kind = "date" if unit == "date" else f"{kind} in {unit}"
        rows.append([f"  {column.name}", kind, values])
    return align_columns(rows)


def format_budget(study: StudySummary) -> str:
    questions = f"{study.asked} of {study.questions} questions asked"
    if study.epsilon is None:
        return f"{questions}."
    return f"{questions}; epsilon {study.epsilon_spent:.2f} of {study.epsilon:g} spent, {study.budget_left:.0%} of the budget left."


def print_answer(out: CommandOutput, entry: StudyQuestion, outputs: tuple[Path, ...] = ()) -> None:
    """Print the result table and plot of a statistical query, and save the result to each path in
    `outputs` as CSV, SVG or JSON.
    """
    import msgspec

    from ...analytics.display import format_csv
    from ...analytics.labels import Labels, label_plot
    from ...analytics.queries.query_results import Answer
    from ...client.output_files import OutputWriter
    from ...reports.plots import render_svg, render_text

    fields = unwrap_response(entry)
    answer = msgspec.convert(fields["answer"], Answer)
    display = entry.display
    assert display is not None
    plot = label_plot(answer, Labels()) if display.has_plot else None
    header, *rows = align_columns(display.table)
    lines = [out.faint(header), *rows]
    if display.statistics:
        lines += ["", display.statistics]
    for section in display.sections or ():
        header, *rows = align_columns(section.table)
        lines += ["", section.title, out.faint(header), *rows]
    out.print_info(out.strong(entry.title or ""), out.faint(entry.text), "")
    for warning in answer.warnings:
        out.note(f"Warning: {warning}")
    out.print_result(fields, *lines)
    out.print_info(*(["", *render_text(plot)] if plot else []), "", *display.footnotes)
    for path in outputs:
        if path.suffix.lower() == ".csv":
            content = format_csv(answer).encode("utf-8-sig")
        elif path.suffix.lower() == ".json":
            content = json.dumps(fields).encode()
        elif plot is not None:
            content = render_svg(plot).encode()
        else:
            raise click.ClickException(f"This answer has no plot, so {path} was not written.")
        OutputWriter(out.home).write({path: content})
        out.print_info(f"Saved {path}.")
