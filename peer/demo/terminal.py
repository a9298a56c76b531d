"""The demo's terminal dashboard, which shows each peer's digits and its local and federated
accuracy.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..terminal.output import align_columns, make_dashboard_table, sparkline
from ..text.formatting import format_bytes, format_score, plural

if TYPE_CHECKING:
    from rich.console import RenderableType

    from .peer_processes import DemoNetwork

SPARKLINE_WIDTH = 12


def build_rows(network: DemoNetwork) -> list[list[str]]:
    """Return the table cells: a header row followed by one row per peer."""
    table = [["", "has seen", "alone", "now", "", "exchanges", "sent"]]
    if network.is_gossip:
        table[0].append("paired with")
    for peer in network.peers:
        task = peer.task
        points = list(task.history)
        if task.alone is not None:
            points.insert(0, task.alone)
        history = sparkline(points, SPARKLINE_WIDTH)
        cells = [
            peer.name,
            " ".join(map(str, peer.knows)),
            format_score(task.alone, "accuracy"),
            format_score(task.now, "accuracy"),
        ]
        table.append(
            [
                *cells,
                history,
                f"{task.exchanges:,}",
                format_bytes(task.bytes_sent),
            ]
        )
        if network.is_gossip:
            table[-1].append(task.partner or "–")
    return table


def describe_progress(network: DemoNetwork, *, is_over: bool = False) -> str:
    """Say how the peers train, and whether they had finished when the demo `is_over`."""
    method = "gossip" if network.is_gossip else "secure aggregation"
    states = [peer.task.state for peer in network.peers if peer.is_running]
    if len(states) < 2:
        return "a single peer learns alone"
    state = next(
        (state for state in states if state != "converged"), "converged, training has ended"
    )
    if is_over and state.startswith("training"):
        state = "the demo stopped early, before training had ended"
    return f"{method}: {state}"


def format_baseline(network: DemoNetwork) -> str:
    """Format the accuracy of the centralized baseline, or return "" if it is not available yet."""
    if network.pooled is not None:
        return f"accuracy on all ten digits; all rows in one place would give {format_score(network.pooled, 'accuracy')}"
    return ""


def format_dashboard(network: DemoNetwork) -> list[str]:
    """Format the last screen as plain text."""
    return [
        *align_columns(build_rows(network)),
        *filter(None, [format_baseline(network), describe_progress(network, is_over=True)]),
    ]


def render_dashboard(
    network: DemoNetwork, title: str, elapsed_s: float, *, is_over: bool = False
) -> RenderableType:
    """Render the dashboard for an 80-column terminal."""
    from rich.console import Group
    from rich.text import Text

    heads, *cells = build_rows(network)
    table = make_dashboard_table(*heads)
    for peer, row in zip(network.peers, cells, strict=True):
        style = "" if peer.is_running else "dim"
        styled: list[RenderableType] = [
            Text(row[0], style="bold"),
            row[1],
            row[2],
            Text(row[3], style="bold green"),
            Text(row[4], style="green"),
            *row[5:],
        ]
        if not peer.is_running:
            state = "crashed" if peer.is_wanted else "killed"
            styled = [*row[:4], Text(state, style="red"), *row[5:]]
        table.add_row(*styled, style=style)
    below = [
        t
        for t in (
            format_baseline(network),
            describe_progress(network, is_over=is_over),
            _format_state(network, elapsed_s),
        )
        if t
    ]
    parts: list[RenderableType] = [Text(title), Text(), table, Text(), *(Text(t) for t in below)]
    if not is_over:
        parts.append(Text(_format_key_help(network), style="dim"))
    return Group(*parts)


def _format_state(network: DemoNetwork, elapsed_s: float) -> str:
    running = [p for p in network.peers if p.is_running]
    model = next((p.task.peers for p in running if p.task.peers), None)
    contributors = f", the model is made of {plural(model, 'peer')}" if model else ""
    return f"{network.model}, {elapsed_s:.0f} s: {plural(len(running), 'peer')} of {len(network.peers)} running{contributors}"


def _format_key_help(network: DemoNetwork) -> str:
    from .peer_processes import choose_peer_to_kill, choose_peer_to_restart

    kill, revive = choose_peer_to_kill(network), choose_peer_to_restart(network)
    keys = [
        f"[k] kill {kill.name}" if kill else "",
        f"[r] bring {revive.name} back" if revive else "",
        "[q] quit",
    ]
    return "  ".join(k for k in keys if k)
