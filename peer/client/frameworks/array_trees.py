"""Dictionaries of NumPy arrays or PyTorch tensors, which are updated in place."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from .interface import Array, Framework, ModelError, ModelTensor, classify_by_name
from .torch_modules import read_tensor, write_tensor


class ArrayTree(Framework):
    """The arrays of a dictionary."""

    def list_tensors(self) -> dict[str, ModelTensor]:
        tensors = {}
        for name, value in self.model.items():
            is_read_only = isinstance(value, np.ndarray) and not value.flags.writeable
            if is_read_only or isinstance(value, float | np.generic):
                self.model[name] = np.array(value)
            elif not isinstance(value, np.ndarray) and not hasattr(value, "detach"):
                raise ModelError(
                    f"The entry {name!r} is a {type(value).__name__}. Use a NumPy array or a torch tensor."
                )
            tensors[name] = describe_array(name, self.model[name])
        return tensors

    def read(self, tensor: ModelTensor) -> Array:
        if isinstance(tensor.handle, np.ndarray):
            return tensor.handle
        return read_tensor(tensor.handle)

    def write(self, tensors: Mapping[str, ModelTensor], arrays: Mapping[str, Array]) -> None:
        for name, array in arrays.items():
            handle = tensors[name].handle
            if isinstance(handle, np.ndarray):
                handle[...] = array
            else:
                write_tensor(handle, array)


def describe_array(name: str, array: Array) -> ModelTensor:
    tensor = ModelTensor(array, classify_by_name(name, "parameter"))
    if not tensor.is_integer:
        return tensor
    # A single integer is taken for a counter of local training, whatever its name.
    return ModelTensor(array, "buffer" if array.ndim else "ignored")
