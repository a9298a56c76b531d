"""Rendering of an answer's plot as an SVG image that fits a phone, or as terminal text.

The figures of a plan's report are as wide as a journal's page, and are drawn by
`journal_figures.py`.
"""

from __future__ import annotations

import math
import textwrap
from bisect import bisect_right
from collections.abc import Sequence
from itertools import cycle
from typing import Final

from ..analytics.display import choose_decimals, format_cell, format_estimate, format_fixed
from ..analytics.queries.query_results import MAX_PANELS, Plot, Series, is_drawable
from ..text.formatting import escape_unprintable
from . import axes
from .axes import CHAR_WIDTH, FONT_SIZE, LINE, ChartScale, draw_text

INCIDENCE_TOPS: Final = (0.1, 0.2, 0.5)
"""The upper ends below 1 that the axis of a cumulative incidence can have."""

COLOURS: Final = (
    "#0072b2",
    "#d55e00",
    "#009e73",
    "#cc79a7",
    "#e69f00",
    "#56b4e9",
    "#000000",
    "#8c564b",
)
MARKERS: Final = "●○×+■□▲△"

WIDTH: Final = 400
"""The width in SVG units. On a phone that shows the image 343 pixels wide, the text is 12 pixels
high.
"""


ZOOM: Final = 1.2
"""Pixels per SVG unit where there is room."""

TOP: Final = 12
MARGIN: Final = 28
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


def list_panels(plot: Plot) -> list[Plot]:
    return [plot, *filter(is_drawable, plot.panels[: MAX_PANELS - 1])]


def find_reference(plot: Plot) -> float | None:
    """Return the value that the x axis must include and mark, if there is one."""
    if plot.is_log:
        return 1.0
    if plot.reference is not None:
        return plot.reference
    if plot.kind == "bars" or plot.axis.startswith("mean "):
        return None
    return 0.0


def find_x_range(plot: Plot) -> tuple[float, float]:
    count = {"bars": 2, "intervals": 3}.get(plot.kind, 1)
    values = [value for series in plot.series for point in series.points for value in point[:count]]
    values += plot.risk_times
    reference = find_reference(plot)
    if reference is not None:
        values.append(reference)
    if plot.axis.startswith("standardized mean difference"):
        # Without the conventional limits, negligible differences would look large.
        values += [-0.1, 0.1]
    low = min(values)
    high = max(values)
    if high > low:
        return low, high
    return low, low + max(abs(values[0]), 1.0)


def find_top(plot: Plot) -> float:
    """Return the upper end of the y axis. That of a cumulative incidence leaves room for its
    confidence bands.
    """
    if plot.is_incidence:
        highest = max((high for series in plot.series for _, high in series.band), default=1.0)
        return next((top for top in INCIDENCE_TOPS if top >= highest), 1.0)
    if plot.kind == "steps":
        return 1.0
    return max(max(point[-1] for series in plot.series for point in series.points), 1e-300)


def shorten(name: str, limit: int = 28) -> str:
    if len(name) > limit:
        name = name[: max(limit - 1, 8)] + "…"
    return escape_unprintable(name, is_one_line=True)


def render_svg(plot: Plot) -> str:
    """Render a query result's plot as a standalone SVG image with a white background."""
    panels = list_panels(plot)
    groups = []
    height = 0
    for panel in panels:
        if len(panels) > 1:
            # The axis title is at the bottom of a panel, which may be out of sight.
            heading = shorten(panel.axis.partition(" with 95%")[0], LINE_CHARS - 4)
            height += TOP + FONT_SIZE
            groups.append(
                f'<g font-weight="bold">{draw_text(8, height, heading[:1].upper() + heading[1:], "start")}</g>'
            )
        marks, panel_height = (
            _draw_lane_panel(panel) if panel.has_lanes else _draw_curve_panel(panel)
        )
        groups.append(f'<g transform="translate(0 {height})">{"".join(marks)}</g>')
        height += panel_height
    return assemble_svg(groups, plot.notes, WIDTH, height, ZOOM)


