"""The files that keep access from phones switched on (see `peer/web/phone_sessions.py`).

Commands use them directly, so that they also work while the daemon is stopped.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

SESSIONS_FILE: Final = "phones.json"
CERTIFICATE_FILE: Final = "phones.pem"


def read_phone_port(home: Path) -> int | None:
    """Return the port at which the daemon serves phones, or None if access is off."""
    try:
        stored = json.loads((home / SESSIONS_FILE).read_bytes())
        return int(stored["port"])
    except OSError, ValueError, KeyError, TypeError:
        return None


def delete_phone_files(home: Path) -> None:
    """Delete the sessions and the certificate, so that the next start opens no port."""
    (home / SESSIONS_FILE).unlink(missing_ok=True)
    (home / CERTIFICATE_FILE).unlink(missing_ok=True)
