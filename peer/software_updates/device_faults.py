"""The distinction between faults of the device and faults of a release.

A missing address, a busy port and a full or read-only disk would stop any release, and may clear by
themselves. They must therefore never cause a rollback.
"""

from __future__ import annotations

import errno
import os
import socket
import tempfile
from pathlib import Path
from typing import Final

from ..home.database import StoreFull
from ..text.exit_diagnosis import MIN_FREE_BYTES

DEVICE_ERRNOS: Final = (
    errno.EADDRINUSE,
    errno.EADDRNOTAVAIL,
    errno.EDQUOT,
    errno.ENOSPC,
    errno.EROFS,
)


def is_device_fault(error: BaseException, home: Path) -> bool:
    """Return True if a fault of the device led to `error`, or if `home` cannot be written."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, StoreFull | socket.gaierror):
            return True
        if isinstance(cause, OSError) and cause.errno in DEVICE_ERRNOS:
            return True
        cause = cause.__cause__ or cause.__context__
    return not has_room(home)


def has_room(folder: Path) -> bool:
    """Return True if the files that a daemon needs at its start could be written in `folder`.

    Unlike the free space, a trial also reveals a quota and a read-only disk.
    """
    try:
        with tempfile.TemporaryFile(dir=folder) as file:
            # A compressing file system would need no room for zeros.
            file.write(os.urandom(MIN_FREE_BYTES))
    except OSError:
        return False
    return True