def assemble_svg(
    marks: Sequence[str], notes: Sequence[str], width: int, height: int, zoom: float = 1.0
) -> str:
    """Return an image of SVG elements that take up `height`, with notes below them."""
    marks = list(marks)
    for note in notes:
        for line in textwrap.wrap(
            escape_unprintable(note, is_one_line=True), NOTE_CHARS * width // WIDTH
        ):
            marks.append(
                f'<g font-size="{NOTE_FONT_SIZE}">{draw_text(8, height, line, "start")}</g>'
            )
            height += NOTE_LINE
    size = f'width="{round(width * zoom)}" height="{round(height * zoom)}" viewBox="0 0 {width} {height}"'
    attributes = f'xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="{FONT_SIZE}"'
    return f'<svg {attributes}><rect width="{width}" height="{height}" fill="#fff"/>{"".join(marks)}</svg>'


def _draw_lane_panel(plot: Plot) -> tuple[list[str], int]:
    """Return the SVG elements of a plot with one bar or interval per series, and their height."""
    bottom = TOP + sum(map(_measure_lane, plot.series))
    x = ChartScale(*find_x_range(plot), MARGIN, WIDTH - MARGIN, plot.is_log)
    title, height = _draw_axis_title(plot, x, bottom)
    return _draw_x_axis(plot, x, bottom) + _draw_lanes(plot, x) + title, height


def _measure_lane(series: Series) -> int:
    if series.caption:
        return LANE + NOTE_LINE
    return LANE


def has_numbers_at_risk(plot: Plot) -> bool:
    return bool(plot.risk_times) and all(
        len(series.at_risk) == len(plot.risk_times) for series in plot.series
    )


def _draw_curve_panel(plot: Plot) -> tuple[list[str], int]:
    """Return the SVG elements of survival curves or histograms with their legend, and their
    height.
    """
    has_risk_table = has_numbers_at_risk(plot)
    bottom = TOP + CURVE_HEIGHT
    x = ChartScale(*find_x_range(plot), CURVE_LEFT, WIDTH - MARGIN)
    y = ChartScale(0.0, find_top(plot), bottom, TOP)
    ticks = _thin_out(plot.risk_times, x) if has_risk_table else None
    title, height = _draw_axis_title(plot, x, bottom)
    marks = draw_curve_axis(plot, x, y)
    marks += _draw_x_axis(plot, x, bottom, ticks)
    marks += draw_curves(plot, x, y)
    marks += title
    if has_risk_table:
        marks.append(f'<g font-weight="bold">{draw_text(8, height, "Number at risk", "start")}</g>')
        height += LINE
    long_markers: set[str] = set()
    for series, colour in zip(plot.series, cycle(COLOURS)):
        if series.name:
            left = 8 if has_risk_table else CURVE_LEFT
            marks.append(f'<path d="M{left} {height - 4}h24" stroke="{colour}" stroke-width="3"/>')
            marks.append(draw_text(left + 30, height, shorten(series.name, 36), "start"))
            height += LINE
        if ticks is not None:
            counts = dict(zip(plot.risk_times, series.at_risk, strict=True))
            texts = [format_cell(counts[time]) for time in ticks]
            # A marker such as "<5 at a site" has no room in a column.
            long_markers.update(text for text in texts if " " in text)
            marks += [
                draw_text(x(time), height, "†" if " " in text else shorten(text))
                for time, text in zip(ticks, texts, strict=True)
            ]
            height += LINE
    for marker in sorted(long_markers):
        marks.append(draw_text(8, height, f"† {shorten(marker)}", "start"))
        height += LINE
    return marks, height


def _thin_out(times: Sequence[float], x: ChartScale) -> Sequence[float]:
    """Return every second of equally spaced times if there is no room for five digits at each."""
    has_room = len(times) < 2 or x(times[1]) - x(times[0]) >= 5 * CHAR_WIDTH
    return times if has_room else times[::2]


def _draw_axis_title(plot: Plot, x: ChartScale, bottom: int) -> tuple[list[str], int]:
    """Return the lines of the title below the x axis, and the baseline of the next line."""
    marks = []
    for line in textwrap.wrap(escape_unprintable(plot.axis, is_one_line=True), LINE_CHARS):
        marks.append(axes.draw_x_title(x, bottom, line))
        bottom += LINE
    return marks, bottom + 2 * LINE + 4


def _draw_x_axis(
    plot: Plot, x: ChartScale, bottom: int, ticks: Sequence[float] | None = None
) -> list[str]:
    """Draw the x axis with a line at the plot's reference value. A short logarithmic axis gets
    linear ticks.
    """
    if ticks is None:
        ticks = x.ticks()
        if len(ticks) < 3:
            ticks = ChartScale(x.low, x.high, x.start, x.end).ticks()
    marks = axes.draw_x_axis(x, bottom, ticks, grid_top=TOP)
    reference = find_reference(plot)
    if reference is not None:
        marks.append(f'<path d="M{x(reference):.1f} {TOP}V{bottom + 4}" stroke="#999"/>')
    return marks


