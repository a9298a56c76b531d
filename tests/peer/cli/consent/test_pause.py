from __future__ import annotations

import contextlib
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from peer.home.store import Store

Run = Callable[..., Any]


def read_paused_since(home: Path) -> float | None:
    with contextlib.closing(Store(home)) as store:
        return store.load().paused_since


def test_pause_and_resume_call_the_daemon(chinwag: Run, daemon: Any) -> None:
    daemon.respond("POST /pause", {"paused_since": 1_790_000_000.0})
    daemon.respond("POST /resume", {"paused_since": None})
    assert "nothing derived from this device's rows leaves it" in chinwag("pause").out
    assert chinwag("resume", "--json").json == {"paused_since": None}
    assert [path for method, path, _ in daemon.asked if method == "POST"] == ["/pause", "/resume"]


def test_pause_is_persisted_without_a_daemon(chinwag: Run, home: Path) -> None:
    (home / "identity").mkdir(parents=True)
    since = chinwag("pause", "--json").json["paused_since"]
    assert since is not None
    assert chinwag("pause", "--json").json["paused_since"] == since == read_paused_since(home)
    assert chinwag("resume").code == 0
    assert read_paused_since(home) is None


def test_pause_fails_without_a_peer(chinwag: Run, home: Path) -> None:
    ran = chinwag("pause")
    assert (ran.code, "There is no peer in" in ran.err) == (3, True)
    assert not (home / "state.db").exists()


def test_status_shows_pause_and_suggests_resume(chinwag: Run, daemon: Any, sample: Any) -> None:
    paused = sample.task(state="paused", why="sharing is paused", next="chinwag resume")
    daemon.respond("GET /status", sample.status(tasks=[paused], paused_since=1_790_000_000.0))
    ran = chinwag("status")
    assert "sharing is paused since 2026-09-2" in ran.out
    assert "next: chinwag resume" in ran.out


@pytest.mark.parametrize(
    ("own_rows", "changes"),
    [
        ("current", []),
        ("outdated", ["has changed"]),
        ("unknown", ["may have changed"]),
        ("absent", []),
    ],
)
def test_resume_says_that_a_file_has_changed_only_if_it_knows(
    chinwag: Run, daemon: Any, sample: Any, own_rows: str, changes: list[str]
) -> None:
    served = {"phase": "ended", "own_rows": own_rows}
    closed = sample.task(state="ended", served=served, withdrawal={"state": "heard"})
    daemon.respond("GET /status", sample.status(tasks=[closed]))
    daemon.respond("POST /resume", {"paused_since": None})
    ran = chinwag("resume")
    assert ran.code == 0
    assert re.findall("The file (.*) since", ran.err) == changes
    assert ran.err.count("chinwag leave 12121212") == len(changes)
    assert ("does not hold this device's rows" in ran.err) == (own_rows == "absent")
