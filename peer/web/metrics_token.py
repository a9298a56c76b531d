"""The bearer token with which a monitoring system reads `/metrics`. It survives restarts, and no
other route accepts it.
"""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import Final

from ..home.atomic_files import write_atomic
from ..text.errors import ControlError, Exit

FILE: Final = "metrics-token"

MIN_LENGTH: Final = 16
"""Minimum length in characters of a token that the owner supplies. Guesses are not rate-limited."""


def load_metrics_token(home: Path) -> bytes:
    """Return the token of a home folder, and create it if there is none. Raises ControlError if the
    file is unusable.
    """
    path = home / FILE
    try:
        if not path.exists() or not path.stat().st_size:
            write_atomic(path, secrets.token_urlsafe(32).encode())
        token = path.read_bytes().strip()
    except OSError as error:
        raise ControlError(
            f"{path} cannot be used: {error.strerror}.",
            "check its permissions and the disk space",
            Exit.FAILED,
        ) from None
    if len(token) < MIN_LENGTH:
        raise ControlError(
            f"The token in {path} has fewer than {MIN_LENGTH} characters.",
            "delete the file to get a new one",
            Exit.USAGE,
        )
    return token