def _draw_lanes(plot: Plot, x: ChartScale) -> list[str]:
    """Draw one bar or interval per series. Its label is above it, which leaves the whole width of a
    phone to the axis.
    """
    marks = []
    top = TOP
    for series, figures in zip(plot.series, _format_points(plot), strict=True):
        baseline = top + FONT_SIZE
        top += _measure_lane(series)
        if series.weight is not None:
            figures += f", weight {series.weight:.0f}%"
        name = draw_text(8, baseline, shorten(series.name, LINE_CHARS - len(figures)), "start")
        numbers = draw_text(WIDTH - 8, baseline, figures, "end")
        if series.caption:
            baseline += NOTE_LINE
            caption = draw_text(8, baseline, shorten(series.caption, NOTE_CHARS), "start")
            numbers += f'<g font-size="{NOTE_FONT_SIZE}">{caption}</g>'
        # A white outline keeps the grid lines from crossing the letters.
        marks.append(f'<g stroke="#fff" stroke-width="5" paint-order="stroke">{name}{numbers}</g>')
        marks += draw_estimate(series, x, baseline + 12)
    return marks


def draw_estimate(
    series: Series,
    x: ChartScale,
    y: float,
    colour: str = COLOURS[0],
    summary_colour: str = COLOURS[1],
) -> list[str]:
    """Draw a bar, a diamond for a pooled estimate, or an interval around a square whose area shows
    the weight.
    """
    value, *interval = series.points[0]
    if not interval:
        return [f'<path d="M{x(0):.1f} {y}H{x(value):.1f}" stroke="{colour}" stroke-width="12"/>']
    low, high = map(x, interval)
    if series.is_summary:
        corners = f"M{low:.1f} {y}L{x(value):.1f} {y - 6}L{high:.1f} {y}L{x(value):.1f} {y + 6}z"
        return [f'<path d="{corners}" fill="{summary_colour}" stroke="{summary_colour}"/>']
    side = 8.0 if series.weight is None else max(2 * math.sqrt(series.weight), 3.0)
    square = f'<rect x="{x(value) - side / 2:.1f}" y="{y - side / 2:.1f}" width="{side:.1f}" height="{side:.1f}" fill="{colour}"/>'
    return [f'<path d="M{low:.1f} {y}H{high:.1f}" stroke="{colour}" stroke-width="2"/>', square]


def _format_points(plot: Plot) -> list[str]:
    """Format the estimate and interval of each series, with the same number of decimals unless one
    needs more.
    """
    points = [series.points[0] for series in plot.series]
    if plot.kind == "counts":
        return [format_cell(value) for (value,) in points]
    decimals = choose_decimals([(high - low) / 2 for _, low, high in points], is_ratio=plot.is_log)
    texts = []
    for value, low, high in points:
        if low < high:
            text = "{} [{}, {}]".format(
                *format_estimate(value, low, high, decimals, find_reference(plot))
            )
        else:
            text = format_fixed(value, decimals)
        texts.append(text)
    return texts


def _name_y_axis(plot: Plot) -> str:
    if plot.is_incidence:
        return "Cumulative incidence"
    if plot.kind == "steps":
        return "Survival probability"
    return "Density"


def _format_probability(value: float, y: ChartScale) -> str:
    if y.high < 1:
        return f"{value:.2f}"
    return f"{value:.1f}"


def draw_curve_axis(
    plot: Plot, x: ChartScale, y: ChartScale, style: axes.AxisStyle = axes.SCREEN
) -> list[str]:
    """Draw the y axis of survival curves or histograms, with its title."""

    def format_label(tick: float) -> str:
        if plot.kind == "steps":
            return _format_probability(tick, y)
        return axes.format_tick(tick)

    title = axes.draw_y_title(y, x.start - CURVE_LEFT + 16, _name_y_axis(plot))
    return [title, *axes.draw_y_axis(x, y, format_label, style)]


