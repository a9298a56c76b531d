"""Tests of systemd notifications, reloading and SIGHUP handling."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from peer.daemon.process_lifecycle import Daemon
from peer.daemon.sd_notify import SystemdNotifier
from peer.home.config import Home
from peer.local_api.api_client import Control
from peer.text.errors import ControlError
from protocol.membership.identity import Identity

from .local_daemons import ONE, OTHER, PATIENCE_S, ROOT, get, make_home, start_in_process

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="needs Unix sockets and signals")


@pytest.fixture(autouse=True)
def hangup() -> Iterator[None]:
    """Reset SIGHUP, which the daemons would otherwise inherit as ignored under nohup."""
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, before)


@pytest.fixture
def system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """Provide the service manager's end of a notification socket and export it as NOTIFY_SOCKET."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(str(tmp_path / "notify"))
        listener.settimeout(PATIENCE_S)
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        yield listener


def receive_notification(system: socket.socket) -> dict[str, str]:
    """Return the next notification, skipping watchdog pings."""
    while (lines := system.recv(4096).decode().split("\n")) == ["WATCHDOG=1"]:
        pass
    return dict(line.split("=", 1) for line in lines)


def edit(home: Home, old: str, new: str) -> None:
    text = home.config.read_text()
    assert old in text
    home.config.write_text(text.replace(old, new))


def test_daemon_notifies_ready_reloading_and_stopping(
    tmp_path: Path, system: socket.socket
) -> None:
    home = make_home(tmp_path / "pi", ONE)

    async def run_scenario() -> None:
        daemon, task, control = await start_in_process(home)
        port = (await get(control))["port"]
        assert receive_notification(system) == {"READY": "1", "STATUS": f"pi at 127.0.0.1:{port}"}
        edit(home, '"pi"', '"attic"')
        assert await daemon.reload()
        assert receive_notification(system).keys() == {"RELOADING", "MONOTONIC_USEC"}
        assert receive_notification(system) == {
            "READY": "1",
            "STATUS": f"attic at 127.0.0.1:{port}",
        }
        daemon.stop()
        await task
        assert receive_notification(system) == {"STOPPING": "1", "STATUS": ""}

    asyncio.run(run_scenario())


