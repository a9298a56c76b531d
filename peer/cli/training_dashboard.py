"""The `chinwag watch` command, a live terminal dashboard of training progress.

Each event triggers a new request for the status and peer list, at most a few times per second. The
dashboard is therefore correct even after lost events, and cheap while the peer is idle.
"""

from __future__ import annotations

import json
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

import click

from ..client import routes
from ..client.responses import unwrap_response, view_response
from ..core.tasks.activity_kinds import group_tasks
from ..local_api.api_client import Control, ServerEvent
from ..schemas.task_headline import build_headline, is_training, serves_shared_model
from ..terminal.output import (
    CommandOutput,
    get_output,
    make_dashboard_table,
    sparkline,
    truncate_text,
)
from ..text.errors import ControlError, Exit
from ..text.formatting import escape_unprintable, format_bytes, format_duration, plural
from ..text.shell_quoting import adapt_commands
from .root_command import Command
from .tasks.served_scores import fetch_served_scores
from .vertical.handlers import watch_vertical_task
from .vertical.selection import find_vertical_task

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.text import Text

    from ..schemas.responses import Status, TaskStatus
    from ..schemas.responses.model_report import ModelReport
    from ..web.routes.devices import Peer

REDRAW_S: Final = 0.25
"""Minimum interval between redraws. Faster updates would be unreadable."""

REFRESH_S: Final = 2.0
"""Maximum interval between redraws, which keeps relative times such as "3 s ago" current."""

MAX_EVENTS_SHOWN: Final = 6
"""Number of recent events displayed. Together with a task and its peers, they fit in 24 lines."""

SPARKLINE_CELLS: Final = 20

ROUTINE_REFUSALS: Final = ("busy", "crossed", "epoch", "nothing-yet", "not-taking-part")
"""The reasons for which healthy peers drop an exchange and try again."""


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
                if not is_routine(event):
                    self.newest.append((time.time(), event))
                self._news.set()
            self.end = _make_stopped_error()
        except ControlError as error:
            self.end = error
        self._news.set()


def is_routine(event: ServerEvent) -> bool:
    """Return True for a routine refusal, and for a score, which the headline shows with a label."""
    if event.kind == "exchange.dropped":
        return event.facts.get("reason") in ROUTINE_REFUSALS
    return event.kind == "score"


class ServedReports:
    """The reports on the served models, by task id.

    A report can cost seconds, so it is fetched only for a final model that has changed.
    """

    def __init__(self, control: Control) -> None:
        self.reports: dict[str, ModelReport | None] = {}
        self._control = control
        self._bases: dict[str, object] = {}

    def refresh(self, task: TaskStatus) -> None:
        basis = task.assessment, task.serving
        if is_training(task):
            self.reports[task.id] = None
        elif self._bases.get(task.id) != basis or self.reports[task.id] is None:
            self.reports[task.id] = fetch_served_scores(self._control, task)
            self._bases[task.id] = basis


def _make_stopped_error() -> ControlError:
    return ControlError("The daemon has stopped.", "chinwag start", Exit.NOT_RUNNING)


def _draw(out: CommandOutput, control: Control) -> None:
    from rich.live import Live

    console = out.console()
    feed = EventFeed(control)
    served = ServedReports(control)
    with Live(console=console, auto_refresh=False, screen=False, vertical_overflow="crop") as live:
        while feed.end is None:
            status = routes.STATUS.call(control)
            for task in status.tasks:
                served.refresh(task)
            live.update(
                render_dashboard(
                    status,
                    routes.PEERS.call(control).peers,
                    list(feed.newest),
                    time.time(),
                    console.width,
                    served.reports,
                    out.settings.adapt_message,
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
    reports: Mapping[str, ModelReport | None] | None = None,
    adapt: Callable[[str], str] = adapt_commands,
) -> RenderableType:
    """Render the peer's status, tasks with score histories, other peers and recent events within 80
    columns. `adapt` prepares the commands in a line for the user's shell.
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
        parts += [Text(adapt("no task yet: chinwag task new NAME --target COLUMN")), Text()]
    groups = group_tasks(map(unwrap_response, status.tasks))
    built_in: list[TaskStatus] = view_response(groups["task"])
    custom: list[TaskStatus] = view_response(groups["custom"])
    for task in built_in:
        parts += [*_render_task(task, (reports or {}).get(task.id), adapt), Text()]
    for task in custom:
        parts += [
            *(Text(escape_unprintable(adapt(line[2:]))) for line in format_custom_status(task)),
            Text(),
        ]
    if peers:
        parts += [_render_peers(peers, now, columns), Text()]
    parts += [
        Text(adapt(_format_event(at, event)), style="dim", no_wrap=True, overflow="ellipsis")
        for at, event in newest
    ]
    parts.append(Text("Press Ctrl-C to stop watching. The daemon keeps running.", style="dim"))
    return Group(*parts)


def _render_task(
    task: TaskStatus, report: ModelReport | None, adapt: Callable[[str], str]
) -> list[Text]:
    from rich.text import Text

    headline = build_headline(task, report)
    lead, *lines = headline.list_lines() or [_describe_forecast(task)]
    name = escape_unprintable(truncate_text(task.name, 16))
    title = Text.assemble(name, "   ", _render_cell(headline.state), "   ", (lead, "bold"))
    if headline.advice:
        lines.append(adapt(headline.format_advice(task.name)))
    if task.coverage and task.coverage.summary:
        lines.append(task.coverage.summary)
    facts = f"{plural(task.peers or 0, 'peer')}, {plural(task.exchanges, 'exchange')}, sent {format_bytes(task.bytes_sent)}"
    if scores := [score for _, _, score in task.history if score is not None]:
        label = "own score" if serves_shared_model(task) else "shared model"
        facts += f"   {label} {sparkline(scores, SPARKLINE_CELLS, task.alone)}"
    return [title, *(Text(f"  {escape_unprintable(line)}") for line in (*lines, facts))]


def _describe_forecast(task: TaskStatus) -> str:
    from .models.forecast_display import format_errors

    return escape_unprintable(format_errors(task.forecast)) if task.forecast else "no score yet"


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
