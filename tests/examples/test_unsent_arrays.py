"""The arrays, tables and names that are never sent, and must agree between devices and exports."""

import json
import subprocess
import sys

import jax
import numpy as np
import pytest
import safetensors.numpy
import torch
from flax import nnx
from jax import numpy as jnp
from torch import nn

import chinwag
from chinwag.custom_models.equal_steps import BatchCycle
from peer.client import subprocesses
from peer.client.model_adapters import ModelAdapter
from peer.client.tensor_treatments import BUFFERS_NOTE, format_treatments
from protocol.custom_models.task_builder import draft_custom_task
from tests.examples.framework_models import keras, layers
from tests.examples.guide_models import NnxFeatures, RandomFeatures
from tests.examples.keras_cards import build, draft

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def draw(seed):
    return np.random.default_rng(seed).normal(size=3).astype("float32")


def build_attribute(seed):
    torch.manual_seed(seed)
    return RandomFeatures(1)


def build_unsaved_buffer(seed):
    model = nn.Linear(3, 1)
    model.register_buffer("center", torch.tensor(draw(seed)), persistent=False)
    return model


def build_mask(seed):
    model = nn.Linear(3, 1)
    model.register_buffer("mask", torch.full((3, 3), -torch.inf).triu(seed))
    return model


def build_frozen(seed):
    torch.manual_seed(seed)
    return nn.Sequential(nn.Linear(3, 3).requires_grad_(False), nn.Linear(3, 1))


class Shift(layers.Layer):
    def __init__(self, seed):
        super().__init__(name="fixed")
        self.shift = draw(seed)

    def call(self, x):
        return x + self.shift


def build_nnx_variable(seed):
    model = NnxFeatures()
    model.table = nnx.Variable(jnp.array(draw(seed)))
    return model


UNSENT = {
    "attribute": (build_attribute, "projection"),
    "unsaved buffer": (build_unsaved_buffer, "center"),
    "mask": (build_mask, "mask"),
    "frozen": (build_frozen, "0"),
    "keras attribute": (lambda seed: build(Shift(seed)), "fixed"),
    "keras scaling": (
        lambda seed: build(layers.Normalization(mean=draw(seed), variance=[1] * 3, name="fixed")),
        "fixed",
    ),
    "keras bins": (lambda seed: build(layers.Discretization([seed, 5], name="fixed")), "fixed"),
    "nnx array": (NnxFeatures, "projection"),
    "nnx variable": (build_nnx_variable, "table"),
    "jax integers": (lambda seed: {"w": jnp.zeros(2), "order": jnp.arange(3) + seed}, "order"),
    "linen collection": (
        lambda seed: {"params": {"w": jnp.zeros(2)}, "constants": {"b": jnp.array(draw(seed))}},
        "constants",
    ),
}


def export(adapter, path):
    task = draft(adapter)
    arrays = {tensor.name: np.empty(tensor.shape, "float32") for tensor in task.tensors}
    adapter.read_into(arrays)
    metadata = {"chinwag.checksums": json.dumps(task.frozen_checksums)}
    safetensors.numpy.save_file(arrays, path, metadata)
    return task


@pytest.mark.parametrize("kind", UNSENT)
def test_array_that_differs_is_refused_by_a_task_and_by_its_export(tmp_path, kind):
    make, name = UNSENT[kind]
    path = tmp_path / "model.safetensors"
    task = export(ModelAdapter(make(0)), path)
    ModelAdapter(make(0)).check_against(task)
    chinwag.load_weights(make(0), path)
    with pytest.raises(chinwag.ModelError, match=r"differ from.*local="):
        ModelAdapter(make(1)).check_against(task)
    with pytest.raises(chinwag.ModelError, match=r"other values.*partial=True"):
        chinwag.load_weights(make(1), path)
    chinwag.load_weights(make(1), path, partial=True)

    private = draft(ModelAdapter(make(0), [name]))
    ModelAdapter(make(1), [name]).check_against(private)
    assert private.frozen_checksums == draft(ModelAdapter(make(1), [name])).frozen_checksums


def test_stored_card_and_the_last_bit_of_a_table_refuse_nobody():
    author = ModelAdapter(build_attribute(0))
    stored = draft_custom_task("t", author.shared, {}, frozen=author.hash_frozen())
    ModelAdapter(build_attribute(1)).check_against(stored)
    model = build_attribute(0)
    model.phases[::2] = torch.nextafter(model.phases[::2], torch.tensor(2.0))
    ModelAdapter(model).check_against(draft(author))


@pytest.mark.filterwarnings("ignore::FutureWarning")
@pytest.mark.parametrize("wrap", [nn.utils.weight_norm, nn.utils.spectral_norm])
def test_arrays_computed_from_the_weights_may_differ(wrap):
    first, second = (ModelAdapter(wrap(nn.Linear(3, 3))) for _ in range(2))
    second.check_against(draft(first))


def test_constant_that_training_changes_is_refused_unless_local():
    model = NnxFeatures()
    adapter = ModelAdapter(model)
    local = ModelAdapter(model, ["projection"])
    stored = local.copy_local()
    model.projection += 1
    local.check_unshared()
    with pytest.raises(chinwag.ModelError, match="changed 'projection'"):
        adapter.check_unshared()
    local.write_local(stored)
    adapter.check_unshared()


