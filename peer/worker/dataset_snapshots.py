"""Storage of dataset snapshots in the home folder.

A *snapshot* is a copy of a dataset's files with its split settings. A *view* is the set of training
rows that one task or study reads from a snapshot, stored as cell hashes. The core's ledger refers
to rows only by view id, and neither kind of id leaves the device, because no other device could
verify it.
"""

from __future__ import annotations

import contextlib
import glob
import hashlib
import os
import shutil
import zlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache, lru_cache, partial
from pathlib import Path
from typing import Any, Final, Literal, cast

import msgspec
import numpy as np
from numpy.typing import NDArray

from ..home.atomic_files import (
    make_private_file,
    make_private_folder,
    require_free_space,
    write_atomic,
)
from ..learning.errors import DataError
from ..learning.secagg.compressed_columns import (
    COMPRESSION_LEVEL,
    CompressedColumn,
    WordColumn,
    Words,
)
from ..learning.secagg.table_cell_hashes import Cells, Indices, SourceRows
from ..tabular.io.file_listing import list_files, name_files
from ..tabular.io.file_validation import source_id
from ..tabular.io.reading import FORMER_READING, attach_reading, get_reading
from ..tabular.io.source_spec import Source, format_selector, stat_source
from .array_pool import (
    MIN_POOLED_BYTES,
    ArrayPool,
    PackedArray,
    PooledArray,
    join_columns,
    unpack_array,
)
from .requests import ReadSettings, SnapshotSettings

FILE_SETTINGS: Final = ("source", "test")
SNAPSHOT_SETTINGS: Final = (
    *FILE_SETTINGS,
    "is_growing",
    "holdout",
    "seed",
    "plans",
    "split_by",
    "split_time",
    "keep_outliers",
    "is_legacy",
)
"""The keys of `SnapshotSettings`, in the order in which views store them."""

STAGING: Final = "incoming"
"""The directory that receives a copy until its content hash is known."""

ZLIB_MAGIC: Final = b"\x78"
"""The first byte of a compressed history. An uncompressed one is a MessagePack map, which cannot
begin with it.
"""

REREAD_ADVICE: Final = (
    "save the data file again, or restart Chinwag, so that the rows are read again"
)

type Reader[T] = Callable[[ReadSettings], tuple[T, Cells]]
"""A function that loads the files named in the settings, and returns the data and the cells of its
training rows.
"""


class KeptSettings(SnapshotSettings, total=False):
    """The settings of a snapshot, with the reading under which its rows were taken."""

    reading: str
    """The encoded reading of the dataset, which refers to the files of the snapshot."""

    selection: str
    """A digest of the answers and questions that select the file's rows, if there are any. The
    release rule identifies a row by its position in a snapshot, so this is part of its id.
    """


