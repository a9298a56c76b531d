"""The `Source` type, which says where a table is and how it is laid out, and its text form
`visits.xlsx#2026#carry=record_id`.

A source is a file, folder or glob pattern. It may be followed by a part (a sheet, database table or
archive member) and by layout options. One string therefore describes a table completely, in
config.toml, the REST API and scenario files alike. That string is parsed once, where it enters the
reader.
"""

from __future__ import annotations

import csv
import hashlib
import io
import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

from .file_listing import list_files, would_list

OPTION: Final = re.compile(
    r"#(encoding|codepage|files|totals|header|like|names|newest|pivot|carry|reading)=([^#/]*)$"
)

BUNDLED_PREFIX: Final = "sklearn:"

TOO_FEW_ROWS: Final = "too-few-rows"
"""The cause in the message of an `EmptyTable`. The daemon needs it without the readers."""

FileStamp = tuple[int, int, int]
"""The latest modification time in nanoseconds, the total size in bytes, and a digest of each file's
name, size, inode and times. Copying with `cp -p` or `rsync -t` may change only the digest.
"""


@dataclass(frozen=True, slots=True)
class Source:
    """The location and layout of a table. `str(source)` gives the text that `parse` reads.

    Attributes
    ----------
    location : str
        A file, folder or glob pattern as the user wrote it, or `sklearn:NAME`.
    part : str, optional
        The sheet, database table or archive member.
    layout : mapping of str to str
        The options "encoding", "codepage", "files", "totals", "header", "pivot" and "carry", where
        they are given. The trainer adds the dataset's "encoding", "names", the header for files
        that lack one, and "newest", the number of bytes to read from the end of a log that exceeds
        the size limit. A new file that inherits a dataset's layout has that dataset's id as "like"
        until it is checked.
    reading : str
        The encoded record of how the dataset is read (see `reading.py`), if there is one.
    """

    location: str
    part: str | None = None
    layout: Mapping[str, str] = field(default_factory=dict)
    reading: str = field(default="", repr=False)

    @staticmethod
    def parse(source: SourceLike) -> Source:
        """Parse the text form of a source. A `Source` is returned unchanged.

        A file name may itself contain "#", so the file system decides where the part begins.
        """
        if isinstance(source, Source):
            return source
        text, layout = _split_layout(str(source))
        reading = layout.pop("reading", "")
        if "#" not in text or os.path.exists(os.path.expanduser(text)):
            return Source(text, None, layout, reading)
        for at in range(len(text) - 1, 0, -1):
            if text[at] == "#" and _can_have_part(text[:at], text[at + 1 :]):
                return Source(text[:at], text[at + 1 :], layout, reading)
        return Source(text, None, layout, reading)

    def __str__(self) -> str:
        return self.spelling + format_selector(None, {"reading": self.reading})

    @property
    def spelling(self) -> str:
        """The text form without the record of the reading, as commands and settings quote it."""
        return self.location + format_selector(self.part, self.layout)

    @property
    def is_bundled(self) -> bool:
        """True for a dataset that comes with scikit-learn and has no file."""
        return self.location.startswith(BUNDLED_PREFIX)

    @property
    def newest_bytes(self) -> int | None:
        """The number of bytes to read from the end of the source, or None to read all of it."""
        option = self.layout.get("newest", "")
        return int(option) if option.isdecimal() else None

    @property
    def path(self) -> Path:
        return Path(os.path.expanduser(self.location))

    @property
    def label(self) -> str:
        """The short name that messages use, such as `visits.xlsx#2026`."""
        text = self.location + format_selector(self.part, {})
        return Path(text).name or text

    def select(self, selector: str) -> Source:
        """Return the source with the part and the layout options in `selector`, such as
        `2026#header=3`. The others are kept.
        """
        part, layout = _split_layout(selector)
        return replace(self, part=part or self.part, layout={**self.layout, **layout})

    def includes(self, file: Path) -> bool:
        """Return True if the source reads `file` under any name, or would if the file existed."""
        if not file.exists():
            return would_list(self.path, Path(os.path.realpath(file)))
        files = list_files(self.path) or [self.path]
        return any(os.path.isfile(each) and _is_same_file(each, file) for each in files)

    def stat(self) -> FileStamp | None:
        """Return a stamp that changes with the source's files, or None if it has none."""
        try:
            files = list_files(self.path) or [self.path]
            stats = [file.stat() for file in files]
            versions = [
                (file.name, stat.st_size, stat.st_ino, stat.st_mtime_ns, stat.st_ctime_ns)
                for file, stat in zip(files, stats, strict=True)
            ]
            # SQLite appends new rows to a write-ahead log and leaves the database file unchanged
            # until a checkpoint. Even a reader alters the log's change time, so it is not hashed.
            log = f"{self.path}-wal"
            if os.path.isfile(log) and os.path.getsize(log):
                stats.append(os.stat(log))
        except OSError, ValueError:
            return None
        digest = hashlib.sha256(repr(versions).encode()).digest()
        return (
            max(stat.st_mtime_ns for stat in stats),
            sum(stat.st_size for stat in stats),
            int.from_bytes(digest[:7], "big"),
        )


SourceLike = Source | str | Path
"""A source, or its text form."""


def _is_same_file(first: Path, second: Path) -> bool:
    """Return True for two names of one file. FUSE gives each spelling of a name its own inode, so
    names that differ only in case are compared by their size and modification time.
    """
    spellings = {os.path.realpath(each).casefold() for each in (first, second)}
    versions = {(status.st_size, status.st_mtime_ns) for status in (first.stat(), second.stat())}
    return first.samefile(second) or len(spellings) == len(versions) == 1


def format_selector(part: str | None, layout: Mapping[str, str | None]) -> str:
    """Return the text that follows a source's location, such as `#2026#header=3`. Empty options are
    left out.
    """
    text = "" if part is None else f"#{part}"
    for name, value in sorted(layout.items()):
        if value:
            text += f"#{name}={quote(value, safe=', ()')}"
    return text


def split_names(text: str) -> list[str]:
    """Split a comma-separated list of column names, in which names with commas are quoted."""
    return [name.strip() for name in next(csv.reader([" ".join(text.splitlines())]), [])]


def join_option_names(names: Iterable[str]) -> str:
    """Return the text that `split_names` splits into these names."""
    text = io.StringIO()
    csv.writer(text, lineterminator="").writerow(names)
    return text.getvalue()


def stat_source(source: SourceLike) -> FileStamp | None:
    """Return a stamp that changes with a source's files, or None if it has none."""
    return Source.parse(source).stat()


def _split_layout(text: str) -> tuple[str, dict[str, str]]:
    """Split the trailing layout options from a text. If an option is repeated, the last value
    applies.
    """
    layout: dict[str, str] = {}
    while match := OPTION.search(text):
        layout.setdefault(match[1], unquote(match[2]))
        text = text[: match.start()]
    return text, layout


def _can_have_part(location: str, part: str) -> bool:
    """Return True if `location` is a file, or a folder or pattern whose files could each have this
    part.
    """
    path = Path(os.path.expanduser(location))
    if os.path.isfile(path):
        return True
    try:
        return "/" not in part and bool(list_files(path))
    except OSError, ValueError:
        return False
