"""The files that a training script keeps in the home folder: its local layers, its tensor names and
its last reported round.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
import safetensors.numpy

from peer.client.model_adapters import ModelAdapter
from peer.home.atomic_files import make_private_folder, write_atomic
from peer.home.model_checkpoints import locate_checkpoint
from protocol.custom_models.task_definition import SharedTensor


def save_local_layers(home: Path, task_id: str, adapter: ModelAdapter) -> None:
    if adapter.local:
        save_task_file(home, task_id, "local", safetensors.numpy.save(adapter.copy_local()))


def restore_local_layers(home: Path, task_ids: Sequence[str], adapter: ModelAdapter) -> None:
    """Load the local layers of the first of these tasks that has any."""
    paths = [locate_checkpoint(home, bytes.fromhex(task_id), "local") for task_id in task_ids]
    path = next((path for path in paths if path.exists()), None)
    if path is None or not adapter.local:
        return
    current = adapter.copy_local()
    stored = safetensors.numpy.load_file(path)
    adapter.write(
        {
            name: array
            for name, array in stored.items()
            if name in current and current[name].shape == array.shape
        }
    )


def save_tensor_list(home: Path, task_id: str, tensors: Sequence[SharedTensor]) -> None:
    """Store the tensors that a card's groups stand for, so that `chinwag model export` can name
    them.
    """
    save_task_file(home, task_id, "tensors", msgspec.json.encode(tensors))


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