class View(msgspec.Struct):
    """The hashes of the training rows that a task or study read from a dataset snapshot, kept to
    detect later changes.

    `scope` is the id of that task or study. `names` and `hashes` hold the encoded rows, and the
    five fields after `is_compacted` hold the `SourceRows`, which release 0.3.0 did not store. A
    view that `is_compacted` holds released rows, but not exactly one release. Older views also lack
    `packed_minority` and `class_columns`.
    """

    id: str
    scope: bytes
    origin: str
    snapshot: str
    settings: KeptSettings
    mapping: dict[str, str]
    names: tuple[str, ...]
    hashes: PackedArray
    is_compacted: bool = False
    source_names: tuple[str, ...] = ()
    source_hashes: PackedArray = b""
    read: tuple[str, ...] = ()
    packed_positions: PackedArray = b""
    packed_held_out: PackedArray = b""
    packed_minority: bytes = b""
    class_columns: tuple[str, ...] = ()

    @property
    def cells(self) -> Cells:
        source = None
        if self.source_names:
            file_cells = Cells(
                self.source_names, unpack_array(self.source_hashes, len(self.source_names))
            )
            source = SourceRows(
                file_cells, self.read, self.positions, _unpack_indices(self.packed_held_out)
            )
        return Cells(self.names, unpack_array(self.hashes, len(self.names)), source)

    @property
    def positions(self) -> Indices:
        """The number of each row in its file."""
        return _unpack_indices(self.packed_positions)

    @property
    def is_minority(self) -> NDArray[np.bool_]:
        """A mask of the rows that a task with several targets sums apart from most others, because
        they have other labels.
        """
        mask = np.zeros(len(self.cells), dtype=bool)
        mask[np.frombuffer(self.packed_minority, "<i4")] = True
        return mask

    @property
    def pooled_arrays(self) -> list[PooledArray]:
        """The references to those of the view's arrays that are stored outside it."""
        arrays = (self.hashes, self.source_hashes, self.packed_positions, self.packed_held_out)
        return [array for array in arrays if isinstance(array, PooledArray)]

    def has_same_rows(self, other: View) -> bool:
        """Return True if both views are known to select the same rows of the same snapshot, in the
        same order.
        """
        if self.id == other.id:
            return True
        if not self.packed_positions or self.snapshot != other.snapshot:
            return False
        return np.array_equal(self.positions, other.positions)


