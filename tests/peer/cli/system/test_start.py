"""Tests of starting and stopping real daemon processes through the CLI."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from peer.cli.system.start import has_exited
from peer.client import subprocesses
from peer.demo.peer_processes import DemoPeer

Run = Callable[..., Any]


@pytest.fixture
def peer(chinwag: Run, home: Path) -> Iterator[Path]:
    """Provide a home configured for loopback and a free port, and stop its daemon at teardown."""
    assert chinwag("init", "--name", "kitchen-pi").code == 0
    config = (home / "config.toml").read_text()
    (home / "config.toml").write_text(
        config.replace("[peer]\n", '[peer]\nport = 0\ninterfaces = ["127.0.0.1"]\n')
    )
    yield home
    try:
        pid = json.loads((home / "control.json").read_text())["pid"]
    except FileNotFoundError:
        return
    os.kill(pid, signal.SIGTERM)


def start(home: Path, *words: str, **more: Any) -> subprocess.Popen[str]:
    """Start a foreground daemon with its JSON log piped to the test."""
    command = subprocesses.command_line("peer.cli", "--home", str(home), "start", "--json", *words)
    return subprocess.Popen(
        command,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=subprocesses.environment(),
        **more,
    )


def until(process: subprocess.Popen[str], event: str) -> dict[str, Any]:
    """Read the daemon's log until `event` occurs and return that entry."""
    assert process.stdout is not None
    for line in process.stdout:
        found = json.loads(line)
        if found.get("event") == event:
            return dict(found)
    raise AssertionError(f"it ended without {event}")


def test_background_daemon_responds_until_stopped(chinwag: Run, peer: Path) -> None:
    started = chinwag("start", "--background", "--json")
    assert started.code == 0, started.out
    assert chinwag("status", "--json").json["pid"] == started.json["pid"]
    assert Path(started.json["log"]).stat().st_size > 0
    again = chinwag("start", "--background")
    assert (again.code, again.err.splitlines()[-1]) == (1, "next: chinwag status")
    assert chinwag("stop").code == 0
    assert has_exited(started.json["pid"])
    assert chinwag("stop").code == 3


@pytest.mark.slow
def test_background_daemon_ignores_modules_in_the_working_directory(
    chinwag, peer, tmp_path, monkeypatch
):
    (tmp_path / "protocol.py").write_text("raise SystemExit('a script of the owner')")
    monkeypatch.chdir(tmp_path)
    started = chinwag("start", "--background", "--json")
    assert started.code == 0, started.out
    assert chinwag("stop").code == 0


@pytest.fixture
def launcher(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the interpreter with a launcher that runs Python as a child, as virtual environments
    do on Windows.
    """
    if sys.platform == "win32":
        return
    program = tmp_path / "python"
    program.write_text(f'#!/bin/sh\n"{sys.executable}" "$@"\nexit $?\n')
    program.chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(program))


@pytest.mark.slow
@pytest.mark.usefixtures("launcher")
def test_daemon_is_recognized_behind_a_launcher(chinwag: Run, peer: Path) -> None:
    started = chinwag("start", "--background", "--json")
    assert started.code == 0, started.out
    assert started.json["pid"] == chinwag("status", "--json").json["pid"]
    assert chinwag("stop").code == 0


@pytest.mark.slow
@pytest.mark.usefixtures("launcher")
def test_demo_peer_is_recognized_behind_a_launcher(peer: Path) -> None:
    ada = DemoPeer("ada", [], peer)
    ada.start()
    assert ada.control(time.monotonic() + 60).get("/status")["name"] == "kitchen-pi"
    assert ada.process is not None
    ada.process.communicate()


@pytest.mark.slow
def test_startup_error_is_the_same_in_foreground_and_background(chinwag: Run, peer: Path) -> None:
    (peer / "config.toml").write_text(
        (peer / "config.toml").read_text().replace("port = 0\n", "port = 0\nprot = 1\n", 1)
    )
    assert chinwag("start").code == 2
    (peer / "config.toml").write_text((peer / "config.toml").read_text().replace("prot = 1\n", ""))
    (peer / "identity" / "key.pem").write_text("nonsense")
    front, back = chinwag("start", "--json"), chinwag("start", "--background", "--json")
    assert front.code == back.code != 0
    assert front.json["error"] == back.json["error"]


@pytest.mark.slow
def test_daemon_exits_when_stdin_closes(peer: Path) -> None:
    process = start(peer, "--until-stdin-closes", stdin=subprocess.PIPE)
    until(process, "peer.started")
    assert process.stdin is not None
    process.stdin.close()
    assert process.wait(60) == 0


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="signals")
def test_ctrl_c_shuts_down_cleanly(peer: Path) -> None:
    process = start(peer)
    until(process, "peer.started")
    process.send_signal(signal.SIGINT)
    assert process.wait(60) == 0
    assert not (peer / "control.json").exists()


@pytest.mark.slow
def test_daemon_restarts_after_being_killed(chinwag: Run, peer: Path) -> None:
    process = start(peer)
    until(process, "peer.started")
    process.kill()
    process.wait()
    assert chinwag("status").code == 3
    assert chinwag("start", "--background").code == 0
    assert chinwag("stop").code == 0


@pytest.mark.slow
def test_banner_shows_name_and_interfaces(peer: Path) -> None:
    command = subprocesses.command_line(
        "peer.cli", "--home", str(peer), "start", "--until-stdin-closes"
    )
    process = subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=subprocesses.environment(),
    )
    assert process.stdout is not None
    lines = [process.stdout.readline() for _ in range(5)]
    process.communicate()
    assert lines[0].startswith("kitchen-pi  ")
    assert "127.0.0.1" in lines[1]
    assert "is running at 127.0.0.1:" in lines[4]


def test_zombie_process_counts_as_exited() -> None:
    process = subprocess.Popen([sys.executable, "-c", ""])
    deadline = time.monotonic() + 60
    while not has_exited(process.pid) and time.monotonic() < deadline:
        time.sleep(0.01)
    assert has_exited(process.pid) or not Path("/proc").exists()
    process.wait()
    assert has_exited(process.pid)
