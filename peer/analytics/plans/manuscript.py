"""The report of a plan, with only its items and in their order, and the files that hold each item by itself.

All text comes from users and is escaped.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import msgspec

from ... import __version__
from ...tabular.io.output_format import OutputFormat
from .. import report_rounding, validation_report
from ..display import list_footnotes
from ..labels import Labels, label_plot
from ..plots import is_drawable, render_svg
from ..query_results import MISSING_VALUES, OVERALL, Answer, Plot
from ..report import embed_image, format_time, render_disclosure_control, render_page, render_table, tag
from .journal_tables import Table, format_journal_statistics, format_journal_table, format_plain_table
from .plan_run import Outcome, PlanRun

STYLE: Final = """
table { min-width: 50%; }
td:not(:first-child), th:not(:first-child) { text-align: right; }
td:not(:first-child) { white-space: nowrap; }
table { font-size: 0.9rem; }
#methods ~ div td, #methods ~ div th { text-align: left; white-space: normal; }
h2 { font-size: 1.15rem; border: 0; }
"""


@dataclass(slots=True)
class Item:
    """One table or figure of a report, ready to print. `further` holds more tables by their captions."""

    title: str
    table: Table = field(default_factory=list)
    statistics: str = ""
    further: dict[str, Table] = field(default_factory=dict)
    plot: Plot | None = None
    notes: list[str] = field(default_factory=list)


def list_items(run: PlanRun, *, is_rounded: bool = False) -> list[Item]:
    """Lay out the populations and questions of a plan. Definitions belong to the methods, and appear here only if they failed."""
    items = []
    for outcome in run.outcomes:
        title = outcome.item.title
        if outcome.item.kind == "flow":
            title = f"Population: {run.plan.labels.name_variable(title)}"
        if outcome.entry is None:
            # The reason for a refusal depends on the rows, so a report for publication omits it.
            items.append(Item(title, notes=["This has no answer.", *([] if is_rounded else [str(outcome.error)])]))
        elif outcome.item.task is not None:
            items.append(_lay_out_validation(title, outcome.entry["result"], is_rounded))
        elif outcome.item.kind != "define":
            entry = report_rounding.round_entry(outcome.entry) if is_rounded else outcome.entry
            items.append(_lay_out_answer(title, entry, run.plan.labels))
    return items


def _lay_out_answer(title: str, entry: Any, labels: Labels) -> Item:
    answer = msgspec.convert(entry["answer"], Answer)
    item = Item(title, format_journal_table(answer, labels), format_journal_statistics(answer, labels))
    for section in answer.sections:
        if section.title not in (OVERALL, MISSING_VALUES):
            item.further[section.title] = format_plain_table(section, labels, answer.references)
    if is_drawable(answer.plot):
        item.plot = label_plot(answer, labels)
    item.notes = [f"{answer.method}.", *_describe_rows(answer, labels)]
    # Advice on options is for the analyst, and the table shows the references.
    item.notes += [note for note in answer.notes if note in answer.withheld or not re.search(r"--\w|, write |^The reference is", note)]
    if entry.get("absent") or entry.get("outdated"):
        item.notes += entry["display"]["footnotes"][len(list_footnotes(answer, entry["share"])) :]
    return item


def _describe_rows(answer: Answer, labels: Labels) -> Iterator[str]:
    if answer.rows is not None and answer.left_out:
        reasons = ", ".join(f"{count} {reason}" for reason, count in answer.left_out.items())
        yield f"Of {answer.rows:,} rows, these are left out: {reasons}."
    if answer.missing and answer.get_section(MISSING_VALUES) is None:
        yield f"Missing values: {'; '.join(f'{labels.name_variable(name)} ({count})' for name, count in answer.missing.items())}."


def _lay_out_validation(title: str, result: Any, is_rounded: bool) -> Item:
    if result is None:
        return Item(title, notes=["A rehearsal has no task, so the validation appears only in the real report."])
    report = msgspec.convert(result, validation_report.ValidationReport)
    if is_rounded:
        for_print = [_round_site(row) for row in report.sites]
        report = msgspec.structs.replace(report, sites=for_print, pooled=report.pooled and _round_site(report.pooled))
    plot = validation_report.build_forest_plot(report, ["auc", "calibration_slope"])
    return Item(title, validation_report.format_table(report), plot=plot, notes=validation_report.list_footnotes(report))


def _round_site(row: validation_report.SiteRow) -> validation_report.SiteRow:
    return msgspec.structs.replace(row, rows=report_rounding.round_count(row.rows), events=report_rounding.round_count(row.events))


def render_manuscript(run: PlanRun, *, is_rounded: bool = False) -> str:
    """Render the report of a plan as one self-contained HTML page."""
    title = run.plan.title or f"Study {run.study['name']}"
    parts = [tag("h1", title)]
    if run.study["about"] not in ("", title):
        parts.append(tag("p", run.study["about"]))
    parts += map(_render_item, list_items(run, is_rounded=is_rounded))
    parts += [tag("h2", "Methods", ' id="methods"'), *_render_methods(run)]
    if is_rounded:
        parts.append(tag("p", report_rounding.DESCRIPTION.removesuffix(" Questions without an answer are not listed.")))
    return render_page(title, parts, STYLE)


def _render_item(item: Item) -> str:
    parts = [tag("h2", item.title)]
    if item.table:
        parts.append(render_table(item.table, item.title))
    if item.plot is not None:
        parts.append(embed_image(render_svg(item.plot, is_wide=True), item.title))
    if item.statistics:
        parts.append(tag("p", item.statistics))
    parts += [render_table(table, caption, has_caption=True) for caption, table in item.further.items()]
    parts.append(tag("p", " ".join(item.notes), ' class="note"'))
    return f"<section>{''.join(parts)}</section>"


def _render_methods(run: PlanRun) -> list[str]:
    answered = [outcome for outcome in run.outcomes if outcome.entry is not None and outcome.item.request is not None]
    entries = [outcome.entry for outcome in answered if outcome.entry is not None]
    sites = sorted({site for entry in entries for site in entry["devices"]})
    sentences = [f"The analyses were run with Chinwag {__version__}. The rows stayed at the sites, which exchanged only sums."]
    if sites:
        sentences.append(f"The sites are {', '.join(sites)}.")
    snapshot = next((entry["snapshot"] for entry in entries if entry.get("snapshot")), None)
    if snapshot is not None and snapshot.get("at"):
        sentences.append(f"All answers use the rows as they were on {format_time(snapshot['at'])}.")
    parts = [tag("p", " ".join(sentences)), render_disclosure_control(run.study)]
    table = [["Item", "Question as every site saw it", "Log entry"], *map(_describe_question, answered)]
    return [*parts, render_table(table, "Questions")]


def _describe_question(outcome: Outcome) -> list[str]:
    assert outcome.entry is not None
    return [outcome.item.title, outcome.entry["text"], str(outcome.entry["number"])]


def save_items(run: PlanRun, folder: Path, *, is_rounded: bool = False) -> list[Path]:
    """Write each item as a page, with its table as CSV and its figure as SVG, and return the paths. Raises OSError."""
    files = {}
    for number, item in enumerate(list_items(run, is_rounded=is_rounded), 1):
        words = re.findall(r"[^\W_]+", item.title.lower())
        stem = "-".join([f"{number:02}", *words])[:60].rstrip("-")
        files[f"{stem}.html"] = render_page(item.title, [_render_item(item)], STYLE)
        if item.table:
            files[f"{stem}.csv"] = _format_csv(item)
        if item.plot is not None:
            files[f"{stem}.svg"] = render_svg(item.plot, is_wide=True)
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (folder / name).write_bytes(text.encode())
    return [folder / name for name in files]


def _format_csv(item: Item) -> str:
    rows: list[Sequence[str]] = list(item.table)
    for caption, table in item.further.items():
        rows += [[], [caption], *table]
    rows += [[], *([text] for text in (item.statistics, *item.notes) if text)]
    text = io.StringIO()
    protect = OutputFormat(is_safe=True).text
    csv.writer(text).writerows([protect(cell) for cell in row] for row in rows)
    return "\ufeff" + text.getvalue()  # Without the byte order mark, Excel misreads UTF-8.