class SnapshotStore:
    """An in-memory registry of dataset snapshots and the rows that each task reads from them. Data
    sources must be immutable.
    """

    def __init__(self) -> None:
        self.views: dict[str, View] = {}
        self.copies: set[str] = set()
        """The ids of the snapshots that can still be read."""
        self.opened: dict[bytes, list[str]] = {}
        """The views of each scope's live source that the core may still use, oldest first."""
        self._readers: dict[bytes, tuple[ReadSettings, Reader[Any]]] = {}
        self._histories: dict[str, bytes] = {}
        self._unsplit: set[bytes] = set()

    def open[T](
        self, scope: bytes, settings: ReadSettings, read: Reader[T], *, keeps_reading: bool = False
    ) -> tuple[T, str]:
        """Snapshot and read the dataset of a task or study. Return the data and an id with which
        the same rows can be loaded again.

        If `settings["view"]` holds such an id, load those rows instead. With `keeps_reading`, a
        file that an earlier release has read is read in its way until it changes. Raises DataError.
        """
        settings = {**settings, "is_legacy": False}
        read = partial(_read_by_rules, read)
        self._readers[scope] = settings, read
        if stored := settings.get("view"):
            return self.load(stored), stored
        own = _select_snapshot_settings(settings)
        origin, snapshot, (data, cells) = self._capture(own, settings, read)
        if (seed := self._find_inherited_seed(scope, snapshot, own)) is not None:
            own |= {"plans": None, "seed": seed}
            settings = {**settings, "plans": None, "seed": seed}
            data, cells = read(settings)
        if keeps_reading and (former := self._find_former_rules(snapshot)):
            # Another value in the same rows would be an edit, which needs the owner's approval.
            former_data, former_cells = read({**settings, **former})
            if not former_cells.equals(cells):
                own |= cast(KeptSettings, former)
                data, cells = former_data, former_cells
        view = self._add_view(scope, origin, snapshot, own, cells)
        self.opened[scope] = [
            *(key for key in self.opened.get(scope, ()) if key != view.id),
            view.id,
        ]
        return data, view.id

    def resume[T](
        self, scope: bytes, settings: ReadSettings, read: Reader[T], view_id: str
    ) -> None:
        """Record that `open` would return a stored view, without reading its rows."""
        self._readers[scope] = {**settings, "is_legacy": False}, partial(_read_by_rules, read)
        self.opened[scope] = [view_id]

    def load(self, view_id: str) -> Any:
        """Reload the rows recorded under `view_id` from the stored dataset copy. Raises DataError
        if it is missing or has changed.
        """
        view = self.views.get(view_id)
        if view is not None and view.snapshot in self.copies and view.scope in self._readers:
            settings, read = self._readers[view.scope]
            data, cells = read(
                {**settings, **self._locate(view.snapshot, view.settings), "map": view.mapping}
            )
            if cells.equals(view.cells):
                return data
            self.delete_copies([view.snapshot])
        raise DataError("The kept copy of the rows is missing or has changed.", REREAD_ADVICE)

    def derive(self, scope: bytes, base: View) -> View | None:
        """Return the hashed training rows that the task or study `scope` would read from the same
        dataset snapshot as `base`.

        Return None if the snapshot cannot be read.
        """
        if scope not in self._readers:  # The trainer has restarted since a study read its rows.
            views = (base, *self.views.values())
            return next(
                (
                    v
                    for v in views
                    if (v.scope, v.snapshot, v.is_compacted) == (scope, base.snapshot, False)
                ),
                None,
            )
        settings, read = self._readers[scope]
        if base.scope == scope and base.mapping == (settings.get("map") or {}):
            return base
        own = _select_snapshot_settings(settings)
        own.pop("source", None)
        own.pop("test", None)
        own |= base.settings
        wanted = scope, base.snapshot, _describe_split(own), settings.get("map") or {}, False
        known = (
            v
            for v in self.views.values()
            if (v.scope, v.snapshot, _describe_split(v.settings), v.mapping, v.is_compacted)
            == wanted
        )
        if (view := next(known, None)) is not None or base.snapshot not in self.copies:
            return view
        try:
            _, cells = read({**settings, **self._locate(base.snapshot, own)})
        except DataError:
            return None
        return self._add_view(scope, base.origin, base.snapshot, own, cells)

    def restore_source(self, view_id: str, current: View) -> View:
        """Add the file's values to a view that release 0.3.0 stored, if they can be found, and
        return the view.

        The snapshot is read as the view's own scope would read it, or else as the scope of
        `current` would.
        """
        view = self.views[view_id]
        if view.source_names:
            return view
        source = self._read_source(view.scope, view) or self._read_source(current.scope, view)
        if source is None and view.snapshot == current.snapshot:
            source = current.cells.source
        if source is not None and len(source.cells) == len(view.cells):
            source = replace(
                source, positions=np.arange(len(source.cells)), held_out=source.held_out[:0]
            )
        if source is not None and len(source.positions) == len(view.cells):
            self.save(self._add_source(view, source))
        return self.views[view_id]

    def _read_source(self, scope: bytes, base: View) -> SourceRows | None:
        if scope not in self._readers or base.snapshot not in self.copies:
            return None
        settings, read = self._readers[scope]
        mapping: ReadSettings = {"map": base.mapping} if scope == base.scope else {}
        try:
            return read({**settings, **self._locate(base.snapshot, base.settings), **mapping})[
                1
            ].source
        except DataError:
            return None

    def is_unsplit(self, scope: bytes) -> bool:
        """Return True if a task must train on its test rows too, for as long as they are too few to
        be left out.
        """
        return scope in self._unsplit

    def mark_unsplit(self, scope: bytes) -> None:
        self._unsplit.add(scope)

    def list_histories(self) -> list[bytes]:
        """Return the scopes after which stored histories are named."""
        return [bytes.fromhex(name) for name in self._histories]

    def read_history(self, name: str) -> bytes:
        """Return a dataset's stored history, or no bytes if there is none."""
        return self._histories.get(name, b"")

    def write_history(self, name: str, content: bytes) -> None:
        self._histories[name] = content

    def delete_history(self, name: str) -> None:
        del self._histories[name]

    def save(self, view: View) -> None:
        self.views[view.id] = view

    def delete_view(self, view_id: str) -> None:
        del self.views[view_id]

    def delete_copies(self, snapshots: Collection[str]) -> None:
        self.copies.difference_update(snapshots)

    def _find_former_rules(self, snapshot: str) -> SnapshotSettings:
        """Return the settings with which an earlier release has read a snapshot, or {}."""
        stored = [view.settings for view in self.views.values() if view.snapshot == snapshot]
        if any(settings.get("keep_outliers") for settings in stored):
            return {"keep_outliers": True, "is_legacy": True}
        if any(settings.get("is_legacy") for settings in stored):
            return {"is_legacy": True}
        return {}

    def _find_inherited_seed(self, scope: bytes, snapshot: str, own: KeptSettings) -> int | None:
        """Return the train/test split seed of a legacy (release 0.2.0) task on the same data, or
        None if there is none.

        Reusing it keeps the training rows identical across tasks, as the release rule requires.
        """
        options = _describe_split(own)[:-1]
        views = [
            view
            for view in self.views.values()
            if view.snapshot == snapshot and _describe_split(view.settings)[:-1] == options
        ]
        seeds: list[int | None] = [
            _describe_split(v.settings)[-1]
            for v in sorted(views, key=lambda v: (v.scope != scope, v.scope))
        ]
        return seeds[0] if own.get("plans") and seeds and None not in seeds else None

    def _add_view(
        self, scope: bytes, origin: str, snapshot: str, own: KeptSettings, cells: Cells
    ) -> View:
        mapping = dict(self._readers[scope][0].get("map") or {})
        key = compute_view_id(scope, snapshot, cells)
        view = View(
            key, scope, origin, snapshot, own, mapping, cells.names, self._pack(cells.arrays)
        )
        view.class_columns = cells.class_columns
        if cells.source is not None:
            view = self._add_source(view, cells.source)
        if cells.is_minority is not None:
            view.packed_minority = np.flatnonzero(cells.is_minority).astype("<i4").tobytes()
        if self.views.get(key) != view:
            self.save(view)
        return view

    def _add_source(self, view: View, source: SourceRows) -> View:
        """Return a copy of a view that knows where its rows stand in their file."""
        return msgspec.structs.replace(
            view,
            source_names=source.cells.names,
            source_hashes=self._pack(source.cells.arrays),
            read=source.read,
            packed_positions=self._pack([source.positions.astype("<u4")]),
            packed_held_out=self._pack([source.held_out.astype("<u4")]),
        )

    def _pack(self, columns: Sequence[WordColumn]) -> PackedArray:
        return join_columns(columns)

    def _capture[T](
        self, own: KeptSettings, settings: ReadSettings, read: Reader[T]
    ) -> tuple[str, str, tuple[T, Cells]]:
        """Register a snapshot of a data source and load it with the callback `read`. Return (source
        id, snapshot id, loaded data).
        """
        self.copies.add(str(own["source"]))
        return "memory", str(own["source"]), read(settings)

    def _locate(self, snapshot: str, own: KeptSettings) -> SnapshotSettings:
        """Return the data loading settings `own` unchanged, because an in-memory snapshot is read
        from its original source.
        """
        return own


