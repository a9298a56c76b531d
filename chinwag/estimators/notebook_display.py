"""Notebook output for estimators: a progress line, and a summary with traffic and a score
sparkline.

The sparkline is inline SVG, so it loads no resources and prints sharply.
"""

from __future__ import annotations

import html
import sys
from collections.abc import Sequence
from typing import Any, Final

from peer.learning.stats.sufficient_statistics import has_several_peers
from peer.text.formatting import format_bytes

WIDTH: Final = 240
HEIGHT: Final = 48
"""Size of the sparkline in pixels, chosen to sit beside one or two lines of text."""


def render_summary(estimator: Any) -> str:
    """Render an HTML summary of a fitted estimator, or return "" if it is not fitted."""
    if not hasattr(estimator, "model_"):
        return ""
    points = [
        (p["exchanges"], p["score"]) for p in estimator.history_ if p.get("score") is not None
    ]
    if has_several_peers(estimator.peers_):
        origin = f"fitted across {estimator.peers_:.0f} peers"
    else:  # The peer count is unknown until the average has propagated.
        origin = (
            "fitted with other peers" if estimator.n_exchanges_ else "fitted on local data only"
        )
    lines = [f"<b>{html.escape(estimator._name())}</b>, {origin}"]
    if estimator.n_exchanges_:
        sent = f"sent {format_bytes(estimator.bytes_sent_)}"
        if estimator.bytes_received_:
            sent += f", received {format_bytes(estimator.bytes_received_)}"
        lines.append(f"{estimator.n_exchanges_:,} exchanges, {sent}")
    if points:
        lines.append(
            f"score {points[-1][1]:.3f}" + (f", from {points[0][1]:.3f}" if len(points) > 1 else "")
        )
    text = "<br>".join(lines)
    return f'<div style="display:flex;gap:1em;align-items:center;margin:.5em 0">{render_sparkline(points)}<div>{text}</div></div>'


def render_sparkline(points: Sequence[tuple[float, float]]) -> str:
    """Render points as an SVG sparkline, or return "" if there are fewer than two."""
    if len(points) < 2:
        return ""
    xs, ys = [float(x) for x, _ in points], [float(y) for _, y in points]
    x_range, y_range = (max(xs) - min(xs)) or 1.0, (max(ys) - min(ys)) or 1.0
    coordinates = (
        f"{2 + (x - min(xs)) / x_range * (WIDTH - 4):.1f},{HEIGHT - 2 - (y - min(ys)) / y_range * (HEIGHT - 4):.1f}"
        for x, y in points
    )
    label = f"score from {ys[0]:.3f} to {ys[-1]:.3f} over {max(xs):.0f} exchanges"
    return (
        f'<svg width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{label}"><title>{label}</title>'
        f'<polyline points="{" ".join(coordinates)}" fill="none" stroke="currentColor" stroke-width="1.5"/></svg>'
    )


def is_notebook() -> bool:
    """Return True if this process is a Jupyter kernel."""
    python = sys.modules.get("IPython")
    return python is not None and hasattr(python.get_ipython(), "kernel")


def update_progress_line(message: str, handle: Any) -> Any:
    """Show or overwrite the progress line in the running cell and return its display handle. An
    empty message clears it.

    stderr is avoided because notebooks show it in red and leave an empty red line behind.
    """
    display = sys.modules["IPython.display"].display  # A kernel has already imported this module.
    line = {
        "text/html": f"<small>{html.escape(message)}</small>" if message else "",
        "text/plain": message,
    }
    if handle is not None:
        handle.update(line, raw=True)
    elif message:
        handle = display(line, raw=True, display_id=True)
    return handle if message else None
