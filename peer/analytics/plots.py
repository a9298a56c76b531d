"""Rendering of an answer's plot as a standalone SVG image or as terminal text."""

from __future__ import annotations

import math
import textwrap
from bisect import bisect_right
from html import escape
from itertools import cycle
from typing import Final

from ..formatting import escape_unprintable
from ..pages.charts import ChartScale
from .display import format_cell
from .query_results import Plot, Series

MAX_LANES: Final = 40
"""A plot with more series than this is unreadable and is omitted."""

MAX_FOREST_LANES: Final = 130
"""A forest plot has one lane for each of up to 128 sites, and two for the pooled estimates."""

MAX_PANELS: Final = 12

COLOURS: Final = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000", "#8c564b")
MARKERS: Final = "●○×+■□▲△"

WIDTH: Final = 400
FONT_SIZE: Final = 14
"""Sizes in SVG units. On a phone that shows the image 343 pixels wide, the text is 12 pixels high."""

ZOOM: Final = 1.2
"""Pixels per SVG unit where there is room."""

TOP: Final = 12
MARGIN: Final = 28
LINE: Final = 19
LANE: Final = 38
CURVE_LEFT: Final = 72
CURVE_HEIGHT: Final = 220

LINE_CHARS: Final = 48
"""The number of characters that fit the width of the image."""

NOTE_FONT_SIZE: Final = 11
NOTE_LINE: Final = 14
NOTE_CHARS: Final = 64
"""The same measures for the notes below a plot."""

TEXT_WIDTH, TEXT_HEIGHT = 48, 11
"""The size of a terminal plot in characters."""


def is_drawable(plot: Plot | None) -> bool:
    """Return True if a plot has at least one series, and few enough to be read."""
    if plot is None or not plot.series:
        return False
    if not _has_lanes(plot):
        return len(plot.series) <= len(COLOURS)
    is_forest = any(series.is_summary for series in plot.series)
    return len(plot.series) <= (MAX_FOREST_LANES if is_forest else MAX_LANES)


def _list_panels(plot: Plot) -> list[Plot]:
    return [plot, *filter(is_drawable, plot.panels[: MAX_PANELS - 1])]


def _has_lanes(plot: Plot) -> bool:
    return plot.kind in ("intervals", "counts")


def _find_reference(plot: Plot) -> float | None:
    """Return the value that the x axis must include and mark, if there is one."""
    if plot.is_log:
        return 1.0
    if plot.reference is not None:
        return plot.reference
    if plot.kind == "bars" or plot.axis.startswith("mean "):
        return None
    return 0.0


def _find_x_range(plot: Plot) -> tuple[float, float]:
    count = {"bars": 2, "intervals": 3}.get(plot.kind, 1)
    values = [value for series in plot.series for point in series.points for value in point[:count]]
    reference = _find_reference(plot)
    if reference is not None:
        values.append(reference)
    if plot.axis.startswith("standardized mean difference"):
        values += [-0.1, 0.1]  # Without the conventional limits, negligible differences would look large.
    return min(values), max(values) if max(values) > min(values) else min(values) + max(abs(values[0]), 1.0)


def _find_top(plot: Plot) -> float:
    return max(max(point[-1] for series in plot.series for point in series.points), 1e-300)


def _shorten(name: str, limit: int = 28) -> str:
    if len(name) > limit:
        name = name[: max(limit - 1, 8)] + "…"
    return escape_unprintable(name, is_one_line=True)


def render_svg(plot: Plot) -> str:
    """Render a query result's plot as a standalone SVG image with a white background."""
    panels = _list_panels(plot)
    groups = []
    height = 0
    for panel in panels:
        if len(panels) > 1:
            # The axis title is at the bottom of a panel, which may be out of sight.
            heading = _shorten(panel.axis.partition(" with 95%")[0], LINE_CHARS - 4)
            height += TOP + FONT_SIZE
            groups.append(f'<g font-weight="bold">{_draw_text(8, height, heading, "start")}</g>')
        marks, panel_height = _draw_panel(panel)
        groups.append(f'<g transform="translate(0 {height})">{"".join(marks)}</g>')
        height += panel_height
    for note in plot.notes:
        for line in textwrap.wrap(escape_unprintable(note, is_one_line=True), NOTE_CHARS):
            groups.append(f'<g font-size="{NOTE_FONT_SIZE}">{_draw_text(8, height, line, "start")}</g>')
            height += NOTE_LINE
    size = f'width="{round(WIDTH * ZOOM)}" height="{round(height * ZOOM)}" viewBox="0 0 {WIDTH} {height}"'
    attributes = f'xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="{FONT_SIZE}"'
    return f'<svg {attributes}><rect width="{WIDTH}" height="{height}" fill="#fff"/>{"".join(groups)}</svg>'


