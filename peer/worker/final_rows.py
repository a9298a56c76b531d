"""The training rows with which a task ended.

The served variant of an ended task uses only those of them that are still in the file. New rows
thus change no prediction, and deleted ones leave the device's own part of the model.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from protocol.cards.tasks import Task

from ..home.served_files import FINAL_ROWS, ServedFile
from ..learning.encoded_dataset import Rows
from ..learning.holdout import Hashes, distinguish_duplicates
from ..learning.local_statistics import converge_locally
from ..learning.secagg.row_fingerprints import hash_saved_rows, hash_statistics
from .dataset_split import DatasetSplit


def store_final_rows(file: ServedFile, train: Rows) -> None:
    """Remember the training rows of a task that has ended, unless that was done before."""
    if not file.has_arrays(FINAL_ROWS):
        file.write_arrays(FINAL_ROWS, {"hashes": _identify(train)})


def select_final_rows(file: ServedFile, split: DatasetSplit) -> DatasetSplit:
    """Remove the training rows that were added after a task ended."""
    hashes = file.read_arrays(FINAL_ROWS).get("hashes")
    if hashes is None or not len(split.train):
        return split
    kept = np.flatnonzero(np.isin(_identify(split.train), hashes))
    folds = None if split.folds is None else split.folds[kept]
    return replace(split, train=split.train.take(kept), folds=folds)


def hash_first_rows(task: Task, train: Rows, total_weight: float | None) -> str | None:
    """Return the hash of the statistics of the first rows whose weights add up to `total_weight`,
    or None if there are no such rows.
    """
    if total_weight is None:
        return None
    is_total = np.isclose(np.cumsum(train.weights), total_weight, rtol=1e-9)
    if not is_total.any():
        return None
    first_rows = train.take(slice(int(is_total.argmax()) + 1))
    return hash_statistics(converge_locally(task, first_rows))


def _identify(rows: Rows) -> Hashes:
    return distinguish_duplicates(hash_saved_rows(rows))