def draw_curves(
    plot: Plot, x: ChartScale, y: ChartScale, dashes: Sequence[str] = ("none",)
) -> list[str]:
    marks = []
    for series, colour, dash in zip(plot.series, cycle(COLOURS), cycle(dashes)):
        if plot.kind == "steps":
            path = f"M{x.start} {y(series.points[0][1]):.1f}"
            path += "".join(f"H{x(time):.1f}V{y(value):.1f}" for time, value in series.points)
            marks += _draw_band(series, x, y, colour)
            marks.append(
                f'<path d="{path}" fill="none" stroke="{colour}" stroke-width="2" stroke-dasharray="{dash}"/>'
            )
        else:
            path = "".join(
                f"M{x(left):.1f} {y.start}V{y(top):.1f}H{x(right):.1f}V{y.start}"
                for left, right, top in series.points
            )
            marks.append(
                f'<path d="{path}" fill="{colour}" fill-opacity="0.35" stroke="{colour}"/>'
            )
    return marks


def _draw_band(series: Series, x: ChartScale, y: ChartScale, colour: str) -> list[str]:
    """Draw the confidence band of a survival curve, forwards along its upper bound and back along
    the lower.
    """
    if not series.band:
        return []
    steps = [
        (x(time), y(low), y(high))
        for (time, _), (low, high) in zip(series.points, series.band, strict=True)
    ]
    upper = "".join(f"H{time:.1f}V{high:.1f}" for time, _, high in steps[:-1])
    lower = "".join(f"V{low:.1f}H{time:.1f}" for time, low, _ in reversed(steps[:-1]))
    return [
        f'<path d="M{x.start} {steps[0][2]:.1f}{upper}H{steps[-1][0]:.1f}{lower}z" fill="{colour}" fill-opacity="0.15"/>'
    ]


def render_text(plot: Plot) -> list[str]:
    """Draw a plot in at most 80 terminal columns."""
    lines = []
    for panel in list_panels(plot):
        lines += ["", *_write_panel(panel)]
    return lines[1:]


def _write_panel(plot: Plot) -> list[str]:
    x = ChartScale(*find_x_range(plot), 0, TEXT_WIDTH - 1, plot.is_log)
    positions = [
        x.low + (x.high - x.low) * column / (TEXT_WIDTH - 1) for column in range(TEXT_WIDTH)
    ]
    if plot.has_lanes:
        rows = [
            (shorten(series.name), _write_lane(series, x, find_reference(plot)))
            for series in plot.series
        ]
    else:
        rows = (
            _write_steps(plot, positions) if plot.kind == "steps" else _write_bars(plot, positions)
        )
    margin, low = max(len(label) for label, _ in rows), format_cell(x.low)
    title = textwrap.wrap(plot.axis, TEXT_WIDTH)
    below = [
        low + format_cell(x.high).rjust(TEXT_WIDTH - len(low)),
        *(line.center(TEXT_WIDTH) for line in title),
    ]
    if plot.kind == "steps":
        below += [
            f"{marker} {shorten(series.name)}"
            for series, marker in zip(plot.series, cycle(MARKERS))
            if series.name
        ]
    lines = [
        *(f"{label:>{margin}} │{marks}" for label, marks in rows),
        f"{'':{margin}} └{'─' * TEXT_WIDTH}",
    ]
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
    return [
        series.points[max(bisect_right(series.points, at, key=lambda point: point[0]) - 1, 0)][-1]
        for at in positions
    ]


def _write_steps(plot: Plot, positions: list[float]) -> list[tuple[str, str]]:
    grid = [[" "] * TEXT_WIDTH for _ in range(TEXT_HEIGHT)]
    y = ChartScale(0.0, find_top(plot), TEXT_HEIGHT - 1, 0)
    for series, marker in zip(plot.series, cycle(MARKERS)):
        for column, value in enumerate(
            _sample_heights(series, [at for at in positions if at <= series.points[-1][0]])
        ):
            grid[round(y(value))][column] = marker
    return [
        (_format_probability(y.high * (1 - row / (TEXT_HEIGHT - 1)), y), "".join(marks))
        for row, marks in enumerate(grid)
    ]


def _write_bars(plot: Plot, positions: list[float], lines: int = 4) -> list[tuple[str, str]]:
    rows, y = [], ChartScale(0.0, find_top(plot), 0, 8 * lines)
    for series in plot.series:
        eighths = [round(y(height)) for height in _sample_heights(series, positions)]
        for line in reversed(range(lines)):
            bars = "".join(" ▁▂▃▄▅▆▇█"[min(max(n - 8 * line, 0), 8)] for n in eighths)
            rows.append(("" if line else shorten(series.name), bars))
    return rows
