"""Keeping a dataset's release history in step with the core's list of releases, and storing it from
time to time.

The core's database decides what was released. A checkpoint only spares replaying old releases, so
that their views can be deleted and the core can forget them. It never includes the newest release,
which may still become void. An older release that becomes void after its checkpoint stays in the
history, which is the safe error.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final
from weakref import WeakKeyDictionary

import msgspec
import numpy as np

from ...learning.secagg.compressed_columns import (
    MIN_COMPRESSED_ROWS,
    CompressedColumn,
    WordColumn,
    compress_column,
)
from ...learning.secagg.table_cell_hashes import Cells, Indices
from ..dataset_snapshots import SnapshotStore, View
from ..free_memory import release_free_memory
from .release_history import Release, ReleaseHistory, Remembered
from .row_blocks import Cover, RowBlocks
from .row_matching import RowTable

MAX_REPLAYED_RELEASES: Final = 32
MAX_REPLAYED_ROWS: Final = 50_000
"""Limits on the work of replaying releases after the trainer starts. Reaching either one stores a
checkpoint.
"""

LARGE_HISTORY_ROWS: Final = 200_000
"""A history of this many rows takes tens of megabytes, which a small device needs for training."""


class _StoredTable(msgspec.Struct, omit_defaults=True):
    """A long table has one zlib stream for each column in place of its `hashes`."""

    names: tuple[str, ...]
    hashes: memoryview
    read: tuple[str, ...]
    ids: bytes
    streams: list[bytes] = []


class _StoredRelease(msgspec.Struct):
    release: Release
    ids: bytes
    group: bytes


class _Checkpoint(msgspec.Struct):
    """The stored form of a history. `included` lists the releases in it that the core had not
    forgotten yet.
    """

    included: list[Release]
    tables: list[_StoredTable]
    remembered: list[_StoredRelease]
    block_of: bytes
    sizes: list[int]
    covers_of: list[tuple[int, ...]]
    covers: list[tuple[int, int]]
    first_divisible: int
    approved: dict[int, int] = {}


class HistoryTracker:
    """The history of one dataset: its checkpoint, and the releases that have been `replayed` on top
    of it.
    """

    def __init__(self, store: SnapshotStore, scopes: Sequence[bytes]) -> None:
        self._name = scopes[0].hex()
        self.scopes = set(scopes)
        self.history = ReleaseHistory()
        self.included: set[Release] = set()
        self.replayed: list[Release] = []
        self.needed_views: set[str] = set()
        """The views from which a restarted trainer would rebuild the history."""
        self._replayed_rows = 0
        self._load(store, scopes)

    def _load(self, store: SnapshotStore, scopes: Sequence[bytes]) -> None:
        """Read the dataset's checkpoint. If datasets have been merged, there is one for each, and
        they become one.
        """
        found = {
            scope.hex(): checkpoint
            for scope in scopes
            if (checkpoint := _read_checkpoint(store, scope.hex())) is not None
        }
        for index, checkpoint in enumerate(found.values()):
            self.included.update(checkpoint.included)
            if index:
                self.history.absorb(_decode(store, checkpoint))
            else:
                self.history = _decode(store, checkpoint)
        self.needed_views = {release.view.id for release in self.history.remembered}
        if merged := found.keys() - {self._name}:
            self._save(store, self.included)
            for name in merged:
                store.delete_history(name)

    def can_follow(self, releases: Sequence[Release]) -> bool:
        """Return True if `releases` only extends the replayed ones. Otherwise one became void, and
        the replay must start again.
        """
        pending = [release for release in releases if release not in self.included]
        return pending[: len(self.replayed)] == self.replayed

    def follow(
        self, store: SnapshotStore, releases: Sequence[Release], current: View, min_rows: int
    ) -> None:
        """Replay the releases that the history lacks."""
        pending = [release for release in releases if release not in self.included][
            len(self.replayed) :
        ]
        for release in pending:
            is_due = (
                len(self.replayed) >= MAX_REPLAYED_RELEASES
                or self._replayed_rows >= MAX_REPLAYED_ROWS
            )
            if is_due and release is pending[-1]:
                self._save(store, self.included.union(self.replayed).intersection(releases))
            if release.view not in store.views:
                # The record of these rows is lost, so assume that all current rows were released.
                store.save(
                    msgspec.structs.replace(
                        current, id=release.view, snapshot="", is_compacted=True
                    )
                )
            view = store.views[release.view]
            self.history.record(release, view, min_rows)
            self.replayed.append(release)
            self.needed_views.add(view.id)
            self._replayed_rows += len(view.cells)

    def _save(self, store: SnapshotStore, included: set[Release]) -> None:
        for table in self.history.tables:
            table.clear_cache()
        release_free_memory()
        store.write_history(self._name, msgspec.msgpack.encode(_encode(self.history, included)))
        self.included = included
        self.replayed = []
        self.needed_views = {release.view.id for release in self.history.remembered}
        self._replayed_rows = 0


_TRACKERS: WeakKeyDictionary[SnapshotStore, dict[bytes, HistoryTracker]] = WeakKeyDictionary()


def track_history(
    store: SnapshotStore,
    scopes: Sequence[bytes],
    releases: Sequence[Release],
    current: View,
    min_rows: int,
) -> HistoryTracker:
    """Return the up-to-date history of the dataset that the tasks and studies `scopes` read. The
    first of them names it.
    """
    trackers = _TRACKERS.setdefault(store, {})
    # The tracker is put back only after it has succeeded, so that a failed write cannot leave half
    # a release in it.
    tracker = trackers.pop(scopes[0], None)
    if tracker is None or tracker.scopes != set(scopes) or not tracker.can_follow(releases):
        tracker = HistoryTracker(store, scopes)
        release_free_memory()
    tracker.follow(store, releases, current, min_rows)
    trackers[scopes[0]] = tracker
    return tracker


def unload_large_histories(store: SnapshotStore) -> None:
    """Free the memory of large histories. The next comparison restores them, as it does after the
    trainer has restarted.
    """
    trackers = _TRACKERS.get(store, {})
    large = [
        scope
        for scope, tracker in trackers.items()
        if len(tracker.history.blocks) >= LARGE_HISTORY_ROWS
    ]
    for scope in large:
        del trackers[scope]
        release_free_memory()


def read_released_rows(store: SnapshotStore, scope: bytes) -> list[Cells]:
    """Return the rows in the checkpoint that is named after `scope`, if there is one."""
    checkpoint = _read_checkpoint(store, scope.hex())
    return (
        [] if checkpoint is None else [table.cells for table in _decode(store, checkpoint).tables]
    )


def _read_checkpoint(store: SnapshotStore, name: str) -> _Checkpoint | None:
    release_free_memory()
    try:
        return msgspec.msgpack.decode(store.read_history(name), type=_Checkpoint)
    except msgspec.DecodeError:
        # The core keeps its first release, whose missing view then makes all current rows count as
        # released.
        return None


def _encode(history: ReleaseHistory, included: set[Release]) -> _Checkpoint:
    blocks = history.blocks
    return _Checkpoint(
        included=sorted(included),
        tables=list(map(_encode_table, history.tables)),
        remembered=[
            _StoredRelease(each.release, _pack(each.ids), each.group) for each in history.remembered
        ],
        block_of=blocks.block_of.astype("<i4").tobytes(),
        sizes=blocks.sizes,
        covers_of=blocks.covers_of,
        covers=[(cover.size, cover.hidden) for cover in blocks.covers],
        first_divisible=blocks.first_divisible,
        approved=blocks.approved,
    )


def _encode_table(table: RowTable) -> _StoredTable:
    cells = table.cells
    if len(cells) < MIN_COMPRESSED_ROWS:
        return _StoredTable(cells.names, cells.hashes.data, table.read, _pack(table.ids))
    streams = [compress_column(column).stream for column in cells.arrays]
    return _StoredTable(cells.names, memoryview(b""), table.read, _pack(table.ids), streams)


def _decode_table(table: _StoredTable) -> RowTable:
    ids = _unpack(table.ids)
    columns: Sequence[WordColumn] = [CompressedColumn(each, len(ids)) for each in table.streams]
    columns = columns or list(np.frombuffer(table.hashes, "<u4").reshape(len(table.names), -1))
    return RowTable(Cells(table.names, columns), table.read, ids)


def _decode(store: SnapshotStore, checkpoint: _Checkpoint) -> ReleaseHistory:
    tables = list(map(_decode_table, checkpoint.tables))
    remembered = []
    for stored in checkpoint.remembered:
        view = store.views.get(stored.release.view)
        if view is not None and not view.is_compacted:
            remembered.append(Remembered(view, _unpack(stored.ids), stored.release, stored.group))
    block_of = np.frombuffer(checkpoint.block_of, "<i4").astype(np.int32)
    covers = [Cover(size, hidden) for size, hidden in checkpoint.covers]
    blocks = RowBlocks(
        block_of,
        checkpoint.sizes,
        checkpoint.covers_of,
        covers,
        checkpoint.first_divisible,
        checkpoint.approved,
    )
    return ReleaseHistory(tables, blocks, remembered)


def _pack(ids: Indices) -> bytes:
    return ids.astype("<i4").tobytes()


def _unpack(content: bytes) -> Indices:
    """Return read-only ids. They stay in 32 bits, because a history holds several for each row."""
    return np.frombuffer(content, "<i4")
