"""Platform-independent description of a service: one file and the commands that manage it.

Each service manager has a module that builds a `ServicePlan` from a `ServiceTarget`. `install.py`
executes the plan.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

SERVICE_NAME: Final = "chinwag"
"""Service name on every platform. Each account has at most one service, so the name is fixed."""

RESTART_DELAY_S: Final = 30
"""Delay before restarting a failed service.

It is shorter than the 60 s after which other peers consider this one lost, but long enough that a
crash loop (a full disk, for example) does not overload a small device.
"""

STOP_TIMEOUT_S: Final = 300
"""Time allowed for a graceful shutdown before the process is killed. Shutdown normally takes under
2 s, but ends with the checkpoints of custom models. This covers 3 GB on an SD card at 10 MB/s.
"""

WINDOWS_SERVICE_FILE: Final = "service.xml"
"""Name of the scheduled task's definition in the peer's home folder."""

Argv = tuple[str, ...]
"""A command line as a tuple of arguments."""


@dataclass(frozen=True, slots=True)
class ServiceTarget:
    """The peer that a service runs: its home folder, user account and Python interpreter."""

    home: Path
    account: str
    python: str = sys.executable
    updates: Path | None = None
    """The installation folder, which must be writable once the owner has opted in to updates."""
    model_cache: Path | None = None
    """The account's Hugging Face folder, into which the page downloads encoders."""

    def build_command(self, *args: str, module: str = "chinwag") -> Argv:
        """Build the command line that runs a chinwag subcommand for this peer, or passes it to
        another `module`.

        faulthandler prints a traceback if a hung process is aborted. -P prevents a folder named
        chinwag in the working directory from shadowing the package.
        """
        return (
            self.python,
            "-X",
            "faulthandler",
            "-P",
            "-m",
            module,
            "--home",
            str(self.home),
            *args,
        )


@dataclass(frozen=True, slots=True)
class ServicePlan:
    """The service file and management commands for one service manager."""

    system: str
    """Display name of the service manager."""
    file: Path
    text: str
    home: str
    """The home folder as it appears in `text`. A service file without this string belongs to
    another peer.
    """
    enable_commands: tuple[Argv, ...]
    """Commands that start the service and enable it at boot. They run after the file is written."""
    disable_commands: tuple[Argv, ...]
    """Commands that stop and disable the service. They run before the file is deleted."""
    query_command: Argv
    """Command that exits with 0 if the service is enabled."""
    status_command: str
    """Command that the user can run to see the service's status."""
    remedy: str
    """Next step to suggest if a service manager command fails."""
    linger_command: Argv = ()
    """Command that keeps the service running while its owner is logged out."""
    runtime_dir: Path | None = None
    """Directory that exists only while the service manager runs. In a container, the manager may be
    installed but not running.
    """
    encoding: str = "utf-8"

    @property
    def is_manager_running(self) -> bool:
        return self.runtime_dir is None or self.runtime_dir.is_dir()
