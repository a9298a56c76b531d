"""The launcher, which runs the active version's daemon, switches versions between runs and rolls
back after repeated crashes.

    python -m peer.software_updates.launcher HOME [ARGUMENTS OF chinwag]

Without further arguments it only performs a pending switch. It always runs from the base
installation, so no release can break it.

`chinwag start` becomes the launcher, so foreground, background and service starts share one
mechanism. A release that adds a consent restriction must raise the store format, or a rollback
would ignore the restriction.

After a fault of the device, the launcher exits and leaves the next start to the service manager.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from ..home.database import StoreError, translate_store_errors
from .device_faults import has_room
from .installation import (
    BASE_VARIABLE,
    DEVICE_FAULT_EXIT,
    LAUNCHED_VARIABLE,
    LAUNCHER_REVISION,
    RESTART_EXIT,
    Installation,
    UpdateError,
    build_command,
)
from .sd_notify_proxy import NotifyProxy
from .version_switching import roll_back, switch_if_requested

MAX_CRASHES: Final = 3
CRASH_WINDOW_S: Final = 600.0

DELIBERATE_EXITS: Final = (0, 2, 130)
"""Exit codes that are not crashes: a requested stop, invalid settings and Ctrl-C."""

STDIN_OPTION: Final = "--until-stdin-closes"


class Launcher:
    """A supervisor that runs the daemon as a child process, activates software updates and rolls
    back those that keep crashing.
    """

    def __init__(self, installation: Installation, arguments: Sequence[str]) -> None:
        self._installation, self._arguments = installation, arguments
        self._daemon: subprocess.Popen[bytes] | None = None
        self._is_stopping = False
        self._proxy = NotifyProxy()

    def run(self) -> int:
        """Run the daemon, restarting it to activate a software update or after an updated version
        crashes, and return the final exit code.
        """
        for name in ("SIGINT", "SIGTERM", "SIGBREAK", "SIGHUP"):
            if (number := getattr(signal, name, None)) and signal.getsignal(
                number
            ) is not signal.SIG_IGN:
                signal.signal(number, self._forward_signal)
        crashes: list[float] = []
        while True:
            with self._proxy.keep_alive():
                switch_if_requested(self._installation)
            code = self._run_daemon(python := self._installation.select_python())
            if self._is_stopping or code in DELIBERATE_EXITS:
                return 0 if self._is_stopping else code
            if code == RESTART_EXIT:
                crashes.clear()
                continue
            if code == DEVICE_FAULT_EXIT:
                return 1
            if (
                python == sys.executable
                or self._installation.load_selection().previous_format is None
                # A full disk can end the daemon before it reports anything, as with SIGBUS.
                or not has_room(self._installation.home)
            ):
                return code if code > 0 else 128 - code
            crashes = [
                *(at for at in crashes if at > time.monotonic() - CRASH_WINDOW_S),
                time.monotonic(),
            ]
            if len(crashes) == MAX_CRASHES:
                roll_back(
                    self._installation,
                    f"it crashed {MAX_CRASHES} times within {CRASH_WINDOW_S / 60:g} minutes",
                )

    def _run_daemon(self, python: str) -> int:
        environment = (
            os.environ
            | self._proxy.environment
            | {LAUNCHED_VARIABLE: LAUNCHER_REVISION, BASE_VARIABLE: sys.executable}
        )
        # The pipe stops the daemon even if the launcher is killed. If the launcher's parent uses
        # the same method, its pipe is passed on.
        stdin = None if STDIN_OPTION in self._arguments else subprocess.PIPE
        with subprocess.Popen(
            build_command(python, "chinwag", *self._arguments, STDIN_OPTION),
            stdin=stdin,
            env=environment,
        ) as daemon:
            self._daemon = daemon
            code = daemon.wait()
        self._daemon = None
        return code

    def _forward_signal(self, number: int, frame: object) -> None:
        self._is_stopping |= number != getattr(signal, "SIGHUP", None)
        if self._daemon is None:
            if self._is_stopping:
                raise SystemExit(0)
        elif sys.platform != "win32":  # A Windows console signals the daemon itself.
            self._daemon.send_signal(number)


def main(home: str, *arguments: str) -> int:
    installation = Installation(Path(home))
    try:
        with translate_store_errors(installation.home), installation.lock("launcher", wait_s=3.0):
            if arguments:
                return Launcher(installation, arguments).run()
            switch_if_requested(installation)
    except (UpdateError, StoreError) as error:
        remedy = f" Next: {error.next}." if error.next else ""
        with suppress(OSError):  # The log may be on the full disk.
            print(error.sentence + remedy, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