def test_type_that_cannot_be_averaged_is_refused():
    tree = {"w": jnp.zeros(2), "small": jnp.zeros(2, jnp.float8_e4m3fn), "key": jax.random.key(0)}
    with pytest.raises(chinwag.ModelError, match="'small' is float8"):
        ModelAdapter(tree)
    assert ModelAdapter(tree, ["small"]).copy_local()["small"].tolist() == [0, 0]


def test_table_names_a_scripts_own_buffers_first():
    model = nn.Sequential(*(nn.BatchNorm1d(2) for _ in range(4)))
    assert BUFFERS_NOTE not in format_treatments(ModelAdapter(nn.Linear(1, 1)).treatments)
    model.register_buffer("spread", torch.ones(2))
    _, buffers, _, _, note = format_treatments(ModelAdapter(model).treatments)
    assert buffers.split()[2:4] == ["9", "spread,"]
    assert note == BUFFERS_NOTE


def build_heads(*names):
    inputs = keras.Input((3,))
    hidden = layers.Dropout(0.1)(layers.Dense(3)(inputs))
    return keras.Model(inputs, [layers.Dense(1, name=name)(hidden) for name in names])


def test_named_layers_in_another_order_are_refused(tmp_path):
    path = tmp_path / "model.safetensors"
    task = export(ModelAdapter(build_heads("fever", "cough")), path)
    for names in (("fever", "cough"), (None, None)):
        adapter = ModelAdapter(build_heads(*names))
        adapter.check_against(task)
        assert adapter.warnings == []
    with pytest.raises(chinwag.ModelError, match="another order: cough, fever"):
        ModelAdapter(build_heads("cough", "fever")).check_against(task)
    with pytest.raises(chinwag.ModelError, match="another order"):
        chinwag.load_weights(build_heads("cough", "fever"), path)


@pytest.mark.parametrize("has_dropout", [False, True])
def test_keras_layer_may_be_frozen_after_participate(has_dropout):
    model = build(*[layers.Dropout(0.5)] * has_dropout)
    adapter = ModelAdapter(model)
    model.layers[0].trainable = False
    task = draft(adapter)
    adapter.check_against(task)
    assert len(task.tensors) == 4
    model.layers[0].bias.assign(np.ones(3))
    adapter.check_unshared(is_thorough=True)


def test_moving_average_of_a_keras_optimizer_is_refused():
    model = build()
    adapter = ModelAdapter(model)
    model.compile(keras.optimizers.SGD(use_ema=True), "mse")
    for check in (adapter.prepare_new_task, adapter.check_unshared):
        with pytest.raises(chinwag.ModelError, match="without use_ema"):
            check()


def test_keras_dataset_is_told_of_each_pass():
    class Batches(keras.utils.PyDataset):
        n_ends = 0

        def __len__(self):
            return 2

        def __getitem__(self, index):
            return self.n_ends

        def on_epoch_end(self):
            self.n_ends += 1

    cycle = BatchCycle(Batches())
    assert [next(cycle) for _ in range(5)] == [0, 0, 1, 1, 2]


def test_adapted_bins_are_refused_unless_local():
    bins = layers.Discretization(num_bins=3, name="bins")
    bins.adapt(draw(0))
    with pytest.raises(chinwag.ModelError, match=r"bin_boundaries=.*local=\['bins'\]"):
        draft(ModelAdapter(build(bins)))
    assert draft(ModelAdapter(build(bins), ["bins"])).frozen_checksums == ()


VOCABULARIES = """
import keras, pytest
from peer.client.model_adapters import ModelAdapter, ModelError
from protocol.custom_models.task_builder import draft_custom_task

def adapt(kind, vocabulary, local=()):
    lookup = kind(vocabulary=vocabulary, output_mode="multi_hot", name="words")
    if vocabulary is None:
        lookup.adapt(["cat", "dog"])
    inputs = keras.Input((1,), dtype="string")
    adapter = ModelAdapter(keras.Sequential([inputs, lookup, keras.layers.Dense(1)]), local)
    adapter.prepare_new_task()
    return adapter

for kind in (keras.layers.StringLookup, keras.layers.TextVectorization):
    with pytest.raises(ModelError, match=r"local=\\['words'\\]"):
        adapt(kind, None)
    assert adapt(kind, None, ["words"]).encode_checksums() == []
    author = adapt(kind, ["cat", "dog"])
    fields = {"frozen": author.hash_frozen(), "frozen_checksums": tuple(author.encode_checksums())}
    task = draft_custom_task("t", author.shared, {}, **fields)
    adapt(kind, ["cat", "dog"]).check_against(task)
    with pytest.raises(ModelError, match="vocabulary"):
        adapt(kind, ["dog", "cat"]).check_against(task)
"""


@pytest.mark.full_run
def test_vocabulary_is_refused_if_adapted_and_verified_if_given():
    environment = subprocesses.environment(KERAS_BACKEND="tensorflow")
    subprocess.run([sys.executable, "-c", VOCABULARIES], env=environment, check=True)
