"""Exclusive locks between processes.

SQLite provides them on every platform, and releases them when their process is killed.
"""

from __future__ import annotations

import os
import sqlite3
from pathlib import Path

from .atomic_files import inherit_owner


class LockBusy(OSError):
    """Raised if another process holds a lock."""


def acquire_file_lock(path: Path, wait_s: float) -> sqlite3.Connection:
    """Lock a database file, and return the connection that holds the lock until it is closed.

    Raises LockBusy after `wait_s` seconds, and OSError or sqlite3.Error if the file is unusable.
    """
    lock = connect(path, wait_s)
    try:
        lock.execute("BEGIN EXCLUSIVE")
    except sqlite3.Error as error:
        lock.close()
        if error.sqlite_errorcode == sqlite3.SQLITE_BUSY:
            raise LockBusy(f"another process has locked {path.name}") from None
        raise
    return lock


def connect(path: Path, wait_s: float = 30.0) -> sqlite3.Connection:
    """Open a database, creating it with owner-only permissions if needed. `wait_s` is the timeout
    for locks held by others.

    An existing file is opened only through SQLite: POSIX locks belong to the process, so closing
    another descriptor would release them.
    """
    try:
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600))
        inherit_owner(path, path.parent)  # SQLite gives its other files the same owner.
    except FileExistsError:
        pass
    return sqlite3.connect(path, timeout=wait_s, isolation_level=None, check_same_thread=False)
