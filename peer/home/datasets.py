"""The registry of this device's named datasets, stored in `datasets.json`.

A dataset keeps its id when its file is rewritten, relinked or replaced, so the privacy budget, the
saved mapping and the split options follow it. The daemon, the trainer and commands all write the
registry. Each change is made under a lock and written atomically.

This module reads no tables. `peer/worker/dataset_registration.py` inspects a file and adds it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from ..tabular.io.source_spec import Source
from ..tabular.mapping.column_names import fold_name, split_key
from ..text.errors import ControlError, Exit
from .atomic_files import write_atomic
from .dataset_mappings import UNIT, SavedMapping, remember_mapping
from .settings_lock import lock_settings

FILE: Final = "datasets.json"

WITHHELD_FILE: Final = "withheld-columns.json"
"""The names of the columns that the owner withholds on this device."""

FEEDS_FOLDER: Final = "feeds"
"""The folder of the tables that `peer.feeds` keeps up to date. That package is loaded only if the
folder exists.
"""

FRAMES_FOLDER: Final = "rows"
"""The folder of the rows that estimators have given to tasks, in one file for each task."""

READINGS_FOLDER: Final = "readings"
"""The folder that holds the reading of each dataset (see `readings.py`)."""


class StoredEncoding(msgspec.Struct, frozen=True, omit_defaults=True):
    """The codec of a dataset's file, or None while it is ASCII, and the checksums of some cells by
    which that file is recognized.
    """

    name: str | None = None
    checksums: list[int] = []


class AnswerChange(msgspec.Struct, frozen=True):
    """A change of what a cell means in a whole dataset. An empty meaning stands for none."""

    column: str
    cell: str
    old: str
    new: str


class Dataset(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One table of this device, with the settings that all tasks and studies on it share.

    Attributes
    ----------
    source
        The file with its sheet and layout options, as in `visits.xlsx#2026#header=3`.
    budget
        The id of the privacy budget. It differs from `id` if the dataset repeats the rows of
        another one.
    origins
        The `source_id` of every file that the dataset has been read from. Releases up to 0.3.0
        keyed budgets by these.
    former_locations
        The path and sheet of each file that the owner has replaced. Studies that name one read
        `source` instead.
    parts
        The spellings of the sheet or archive member that select this table. An empty string stands
        for the default one.
    sketch
        The smallest row hashes, by which a copy of the rows is recognized under another name.
    kinds
        The column types that the owner has chosen in the page.
    has_reading
        False for a dataset that release 0.16.0 or an earlier one has registered. Its first reading
        is inferred by the rules of that release.
    changed_answers
        The owner's changes that the running work has yet to follow.
    headers
        For each header option in use, the checksums of the headers that the files had at first.
    encoding
        None until the owner of a dataset that release 0.15.0 has registered is known to need no
        question about its encoding.
    withheld
        A copy of the device's withheld columns, also in this file's spelling. After a rollback,
        release 0.16.0 reads only these.
    has_collected_withheld
        True once the columns that stored tasks and studies withhold have been added to `withheld`.
    parent
        For the rows that `fit` has stored, the id of the dataset whose aliases and budget apply to
        them.
    is_kept
        True if the owner added the dataset explicitly. Its stored upload is then kept while nothing
        uses it.
    is_migrated
        True once the mappings and budgets of the tasks that read the file before its registration
        have been taken over.
    is_removed
        True if the dataset is no longer listed. The record stays, so that adding the file again
        does not reset its budget.
    """

    id: str
    name: str
    source: str
    budget: str
    origins: list[str] = []
    former_locations: list[tuple[str, str]] = []
    parts: list[str] = []
    columns: list[str] = []
    sketch: list[int] = []
    encoding: StoredEncoding | None = None
    mapping: SavedMapping = msgspec.field(default_factory=SavedMapping)
    split_by: str | None = None
    split_time: str | None = None
    kinds: dict[str, str] = {}
    has_reading: bool = False
    changed_answers: list[AnswerChange] = []
    headers: dict[str, list[list[int]]] = {}
    withheld: list[str] = []
    has_collected_withheld: bool = False
    parent: str = ""
    is_kept: bool = False
    is_migrated: bool = False
    is_removed: bool = False


