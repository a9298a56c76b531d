"""The one lock under which the daemon, the trainer and commands change an owner's settings.

A writer takes it, reads the latest state, and writes before it lets go. No table is read and
nothing is awaited meanwhile, so waits are short.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Final

from .atomic_files import make_private_folder
from .file_locks import acquire_file_lock

LOCK_FILE: Final = "datasets.lock"

LOCK_TIMEOUT_S: Final = 30.0
"""Seconds for which a writer waits for another one."""

_locked_home: ContextVar[Path | None] = ContextVar("locked_home", default=None)


@contextmanager
def lock_settings(home: Path) -> Iterator[None]:
    """Keep other processes and threads from changing the settings. Calls may be nested.

    Raises OSError if the lock cannot be taken.
    """
    if _locked_home.get() == home:
        yield
        return
    make_private_folder(home)
    try:
        lock = acquire_file_lock(home / LOCK_FILE, LOCK_TIMEOUT_S)
    except sqlite3.Error as error:
        raise OSError(f"{home / LOCK_FILE} cannot be locked: {error}") from None
    with closing(lock), _locked_home.set(home):
        yield