class SnapshotFolder(SnapshotStore):
    """An on-disk store of dataset copies and of the rows that each task reads from them, accessible
    only to the owner.
    """

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self._folder = folder
        self._pool = ArrayPool(folder)
        for path in sorted(folder.glob("*.view")):
            try:
                view = msgspec.msgpack.decode(path.read_bytes(), type=View)
            except OSError, msgspec.DecodeError:
                continue  # `HistoryTracker` makes up for a missing view.
            if "holdout" in view.settings:
                # Up to release 0.7.0, a task read its snapshots without clipping.
                view.settings.setdefault("keep_outliers", True)
            view.settings.setdefault("is_legacy", True)
            view.settings.setdefault("reading", FORMER_READING.encode())
            if all(map(self._pool.attach, view.pooled_arrays)):
                self.views[path.stem] = view
        self._unsplit = {bytes.fromhex(path.stem) for path in folder.glob("*.unsplit")}
        self.copies = {path.name for path in folder.glob("*") if path.is_dir()}

    def save(self, view: View) -> None:
        with self._report_write_errors():
            write_atomic(
                self._folder / f"{view.id}.view",
                msgspec.msgpack.encode(view, enc_hook=lambda pool: None),
            )
        super().save(view)

    def mark_unsplit(self, scope: bytes) -> None:
        with self._report_write_errors():
            write_atomic(self._folder / f"{scope.hex()}.unsplit", b"")
        super().mark_unsplit(scope)

    def list_histories(self) -> list[bytes]:
        return [bytes.fromhex(path.stem) for path in self._folder.glob("*.history")]

    def read_history(self, name: str) -> bytes:
        try:
            content = (self._folder / f"{name}.history").read_bytes()
            return zlib.decompress(content) if content.startswith(ZLIB_MAGIC) else content
        except FileNotFoundError, zlib.error:
            return b""
        except OSError as error:
            raise DataError(
                f"The history of releases in {self._folder} cannot be read: {error.strerror}.",
                "chinwag doctor",
            ) from None

    def write_history(self, name: str, content: bytes) -> None:
        pieces: list[bytes | memoryview] = [content]
        if len(content) >= MIN_POOLED_BYTES:
            pieces = _compress_in_pieces(content)
        with self._report_write_errors():
            write_atomic(self._folder / f"{name}.history", pieces)

    def delete_history(self, name: str) -> None:
        (self._folder / f"{name}.history").unlink(missing_ok=True)

    def delete_view(self, view_id: str) -> None:
        (self._folder / f"{view_id}.view").unlink(missing_ok=True)
        super().delete_view(view_id)
        self._pool.retain(
            {array.name for view in self.views.values() for array in view.pooled_arrays}
        )

    def delete_copies(self, snapshots: Collection[str]) -> None:
        for snapshot in snapshots:
            shutil.rmtree(self._folder / snapshot, ignore_errors=True)
        super().delete_copies(snapshots)

    def _pack(self, columns: Sequence[WordColumn]) -> PackedArray:
        with self._report_write_errors():
            return self._pool.pack(columns)

    def _capture[T](
        self, own: KeptSettings, settings: ReadSettings, read: Reader[T]
    ) -> tuple[str, str, tuple[T, Cells]]:
        sources = _select_files(own)
        if "source" in sources:
            own |= _detach_reading(Source.parse(sources["source"]), settings.get("map") or {})
        stamps = [stat_source(source) for source in sources.values()]

        def has_changed() -> bool:
            return stamps != [stat_source(source) for source in sources.values()]

        # Reading the original first makes errors and notes name the owner's file.
        loaded = read(settings)
        with self._report_write_errors():
            originals: dict[str, Path] = {}
            for key, source in sources.items():
                own[key], files = _name_copies(source, key)
                originals |= files
            snapshot = self._find_stored(originals, own)
            is_stale = has_changed()
            if snapshot is None or is_stale:
                snapshot = self._copy(originals, own)
                is_stale = has_changed()
        if is_stale:
            del loaded  # A large table must not be in memory twice.
            loaded = read({**settings, **self._locate(snapshot, own)})
        return source_id(settings["source"]), snapshot, loaded

    def _find_stored(self, originals: Mapping[str, Path], own: KeptSettings) -> str | None:
        """Return the id of a known snapshot of these files that needs no new copy, or None."""
        known = {view.snapshot for view in self.views.values()}
        if not known or (snapshot := _hash_files(originals, own)) not in known:
            return None
        if snapshot not in self.copies:
            return snapshot  # A deleted copy stays deleted.
        with contextlib.suppress(OSError):
            if _hash_snapshot(self._folder / snapshot, own) == snapshot:
                _copy_times(originals, self._folder / snapshot)
                return snapshot
        return None

    def _copy(self, originals: Mapping[str, Path], own: KeptSettings) -> str:
        """Store a copy of the files under their new names, and return its id."""
        staging = self._folder / STAGING
        shutil.rmtree(staging, ignore_errors=True)
        require_free_space(self._folder, sum(file.stat().st_size for file in originals.values()))
        try:
            make_private_folder(staging)
            for name, file in originals.items():
                make_private_file(staging / name)
                shutil.copyfile(file, staging / name)
            _copy_times(originals, staging)
            snapshot = _hash_snapshot(staging, own)
            shutil.rmtree(self._folder / snapshot, ignore_errors=True)
            staging.rename(self._folder / snapshot)
        finally:
            shutil.rmtree(staging, ignore_errors=True)
        self.copies.add(snapshot)
        return snapshot

    def _locate(self, snapshot: str, own: KeptSettings) -> SnapshotSettings:
        """Return data loading settings that point to a dataset snapshot on disk, after verifying
        its hash.

        Snapshots are not flushed when written, so a crash can corrupt one. It is then deleted, and
        DataError is raised.
        """
        folder = self._folder / snapshot
        with contextlib.suppress(OSError):
            if _hash_snapshot(folder, own) == snapshot:
                located: SnapshotSettings = own.copy()
                for key, name in _select_files(own).items():
                    root = glob.escape(str(folder)) if name.startswith(f"{key}-*") else folder
                    located[key] = f"{root}{os.sep}{name}"
                located["source"] += format_selector(None, {"reading": own.get("reading")})
                return located
        self.delete_copies([snapshot])
        raise DataError("The kept copy of the rows is damaged.", REREAD_ADVICE)

    @contextlib.contextmanager
    def _report_write_errors(self) -> Iterator[None]:
        try:
            make_private_folder(self._folder)
            yield
        except OSError as error:
            raise DataError(
                f"The snapshot cannot be written to {self._folder}: {error.strerror}.",
                "free some disk space",
            ) from None


