"""The process that the Windows Task Scheduler starts. It runs the daemon, keeps its log and
restarts it after a failure.

    python -m peer.service.supervisor --home HOME start [OPTIONS]

The Task Scheduler discards a task's output, and restarts a task only if it could not be started.
This module supplies the policy of the systemd unit instead. It stays in memory beside the daemon,
so it imports as little as possible.

A trigger that repeats every minute would restart the daemon too, but would also undo `chinwag stop`
and repeat a start with invalid settings.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from ..home.layout import Home
from .service_definition import RESTART_DELAY_S, WINDOWS_SERVICE_FILE

FINAL_EXIT_CODES: Final = (0, 2)
"""The exit codes of a requested stop and of invalid settings, after which a restart would be wrong
or useless.
"""

SPAWN_FAILURE: Final = 1
"""The exit code that is assumed if the daemon cannot be started at all."""


def supervise(home: Home, command: Sequence[str], restart_delay_s: float = RESTART_DELAY_S) -> int:
    """Run `command` until it exits on purpose or the service is removed, and return its last exit
    code.
    """
    installed_at = _read_installation_time(home)
    while True:
        code = _run_daemon(home, command)
        if code in FINAL_EXIT_CODES:
            return code
        _log_warning(
            home,
            f"The daemon ended with exit code {code}. It starts again in {restart_delay_s:g} s.",
        )
        time.sleep(restart_delay_s)
        # Deleting a scheduled task does not end its process, and a new installation has its own
        # supervisor.
        if _read_installation_time(home) != installed_at:
            return code


def _run_daemon(home: Home, command: Sequence[str]) -> int:
    """Run the daemon once and return its exit code. Its standard input closes, and so stops it, if
    this process is killed.
    """
    try:
        with (
            home.log.open("ab") as log,
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log) as daemon,
        ):
            return daemon.wait()
    except OSError as error:
        _log_warning(home, f"The daemon cannot be started: {error}")
        return SPAWN_FAILURE


def _read_installation_time(home: Home) -> int | None:
    try:
        return (home.path / WINDOWS_SERVICE_FILE).stat().st_mtime_ns
    except OSError:
        return None


def _log_warning(home: Home, message: str) -> None:
    """Append a line in the daemon's format. A full disk must not prevent the restart."""
    entry = {
        "at": round(time.time(), 3),
        "level": "warning",
        "event": "log",
        "logger": "peer.service.supervisor",
        "message": message,
    }
    with suppress(OSError), home.log.open("a", encoding="utf-8") as log:
        log.write(json.dumps(entry) + "\n")


def main(arguments: Sequence[str]) -> int:
    """Supervise the `chinwag` command with these arguments, which start with --home and its
    value.
    """
    home = Home(Path(arguments[1]))
    command = [
        sys.executable,
        "-X",
        "faulthandler",
        "-P",
        "-m",
        "chinwag",
        *arguments,
        "--until-stdin-closes",
    ]
    return supervise(home, command)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
