"""Checkpoint files of custom models, which are too large for the database.

A file holds the size of the `Progress`, the number of rows of the state and a CRC-32, followed by
the progress and the raw values. It is replaced atomically and written without copying the state.

A file is read on request and never mapped into memory, because Windows cannot replace a mapped
file.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Collection
from pathlib import Path
from typing import Final

import numpy as np

from protocol.custom_models.messages import Progress
from protocol.wire import WireError, decode

from ..core.custom_models.checkpoints import Checkpoint, StoreCheckpoint, is_best_of
from .app_steps import FOLDER, load_last_step
from .atomic_files import TEMPORARY_SUFFIX, make_private_folder, write_atomic

HEADER: Final = struct.Struct("<III")

READ_BYTES: Final = 1024 * 1024
"""The size of the pieces in which a file is verified without loading it."""


def locate_checkpoint(home: Path, task: bytes, slot: str) -> Path:
    return home / FOLDER / f"{task.hex()}.{slot}"


def write_checkpoint(home: Path, record: StoreCheckpoint) -> None:
    """Write a task's model weights and training progress to its checkpoint file, atomically and
    with a checksum. Raises OSError.
    """
    progress = record.checkpoint.progress.encode()
    rows = [row.data for row in (*record.checkpoint.state, *record.private_rows)]
    checksum = zlib.crc32(progress, len(rows))
    for row in rows:
        checksum = zlib.crc32(row, checksum)
    header = HEADER.pack(len(progress), len(rows), checksum)
    make_private_folder(home / FOLDER)
    write_atomic(
        locate_checkpoint(home, record.task, record.slot),
        [header, progress, *rows],
        may_use_reserve=True,
    )


def read_checkpoint(
    home: Path, task: bytes, slot: str = "latest", *, with_values: bool = True
) -> Checkpoint | None:
    """Read a task's model weights and training progress from its checkpoint file, or return None if
    it is missing or corrupt.

    If `with_values` is false, the whole file is still verified, but the state has no columns.
    """
    try:
        with locate_checkpoint(home, task, slot).open("rb") as file:
            size, rows, checksum = HEADER.unpack(file.read(HEADER.size))
            progress = file.read(size)
            state = np.fromfile(file, np.float32, count=-1 if with_values else 0)
            found = zlib.crc32(state.data, zlib.crc32(progress, rows))
            while piece := file.read(READ_BYTES):
                found = zlib.crc32(piece, found)
        if not rows or len(progress) != size or found != checksum:
            return None
        # The checksum does not cover the size of the progress, so decoding can still fail.
        return Checkpoint(decode(Progress, progress), state.reshape(rows, -1))
    except FileNotFoundError, struct.error, WireError:
        return None


def describe_missing_best(home: Path, task: bytes, model: Checkpoint, offset: int) -> str | None:
    """Return a warning unless `model` is the best one of the task's stored history. `offset` is
    the number of rounds of the tasks that this one extends.
    """
    latest = read_checkpoint(home, task, with_values=False)
    if latest is None or latest.progress.best is None or is_best_of(model, latest.progress):
        return None
    return (
        f"this device has missed the best weights, those after round {offset + latest.progress.best.round - 1}, "
        f"so these are its own best, after round {offset + model.progress.round}; "
        "get them on another device with: chinwag model export TASK --best -o FILE"
    )


def load_checkpoints(home: Path, tasks: Collection[bytes]) -> dict[bytes, Checkpoint]:
    """Return the latest model checkpoint of each task in `tasks` without its values, by task id.

    Delete partly written files and those of other tasks.
    """
    known = {task.hex() for task in tasks}
    for path in (home / FOLDER).glob("*"):
        if path.name.partition(".")[0] not in known or (
            path.suffix == TEMPORARY_SUFFIX and ".local" not in path.suffixes
        ):
            path.unlink(missing_ok=True)
    checkpoints = {
        task: read_checkpoint(home, task, with_values=False) or load_last_step(home, task)
        for task in tasks
    }
    return {task: checkpoint for task, checkpoint in checkpoints.items() if checkpoint is not None}


def erase_checkpoints(home: Path, task: bytes) -> None:
    """Delete all model checkpoint files of a task, including any device-specific layers saved by
    the user's training script.
    """
    for path in (home / FOLDER).glob(f"{task.hex()}.*"):
        path.unlink(missing_ok=True)
