"""The lasting bearer tokens with which other programs ask for the predictions of one task.

Each is a file that is named after the id of the task's first revision. The daemon reads the files
for each such request, so a renewal or a revocation takes effect at once.
"""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from .atomic_files import make_private_folder, write_atomic

FOLDER: Final = "prediction-tokens"

MIN_LENGTH: Final = 16
"""Minimum length in characters, so that an emptied file admits nobody."""


def get_token_path(home: Path, first_id: bytes) -> Path:
    return home / FOLDER / first_id.hex()


def create_token(path: Path) -> None:
    """Write a new token, which replaces any earlier one. Raises OSError."""
    make_private_folder(path.parent)
    write_atomic(path, secrets.token_urlsafe(32).encode())


def list_token_paths(home: Path) -> list[Path]:
    """Return the file of each token, which is named after its task."""
    return sorted((home / FOLDER).glob("[0-9a-f]" * 64))


def delete_tokens(home: Path, task_ids: Collection[str]) -> bool:
    """End the tokens of some tasks, and return True if there was one. Raises OSError."""
    paths = [path for path in list_token_paths(home) if path.name in task_ids]
    for path in paths:
        path.unlink(missing_ok=True)
    return bool(paths)


def find_token_task(home: Path, token: bytes) -> str | None:
    """Return the id of the task for which a token is valid, or None."""
    for path in list_token_paths(home):
        with suppress(OSError):
            if len(token) >= MIN_LENGTH and hmac.compare_digest(token, path.read_bytes().strip()):
                return path.name
    return None