@cache
def get_store(folder: str | None) -> SnapshotStore:
    """Return the cached dataset snapshot store for a folder, or an in-memory store if `folder` is
    None.
    """
    return SnapshotFolder(Path(folder)) if folder else SnapshotStore()


def compute_view_id(scope: bytes, snapshot: str, cells: Cells) -> str:
    """Return the id of the encoded rows that a task or study reads from a snapshot."""
    digest = hashlib.sha256(scope + snapshot.encode())
    for column in cells.arrays:
        digest.update(np.ascontiguousarray(column, "<u4").data)
    return digest.hexdigest()[:32]


def _compress_in_pieces(content: bytes) -> list[bytes | memoryview]:
    """Return the pieces of a zlib stream. `zlib.compress` joins them, and so holds its output
    twice.
    """
    compressor = zlib.compressobj(COMPRESSION_LEVEL)
    starts = range(0, len(content), MIN_POOLED_BYTES)
    pieces = [compressor.compress(content[start : start + MIN_POOLED_BYTES]) for start in starts]
    return [*pieces, compressor.flush()]


def _unpack_indices(packed: PackedArray) -> Indices:
    [column] = unpack_array(packed)
    if isinstance(column, CompressedColumn):
        column = _decompress_indices(column)
    indices: Indices = np.asarray(column).view("<i4")
    return indices


