"""Advice about a daemon that runs an older version than the command that talks to it.

Daemons before 0.14 do not notice that their installation has been upgraded. No request is refused
for that reason, because most of them still work.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from protocol.versions import parse_version

from .. import __version__
from ..local_api.api_client import RESTART_COMMAND, Control
from ..text.errors import ControlError, Exit


def describe_outdated_daemon(version: str | None) -> str | None:
    """Return a notice if the daemon's version is older than this code."""
    if version is None or parse_version(version) >= parse_version(__version__):
        return None
    return f"The daemon still runs Chinwag {version}, and needs a restart to run {__version__}."


@contextmanager
def advise_restart(control: Control) -> Iterator[None]:
    """Add the advice to restart to an unexplained failure of a daemon of an older version."""
    try:
        yield
    except ControlError as error:
        notice = None
        if error.exit == Exit.FAILED and error.next is None:
            with suppress(ControlError):
                notice = describe_outdated_daemon(control.get("/status").get("version"))
        if notice is None:
            raise
        raise ControlError(f"{error.sentence} {notice}", RESTART_COMMAND, error.exit) from error
