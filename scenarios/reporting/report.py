"""The self-contained HTML report of a scenario run. It works offline, is printable and supports
dark mode.

The report opens with the comparison table and the scores. For each cell it plots the score
against exchanges, bytes and time with 95 % confidence bands, the spread of the models, the
communication pattern and the faults. It depends only on `results.Results`, so it can be regenerated
at any time.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from html import escape
from itertools import dropwhile
from pathlib import Path
from statistics import fmean
from typing import Any, Final

from peer.client.file_replacement import replace_files
from peer.home.atomic_files import make_folder
from peer.reports import charts, html_layout
from peer.reports.charts import ChartLine, ChartSpan
from peer.text.formatting import format_bytes

from . import figure_files
from .figure_files import Figure
from .result_comparison import (
    BASELINES,
    ComparedCell,
    compare,
    describe_misses,
    estimate,
    format_comparison,
    group_by_cell,
    list_notes,
)
from .results import (
    HOLDS,
    INVARIANTS,
    QUARTERS,
    SCORE_RANGES,
    CellResult,
    Results,
    ResultsError,
    Sample,
    is_failure,
)

FIGURES: Final = "figures"

MIN_MARGIN: Final = 0.2
"""The least range of a score axis beside that of the late scores, as a share of the largest."""

POINTS: Final = 60
"""The number of points per curve. More would not be visible at this chart size."""

MAX_RING: Final = 40
"""The maximum number of peers drawn as a ring graph. Larger networks are drawn as a heat map."""

MAX_SPARSE_DENSITY: Final = 0.1
"""The maximum edge density at which the communication heat map is reordered to reveal the
topology.
"""

MAX_PEER_ROWS: Final = 200
"""The maximum number of peers listed per cell. result.json contains all of them."""

SCORE_UNITS: Final = {
    "accuracy": "per cent and percentage points",
    "r2": "r²",
    "skill": "skill over the better naive forecast",
    "score": "the units of your score",
}

SHORT_RUN_NOTE: Final = (
    "Not checked: whether the network converged (settled, pooled). This check requires the run to end with "
    "a fault-free period of four minutes plus twice lost_after_s."
)
"""The note shown when a run was too short to check the convergence invariants (see
`sim/invariants.py`).
"""

MEAN_CURVE_LABEL: Final = "gossip, mean of peers"
"""The legend label of a cell's main curve."""

CURVE_COLORS: Final = ("green", "blue", "purple", "ochre", "ink")
"""The curve colours of the overview chart. Their number limits how many cells a chart can
show.
"""

LINE_STYLES: Final = ((False, False), (True, False), (False, True), (True, True))
"""The ways to tell curves of one colour apart, as (is_dashed, is_thin)."""

AXES: Final = {"exchanges": 2, "bytes": 3, "time": None}
"""The horizontal axes of scores, and their columns in a sample."""

MAX_OVERVIEW_CELLS: Final = 13
"""The number of cells that fit into three overview charts, each of which repeats the first cell."""

STYLE: Final = """
.tiles { display: flex; flex-wrap: wrap; gap: 16px 40px; margin-top: 24px; } .tiles b { display: block; font-size: 1.25rem; }
.verdict { white-space: nowrap; } td ul { margin-top: 4px; padding-left: 16px; font-size: .875rem; overflow-wrap: anywhere; }
.quarters { display: grid; grid-template-columns: 1fr 1fr; gap: 8px 16px; text-align: center; } .quarters text { display: none; }
"""


def write(results: Results, path: Path) -> None:
    """Write the HTML report to `path`, and its charts into the folder `figures` beside it. Raise
    `OSError` on failure.
    """
    make_folder(path.parent / FIGURES)
    replace_files(render_files(results, path))


def render_files(results: Results, path: Path) -> dict[Path, bytes]:
    """Return the contents of the files that `write` writes."""
    sections = _build_sections(results)
    files = {path: _render_page(results, sections).encode()}
    for section in sections:
        for figure in section.figures:
            for name, content in figure_files.render_files(section.prefix, figure).items():
                files[path.parent / FIGURES / name] = content
    return files


def render_report(results: Results) -> str:
    """Render the complete report as an HTML document."""
    return _render_page(results, _build_sections(results))


@dataclass(frozen=True, slots=True)
class _Section:
    """A group of figures, whose file names start with `prefix`, and the HTML that follows them."""

    title: str
    prefix: str
    figures: Sequence[Figure]
    rest: str = ""


