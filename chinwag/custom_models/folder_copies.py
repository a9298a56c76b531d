"""Disposable copies of a folder, in which a program can read the original's files while its own output goes elsewhere."""

from __future__ import annotations

import shutil
from collections import deque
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
            copy.symlink_to(original)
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
                (copy / entry.name).symlink_to(entry)
    return target


def _try_copy(source: Path, target: Path) -> bool:
    try:
        shutil.copy2(source, target)
    except PermissionError:
        return False
    return True