@lru_cache(maxsize=4)
def _decompress_indices(column: CompressedColumn) -> Words:
    """Keep the row numbers of two views at hand, because a comparison needs them many times."""
    return np.asarray(column)


def _read_by_rules[T](read: Reader[T], settings: ReadSettings) -> tuple[T, Cells]:
    """Call `read`, and tell it through the source if the rules of version 0.8 apply."""
    if settings.get("is_legacy"):
        reading = msgspec.structs.replace(FORMER_READING, is_legacy=True)
        source = attach_reading(Source.parse(settings["source"]), reading)
        settings = {**settings, "source": str(source)}
    return read(settings)


def _detach_reading(source: Source, mapping: Mapping[str, str]) -> KeptSettings:
    """Return the settings that hold the reading of a source for its snapshot."""
    reading = get_reading(source)
    if reading.files:
        _, copies = _name_copies(str(source), "source")
        originals = name_files(list(copies.values()))
        names = {originals[file]: name for name, file in copies.items()}
        skipped = reading.skipped_lines
        reading = msgspec.structs.replace(
            reading,
            files=tuple(names[name] for name in reading.files if name in names),
            waiting_files=tuple(names[name] for name in reading.waiting_files if name in names),
            skipped_lines={names[name]: skipped[name] for name in skipped if name in names},
        )
    settings = KeptSettings(reading=reading.encode())
    codes = {name: column.waiting for name, column in reading.columns.items() if column.waiting}
    if reading.answers or reading.has_waiting_rows or codes:
        rules = (reading.answers, reading.waiting_files, codes, mapping if codes else {})
        digest = hashlib.sha256(msgspec.json.encode(rules, order="sorted"))
        settings["selection"] = digest.hexdigest()
    return settings


