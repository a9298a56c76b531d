"""The files that a training script keeps in the home folder: its tensor names and its last reported
round. `local_layers.py` keeps its local layers.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from peer.home.atomic_files import make_private_folder, write_atomic
from peer.home.model_checkpoints import locate_checkpoint
from protocol.custom_models.task_definition import SharedTensor


def save_tensor_list(home: Path, task_id: str, tensors: Sequence[SharedTensor]) -> None:
    """Store the tensors that a card's groups stand for, so that `chinwag model export` can name
    them.
    """
    save_task_file(home, task_id, "tensors", msgspec.json.encode(tensors))


def load_tensor_list(home: Path, task_id: str) -> list[SharedTensor]:
    """Return the tensors that `save_tensor_list` has stored, if any."""
    path = locate_checkpoint(home, bytes.fromhex(task_id), "tensors")
    if not path.exists():
        return []
    return msgspec.json.decode(path.read_bytes(), type=list[SharedTensor])


def save_reported_round(home: Path, task_id: str, number: int) -> None:
    """Store the number of the last round that the script's callback has received."""
    save_task_file(home, task_id, "reported", str(number).encode())


def load_reported_round(home: Path, task_ids: Sequence[str]) -> int:
    """Return the last round that a callback has received in any of these tasks, or 0."""
    number = 0
    for task_id in task_ids:
        with suppress(FileNotFoundError, ValueError):
            stored = locate_checkpoint(home, bytes.fromhex(task_id), "reported").read_bytes()
            number = max(number, int(stored))
    return number


def save_task_file(home: Path, task_id: str, slot: str, data: bytes) -> None:
    """Replace one of the files that are kept beside a task's checkpoints."""
    path = locate_checkpoint(home, bytes.fromhex(task_id), slot)
    make_private_folder(path.parent)
    write_atomic(path, data)
