"""The report of a study: one HTML file that needs no other resource.

It is built from the JSON descriptions of the study and its questions. All text in them comes from
users and is escaped.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from html import escape
from typing import Any, Final, NamedTuple

import msgspec

from .. import __version__
from ..analytics.disclosure import report_rounding
from ..analytics.disclosure.hidden_counts import hide_repeated_counts
from ..analytics.display import (
    MISSING_COUNT_WARNING,
    AnswerText,
    format_display,
    list_site_footnotes,
)
from ..analytics.labels import Labels, label_plot
from ..analytics.queries.query_results import Answer
from .html_layout import render_html_table
from .plots import render_svg

STYLE: Final = """
body { font: 16px/1.5 system-ui, sans-serif; color: #222; background: #fff; max-width: 60rem; margin: 2rem auto; padding: 0 1rem; }
h2 { margin-top: 2.5rem; border-bottom: 1px solid #ccc; }
section { margin: 2rem 0; break-inside: avoid; }
img { max-width: 100%; height: auto; }
.scroll { overflow-x: auto; }
table { border-collapse: collapse; margin: 0.75rem 0; font-variant-numeric: tabular-nums; border-block: 2px solid #222; }
caption { text-align: left; font-weight: 600; }
th, td { padding: 0.2rem 0.7rem; text-align: left; }
thead th { border-bottom: 1px solid #222; }
.warning { border-left: 4px solid #b45309; background: #fef3c7; padding: 0.5rem 0.75rem; }
.note, code { font-size: 0.875rem; color: #444; overflow-wrap: anywhere; }
"""

POLICY: Final = "default-src 'none'; img-src data:; style-src 'unsafe-inline'"


class _Result(NamedTuple):
    """An answered question, with the answer and the text that the report prints."""

    number: int
    title: str
    text: str
    at: float | None
    devices: list[str]
    snapshot: int | None
    answer: Answer
    display: AnswerText


def render_report(
    study: Mapping[str, Any], entries: Sequence[Mapping[str, Any]], *, is_rounded: bool = False
) -> str:
    """Render a study with its definitions, populations, answers, methods and data sources.

    With `is_rounded`, the figures are rounded for publication. Refused questions are then omitted,
    because a refusal depends on the data.
    """
    answered = _prepare_entries(
        [entry for entry in entries if entry["answer"] is not None], is_rounded
    )
    definitions = [entry for entry in answered if entry.answer.kind == "define"]
    populations = [entry for entry in answered if entry.answer.kind == "flow"]
    snapshots = [entry for entry in answered if entry.answer.kind == "discover"]
    results = [
        entry for entry in answered if entry.answer.kind not in ("define", "flow", "discover")
    ]
    unanswered = [entry for entry in entries if entry["answer"] is None]
    title = f"Study {study['name']}"
    parts = [tag("h1", title)]
    if study["about"]:
        parts.append(tag("p", study["about"]))
    parts += [tag("h2", "Sites and data"), _render_snapshots(snapshots)]
    if definitions:
        rows = [entry.display["table"][1] for entry in definitions]
        parts += [
            tag("h2", "Derived variables"),
            render_table([["variable", "definition", "values"], *rows], "Derived variables"),
        ]
    parts.append(tag("h2", "Population"))
    parts += map(_render_answer, populations)
    if not populations:
        parts.append(
            tag(
                "p",
                "No population was defined. Each result uses all rows, or those that match its filter.",
            )
        )
    parts.append(tag("h2", "Results"))
    parts += map(_render_answer, results)
    if not results:
        parts.append(tag("p", "No question has been answered yet."))
    parts += [tag("h2", "Methods"), *_render_methods(results, study)]
    if is_rounded:
        parts.append(tag("p", report_rounding.DESCRIPTION))
    elif unanswered:
        rows = [
            [str(entry["number"]), entry["text"], entry["error"] or "It is still waiting."]
            for entry in unanswered
        ]
        parts += [
            tag("h2", "Questions without an answer"),
            render_table([["number", "question", "reason"], *rows], "Unanswered"),
        ]
    return render_page(title, parts)


def _prepare_entries(entries: Sequence[Mapping[str, Any]], is_rounded: bool) -> list[_Result]:
    """Return answered entries with the answers and the text that the report prints."""
    stored = [msgspec.convert(entry["answer"], Answer) for entry in entries]
    prepared = []
    for entry, original, answer in zip(entries, stored, hide_repeated_counts(stored), strict=True):
        if is_rounded:
            answer = report_rounding.round_answer(answer)
        display = format_display(answer, entry["share"])
        if is_rounded and MISSING_COUNT_WARNING in display["footnotes"]:
            display["footnotes"].remove(MISSING_COUNT_WARNING)
        display["footnotes"] += list_site_footnotes(entry, original)
        snapshot = entry.get("snapshot")
        result = _Result(
            number=entry["number"],
            title=entry["title"],
            text=entry["text"],
            at=entry["at"],
            devices=entry["devices"],
            snapshot=snapshot["number"] if snapshot else None,
            answer=answer,
            display=display,
        )
        prepared.append(result)
    return prepared


def render_warnings(warnings: Iterable[str]) -> str:
    return "".join(
        f'<p class="warning"><strong>Warning:</strong> {escape(warning)}</p>'
        for warning in warnings
    )


def render_page(title: str, parts: Sequence[str], style: str = "") -> str:
    """Join pieces of markup into a page that loads nothing and runs no script."""
    head = (
        '<meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">'
        f'<meta http-equiv="Content-Security-Policy" content="{POLICY}">{tag("title", title)}<style>{STYLE}{style}</style>'
    )
    body = "\n".join(parts)
    return f'<!doctype html>\n<html lang="en"><head>{head}</head><body><main>\n{body}\n</main></body></html>\n'


def tag(name: str, text: str, attributes: str = "") -> str:
    return f"<{name}{attributes}>{escape(text)}</{name}>"


def render_table(table: Sequence[Sequence[str]], label: str, *, has_caption: bool = False) -> str:
    header, *rows = table
    return render_html_table(rows, header, label=label, has_caption=has_caption)


def embed_image(svg: str, title: str) -> str:
    image = b64encode(svg.encode()).decode()
    return f'<img src="data:image/svg+xml;base64,{image}" alt="Plot: {escape(title)}">'


def format_time(seconds: float | None) -> str:
    if seconds is None:
        return ""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M UTC")


def _render_snapshots(entries: Iterable[_Result]) -> str:
    table = [["snapshot", "taken", "sites", "rows"]]
    for entry in entries:
        rows = entry.answer.rows
        size = f"{rows:,}" if rows else "–"
        table.append([str(entry.number), format_time(entry.at), ", ".join(entry.devices), size])
    explanation = tag(
        "p",
        "A snapshot is the set of rows that the sites froze when the study was started or refreshed.",
    )
    return explanation + render_table(table, "Snapshots")


def _render_answer(entry: _Result) -> str:
    display = entry.display
    parts = [
        tag("h3", f"{entry.number}. {entry.title}"),
        render_warnings(display["warnings"]),
    ]
    parts.append(render_table(display["table"], entry.title))
    if display["statistics"]:
        parts.append(tag("p", display["statistics"]))
    parts += [
        render_table(section["table"], section["title"], has_caption=True)
        for section in display["sections"]
    ]
    plot = label_plot(entry.answer, Labels())
    if plot is not None and display["has_plot"]:
        parts.append(embed_image(render_svg(plot), entry.title))
    footnotes = " ".join(display["footnotes"])
    parts.append(tag("p", footnotes, ' class="note"'))
    facts = [
        "Sites: " not in footnotes and f"Sites: {', '.join(entry.devices)}.",
        entry.snapshot is not None and f"Snapshot {entry.snapshot}.",
        entry.at and f"Asked on {format_time(entry.at)}.",
    ]
    parts.append(tag("p", " ".join(fact for fact in facts if fact), ' class="note"'))
    parts.append(f"<p>{tag('code', entry.text)}</p>")
    return f"<section>{''.join(parts)}</section>"


def _render_methods(results: Sequence[_Result], study: Mapping[str, Any]) -> list[str]:
    parts = [
        tag(
            "p",
            f"The analyses were run with Chinwag {__version__}. The rows stayed at the sites, which exchanged only sums.",
        )
    ]
    methods: dict[str, list[str]] = {}
    for entry in results:
        methods.setdefault(entry.answer.method, []).append(str(entry.number))
    if methods:
        uses = [[text, ", ".join(used)] for text, used in methods.items()]
        parts.append(render_table([["method", "results"], *uses], "Methods"))
    parts.append(render_units(study))
    parts += [tag("h3", "Disclosure control"), render_disclosure_control(study)]
    if study["epsilon"] is None:
        affected = (
            ", ".join(str(entry.number) for entry in results if entry.answer.suppressed) or "none"
        )
        parts.append(tag("p", f"Results with suppressed cells or groups: {affected}."))
    return parts


def render_units(study: Mapping[str, Any]) -> str:
    """Name the study's units and this device's conversions. No site learns another's."""
    units = [f"{each['name']} in {each['unit']}" for each in study["columns"] if each.get("unit")]
    sentences = [f"The study has {', '.join(units)}."] if units else []
    for name, unit in study.get("conversions", {}).items():
        sentences.append(f"At the site that wrote this report, {name} was converted from {unit}.")
    sentences.append(
        "A site whose file has another unit converts its values before it sums them, and records that only locally."
    )
    return tag("p", " ".join(sentences))


def render_disclosure_control(study: Mapping[str, Any]) -> str:
    epsilon = study["epsilon"]
    min_cell = study["min_cell"]
    if epsilon is not None:
        return tag(
            "p",
            f"All answers include noise and are together differentially private with epsilon {epsilon:g}.",
        )
    text = (
        f'A cell with fewer than {min_cell} rows shows "<{min_cell}". A cell shows "hidden" if it would reveal such '
        "a cell or differs from an earlier answer by so few rows."
    )
    if study.get("exact_times"):
        text += " Survival tables are an exception: the sites agreed to exact event times, so these can show smaller counts."
    return tag("p", text)
