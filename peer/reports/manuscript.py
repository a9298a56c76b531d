"""The report of a plan, with only its items and in their order, and the files that hold each item
by itself.

All text comes from users and is escaped.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from .. import __version__
from ..analytics import validation_report
from ..analytics.disclosure import report_rounding
from ..analytics.disclosure.hidden_counts import hide_repeated_counts
from ..analytics.display import (
    MISSING_COUNT_WARNING,
    is_table_one,
    list_site_footnotes,
    reveals_small_missing_count,
)
from ..analytics.labels import Labels
from ..analytics.plans.plan_file import PlanItem
from ..analytics.plans.plan_run import Outcome, PlanRun
from ..analytics.queries.query_results import EVENTS, MISSING_VALUES, OVERALL, Answer
from ..tabular.io.output_format import OutputFormat
from .html_layout import assemble_table, render_header_row
from .journal_figures import render_answer_figure, render_forest_plot
from .journal_notes import explain_abbreviations, list_answer_notes
from .journal_tables import (
    HETEROGENEITY,
    Table,
    format_journal_statistics,
    format_journal_table,
    format_plain_table,
)
from .study_report import (
    embed_image,
    format_time,
    render_disclosure_control,
    render_page,
    render_table,
    render_units,
    render_warnings,
    tag,
)

STYLE: Final = """
table { min-width: 50%; font-size: 0.9rem; }
section td, section thead th:not(:first-child), section thead tr + tr th { text-align: right; white-space: pre; }
section thead th { vertical-align: bottom; }
section thead th[colspan] { text-align: center; }
section tbody th { font-weight: normal; min-width: 11rem; }
section tbody th[colspan] { font-weight: 600; }
section img { display: block; margin: 1rem 0; }
h2 { font-size: 1.15rem; border: 0; }
"""

MAX_COLUMNS_ON_ONE_LINE: Final = 5
"""In a table with more columns, each interval goes below its estimate, so that the table fits a
page.
"""


@dataclass(slots=True)
class Item:
    """One table or figure of a report, ready to print.

    `further` holds more tables by their captions, and `figure` is an SVG image. `grouping` is the
    label of the variable whose categories head the table's columns.
    """

    title: str
    table: Table = field(default_factory=list)
    statistics: str = ""
    further: dict[str, Table] = field(default_factory=dict)
    figure: str | None = None
    is_figure_first: bool = False
    grouping: str | None = None
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def list_items(run: PlanRun, *, is_rounded: bool = False) -> list[Item]:
    """Lay out the populations and questions of a plan. Definitions belong to the methods, and
    appear here only if they failed.
    """
    stored = {}
    for index, outcome in enumerate(run.outcomes):
        if outcome.entry is not None and outcome.item.task is None:
            stored[index] = msgspec.convert(outcome.entry["answer"], Answer)
    printed = dict(zip(stored, hide_repeated_counts(list(stored.values())), strict=True))
    items = []
    for index, outcome in enumerate(run.outcomes):
        title = outcome.item.title
        if outcome.item.kind == "flow":
            title = f"Population: {run.plan.labels.name_variable(title)}"
        if outcome.entry is None:
            # The reason for a refusal depends on the rows, so a report for publication omits it.
            reasons = [] if is_rounded else [str(outcome.error)]
            items.append(Item(title, notes=["This has no answer.", *reasons]))
            continue
        if outcome.item.kind == "define":
            continue
        if outcome.item.task is not None:
            item = _lay_out_validation(title, outcome.entry["result"], is_rounded)
        else:
            item = _lay_out_answer(title, printed[index], run.plan.labels, is_rounded)
            if outcome.entry.get("absent") or outcome.entry.get("outdated"):
                item.notes += list_site_footnotes(outcome.entry, stored[index])
        if outcome.item.kind == "flow":
            _label_criteria(item.table, outcome.item, run.plan.labels)
        _select_parts(item, outcome.item.show)
        item.notes += explain_abbreviations(" ".join(_list_texts(item)))
        items.append(item)
    return items


def _lay_out_answer(title: str, answer: Answer, labels: Labels, is_rounded: bool) -> Item:
    if is_rounded:
        answer = report_rounding.round_counts(answer)
    item = Item(
        title, format_journal_table(answer, labels), format_journal_statistics(answer, labels)
    )
    for section in answer.sections:
        if section.title not in (OVERALL, MISSING_VALUES, EVENTS):
            item.further[section.title] = format_plain_table(section, labels, answer.references)
    item.figure = render_answer_figure(answer, labels)
    item.is_figure_first = answer.kind == "km" or HETEROGENEITY in item.further
    if is_table_one(answer) and answer.keys == 3:
        item.grouping = labels.name_variable(answer.columns[2])
    item.notes = list_answer_notes(answer, labels)
    if not is_rounded and reveals_small_missing_count(answer):
        item.notes.append(MISSING_COUNT_WARNING)
    item.warnings = answer.warnings
    return item


def _label_criteria(table: Table, population: PlanItem, labels: Labels) -> None:
    """Replace the criteria of a population by their labels. They follow the header and the row of
    all rows, in the order of the plan.
    """
    assert population.request is not None
    criteria = population.request.columns
    if len(criteria) == len(table) - 2:
        for row, criterion in zip(table[2:], criteria, strict=True):
            row[0] = labels.variables.get(criterion, row[0])


def _select_parts(item: Item, show: str | None) -> None:
    """Keep only the table or only the figure of an item if the plan asks for that, and say so if
    the answer lacks it.
    """
    if show is None or (item.figure is None and not item.table):
        return
    if show == "figure" and item.figure is not None:
        item.table = []
        item.further.pop(HETEROGENEITY, None)
    elif show == "table" and item.table:
        item.figure = None
    else:
        item.notes.append(f"This answer has no {show}.")


def _list_texts(item: Item) -> list[str]:
    tables = [item.table, *item.further.values()]
    headings = [cell for table in tables for row in table[:1] for cell in row]
    row_labels = [row[0] for row in item.table]
    return [*headings, *row_labels, item.statistics, item.figure or "", *item.notes]


def _lay_out_validation(title: str, result: Any, is_rounded: bool) -> Item:
    if result is None:
        return Item(
            title,
            notes=["A rehearsal has no task, so the validation appears only in the real report."],
        )
    report = msgspec.convert(result, validation_report.ValidationReport)
    if is_rounded:
        for_print = [_round_site(row) for row in report.sites]
        report = msgspec.structs.replace(
            report, sites=for_print, pooled=report.pooled and _round_site(report.pooled)
        )
    item = Item(title, validation_report.format_table(report, is_for_journal=True))
    item.notes = validation_report.list_footnotes(report, is_for_journal=True)
    plot = validation_report.build_forest_plot(report, ["auc", "calibration_slope"])
    if plot is not None:
        item.figure = render_forest_plot(plot, "Site")
    return item


def _round_site(row: validation_report.SiteRow) -> validation_report.SiteRow:
    return msgspec.structs.replace(
        row,
        rows=report_rounding.round_count(row.rows),
        events=report_rounding.round_count(row.events),
    )


def render_manuscript(run: PlanRun, *, is_rounded: bool = False) -> str:
    """Render the report of a plan as one self-contained HTML page."""
    title = run.plan.title or f"Study {run.study['name']}"
    parts = [tag("h1", title)]
    if run.study["about"] not in ("", title):
        parts.append(tag("p", run.study["about"]))
    parts += map(_render_item, list_items(run, is_rounded=is_rounded))
    parts += [tag("h2", "Methods", ' id="methods"'), *_render_methods(run)]
    if is_rounded:
        parts.append(tag("p", report_rounding.COUNT_DESCRIPTION))
    return render_page(title, parts, STYLE)


def _render_item(item: Item) -> str:
    parts = [tag("h2", item.title) + render_warnings(item.warnings)]
    if item.table:
        parts.append(_render_journal_table(item.table, item.title, grouping=item.grouping))
    if item.figure is not None:
        position = 1 if item.is_figure_first else len(parts)
        parts.insert(position, embed_image(item.figure, item.title))
    if item.statistics:
        parts.append(tag("p", item.statistics))
    for caption, table in item.further.items():
        parts.append(_render_journal_table(table, caption, has_caption=True))
    parts.append(tag("p", " ".join(item.notes), ' class="note"'))
    return f"<section>{''.join(parts)}</section>"


def _render_journal_table(
    table: Table, label: str, *, grouping: str | None = None, has_caption: bool = False
) -> str:
    """Render a table in which a row without values is a heading for the indented rows below it."""
    header, *rows = table
    lines = []
    for first, *values in rows:
        if len(header) > MAX_COLUMNS_ON_ONE_LINE:
            values = [re.sub(r" (\(.* to )", r"\n\1", value) for value in values]
        if any(values):
            cells = tag("th", first, ' scope="row"') + "".join(tag("td", value) for value in values)
        else:
            cells = tag("th", first, f' colspan="{len(header)}"')
        lines.append(f"<tr>{cells}</tr>")
    return assemble_table(
        _render_header(header, grouping), "".join(lines), label=label, has_caption=has_caption
    )


def _render_header(header: Sequence[str], grouping: str | None) -> str:
    """Render the column headings, with each group's size on a line of its own and the grouping
    variable once above all groups.
    """
    headings = [heading.replace(" (n = ", "\n(n = ") for heading in header]
    prefix = f"{grouping}: "
    groups = [heading.removeprefix(prefix) for heading in headings if heading.startswith(prefix)]
    if grouping is None or not groups:
        return render_header_row(headings)
    others = "".join(
        tag("th", heading, ' scope="col" rowspan="2"') for heading in headings[: -len(groups)]
    )
    spanner = tag("th", grouping, f' scope="colgroup" colspan="{len(groups)}"')
    return f"<tr>{others}{spanner}</tr>{render_header_row(groups)}"


def _render_methods(run: PlanRun) -> list[str]:
    answered = [
        outcome
        for outcome in run.outcomes
        if outcome.entry is not None and outcome.item.request is not None
    ]
    entries = [outcome.entry for outcome in answered if outcome.entry is not None]
    sites = sorted({site for entry in entries for site in entry["devices"]})
    sentences = [
        f"The analyses were run with Chinwag {__version__}. The rows stayed at the sites, which exchanged only sums."
    ]
    if sites:
        sentences.append(f"The sites are {', '.join(sites)}.")
    snapshot = next((entry["snapshot"] for entry in entries if entry.get("snapshot")), None)
    if snapshot is not None and snapshot.get("at"):
        sentences.append(f"All answers use the rows as they were on {format_time(snapshot['at'])}.")
    control = render_disclosure_control(run.study)
    parts = [tag("p", " ".join(sentences)), render_units(run.study), control]
    table = [
        ["Item", "Question as every site saw it", "Log entry"],
        *map(_describe_question, answered),
    ]
    return [*parts, render_table(table, "Questions")]


def _describe_question(outcome: Outcome) -> list[str]:
    assert outcome.entry is not None
    return [outcome.item.title, outcome.entry["text"], str(outcome.entry["number"])]


def render_item_files(run: PlanRun, *, is_rounded: bool = False) -> Iterator[dict[str, str]]:
    """Yield the files of each item by name: its page first, then its CSV table and SVG figure."""
    for number, item in enumerate(list_items(run, is_rounded=is_rounded), 1):
        words = re.findall(r"[^\W_]+", item.title.lower())
        stem = "-".join([f"{number:02}", *words])[:60].rstrip("-")
        files = {f"{stem}.html": render_page(item.title, [_render_item(item)], STYLE)}
        if item.table:
            files[f"{stem}.csv"] = _format_csv(item)
        if item.figure is not None:
            files[f"{stem}.svg"] = item.figure
        yield files


def _format_csv(item: Item) -> str:
    rows: list[Sequence[str]] = list(item.table)
    for caption, table in item.further.items():
        rows += [[], [caption], *table]
    warnings = [f"Warning: {warning}" for warning in item.warnings]
    rows += [[], *([text] for text in (*warnings, item.statistics, *item.notes) if text)]
    text = io.StringIO()
    protect = OutputFormat(is_safe=True).text
    csv.writer(text).writerows([protect(cell) for cell in row] for row in rows)
    return "\ufeff" + text.getvalue()  # Without the byte order mark, Excel misreads UTF-8.
