"""Devices with other wrappers or another precision join one task."""

import pytest
import safetensors.torch
import torch
from torch import nn
from torch.distributed.fsdp import fully_shard

import chinwag
from peer.client.frameworks.torch_modules import TorchModule
from peer.client.frozen_values import read_rounded
from peer.client.model_adapters import ModelAdapter
from protocol.custom_models.task_builder import draft_custom_task


def build():
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(4, 4), nn.LayerNorm(4), nn.Linear(4, 1))
    model[:2].requires_grad_(False)
    nn.init.normal_(model[1].weight)
    model.register_buffer("center", torch.ones(4), persistent=False)
    return model


def draft(adapter):
    adapter.prepare_new_task()
    fields = {"frozen": adapter.hash_frozen(), "frozen_checksums": adapter.encode_checksums()}
    return draft_custom_task("t", adapter.shared, {}, **fields)


def compile_module(model):
    return torch.compile(model, backend="eager")


def wrap_parts(model):
    model[0] = compile_module(model[0])
    model[2] = nn.DataParallel(model[2])
    return model


@pytest.fixture
def process_group(tmp_path):
    torch.distributed.init_process_group("gloo", f"file://{tmp_path}/store", rank=0, world_size=1)
    yield
    torch.distributed.destroy_process_group()


WRAPPERS = [
    nn.DataParallel,
    nn.parallel.DistributedDataParallel,
    compile_module,
    wrap_parts,
    lambda model: compile_module(nn.DataParallel(wrap_parts(model))),
]


@pytest.mark.parametrize("wrap", WRAPPERS)
def test_wrapped_and_plain_modules_join_each_others_tasks(wrap, process_group):
    ModelAdapter(build()).check_against(draft(ModelAdapter(wrap(build()))))
    ModelAdapter(wrap(build())).check_against(draft(ModelAdapter(build())))


def test_submodule_that_is_named_module_keeps_its_name():
    model = nn.ModuleDict({"module": nn.Linear(2, 1, bias=False)})
    for each in (model, nn.DataParallel(model)):
        assert [tensor.name for tensor in ModelAdapter(each).shared] == ["module.weight"]


@pytest.mark.parametrize("wrap", WRAPPERS)
def test_stored_card_keeps_the_names_of_its_wrappers(wrap, process_group):
    model = wrap(build())
    author = ModelAdapter(model)
    author._switch_to(TorchModule(model, names_wrappers=True))
    checksums = [text for text in author.encode_checksums() if not text.startswith("rounded")]
    fields = {"frozen": author.hash_frozen(), "frozen_checksums": checksums}
    adapter = ModelAdapter(wrap(build()))
    adapter.check_against(draft_custom_task("t", author.shared, {}, **fields))
    assert {tensor.name for tensor in adapter.shared} <= set(model.state_dict())
    adapter.prepare_new_task()
    assert [tensor.name for tensor in adapter.shared] == ["2.bias", "2.weight"]


@pytest.mark.parametrize("prefix", ["", "module."])
def test_local_and_an_export_may_use_either_name(prefix, tmp_path):
    model = nn.DataParallel(build())
    assert ModelAdapter(model, [f"{prefix}2.bias", f"{prefix}center"]).local == ["2.bias"]
    safetensors.torch.save_file({f"{prefix}2.bias": torch.ones(1)}, tmp_path / "model")
    chinwag.load_weights(model, tmp_path / "model", partial=True)
    assert model.module[2].bias.item() == 1


def build_in(precision):
    model = build()
    if precision == "mixed":
        model[0].bfloat16()
    elif precision == "bfloat16":
        model[:2].bfloat16()
    return model


@pytest.mark.parametrize("theirs", ["float32", "mixed", "bfloat16"])
@pytest.mark.parametrize("ours", ["float32", "mixed", "bfloat16"])
def test_frozen_base_equals_its_rounding_and_no_other_base(ours, theirs):
    task = draft(ModelAdapter(build_in(theirs)))
    model = build_in(ours)
    ModelAdapter(model).check_against(task)
    model[0].bias.data[0] *= 1.05
    with pytest.raises(ValueError, match="frozen parameters differ"):
        ModelAdapter(model).check_against(task)


def test_two_bases_in_float32_must_be_equal_to_the_last_bit():
    model = build()
    model[0].bias.data[0] *= 1 + 2**-20
    with pytest.raises(ValueError, match="frozen parameters differ"):
        ModelAdapter(model).check_against(draft(ModelAdapter(build())))


def test_rounding_is_that_of_pytorch():
    ties = torch.tensor([1 + 2**-8, 1 + 3 * 2**-8, -0.0, torch.inf, 3.4e38])
    values = torch.cat([torch.randn(10_000, generator=torch.Generator().manual_seed(0)), ties])
    framework = TorchModule(nn.ParameterList([values]))
    rounded = read_rounded(framework, framework.list_tensors()["0"])
    assert rounded.tolist() == values.bfloat16().tolist()


def test_sharded_module_is_refused_with_advice(process_group):
    with pytest.raises(chinwag.ModelError, match="is sharded"):
        ModelAdapter(fully_shard(build()))