class WithheldColumns(msgspec.Struct, frozen=True):
    """Names of local columns that no later work reads. They match as the reader's names do."""

    names: tuple[str, ...] = ()

    @classmethod
    def from_names(cls, names: Iterable[str]) -> WithheldColumns:
        """Keep the first spelling of each name."""
        spellings: dict[str, str] = {}
        for name in names:
            spellings.setdefault(fold_name(name), name)
        return cls(tuple(spellings.values()))

    def __contains__(self, name: object) -> bool:
        return fold_name(str(name)) in map(fold_name, self.names)

    def select(self, columns: Iterable[str]) -> list[str]:
        """Return those of a file's columns that are withheld."""
        keys = set(map(fold_name, self.names))
        return [name for name in columns if fold_name(name) in keys]


class DatasetRegistry:
    """Reader and writer of the datasets in one home folder. All methods raise ControlError if the
    registry file is unusable.
    """

    def __init__(self, home: Path) -> None:
        self._home = home
        self._path = home / FILE

    def load(self) -> list[Dataset]:
        """Return all datasets in the order of their registration, including the removed ones."""
        return _read_list(self._path, Dataset)

    def list_current(self) -> list[Dataset]:
        """Return the datasets that have not been removed."""
        return [dataset for dataset in self.load() if not dataset.is_removed]

    def get(self, reference: str) -> Dataset | None:
        """Return the current dataset with this name or id, or None."""
        return find_by_reference(self.load(), reference)

    def find(self, source: str) -> Dataset | None:
        """Return the current dataset that reads the same table as `source`, in any layout, or
        None.
        """
        return find_by_source(self.list_current(), source)

    def is_removed(self, source: str) -> bool:
        """Return True if the owner has removed the dataset of a source."""
        return self.find(source) is None and find_by_source(self.load(), source) is not None

    def resolve(self, reference: str) -> str:
        """Return the source of the dataset with this name or id. Any other text is taken for a
        source and returned unchanged.
        """
        dataset = self.get(reference)
        return reference if dataset is None else dataset.source

    def follow(self, dataset_id: str, source: str) -> str:
        """Return the source from which a study reads its dataset: `source`, unless the dataset was
        pointed at another file since.
        """
        for dataset in self.list_current():
            # Releases up to 0.3.0 stored the origin of the file instead of an id.
            if (
                dataset_id in (dataset.id, *dataset.origins)
                and identify_location(source) in dataset.former_locations
            ):
                return dataset.source
        return source

    def confirm_header(self, source: str) -> None:
        """Record the owner's word that the header option of a source fits its present files."""
        with self.edit() as datasets:
            dataset = find_by_source([each for each in datasets if not each.is_removed], source)
            if dataset is not None:
                dataset.headers.pop(Source.parse(source).layout.get("header", ""), None)

    def load_withheld(self) -> WithheldColumns:
        """Return the columns that the owner withholds on this device.

        They include those of each dataset, which is all that an earlier release has stored, whether
        before an upgrade or during a rollback.
        """
        return self._join_withheld(self.load())

    def change_withheld(self, added: Iterable[str] = (), removed: Iterable[str] = ()) -> None:
        """Withhold further columns on this device, and stop withholding others."""
        released = WithheldColumns.from_names(removed)
        with self.edit() as datasets:
            before = self.load_withheld()
            kept = [name for name in before.names if name not in released]
            after = WithheldColumns.from_names([*kept, *added])
            if after != before:
                write_atomic(self._home / WITHHELD_FILE, msgspec.json.encode(after.names))
                for dataset in datasets:
                    dataset.withheld = []

    @contextmanager
    def edit(self) -> Iterator[list[Dataset]]:
        """Yield all datasets for modification in place, and store them if the block changes any and
        raises no exception. Calls must not be nested.
        """
        try:
            with lock_settings(self._home):
                datasets = self.load()
                before = msgspec.json.encode(datasets)
                yield datasets
                self._apply_withheld(datasets)
                after = msgspec.json.encode(datasets)
                if after != before:
                    write_atomic(self._path, after)
        except OSError as error:
            raise ControlError(
                f"{self._path} cannot be written: {error}.", "free some disk space", Exit.FAILED
            ) from None

    def _join_withheld(self, datasets: Sequence[Dataset]) -> WithheldColumns:
        names = _read_list(self._home / WITHHELD_FILE, str)
        names += [name for dataset in datasets for name in dataset.withheld]
        return WithheldColumns.from_names(names)

    def _apply_withheld(self, datasets: Sequence[Dataset]) -> None:
        withheld = self._join_withheld(datasets)
        if withheld.names:
            from .served_files import delete_models_of_columns  # It imports NumPy.

            delete_models_of_columns(self._home, withheld)
        for dataset in datasets:
            spellings = [*withheld.names, *withheld.select(dataset.columns)]
            dataset.withheld = list(dict.fromkeys(spellings))


