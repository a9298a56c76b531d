"""A class weight describes one device's labels, so it is neither sent nor overwritten."""

import numpy as np
import pytest
import safetensors.numpy
import torch
from torch import nn

import chinwag
from peer.client.model_adapters import ModelAdapter
from protocol.custom_models import tensor_groups
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import SharedTensor

STORED = [SharedTensor("loss.pos_weight", "F32", (), "buffer"), SharedTensor("w", "F32", (1,))]


def build(ratio):
    model = nn.Module()
    model.w = nn.Parameter(torch.zeros(1))
    model.loss = nn.BCEWithLogitsLoss(pos_weight=torch.tensor(ratio))
    return model


def test_new_card_lists_no_class_weight():
    model = build(37.0)
    model.second_loss = nn.CrossEntropyLoss(weight=torch.ones(3))
    model.register_buffer("class_weights", torch.ones(3))
    model.register_buffer("center", torch.ones(3))
    model.loss.temperature = nn.Parameter(torch.ones(1))
    adapter = ModelAdapter(model)
    assert [tensor.name for tensor in adapter.shared] == ["center", "loss.temperature", "w"]
    assert adapter.encode_checksums() == []


@pytest.mark.parametrize("is_grouped", [False, True])
def test_stored_card_that_shares_a_class_weight_neither_reads_nor_writes_it(is_grouped):
    model = build(37.0)
    adapter = ModelAdapter(model)
    frozen = adapter.hash_frozen()
    if is_grouped:
        groups = tensor_groups.group_tensors(STORED)
        frozen = tensor_groups.hash_grouped(STORED, frozen)
        adapter.check_against(draft_custom_task("t", groups, {}, frozen=frozen), STORED)
    else:
        adapter.check_against(draft_custom_task("t", STORED, {}, frozen=frozen))
    shared = {tensor.name: np.full(tensor.shape, 1.5, np.float32) for tensor in STORED}
    change = {name: array.copy() for name, array in shared.items()}
    adapter.write(shared)
    adapter.read_change(shared, change)
    adapter.read_into(shared)
    assert (model.w.item(), model.loss.pos_weight.item()) == (1.5, 37.0)
    assert change["loss.pos_weight"] == shared["loss.pos_weight"] == 0.0
    adapter.prepare_new_task()
    assert adapter.shared == STORED[1:]


def test_stored_export_does_not_replace_a_class_weight(tmp_path):
    arrays = {tensor.name: np.full(tensor.shape, 1.5, np.float32) for tensor in STORED}
    safetensors.numpy.save_file(arrays, tmp_path / "model.safetensors")
    model = chinwag.load_weights(build(37.0), tmp_path / "model.safetensors")
    assert (model.w.item(), model.loss.pos_weight.item()) == (1.5, 37.0)
