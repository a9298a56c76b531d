"""Replacement of a file outside the home folder, which keeps everything but its content.

The new content is complete and flushed before the old file is touched. It then takes the file's
place by a rename. If that would lose a hard link or the owner, it is copied into the file instead.
`OutputWriter` decides whether a file may be replaced at all.
"""

from __future__ import annotations

import errno
import os
import shutil
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO

from ..home.atomic_files import flush_file, inherit_owner, open_temporary, replace_file, sync_folder


def find_descriptor(path: Path) -> int | None:
    """Return the inherited descriptor that a path such as /dev/stdout or /dev/fd/3 stands for."""
    numbers = [int(path.name)] if path.parent.name == "fd" and path.name.isdecimal() else [1, 2]
    for number in numbers:
        with suppress(OSError):
            status = os.fstat(number)
            # On Windows, all pipes and devices have the inode 0.
            if status.st_ino and os.path.samestat(status, path.stat()):
                return number
    return None


def is_stream(path: Path) -> bool:
    """Return True for a pipe, a device or a redirected descriptor, which must not be replaced."""
    return find_descriptor(path) is not None or (path.exists() and not path.is_file())


@contextmanager
def open_replacement(path: Path, mode: int = 0o666) -> Iterator[IO[bytes]]:
    """Yield a file whose content replaces that of `path`, unless the block raises an exception.

    A new file gets `mode`, less what the umask or the folder's default ACL denies. Raises OSError.
    """
    if is_stream(path):
        # Opening a redirected descriptor by its name would truncate a file that it appends to.
        descriptor = find_descriptor(path)
        with open(path if descriptor is None else os.dup(descriptor), "wb") as stream:
            yield stream
        return
    target = Path(os.path.realpath(path))
    folder = target.parent
    if target.exists() and not os.access(target, os.W_OK):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
    if target.exists() and not os.access(folder, os.W_OK):
        folder = Path(tempfile.gettempdir())
    with open_temporary(path, folder, 0o600 if target.exists() else mode) as file:
        yield file
        flush_file(file)
        file.close()
        if not target.exists():
            inherit_owner(Path(file.name), folder)
            replace_file(Path(file.name), target)
        elif not _try_rename(Path(file.name), target):
            _copy_into(Path(file.name), target)
    with suppress(OSError):  # The file is complete, and not every folder can be opened or flushed.
        sync_folder(target.parent)


def replace_files(files: Mapping[Path, bytes], mode: int = 0o666) -> None:
    """Write files that belong together, and then replace the old ones in the given order.

    A full disk therefore leaves all of the old files. Raises OSError.
    """
    with ExitStack() as stack:
        for path, content in reversed(list(files.items())):
            file = stack.enter_context(open_replacement(path, mode))
            file.write(content)
            file.flush()


def _try_rename(source: Path, target: Path) -> bool:
    """Give a file the owner, mode and name of `target`. Return False if that is impossible, as for
    another account's file or a mount point, or if `target` has further names.
    """
    status = target.stat()
    if status.st_nlink > 1:
        return False
    try:
        if sys.platform != "win32":
            os.lchown(source, status.st_uid, status.st_gid)
        shutil.copystat(target, source)  # This includes access control lists, but also the times.
        os.utime(source)
        replace_file(source, target)
    except OSError:
        return False
    return True


def _copy_into(source: Path, target: Path) -> None:
    """Overwrite a file in place. It grows first, so that a full disk costs no old byte."""
    old_size = target.stat().st_size
    with source.open("rb") as content:
        content.seek(old_size)
        try:
            with target.open("ab") as file:
                shutil.copyfileobj(content, file)
                flush_file(file)
        except BaseException:
            os.truncate(target, old_size)
            raise
        content.seek(0)
        with target.open("r+b") as file:
            shutil.copyfileobj(content, file)
            file.truncate()
            flush_file(file)