def _read_list[T](path: Path, item_type: type[T]) -> list[T]:
    """Return the list in a JSON file, which is empty if there is no file. Raises ControlError."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=list[item_type])  # type: ignore[valid-type]
    except FileNotFoundError:
        return []
    except (OSError, msgspec.DecodeError) as error:
        raise ControlError(
            f"{path} cannot be read: {error}.", "restore it from a backup", Exit.FAILED
        ) from None


def remember_answers(dataset: Dataset, mapping: Mapping[str, str], names: Sequence[str]) -> None:
    """Save entries that the owner gives for a dataset itself, and have its running work follow
    those about cells. `names` holds the column names that keys may start with.
    """
    for key, meaning in mapping.items():
        column, cell = split_key(key, names)
        if column is not None and cell is not None and cell != UNIT:
            local = mapping.get(column) or column
            old = dataset.mapping.recodes.get(local, {}).get(cell, "")
            dataset.changed_answers.append(AnswerChange(local, cell, old, meaning))
    remember_mapping(dataset.mapping, mapping, names)


def delete_reading(home: Path, dataset: Dataset) -> None:
    """Forget how a dataset was read. Raises OSError."""
    (home / READINGS_FOLDER / f"{dataset.id}.json").unlink(missing_ok=True)
    dataset.has_reading = True
    dataset.changed_answers = []


def is_frame(home: Path, source: str) -> bool:
    """Return True if a source holds the rows that an estimator has given to a task."""
    path = Source.parse(source).path
    has_task_name = re.fullmatch(r"[0-9a-f]{16}\.csv", path.name) is not None
    return has_task_name and path.parent == home / FRAMES_FOLDER


def is_feed_table(home: Path, source: str) -> bool:
    """Return True if a source is the table that a feed writes, or has written."""
    path = Source.parse(source).path
    is_in_feed = path.parent.parent == home / FEEDS_FOLDER
    return is_in_feed and path.name == f"{path.parent.name.partition('-')[2]}.csv"


def find_by_reference(datasets: Iterable[Dataset], reference: str) -> Dataset | None:
    """Return the current dataset with this name or id, or None."""
    for dataset in datasets:
        if not dataset.is_removed and reference in (dataset.name, dataset.id):
            return dataset
    return None


def find_by_source(datasets: Iterable[Dataset], source: str) -> Dataset | None:
    """Return the dataset that reads the same table as `source`, or None.

    A dataset with the same path takes precedence over one that reaches the same file through a
    link.
    """
    path, part = split_source(source)
    candidates = [dataset for dataset in datasets if part in dataset.parts]
    for normalize in (os.path.abspath, os.path.realpath):
        for dataset in candidates:
            if normalize(split_source(dataset.source)[0]) == normalize(path):
                return dataset
    return None


def find_successor(datasets: Sequence[Dataset], source: str) -> Dataset | None:
    """Return the dataset that was pointed away from `source`, unless that file has since been
    registered as a dataset of its own.
    """
    if find_by_source(datasets, source) is not None:
        return None
    location = identify_location(source)
    for dataset in datasets:
        if location in dataset.former_locations:
            return dataset
    return None


def split_source(source: str) -> tuple[str, str]:
    """Return the path of a source and its sheet or archive member, which is empty for the default
    one.
    """
    parsed = Source.parse(source)
    if parsed.is_bundled:
        # A built-in dataset has no path. A fixed root makes its name independent of the working
        # directory.
        return os.sep + parsed.location, ""
    return str(parsed.path), parsed.part or ""


def identify_location(source: str) -> tuple[str, str]:
    """Return the absolute path and the sheet of a source, without resolving links."""
    path, part = split_source(source)
    return os.path.abspath(path), part


def merge_budgets(datasets: Iterable[Dataset], kept: str, merged: str) -> None:
    """Make every dataset that spends the budget `merged` spend the budget `kept` instead."""
    for dataset in datasets:
        if dataset.budget == merged:
            dataset.budget = kept
