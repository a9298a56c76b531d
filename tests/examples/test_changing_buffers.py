"""Buffers that get their values or their shape only in training, as those of quantization do."""

import numpy as np
import pytest
import torch
from torch import nn
from torch.ao import quantization

import chinwag
from peer.client.model_adapters import ModelAdapter
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import SharedTensor

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore:Please use quant_min")

MINIMUM = "0.activation_post_process.activation_post_process.min_val"
MAXIMUM = "0.activation_post_process.activation_post_process.max_val"


def draft(adapter):
    adapter.prepare_new_task()
    checksums = tuple(adapter.encode_checksums())
    frozen = adapter.hash_frozen()
    return draft_custom_task("t", adapter.shared, {}, frozen=frozen, frozen_checksums=checksums)


def read(adapter):
    arrays = {tensor.name: np.empty(tensor.shape, "float32") for tensor in adapter.shared}
    adapter.read_into(arrays)
    return arrays


def build_quantized():
    model = nn.Sequential(nn.Linear(2, 3))
    model.qconfig = quantization.get_default_qat_qconfig("x86")
    return quantization.prepare_qat(model)


def test_first_observation_sets_a_range_that_was_shared_as_zero():
    model = build_quantized()
    adapter = ModelAdapter(model)
    initial = read(adapter)
    assert initial[MINIMUM] == initial[MAXIMUM] == 0
    adapter.write(initial)
    outputs = model(100 * torch.eye(2))
    assert read(adapter)[MAXIMUM] == pytest.approx(outputs.max().item(), abs=1.0)


def test_range_that_noise_has_reversed_still_quantizes():
    model = build_quantized()
    adapter = ModelAdapter(model)
    noisy = {MINIMUM: np.array(1, "float32"), MAXIMUM: np.array(-1, "float32")}
    adapter.write(read(adapter) | noisy)
    assert model(torch.eye(2)).isfinite().all()


def test_model_that_has_trained_can_join_again():
    model = build_quantized()
    task = draft(ModelAdapter(model))
    model(torch.eye(2))
    adapter = ModelAdapter(model)
    adapter.check_against(task)
    assert adapter.warnings == []


def test_stored_card_without_ranges_resumes_with_its_tensors():
    """Release 0.15.0 wrote these fields for the model."""
    tensors = [
        SharedTensor(
            "0.activation_post_process.activation_post_process.eps", "F32", (1,), "buffer"
        ),
        SharedTensor("0.activation_post_process.scale", "F32", (1,), "buffer"),
        SharedTensor("0.bias", "F32", (3,)),
        SharedTensor("0.weight", "F32", (3, 2)),
        SharedTensor("0.weight_fake_quant.activation_post_process.eps", "F32", (1,), "buffer"),
        SharedTensor("0.weight_fake_quant.scale", "F32", (1,), "buffer"),
    ]
    frozen = bytes.fromhex("4f53cda18c2baa0c0354bb5f9a3ecbe5ed12ab4d8e11ba873c2f11161202b945")
    checksums = ("buffers 4a6df392", "7bcd49e249e237f749e249e237f7")
    task = draft_custom_task("t", tensors, {}, frozen=frozen, frozen_checksums=checksums)
    model = build_quantized()
    adapter = ModelAdapter(model)
    adapter.check_against(task)
    assert set(adapter.shared) == set(tensors)
    [warning] = adapter.warnings
    assert "models differ" in warning
    adapter.write(read(adapter))
    model(torch.eye(2))
    adapter.check_unshared()
    assert np.isfinite(read(adapter)["0.weight"]).all()


@pytest.mark.parametrize("size", [0, 1])
def test_buffer_that_training_resizes_is_refused_until_it_is_local(size):
    def build():
        model = nn.Linear(2, 1)
        model.register_buffer("memory", torch.zeros(size))
        return model

    def train(model, local):
        adapter = ModelAdapter(model, local)
        adapter.check_against(task)
        adapter.write(read(adapter))
        model.memory = torch.ones(5)
        adapter.check_unshared()
        return adapter, read(adapter)

    task = draft(ModelAdapter(build()))
    with pytest.raises(chinwag.ModelError, match=r"local=\['memory'\]"):
        train(build(), [])
    model = build()
    adapter, sent = train(model, ["memory"])
    assert not np.any(sent.get("memory"))
    adapter.write(sent)
    assert model.memory.tolist() == [1] * 5
