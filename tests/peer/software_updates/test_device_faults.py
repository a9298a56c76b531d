"""Tests of what counts as a fault of the device, and of the exit codes that report one.
tests/lan/test_device_faults.py uses real faults and launchers.
"""

import asyncio
import errno
import socket
import subprocess
import sys
from unittest.mock import AsyncMock, Mock

import pytest

from peer.cli import main
from peer.cli.system import start
from peer.client.subprocesses import command_line, environment
from peer.daemon import stop_signals
from peer.home.database import StoreDamaged, StoreFull, StoreTooNew
from peer.local_api.api_client import ControlError, Exit
from peer.software_updates.device_faults import is_device_fault
from peer.software_updates.installation import LAUNCHED_VARIABLE, LAUNCHER_REVISION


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
    ("launcher", "error", "code", "waits_s"),
    [
        (None, BUSY, 1, []),
        (LAUNCHER_REVISION, BUSY, 69, []),
        ("1", BUSY, 75, [20]),
        ("1", wrap(KeyError("bug")), 1, []),
        ("1", wrap(socket.gaierror(), Exit.USAGE), 2, []),
        ("1", StoreTooNew("newer"), 7, []),
    ],
)
def test_exit_code_suits_the_launcher(home, monkeypatch, capsys, launcher, error, code, waits_s):
    if launcher is not None:
        monkeypatch.setenv(LAUNCHED_VARIABLE, launcher)
    wait = AsyncMock(return_value=False)
    monkeypatch.setattr(stop_signals, "wait_for_stop", wait)
    monkeypatch.setattr(start, "_run_in_foreground", Mock(side_effect=error))
    assert main(["--home", str(home), "start"]) == code
    assert [call.args[0] for call in wait.call_args_list] == waits_s
    assert error.sentence in capsys.readouterr().err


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
