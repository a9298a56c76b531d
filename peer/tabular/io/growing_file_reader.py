"""Reading of a fixed-length prefix of a file that may still be growing.

A logger can append at any time, so a file may end in the middle of a line or character. This module
hides that from `table.py` and also presents a converted source as a stream of text.
"""

from __future__ import annotations

import codecs
import io
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from .file_listing import list_entries
from .formats.conversion_to_csv import ConvertedText
from .formats.file_formats import load_converted
from .source_spec import Source

CHUNK_BYTES: Final = 1024 * 1024
"""Size of one read, and therefore the interval between progress reports."""

MAX_TAIL_BYTES: Final = 4 * 1024 * 1024
"""Bytes searched for the last newline: the longest allowed line in the widest encoding."""

ProgressCallback = Callable[[float], None]
"""Callback that receives the fraction of the file read so far."""


def throttle_progress(on_progress: ProgressCallback) -> ProgressCallback:
    """Wrap a progress callback to fire only at 10% steps. Completion is omitted, so small files
    report nothing.
    """
    before = 0

    def report(fraction: float) -> None:
        nonlocal before
        now = int(fraction * 10)
        if now != before and 0 < now < 10:
            on_progress(now / 10)
        before = now

    return report


def open_prefix(
    path: Path,
    end: int,
    on_progress: ProgressCallback | None = None,
    converted: ConvertedText | None = None,
) -> io.BufferedReader:
    """Open a stream over the first `end` bytes of a file, ignoring anything appended later.

    For a non-text source such as a workbook, read its text conversion. Raises OSError.
    """
    file = path.open("rb", buffering=0) if converted is None else io.BytesIO(converted.text)
    return io.BufferedReader(_PrefixReader(file, end, on_progress), CHUNK_BYTES)


class _PrefixReader(io.RawIOBase):
    def __init__(
        self, file: io.RawIOBase | io.BytesIO, end: int, on_progress: ProgressCallback | None
    ) -> None:
        self._file = file
        self._left, self._end, self._on_progress = end, end, on_progress

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        with memoryview(buffer) as view:
            count = self._file.readinto(view[: self._left]) or 0
        self._left -= count
        if self._on_progress is not None:
            self._on_progress(1.0 - self._left / self._end)
        return count

    def close(self) -> None:
        self._file.close()
        super().close()


def last_line_end(path: Path, size: int) -> int:
    """Return the offset after the last newline in the first `size` bytes, or `size` if there is
    none. Raises OSError.
    """
    with path.open("rb") as file:
        start = file.read(2) or b""
        encoding = {codecs.BOM_UTF16_LE: "utf-16-le", codecs.BOM_UTF16_BE: "utf-16-be"}.get(
            start, "ascii"
        )
        begin = max(size - MAX_TAIL_BYTES, 0) & ~1
        file.seek(begin)
        tail = file.read(size - begin) or b""
    end = max(_after_last(tail, newline.encode(encoding)) for newline in "\n\r")
    return begin + end if end else size


def has_unterminated_line(source: Source) -> bool:
    """Return True if data follows the file's last newline, for example because a row is still being
    written.

    Of a folder or pattern, only the newest file that is not empty is checked.
    """
    try:
        listing = list_entries(source.path)
        if listing is not None:
            written = [file for file in listing.files if file.stat().st_size]
            if not written:
                return False
            newest = max(written, key=lambda file: file.stat().st_mtime_ns)
            source = replace(source, location=str(newest))
        path = source.path
        size = path.stat().st_size
        return load_converted(source) is None and last_line_end(path, size) < size
    except OSError, ValueError, RuntimeError:
        return False


def _after_last(tail: bytes, end: bytes) -> int:
    """Return the offset just past the last encoded newline (`end`) in the bytes `tail`, or 0 if
    there is none.

    UTF-16 newlines match only at even offsets.
    """
    at = tail.rfind(end)
    while at > 0 and at % len(end):
        at = tail.rfind(end, 0, at + len(end) - 1)
    return at + len(end) if at >= 0 else 0