def _draw_panel(plot: Plot) -> tuple[list[str], int]:
    """Return the SVG elements of one plot, and their height."""
    if _has_lanes(plot):
        bottom = TOP + LANE * len(plot.series)
        x = ChartScale(*_find_x_range(plot), MARGIN, WIDTH - MARGIN, plot.is_log)
        marks = _draw_x_axis(plot, x, bottom) + _draw_lanes(plot, x)
        legend = []
    else:
        bottom = TOP + CURVE_HEIGHT
        x = ChartScale(*_find_x_range(plot), CURVE_LEFT, WIDTH - MARGIN)
        y = ChartScale(0.0, _find_top(plot), bottom, TOP)
        marks = _draw_x_axis(plot, x, bottom) + _draw_curves(plot, x, y)
        legend = [series.name for series in plot.series if series.name]
    height = bottom + 2 * LINE + 4
    for line in textwrap.wrap(escape_unprintable(plot.axis, is_one_line=True), LINE_CHARS):
        marks.append(_draw_text((x.start + x.end) / 2, height, line))
        height += LINE
    for name, colour in zip(legend, cycle(COLOURS)):
        marks.append(f'<path d="M{CURVE_LEFT} {height - 4}h16" stroke="{colour}" stroke-width="3"/>')
        marks.append(_draw_text(CURVE_LEFT + 22, height, _shorten(name), "start"))
        height += LINE
    return marks, height


def _draw_text(x: float, y: float, text: str, anchor: str = "middle") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}" fill="#333">{escape(text)}</text>'


def _draw_x_axis(plot: Plot, x: ChartScale, bottom: int) -> list[str]:
    ticks = x.ticks()
    if len(ticks) < 3:
        ticks = ChartScale(x.low, x.high, x.start, x.end).ticks()
    marks = []
    labelled_to = -math.inf
    for tick in ticks:
        marks.append(f'<path d="M{x(tick):.1f} {TOP}V{bottom + 4}" stroke="#e4e4e4"/>')
        label = f"{tick:g}"
        half_width = len(label) * FONT_SIZE * 0.3
        if x(tick) - half_width > labelled_to:
            marks.append(_draw_text(x(tick), bottom + LINE, label))
            labelled_to = x(tick) + half_width + 4
    reference = _find_reference(plot)
    if reference is not None:
        marks.append(f'<path d="M{x(reference):.1f} {TOP}V{bottom + 4}" stroke="#999"/>')
    return marks


def _draw_lanes(plot: Plot, x: ChartScale) -> list[str]:
    """Draw one bar or interval per series. Its label is above it, which leaves the whole width of a phone to the axis."""
    marks = []
    colour = COLOURS[0]
    for index, series in enumerate(plot.series):
        baseline = TOP + LANE * index + FONT_SIZE
        y = baseline + 12
        value, *interval = series.points[0]
        figures = _format_point(value, interval)
        name = _draw_text(8, baseline, _shorten(series.name, LINE_CHARS - len(figures)), "start")
        numbers = _draw_text(WIDTH - 8, baseline, figures, "end")
        # A white outline keeps the grid lines from crossing the letters.
        marks.append(f'<g stroke="#fff" stroke-width="5" paint-order="stroke">{name}{numbers}</g>')
        if not interval:
            marks.append(f'<path d="M{x(0):.1f} {y}H{x(value):.1f}" stroke="{colour}" stroke-width="12"/>')
        elif series.is_summary:
            corners = f"M{x(interval[0]):.1f} {y}L{x(value):.1f} {y - 6}L{x(interval[1]):.1f} {y}L{x(value):.1f} {y + 6}z"
            marks.append(f'<path d="{corners}" fill="{COLOURS[1]}" stroke="{COLOURS[1]}"/>')
        else:
            marks.append(f'<path d="M{x(interval[0]):.1f} {y}H{x(interval[1]):.1f}" stroke="{colour}" stroke-width="2"/>')
            marks.append(f'<circle cx="{x(value):.1f}" cy="{y}" r="4" fill="{colour}"/>')
    return marks


def _format_point(value: float, interval: list[float]) -> str:
    if not interval:
        return format_cell(value)
    low, high = interval
    if not low < high:
        return f"{value:.6g}" if abs(value) >= 1000 else f"{value:.3g}"
    style = "z.3g"
    if 1e-5 < high - low < 1e6:
        # All three numbers get the decimals that show two digits of the narrower half of the interval.
        margin = min(value - low, high - value) if low < value < high else high - low
        decimals = min(max(1 - math.floor(math.log10(margin)), 0), 7)
        style = f"z.{decimals}f"
    return f"{value:{style}} [{low:{style}}, {high:{style}}]"


