"""The tasks that serve `auto` unless their owner has named a variant.

They are kept out of config.toml, because a release refuses that whole file for one unknown key. An
earlier release still serves the Python API after an update, and takes over after a rollback.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from .atomic_files import write_atomic

FILE_NAME: Final = "auto-tasks.json"


def load_auto_tasks(home: Path) -> set[str]:
    """Return the tasks' keys in config.toml. If they are lost, the shared models are served."""
    try:
        return msgspec.json.decode((home / FILE_NAME).read_bytes(), type=set[str])
    except OSError, ValueError, msgspec.DecodeError:
        return set()


def save_auto_tasks(home: Path, keys: set[str]) -> None:
    """Store the keys if they have changed. Raises OSError."""
    if keys != load_auto_tasks(home):
        write_atomic(home / FILE_NAME, msgspec.json.encode(sorted(keys)))
