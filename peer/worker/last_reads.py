"""The last usable read of each task's or study's file, which stands in while that file is short,
missing or unreadable.

Logs are rotated, truncated and locked by other programs, and none of that means that the owner has
withdrawn. A task with a stored snapshot therefore goes on with the rows that it read last. To the
release rule and to the other devices, the file has not changed.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Final

import msgspec

from ..home.atomic_files import make_private_folder, write_atomic
from ..learning.errors import DataError
from ..tabular.io.source_spec import Source
from ..tabular.io.text_table import EmptyTable
from .dataset_snapshots import SnapshotStore, get_store
from .requests import ReadSettings

SUFFIX: Final = ".read"


class LastRead(msgspec.Struct, frozen=True):
    """A read that yielded enough rows. `settings` is a hash of the file names and the mapping, and
    `view` the stored rows, if any.
    """

    settings: str
    view: str | None


@dataclass(frozen=True, slots=True)
class OpenedRows[T]:
    """The data of a task or study, the number of rows that it would contribute, and their view if a
    snapshot was stored.

    `problem` is the reason why these are earlier rows instead of the file's current ones.
    """

    data: T
    n_rows: int
    view: str | None
    problem: DataError | None = None


class LastReads:
    """The last usable read of each scope. They are stored beside the snapshots in `folder`, or only
    in memory if that is None.
    """

    def __init__(self, store: SnapshotStore, folder: Path | None = None) -> None:
        self._store = store
        self._folder = folder
        self._reads: dict[bytes, LastRead] = {}
        for path in folder.glob(f"*{SUFFIX}") if folder is not None else ():
            # Without its record, a scope only loses the ability to fall back.
            with contextlib.suppress(OSError, ValueError, msgspec.DecodeError):
                self._reads[bytes.fromhex(path.stem)] = msgspec.json.decode(
                    path.read_bytes(), type=LastRead
                )

    def list_views(self, excluded: Collection[bytes]) -> list[str]:
        """Return the views on which the scopes other than `excluded` may have to fall back."""
        return [
            read.view
            for scope, read in self._reads.items()
            if read.view is not None and scope not in excluded
        ]

    def open[T](
        self,
        scope: bytes,
        settings: ReadSettings,
        min_rows: int,
        open_rows: Callable[[ReadSettings], OpenedRows[T]],
        *,
        is_trial: bool = False,
    ) -> OpenedRows[T]:
        """Read a scope's file with `open_rows`, or return the rows of its last usable read if the
        file cannot be used now.

        `open_rows` must load the stored rows if its settings have a "view". `is_trial` marks a
        read that validates the owner's own choice, for which earlier rows never stand in.

        Raises
        ------
        DataError
            If the file cannot be used and no snapshot of the earlier rows is stored.
        """
        key = _hash_settings(settings)
        last = self._reads.get(scope)
        if last is None or last.settings != key or is_trial:
            opened = open_rows(settings)
            self._save(scope, LastRead(key, opened.view) if opened.n_rows >= min_rows else None)
            return opened
        try:
            opened = open_rows(settings)
        except DataError as problem:
            return self._fall_back(last, settings, open_rows, problem)
        if opened.n_rows >= min_rows:
            self._save(scope, LastRead(key, opened.view))
            return opened
        self._discard(scope, opened.view)
        label = Source.parse(settings["source"]).label
        message = (
            f"{label} has shrunk to {opened.n_rows:,} usable rows, and {min_rows:,} are needed."
        )
        return self._fall_back(last, settings, open_rows, EmptyTable(message))

    def _fall_back[T](
        self,
        last: LastRead,
        settings: ReadSettings,
        open_rows: Callable[[ReadSettings], OpenedRows[T]],
        problem: DataError,
    ) -> OpenedRows[T]:
        if last.view is None:
            raise problem
        try:
            earlier = open_rows({**settings, "view": last.view})
        except DataError:
            # The owner has deleted the copy, so the file's own problem is the one to report.
            raise problem from None
        return replace(earlier, problem=problem)

    def _discard(self, scope: bytes, view_id: str | None) -> None:
        """Delete the snapshot of a short file. No comparison of rows will see it, so none would
        prune it.
        """
        if view_id is None:
            return
        store = self._store
        snapshot = store.views[view_id].snapshot
        store.opened[scope].remove(view_id)
        store.delete_view(view_id)
        if all(view.snapshot != snapshot for view in store.views.values()):
            store.delete_copies([snapshot])

    def _save(self, scope: bytes, read: LastRead | None) -> None:
        if self._reads.get(scope) == read:
            return
        if read is None:
            del self._reads[scope]
        else:
            self._reads[scope] = read
        if self._folder is None:
            return
        path = self._folder / f"{scope.hex()}{SUFFIX}"
        # A full disk must not stop a task that stores no snapshots.
        with contextlib.suppress(OSError):
            if read is None:
                path.unlink()
            else:
                make_private_folder(self._folder)
                write_atomic(path, msgspec.json.encode(read))


@cache
def get_last_reads(folder: str) -> LastReads:
    """Return the cached record of last reads for a snapshot folder."""
    return LastReads(get_store(folder), Path(folder))


def _hash_settings(settings: ReadSettings) -> str:
    """Hash the settings that say which rows are read. Earlier rows must not stand in after the
    owner has changed one of them.
    """
    source = Source.parse(settings["source"])
    layout = dict(source.layout)
    layout.pop("names", None)  # The remembered header comes and goes with the state of the file.
    layout.pop("encoding", None)  # So does the stored encoding, which selects no rows.
    chosen = [
        source.location,
        source.part,
        layout,
        settings.get("test"),
        settings.get("holdout"),
        settings.get("map") or {},
    ]
    return hashlib.sha256(msgspec.json.encode(chosen, order="sorted")).hexdigest()
