"""Disposable copies of a folder, in which a program can read the original's files while its own output goes elsewhere."""

from __future__ import annotations

import shutil
import sys
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import Final

MAX_COPIED_BYTES: Final = 64 * 2**20
MAX_ENTRIES: Final = 2000
"""Limits that keep copying below a second. Anything beyond them, which is usually a dataset, is linked instead."""


def copy_folder(source: Path, target: Path) -> Path:
    """Fill the new folder `target` with copies of the shallowest and smallest entries of `source`, link the others, and return it."""
    pending = deque([(source.resolve(), target)])
    free_bytes = MAX_COPIED_BYTES
    free_entries = MAX_ENTRIES
    while pending:
        original, copy = pending.popleft()
        try:
            entries = [entry for entry in original.iterdir() if entry.exists() and not target.is_relative_to(entry)]
        except OSError:
            entries = None
        if entries is None or (copy != target and len(entries) > free_entries):
            _link_or_copy(original, copy)
            continue
        copy.mkdir()
        free_entries -= len(entries)
        for entry in sorted(entries, key=lambda entry: entry.stat().st_size):
            is_plain = not entry.name.startswith(".") and not entry.is_symlink()
            if is_plain and entry.is_dir():
                pending.append((entry, copy / entry.name))
            elif is_plain and entry.is_file() and entry.stat().st_size <= free_bytes and _try_copy(entry, copy / entry.name):
                free_bytes -= entry.stat().st_size
            else:
                _link_or_copy(entry, copy / entry.name)
    return target


def _link_or_copy(source: Path, target: Path) -> None:
    """Make `source` readable at `target`. On Windows, an ordinary account may create junctions to folders, but no symbolic links."""
    with suppress(OSError):
        target.symlink_to(source, target_is_directory=source.is_dir())
        return
    if not source.is_dir():
        _try_copy(source, target)  # A hard link would pass writes on to the original.
        return
    if sys.platform == "win32":
        import _winapi

        with suppress(OSError):
            _winapi.CreateJunction(str(source), str(target))
            return
    with suppress(shutil.Error, PermissionError):  # Whatever cannot be read here could not be read through a link either.
        shutil.copytree(source, target, ignore_dangling_symlinks=True)


def _try_copy(source: Path, target: Path) -> bool:
    try:
        shutil.copy2(source, target)
    except PermissionError:
        return False
    return True
