"""Tests of the checkpoint files of custom models."""

import numpy as np

from peer.core.custom_models.checkpoints import Checkpoint, StoreCheckpoint
from peer.home.model_checkpoints import (
    load_checkpoints,
    locate_checkpoint,
    read_checkpoint,
    write_checkpoint,
)
from protocol.custom_models.messages import Progress

CHECKPOINT = Checkpoint(Progress(3, bytes(32), ()), np.arange(6, dtype=np.float32).reshape(2, 3))


def test_checkpoints_of_known_tasks_are_loaded_without_values_and_others_deleted(tmp_path):
    for task in (b"known", b"other"):
        write_checkpoint(tmp_path, StoreCheckpoint(task, "latest", CHECKPOINT))
    loaded = load_checkpoints(tmp_path, [b"known"])[b"known"]
    assert (loaded.progress, loaded.state.shape) == (CHECKPOINT.progress, (2, 0))
    assert read_checkpoint(tmp_path, b"known").state.tolist() == CHECKPOINT.state.tolist()
    assert read_checkpoint(tmp_path, b"other") is None


def test_damaged_or_truncated_file_is_ignored(tmp_path):
    write_checkpoint(tmp_path, StoreCheckpoint(b"task", "latest", CHECKPOINT))
    path = locate_checkpoint(tmp_path, b"task", "latest")
    content = path.read_bytes()
    for k in range(len(content)):
        for damaged in (content[:k], content[:k] + bytes([content[k] ^ 1]) + content[k + 1 :]):
            path.write_bytes(damaged)
            assert read_checkpoint(tmp_path, b"task") is None
            assert load_checkpoints(tmp_path, [b"task"]) == {}