def _build_sections(results: Results) -> list[_Section]:
    """Return the scores of all cells over time and bytes, followed by each cell's details."""
    cells = list(group_by_cell(results.cells).values())
    sections = []
    if 1 < len(cells) <= MAX_OVERVIEW_CELLS:
        sections.append(_Section("All cells", "all", _plot_overviews(cells)))
    return sections + [_build_cell_section(each, number) for number, each in enumerate(cells, 1)]


def _render_page(results: Results, sections: Sequence[_Section]) -> str:
    header = _render_header(results) + render_warnings(list(describe_misses(results.cells)))
    rendered = [_render_section(section) for section in sections]
    body = [header, _render_comparison(results), *rendered[:1], _render_checks(results.cells)]
    return html_layout.render_document(results.scenario, "\n".join(body + rendered[1:]), STYLE)


# Summary


def _render_header(results: Results) -> str:
    cells, seeds = len(group_by_cell(results.cells)), sorted({r.seed for r in results.cells})
    peers = sorted({len(r.peers) for r in results.cells})
    invariants = [v for r in results.cells for v in r.verdicts.values()]
    findings = [v for r in results.cells for v in r.findings.values()]
    on = {
        "sim": "virtual network",
        "processes": "real daemons on loopback",
        "lan": "real daemons in network namespaces",
    }
    tiles = [
        _render_tile("peers", " / ".join(map(str, peers))),
        _render_tile("cells × seeds", f"{cells} × {len(seeds)}"),
        _render_tile("expectations", *_count_verdicts(findings)),
        _render_tile("invariants", *_count_verdicts(invariants)),
    ]
    about = f"<p>{escape(results.about)}</p>" if results.about else ""
    return (
        f'<header><p class="note">Chinwag scenario · {on.get(results.on, escape(results.on))}</p>'
        f"<h1>{escape(results.scenario)}</h1>{about}"
        f'<div class="tiles">{"".join(tiles)}</div></header>'
    )


def render_warnings(warnings: Sequence[str]) -> str:
    """Render the warnings as a highlighted list, or return nothing if there are none."""
    if not warnings:
        return ""
    items = "".join(f"<li>{escape(text)}</li>" for text in warnings)
    return html_layout.render_html_section("Warnings", f'<ul class="attention">{items}</ul>')


def _count_verdicts(verdicts: Sequence[str]) -> tuple[str, str]:
    passed = sum(v == HOLDS for v in verdicts)
    if not verdicts:
        return "–", ""
    failed = sum(map(is_failure, verdicts))
    summary = f"{passed} of {passed + failed} hold"
    if unobserved := len(verdicts) - passed - failed:
        summary += f", {unobserved} not observed"
    return summary, "attention" if failed else ""


def _render_tile(name: str, value: str, kind: str = "") -> str:
    return (
        f'<div><b class="{kind}">{escape(value)}</b><span class="key">{escape(name)}</span></div>'
    )


def _render_checks(cells: Sequence[CellResult]) -> str:
    """Render an HTML table of the expected results and invariants, listing the configurations and
    seeds for which each failed.
    """
    rows = []
    for kind, name in (("findings", "expectation"), ("verdicts", "invariant")):
        verdicts: dict[str, list[tuple[CellResult, str]]] = {}
        for result in cells:
            for key, verdict in getattr(result, kind).items():
                verdicts.setdefault(key, []).append((result, verdict))
        known = [key for key in INVARIANTS if key in verdicts]
        for key in dict.fromkeys((*known, *verdicts)):
            outcomes = verdicts[key]
            failures = [(r, v) for r, v in outcomes if is_failure(v)]
            unobserved = [(r, v) for r, v in outcomes if v != HOLDS and not is_failure(v)]
            mark = (
                f"not observed in {len(unobserved)} of {len(outcomes)}" if unobserved else "✓ holds"
            )
            css_class = "attention" if failures else "soft" if unobserved else ""
            if failures:
                mark = f"✗ failed in {len(failures)} of {len(outcomes)}"
            where = "".join(
                f"<li>{escape(r.cell)}, seed {r.seed}: {escape(v)}</li>"
                for r, v in (*failures, *unobserved)[:10]
            )
            message, known_as = (
                (INVARIANTS[key], f"{name}: {key}") if key in INVARIANTS else (key, name)
            )
            description = f'{escape(message)} <small class="soft">{known_as}</small>' + (
                f'<ul class="{css_class}">{where}</ul>' if where else ""
            )
            rows.append(
                f'<tr><td class="verdict {css_class}">{mark}</td><td>{description}</td></tr>'
            )
    if any(result.verdicts.keys() & {"settled", "custom finite"} for result in cells):
        note = ""
    else:
        note = f'<p class="note">{SHORT_RUN_NOTE}</p>'
    if rows:
        return html_layout.render_html_section(
            "Expectations and invariants", f"<table>{''.join(rows)}</table>{note}"
        )
    return ""


