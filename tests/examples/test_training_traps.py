"""Mistakes and wrappers in PyTorch scripts that would otherwise give a wrong model without an
error.
"""

import subprocess
import sys

import pytest
import safetensors.torch
import torch
from torch import nn
from torch.distributed.algorithms._checkpoint.checkpoint_wrapper import checkpoint_wrapper

from chinwag.custom_models.local_test_network import start_local_peers
from peer.client.model_adapters import ModelAdapter
from protocol.custom_models.task_builder import draft_custom_task
from tests.chinwag.custom_models.harness import train_together

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running


def add_one(index, model, current):
    for tensor in model.parameters():
        tensor.data += 1
    current.submit(examples=5)


def export(peer, name, path):
    subprocess.run(
        [sys.executable, "-m", "chinwag", "--home", peer.home, "model", "export", name, "-o", path],
        check=True,
    )
    return safetensors.torch.load_file(path)


def test_unfrozen_layer_is_refused_once_it_changes():
    model = nn.Sequential(nn.Linear(2, 2).requires_grad_(False), nn.Linear(2, 1))
    adapter = ModelAdapter(model)
    adapter.check_against(draft_custom_task("t", adapter.shared, {}, frozen=adapter.hash_frozen()))
    model.requires_grad_(True)
    adapter.check_unshared()
    model[0].bias.data += 1
    with pytest.raises(ValueError, match="was frozen when participate"):
        adapter.check_unshared()
    model.append(nn.Linear(1, 1))
    with pytest.raises(ValueError, match="was added after participate"):
        adapter.check_unshared()


def test_export_of_a_compiled_module_loads_into_the_plain_one(peers, tmp_path):
    plain = [nn.Linear(2, 1) for _ in peers]
    train_together(
        peers, "compiled", [torch.compile(model, backend="eager") for model in plain], add_one, 1
    )
    served = nn.Linear(2, 1)
    served.load_state_dict(export(peers[1], "compiled", tmp_path / "model.safetensors"))
    assert served.weight.tolist() == plain[0].weight.tolist()


def test_ten_thousand_tensors_are_trained_and_exported(peers, tmp_path):
    models = [nn.ParameterList(torch.full((2,), float(k)) for k in range(10_000)) for _ in peers]
    train_together(peers, "many", models, add_one, 1)
    tensors = export(peers[2], "many", tmp_path / "model.safetensors")
    assert [tensors[str(k)][0].item() for k in range(10_000)] == pytest.approx(
        list(range(1, 10_001)), abs=1e-3
    )


def test_buffers_of_a_module_are_compared_except_for_the_batch_counter():
    model = nn.Sequential(nn.Linear(2, 2), nn.BatchNorm1d(2))
    model.register_buffer("mask", torch.tensor([True, False]))
    model.register_buffer("edges", torch.eye(2, dtype=torch.int32).to_sparse())
    model.register_buffer("steps", torch.tensor(0))
    adapter = ModelAdapter(model)
    assert list(adapter.buffer_checksums) == ["edges", "mask", "steps"]
    model.steps += 1
    adapter.check_unshared()
    model.mask[1] = True
    with pytest.raises(ValueError, match="changed 'mask'"):
        adapter.check_unshared()


def test_floating_point_batch_counter_is_averaged():
    model = nn.Linear(2, 1, bias=False)
    model.register_buffer("num_batches_tracked", torch.tensor(0.0))
    assert [tensor.role for tensor in ModelAdapter(model).shared] == ["buffer", None]


def make_backbone():
    return nn.Sequential(nn.Linear(300, 300).requires_grad_(False), nn.Linear(300, 1))


def test_write_through_data_is_found_by_the_sample_or_at_the_end():
    model = make_backbone()
    adapter = ModelAdapter(model)
    model[0].weight.data[0, 1] += 1
    adapter.check_unshared()
    with pytest.raises(ValueError, match=r"'0\.weight' was frozen"):
        adapter.check_unshared(is_thorough=True)
    model[0].weight.data = 0.999 * model[0].weight.data
    with pytest.raises(ValueError, match=r"'0\.weight' was frozen"):
        adapter.check_unshared()


def test_rounding_of_a_frozen_parameter_is_no_change():
    model = make_backbone()
    adapter = ModelAdapter(model)
    model[0].weight.data += 0.01
    model[0].weight.data -= 0.01
    adapter.check_unshared(is_thorough=True)
    model.to(torch.bfloat16)
    adapter.check_unshared(is_thorough=True)


@pytest.mark.parametrize("dtype", [torch.float16, torch.bfloat16])
def test_adapter_may_be_merged_and_removed_in_half_precision(dtype):
    torch.manual_seed(0)
    model = make_backbone().to(dtype)
    adapter = ModelAdapter(model)
    for _ in range(30):
        merged = 0.01 * torch.randn(300, 300, dtype=dtype)
        model[0].weight.data += merged
        model[0].weight.data -= merged
    adapter.check_unshared(is_thorough=True)
    model[0].weight.data += merged
    with pytest.raises(ValueError, match=r"'0\.weight' was frozen"):
        adapter.check_unshared()


def test_round_reads_no_whole_frozen_tensor(monkeypatch):
    adapter = ModelAdapter(make_backbone())
    reads = []
    monkeypatch.setattr(adapter.framework, "read", reads.append)
    adapter.check_unshared()
    assert reads == []


def test_checkpointed_layers_are_parameters():
    model = nn.Sequential(*map(checkpoint_wrapper, make_backbone()))
    adapter = ModelAdapter(model)
    adapter.check_unshared()
    shared = [(tensor.name, tensor.role) for tensor in adapter.shared]
    assert shared == [("1.bias", None), ("1.weight", None)]


def test_masks_and_sparse_buffers_are_not_shared():
    model = nn.Linear(2, 1, bias=False)
    model.register_buffer("mask", torch.full((2,), torch.finfo().min))
    model.register_buffer("limit", torch.tensor(torch.inf, dtype=torch.float16))
    model.register_buffer("graph", torch.eye(2).to_sparse())
    assert [tensor.name for tensor in ModelAdapter(model).shared] == ["weight"]
    assert ModelAdapter(model, ["graph"]).local == []


def test_lazy_module_is_refused_with_advice():
    with pytest.raises(ValueError, match="Call the model on one batch"):
        ModelAdapter(nn.LazyLinear(2))


def test_private_input_layer_may_be_lazy(peers):
    def build():
        return nn.Sequential(nn.LazyLinear(2), nn.Linear(2, 1))

    def train(index, model, current):
        model(torch.ones(1, 3 + index))
        add_one(index, model, current)

    models = [build() for _ in peers]
    train_together(peers, "lazy", models, train, local=["0"])
    assert models[0][1].weight.tolist() == models[2][1].weight.tolist()
    # A restarted script must not silently lose its stored layer.
    stored = ModelAdapter(models[0], ["0"]).copy_local()
    with pytest.raises(ValueError, match="Call the model on one batch"):
        ModelAdapter(build(), ["0"]).write_local(stored)


def test_frozen_weights_may_be_loaded_before_the_task_is_created():
    model = make_backbone()
    adapter = ModelAdapter(model)
    model.load_state_dict(make_backbone().state_dict())
    adapter.prepare_new_task()
    adapter.check_unshared(is_thorough=True)
    assert adapter.encode_checksums() == ModelAdapter(model).encode_checksums()


def test_single_frozen_value_may_be_set_before_the_task_is_created():
    model = make_backbone()
    adapter = ModelAdapter(model)
    model[0].weight.data[0, 1] = 0
    adapter.prepare_new_task()
    adapter.check_unshared(is_thorough=True)
