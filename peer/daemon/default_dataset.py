"""Profiling and replacement of the device's default data file.

The trainer process profiles the file, and the profile is cached until the file changes. It is shown
only to the owner, never to peers.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterable, AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from ..core.events import TaskId
from ..home.config import Home
from ..home.dataset_mappings import SavedMapping, remember_mapping
from ..home.datasets import Dataset, WithheldColumns, find_by_source
from ..home.uploads import PendingUpload, delete_unused_uploads, is_upload
from ..tabular.io.source_spec import Source, stat_source
from ..text.errors import ControlError, Exit
from ..worker.requests import FileProfiled, FormatOverrides, MappedTask, ProfileFile
from .data_sources import DataSources, reads_file
from .data_watcher import MAX_READ_TIME_FRACTION, FileStamp
from .dataset_catalog import AdditionFields, DatasetCatalog, RunFileJob

PROFILE_WAIT_S: Final = 0.3
"""Seconds a request waits for the profile before it reports "still reading". The page cannot render
during this wait.
"""

WRITE_CHUNK_BYTES: Final = 1024 * 1024
"""Size of each write of an upload. Writes run in a thread so that the daemon stays responsive."""

LARGE_BYTES: Final = 16 * 1024 * 1024
"""File size from which re-profiling is rate-limited, because reading a constantly changing file on
every request is too slow.
"""

ProfileKey = tuple[str, str | None, FileStamp]
"""Cache key of a profile: the source path, the target column and the file stamp."""


NO_OVERRIDES: Final[FormatOverrides] = {"kinds": {}, "map": {}}

GetTaskCards = Callable[[], Mapping[str, bytes]]
"""Callback that returns the signed task cards, keyed by their table names in config.toml."""


async def _read_profile_key(source: str, target: str | None) -> ProfileKey:
    return source, target, await asyncio.to_thread(stat_source, source)


class DataFile:
    """Manager of the device's default data file and its cached profile (column types and
    statistics).

    `on_read` is called when background profiling finishes, if a client was told to wait for it.
    """

    def __init__(
        self,
        home: Home,
        rows: DataSources,
        datasets: DatasetCatalog,
        read: RunFileJob,
        cards: GetTaskCards,
        on_read: Callable[[], None],
    ) -> None:
        self._home = home
        self._rows = rows
        self._datasets = datasets
        self._read = read
        self._cards = cards
        self._on_read = on_read
        self._lock = asyncio.Lock()
        self._profile: asyncio.Future[FileProfiled] | None = None
        """The current profile, which may still be pending."""
        self._profile_key: ProfileKey | None = None
        self._previous_profile: FileProfiled | None = None
        """The profile from before the file last changed."""
        self._profiles_by_target: dict[str, FileProfiled] = {}
        self._withheld = WithheldColumns()
        self._is_awaited = False
        self._throttled_until = 0.0

    async def get_profile(self) -> dict[str, Any]:
        """Return a dictionary with the default data file's profile (column types and statistics),
        recomputing it if the file has changed.

        `data` is the profile, or None if there is none. `reading` is true while it is being
        recomputed. If the file is unreadable, `error` and `next` give the reason and the fix.
        """
        defaults = self._rows.load_defaults()
        empty = {"data": None, "reading": False, "error": None, "next": None}
        if defaults.source is None:
            return empty
        cache_key = await _read_profile_key(defaults.source, defaults.target)
        withheld = self._datasets.registry.load_withheld()
        if withheld != self._withheld:
            # The task that a profile proposes lacks the withheld columns.
            self._withheld = withheld
            self._profile = None
            self._profile_key = None
        if self._profile is None or self._is_stale(cache_key):
            self._start_profiling(cache_key)
        assert self._profile is not None
        profile = self._profile
        await asyncio.wait([profile], timeout=PROFILE_WAIT_S)
        if not profile.done():
            self._is_awaited = True
            previous = self._previous_profile
            return empty | {"data": None if previous is None else previous.profile, "reading": True}
        try:
            return empty | {"data": profile.result().profile}
        except ControlError as error:
            return empty | {"error": error.sentence, "next": error.next}

    def _is_stale(self, cache_key: ProfileKey) -> bool:
        """Return True if the data file or its settings changed since its column statistics were
        cached.

        Changes to a large file are reported at a limited rate.
        """
        if self._profile_key is None or cache_key[:2] != self._profile_key[:2]:
            return True
        is_large = cache_key[2] is not None and cache_key[2][1] >= LARGE_BYTES
        return cache_key != self._profile_key and not (
            is_large and time.monotonic() < self._throttled_until
        )

    def _start_profiling(self, cache_key: ProfileKey) -> None:
        """Start computing the data file's column statistics in the background. The previous
        statistics are served until that finishes.
        """
        if self._profile_key is None or cache_key[0] != self._profile_key[0]:
            self._previous_profile = None
        self._profiles_by_target = {}
        started_at, self._is_awaited, self._profile_key = time.monotonic(), False, cache_key
        self._profile = asyncio.ensure_future(
            self._read(ProfileFile(cache_key[0], cache_key[1], NO_OVERRIDES))
        )
        self._profile.add_done_callback(lambda profile: self._on_profiled(profile, started_at))

    async def upload(
        self, name: str, chunks: AsyncIterable[bytes], selector: str = "", *, is_newer: bool = False
    ) -> Mapping[str, Any]:
        """Store an uploaded file, make it the default data file and return its profile.

        `selector` holds the sheet and layout options that follow the path in a source string, such
        as `#2026#header=3`. With `is_newer`, those options are the stored ones of an earlier
        export, and must still fit.

        Raises ControlError, and changes nothing, if the file is not a table or cannot be stored.
        """
        async with self._receive(name, chunks) as file:
            return await self._replace(file, selector, is_newer=is_newer)

    async def add_upload(
        self, name: str, chunks: AsyncIterable[bytes], selector: str = ""
    ) -> AdditionFields:
        """Store an uploaded file as a further dataset, and return its description. It replaces no
        other file.

        Raises ControlError, and changes nothing, if the file is not a table or cannot be stored.
        """
        async with self._receive(name, chunks) as file:
            await self._read(ProfileFile(f"{file.path}{selector}", None, NO_OVERRIDES))
            destination = await asyncio.to_thread(file.commit, self._list_used_files())
            return await self._datasets.add(
                f"{destination}{selector}", None, replace=False, mapping={}
            )

    async def select(self, dataset: Dataset) -> None:
        """Make a dataset the default one. Tasks that used the previous default keep its file, which
        stays registered.
        """
        async with self._lock:
            defaults = self._rows.load_defaults()
            await self._datasets.keep(defaults.source)
            target = defaults.target if defaults.target in dataset.columns else None
            dependents = self._rows.find_dependent_tasks(Source.parse(dataset.source).path)
            self._rows.replace(dataset.source, target, dict.fromkeys(dependents, False))

    async def remove(self, reference: str) -> None:
        """Remove the dataset with this name or id, and delete its file if that is a stored upload.
        Raises ControlError if it is in use.
        """
        async with self._lock:
            self._datasets.remove(reference)
            await self._delete_unused_uploads()

    @asynccontextmanager
    async def _receive(
        self, name: str, chunks: AsyncIterable[bytes]
    ) -> AsyncIterator[PendingUpload]:
        """Write an upload to a temporary file, which is deleted at the end of the block unless it
        was committed.
        """
        if self._lock.locked():
            raise ControlError(
                "Another file is still being read.", "wait until it has finished", Exit.REFUSED
            )
        async with self._lock:
            file = await asyncio.to_thread(PendingUpload, self._home.path, name)
            try:
                buffer = bytearray()
                async for chunk in chunks:
                    buffer += chunk
                    if len(buffer) >= WRITE_CHUNK_BYTES:
                        await asyncio.to_thread(file.write, bytes(buffer))
                        buffer.clear()
                await asyncio.to_thread(file.write, bytes(buffer))
                await asyncio.to_thread(file.finish)
                yield file
            finally:
                await asyncio.shield(asyncio.to_thread(file.discard))

    @property
    def is_copy(self) -> bool:
        """True if the default data file is a stored upload rather than the owner's original."""
        return is_upload(self._home.path, self._rows.load_defaults().source or "")

    async def delete_copy(self, accepted: Mapping[TaskId, str]) -> None:
        """Delete the default data file if it was uploaded through the web page.

        `accepted` maps the ids of accepted tasks to their names. Raises ControlError if one of them
        reads the file or if it is not an upload.
        """
        async with self._lock:
            source = self._rows.load_defaults().source
            if source is None or not self.is_copy:
                raise ControlError("This device stores no copy of a table.", None, Exit.USAGE)
            for task, name in accepted.items():
                if reads_file(self._rows.table(task, name), source):
                    raise ControlError(
                        f"The task {name} still reads this copy.",
                        "stop that task under Sharing first",
                        Exit.REFUSED,
                    )
            for use in self._datasets.list_uses():
                if (
                    not use.reads_copy
                    and Source.parse(use.source).path == Source.parse(source).path
                ):
                    raise ControlError(
                        f"{use.name} still reads this copy.", "leave it first", Exit.REFUSED
                    )
            self._rows.forget(source)
            if (dataset := self._datasets.registry.find(source)) is not None:
                self._datasets.remove(dataset.id)
            await self._delete_unused_uploads()
            self._profile = self._profile_key = self._previous_profile = None

    async def set_target(self, target: str, overrides: FormatOverrides) -> Mapping[str, Any]:
        """Set the default data file's target column, apply the owner's corrections to column types
        and values, and return its new profile.

        The file's dataset stores the corrections, and an empty value removes one. Raises
        ControlError if there is no data file or it cannot be profiled.
        """
        async with self._lock:
            source = self._require_source()
            result = await self._read(ProfileFile(source, target, overrides, require_target=True))
            if any(overrides.values()):
                await self._save_answers(source, overrides)
            self._rows.set_target(target)
            await self._cache_profile(result)
            return result.profile

    async def _save_answers(self, source: str, answers: FormatOverrides) -> None:
        await self._datasets.register([source])
        with self._datasets.registry.edit() as datasets:
            dataset = find_by_source([each for each in datasets if not each.is_removed], source)
            if dataset is not None:
                remember_mapping(dataset.mapping, answers["map"], dataset.columns)
                kinds = {**dataset.kinds, **answers["kinds"]}
                dataset.kinds = {name: kind for name, kind in kinds.items() if kind}

    async def set_layout(self, layout: Mapping[str, str], sheet: str | None) -> Mapping[str, Any]:
        """Change how the default data file is parsed, such as which row is its header, and return
        its new column types and statistics. If `sheet` is None, the sheet stays the same.

        Raises ControlError, and changes nothing, if the file cannot be read that way.
        """
        async with self._lock:
            current = Source.parse(self._require_source())
            part = current.part if sheet is None else sheet or None
            source = str(replace(current, part=part, layout=layout))
            self._datasets.registry.confirm_header(source)
            result, follows = await self._profile_replacement(source, current.path)
            self._rows.replace(source, result.target, follows)
            await self._datasets.register([source], adopt_layout=True)
            await self._cache_profile(result)
            return result.profile

    async def profile_with_target(self, target: str) -> Mapping[str, Any]:
        """Return the default data file's profile with `target` as its target column, without saving
        that choice.

        Raises ControlError if there is no data file or it lacks the column.
        """
        # A result that arrives after the file has changed must not enter the new cache.
        profiles = self._profiles_by_target
        if target not in profiles:
            job = ProfileFile(self._require_source(), target, NO_OVERRIDES, require_target=True)
            profiles[target] = await self._read(job)
        return profiles[target].profile

    async def profile_with_definitions(
        self, target: str | None, define: Sequence[str], where: Sequence[str]
    ) -> Mapping[str, Any]:
        """Return the profile of the table that a task's definitions make of the default data file.
        Nothing is saved.

        Raises ControlError if there is no data file, or if an expression or the target does not fit
        it.
        """
        job = ProfileFile(
            self._require_source(),
            target,
            NO_OVERRIDES,
            require_target=target is not None,
            define=list(define),
            where=list(where),
        )
        result = await self._read(job)
        return result.profile

    def _require_source(self) -> str:
        if (source := self._rows.load_defaults().source) is None:
            raise ControlError("This device has no rows yet.", "choose a file", Exit.SCHEMA)
        return source

    async def _profile_replacement(
        self, source: str, path: Path
    ) -> tuple[FileProfiled, dict[str, bool]]:
        """Inspect a replacement for the default data file.

        Return its column statistics and, per affected task, whether it is compatible.
        """
        cards, followers = self._cards(), self._rows.find_dependent_tasks(path)
        tasks = {
            key: MappedTask(cards[key], dict(table.map))
            for key, table in followers.items()
            if key in cards
        }
        target = self._rows.load_defaults().target
        result = await self._read(ProfileFile(source, target, NO_OVERRIDES, tasks=tasks))
        return result, {key: key not in result.unfit for key in tasks}

    async def _replace(
        self, file: PendingUpload, selector: str, *, is_newer: bool
    ) -> Mapping[str, Any]:
        """Make an upload the default data file, and switch over each task that used the old file
        and fits the new one.
        """
        pending = f"{file.path}{selector}"
        earlier = self._datasets.registry.find(self._rows.load_defaults().source or "")
        if is_newer and earlier is not None:
            pending += f"#like={earlier.id}"
        result, follows = await self._profile_replacement(pending, file.destination)
        # The id of the dataset belongs to the temporary path.
        result = msgspec.structs.replace(result, profile={**result.profile, "dataset": None})
        is_new_export = self._is_new_export(f"{file.destination}{selector}", result)
        if earlier is not None:
            is_replaced = is_new_export and Source.parse(earlier.source).path == file.destination
            if not is_replaced:  # Only the owner may remove the dataset and its answers.
                await self._datasets.keep(earlier.source)
        used = self._rows.files(moving=[key for key, is_moved in follows.items() if is_moved])
        if not is_new_export:
            used |= self._datasets.list_needed_files()
        destination = await asyncio.to_thread(file.commit, used)
        source = f"{destination}{selector}"
        self._rows.replace(source, result.target, follows)
        await self._datasets.register([source], adopt_layout=True)
        await self._delete_unused_uploads()
        # The first profile read the temporary file, to which the dataset's answers did not apply.
        dataset = self._datasets.registry.find(source)
        if dataset is not None and (dataset.kinds or dataset.mapping != SavedMapping()):
            answered = await self._read(ProfileFile(source, result.target, NO_OVERRIDES))
            profile = {**answered.profile, "unfit": result.profile["unfit"]}
            result = msgspec.structs.replace(result, profile=profile)
        await self._cache_profile(result)
        return result.profile

    def _is_new_export(self, source: str, result: FileProfiled) -> bool:
        """Return True if an upload has the name and all the columns of a dataset, whose studies may
        then read it instead.
        """
        dataset = self._datasets.registry.find(source)
        return dataset is not None and set(dataset.columns) <= set(result.columns)

    def _list_used_files(self) -> set[Path]:
        return self._rows.files() | self._datasets.list_needed_files()

    async def _delete_unused_uploads(self) -> None:
        await asyncio.to_thread(delete_unused_uploads, self._home.path, self._list_used_files())
        self._datasets.drop_deleted_uploads()

    async def _cache_profile(self, result: FileProfiled) -> None:
        """Cache the default data file's column statistics until the file or its target column
        changes.
        """
        defaults = self._rows.load_defaults()
        assert defaults.source is not None
        self._profile = asyncio.get_running_loop().create_future()
        self._profile.set_result(result)
        self._previous_profile, self._profiles_by_target = result, {}
        self._profile_key = await _read_profile_key(defaults.source, defaults.target)

    def _on_profiled(self, profile: asyncio.Future[FileProfiled], started_at: float) -> None:
        now = time.monotonic()
        self._throttled_until = now + (now - started_at) / MAX_READ_TIME_FRACTION
        error = None if profile.cancelled() else profile.exception()
        if profile.cancelled() or (isinstance(error, ControlError) and error.exit != Exit.SCHEMA):
            self._profile = None  # The file was not the cause, so retry on the next request.
        self._previous_profile = (
            profile.result() if not profile.cancelled() and error is None else None
        )
        if self._is_awaited:
            self._on_read()
