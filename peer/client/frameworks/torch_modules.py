"""PyTorch modules, including those of Lightning and Transformers."""

from __future__ import annotations

import sys
from collections.abc import Collection, Mapping
from functools import partial
from typing import Any

import numpy as np

from .interface import (
    Array,
    Framework,
    Identities,
    ModelError,
    ModelTensor,
    Treatment,
    classify_attribute,
    classify_by_name,
    expand_sequences,
    is_class_weight,
    matches_pattern,
)
from .keras_layers import list_layer_attributes
from .torch_quantization import Quantization
from .torch_wrappers import WrapperNames, is_parallel


class TorchModule(Framework):
    """The entries of a module's `state_dict`.

    A module may hold Keras layers. The variables of a `Normalization` layer describe private
    columns, and stay on the device. With `freezes_state`, they count as frozen, as in release 0.14.
    `stored_names` are the tensors of a card of release 0.15, which has checksums of the zero
    points of quantization, and shares its ranges only if the model had observed some. With
    `names_wrappers`, a tensor's name includes its wrappers, as on a card of release 0.16.
    """

    seed_function = "torch.manual_seed"
    trainable_setting = "`requires_grad`"

    def __init__(
        self,
        model: Any,
        *,
        freezes_state: bool = False,
        stored_names: Collection[str] = (),
        names_wrappers: bool = False,
    ) -> None:
        super().__init__(model)
        # The other backends of Keras compare frozen values by their checksums alone.
        self.accepts_bfloat16 = not _list_keras_layers(model)
        self._wrappers = WrapperNames(model)
        self._names_wrappers = names_wrappers
        self._freezes_state = freezes_state
        self._is_stored = bool(stored_names)
        has_ranges = any(name.endswith(".min_val") for name in stored_names)
        self._lacks_ranges = self._is_stored and not has_ranges
        self._quantization = Quantization(model)
        self._normalizations = [] if freezes_state else _list_normalizations(model)

    def list_tensors(self) -> dict[str, ModelTensor]:
        private = {id(each) for layer in self._normalizations for each in layer.parameters()}
        # Wrappers such as activation checkpointing rename the entries, so identities are compared.
        parameters = {id(parameter): parameter for parameter in self.model.parameters()}
        unlisted = parameters.copy()
        ignored = self._find_loss_buffers() | self._quantization.find_scales()
        if self._lacks_ranges:
            private |= self._quantization.find_ranges()
        if not self._is_stored:
            ignored |= self._quantization.find_zero_points()
        tensors = {}
        for name, value in self.model.state_dict(keep_vars=True).items():
            if hasattr(value, "detach"):
                treatment = _classify(name, value, is_parameter=id(value) in parameters)
                if id(value) in ignored:
                    treatment = "ignored"
                if id(value) in private:
                    treatment = "private"
                tensors[self._rename(name)] = ModelTensor(value, treatment)
                unlisted.pop(id(value), None)
        if any(parameter.requires_grad for parameter in unlisted.values()):
            raise ModelError(
                "The module trains a parameter that its state_dict() omits, so it cannot be "
                "shared. Pass the module without the wrapper or hook that changes state_dict()."
            )
        return tensors

    def _rename(self, name: str) -> str:
        return name if self._names_wrappers else self._wrappers.remove(name)

    def match_names(self, pattern: str, tensors: Mapping[str, ModelTensor]) -> list[str]:
        wrapped = [name for name in self.model.state_dict() if matches_pattern(name, pattern)]
        named = {self._rename(name) for name in wrapped}
        return [name for name in tensors if name in named or matches_pattern(name, pattern)]

    def translate(
        self, names: Collection[str], tensors: Mapping[str, ModelTensor]
    ) -> dict[str, str]:
        return {name: name if name in tensors else self._rename(name) for name in names}

    def rename_attributes(self, attributes: Mapping[str, ModelTensor]) -> dict[str, ModelTensor]:
        return self.list_attributes() if self._names_wrappers else dict(attributes)

    def _find_loss_buffers(self) -> set[int]:
        """Return the ids of the losses' buffers. A class weight reveals this device's labels."""
        loss_class = sys.modules["torch"].nn.modules.loss._Loss
        losses = [module for module in self.model.modules() if isinstance(module, loss_class)]
        return {id(buffer) for loss in losses for buffer in loss.buffers(recurse=False)}

    def read(self, tensor: ModelTensor) -> Array:
        handle = tensor.handle
        if not isinstance(handle, sys.modules["torch"].nn.Parameter):
            # A tensor that NumPy has seen can never be resized, as quantization observers do.
            handle = handle.detach().clone()
            if id(tensor.handle) in self._quantization.find_ranges():
                handle[handle.isinf()] = 0.0
            elif self._lacks_ranges and id(tensor.handle) in self._quantization.find_zero_points():
                handle = handle.new_zeros(1)  # The card has the checksum of this initial value.
        return read_tensor(handle)

    def read_sample(self, tensor: ModelTensor, step: int) -> Array:
        return read_tensor(tensor.handle.detach().to_dense().reshape(-1)[::step])

    def write(self, tensors: Mapping[str, ModelTensor], arrays: Mapping[str, Array]) -> None:
        for name, array in arrays.items():
            write_tensor(tensors[name].handle, array)
        for layer in self._normalizations:
            layer.finalize_state()  # It computes with copies of its variables.
        self._quantization.apply_ranges()

    def list_attributes(self) -> dict[str, ModelTensor]:
        layers = _list_keras_layers(self.model)
        attributes = list_layer_attributes(layers)
        seen = {id(each) for each in [*layers, *self.model.state_dict(keep_vars=True).values()]}
        loss_buffers = self._find_loss_buffers()
        for prefix, module in self.model.named_modules():
            # DistributedDataParallel has a list of its module's buffers.
            if id(module) in seen or (is_parallel(module) and not self._names_wrappers):
                continue
            held = expand_sequences(vars(module)) | dict(module.named_buffers(recurse=False))
            for key, value in held.items():
                if id(value) in seen or not _is_fixed_array(module, key, value):
                    continue
                seen.add(id(value))
                name = f"{prefix}.{key}".lstrip(".")
                array = value if isinstance(value, np.ndarray) else read_tensor(value.clone())
                is_own = id(value) in loss_buffers or hasattr(module, "_defaults")  # TorchMetrics
                treatment = "ignored" if is_own else classify_attribute(key, array)
                attributes[self._rename(name)] = ModelTensor(array, treatment, name)
        return attributes

    def name_for_new_task(self, local: Identities) -> Framework:
        return TorchModule(self.model) if self._names_wrappers else self

    def list_variants(self, names: Collection[str], local: Identities) -> list[Framework]:
        paths = [path for path, _ in self.model.named_modules()]
        is_wrapped = any(self._wrappers.remove(f"{path}.") != f"{path}." for path in paths)
        variants: list[Framework] = []
        for names_wrappers in (False, True) if is_wrapped else (False,):
            view = partial(TorchModule, self.model, names_wrappers=names_wrappers)
            variants.append(view())
            if self._quantization.observers:
                variants.append(view(stored_names=names))
            elif _list_normalizations(self.model):
                variants.append(view(freezes_state=True))
        # A new view would record the frozen values again, and read them all for that.
        if not self._names_wrappers and not self._is_stored and not self._freezes_state:
            variants[0] = self
        return variants


