"""The classes of the decision thresholds for which the owner has named none.

They are kept out of config.toml, because a release refuses that whole file for one unknown key. An
earlier release still serves the Python API after an update, and takes over after a rollback.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from .atomic_files import write_atomic
from .settings_lock import lock_settings

FILE_NAME: Final = "threshold-classes.json"


def load_threshold_classes(home: Path) -> dict[str, str]:
    """Return the classes by their tasks' keys in config.toml. Lost ones are inferred again."""
    try:
        return msgspec.json.decode((home / FILE_NAME).read_bytes(), type=dict[str, str])
    except OSError, ValueError, msgspec.DecodeError:
        return {}


def save_threshold_class(home: Path, key: str, positive: str | None) -> None:
    """Store the class of one task, or delete it if `positive` is None. Raises OSError."""
    with lock_settings(home):
        classes = {**load_threshold_classes(home), key: positive}
        kept = {task: label for task, label in classes.items() if label is not None}
        write_atomic(home / FILE_NAME, msgspec.json.encode(kept))
