"""The charts of a report as SVG files, which need neither the page nor its style sheet."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from typing import Final

from peer.reports.axes import draw_text
from peer.reports.charts import LEFT, WIDTH, ChartLine
from peer.reports.style import CHART, COLOURS

ROW_HEIGHT: Final = 20
"""The height of the title, and of each entry of the legend."""

MARGIN: Final = 20
"""The space at each side for the labels that reach beyond a chart."""

SVG: Final = re.compile(r'<svg class="chart" viewBox="0 0 \d+ (\d+)"[^>]*>(.*?)</svg>', re.DOTALL)


@dataclass(frozen=True, slots=True)
class Figure:
    """The HTML of a chart or a group of charts, and the lines that its legend names."""

    title: str
    drawn: str
    lines: Sequence[ChartLine] = ()


def render_files(prefix: str, figure: Figure) -> dict[str, bytes]:
    """Return an SVG file for each chart of a figure, by its name."""
    charts = SVG.findall(figure.drawn)
    stem = re.sub(r"[^a-z0-9]+", "-", f"{prefix} {figure.title}".lower()).strip("-")
    files = {}
    for number, (height, elements) in enumerate(charts, 1):
        name = f"{stem}-{number}.svg" if len(charts) > 1 else f"{stem}.svg"
        files[name] = _render_file(figure, int(height), elements).encode()
    return files


def _render_file(figure: Figure, height: int, elements: str) -> str:
    legend = []
    for row, line in enumerate(figure.lines):
        y = height + ROW_HEIGHT * row + 10
        dashes = ";stroke-dasharray:5 4" if line.is_dashed else ""
        style = f"stroke:var(--{line.colour});stroke-width:{1 if line.is_thin else 2.5}{dashes}"
        legend.append(f'<path d="M{LEFT} {y}h24" style="{style}"/>')
        legend.append(draw_text(LEFT + 32, y + 5, line.name, "start"))
    width = WIDTH + 2 * MARGIN
    total = height + ROW_HEIGHT * (len(figure.lines) + 2)
    document = (
        f'<svg xmlns="http://www.w3.org/2000/svg" class="chart" width="{width}" height="{total}" '
        f'viewBox="0 0 {width} {total}"><style>{CHART}</style>'
        f'<rect width="{width}" height="{total}" style="fill:var(--page)"/>'
        f'<text class="title" x="{MARGIN + LEFT}" y="{ROW_HEIGHT}">{escape(figure.title)}</text>'
        f'<g transform="translate({MARGIN} {ROW_HEIGHT + 8})">{elements}{"".join(legend)}</g></svg>'
    )
    # Many drawing programs know no CSS variables. The first value of each is the light one.
    colours = dict(reversed(re.findall(r"--(\w+): (#\w+)", COLOURS)))
    return re.sub(r"var\(--(\w+)\)", lambda match: colours.get(match[1], match[0]), document)
