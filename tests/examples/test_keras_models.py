"""The names and the treatment of a Keras model's variables, and cards of release 0.14."""

import subprocess
import sys
from functools import partial

import numpy as np
import pytest
import safetensors.numpy
import torch

import chinwag
from peer.client import subprocesses
from peer.client.frameworks.torch_modules import TorchModule
from peer.client.model_adapters import ModelAdapter
from tests.examples.framework_models import keras, layers
from tests.examples.keras_cards import build, draft

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


def build_frozen(*middle, seed=0):
    model = build(*middle, seed=seed)
    model.layers[0].trainable = False
    return model


def adapt(mean):
    layer = layers.Normalization(name="scaling")
    layer.adapt(np.full((4, 3), mean, "float32"))
    return layer


def build_frozen_by_torch():
    model = build()
    model.layers[0].requires_grad_(False)
    return model


def build_with_torch_parameter():
    model = build()
    model.temperature = torch.nn.Parameter(torch.ones(1))
    return model


def build_with_torch_buffer():
    model = build()
    model.register_buffer("center", torch.zeros(3))
    return model


@pytest.fixture
def draft_released(monkeypatch):
    """Return a function that drafts a card as release 0.14 did, which saw only a PyTorch module."""

    def draft_as_module(model, local=()):
        with monkeypatch.context() as patch:
            as_released = partial(TorchModule, freezes_state=True)
            patch.setattr("peer.client.model_adapters.select_framework", as_released)
            return draft(ModelAdapter(model, local))

    return draft_as_module


def list_roles(adapter):
    return {tensor.name: tensor.role for tensor in adapter.shared}


def test_names_do_not_depend_on_earlier_models():
    first, second = (draft(ModelAdapter(build(layers.BatchNormalization()))) for _ in range(2))
    assert first.tensors == second.tensors
    assert {tensor.name: tensor.role for tensor in first.tensors if tensor.role} == {
        "4.BatchNormalization.moving_mean": "buffer",
        "5.BatchNormalization.moving_variance": "variance",
    }


def test_seeds_may_differ_and_change():
    task = draft(ModelAdapter(build(layers.Dropout(0.5, seed=1))))
    model = build(layers.Dropout(0.5, seed=2))
    adapter = ModelAdapter(model)
    adapter.check_against(task)
    model(np.ones((1, 3)), training=True)
    adapter.check_unshared(is_thorough=True)
    assert [text.split()[0] for text in task.frozen_checksums] == ["columns"]


def test_unbuilt_model_is_refused():
    with pytest.raises(chinwag.ModelError, match=r"keras\.Input"):
        ModelAdapter(keras.Sequential([layers.Dense(1)]))


def test_local_name_covers_a_nested_model():
    inputs = keras.Input((3,))
    outputs = layers.Dense(3)(layers.BatchNormalization()(inputs))
    model = build(keras.Model(inputs, outputs, name="private"))
    adapter = ModelAdapter(model, ["private"])
    assert len(adapter.local) == 6
    assert list(list_roles(adapter)) == [
        "0.Dense.kernel",
        "1.Dense.bias",
        "8.Dense.kernel",
        "9.Dense.bias",
    ]
    with pytest.raises(chinwag.ModelError, match=r"no tensor matches 'privat'.* private"):
        ModelAdapter(model, ["privat"])


@pytest.mark.parametrize("is_frozen", [False, True])
def test_adapted_normalization_must_be_local_and_stays_off_the_card(is_frozen):
    cards = []
    for mean in (1.0, 2.0):
        keras.backend.clear_session()
        model = build(adapt(mean))
        model.layers[1].trainable = not is_frozen
        with pytest.raises(chinwag.ModelError, match=r"mean= and variance=.*local=\['scaling'\]"):
            draft(ModelAdapter(model))
        adapter = ModelAdapter(model, ["scaling"])
        cards.append(draft(adapter))
        assert len(adapter.local) == 3
        ModelAdapter(model).check_against(cards[0])  # As for a stored task.
    assert cards[0] == cards[1]
    assert cards[0].frozen_checksums == ()


def test_untrained_variable_is_averaged_only_in_a_layer_that_trains():
    model = build(layers.SpectralNormalization(layers.Dense(3)), layers.BatchNormalization())
    model.layers[2].trainable = False
    model.layers[0].enable_lora(1)
    roles = list_roles(ModelAdapter(model))
    assert [name.rpartition(".")[2] for name in roles if roles[name]] == ["vector_u"]
    assert "0.Dense.kernel" not in roles
    assert not any("BatchNormalization" in name for name in roles)


def test_frozen_layer_must_be_equal_and_stay_so():
    task = draft(ModelAdapter(build_frozen(layers.Dropout(0.5))))
    with pytest.raises(chinwag.ModelError, match=r"keras\.utils\.set_random_seed"):
        ModelAdapter(build_frozen(layers.Dropout(0.5), seed=1)).check_against(task)
    model = build_frozen(layers.Dropout(0.5))
    adapter = ModelAdapter(model)
    adapter.check_against(task)
    model.layers[0].bias.assign(np.ones(3))
    with pytest.raises(chinwag.ModelError, match="was frozen when"):
        adapter.check_unshared()


@pytest.mark.parametrize(
    ("make", "local"),
    [
        (build, []),
        (build_frozen, []),
        (build_frozen_by_torch, []),
        (build_with_torch_parameter, []),
        (build_with_torch_buffer, []),
        (build, ["*head*"]),
        (lambda: build(layers.BatchNormalization(), layers.Dropout(0.5)), ["*moving*", "*seed*"]),
    ],
)
def test_model_that_the_last_release_took_keeps_its_card(draft_released, make, local):
    model = make()
    assert draft(ModelAdapter(model, local)) == draft_released(model, local)


