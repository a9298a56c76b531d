"""Nested containers of NumPy arrays as models."""

import subprocess
import sys

import numpy as np
import pytest
import safetensors.numpy

import chinwag
from peer.client.model_adapters import ModelAdapter


def test_nested_arrays_are_written_in_place():
    weights = np.zeros(2)
    model = {"layers": [(weights, np.zeros(1)), {"scale": 1.0}], "head": {"w": np.zeros(1)}}
    adapter = ModelAdapter(model, ["head"])
    assert [tensor.name for tensor in adapter.shared] == [
        "layers.0.0",
        "layers.0.1",
        "layers.1.scale",
    ]
    assert adapter.local == ["head.w"]
    adapter.write({"layers.0.0": np.ones(2), "layers.1.scale": np.array(3.0)})
    assert (weights.tolist(), model["layers"][1]["scale"]) == ([1, 1], 3)


@pytest.mark.parametrize(
    ("model", "message"),
    [
        ([(np.zeros(1), 1.0)], "'0.1' is a float"),
        ({"a": {"b": np.zeros(1)}, "a.b": np.zeros(1)}, "Two tensors"),
        ("text", "not str"),
    ],
)
def test_tree_that_cannot_be_updated_is_refused(model, message):
    with pytest.raises(chinwag.ModelError, match=message):
        ModelAdapter(model)


def test_file_that_is_no_export_is_refused():
    with pytest.raises(chinwag.ModelError, match="not a file of chinwag model export"):
        chinwag.load_weights([np.zeros(1)], __file__)


def test_export_of_another_model_changes_nothing(tmp_path):
    path = tmp_path / "model.safetensors"
    safetensors.numpy.save_file({"0": np.ones(1), "1": np.ones(2)}, path)
    model = [np.zeros(1), np.zeros(3)]
    with pytest.raises(chinwag.ModelError, match="no tensor '1'"):
        chinwag.load_weights(model, path)
    assert not model[0].any()
    assert chinwag.load_weights([np.zeros(1), np.zeros(2)], path)[1].all()


def test_no_framework_is_imported():
    code = """
import sys, numpy, chinwag
from peer.client.model_adapters import ModelAdapter
chinwag.participate, chinwag.load_weights, ModelAdapter([numpy.zeros(1)])
assert not {"torch", "keras", "jax", "flax", "sklearn"} & sys.modules.keys()
"""
    subprocess.run([sys.executable, "-c", code], check=True)
