"""The software update folder, which holds the trusted publisher key, downloaded releases and their
virtual environments.

It lies beside the home folder, so restoring a backup of the home cannot readmit an old release.
Every file has a single writer or a lock, and is replaced atomically. An old launcher and a new
daemon share these files, so their formats may only gain fields.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import asdict, field
from pathlib import Path
from typing import Any, Final

from protocol.light_dataclasses import dataclass
from protocol.versions import parse_version

from .. import __version__

BASE_VARIABLE: Final = "CHINWAG_BASE_PYTHON"
"""Environment variable with the interpreter of the base installation, which the owner installed and
updates never change.
"""

LAUNCHED_VARIABLE: Final = "CHINWAG_LAUNCHED"
"""Environment variable that is set for a daemon under the launcher, to the launcher's revision."""

LAUNCHER_REVISION: Final = "2"
"""An installed launcher of revision 1 counts `DEVICE_FAULT_EXIT` as a crash."""

DEVICE_FAULT_EXIT: Final = 69
"""Exit code with which the daemon reports a fault of the device to the launcher
(EX_UNAVAILABLE).
"""

RESTART_EXIT: Final = 75
"""Exit code with which the daemon asks the launcher to switch versions (EX_TEMPFAIL)."""


class UpdateError(Exception):
    """A software update was refused or could not be installed. The `next` attribute holds a
    suggested fix for the user.
    """

    exit = 4

    def __init__(self, sentence: str, next: str | None = None) -> None:
        super().__init__(sentence)
        self.sentence, self.next = sentence, next


@dataclass(frozen=True, slots=True)
class Trust:
    """The owner's software update settings. `root` is the hexadecimal fingerprint of the publisher
    key that the owner trusts.
    """

    root: str
    is_automatic: bool = False
    caches_all_platforms: bool = False
    allows_costly_links: bool = False


@dataclass(frozen=True, slots=True)
class Selection:
    """A record of the active software version, the previous one, and the versions that failed.

    A version of None means the original installation, before any update.
    """

    current: str | None = None
    previous: str | None = None
    previous_format: int | None = None
    """The store format before the last switch, or None if there is nothing to roll back to."""
    failures: dict[str, str] = field(default_factory=dict)
    """The reason why each rejected version failed."""


class Installation:
    """The folder that holds one peer's software update settings, downloaded releases and installed
    virtual environments.
    """

    def __init__(self, home: Path) -> None:
        self.home = home = home.resolve()
        # In a container, only the home folder persists.
        self.path = (
            home / "updates" if is_externally_managed() else home.parent / f"{home.name}-updates"
        )
        self.environments = self.path / "envs"

    @property
    def is_private(self) -> bool:
        """True if the software update folder exists and only the current user can write to it.

        Its files determine which code runs, so they are ignored if this is False.
        """
        try:
            status = self.path.lstat()
        except OSError:
            return False
        return sys.platform == "win32" or (
            status.st_uid == os.getuid() and not status.st_mode & 0o022
        )

    def read(self, name: str) -> dict[str, Any]:
        """Read the named JSON file from the software update folder. Raises UpdateError if it is
        corrupt.

        Return {} if the file is missing or other users can write to the folder.
        """
        file = self.path / f"{name}.json"
        try:
            return dict(json.loads(file.read_bytes())) if self.is_private else {}
        except FileNotFoundError:
            return {}
        except ValueError, TypeError:
            raise UpdateError(
                f"{file} is damaged.", "delete it, then run chinwag update status"
            ) from None

    def write(self, name: str, value: dict[str, Any] | Trust | Selection) -> None:
        """Write `value` atomically and durably to the named JSON file in the software update
        folder.
        """
        from ..home.atomic_files import write_atomic

        self.path.mkdir(mode=0o700, exist_ok=True)
        if not self.is_private:
            raise UpdateError(
                f"{self.path} must be a folder that only you can write to.",
                "move it away, then run the command again",
            )
        write_atomic(
            self.path / f"{name}.json",
            json.dumps(value if isinstance(value, dict) else asdict(value)).encode(),
        )

    def delete(self, name: str) -> None:
        (self.path / f"{name}.json").unlink(missing_ok=True)

    def load_trust(self) -> Trust | None:
        """Return the trusted publisher key's fingerprint and the owner's update preferences, or
        None if software updates are off.
        """
        fields = self._read_fields("trust", Trust)
        return Trust(**fields) if "root" in fields else None

    def load_selection(self) -> Selection:
        return Selection(**self._read_fields("selection", Selection))

    def _read_fields(self, name: str, kind: type[Trust | Selection]) -> dict[str, Any]:
        return {
            key: value for key, value in self.read(name).items() if key in kind.__dataclass_fields__
        }

    def get_python(self, version: str) -> str:
        """Return the path of the Python interpreter in the virtual environment of the given
        software version.
        """
        return str(
            self.environments
            / version
            / ("Scripts/python.exe" if sys.platform == "win32" else "bin/python")
        )

    def select_python(self) -> str:
        """Return the path of the Python interpreter that should run Chinwag.

        This is the active update's interpreter if that update is newer than the running code, and
        otherwise the current interpreter.
        """
        current = self.load_selection().current
        is_newer = parse_version(current) > parse_version(__version__)
        if current and is_newer and Path(self.get_python(current)).exists():
            return self.get_python(current)
        return sys.executable

    @contextmanager
    def lock(self, name: str, wait_s: float = 30.0) -> Iterator[None]:
        """Hold a named inter-process lock for the duration of the context. It is also released if
        the process dies.

        Raises UpdateError if its file is unusable, or if it cannot be acquired within `wait_s`
        seconds.
        """
        import sqlite3

        from ..home.file_locks import LockBusy, acquire_file_lock

        file = self.path / f"{name}.lock"
        try:
            lock = acquire_file_lock(file, wait_s)
        except LockBusy:
            raise UpdateError(
                f"Another process is using the {name} in {self.path}.", "chinwag status"
            ) from None
        except (OSError, sqlite3.OperationalError) as error:
            raise UpdateError(f"{file} cannot be written: {error}.", "chinwag doctor") from error
        with closing(lock):
            yield


def is_externally_managed() -> bool:
    """Return True if Chinwag was installed by a container image or a system package, and therefore
    must not update itself.
    """
    if sys.prefix != sys.base_prefix:
        return False
    return __file__.startswith("/usr/lib") or any(
        map(os.path.exists, ("/.dockerenv", "/run/.containerenv"))
    )


def get_base_python() -> str:
    """Return the path of the Python interpreter in which Chinwag was originally installed, before
    any update.
    """
    return os.environ.get(BASE_VARIABLE, sys.executable)


def build_command(python: str, module: str, *arguments: str) -> list[str]:
    """Build the command line `python -m module arguments`.

    An interpreter other than the current one is told to ignore PYTHONPATH, which could make it
    import the wrong version.
    """
    return [
        python,
        "-X",
        "faulthandler",
        "-P" if python == sys.executable else "-EP",
        "-m",
        module,
        *arguments,
    ]


def build_launcher_command(home: Path, *arguments: str) -> list[str]:
    """Build the command line that starts the daemon's supervisor process from the original,
    non-updated installation.
    """
    return build_command(get_base_python(), "peer.software_updates.launcher", str(home), *arguments)