def render_comparison_table(lines: Sequence[ComparedCell]) -> str:
    """Render the comparison of cells as an HTML table, followed by its notes."""
    head, *rows = format_comparison(lines)
    notes = [f'<p class="note">{escape(note)}</p>' for note in list_notes(lines)]
    return html_layout.render_html_table(rows, head, "numbers") + "".join(notes)


def _render_comparison(results: Results) -> str:
    table = render_comparison_table(compare({results.scenario: results}))
    metric = results.cells[0].metric if results.cells else "r2"
    unit = SCORE_UNITS.get(metric, metric)
    note = f"Means over seeds ± 95 % confidence, in {unit}. “constant” is the score of always giving the same answer. “−” columns are paired differences; * marks intervals that exclude zero."
    note += " The time and bytes to the target are medians, from which the mean score stays there."
    return html_layout.render_html_section("Means", f'{table}<p class="note">{note}</p>')


# Charts for one cell


def _build_cell_section(seed_results: Sequence[CellResult], number: int) -> _Section:
    first = seed_results[0]
    spans = _build_fault_spans(first)
    figures = [
        _plot_scores(_build_time_curves(seed_results), None, first.metric, spans),
        _plot_scores(_build_learning_curves(seed_results, 3, 1), 3, first.metric),
        _plot_scores(_build_learning_curves(seed_results, 2, 0), 2, first.metric),
    ]
    if first.coverage:
        lines = _build_coverage_curves(seed_results)
        chart = charts.render_line_chart(
            lines, x="time", show_x=_format_seconds, show_y=_format_percent, within=(0.0, 1.0)
        )
        figures.append(Figure("Share of devices and rows in the model", chart, lines))
    lines = _build_spread_curves(seed_results)
    chart = charts.render_line_chart(
        lines,
        x="time",
        show_x=_format_seconds,
        show_y=_format_scientific,
        is_log_y=True,
        spans=spans,
    )
    figures += [
        Figure("Spread of the online peers' models", chart, lines),
        Figure(f"Communication graph (seed {first.seed})", _plot_communication(first)),
        Figure(f"Communication graph by quarter (seed {first.seed})", _plot_quarters(first)),
        Figure(f"Exchanges over time (seed {first.seed})", _plot_activity(first)),
    ]
    if first.faults:
        figures.append(Figure(f"Faults (seed {first.seed})", _plot_faults(first)))
    title = first.label if first.axes or first.title else "Learning curves"
    return _Section(title, f"cell {number}", figures, _render_peer_table(first))