def _list_keras_layers(model: Any) -> list[Any]:
    """Return the layers of Keras 3 that a module holds."""
    keras: Any = sys.modules.get("keras")
    if not hasattr(keras, "ops"):
        return []
    # Keras registers only the variables of its inner layers with PyTorch, and not the layers.
    outer = [module for module in model.modules() if isinstance(module, keras.layers.Layer)]
    layers = {id(layer): layer for module in outer for layer in module._flatten_layers()}
    return list(layers.values())


def _list_normalizations(model: Any) -> list[Any]:
    """Return the built `Normalization` layers of Keras 3 that a module holds."""
    layers = [layer for layer in _list_keras_layers(model) if layer.built]
    return [each for each in layers if isinstance(each, sys.modules["keras"].layers.Normalization)]


def _is_fixed_array(module: Any, key: str, value: Any) -> bool:
    """Return True if an attribute is an array that was not computed from the module's weights, as
    pruning and the older weight and spectral normalization do.
    """
    if hasattr(module, f"{key}_orig"):
        return False
    torch = sys.modules["torch"]
    if not isinstance(value, torch.Tensor):
        return isinstance(value, np.ndarray)
    is_dense = value.layout == torch.strided and not value.is_meta and not value.is_quantized
    return is_dense and value.grad_fn is None and not hasattr(module, f"{key}_v")


def _classify(name: str, tensor: Any, *, is_parameter: bool) -> Treatment:
    if sys.modules["torch"].nn.parameter.is_lazy(tensor):
        return "lazy"
    if hasattr(tensor, "device_mesh"):
        raise ModelError(
            f"The tensor {name!r} is sharded, as by fully_shard(), so no process holds all of it. "
            "Pass a module that is not sharded, or one in DistributedDataParallel."
        )
    if is_parameter and not tensor.requires_grad:
        return "frozen"
    if not is_parameter and is_class_weight(name, tensor):
        return "ignored"
    is_sparse = tensor.layout != sys.modules["torch"].strided
    if is_sparse and is_parameter:
        raise ModelError(f"The parameter {name!r} is sparse. Make it dense, or freeze it.")
    if is_sparse and tensor.is_floating_point():
        return "opaque"
    if name.endswith("num_batches_tracked") and not tensor.is_floating_point():
        return "ignored"
    return classify_by_name(name, "parameter" if is_parameter else "buffer")


def read_tensor(tensor: Any) -> Array:
    """Return the values of a PyTorch tensor, without a copy where possible."""
    values = tensor.detach().cpu().to_dense()
    if str(values.dtype).startswith(("torch.bfloat", "torch.float8")):  # NumPy lacks these.
        values = values.float()
    return np.asarray(values.numpy())


def write_tensor(tensor: Any, array: Array) -> None:
    tensor.detach().copy_(sys.modules["torch"].from_numpy(array))
