"""The neural network that a device has trained on its own rows alone, for an open task.

It is stored beside the served model, and deleted with it, so that a restarted trainer need not
train it again. A network that has learned a row which is now gone or changed is replaced.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from typing import Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..home.served_files import ServedFile
from ..learning.encoded_dataset import Rows
from ..learning.training.local_baseline import fit_local_baseline

SUFFIX: Final = "local"


def obtain_local_network(file: ServedFile, task: Task, rows: Rows, statistics: Arrays) -> Arrays:
    """Return the weights of the local network. `statistics` are those of `rows`.

    If rows were only appended since the stored network was trained, training starts from it.
    """
    stored = file.read_arrays(SUFFIX)
    n_learned = int(stored.pop("n_rows", 0))
    digest = stored.pop("digest", None)
    start = None
    if digest is not None and digest.tobytes() == _hash_rows(rows.take(slice(n_learned))):
        if n_learned == len(rows):
            return stored
        # A class without rows has an intercept from which training would hardly recover.
        if not task.is_classification or np.isin(rows.y, rows.y[:n_learned]).all():
            start = stored
    file.delete_arrays(SUFFIX)  # It must not outlive its rows if training or writing fails.
    weights = fit_local_baseline(task, rows, statistics, start)
    basis = {"n_rows": np.array(len(rows)), "digest": np.frombuffer(_hash_rows(rows), np.uint8)}
    with suppress(OSError):  # It can be trained again.
        file.write_arrays(SUFFIX, {**weights, **basis})
    return weights


def _hash_rows(rows: Rows) -> bytes:
    digest = hashlib.sha256()
    for array in (rows.X, rows.y, rows.weights):
        digest.update(np.ascontiguousarray(array).data)
    return digest.digest()
