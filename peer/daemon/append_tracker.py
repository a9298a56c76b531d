"""Detection of whether a dataset's files have only been appended to, at a cost that does not grow
with them.

The tracker keeps a checksum of each block of each text file. When a file grows, its last known
block is checked at once, which reveals every edit that has moved any text. A file that was
replaced, as editors do, is checked in full. That leaves text that was overwritten in place while
the file grew or kept its date. A sweep over the other blocks finds it, at a limited rate.
"""

from __future__ import annotations

import codecs
import os
import time
import zlib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import BinaryIO, Final

from protocol.light_dataclasses import dataclass

from ..tabular.io.file_listing import list_files, measure_text_size
from ..tabular.io.source_spec import Source

BLOCK_BYTES: Final = 64 * 1024

SWEEP_BLOCKS: Final = 320
SWEEP_PERIOD_S: Final = 60.0
"""The sweep checks this many blocks per period. They hold 21 MB, about a year of readings at one a
minute.
"""


@dataclass(frozen=True, slots=True)
class LogState:
    """The state of a dataset's files. Between two states with the same `generation`, text was
    appended and nothing else has changed.

    `sizes` holds the size of each file in bytes, and `text_bytes` their total after decompression.
    `binary_bytes` is the part of that total whose lines are not counted.
    """

    generation: object
    n_lines: int
    sizes: Mapping[Path, int]
    text_bytes: int
    binary_bytes: int


class _TrackedFile:
    """The checksums of a file as it was when it had `status`. A binary file has none. All methods
    raise OSError.
    """

    def __init__(self, path: Path, status: os.stat_result) -> None:
        self.status = status
        self.text_bytes = measure_text_size(path)
        self.is_text = True
        self.n_lines = 0
        self.n_unswept = 0
        """The number of blocks that the sweep has yet to check since the file last changed."""
        self._checksums: list[int] = []
        self._next_block = 0
        self._checked_bytes = 0
        with path.open("rb") as file:
            self._extend(file, status.st_size)

    def follow(self, path: Path, status: os.stat_result) -> bool:
        """Take in the text that was appended to the file. Return False if it has changed in any
        other way.
        """
        is_replaced = status.st_ino != self.status.st_ino
        if status.st_size == self.status.st_size:
            is_same = not is_replaced and status.st_mtime_ns == self.status.st_mtime_ns
            if status.st_ctime_ns != self.status.st_ctime_ns:
                # The file was renamed, or overwritten by a program that restored its date.
                self.n_unswept = len(self._checksums)
            self.status = status
            return is_same
        if status.st_size < self.status.st_size or not self.is_text:
            return False
        blocks = range(len(self._checksums))
        # The last block may hold only a few bytes, which could match by chance.
        checked = blocks if is_replaced else blocks[-2:]
        with path.open("rb") as file:
            if not all(self._is_intact(file, block) for block in checked):
                return False
            self._extend(file, status.st_size)
        self.status = status
        self.text_bytes = status.st_size
        self.n_unswept = 0 if is_replaced else len(self._checksums)
        return self.is_text

    def sweep(self, path: Path, n_blocks: int) -> bool:
        """Check the next `n_blocks` blocks, and return True if they are unchanged."""
        with path.open("rb") as file:
            for _ in range(n_blocks):
                if not self._is_intact(file, self._next_block):
                    return False
                self._next_block = (self._next_block + 1) % len(self._checksums)
                self.n_unswept -= 1
        return True

    def _is_intact(self, file: BinaryIO, block: int) -> bool:
        start = block * BLOCK_BYTES
        file.seek(start)
        content = file.read(min(BLOCK_BYTES, self._checked_bytes - start))
        return zlib.crc32(content) == self._checksums[block]

    def _extend(self, file: BinaryIO, size_bytes: int) -> None:
        file.seek(self._checked_bytes)
        while self._checked_bytes < size_bytes:
            filled_bytes = self._checked_bytes % BLOCK_BYTES
            content = file.read(min(BLOCK_BYTES - filled_bytes, size_bytes - self._checked_bytes))
            if not content:
                raise OSError("the file was truncated while it was read")
            if not self._checked_bytes and _is_binary(content):
                self.is_text = False
                return
            if not filled_bytes:
                self._checksums.append(0)
            self._checksums[-1] = zlib.crc32(content, self._checksums[-1])
            self._checked_bytes += len(content)
            self.n_lines += content.count(b"\n")


class AppendTracker:
    """Follows the files at one location for all tasks that read them. Renaming a file, or adding a
    text file, counts as appending.
    """

    def __init__(self, source: Source, clock: Callable[[], float] = time.monotonic) -> None:
        self._path = source.path
        self._clock = clock
        self._files: dict[Path, _TrackedFile] = {}
        self._generation = object()
        self._sweep_budget = float(SWEEP_BLOCKS)
        self._swept_at = clock()

    def refresh(self) -> LogState:
        """Look at the files again, and return their state. Unreadable files count as absent."""
        try:
            is_appended = self._follow_files()
            is_appended &= self._sweep()
        except OSError, ValueError:
            is_appended = not self._files
            self._files = {}
        if not is_appended:
            self._generation = object()
        sizes = {path: file.status.st_size for path, file in self._files.items()}
        n_lines = sum(file.n_lines for file in self._files.values())
        text_bytes = sum(file.text_bytes for file in self._files.values())
        binary_bytes = sum(file.text_bytes for file in self._files.values() if not file.is_text)
        return LogState(self._generation, n_lines, sizes, text_bytes, binary_bytes)

    def _follow_files(self) -> bool:
        """Match the present files with the known ones, and return True if nothing but new text
        distinguishes them.
        """
        paths = list_files(self._path) or [self._path]
        statuses = {path: path.stat() for path in paths if path.is_file()}
        unmatched = dict(self._files)
        # Some file systems report no inodes.
        paths_by_inode = {
            file.status.st_ino: path for path, file in unmatched.items() if file.status.st_ino
        }
        matches = {}
        for path, status in statuses.items():
            earlier_path = paths_by_inode.get(status.st_ino)
            if earlier_path in unmatched:
                matches[path] = unmatched.pop(earlier_path)

        files = {}
        is_appended = True
        for path, status in statuses.items():
            known = matches.get(path) or unmatched.pop(path, None)
            if known is not None and known.follow(path, status):
                files[path] = known
                continue
            files[path] = _TrackedFile(path, status)
            if known is not None or not files[path].is_text:
                is_appended = False
        self._files = files
        return is_appended and not unmatched

    def _sweep(self) -> bool:
        """Check as many blocks of the grown files as the rate allows, and return True if they are
        unchanged.
        """
        now = self._clock()
        earned = SWEEP_BLOCKS * (now - self._swept_at) / SWEEP_PERIOD_S
        self._sweep_budget = min(self._sweep_budget + earned, SWEEP_BLOCKS)
        self._swept_at = now
        grown = {path: file for path, file in self._files.items() if file.n_unswept}
        if not grown:
            return True
        share = int(self._sweep_budget) // len(grown)
        is_intact = True
        for path, file in grown.items():
            n_blocks = min(file.n_unswept, share)
            self._sweep_budget -= n_blocks
            if not file.sweep(path, n_blocks):
                self._files[path] = _TrackedFile(path, path.stat())
                is_intact = False
        return is_intact


def _is_binary(start: bytes) -> bool:
    """Return True if a file begins like an archive, a workbook or a database. Later NUL bytes may
    be the trace of a power cut.
    """
    return b"\0" in start[:256] and not start.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
