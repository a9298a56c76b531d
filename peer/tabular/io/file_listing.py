"""Discovery of the data files in a folder, a glob pattern or an archive."""

from __future__ import annotations

import fnmatch
import glob
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

TABLE_NAME: Final = re.compile(
    r".*\.(csv|tsv|tab|dat|data|jsonl|ndjson|parquet|xls[xmb]?|ods|z?sav|dta|sas7bdat|xpt|gz|zip)",
    re.IGNORECASE,
)
TEXT_NAME: Final = re.compile(r".*\.(txt|log|json)", re.IGNORECASE)
"""Names of data files in a folder or archive. The second kind counts only if the first is absent,
since it may be documentation.
"""

LOCK_NAME: Final = re.compile(
    r"(~\$|\.~lock\.|\._|~syncthing~).*|.*(\.(lock|lck|swp|tmp|part|crdownload)|-wal|-shm|-journal)"
)
"""Names of the files that office programs, editors, databases and downloads keep beside a file
while they work on it.
"""

GLOB_SYNTAX: Final = re.compile(r"[*?]|\[.+\]")


@dataclass(frozen=True, slots=True)
class FileListing:
    """The entries of a folder or pattern, each in one of three lists in natural order.

    `temporary` holds the lock files and hidden files. `others` holds the subfolders and the files
    whose names do not suggest a table.
    """

    files: list[Path]
    temporary: list[Path]
    others: list[Path]


def select_table_names(names: list[str]) -> list[str]:
    """Return the names in a folder or archive that look like data files, without hidden files and
    lock files.
    """
    visible = [name for name in names if not _is_temporary(name)]
    return list(filter(TABLE_NAME.fullmatch, visible)) or list(filter(TEXT_NAME.fullmatch, visible))


def list_entries(path: Path) -> FileListing | None:
    """Classify the entries of a folder or glob pattern. Return None if the path is neither. Raises
    OSError.
    """
    if os.path.isdir(path):
        names = [str(entry) for entry in path.iterdir()]
        selected = set(select_table_names(names))
    elif GLOB_SYNTAX.search(str(path)) and not os.path.exists(path):
        names = glob.glob(str(path))
        # A pattern that itself asks for names such as *.part gets them.
        is_explicit = LOCK_NAME.fullmatch(path.name) is not None
        selected = {
            name for name in names if is_explicit or not LOCK_NAME.fullmatch(os.path.basename(name))
        }
    else:
        return None
    listing = FileListing([], [], [])
    for name in sorted(names, key=_pad_numbers):
        if name in selected and os.path.isfile(name):
            listing.files.append(Path(name))
        elif _is_temporary(name):
            listing.temporary.append(Path(name))
        else:
            listing.others.append(Path(name))
    return listing


def list_files(path: Path) -> list[Path] | None:
    """Return the data files of a folder or glob pattern in natural order, or None if the path is
    neither. Raises OSError.
    """
    listing = list_entries(path)
    return None if listing is None else listing.files


def name_files(files: Sequence[Path]) -> dict[Path, str]:
    """Return a distinct name for each file of a folder, or of a pattern that may span folders."""
    has_one_folder = len({file.parent for file in files}) == 1
    return {file: file.name if has_one_folder else str(file) for file in files}


def would_list(path: Path, new: Path) -> bool:
    """Return True if a file, folder or pattern would include a file that does not exist yet. `new`
    must be absolute and free of links.
    """
    real = Path(os.path.realpath(path))
    if real == new.parent:
        names = [new.name, *(os.listdir(real) if real.is_dir() else ())]
        return new.name in select_table_names(names)
    if not GLOB_SYNTAX.search(str(path)) or os.path.exists(path):
        return real == new
    # A wildcard can match a link to a folder, or a folder that is created with the file.
    folders = [os.path.realpath(folder) for folder in glob.glob(str(path.parent))]
    is_inside = str(new.parent) in folders or new.match(str(real))
    return is_inside and fnmatch.fnmatch(new.name, path.name) and not _is_temporary(new.name)


def measure_text_size(path: Path) -> int:
    """Return the size of a file in bytes, or of its content if it is compressed with gzip. Raises
    OSError.
    """
    with path.open("rb") as file:
        is_compressed = file.read(2) == b"\x1f\x8b"
        size_bytes = file.seek(0, os.SEEK_END)
        if not is_compressed or size_bytes < 4:
            return size_bytes
        file.seek(-4, os.SEEK_END)
        return int.from_bytes(file.read(4), "little")


def _is_temporary(path: str) -> bool:
    name = os.path.basename(path)
    return name.startswith(".") or LOCK_NAME.fullmatch(name) is not None


def _pad_numbers(name: str) -> str:
    return re.sub(r"\d+", lambda digits: digits[0].zfill(20), name)
