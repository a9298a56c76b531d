"""The requests that a daemon may receive while it runs an older version than its client.

An owner can always see the status, stop the daemon and withdraw. Everything else waits for a
restart, so no command has to work around an older daemon.
"""

from __future__ import annotations

import re
from typing import Final

from protocol.versions import parse_version

from .. import __version__

ALWAYS_ALLOWED: Final = (
    r"GET /(status|activities|tasks|studies|peers|grants|standing-grants|invites|phones|events)\b.*",
    r"GET /(approvals|datasets|declined|pending)",
    r"POST /(stop|pause|reload|revocations|phones/off)",
    r"POST /.+/.+/(leave|decline|revoke|withdraw|remove|delete-copy|end)",
)
"""The patterns of those requests, and of the ones with which their commands look up a name."""


def is_outdated(version: str) -> bool:
    return parse_version(version) < parse_version(__version__)


def describe_outdated_daemon(version: str | None) -> str | None:
    """Return a notice if the daemon's version is older than this code."""
    if version is None or not is_outdated(version):
        return None
    return f"The daemon still runs Chinwag {version}, and needs a restart to run {__version__}."


def is_always_allowed(method: str, path: str) -> bool:
    return any(re.fullmatch(pattern, f"{method} {path}") for pattern in ALWAYS_ALLOWED)
