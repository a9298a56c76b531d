"""Diagnosis of why a daemon exited, based on free disk space, its log and leftover files.

Any command may import this module, so like `api_client.py` it uses only the standard library.
"""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path
from typing import Final

MIN_FREE_BYTES: Final = 4 * 1024 * 1024
"""Free space below which the disk counts as full. The database, log and control.json need about a
megabyte at startup.
"""

LOG_TAIL_BYTES: Final = 4096
"""Number of bytes read from the end of the log, enough for a one-line error."""

STALE_LOG_S: Final = 60.0
"""A log this much older than the database is stale: the latest run was in a terminal and printed
its error there.
"""


def diagnose_exit(home: Path) -> tuple[str, str] | None:
    """Return the reason for the daemon's exit and a suggested fix, or None if it stopped normally
    or the cause is unknown.

    The reason completes the sentence "The daemon is not running: ".
    """
    try:
        if shutil.disk_usage(home).free < MIN_FREE_BYTES:
            return f"the disk is full at {home}", "make room there, then chinwag start"
        if (entry := _read_last_error(home)) is not None:
            return entry
    except OSError:
        return None
    if (home / "control.json").exists():  # The daemon removes this file unless it is killed.
        return "it was killed, possibly for lack of memory or by a power failure", "chinwag start"
    return None


def _read_last_error(home: Path) -> tuple[str, str] | None:
    """Return the error and suggested fix from the last log line, or None if the log is stale or
    does not end with an error.
    """
    log, database = home / "daemon.log", home / "state.db"
    if not log.exists() or (
        database.exists() and log.stat().st_mtime < database.stat().st_mtime - STALE_LOG_S
    ):
        return None
    with log.open("rb") as file:
        file.seek(max(0, os.fstat(file.fileno()).st_size - LOG_TAIL_BYTES))
        lines = file.read().decode("utf-8", "replace").strip().splitlines()
    try:
        entry = json.loads(lines[-1])
        return str(entry["error"]).rstrip("."), str(entry.get("next") or "chinwag start")
    except IndexError, ValueError, KeyError, TypeError:
        return None
