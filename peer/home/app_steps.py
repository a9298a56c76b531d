"""The files that hold the steps of a replicated app, one per step, beside the checkpoints of custom
models.

They are not flushed: every member has the same steps, so one that is lost in a power failure can be
downloaded again.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.custom_models.app_steps import unpack_step
from protocol.custom_models.messages import Progress
from protocol.wire import WireError

from ..core.custom_models.checkpoints import Checkpoint, StoreStep
from .atomic_files import TEMPORARY_SUFFIX, make_private_file, make_private_folder, replace_file

FOLDER: Final = "checkpoints"


def locate_step(home: Path, task: bytes, number: int) -> Path:
    return home / FOLDER / f"{task.hex()}.step-{number}"


def list_steps(home: Path, task: bytes) -> list[int]:
    """Return the numbers of a task's stored steps in ascending order."""
    endings = [
        path.name.rpartition("-")[2] for path in (home / FOLDER).glob(f"{task.hex()}.step-*")
    ]
    return sorted(int(ending) for ending in endings if ending.isdecimal())


def write_step(home: Path, record: StoreStep) -> None:
    """Store a step so that a reader sees either all of it or no file. Step 1 starts a new log.
    Raises OSError.
    """
    if record.number == 1:
        make_private_folder(home / FOLDER)
        for number in list_steps(home, record.task):
            locate_step(home, record.task, number).unlink(missing_ok=True)
    path = locate_step(home, record.task, record.number)
    temporary = path.with_name(path.name + TEMPORARY_SUFFIX)
    make_private_file(temporary)
    with temporary.open("wb") as file:
        file.writelines(record.pieces)
    replace_file(temporary, path)


def read_window(home: Path, task: bytes, number: int, offset: int, size: int) -> NDArray[Any]:
    """Return part of a step for a device that is catching up, or no bytes if the step is no longer
    stored.
    """
    try:
        with locate_step(home, task, number).open("rb") as file:
            file.seek(offset)
            window = file.read(size)
    except OSError:
        window = b""
    return np.frombuffer(window, np.uint8)


def load_last_step(home: Path, task: bytes) -> Checkpoint | None:
    """Return the position of a task's last intact step as a checkpoint without weights, or None.
    Delete damaged steps after it.
    """
    for number in reversed(list_steps(home, task)):
        path = locate_step(home, task, number)
        try:
            record, _ = unpack_step(path.read_bytes())
        except WireError:
            path.unlink()
            continue
        return Checkpoint(Progress(record.number, record.digest, ()), np.zeros((1, 1), np.float32))
    return None
