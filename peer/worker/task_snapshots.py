"""Loading of task data from snapshots, so that rows cannot change between the privacy checks and
secure aggregation.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np

from protocol.cards.task_record import list_source_columns
from protocol.cards.tasks import Task
from protocol.release_rule.policies import IMMEDIATE

from ..learning.encoded_dataset import WEIGHT_KEY, Rows
from ..learning.secagg.table_cell_hashes import Cells
from ..learning.suspect_cells import LEGACY_READING
from ..tabular.io.growing_file_reader import ProgressCallback
from ..text.user_messages import UserMessage
from .dataset_snapshots import SnapshotStore, get_store
from .dataset_split import DatasetSplit, load_split
from .release_rule.history_checkpoints import unload_large_histories
from .release_rule.series_cells import hash_periods
from .release_rule.source_cells import SourceHasher
from .requests import ReadSettings

UNSPLIT_NOTE: Final = (
    "This task trains on all rows here and has no local test score. An earlier analysis used them all, so leaving out only {test_rows} "
    "test rows would reveal those. Test rows are held out again once there are {min_rows}."
)

LEGACY_NOTE: Final = UserMessage(
    "This release reads some cells of the file better than the one that shared its rows. That takes effect with the next update that has "
    "new rows, because changing the shared ones alone would expose them.",
    cause=LEGACY_READING,
)


class TaskSnapshots:
    """Loads each task's dataset.

    For secure aggregation without differential privacy, it also stores a copy so that the same rows
    can be aggregated again.
    """

    def __init__(self, folder: str | None) -> None:
        self._folder = folder
        self._opened: dict[bytes, tuple[SnapshotStore, str]] = {}
        self.released_test: dict[bytes, Rows] = {}
        """The test rows of the snapshot that each task last aggregated. Pooled scores must not
        cover later rows.
        """

    def open(
        self,
        task_id: bytes,
        task: Task,
        settings: ReadSettings,
        on_progress: ProgressCallback | None,
    ) -> tuple[DatasetSplit, str | None]:
        """Load and split a task's data. Also return its view if a snapshot was stored."""
        if not task.has_private_sums or task.epsilon is not None:
            return load_split(task, settings, on_progress), None
        store = get_store(self._folder)
        split, view = open_split(store, task_id, task, settings, on_progress)
        self._opened[task_id] = store, view
        return split, view

    def select_training_rows(
        self, task_id: bytes, task: Task, view: str | None, train: Rows, test: Rows
    ) -> Rows:
        """Return the training rows for a secure aggregation, reloading them from a snapshot if
        necessary.

        `view` is the id of the stored rows, or None to use the currently loaded rows `train`.
        Raises DataError if the stored rows are no longer available.
        """
        if not view:
            return train
        store, opened = self._opened[task_id]
        unload_large_histories(store)
        if view != opened:
            split = store.load(view)
            train, test = split.train, split.test
        if task.is_evaluated:
            self.released_test[task_id] = test if test is not train else test.take(slice(0))
        return train

    def have_same_rows(self, first: str, second: str | None) -> bool:
        """Return True if two views read the same rows of one snapshot."""
        views = get_store(self._folder).views
        return first in views and second in views and views[first].has_same_rows(views[second])

    def detach_released_test(self, task_id: bytes) -> None:
        """Copy a task's released test rows, so that they do not keep their table in memory."""
        if (test := self.released_test.get(task_id)) is not None:
            self.released_test[task_id] = test.take(np.arange(len(test)))


def open_split(
    store: SnapshotStore,
    task_id: bytes,
    task: Task,
    settings: ReadSettings,
    on_progress: ProgressCallback | None = None,
) -> tuple[DatasetSplit, str]:
    """Take a snapshot of a task's data, and return its train/test split and the id of the view of
    its training rows.
    """

    read = partial(read_hashed_split, task, on_progress=on_progress)
    settings = {**settings, "keep_outliers": False}
    keeps_reading = task.updates != IMMEDIATE.name
    split, view = store.open(task_id, settings, read, keeps_reading=keeps_reading)
    if settings.get("view"):
        return split, view
    if (
        store.is_unsplit(task_id)
        and not settings.get("test")
        and 0 < len(split.test) < task.thresholds.min_rows
    ):
        note = UNSPLIT_NOTE.format(test_rows=len(split.test), min_rows=task.thresholds.min_rows)
        settings = {**settings, "holdout": 0.0}
        split, view = store.open(task_id, settings, read, keeps_reading=keeps_reading)
        split = replace(split, notes=(*split.notes, note))
    if store.views[view].settings.get("is_legacy"):
        split = replace(split, notes=(*split.notes, LEGACY_NOTE))
    return split, view


def resume_view(
    store: SnapshotStore, task_id: bytes, task: Task, settings: ReadSettings, view: str
) -> bool:
    """Put a store into the state in which `open_split` with this result leaves it, but read
    nothing. Return False if that is not possible.
    """
    if view not in store.views or store.views[view].snapshot not in store.copies:
        return False
    if store.is_unsplit(task_id) or task.forecast is not None:
        return False
    settings = {**settings, "keep_outliers": False}
    store.resume(task_id, settings, partial(read_hashed_split, task), view)
    return True


def read_hashed_split(
    task: Task, settings: ReadSettings, on_progress: ProgressCallback | None = None
) -> tuple[DatasetSplit, Cells]:
    """Load a task's split, and hash its training rows both as they are encoded and as they stand in
    the file. Raises DataError.
    """
    mapping = settings.get("map") or {}
    if task.forecast is not None:
        split = load_split(task, settings, on_progress)
        column = task.columns[1].origin
        return split, hash_periods(split, task.forecast.step, mapping.get(column, column))
    columns, targets = list_source_columns(task)
    hasher = SourceHasher({mapping.get(name, name) for name in (*columns, *targets, WEIGHT_KEY)})
    split = load_split(task, settings, on_progress, [hasher])
    assert split.train.positions is not None
    held_out = split.test.positions if split.test.positions is not None else np.empty(0, np.intp)
    source = hasher.finish(split.train.positions, held_out)
    return split, replace(Cells.from_rows(task, split.train), source=source)
