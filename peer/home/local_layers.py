"""The files in which a training script keeps the layers that never leave its device.

Each is a safetensors file beside the task's checkpoints. Its metadata names the shared weights that
the layers belong to, unless it is the file of the latest layers.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import safetensors.numpy
from numpy.typing import NDArray

from protocol.custom_models.messages import Progress
from protocol.custom_models.task_definition import CustomTask

from .atomic_files import make_private_folder, write_atomic
from .model_checkpoints import locate_checkpoint

Layers = dict[str, NDArray[Any]]

LATEST: Final = "local"
CANDIDATE: Final = "candidate.local"
BEST: Final = "best.local"
"""The layers after the last round, from the start of the last round that can become the best, and
from the start of the best round.
"""

MISSING_BEST_WARNING: Final = (
    "this device has no private layers from the start of the best round, so it keeps its current "
    "ones, which may not fit the best weights"
)


def scores_common_models(task: CustomTask) -> bool:
    """Return True if the best weights are a common model of asynchronous gossip."""
    return task.protocol == "gossip" and bool(task.training.control_variates)


def name_weights(task: CustomTask, completed_rounds: int, digest: bytes) -> str:
    """Name the shared weights from which a round starts. Devices score a common model in different
    rounds, so only its digest identifies it.
    """
    return digest.hex() if scores_common_models(task) else str(completed_rounds)


def write_layers(
    home: Path, task_id: bytes, slot: str, layers: Mapping[str, NDArray[Any]], weights: str = ""
) -> None:
    """Replace one of the files. `weights` is a result of `name_weights`."""
    path = locate_checkpoint(home, task_id, slot)
    make_private_folder(path.parent)
    write_atomic(path, safetensors.numpy.save(dict(layers), {"weights": weights}))


def read_layers(
    home: Path, task_id: bytes, slot: str = LATEST, weights: str | None = None
) -> Layers | None:
    """Return the layers in a file, or None if it is missing or belongs to other `weights`."""
    path = locate_checkpoint(home, task_id, slot)
    if not path.exists():
        return None
    with safetensors.safe_open(path, "numpy") as file:
        if weights is not None and file.metadata()["weights"] != weights:
            return None
    return safetensors.numpy.load_file(path)


def read_best_layers(home: Path, task_id: bytes, task: CustomTask, best: Progress) -> Layers | None:
    """Return the layers that belong to the checkpoint `best`, or None if this device has none."""
    weights = name_weights(task, best.round, best.digest)
    # The script may have ended before it learned that its last round was the best.
    return read_layers(home, task_id, CANDIDATE, weights) or read_layers(
        home, task_id, BEST, weights
    )