def _draw_curves(plot: Plot, x: ChartScale, y: ChartScale) -> list[str]:
    title = _draw_text(-(y.start + y.end) / 2, 16, "survival" if plot.kind == "steps" else "density")
    marks = [f'<g transform="rotate(-90)">{title}</g>']
    for tick in y.ticks():
        marks += [f'<path d="M{x.start} {y(tick):.1f}H{x.end}" stroke="#ddd"/>', _draw_text(x.start - 8, y(tick) + 4, f"{tick:g}", "end")]
    for series, colour in zip(plot.series, cycle(COLOURS)):
        if plot.kind == "steps":
            path = f"M{x.start} {y.end}" + "".join(f"H{x(time):.1f}V{y(value):.1f}" for time, value in series.points)
            marks.append(f'<path d="{path}" fill="none" stroke="{colour}" stroke-width="2"/>')
        else:
            path = "".join(f"M{x(left):.1f} {y.start}V{y(top):.1f}H{x(right):.1f}V{y.start}" for left, right, top in series.points)
            marks.append(f'<path d="{path}" fill="{colour}" fill-opacity="0.35" stroke="{colour}"/>')
    return marks


def render_text(plot: Plot) -> list[str]:
    """Draw a plot in at most 80 terminal columns."""
    lines = []
    for panel in _list_panels(plot):
        lines += ["", *_write_panel(panel)]
    return lines[1:]


def _write_panel(plot: Plot) -> list[str]:
    x = ChartScale(*_find_x_range(plot), 0, TEXT_WIDTH - 1, plot.is_log)
    positions = [x.low + (x.high - x.low) * column / (TEXT_WIDTH - 1) for column in range(TEXT_WIDTH)]
    if _has_lanes(plot):
        rows = [(_shorten(series.name), _write_lane(series, x, _find_reference(plot))) for series in plot.series]
    else:
        rows = _write_steps(plot, positions) if plot.kind == "steps" else _write_bars(plot, positions)
    margin, low = max(len(label) for label, _ in rows), format_cell(x.low)
    title = textwrap.wrap(plot.axis, TEXT_WIDTH)
    below = [low + format_cell(x.high).rjust(TEXT_WIDTH - len(low)), *(line.center(TEXT_WIDTH) for line in title)]
    if plot.kind == "steps":
        below += [f"{marker} {_shorten(series.name)}" for series, marker in zip(plot.series, cycle(MARKERS)) if series.name]
    lines = [*(f"{label:>{margin}} │{marks}" for label, marks in rows), f"{'':{margin}} └{'─' * TEXT_WIDTH}"]
    return [line.rstrip() for line in (*lines, *(" " * (margin + 2) + text for text in below))]


def _write_lane(series: Series, x: ChartScale, reference: float | None) -> str:
    value, *interval = (round(x(number)) for number in series.points[0])
    if not interval:
        return "█" * (value + 1)
    marks = ["─" if interval[0] <= column <= interval[1] else " " for column in range(TEXT_WIDTH)]
    if reference is not None and reference > x.low:
        marks[round(x(reference))] = "┊"
    marks[value] = "◆" if series.is_summary else "●"
    return "".join(marks)


def _sample_heights(series: Series, positions: list[float]) -> list[float]:
    return [series.points[max(bisect_right(series.points, at, key=lambda point: point[0]) - 1, 0)][-1] for at in positions]


def _write_steps(plot: Plot, positions: list[float]) -> list[tuple[str, str]]:
    grid, y = [[" "] * TEXT_WIDTH for _ in range(TEXT_HEIGHT)], ChartScale(0.0, 1.0, TEXT_HEIGHT - 1, 0)
    for series, marker in zip(plot.series, cycle(MARKERS)):
        for column, value in enumerate(_sample_heights(series, [at for at in positions if at <= series.points[-1][0]])):
            grid[round(y(value))][column] = marker
    return [(f"{1 - row / (TEXT_HEIGHT - 1):.1f}", "".join(marks)) for row, marks in enumerate(grid)]


def _write_bars(plot: Plot, positions: list[float], lines: int = 4) -> list[tuple[str, str]]:
    rows, y = [], ChartScale(0.0, _find_top(plot), 0, 8 * lines)
    for series in plot.series:
        eighths = [round(y(height)) for height in _sample_heights(series, positions)]
        for line in reversed(range(lines)):
            rows.append(("" if line else _shorten(series.name), "".join(" ▁▂▃▄▅▆▇█"[min(max(n - 8 * line, 0), 8)] for n in eighths)))
    return rows
