"""HTML report that compares the protocol conformance test results of several implementations."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from html import escape
from typing import Final

from protocol.conformance.case import PROFILES, Case, Role, id_sort_key, load_clauses
from protocol.conformance.cases import cases
from protocol.conformance.levels import index_outcomes, judge_levels
from protocol.conformance.report import list_time_zones
from protocol.conformance.runner import CaseOutcome
from protocol.conformance.verdicts import Behaviour, Ending

from ..text.formatting import plural
from . import html_layout

CSS_CLASSES: Final[Mapping[Behaviour | Ending, str]] = {
    Behaviour.OK: "soft",
    Behaviour.FAILED: "failed",
    Behaviour.ERROR: "failed",
    Behaviour.INCONCLUSIVE: "attention",
    Ending.CLEAN: "soft",
    Ending.NONE: "soft",
    Ending.WRONG_CODE: "attention",
    Ending.UNCLEAN: "attention",
    Ending.HUNG: "attention",
}
"""CSS class for each result. Passing results are muted and problems are highlighted."""

STYLE: Final = """
.matrix { table-layout: fixed; width: 100%; min-width: calc(12rem + var(--targets) * 9.5rem); }
.matrix th:first-child { width: 40%; } .matrix td { font-size: .875rem; }
.failed { color: var(--orange); font-weight: 600; white-space: nowrap; }
details { border-top: 1px solid var(--line); margin: 0; padding: 8px 0; } section + details { margin-top: 24px; }
details > p { margin: 8px 0 16px; } details[open] .words { display: none; }
details:not([open]) summary { overflow: hidden; white-space: nowrap; text-overflow: ellipsis; }
"""


def render_conformance_page(runs: Mapping[str, Sequence[CaseOutcome]]) -> str:
    """Render conformance test results as a standalone HTML page, with a row per test case and a
    column per implementation.
    """
    targets = list(runs)
    by_id = {name: index_outcomes(outcomes) for name, outcomes in runs.items()}
    cases_by_id = {o.case.id: o.case for outcomes in runs.values() for o in outcomes}
    blocks = [_render_levels(runs), _render_summary(runs)]
    for clause in sorted({case.clause for case in cases_by_id.values()}, key=id_sort_key):
        clause_cases = [case for case in cases_by_id.values() if case.clause == clause]
        counts = Counter(
            o.behaviour
            for name in targets
            for case in clause_cases
            if (o := by_id[name].get(case.id))
        )
        rows = "".join(
            _render_row(case, [by_id[name].get(case.id) for name in targets])
            for case in clause_cases
        )
        opened = " open" if counts[Behaviour.FAILED] or counts[Behaviour.ERROR] else ""
        requirement = escape(load_clauses().get(clause, "no clause of this version"))
        blocks.append(
            f'<details{opened}><summary><b>{escape(clause)}</b> {_render_counts(counts)} <span class="soft '
            f'words">{requirement}</span></summary>'
            f'<p class="soft">{requirement}</p>{_render_table("case", targets, rows)}</details>'
        )
    failed = [sum(o.is_failed for o in outcomes) for outcomes in runs.values()]
    if len(targets) > 1 and any(failed):
        where = f", at {sum(map(bool, failed))} of {plural(len(targets), 'target')}"
    else:
        where = ""
    headline = f"{plural(sum(failed), 'case') if any(failed) else 'No case'} failed{where}."
    head = (
        f'<p class="note">Conformance with the Chinwag protocol</p><h1>{headline}</h1>'
        "<p>Each cell shows the target's behaviour and how the connection ended (– if the case leaves it open).</p>"
    )
    for name, outcomes in runs.items():
        if zones := ", ".join(list_time_zones(outcomes)):
            head += f'<p class="soft">Time zone of {escape(name)}: {escape(zones)}</p>'
    return html_layout.render_document("Conformance", head + "\n".join(blocks), STYLE)


def _render_table(heading: str, targets: Sequence[str], rows: str) -> str:
    """Render a table whose columns align with the other tables on the page. It scrolls horizontally
    on narrow screens.
    """
    head = html_layout.render_header_row([heading, *targets])
    return html_layout.assemble_table(
        head, rows, attributes=f' class="matrix" style="--targets:{len(targets)}"'
    )


def _render_levels(runs: Mapping[str, Sequence[CaseOutcome]]) -> str:
    """Render an HTML table that says which levels each implementation reaches."""
    columns = [judge_levels(cases(), outcomes) for outcomes in runs.values()]
    rows = []
    for results in zip(*columns, strict=True):
        cells = "".join(f"<td>{escape(result.describe())}</td>" for result in results)
        rows.append(f"<tr><td>{results[0].level.name}</td>{cells}</tr>")
    return f"<section>{_render_table('level', list(runs), ''.join(rows))}</section>"


def _render_summary(runs: Mapping[str, Sequence[CaseOutcome]]) -> str:
    """Render an HTML table that counts each implementation's test outcomes by protocol role and
    test group.
    """
    kinds = dict.fromkeys(
        (o.case.role, o.case.profile) for outcomes in runs.values() for o in outcomes
    )
    rows = []
    for role, profile in sorted(
        kinds, key=lambda kind: (list(Role).index(kind[0]), PROFILES.index(kind[1]))
    ):
        counts = [
            Counter(
                o.behaviour for o in results if (o.case.role, o.case.profile) == (role, profile)
            )
            for results in runs.values()
        ]
        rows.append(
            f"<tr><td>{role.value}, {profile}</td>{''.join(f'<td>{_render_counts(c)}</td>' for c in counts)}</tr>"
        )
    return f"<section>{_render_table('role, profile', list(runs), ''.join(rows))}</section>"


def _render_counts(counts: Counter[Behaviour]) -> str:
    if not counts:
        return '<span class="soft">not run</span>'
    return ", ".join(
        f'<span class="{CSS_CLASSES.get(b, "")}">{counts[b]} {b.value}</span>'
        for b in Behaviour
        if counts[b]
    )


def _render_row(case: Case, outcomes: Sequence[CaseOutcome | None]) -> str:
    cells = []
    for outcome in outcomes:
        if outcome is None:
            cells.append('<td class="soft">not run</td>')
            continue
        labels = (
            f'<span class="{CSS_CLASSES.get(word, "")}">{word.value}</span>'
            for word in (outcome.behaviour, outcome.ending)
        )
        details = f"<br>{escape(outcome.says)}" if outcome.says else ""
        cells.append(f"<td>{' '.join(labels)}{details}</td>")
    return f"<tr><td><code>{escape(case.id)}</code> {escape(case.name)}</td>{''.join(cells)}</tr>"
