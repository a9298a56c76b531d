"""Keras 3 models, on any backend.

Keras numbers its automatic names per process, so a tensor is named by its position in
`model.weights`, as in "3.Dense.kernel".

Release 0.14 took a Keras model on PyTorch for a module, and used the *released names* of its
`state_dict`, such as "_torch_params.dense/kernel". A card keeps these if that release could have
trained the model. Each ends with the variable's path, by which the other backends match it.
"""

from __future__ import annotations

import copy
import re
import sys
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase
from typing import Any, Final

import numpy as np

from .interface import (
    Array,
    Framework,
    Identities,
    ModelError,
    ModelTensor,
    Treatment,
    classify_by_name,
    is_class_weight,
    matches_pattern,
    select_averaged,
)
from .keras_layers import has_generated_name, list_enclosing_layers, list_layer_attributes

RELEASED_MARK: Final = "_torch_params."
SEED_NAME: Final = "seed_generator_state"
NUMBERED_NAME: Final = re.compile(r"(.*?)(?:_(\d+))?")


class KerasModel(Framework):
    """The weights and seeds of a built model.

    A variable keeps the treatment that it had at first, so a script may freeze a shared layer.
    """

    seed_function = "keras.utils.set_random_seed"
    labelled_parts = "named layers"
    trainable_setting = "`trainable`"

    def __init__(self, model: Any) -> None:
        super().__init__(model)
        if not model.built or not model.weights:
            raise ModelError(
                "This Keras model is not built, so its shapes are unknown. Start it with "
                "keras.Input(shape), or call it on one batch of zeros."
            )
        self._keras = sys.modules["keras"]
        self._freezes_state = False
        """True if every variable that is not trained counts as frozen, as in release 0.14."""
        self._treatments: dict[int, Treatment] = {}
        self._card_names: dict[int, str] = {}
        """The names that replace the positional ones, by the id of the variable."""

    def list_tensors(self) -> dict[str, ModelTensor]:
        owners = self._find_owners()
        trained = {id(variable) for variable in self.model.trainable_weights}
        seeds = [variable for variable in self.model.variables if variable.name == SEED_NAME]
        tensors = {}
        for position, variable in enumerate([*self.model.weights, *seeds]):
            layer = owners[id(variable)]
            stem, _ = _split_number(variable.name)
            name = self._card_names.get(id(variable), f"{position}.{type(layer).__name__}.{stem}")
            treatment = "parameter" if id(variable) in trained else self._classify(variable, layer)
            treatment = self._treatments.setdefault(id(variable), treatment)
            if self._freezes_state and treatment != "parameter":
                treatment = "frozen"
            tensors[name] = ModelTensor(variable, treatment, layers=(layer.name,))
        return tensors

    def _list_layers(self) -> list[Any]:
        """Return the model and all layers inside it, each before those that it holds."""
        return list(self.model._flatten_layers())

    def _find_owners(self) -> dict[int, Any]:
        """Return the innermost layer of each variable, by the variable's id."""
        return {
            id(variable): layer for layer in self._list_layers() for variable in layer.variables
        }

    def _classify(self, variable: Any, layer: Any) -> Treatment:
        """Return the treatment of a variable that the optimizer does not train."""
        if variable.name == SEED_NAME:
            return "ignored"
        if isinstance(layer, self._keras.layers.Normalization):
            return "private"
        # A weight can be frozen inside a layer that trains others, such as a kernel under LoRA.
        is_frozen_weight = any(variable is weight for weight in layer._trainable_variables)
        if is_frozen_weight or not layer.trainable:
            return "frozen"
        if layer.trainable_weights and is_class_weight(variable.name, variable):
            return "ignored"
        return classify_by_name(variable.name, "buffer" if layer.trainable_weights else "frozen")

    def read(self, tensor: ModelTensor) -> Array:
        return self._convert(tensor.handle.value)

    def read_sample(self, tensor: ModelTensor, step: int) -> Array:
        return self._convert(self._keras.ops.ravel(tensor.handle.value)[::step])

    def _convert(self, value: Any) -> Array:
        array = np.asarray(self._keras.ops.convert_to_numpy(value))
        return array.astype(np.float32) if array.dtype.name == "bfloat16" else array

    def write(self, tensors: Mapping[str, ModelTensor], arrays: Mapping[str, Array]) -> None:
        for name, array in arrays.items():
            # A backend may keep the array's memory, which the caller uses again.
            tensors[name].handle.assign(array.copy())
        for layer in self._list_layers():
            if isinstance(layer, self._keras.layers.Normalization):
                layer.finalize_state()  # It computes with copies of its variables.

    def match_names(self, pattern: str, tensors: Mapping[str, ModelTensor]) -> list[str]:
        """Match a layer's name, a variable's path or a tensor's name. A pattern that matches
        released names keeps that meaning.
        """
        entries = self._list_torch_entries()
        values = {id(value) for name, value in entries.items() if matches_pattern(name, pattern)}
        layers = [layer for layer in self._list_layers() if layer.name == pattern]
        if not values:
            layers += [layer for layer in self._list_layers() if fnmatchcase(layer.name, pattern)]
            layers.append(getattr(self.model, pattern, None))
        covered = {id(each) for layer in layers for each in getattr(layer, "variables", ())}
        names = []
        for name, tensor in tensors.items():
            variable = tensor.handle
            is_named = matches_pattern(name, pattern) or matches_pattern(
                variable.path, pattern, "/"
            )
            if id(variable) in covered or id(variable.value) in values or (is_named and not values):
                names.append(name)
        return names

    def describe_names(self, tensors: Mapping[str, ModelTensor]) -> str:
        names = [layer.name for layer in self._list_layers()[1:] if layer.weights]
        return f"The model's last layers are {', '.join(names[-6:])}."

    def list_attributes(self) -> dict[str, ModelTensor]:
        return list_layer_attributes(self._list_layers())

    def list_labels(self, names: Collection[str]) -> list[str]:
        if any(RELEASED_MARK in name for name in names):
            return []  # Released names contain those of the layers.
        owners = self._find_owners()
        enclosing = list_enclosing_layers(self._list_layers()[1:])
        labels = []
        for name, tensor in self.list_tensors().items():
            if name in names:
                layers = enclosing.get(id(owners[id(tensor.handle)]), [])
                labels.append(
                    "/".join(each.name for each in layers if not has_generated_name(each))
                )
        return labels if any(labels) else []

    def check_optimizer(self) -> None:
        optimizer = getattr(self.model, "optimizer", None)
        if getattr(getattr(optimizer, "inner_optimizer", optimizer), "use_ema", False):
            raise ModelError(
                "With use_ema=True, each fit() ends by replacing the weights with their moving "
                "average, which undoes most of a round. Create the optimizer without use_ema."
            )

    # Released names

    def _list_torch_entries(self) -> dict[str, Any]:
        if not hasattr(self.model, "named_parameters"):
            return {}
        return dict(self.model.state_dict(keep_vars=True))

    def name_for_new_task(self, local: Identities) -> Framework:
        if not self._list_torch_entries():
            return self
        owners = self._find_owners()
        for variable in self.model.variables:
            if id(variable) not in local and _is_changed_by_fit(variable, owners[id(variable)]):
                return self
        return self._copy()._adopt_names((), local)

    def _copy(self, *, freezes_state: bool = False) -> KerasModel:
        """Return a view with positional names and the same treatments."""
        view = copy.copy(self)
        view._card_names = {}
        view._freezes_state = freezes_state
        view.has_authors_names = True
        return view

    def list_variants(self, names: Collection[str], local: Identities) -> list[Framework]:
        variants: list[Framework] = [
            self._copy()._adopt_names(names, local),
            self._copy(freezes_state=True)._adopt_names(names, local),
        ]
        if any(RELEASED_MARK in name for name in names):
            return variants
        # A card that lists groups of tensors does not show which names its author has used.
        return [self._copy(), *variants]

    def _adopt_names(self, names: Collection[str], local: Identities) -> KerasModel:
        """Give the variables the released `names` of a card. Local ones keep positional names, so
        that any backend can load their files.
        """
        tensors = {
            name: tensor
            for name, tensor in self.list_tensors().items()
            if tensor.identity not in local and tensor.treatment != "private"
        }
        matches = self.translate(names, select_averaged(tensors))
        theirs = {id(tensors[own].handle): name for name, own in matches.items() if own in tensors}
        by_value = {id(value): name for name, value in reversed(self._list_torch_entries().items())}
        ours = {
            id(tensor.handle): by_value[id(tensor.handle.value)]
            for tensor in tensors.values()
            if id(tensor.handle.value) in by_value
        }
        self.has_authors_names = bool(ours) and theirs.items() <= ours.items()
        self._card_names = ours if self.has_authors_names else theirs
        return self

    def translate(
        self, names: Collection[str], tensors: Mapping[str, ModelTensor]
    ) -> dict[str, str]:
        theirs = {
            name.rpartition(RELEASED_MARK)[2]: name for name in names if RELEASED_MARK in name
        }
        ours = {tensor.handle.path: name for name, tensor in tensors.items() if name not in names}
        if _renumber(theirs).keys() == _renumber(ours).keys():
            theirs = _renumber(theirs)
            ours = _renumber(ours)
        matches = {theirs[path]: ours[path] for path in theirs if path in ours}
        return {name: matches.get(name, name) for name in names}


def _is_changed_by_fit(variable: Any, layer: Any) -> bool:
    """Return True for moving statistics and seeds in use, which release 0.14 could not train."""
    if not layer.trainable:
        return False
    if variable.name != SEED_NAME:
        return classify_by_name(variable.name, "frozen") != "frozen"
    # Recurrent and attention layers have a seed even without dropout.
    return bool(getattr(layer, "dropout", True) or getattr(layer, "recurrent_dropout", False))


def _split_number(name: str) -> tuple[str, int]:
    """Split an automatic name, such as "dense_2", into its stem and its number."""
    match = NUMBERED_NAME.fullmatch(name)
    assert match is not None
    return match[1], int(match[2] or 0)


def _renumber(names: Mapping[str, str]) -> dict[str, str]:
    """Rewrite the paths that are the keys of `names` as if the process had built no other model."""
    split = {path: [_split_number(part) for part in path.split("/")] for path in names}
    lowest: dict[str, int] = {}
    for parts in split.values():
        for stem, number in parts:
            lowest[stem] = min(number, lowest.get(stem, number))
    return {
        "/".join(f"{stem}_{number - lowest[stem]}" for stem, number in parts): names[path]
        for path, parts in split.items()
    }
