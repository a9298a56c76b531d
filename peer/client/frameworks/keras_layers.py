"""What Keras layers hold besides their variables: lookup tables, constant arrays and names."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Sequence
from typing import Any, Final

import numpy as np

from .interface import ModelTensor, Treatment, classify_attribute, expand_sequences

SCALING_LAYERS: Final = ("Normalization", "Discretization", "Rescaling")
GIVEN_ARRAYS: Final = ("input_mean", "input_variance", "bin_boundaries", "scale", "offset")
"""Keras' own layers that transform inputs by given values, and the attributes that keep those."""


def list_layer_attributes(layers: Sequence[Any]) -> dict[str, ModelTensor]:
    """Return the tables and arrays of `layers` that are no variables. Like variables, they are
    named by position.
    """
    enclosing = list_enclosing_layers(layers)
    # A TextVectorization layer stands for the lookup inside it.
    inner = {id(getattr(layer, "_lookup_layer", None)) for layer in layers}
    attributes: dict[str, ModelTensor] = {}
    for layer in layers:
        if id(layer) in inner:
            continue
        owners = tuple(each.name for each in enclosing[id(layer)])
        for key, values, treatment in _iterate_attributes(layer):
            name = f"{len(attributes)}.{type(layer).__name__}.{key}"
            attributes[name] = ModelTensor(values, treatment, name, owners)
    return attributes


def _iterate_attributes(layer: Any) -> Iterator[tuple[str, Any, Treatment]]:
    keras = sys.modules["keras"]
    lookup = getattr(layer, "_lookup_layer", layer)
    is_lookup = isinstance(lookup, keras.layers.StringLookup | keras.layers.IntegerLookup)
    if is_lookup and lookup._has_input_vocabulary:
        text = "\0".join(map(str, lookup.get_vocabulary()))
        yield "vocabulary", np.frombuffer(text.encode(), np.uint8), "derived"
    elif is_lookup or (isinstance(layer, keras.layers.Discretization) and layer.num_bins):
        yield "table", np.empty(0), "private"
    elif isinstance(layer, tuple(getattr(keras.layers, name) for name in SCALING_LAYERS)):
        for key in GIVEN_ARRAYS:
            if (values := getattr(layer, key, None)) is not None:
                yield key, np.asarray(keras.ops.convert_to_numpy(values), float), "derived"
    elif not type(layer).__module__.startswith("keras."):
        for key, values in expand_sequences(vars(layer)).items():
            if isinstance(values, np.ndarray) or keras.ops.is_tensor(values):
                array = np.asarray(keras.ops.convert_to_numpy(values))
                yield key, array, classify_attribute(key, array)


def list_enclosing_layers(layers: Sequence[Any]) -> dict[int, list[Any]]:
    """Return, by each layer's id, those of `layers` that hold it, and finally the layer itself.
    `layers` must list a layer before those inside it.
    """
    enclosing: dict[int, list[Any]] = {}
    for layer in layers:
        for inner in layer._flatten_layers():
            enclosing.setdefault(id(inner), []).append(layer)
    return enclosing


def has_generated_name(layer: Any) -> bool:
    """Return True for a name that Keras has derived from the class, such as "dense_2"."""
    stem = re.sub(r"^(forward|backward)_|_\d+$", "", layer.name)
    return stem.replace("_", "") == type(layer).__name__.replace("_", "").lower()
