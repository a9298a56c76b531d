"""Tests of what counts as a fault of the device, and of the exit codes that report one.
tests/lan/test_device_faults.py uses real faults and launchers.
"""

import asyncio
import errno
import os
import socket
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from peer import __version__
from peer.cli import main
from peer.cli.system import start
from peer.client.subprocesses import command_line, environment
from peer.daemon import stop_signals
from peer.home.database import StoreDamaged, StoreFull, StoreTooNew
from peer.service.service_definition import RESTART_DELAY_S
from peer.software_updates import device_faults, launcher, version_switching
from peer.software_updates.device_faults import is_device_fault
from peer.software_updates.installation import LAUNCHED_VARIABLE, LAUNCHER_REVISION, Selection
from peer.text.errors import ControlError, Exit
from tests.peer.software_updates.releases import pin_root

OLD, NEW = "80.0.0", "90.0.0"

FAULT_S = 200.0
"""Long enough for more starts than a launcher allows crashes."""


def wrap(cause, exit=Exit.FAILED):
    error = ControlError("It failed.", None, exit)
    error.__context__ = cause
    return error


BUSY = wrap(OSError(errno.EADDRINUSE, "busy"))


@pytest.fixture
def home(tmp_path):
    assert main(["--home", str(tmp_path / "home"), "init", "--name", "pi"]) == 0
    return tmp_path / "home"


@pytest.mark.parametrize(
    ("cause", "expected"),
    [
        (OSError(errno.EADDRNOTAVAIL, ""), True),
        (OSError(errno.EDQUOT, ""), True),
        (socket.gaierror(socket.EAI_AGAIN, ""), True),
        (StoreFull("full"), True),
        (FileNotFoundError(errno.ENOENT, ""), False),
        (StoreDamaged("damaged"), False),
        (KeyError("bug"), False),
    ],
)
def test_fault_is_recognized_by_its_cause(tmp_path, cause, expected):
    assert is_device_fault(wrap(wrap(cause)), tmp_path) is expected
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("revision", "error", "code", "waits_s"),
    [
        (None, BUSY, 1, []),
        (LAUNCHER_REVISION, BUSY, 69, []),
        ("1", BUSY, 75, [20]),
        ("1", wrap(KeyError("bug")), 1, []),
        ("1", wrap(socket.gaierror(), Exit.USAGE), 2, []),
        ("1", StoreTooNew("newer"), 7, []),
    ],
)
def test_exit_code_suits_the_launcher(home, monkeypatch, capsys, revision, error, code, waits_s):
    if revision is not None:
        monkeypatch.setenv(LAUNCHED_VARIABLE, revision)
    wait = AsyncMock(return_value=False)
    monkeypatch.setattr(stop_signals, "wait_for_stop", wait)
    monkeypatch.setattr(start, "_run_in_foreground", Mock(side_effect=error))
    assert main(["--home", str(home), "start"]) == code
    assert [call.args[0] for call in wait.call_args_list] == waits_s
    assert error.sentence in capsys.readouterr().err


class FaultyDevice:
    """A device on a virtual clock, whose daemon fails with `error` for its first `FAULT_S` seconds.

    The launcher and `chinwag start` are real, and run in this process.
    """

    def __init__(self, home, monkeypatch, error, revision):
        self.now = 0.0
        self.version = None
        self.installation = pin_root(home)
        self._error = error
        for version in (OLD, NEW):
            python = Path(self.installation.get_python(version))
            python.parent.mkdir(parents=True)
            python.touch()
        monkeypatch.setenv(LAUNCHED_VARIABLE, revision)
        monkeypatch.setattr(launcher, "time", Mock(monotonic=lambda: self.now))
        monkeypatch.setattr(launcher.signal, "signal", Mock())
        monkeypatch.setattr(
            launcher.Launcher, "_run_daemon", lambda *_: main(["--home", str(home), "start"])
        )
        monkeypatch.setattr(start, "_run_in_foreground", self._run_daemon)
        monkeypatch.setattr(stop_signals, "wait_for_stop", self._wait)
        monkeypatch.setattr(version_switching, "_run_probation", self._write_to_disk)
        monkeypatch.setattr(device_faults, "os", Mock(urandom=self._write_to_disk))

    def run_service(self):
        """Restart the launcher as a service manager does, until a daemon has run."""
        while launcher.main(str(self.installation.home), "start") != 0:
            self.now += RESTART_DELAY_S

    def _run_daemon(self, *_):
        self.version = self.installation.load_selection().current or __version__
        if self.now < FAULT_S and (isinstance(self._error, OSError) or self.version == NEW):
            raise wrap(self._error)

    def _write_to_disk(self, *_):
        if self.now < FAULT_S and getattr(self._error, "errno", 0) in (errno.ENOSPC, errno.EROFS):
            raise self._error
        return b"data"

    async def _wait(self, timeout_s):
        self.now += timeout_s
        return False


@pytest.mark.parametrize("revision", ["1", LAUNCHER_REVISION])
@pytest.mark.parametrize("moment", ["first-start", "restart", "new-release"])
@pytest.mark.parametrize("fault", ["EADDRNOTAVAIL", "EADDRINUSE", "ENOSPC", "EROFS"])
def test_daemon_runs_on_its_release_soon_after_a_fault(home, monkeypatch, fault, moment, revision):
    number = getattr(errno, fault)
    device = FaultyDevice(home, monkeypatch, OSError(number, os.strerror(number)), revision)
    if moment == "restart":
        device.installation.write("selection", Selection(NEW, OLD, previous_format=1))
    if moment == "new-release":
        device.installation.write("selection", Selection(OLD))
        device.installation.write("request", {"version": NEW, "expires": 2.0**40})
    files = {path: path.read_bytes() for path in home.iterdir() if path.is_file()}
    device.run_service()
    assert FAULT_S <= device.now <= FAULT_S + RESTART_DELAY_S
    assert device.version == (__version__ if moment == "first-start" else NEW)
    assert device.installation.load_selection().failures == {}
    assert {path: path.read_bytes() for path in files} == files


@pytest.mark.parametrize("revision", ["1", LAUNCHER_REVISION])
def test_release_that_crashes_is_still_rolled_back(home, monkeypatch, revision):
    device = FaultyDevice(home, monkeypatch, KeyError("bug"), revision)
    device.installation.write("selection", Selection(NEW, OLD, previous_format=1))
    device.run_service()
    assert (device.version, device.now) == (OLD, 0.0)
    assert NEW in device.installation.load_selection().failures


@pytest.mark.parametrize("is_closed", [False, True])
def test_wait_ends_early_only_for_a_stop(monkeypatch, is_closed):
    monkeypatch.setattr(stop_signals, "watch_stdin", lambda stop: is_closed and stop())
    assert asyncio.run(stop_signals.wait_for_stop(600 if is_closed else 0.01)) is is_closed


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="It needs /dev/full.")
@pytest.mark.parametrize(("settings", "code"), [("", 69), ("nonsense", 2)])
def test_full_log_does_not_replace_the_exit_code(home, settings, code):
    with (home / "config.toml").open("a") as file:
        file.write(settings)
    with open("/dev/full", "w") as log:
        ended = subprocess.run(
            command_line("chinwag", "--home", str(home), "start"),
            env=environment(**{LAUNCHED_VARIABLE: LAUNCHER_REVISION}),
            stdout=log,
            stderr=log,
            timeout=60,
            check=False,
        )
    assert ended.returncode == code
