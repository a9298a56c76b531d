"""Atomic, durable file writes: write a temporary file, flush it, then rename it.

All private files outside the database (keys, settings, tensors, the control token) are written this
way. A reader sees either the old or the new content, and the permissions are never wider than
requested. What root creates in another account's folder belongs to that account.
"""

from __future__ import annotations

import errno
import os
import secrets
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import IO

TEMPORARY_SUFFIX = ".tmp"
"""Suffix of a file that is still being written. One left by a crash can be deleted."""

REPLACE_RETRY_DELAYS_S = (0.01, 0.04, 0.15, 0.3)
"""Waits between attempts to replace an open file on Windows. They outlast a brief read, and are
short because the caller is blocked.
"""

RESERVE_BYTES = 8 * 2**20
"""Disk space that no copy takes. It is twice the size at which the database's log is emptied."""

SMALL_FILE_BYTES = 2**16
"""A file up to this size may use the reserve, so that an owner can still change settings."""


def require_free_space(folder: Path, size_bytes: int) -> None:
    """Raise OSError if writing so many bytes in `folder` would leave less than the reserve."""
    if shutil.disk_usage(folder).free < size_bytes + RESERVE_BYTES:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(folder))


def make_folder(path: Path, mode: int = 0o777) -> None:
    """Create a folder with `mode` and any missing parents, so that they survive a power cut."""
    if path.is_dir():
        return
    missing = [path, *takewhile(lambda parent: not parent.exists(), path.parents)]
    for folder in reversed(missing):
        folder.mkdir(mode if folder == path else 0o777, exist_ok=True)
        # Root keeps a new home folder in a public place, whoever owns that place.
        if any(not parent.stat().st_mode & 0o077 for parent in folder.parents):
            inherit_owner(folder, folder.parent)
        with suppress(OSError):  # Not every folder can be opened or flushed.
            sync_folder(folder)
            sync_folder(folder.parent)


def make_private_folder(path: Path) -> None:
    """Create an owner-only folder and any missing parents, or restrict an existing folder where the
    file system allows it.
    """
    make_folder(path, 0o700)
    restrict_permissions(path, 0o700)


def make_private_file(path: Path) -> None:
    """Create an empty, owner-only file unless it exists."""
    path.touch(0o600)
    inherit_owner(path, path.parent)


def inherit_owner(path: Path, *references: Path) -> None:
    """If root runs this process, give `path` to the first other account that owns a reference."""
    if sys.platform == "win32" or os.geteuid() != 0:
        return
    for reference in references:
        with suppress(OSError):  # The reference is missing, or the file system has no owners.
            status = reference.stat()
            if status.st_uid != 0:
                os.lchown(path, status.st_uid, status.st_gid)
                return


def restrict_permissions(path: Path, mode: int) -> None:
    """Set the permissions to `mode` if they are wider. Do nothing where that is impossible (FAT,
    Windows shares, read-only disks).
    """
    if os.name == "posix" and path.stat().st_mode & 0o777 & ~mode:
        try:
            path.chmod(mode)
        except OSError as error:
            if error.errno not in (errno.EPERM, errno.EACCES, errno.EROFS):
                raise


def write_atomic(
    path: Path,
    data: bytes | list[bytes | memoryview],
    mode: int = 0o600,
    *,
    may_use_reserve: bool = False,
) -> None:
    """Replace a file atomically and durably. If writing raises OSError, the old file is intact and
    no temporary file remains. The files of the database `may_use_reserve`.
    """
    pieces = data if isinstance(data, list) else [data]
    with open_temporary(path, path.parent, mode) as file:
        size_bytes = sum(map(len, pieces))
        if size_bytes > SMALL_FILE_BYTES and not may_use_reserve:
            require_free_space(path.parent, size_bytes)
        for piece in pieces:
            file.write(piece)
        inherit_owner(Path(file.name), path.parent, path)
        flush_file(file)
        file.close()
        replace_file(Path(file.name), path)
    sync_folder(path.parent)


@contextmanager
def open_temporary(path: Path, folder: Path, mode: int) -> Iterator[IO[bytes]]:
    """Yield a new file in `folder` for the next content of `path`, and delete it unless the block
    renames it.
    """
    # Most file systems allow 255 bytes in a name, and `path` itself may use all of them.
    name = os.fsencode(path.name)[:200].decode(errors="ignore")
    temporary = folder / f"{name}.{secrets.token_hex(4)}{TEMPORARY_SUFFIX}"
    try:
        with open(temporary, "xb", opener=partial(os.open, mode=mode)) as file:
            yield file
    except OSError as error:
        # A failed write names no file, and the temporary name would mean nothing to the user.
        if error.errno and str(error.filename or temporary) == str(temporary):
            error.filename = str(path)
        raise
    finally:
        with suppress(OSError):
            temporary.unlink()


def replace_file(source: Path, target: Path | str) -> None:
    """Rename `source` to `target`. Windows refuses this while any program has the target open, so
    retry briefly there.
    """
    if sys.platform == "win32":
        for delay_s in REPLACE_RETRY_DELAYS_S:
            try:
                os.replace(source, target)
                return
            except PermissionError:
                time.sleep(delay_s)
    os.replace(source, target)


def sync_folder(path: Path) -> None:
    """Make renames in a folder durable. Windows has no such call and journals them itself."""
    if sys.platform == "win32":
        return
    folder = os.open(path, os.O_RDONLY)
    try:
        sync_file(folder)
    finally:
        os.close(folder)


def flush_file(file: IO[bytes]) -> None:
    """Flush a buffered file to stable storage."""
    file.flush()
    sync_file(file.fileno())


def sync_file(file: int) -> None:
    """Flush a file descriptor to stable storage.

    On macOS, fsync stops at the drive's cache, so F_FULLFSYNC is used where the file system
    supports it.
    """
    if sys.platform == "darwin":
        import fcntl

        try:
            fcntl.fcntl(file, fcntl.F_FULLFSYNC)
            return
        except OSError:
            pass
    os.fsync(file)
