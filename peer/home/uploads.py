"""Storage of data files uploaded through the web page. They keep their names and are readable only
by the owner.

An upload is written to a temporary folder and moved into place once it is complete and has been
validated. The next upload removes anything left by a crash.
"""

from __future__ import annotations

import errno
import os
import re
import secrets
import shutil
import unicodedata
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from ..tabular.io.source_spec import Source
from ..text.errors import ControlError, Exit
from .atomic_files import (
    TEMPORARY_SUFFIX,
    inherit_owner,
    make_private_folder,
    replace_file,
    require_free_space,
    sync_file,
    sync_folder,
)

FOLDER: Final = "dropped"
"""Name of the upload folder inside the home. It must hold nothing else, because unused files in it
are deleted.
"""

MAX_BYTES: Final = 256 * 1024 * 1024
"""Maximum upload size, equal to the limit for data files given by path
(`peer/tabular/io/file_validation.py`).
"""

MAX_NAME_BYTES: Final = 200
"""Maximum file name length in bytes. File systems allow 255, and some are reserved for a suffix
such as " (2)".
"""

FORBIDDEN_CHARACTERS: Final = re.compile(r'[\x00-\x1f\x7f<>:"/\\|?*#]+')
"""Characters that some system forbids in file names, plus #, which introduces a sheet name."""


class TooLarge(ControlError):
    """An upload exceeds MAX_BYTES."""

    def __init__(self, name: str) -> None:
        sentence = f"{name[:MAX_NAME_BYTES]} is larger than {MAX_BYTES // 2**20} MiB, the most that a file of rows may have."
        super().__init__(sentence, "leave out rows or columns", Exit.USAGE)


class PendingUpload:
    """A data file being uploaded through the web page, held in a temporary folder.

    Call `write` for each chunk and then `finish`, followed by `commit` to keep the file or
    `discard` to delete it.
    """

    def __init__(self, home: Path, name: str) -> None:
        """Create an owner-only temporary file to receive an upload called `name`. Raises
        ControlError on failure.
        """
        self._folder = home / FOLDER
        self._staging = self._folder / (secrets.token_hex(8) + TEMPORARY_SUFFIX)
        self.path = self._staging / sanitize_filename(name)
        self.destination = self._folder / self.path.name
        """The final path, unless a file that is still in use already has it."""
        self._size = 0
        self._file: BinaryIO | None = None
        try:
            make_private_folder(self._folder)
            make_private_folder(self._staging)
            descriptor = os.open(
                self.path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | getattr(os, "O_BINARY", 0), 0o600
            )
            self._file = os.fdopen(descriptor, "wb")
            inherit_owner(self.path, self._staging)
        except OSError as error:
            self.discard()
            raise _storage_error(error) from None

    def write(self, chunk: bytes) -> None:
        """Append a chunk. Raises ControlError if the upload is too large or the write fails."""
        self._size += len(chunk)
        if self._size > MAX_BYTES:
            raise TooLarge(self.path.name)
        assert self._file is not None
        try:
            require_free_space(self._staging, len(chunk))
            self._file.write(chunk)
        except OSError as error:
            raise _storage_error(error) from None

    def finish(self) -> None:
        """Flush the completed upload to disk and close it. Raises ControlError on failure."""
        assert self._file is not None
        try:
            self._file.flush()
            sync_file(self._file.fileno())
            self._file.close()
        except OSError as error:
            raise _storage_error(error) from None

    def commit(self, used: Collection[Path]) -> Path:
        """Move the uploaded file from its temporary folder to the uploads folder, and return its
        new path.

        `used` lists the data files that are still in use and must not be overwritten. On a clash
        with one, the new name gets a numeric suffix.
        """
        destination, count = self.destination, 2
        while destination in used:
            destination = self._folder / f"{self.path.stem} ({count}){self.path.suffix}"
            count = count + 1
        try:
            replace_file(self.path, destination)
            sync_folder(self._folder)
        except OSError as error:
            raise _storage_error(error) from None
        return destination

    def discard(self) -> None:
        """Delete the upload's temporary folder, including the file unless it has been moved to
        permanent storage.
        """
        if self._file is not None:
            with suppress(OSError):  # A failed flush does not matter for discarded data.
                self._file.close()
        shutil.rmtree(self._staging, ignore_errors=True)


def delete_unused_uploads(home: Path, used: Collection[Path]) -> None:
    """Delete incomplete uploads and all uploaded data files except those in `used`, the paths that
    are still in use as data sources.
    """
    for path in (home / FOLDER).glob("*"):
        if path.is_dir():
            shutil.rmtree(path, ignore_errors=True)
        elif path not in used:
            # On Windows, a file that another program has open stays until the next call.
            with suppress(PermissionError):
                path.unlink(missing_ok=True)


def sanitize_filename(name: str) -> str:
    """Sanitize and shorten a file name so that it is valid on every system."""
    text = (
        FORBIDDEN_CHARACTERS.sub(
            "-", unicodedata.normalize("NFC", name).encode(errors="replace").decode()
        ).strip(" .")
        or "rows"
    )
    stem, dot, suffix = text.rpartition(".")
    stem, suffix = (stem, dot + suffix) if stem and len(suffix.encode()) < 16 else (text, "")
    return stem.encode()[: MAX_NAME_BYTES - len(suffix.encode())].decode(errors="ignore") + suffix


def _storage_error(error: OSError) -> ControlError:
    if error.errno in (errno.ENOSPC, getattr(errno, "EDQUOT", None)):
        return ControlError(
            "There is not enough room on this device for the file.",
            "make room on the disk",
            Exit.FAILED,
        )
    return ControlError(
        f"The file cannot be kept here: {error.strerror or error}.", None, Exit.FAILED
    )


def is_upload(home: Path, source: str) -> bool:
    """Return True if a source is a stored upload rather than the owner's original."""
    return Source.parse(source).path.parent == home / FOLDER