def test_daemon_pings_watchdog(
    tmp_path: Path, system: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", "500000")

    async def run_scenario() -> None:
        daemon, task, _ = await start_in_process(make_home(tmp_path / "pi", ONE))
        while not (await asyncio.to_thread(system.recv, 4096)).startswith(b"READY=1"):
            pass
        assert await asyncio.to_thread(system.recv, 4096) == b"WATCHDOG=1"
        daemon.stop()
        await task

    asyncio.run(run_scenario())


def test_blocked_event_loop_stops_watchdog_pings(system: socket.socket) -> None:
    hangs, goes_on = threading.Event(), threading.Event()

    async def live() -> None:
        feeding = asyncio.create_task(
            SystemdNotifier(os.environ["NOTIFY_SOCKET"], 0.02).run_watchdog()
        )
        await asyncio.sleep(0.1)
        hangs.set()
        goes_on.wait(PATIENCE_S)
        await asyncio.sleep(0.1)
        feeding.cancel()

    thread = threading.Thread(target=asyncio.run, args=(live(),))
    thread.start()
    assert system.recv(100) == b"WATCHDOG=1"
    assert hangs.wait(PATIENCE_S)
    while select.select([system], [], [], 0)[0]:  # Drain earlier pings.
        system.recv(100)
    system.settimeout(0.2)
    with pytest.raises(TimeoutError):
        system.recv(100)
    goes_on.set()
    system.settimeout(PATIENCE_S)
    assert system.recv(100) == b"WATCHDOG=1"
    thread.join()


def test_systemd_variables_are_removed_from_environment() -> None:
    environment = {
        "NOTIFY_SOCKET": "/run/notify",
        "WATCHDOG_USEC": "30000000",
        "WATCHDOG_PID": str(os.getpid()),
        "HOME": "/home/ada",
    }
    found = SystemdNotifier.from_environment(environment)
    assert environment == {"HOME": "/home/ada"}
    assert (found._address, found._watchdog_s) == ("/run/notify", 30.0)


@pytest.mark.parametrize(
    ("environment", "where", "patience_s"),
    [
        ({}, "", None),
        ({"NOTIFY_SOCKET": "@chinwag"}, "\0chinwag", None),
        ({"NOTIFY_SOCKET": "vsock:2:9"}, "", None),
        ({"NOTIFY_SOCKET": "/n", "WATCHDOG_USEC": "soon"}, "/n", None),
        ({"NOTIFY_SOCKET": "/n", "WATCHDOG_USEC": "0"}, "/n", None),
        ({"NOTIFY_SOCKET": "/n", "WATCHDOG_USEC": "5000000", "WATCHDOG_PID": "1"}, "/n", None),
        ({"NOTIFY_SOCKET": "/n", "WATCHDOG_USEC": "5000000"}, "/n", 5.0),
    ],
)
def test_missing_or_invalid_variables_are_tolerated(
    environment: dict[str, str], where: str, patience_s: float | None
) -> None:
    found = SystemdNotifier.from_environment(environment)
    assert (found._address, found._watchdog_s) == (where, patience_s)


def test_missing_socket_is_ignored(tmp_path: Path) -> None:
    SystemdNotifier(str(tmp_path / "nobody")).ready("here")


def test_reload_applies_settings_and_keeps_port(tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)

    async def run_scenario() -> None:
        daemon, task, control = await start_in_process(home)
        before = await get(control)
        assert not await daemon.reload()
        edit(home, '"pi"', '"attic"')
        assert await daemon.reload()
        after = await get(control)
        assert (after["name"], after["port"], after["peer"]) == (
            "attic",
            before["port"],
            before["peer"],
        )
        daemon.stop()
        await task

    asyncio.run(run_scenario())


def occupy_port() -> socket.socket:
    taken = socket.socket()
    taken.bind(("", 0))
    taken.listen()
    return taken


def test_failed_reload_keeps_previous_settings(tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)

    async def run_scenario(daemon: Daemon, control: Control) -> None:
        before = await get(control)
        with occupy_port() as taken:
            edit(home, "port = 0", f"port = {taken.getsockname()[1]}")
            with pytest.raises(ControlError, match=f"Port {taken.getsockname()[1]} cannot be used"):
                await daemon.reload()
        edit(home, "interfaces", "interfacse")
        with pytest.raises(ControlError, match="interfaces") as caught:
            await daemon.reload()
        assert caught.value.next == "fix it, then run chinwag reload"
        after = await get(control)
        assert [after[key] for key in ("name", "port", "peer")] == [
            before[key] for key in ("name", "port", "peer")
        ]

    async def live() -> None:
        daemon, task, control = await start_in_process(home)
        await run_scenario(daemon, control)
        daemon.stop()
        await task

    asyncio.run(live())


@pytest.mark.slow
def test_sighup_reloads_daemon_without_terminal(tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)
    words = [sys.executable, "-m", "peer.cli", "--home", str(home.path), "start", "--json"]
    with subprocess.Popen(
        words, stdout=subprocess.PIPE, cwd=ROOT, start_new_session=True
    ) as process:
        try:
            assert process.stdout is not None
            lines = map(json.loads, process.stdout)
            assert any(line["event"] == "peer.started" for line in lines)
            edit(home, '"pi"', '"attic"')
            process.send_signal(signal.SIGHUP)
            told = next(line for line in lines if line["event"] == "peer.reloaded")
            assert told["name"] == Control.of(home.path).get("/status")["name"] == "attic"
            process.terminate()
            assert process.wait(PATIENCE_S) == 0
        finally:
            process.kill()


def test_old_identity_is_kept_if_new_one_cannot_be_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = make_home(tmp_path / "pi", ONE)

    def fail(home: Home, identity: Identity) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    async def run_scenario() -> None:
        daemon, task, control = await start_in_process(home)
        monkeypatch.setattr("peer.daemon.runtime_supervisor.save_identity", fail)
        with pytest.raises(ControlError, match="No space left"):
            await daemon.runtimes.switch_identity(OTHER)
        assert (await get(control))["peer"] == ONE.peer.hex()
        daemon.stop()
        await task

    asyncio.run(run_scenario())


IN_A_TERMINAL = """
import os, pty, signal, sys
process, terminal = pty.fork()
if process == 0:
    os.execv(sys.executable, [sys.executable, "-m", "peer.cli", *sys.argv[1:]])
seen = b""
while b"is running at" not in seen:
    seen += os.read(terminal, 4096)
os.close(terminal)
signal.signal(signal.SIGALRM, lambda *_: os.kill(process, signal.SIGKILL))
signal.alarm(30)
print(os.waitstatus_to_exitcode(os.waitpid(process, 0)[1]))
"""


@pytest.mark.slow
def test_daemon_stops_when_terminal_closes(tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)
    ended = subprocess.run(
        [sys.executable, "-c", IN_A_TERMINAL, "--home", str(home.path), "start"],
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )
    assert ended.stdout.strip() == "0", ended.stderr
    assert not home.control.exists()
