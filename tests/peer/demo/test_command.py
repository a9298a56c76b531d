"""Tests of the demo with real daemons, including cleanup after it is killed."""

from __future__ import annotations

import io
import json
import os
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from rich.console import Console

from peer.client import subprocesses
from peer.client.responses import view_response
from peer.demo import peer_processes as demo_peers
from peer.demo.peer_processes import DemoPeer, TaskProgress
from peer.demo.terminal import format_dashboard, render_dashboard


def start(tmp_path: Path, *words: str) -> subprocess.Popen[str]:
    """Start the demo with a fake display and a fake browser that writes the link to a file."""
    screen = {
        "DISPLAY": ":9",
        "SSH_CONNECTION": "",
        "SSH_TTY": "",
        "BROWSER": f"sh -c 'echo $0 >{opened(tmp_path)}' %s",
    }
    environment = subprocesses.environment(
        TMPDIR=str(tmp_path), TEMP=str(tmp_path), TMP=str(tmp_path), **screen
    )
    pipes: dict[str, Any] = {
        "stdin": subprocess.DEVNULL,
        "stdout": subprocess.PIPE,
        "stderr": subprocess.PIPE,
    }
    return subprocess.Popen(
        subprocesses.command_line("chinwag", "demo", *words),
        text=True,
        env=environment,
        **pipes,
        **subprocesses.new_session_options(),
    )


def opened(tmp_path: Path) -> Path:
    return tmp_path.with_name(f"{tmp_path.name}-opened")


def wait_until(tmp_path: Path, is_so: Any) -> bool:
    deadline = time.monotonic() + 60
    while not is_so() and time.monotonic() < deadline:
        time.sleep(0.05)
    return bool(is_so())


@pytest.mark.slow
def test_json_run_reports_that_every_peer_learned(tmp_path: Path) -> None:
    process = start(tmp_path, "--json")
    out, err = process.communicate(timeout=100)
    assert process.returncode == 0, err + out
    assert "Draw a digit in a browser: http://127.0.0.1:" in err
    assert not opened(tmp_path).exists()
    found = json.loads(out.splitlines()[-1])
    assert [p["name"] for p in found["peers"]] == ["ada", "bob", "cleo"]
    for peer in found["peers"]:
        assert set(peer) == {"name", "alone", "now", "pooled", "exchanges", "bytes_sent"}
        assert peer["alone"] < 0.5 < 0.9 < peer["now"]
        assert peer["pooled"] > 0.9
        assert peer["exchanges"] > 0
        assert peer["bytes_sent"] > 0
    assert list(tmp_path.iterdir()) == []


@pytest.mark.skipif(sys.platform == "win32", reason="signals")
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.slow
def test_signal_leaves_no_daemons_or_files(tmp_path: Path, number: int) -> None:
    process = start(tmp_path, "--seconds", "60")
    assert wait_until(tmp_path, lambda: len(list(tmp_path.glob("*/*/control.json"))) == 3)
    assert wait_until(tmp_path, opened(tmp_path).exists)
    pids = [json.loads(path.read_text())["pid"] for path in tmp_path.glob("*/*/control.json")]
    process.send_signal(number)
    process.communicate(timeout=60)
    assert wait_until(tmp_path, lambda: list(tmp_path.iterdir()) == [])
    assert wait_until(tmp_path, lambda: not any(_is_running(pid) for pid in pids))


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def make_network(**more: Any) -> Any:
    """Build a stub network of three peers without processes."""
    peers = []
    for name, knows, now in (
        ("ada", [0, 1, 2, 3], 0.91),
        ("bob", [3, 4, 5, 6], 0.93),
        ("cleo", [6, 7, 8, 9], 0.93),
    ):
        task = {
            "name": "digits",
            "alone": 0.4,
            "now": now,
            "history": [[0, i, 0.4 + i / 40] for i in range(20)],
            "peers": 3,
            "exchanges": 12,
            "bytes_sent": 345_678,
        }
        peer = DemoPeer(
            name,
            knows,
            Path(name),
            task=TaskProgress.from_status(view_response({"tasks": [task]})),
        )
        peer.process = SimpleNamespace(poll=lambda: None)  # type: ignore[assignment]
        peers.append(peer)
    return SimpleNamespace(
        **{"peers": peers, "pooled": 0.97, "model": "lda", "is_gossip": False} | more
    )


def render_text(network: Any) -> str:
    console = Console(file=io.StringIO(), width=80, no_color=True)
    console.print(render_dashboard(network, "3 peers on this computer", 12.0))
    assert isinstance(console.file, io.StringIO)
    return console.file.getvalue()


def test_dashboard_shows_digits_and_scores() -> None:
    text = render_text(make_network())
    assert "ada   0 1 2 3    40 %  91 %  ▁" in text
    assert "97 %" in text
    assert "[k] kill bob  [q] quit" in text
    assert all(len(line) <= 80 for line in text.splitlines())


def test_dashboard_renders_before_first_status() -> None:
    network = make_network(pooled=None)
    for peer in network.peers:
        peer.task = TaskProgress()
    assert "–" in render_text(network)
    assert len(format_dashboard(network)) == 5


def test_killed_peer_can_restart_and_last_peer_is_spared() -> None:
    network = make_network()
    ada, bob, cleo = network.peers
    assert demo_peers.choose_peer_to_kill(network) is bob
    bob.process = None
    assert (
        demo_peers.choose_peer_to_kill(network),
        demo_peers.choose_peer_to_restart(network),
    ) == (cleo, bob)
    assert "[r] bring bob back" in render_text(network)
    cleo.process = None
    assert demo_peers.choose_peer_to_kill(network) is None
    assert ada.is_running


def test_gossip_dashboard_shows_pairs_and_the_end_of_training() -> None:
    network = make_network(is_gossip=True)
    for peer in network.peers:
        peer.task = replace(peer.task, state="converged", partner="cleo")
    assert "gossip: converged" in render_text(network)
    assert render_text(network).splitlines()[3].split()[-1] == "cleo"
    network.peers[2].task = TaskProgress(state="training, 90 % done")
    assert "gossip: training, 90 % done" in render_text(network)
    assert "stopped early" in format_dashboard(network)[-1]
    network.peers[2].task = TaskProgress(state="converged")
    assert "gossip: converged" in format_dashboard(network)[-1]


def test_demo_gossips_only_on_request_or_with_two_peers() -> None:
    choices = [(3, None), (3, "open"), (2, None)]
    cards = [demo_peers.build_task_card("lda", *choice) for choice in choices]
    assert [card["privacy"] for card in cards] == ["sums", "open", "open"]