def test_released_names_are_matched_after_other_models_were_built(draft_released):
    task = draft_released(build_frozen(layers.Dense(3), layers.Dense(3)))
    model = build_frozen(layers.Dense(3), layers.Dense(3))
    adapter = ModelAdapter(model)
    adapter.check_against(task)
    biases = [
        tensor.name for tensor in task.tensors if "dense" in tensor.name and len(tensor.shape) == 1
    ]
    biases.sort(key=lambda name: (len(name), name))
    adapter.write({name: np.full(3, k, "float32") for k, name in enumerate(biases, 1)})
    assert [layer.get_weights()[1][0] for layer in model.layers[:3]] == [0, 1, 2]
    with pytest.raises(chinwag.ModelError, match="frozen parameters differ"):
        ModelAdapter(build_frozen(layers.Dense(3), layers.Dense(3), seed=1)).check_against(task)


def test_released_card_still_compares_the_normalization(draft_released):
    task = draft_released(build(adapt(1.0)))
    ModelAdapter(build(adapt(1.0))).check_against(task)
    with pytest.raises(chinwag.ModelError, match="frozen parameters differ"):
        ModelAdapter(build(adapt(2.0))).check_against(task)


@pytest.mark.parametrize(
    "make",
    [
        lambda mean: torch.nn.Sequential(build(adapt(mean))),
        lambda mean: build(adapt(mean), layers.TorchModuleWrapper(torch.nn.Linear(3, 3))),
    ],
    ids=["inside a module", "beside a module"],
)
def test_normalization_in_a_mixed_model_enters_only_a_released_card(draft_released, make):
    def make_first(mean):
        keras.backend.clear_session()
        return make(mean)

    with pytest.raises(chinwag.ModelError, match="mean= and variance="):
        draft(ModelAdapter(make_first(1.0)))
    task = draft(ModelAdapter(make_first(1.0), ["*scaling*"]))
    assert task == draft(ModelAdapter(make_first(2.0), ["*scaling*"]))
    ModelAdapter(make_first(2.0)).check_against(task)

    released = draft_released(make_first(1.0))
    ModelAdapter(make_first(1.0)).check_against(released)
    with pytest.raises(chinwag.ModelError, match="frozen parameters differ"):
        ModelAdapter(make_first(2.0)).check_against(released)


def test_local_layers_of_the_last_release_are_restored():
    model = build()
    stored = {
        name: np.full((1,), 7, "float32") for name in model.state_dict() if "head/bias" in name
    }
    ModelAdapter(model, ["head"]).write_local(stored)
    assert model.layers[-1].get_weights()[1] == 7


@pytest.mark.parametrize("has_dropout", [False, True])
def test_export_with_local_layers_predicts_as_the_trained_model(tmp_path, has_dropout):
    def make(mean, seed):
        return build(adapt(mean), *[layers.Dropout(0.5)] * has_dropout, seed=seed)

    trained = make(3.0, seed=1)
    adapter = ModelAdapter(trained, ["head", "scaling"])
    arrays = {tensor.name: np.empty(tensor.shape, "float32") for tensor in draft(adapter).tensors}
    adapter.read_into(arrays)
    safetensors.numpy.save_file(arrays | adapter.copy_local(), tmp_path / "model.safetensors")
    loaded = chinwag.load_weights(make(0.0, seed=2), tmp_path / "model.safetensors")
    rows = np.eye(3)
    assert loaded.predict_on_batch(rows) == pytest.approx(trained.predict_on_batch(rows))


def test_export_without_the_adapted_normalization_is_refused(tmp_path):
    adapter = ModelAdapter(build(adapt(3.0)), ["scaling"])
    arrays = {tensor.name: np.empty(tensor.shape, "float32") for tensor in draft(adapter).tensors}
    adapter.read_into(arrays)
    path = tmp_path / "model.safetensors"
    safetensors.numpy.save_file(arrays | adapter.copy_local(), path)
    chinwag.load_weights(build(adapt(0.0)), path)
    safetensors.numpy.save_file(arrays, path)
    with pytest.raises(chinwag.ModelError, match="--with-local"):
        chinwag.load_weights(build(adapt(0.0)), path)
    chinwag.load_weights(build(adapt(0.0)), path, partial=True)


OTHER_BACKEND = """
import sys, keras
from peer.client.model_adapters import ModelAdapter
from protocol.custom_models.task_definition import CustomTask
from protocol.wire import decode

for name in ("released", "positional"):
    task = decode(CustomTask, open(f"{sys.argv[1]}/{name}.card", "rb").read())
    ModelAdapter(keras.saving.load_model(f"{sys.argv[1]}/{name}.keras")).check_against(task)
"""


@pytest.mark.full_run
@pytest.mark.parametrize("backend", ["jax", pytest.param("tensorflow", marks=pytest.mark.full_run)])
def test_other_backend_matches_both_kinds_of_card(draft_released, tmp_path, backend):
    sequence = [layers.Reshape((3, 1)), layers.GRU(2), layers.BatchNormalization()]
    for name, model, make_card in (
        ("released", build_frozen(layers.Dense(3)), draft_released),
        ("positional", build_frozen(*sequence), lambda model: draft(ModelAdapter(model))),
    ):
        model.save(tmp_path / f"{name}.keras")
        (tmp_path / f"{name}.card").write_bytes(make_card(model).encode())
    environment = subprocesses.environment(KERAS_BACKEND=backend)
    subprocess.run([sys.executable, "-c", OTHER_BACKEND, tmp_path], env=environment, check=True)
