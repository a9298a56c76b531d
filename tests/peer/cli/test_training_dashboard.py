from __future__ import annotations

import io
import json
import time
from collections.abc import Callable
from typing import Any

import pytest
from rich.console import Console

from peer.cli.training_dashboard import is_routine, render_dashboard
from peer.client.responses import view_response
from peer.local_api.api_client import ServerEvent

Run = Callable[..., Any]

STREAM = b'retry: 1000\n\nid: 7\nevent: score\ndata: {"task": "t", "now": 0.5}\n\nid: 8\nevent: gap\ndata: {"missed": 3}\n\n'


def render_lines(
    status: dict[str, Any], peers: list[dict[str, Any]], columns: int = 80, events: int = 6
) -> list[str]:
    now = time.time()
    happened = [
        (
            now,
            ServerEvent(
                i, "exchange.committed", {"task": "t", "name": "nas", "part": "statistics"}
            ),
        )
        for i in range(events)
    ]
    console = Console(file=io.StringIO(), width=columns, no_color=True, highlight=False)
    console.print(
        render_dashboard(view_response(status), view_response(peers), happened, now, columns)
    )
    assert isinstance(console.file, io.StringIO)
    return console.file.getvalue().splitlines()


def peer(name: str | None, state: str = "live") -> dict[str, Any]:
    found = {
        "id": "ab" * 32,
        "short": "AAAA-BBBB",
        "name": name,
        "state": state,
        "last_heard": time.time() - 3,
    }
    return found | {"exchanges": 7, "tasks": ["t"], "addresses": ["192.168.100.121:8786"]}


def test_json_prints_one_event_per_line(chinwag: Run, daemon: Any, sample: Any) -> None:
    daemon.respond("GET /status", sample.status())
    daemon.respond("GET /events", STREAM)
    ran = chinwag("watch", "--json")
    lines = ran.out.splitlines()
    assert [json.loads(line) for line in lines[:2]] == [
        {"id": 7, "event": "score", "task": "t", "now": 0.5},
        {"id": 8, "event": "gap", "missed": 3},
    ]
    assert (ran.code, ran.json["exit"]) == (3, 3)


def test_watch_exits_when_daemon_stops(chinwag: Run, daemon: Any, sample: Any) -> None:
    daemon.respond("GET /status", sample.status())
    daemon.respond("GET /peers", {"peers": []})
    daemon.respond("GET /events", STREAM)
    ran = chinwag("watch")
    assert (ran.code, ran.err.splitlines()[0]) == (3, "The daemon has stopped.")


def test_ctrl_c_exits_with_0(
    chinwag: Run, daemon: Any, sample: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    daemon.respond("GET /status", sample.status())

    def interrupted(*_: Any) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("peer.cli.training_dashboard._draw", interrupted)
    assert chinwag("watch").code == 0


def test_dashboard_fits_80_by_24_with_long_names(sample: Any) -> None:
    tasks = [
        sample.task(
            name="a-task-with-a-name-that-goes-on", history=[[i, i, i / 99] for i in range(60)]
        ),
        sample.task(state="listening"),
    ]
    peers = [
        peer("a-device-with-a-name-that-goes-on-and-on"),
        peer("名前" * 20),
        peer(None, "revoked"),
        peer("nas", "lost"),
    ]
    lines = render_lines(sample.status(tasks=tasks), peers)
    assert len(lines) <= 24
    assert all(len(line) <= 80 for line in lines)
    assert any("▁" in line and "█" in line for line in lines)


def test_empty_dashboard_suggests_new_task(sample: Any) -> None:
    text = "\n".join(render_lines(sample.status(alone_since=time.time(), known_peers=0), []))
    assert "alone since" in text
    assert "chinwag task new" in text


@pytest.mark.parametrize(("reason", "is_hidden"), [("busy", True), ("schema", False)])
def test_only_routine_refusals_are_hidden(reason: str, is_hidden: bool) -> None:
    assert is_routine(ServerEvent(1, "exchange.dropped", {"reason": reason})) == is_hidden
