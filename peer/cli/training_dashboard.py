"""The `chinwag watch` command, a live terminal dashboard of training progress.

Each event triggers a new request for the status and peer list, at most a few times per second. The
dashboard is therefore correct even after lost events, and cheap while the peer is idle.
"""

from __future__ import annotations

import json
import threading
import time
from collections import deque
from typing import TYPE_CHECKING, Final

import click

from ..client import routes
from ..client.responses import unwrap_response, view_response
from ..core.tasks.activity_kinds import group_tasks
from ..local_api.api_client import Control, ControlError, Exit, ServerEvent
from ..terminal.output import (
    CommandOutput,
    get_output,
    make_dashboard_table,
    sparkline,
    truncate_text,
)
from ..text.formatting import escape_unprintable, format_bytes, format_duration, format_score
from ..text.shell_quoting import adapt_commands
from .root_command import Command
from .tasks.status import describe_training
from .vertical.handlers import watch_vertical_task
from .vertical.selection import find_vertical_task

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.text import Text

    from ..web.responses import Status, TaskStatus
    from ..web.routes.devices import Peer

REDRAW_S: Final = 0.25
"""Minimum interval between redraws. Faster updates would be unreadable."""

REFRESH_S: Final = 2.0
"""Maximum interval between redraws, which keeps relative times such as "3 s ago" current."""

MAX_EVENTS_SHOWN: Final = 6
"""Number of recent events displayed. Together with the two tables, they fit in 24 lines."""


@click.command(cls=Command)
def watch() -> None:
    """Show a live dashboard of peers and scores. With --json, print one event per line."""
    out = get_output()
    control = Control.of(out.home)
    routes.STATUS.call(control)
    vertical = find_vertical_task(out, None)
    if vertical is not None:
        watch_vertical_task(out, vertical)
        return
    try:
        if out.is_json:
            for event in control.events():
                click.echo(json.dumps({"id": event.id, "event": event.kind, **event.facts}))
            raise _make_stopped_error()
        _draw(out, control)
    except KeyboardInterrupt:
        pass


class EventFeed:
    """A background reader of the daemon's event stream. `wait` blocks until an event arrives or
    `REFRESH_S` elapses.
    """

    def __init__(self, control: Control) -> None:
        self.newest: deque[tuple[float, ServerEvent]] = deque(maxlen=MAX_EVENTS_SHOWN)
        self.end: ControlError | None = None
        self._control = control
        self._news = threading.Event()
        threading.Thread(target=self._read, name="events", daemon=True).start()

    def wait(self) -> None:
        self._news.wait(REFRESH_S)
        self._news.clear()

    def _read(self) -> None:
        try:
            for event in self._control.events():
                self.newest.append((time.time(), event))
                self._news.set()
            self.end = _make_stopped_error()
        except ControlError as error:
            self.end = error
        self._news.set()


def _make_stopped_error() -> ControlError:
    return ControlError("The daemon has stopped.", "chinwag start", Exit.NOT_RUNNING)


def _draw(out: CommandOutput, control: Control) -> None:
    from rich.live import Live

    console = out.console()
    feed = EventFeed(control)
    with Live(console=console, auto_refresh=False, screen=False, vertical_overflow="crop") as live:
        while feed.end is None:
            live.update(
                render_dashboard(
                    routes.STATUS.call(control),
                    routes.PEERS.call(control).peers,
                    list(feed.newest),
                    time.time(),
                    console.width,
                ),
                refresh=True,
            )
            time.sleep(REDRAW_S)
            feed.wait()
    raise feed.end


def render_dashboard(
    status: Status,
    peers: list[Peer],
    newest: list[tuple[float, ServerEvent]],
    now: float,
    columns: int,
) -> RenderableType:
    """Render the peer's status, tasks with score histories, other peers and recent events within 80
    columns.
    """
    from rich.console import Group
    from rich.text import Text

    from .status import describe_connectivity
    from .tasks.custom_models import format_custom_status

    head = Text.assemble(
        (escape_unprintable(status.name), "bold"),
        f"  {status.short}   up {format_duration(now - status.since)}   {describe_connectivity(status, now)}",
    )
    parts: list[RenderableType] = [head, Text()]
    if not status.tasks:
        parts += [Text("no task yet: chinwag task new NAME --model lda"), Text()]
    groups = group_tasks(map(unwrap_response, status.tasks))
    built_in: list[TaskStatus] = view_response(groups["task"])
    custom: list[TaskStatus] = view_response(groups["custom"])
    if built_in:
        parts.append(_render_tasks(built_in, columns))
        for task in built_in:
            if task.coverage and task.coverage.summary:
                parts.append(
                    Text(
                        escape_unprintable(f"{task.name}: {task.coverage.summary}"),
                        style="dim",
                    )
                )
        parts.append(Text())
    for task in custom:
        parts += [
            *(
                Text(escape_unprintable(adapt_commands(line[2:])))
                for line in format_custom_status(task)
            ),
            Text(),
        ]
    if peers:
        parts += [_render_peers(peers, now, columns), Text()]
    parts += [
        Text(_format_event(at, event), style="dim", no_wrap=True, overflow="ellipsis")
        for at, event in newest
    ]
    parts.append(Text("Press Ctrl-C to stop watching. The daemon keeps running.", style="dim"))
    return Group(*parts)


def _render_tasks(tasks: list[TaskStatus], columns: int) -> RenderableType:
    table = make_dashboard_table(
        "task", "state", "alone", "now", "history", "from", "exchanges", "sent"
    )
    cells = max(8, min(24, columns - 72))
    for task in tasks:
        scores = [score for _, _, score in task.history if score is not None]
        history = sparkline(scores, cells, task.alone)
        if task.peers and task.peers > 1:
            contributors = f"{task.peers} peers"
        elif task.peers:
            contributors = "itself"
        else:
            contributors = "–"
        row = [
            truncate_text(task.name, 16),
            describe_training(task) or task.state,
            format_score(task.alone, task.metric),
            format_score(task.now, task.metric),
            history,
            contributors,
        ]
        table.add_row(
            *(
                _render_cell(text)
                for text in [*row, f"{task.exchanges:,}", format_bytes(task.bytes_sent)]
            )
        )
    return table


def _render_peers(peers: list[Peer], now: float, columns: int) -> RenderableType:
    table = make_dashboard_table("peer", "id", "state", "heard", "exchanges", "address")
    for peer in sorted(peers, key=lambda p: (p.state != "live", p.name or "")):
        heard = f"{format_duration(now - peer.last_heard)} ago" if peer.last_heard else "never"
        row = [
            truncate_text(peer.name or "?", 20),
            peer.short,
            peer.state,
            heard,
            f"{peer.exchanges:,}",
            (peer.addresses or ["–"])[0],
        ]
        table.add_row(*(_render_cell(text) for text in row))
    return table


def _render_cell(text: str) -> Text:
    from rich.text import Text

    colour = {
        "running": "green",
        "converged": "green",
        "live": "green",
        "failed": "red",
        "lost": "red",
        "revoked": "red",
    }.get(text, "")
    return Text(escape_unprintable(text), style=colour)


def _format_event(at: float, event: ServerEvent) -> str:
    from ..daemon.logs import format_event

    return escape_unprintable(
        f"{time.strftime('%H:%M:%S', time.localtime(at))}  {format_event(event.kind, event.facts)}"
    )
