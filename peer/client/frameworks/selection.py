"""The choice of the framework that a model belongs to."""

from __future__ import annotations

import sys
from typing import Any

from .array_trees import ArrayTree
from .estimators import Estimator
from .interface import Framework, ModelError
from .jax_trees import JaxTree, holds_jax_arrays
from .keras_models import KerasModel
from .torch_modules import TorchModule


def select_framework(model: Any) -> Framework:
    """Return the access to a model's tensors. Raises ModelError if no framework is recognized."""
    if _is_keras_model(model):
        return KerasModel(model)
    if hasattr(model, "named_parameters"):
        return TorchModule(model)
    if hasattr(model, "partial_fit"):
        return Estimator(model)
    if holds_jax_arrays(model):
        return JaxTree(model)
    if isinstance(model, dict | list | tuple):
        return ArrayTree(model)
    advice = ""
    if hasattr(model, "init") and hasattr(model, "apply"):
        advice = " For Flax Linen, pass the variables that its init() returns."
    raise ModelError(
        "Expected a PyTorch, Keras 3 or Flax model, an estimator with partial_fit or a tree of "
        f"arrays, not {type(model).__name__}.{advice}"
    )


def _is_keras_model(model: Any) -> bool:
    """Return True for a model of Keras 3, unless Keras knows only a part of its state."""
    keras: Any = sys.modules.get("keras")
    if not hasattr(keras, "ops") or not isinstance(model, keras.layers.Layer):
        return False
    wrapper = keras.layers.TorchModuleWrapper
    if any(isinstance(layer, wrapper) for layer in model._flatten_layers()):
        return False  # Only `state_dict` lists the buffers of a wrapped module.
    return not _has_torch_state(model)


def _has_torch_state(model: Any) -> bool:
    """Return True if a script has added or frozen a tensor of a Keras model through PyTorch."""
    if not hasattr(model, "named_parameters"):
        return False
    if any(not variable.value.requires_grad for variable in model.trainable_weights):
        return True
    known = {id(variable.value) for variable in model.variables}
    trained = [parameter for parameter in model.parameters() if parameter.requires_grad]
    return any(id(tensor) not in known for tensor in [*trained, *model.buffers()])