def _select_snapshot_settings(settings: ReadSettings) -> KeptSettings:
    selected = {key: settings[key] for key in SNAPSHOT_SETTINGS if key in settings}
    return cast(KeptSettings, selected)


def _describe_split(settings: KeptSettings) -> list[Any]:
    """Return the settings that decide which rows of a snapshot are training rows."""
    is_seeded = not settings.get("plans") and not settings.get("test") and settings.get("holdout")
    return [
        settings.get("holdout"),
        settings.get("split_by"),
        settings.get("split_time"),
        settings.get("seed") if is_seeded else None,
    ]


def _select_files(own: KeptSettings) -> dict[Literal["source", "test"], str]:
    """Return the settings that name a file, which a bundled dataset is not."""
    files: dict[Literal["source", "test"], str] = {}
    for key in FILE_SETTINGS:
        source = own.get(key)
        if isinstance(source, str) and source and not source.startswith("sklearn:"):
            files[key] = source
    return files


def _name_copies(source: str, stem: str) -> tuple[str, dict[str, Path]]:
    """Return the equivalent of a source inside a snapshot, and the original of each of its files by
    the name of the copy.
    """
    original = Source.parse(source)
    path = original.path
    if (files := list_files(path)) is not None:
        name = f"{stem}-*"
        copies = {
            f"{stem}-{index:05}{_get_extension(file)}": file for index, file in enumerate(files)
        }
    else:
        # SQLite keeps its newest rows in this log.
        name, log = stem + _get_extension(path), Path(f"{path}-wal")
        copies = {name: path} | ({f"{name}-wal": log} if log.is_file() else {})
    return replace(original, location=name).spelling, copies


def _copy_times(originals: Mapping[str, Path], folder: Path) -> None:
    """Date the copies like their originals. The reader treats the most recently modified file of a
    folder as the one that is still growing.
    """
    for name, file in originals.items():
        status = file.stat()
        os.utime(folder / name, ns=(status.st_atime_ns, status.st_mtime_ns))


def _get_extension(path: Path) -> str:
    return "".join(suffix for suffix in path.suffixes[-2:] if suffix[1:].isalnum())


def _hash_snapshot(folder: Path, own: KeptSettings) -> str:
    return _hash_files({path.name: path for path in folder.iterdir()}, own)


def _hash_files(files: Mapping[str, Path], own: KeptSettings) -> str:
    """Hash the files of a snapshot and their layout options, ignoring the files that SQLite creates
    when it reads a database.
    """
    digest = hashlib.sha256(repr([own.get(key) for key in FILE_SETTINGS]).encode())
    digest.update(own.get("selection", "").encode())
    for name in sorted(name for name in files if not name.endswith("-shm")):
        with files[name].open("rb") as file:
            while chunk := file.read(2**20):
                digest.update(chunk)
    return digest.hexdigest()[:32]