def _fit_to_results(lines: Sequence[ChartLine]) -> list[ChartLine]:
    """Start each line where it comes near the scores of the lines' second halves. The first points,
    at which few peers have a model, would otherwise stretch the axis to zero.
    """
    late = [point[1] for line in lines for point in line.points[len(line.points) // 2 :]]
    if not late:
        return list(lines)
    margin = max(max(late) - min(late), MIN_MARGIN * max(map(abs, late))) / 2
    low = min(late) - margin
    high = max(late) + margin
    return [
        replace(
            line, points=list(dropwhile(lambda point: not low <= point[1] <= high, line.points))
        )
        for line in lines
    ]


def _plot_scores(
    lines: Sequence[ChartLine], column: int | None, metric: str, spans: Sequence[ChartSpan] = ()
) -> Figure:
    """Render a figure of scores over a column of the samples, or over time if that is None."""
    axes: dict[int | None, tuple[str, str, Callable[[float], str]]] = {
        2: ("exchanges", "exchanges per peer", _format_number),
        3: ("bytes", "bytes sent per peer", format_bytes),
        None: ("time", "time", _format_seconds),
    }
    name, label, show_x = axes[column]
    chart = charts.render_line_chart(
        _fit_to_results(lines),
        x=label,
        show_x=show_x,
        show_y=_format_percent if metric == "accuracy" else _format_number,
        is_log_x=column is not None,
        spans=spans,
        within=SCORE_RANGES[metric],
    )
    return Figure(f"Score over {name}", chart, lines)


def _build_learning_curves(
    seed_results: Sequence[CellResult], column: int, baseline_column: int
) -> list[ChartLine]:
    """Build chart lines of test score against communication cost (exchanges or bytes) for gossip
    learning and its baselines.

    `column` is the index of the cost in a gossip sample tuple, and `baseline_column` its index in a
    FedAvg or SCAFFOLD curve point.
    """
    runs = [_group_by_peer(result) for result in seed_results]
    stops = _choose_log_positions(
        [value for run in runs for samples in run for s in samples if (value := s[column] or 0) > 0]
    )
    drawn = _build_score_lines(seed_results[0], runs, column, stops)
    for name, colour in (("fedavg", "blue"), ("scaffold", "purple")):
        series = [result.courses[name] for result in seed_results if result.courses.get(name)]
        if series and stops:
            length = min(map(len, series))
            points = [
                (
                    float(series[0][k][baseline_column]),
                    *_estimate_band([one[k][2] for one in series]),
                )
                for k in _subsample_indices(length)
            ]
            drawn.append(
                ChartLine(
                    BASELINES[name], [p for p in points if stops[0] <= p[0] <= stops[-1]], colour
                )
            )
    return [line for line in drawn if line.points] + _build_baseline_lines(seed_results, stops)


def _build_time_curves(seed_results: Sequence[CellResult]) -> list[ChartLine]:
    times = sorted({s[0] for result in seed_results for s in result.samples})
    stops = [times[k] for k in _subsample_indices(len(times), 2 * POINTS)]
    runs = [_group_by_peer(result) for result in seed_results]
    lines = _build_score_lines(seed_results[0], runs, 0, stops)
    return lines + _build_baseline_lines(seed_results, stops)


def _build_score_lines(
    first: CellResult,
    runs: Sequence[Sequence[Sequence[Sample]]],
    column: int,
    stops: Sequence[float],
) -> list[ChartLine]:
    """Build the lines of the mean and the worst score over one `column` of the samples."""
    means, worst = [], []
    for stop in stops:
        values = [
            list(map(first.fill, found)) for run in runs if (found := _scores_at(run, column, stop))
        ]
        if values:  # There is nothing to plot until a peer has a model.
            means.append((stop, *_estimate_band([fmean(v) for v in values])))
            worst.append((stop, fmean(map(first.find_worst, values)), None))
    return [
        ChartLine(MEAN_CURVE_LABEL, means, "green"),
        ChartLine("worst peer", worst, "green", is_thin=True),
    ]


def _build_coverage_curves(seed_results: Sequence[CellResult]) -> list[ChartLine]:
    by_time: dict[float, list[tuple[float, float]]] = {}
    for result in seed_results:
        for at, devices, rows in result.coverage:
            by_time.setdefault(at, []).append((devices, rows))
    times = sorted(by_time)
    stops = [times[k] for k in _subsample_indices(len(times), 2 * POINTS)]
    device_points = [(at, *_estimate_band([devices for devices, _ in by_time[at]])) for at in stops]
    row_points = [(at, *_estimate_band([rows for _, rows in by_time[at]])) for at in stops]
    return [ChartLine("devices", device_points, "green"), ChartLine("rows", row_points, "blue")]


def _build_baseline_lines(
    seed_results: Sequence[CellResult], stops: Sequence[float]
) -> list[ChartLine]:
    """Build horizontal chart lines at the scores of the centralised and local-only baselines."""
    drawn = []
    for name, colour in (("pooled", "edge"), ("alone", "ink")):
        value = estimate(r.baselines[name] for r in seed_results if name in r.baselines)
        if value is not None and stops:
            drawn.append(
                ChartLine(
                    BASELINES[name],
                    [(stops[0], value.mean, None), (stops[-1], value.mean, None)],
                    colour,
                    is_dashed=True,
                )
            )
    return drawn


def _plot_overviews(cells: Sequence[Sequence[CellResult]]) -> list[Figure]:
    """Plot the cells' mean scores together. The first cell is the reference in every chart."""
    metric = cells[0][0].metric
    others_per_chart = len(CURVE_COLORS) - 1
    figures = []
    for first in range(1, len(cells), others_per_chart):
        group = [cells[0], *cells[first : first + others_per_chart]]
        suffix = f" (cells {first + 1} to {first + len(group) - 1})" if first > 1 else ""
        for column in (None, 3):
            figure = _plot_scores(_build_mean_curves(group, column), column, metric)
            figures.append(replace(figure, title=figure.title + suffix))
    return figures


def render_comparison_figure(runs: Mapping[str, Results], axis: str) -> bytes:
    """Return an SVG file with the mean score of each cell of each run over one of `AXES`.

    A cell has the same colour in all runs. Raise `ResultsError` if there are too many curves to
    tell apart, or their metrics differ.
    """
    results = [result for run in runs.values() for result in run.cells]
    cells = list(dict.fromkeys(result.cell for result in results))
    if len(runs) * math.ceil(len(cells) / len(CURVE_COLORS)) > len(LINE_STYLES):
        message = f"One figure cannot tell {len(cells)} cells of {len(runs)} runs apart."
        raise ResultsError(message, "compare fewer runs, or plot their tidy.csv files")
    if len({(result.metric, result.score_names[:1]) for result in results if result.scores}) > 1:
        raise ResultsError("One figure cannot show scores in different metrics.")
    lines = []
    for position, (name, run) in enumerate(runs.items()):
        for cell, seed_results in group_by_cell(run.cells).items():
            repetition, colour = divmod(cells.index(cell), len(CURVE_COLORS))
            is_dashed, is_thin = LINE_STYLES[repetition * len(runs) + position]
            for line in _build_mean_curves([seed_results], AXES[axis]):
                label = f"{name}: {line.name}" if len(cells) > 1 else name
                lines.append(
                    ChartLine(
                        label,
                        line.points,
                        CURVE_COLORS[colour],
                        is_dashed=is_dashed,
                        is_thin=is_thin,
                    )
                )
    figure = _plot_scores(lines, AXES[axis], results[0].metric)
    for content in figure_files.render_files("", figure).values():
        return content
    raise ResultsError("These runs have no scores to draw.")


def _build_mean_curves(
    cells: Sequence[Sequence[CellResult]], column: int | None
) -> list[ChartLine]:
    """Build each cell's mean score over a column of its samples, or over time if that is None."""
    drawn = []
    for colour, seed_results in zip(CURVE_COLORS, cells, strict=False):
        if column is None:
            lines = _build_time_curves(seed_results)
        else:
            lines = _build_learning_curves(seed_results, column, column - 2)
        # The mean curve is absent if no peer in the cell has a model.
        drawn += [
            ChartLine(seed_results[0].label, line.points, colour)
            for line in lines
            if line.name == MEAN_CURVE_LABEL and line.points
        ]
    return drawn


def _build_spread_curves(seed_results: Sequence[CellResult]) -> list[ChartLine]:
    # Clamp the spread to the rounding error, because a logarithmic axis cannot show 0.
    drawn = []
    for number, result in enumerate(seed_results[:3]):
        points = [
            (at, max(value, 1e-16), None)
            for at, value in (
                result.spread[k] for k in _subsample_indices(len(result.spread), 2 * POINTS)
            )
        ]
        if points:
            drawn.append(ChartLine(f"seed {result.seed}", points, "green", is_thin=number > 0))
    return drawn


def _plot_communication(result: CellResult, quarter: int | None = None) -> str:
    """Plot how often each pair of peers exchanged models, as a graph or heat map.

    `quarter` (0 to 3) restricts it to that quarter of the run.
    """
    count = len(result.peers)
    totals = [(a, b, sum(each)) for a, b, each in result.talked]
    if quarter is None:
        edges = totals
    else:
        edges = [(a, b, each[quarter]) for a, b, each in result.talked if each[quarter]]
    if not edges:
        return '<p class="none">No pairwise exchange was recorded.</p>'
    if count <= MAX_RING:
        colours = ["orange" if p.liar else "green" if p.rows else "edge" for p in result.peers]
        return charts.render_exchange_graph(
            [p.name for p in result.peers], {(a, b): n for a, b, n in edges}, colours
        )
    each, size = _compute_bins(count)
    is_sparse = len(totals) <= MAX_SPARSE_DENSITY * count * (count - 1) / 2
    position = _order_by_affinity(count, totals) if is_sparse else list(range(count))
    fields = [[0.0] * size for _ in range(size)]
    for a, b, n in edges:
        for row, column in ((position[a], position[b]), (position[b], position[a])):
            fields[row // each][column // each] += n
    if is_sparse:
        axis, ends = ("peers, neighbours side by side", ("", "", "", ""))
    else:
        axis, ends = ("peer", ("0", str(count - 1), "0", str(count - 1)))
    return charts.render_heat_map(fields, x=axis, y=axis, ends=ends, unit="exchanges")


def _plot_quarters(result: CellResult) -> str:
    """Plot the communication graph of each quarter of the run to show how it changed."""
    end = max((s[0] for s in result.samples), default=0.0)
    times = [_format_seconds(end * k / QUARTERS) for k in range(QUARTERS + 1)]
    drawn = [
        f'<div>{_plot_communication(result, k)}<p class="key">{times[k]} to {times[k + 1]}</p></div>'
        for k in range(QUARTERS)
    ]
    return f'<div class="quarters">{"".join(drawn)}</div>'


def _compute_bins(count: int) -> tuple[int, int]:
    """Return the number of peers per heat map bin and the number of bins."""
    each = math.ceil(count / charts.MAX_HEAT_MAP_SIZE)
    return each, math.ceil(count / each)


def _order_by_affinity(count: int, talked: Sequence[tuple[int, int, int]]) -> list[int]:
    """Return each peer's row index in the communication heat map, placing peers that often exchange
    models next to each other.

    A cluster then appears as a block and a ring as a diagonal.
    """
    ties: list[dict[int, int]] = [{} for _ in range(count)]
    for a, b, n in talked:
        ties[a][b] = ties[b][a] = n
    order: list[int] = []
    position = [-1] * count
    for first in range(count):
        path = [first] if position[first] < 0 else []
        while path:
            if position[path[-1]] < 0:
                position[path[-1]] = len(order)
                order.append(path[-1])
            rest = [(n, -other) for other, n in ties[path[-1]].items() if position[other] < 0]
            if rest:
                path.append(-max(rest)[1])
            else:
                path.pop()  # All neighbours have been visited, so backtrack.
    return position


def _plot_activity(result: CellResult) -> str:
    """Plot a heat map of the number of exchanges per peer and time interval."""
    count, end = len(result.peers), max((s[0] for s in result.samples), default=0.0)
    if not end:
        return '<p class="none">Nothing was measured.</p>'
    each, rows = _compute_bins(count)
    columns = min(charts.MAX_HEAT_MAP_SIZE, len({s[0] for s in result.samples}))
    fields, before = [[0.0] * columns for _ in range(rows)], [0] * count
    for at, peer, exchanges, _, _ in result.samples:
        # A sample covers the interval that precedes it.
        column = min(max(math.ceil(at / end * columns - 1e-9) - 1, 0), columns - 1)
        fields[peer // each][column] += exchanges - before[peer]
        before[peer] = exchanges
    return charts.render_heat_map(
        fields,
        x="time",
        y="peer",
        ends=("0", _format_seconds(end), "0", str(count - 1)),
        unit="exchanges",
    )


def _plot_faults(result: CellResult) -> str:
    end = max((s[0] for s in result.samples), default=1.0)
    kinds: dict[str, list[tuple[float, float, float, str]]] = {}
    for fault in result.faults:
        until, share = min(fault["until"] or end, end), len(fault["peers"]) / len(result.peers)
        if len(fault["peers"]) > 3:
            many = f"{len(fault['peers'])} peers"
        else:
            many = ", ".join(result.peers[k].name for k in fault["peers"])
        message = (
            f"{fault['kind']}: {many}, {_format_seconds(fault['at'])} to {_format_seconds(until)}"
        )
        if fault["at"] < end:
            kinds.setdefault(fault["kind"], []).append((fault["at"], until, share, message))
    return charts.render_timeline(
        [(kind.replace("_", " "), bars) for kind, bars in sorted(kinds.items())],
        end,
        _format_seconds,
    )


def _build_fault_spans(result: CellResult) -> list[ChartSpan]:
    """Return the time intervals of injected faults, for shading in a chart.

    Return an empty list if there are more than 12, to keep it readable.
    """
    end = max((s[0] for s in result.samples), default=0.0)
    spans = [
        ChartSpan(f["at"], min(f["until"] or f["at"], end), f["kind"].replace("_", " "))
        for f in result.faults
        if f["at"] < end
    ]
    return spans if len(spans) <= 12 else []


def _render_peer_table(result: CellResult) -> str:
    show = _format_percent if result.metric == "accuracy" else _format_number
    rows = []
    for number, peer in enumerate(result.peers[:MAX_PEER_ROWS]):
        cells = [
            peer.name + (f" ({peer.liar.replace('_', ' ')})" if peer.liar else ""),
            *result.sites[number : number + 1],
            f"{peer.rows:,}",
            _format_optional(peer.alone, show),
            _format_optional(peer.score, show),
            f"{peer.exchanges:,}",
            format_bytes(peer.bytes_sent),
        ]
        rows.append(cells)
    more = len(result.peers) - MAX_PEER_ROWS
    note = f'<p class="note">{more} more are in result.json.</p>' if more > 0 else ""
    names = ("peer", "site") if result.sites else ("peer",)
    head = (*names, "rows", "local score", "federated score", "exchanges", "sent")
    body = html_layout.render_html_table(rows, head, "numbers") + note
    return f"<details><summary>Every peer (seed {result.seed})</summary>{body}</details>"


# Sample processing


def _group_by_peer(result: CellResult) -> list[list[Sample]]:
    """Return one time series of measurements per peer from an experiment's result, omitting
    Byzantine peers and the time before a peer has first started.
    """
    grouped: list[list[Sample]] = [[] for _ in result.peers]
    start_times = result.start_times
    for sample in result.samples:
        at, peer, *_ = sample
        if at > start_times.get(peer, -math.inf):
            grouped[peer].append(sample)
    return [
        samples
        for samples, peer in zip(grouped, result.peers, strict=True)
        if samples and peer.liar is None
    ]


def _scores_at(run: Sequence[Sequence[Sample]], column: int, stop: float) -> list[float | None]:
    """Return each peer's latest score at which a progress measure, such as exchanges or bytes sent,
    had not passed `stop`.

    `column` is the index of that measure in a sample. A peer without a model has None. The list is
    empty if no peer has a model, or if one was first sampled after it had passed `stop`. If the
    measure is time, such a peer has not started yet and is left out.
    """
    scores = []
    for samples in run:
        n_earlier = bisect_right(samples, stop, key=lambda s: s[column] or 0)
        if n_earlier == 0 and column == 0:
            continue
        if n_earlier == 0:
            return []
        scores.append(samples[n_earlier - 1][4])
    if all(score is None for score in scores):
        return []
    return scores


def _choose_log_positions(values: Sequence[float]) -> list[float]:
    """Return logarithmically spaced integer positions that span `values`."""
    if not values:
        return []
    low, high = min(values), max(values)
    steps = {round(low * (high / low) ** (k / POINTS)) for k in range(POINTS + 1)}
    return [float(s) for s in sorted(steps)]


def _subsample_indices(length: int, points: int = POINTS) -> list[int]:
    return sorted({round(k * (length - 1) / (points - 1)) for k in range(points)}) if length else []


def _estimate_band(values: Sequence[float]) -> tuple[float, float | None]:
    interval = estimate(values)
    return (interval.mean, interval.half) if interval is not None else (0.0, None)


# Formatting


def _render_section(section: _Section) -> str:
    figures = "".join(
        f"<figure><figcaption>{escape(figure.title)}</figcaption>{figure.drawn}</figure>"
        for figure in section.figures
    )
    return html_layout.render_html_section(
        section.title, f'<div class="figures">{figures}</div>{section.rest}'
    )


def _format_optional(value: Any, show: Callable[[float], str]) -> str:
    return "–" if value is None else show(value)


def _format_percent(value: float) -> str:
    return f"{100 * value:.4g} %"


def _format_number(value: float) -> str:
    return f"{value:.4g}"


def _format_scientific(value: float) -> str:
    return f"{value:.0e}".replace("e-0", "e-").replace("e+0", "e+") if value else "0"


def _format_seconds(value: float) -> str:
    if value < 120:
        return f"{value:.3g} s"
    if value >= 5 * 86_400:
        return f"{value / 86_400:.0f} days"
    minutes, rest = divmod(round(value), 60)
    if value < 7200:
        return f"{minutes}:{rest:02} min".replace(":00 ", " ")
    return f"{math.floor(value / 360) / 10:g} h"
