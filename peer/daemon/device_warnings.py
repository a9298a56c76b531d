"""Problems that leave the daemon running, but that its owner has to know about. `status`, `doctor`,
the metrics and the page show them.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final, Literal, NamedTuple

from ..core.jobs import JobFailed
from ..local_api.api_client import RESTART_COMMAND, RESTART_HINT


class DeviceWarning(NamedTuple):
    """A problem of this device, with the step that resolves it and a hint."""

    kind: Literal["remote-page", "upgraded", "task-limit", "restored-consent"]
    message: str
    next: str
    hint: str


UPGRADED: Final = DeviceWarning(
    "upgraded",
    "Chinwag was upgraded or reinstalled while its daemon was running, so the daemon needs a restart.",
    RESTART_COMMAND,
    RESTART_HINT,
)


def _read_installation_time() -> int | None:
    """Return the modification time of the file that holds the version, or None if it is gone."""
    try:
        return (Path(__file__).parents[1] / "__init__.py").stat().st_mtime_ns
    except OSError:
        return None


_INSTALLED_AT: Final = _read_installation_time()


def was_upgraded() -> bool:
    """Return True if the installation has changed since this process started.

    The trainer and every module that is imported later then come from other code than the daemon.
    """
    return _read_installation_time() != _INSTALLED_AT


def explain_internal_error(message: str) -> JobFailed:
    """Return a failure with `message`, unless an upgrade is the likely cause."""
    if was_upgraded():
        return JobFailed(UPGRADED.message, UPGRADED.next)
    return JobFailed(message)
