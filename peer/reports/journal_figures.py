"""The figures of a plan's report, laid out as medical journals print them. This module does not
import NumPy.

A forest plot is black, and has its labels, sizes, estimates and weights in columns. A survival plot
has one line of numbers at risk for each curve. Both grow with their longest label.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import cycle
from typing import Final

from ..analytics.display import choose_decimals
from ..analytics.event_captions import name_event_captions
from ..analytics.labels import Labels, describe_term_events, label_plot, split_forest_axis
from ..analytics.queries.query_results import Answer, Plot, Series, is_drawable
from . import plots
from .axes import CHAR_WIDTH, JOURNAL, LINE, ChartScale, draw_text, draw_x_axis, draw_x_title
from .journal_tables import (
    INDENT,
    capitalize,
    format_count,
    format_heterogeneity,
    format_interval,
    format_p_clause,
    list_model_rows,
    name_log_rank_test,
)
from .plots import COLOURS, TOP

INK: Final = JOURNAL.colour

MARGIN: Final = 8
GAP: Final = 24
LANE: Final = 24
FOREST_AXIS_WIDTH: Final = 260
CURVE_WIDTH: Final = 540
CURVE_HEIGHT: Final = 300
LINE_SAMPLE_WIDTH: Final = 30
"""Sizes in SVG units."""

MAX_LABEL_CHARS: Final = 60
"""Longer labels are cut, because the figure would no longer fit a page."""

MAX_TICKS: Final = 8
"""The number of labels that fit the axis of a forest plot."""

MIN_RATIO: Final = 1e-100
"""The lowest end of a logarithmic axis. It keeps the ticks of a degenerate interval from
underflowing to zero.
"""

DASHES: Final = ("none", "7 3", "2 3", "9 3 2 3")
"""Line styles that tell curves apart in black and white."""


@dataclass(frozen=True, slots=True)
class ForestRow:
    """One line of a forest plot. A heading or a reference category has no `series` to draw."""

    label: str
    estimate: str = ""
    series: Series | None = None
    size: str = ""

    @property
    def weight(self) -> str:
        if self.series is None or self.series.weight is None:
            return ""
        return f"{self.series.weight:.1f}"


@dataclass(slots=True)
class ForestPanel:
    """The rows of a forest plot that share an axis. `quantity` names the estimates, and `subject`
    heads the column of labels.
    """

    plot: Plot
    quantity: str
    subject: str
    rows: list[ForestRow] = field(default_factory=list)
    footer: str = ""
    size_heading: str = "n"


def render_answer_figure(answer: Answer, labels: Labels) -> str | None:
    """Return the figure of an answer as SVG, or None if it has none."""
    plot = label_plot(answer, labels)
    if plot is None or not is_drawable(plot):
        return None
    if plot.kind == "steps":
        return _render_survival(plot, answer)
    if plot.kind != "intervals":
        return plots.render_svg(plot)
    if answer.kind not in ("glm", "cox"):
        return render_forest_plot(plot)
    if answer.keys == 1:
        return _render_panels([_lay_out_model(plot, answer, labels)], plot.notes)
    return _render_panels(_lay_out_meta_analysis(plot, answer, labels), plot.notes)


def render_forest_plot(plot: Plot, subject: str = "") -> str:
    """Return a plot of intervals as SVG, with one row for each series."""
    return _render_panels(
        [_lay_out_series(panel, subject) for panel in plots.list_panels(plot)], plot.notes
    )


# Forest plots


def _name_quantity(plot: Plot) -> str:
    return capitalize(plot.axis.removesuffix(" with 95% confidence interval"))


def _lay_out_series(plot: Plot, subject: str) -> ForestPanel:
    points = [series.points[0] for series in plot.series]
    decimals = choose_decimals([(high - low) / 2 for _, low, high in points], is_ratio=plot.is_log)
    panel = ForestPanel(plot, _name_quantity(plot), subject)
    for series, (value, low, high) in zip(plot.series, points, strict=True):
        estimate = format_interval(
            value, low if low < high else None, high, decimals, plots.find_reference(plot)
        )
        panel.rows.append(ForestRow(series.name, estimate, series))
    return panel


def _lay_out_model(plot: Plot, answer: Answer, labels: Labels) -> ForestPanel:
    """Arrange the coefficients as in the model's table, with the categories and the reference of a
    variable below its name.
    """
    assert answer.plot is not None
    series_by_term = {series.name: series for series in answer.plot.series}
    panel = ForestPanel(
        plot, _name_quantity(plot), "Variable", size_heading=name_event_captions(answer)
    )
    for row in list_model_rows(answer, labels):
        if row.term != "Intercept" or row.term in series_by_term:
            panel.rows.append(
                ForestRow(row.label, row.estimate, series_by_term.get(row.term), row.events)
            )
    return panel


def _lay_out_meta_analysis(plot: Plot, answer: Answer, labels: Labels) -> list[ForestPanel]:
    """Return one panel for each coefficient, with the events or the size of each group and the
    heterogeneity.
    """
    assert answer.plot is not None
    sizes = {(row[0], row[1]): row[2] for row in answer.table}
    terms = dict.fromkeys(str(row[0]) for row in answer.table)
    panels = []
    for stored, labelled in zip(
        plots.list_panels(answer.plot), plots.list_panels(plot), strict=True
    ):
        quantity, term = split_forest_axis(stored)
        panel = _lay_out_series(labelled, "")
        if term in terms:
            panel.quantity = capitalize(quantity)
            panel.subject = labels.name_term(term, answer.references)
            panel.footer = format_heterogeneity(answer, term)
            texts = [describe_term_events(answer, term, series.name) for series in stored.series]
            if any(texts):
                panel.size_heading = name_event_captions(answer)
            else:
                texts = [format_count(sizes.get((term, series.name))) for series in stored.series]
            panel.rows = [
                replace(row, size=text) for row, text in zip(panel.rows, texts, strict=True)
            ]
        panels.append(panel)
    return panels


def _render_panels(panels: Sequence[ForestPanel], notes: Sequence[str]) -> str:
    """Draw panels below each other, with their columns aligned."""
    rows = [row for panel in panels for row in panel.rows]
    label_width = _measure([*(row.label for row in rows), *(panel.subject for panel in panels)])
    estimate_width = _measure(
        [*(row.estimate for row in rows), *map(_format_estimate_heading, panels)]
    )
    size_end = MARGIN + label_width
    if any(row.size for row in rows):
        # The rows of pooled estimates are bold, and so are wider than measured.
        size_end += 2 * GAP + _measure(
            [*(row.size for row in rows), *(panel.size_heading for panel in panels)]
        )
    axis_start = size_end + GAP
    estimate_end = axis_start + FOREST_AXIS_WIDTH + GAP + estimate_width
    weight_end = estimate_end
    if any(row.weight for row in rows):
        weight_end += GAP + _measure(["Weight, %"])

    marks: list[str] = []
    height = 0
    for panel in panels:
        panel_marks, panel_height = _draw_panel(panel, size_end, estimate_end, weight_end)
        marks.append(f'<g transform="translate(0 {height})">{"".join(panel_marks)}</g>')
        height += panel_height
    return plots.assemble_svg(marks, notes, weight_end + MARGIN, height)


def _format_estimate_heading(panel: ForestPanel) -> str:
    if panel.plot.axis.endswith("confidence interval"):
        return f"{panel.quantity} (95% CI)"
    return "Estimate"


def _draw_panel(
    panel: ForestPanel, size_end: int, estimate_end: int, weight_end: int
) -> tuple[list[str], int]:
    """Return the SVG elements of a panel and their height. The other arguments are the right edges
    of its columns.
    """

    def draw_cells(y: float, label: str, size: str, estimate: str, weight: str) -> str:
        indent = GAP // 2 if label.startswith(INDENT) else 0
        short_label = plots.shorten(label.removeprefix(INDENT), MAX_LABEL_CHARS)
        cells = [draw_text(MARGIN + indent, y, short_label, "start")]
        for end, text in ((size_end, size), (estimate_end, estimate), (weight_end, weight)):
            if text:
                cells.append(draw_text(end, y, plots.shorten(text, MAX_LABEL_CHARS), "end"))
        return "".join(cells)

    top = TOP + LANE
    bottom = top + LANE * len(panel.rows) + MARGIN
    ticks = choose_ticks(*plots.find_x_range(panel.plot), is_log=panel.plot.is_log)
    x = ChartScale(
        ticks[0], ticks[-1], size_end + GAP, size_end + GAP + FOREST_AXIS_WIDTH, panel.plot.is_log
    )
    size_heading = panel.size_heading if any(row.size for row in panel.rows) else ""
    weight_heading = "Weight, %" if any(row.weight for row in panel.rows) else ""
    estimate_heading = _format_estimate_heading(panel)
    headings = draw_cells(
        top - MARGIN, panel.subject, size_heading, estimate_heading, weight_heading
    )
    marks = [_embolden(headings)]
    marks.append(f'<path d="M{MARGIN} {top}H{weight_end}" stroke="{INK}"/>')
    reference = plots.find_reference(panel.plot)
    if reference is not None:
        marks.append(
            f'<path d="M{x(reference):.1f} {top}V{bottom}" stroke="#777" stroke-dasharray="3 3"/>'
        )
    for index, row in enumerate(panel.rows):
        y = top + LANE * (index + 0.7)
        cells = draw_cells(y + 5, row.label, row.size, row.estimate, row.weight)
        if row.series is None:
            marks.append(cells)
            continue
        marks.append(_embolden(cells) if row.series.is_summary else cells)
        marks += plots.draw_estimate(row.series, x, y, INK, INK)

    title = f"{panel.quantity} (log scale)" if panel.plot.is_log else panel.quantity
    marks += _draw_axis(x, bottom, ticks, title)
    height = bottom + 3 * LINE + MARGIN
    if panel.footer:
        marks.append(draw_text(MARGIN, height, panel.footer, "start"))
        height += LINE
    return marks, height


def choose_ticks(low: float, high: float, *, is_log: bool) -> list[float]:
    """Return round ticks of which the first is at most `low` and the last at least `high`."""
    if is_log:
        low = max(low, MIN_RATIO)
    if not is_log or high < 2 * low:
        inner = ChartScale(low, high, 0, 1).ticks(4)
        if len(inner) < 2:
            return [low, high]
        step = inner[1] - inner[0]
        return [
            step * index
            for index in range(math.floor(low / step + 1e-9), math.ceil(high / step - 1e-9) + 1)
        ]

    first_power = math.floor(math.log10(low))
    last_power = math.ceil(math.log10(high))
    candidates = [
        factor * 10.0**power for power in range(first_power, last_power + 1) for factor in (1, 2, 5)
    ]
    first = max((tick for tick in candidates if tick <= low), default=candidates[0])
    last = min((tick for tick in candidates if tick >= high), default=candidates[-1])
    ticks = [tick for tick in candidates if first <= tick <= last]
    if len(ticks) <= MAX_TICKS:
        return ticks
    stride = math.ceil((last_power - first_power) / (MAX_TICKS - 2))
    return [
        10.0 ** (stride * index)
        for index in range(first_power // stride, math.ceil(last_power / stride) + 1)
    ]


# Survival plots


def _render_survival(plot: Plot, answer: Answer) -> str:
    names = [plots.shorten(series.name, MAX_LABEL_CHARS) for series in plot.series]
    left = MARGIN + max(LINE_SAMPLE_WIDTH + _measure(names), _measure(["Number at risk"])) + GAP
    bottom = TOP + CURVE_HEIGHT
    x = ChartScale(*plots.find_x_range(plot), left, left + CURVE_WIDTH)
    y = ChartScale(0.0, plots.find_top(plot), bottom, TOP)
    has_risk_table = plots.has_numbers_at_risk(plot)
    marks = plots.draw_curve_axis(plot, x, y, JOURNAL)
    marks += plots.draw_curves(plot, x, y, DASHES)
    marks += _draw_axis(
        x, bottom, plot.risk_times if has_risk_table else x.ticks(), capitalize(plot.axis)
    )
    if "log-rank" in answer.method and isinstance(answer.statistics.get("p"), float):
        free_corner = TOP + LINE if plot.is_incidence else bottom - GAP // 2
        test = f"{name_log_rank_test(answer)} {format_p_clause(answer.statistics['p'])}"
        marks.append(draw_text(left + GAP // 2, free_corner, test, "start"))

    height = bottom + 3 * LINE + MARGIN
    if has_risk_table:
        marks.append(_embolden(draw_text(MARGIN, height, "Number at risk", "start")))
        height += LINE
    notes = list(plot.notes)
    for series, name, colour, dash in zip(plot.series, names, cycle(COLOURS), cycle(DASHES)):
        if name:
            marks.append(
                f'<path d="M{MARGIN} {height - 4}h24" stroke="{colour}" stroke-width="2" stroke-dasharray="{dash}"/>'
            )
            marks.append(draw_text(MARGIN + LINE_SAMPLE_WIDTH, height, name, "start"))
        for time, count in zip(
            plot.risk_times if has_risk_table else (), series.at_risk, strict=False
        ):
            text = format_count(count)
            if " " in text:  # A marker such as "<5 at a site" has no room in a column.
                notes.append(f"† {text}")
                text = "†"
            marks.append(draw_text(x(time), height, plots.shorten(text)))
        height += LINE
    return plots.assemble_svg(marks, list(dict.fromkeys(notes)), left + CURVE_WIDTH + GAP, height)


# Elements of both


def _draw_axis(x: ChartScale, y: int, ticks: Sequence[float], title: str) -> list[str]:
    marks = draw_x_axis(x, y, ticks, style=JOURNAL)
    marks.append(draw_x_title(x, y, plots.shorten(title, MAX_LABEL_CHARS)))
    return marks


def _measure(texts: Sequence[str]) -> int:
    """Return the width that the longest of some texts needs."""
    return math.ceil(CHAR_WIDTH * min(max(map(len, texts), default=0), MAX_LABEL_CHARS))


def _embolden(markup: str) -> str:
    return f'<g font-weight="bold">{markup}</g>'
